//! Logins on the gRPC and HTTP ports: a client shows a password (RFC 7617) or a token (RFC 6750) with each request, or a
//! certificate with its connection.

use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::oauth::TokenMessage;
use crate::plain::PlainMessage;
use crate::secret::Secret;

/// Size limit of the headers of a request. A token with 1,000 UUIDs as its groups has 53 kB.
pub const MAX_HEADER_BYTES: usize = 64 << 10;

/// The part of a request that its login depends on.
#[derive(Clone, Debug)]
pub struct HttpLogin {
    /// The header `authorization`, if there is one.
    pub authorization: Option<Secret>,
    /// The address of the client.
    pub host: IpAddr,
    /// Whether the connection is encrypted.
    pub is_encrypted: bool,
    /// The certificate that the client showed in the TLS handshake, in DER.
    pub certificate: Option<Arc<[u8]>>,
}

/// The credentials of a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Credentials {
    /// A user with a password.
    Password(PlainMessage),
    /// A token of an identity provider.
    Token(TokenMessage),
    /// A certificate in DER. TLS has checked its authority.
    Certificate(Arc<[u8]>),
}

/// The content of the console's form. Unlike the header `authorization`, it can have a user name with a colon.
#[derive(Clone, Debug)]
pub enum LoginForm {
    /// A user with a password.
    Password {
        /// The name.
        user: String,
        /// The password.
        password: Secret,
    },
    /// A token of an identity provider.
    Token(Secret),
}

impl LoginForm {
    fn credentials(self) -> Result<Credentials, Refusal> {
        match self {
            Self::Password { user, password } => PlainMessage::new(&user, password)
                .map(Credentials::Password)
                .map_err(|_| Refusal::WrongPassword),
            Self::Token(token) => {
                let token = Secret::new(token.expose().trim_ascii().to_vec());
                Ok(Credentials::Token(TokenMessage::of_token(token)))
            }
        }
    }
}

/// Why a client of these ports is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It showed no password.
    #[error(
        "this cluster requires authentication: send the header `authorization: Basic …` with user and password"
    )]
    NoLogin,
    /// The user is unknown, or the password is wrong.
    #[error("wrong user or password")]
    WrongPassword,
    /// The token is not valid here.
    #[error("the token is refused; see the server log for the reason")]
    WrongToken,
    /// The certificate names no user.
    #[error("ssl.principal.mapping.rules does not map the subject of the certificate to a user")]
    WrongCertificate,
    /// Others could read the password on its way.
    #[error(
        "authentication from other hosts requires TLS: start the server with tls:// before the address of this port"
    )]
    NoTls,
    /// The user lacks a right.
    #[error("the user needs the DESCRIBE permission on the cluster")]
    Forbidden,
}

impl HttpLogin {
    /// The credentials, if there are any. The header counts before the certificate, which may be that of a proxy. *A secret that
    /// others could read on its way is refused*, so that it does not seem to work.
    ///
    /// # Errors
    /// [`Refusal`].
    pub fn read(&self) -> Result<Option<Credentials>, Refusal> {
        let Some(header) = &self.authorization else {
            return Ok(self.certificate.clone().map(Credentials::Certificate));
        };
        if !self.is_private() {
            return Err(Refusal::NoTls);
        }
        let form = match after_scheme(header.expose(), "Bearer ") {
            Some(token) => LoginForm::Token(Secret::new(token.to_vec())),
            None => {
                let (user, password) = parse(header.expose()).ok_or(Refusal::NoLogin)?;
                LoginForm::Password { user, password }
            }
        };
        form.credentials().map(Some)
    }

    /// As [`HttpLogin::read`], for a form in the body of the request.
    ///
    /// # Errors
    /// [`Refusal`].
    pub fn read_form(&self, form: LoginForm) -> Result<Credentials, Refusal> {
        if !self.is_private() {
            return Err(Refusal::NoTls);
        }
        form.credentials()
    }

    /// The refusal of a client that needs a login and shows none. It asks for a password only where one would be accepted.
    #[must_use]
    pub fn missing(&self) -> Refusal {
        match self.is_private() {
            true => Refusal::NoLogin,
            false => Refusal::NoTls,
        }
    }

    /// Whether others cannot read the request on its way.
    #[must_use]
    pub fn is_private(&self) -> bool {
        self.is_encrypted || self.host.to_canonical().is_loopback()
    }
}

/// The rest of a header that begins with this scheme.
fn after_scheme<'a>(header: &'a [u8], scheme: &str) -> Option<&'a [u8]> {
    let (found, rest) = header.split_at_checked(scheme.len())?;
    found
        .eq_ignore_ascii_case(scheme.as_bytes())
        .then(|| rest.trim_ascii())
}

/// Reads `Basic base64(user:password)`. A password may contain colons.
fn parse(header: &[u8]) -> Option<(String, Secret)> {
    let decoded = Secret::new(STANDARD.decode(after_scheme(header, "Basic ")?).ok()?);
    let (user, password) = std::str::from_utf8(decoded.expose())
        .ok()?
        .split_once(':')?;
    Some((user.to_owned(), Secret::from(password)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(header: &str, host: &str, is_encrypted: bool) -> HttpLogin {
        HttpLogin {
            authorization: (!header.is_empty()).then(|| Secret::from(header)),
            host: host.parse().unwrap(),
            is_encrypted,
            certificate: None,
        }
    }

    #[test]
    fn user_and_password_are_read_from_the_header() {
        let read = |header: &str| login(header, "127.0.0.1", false).read();
        let basic = |text: &[u8]| format!("Basic {}", STANDARD.encode(text));
        let billing = PlainMessage::new("billing", Secret::from("pen:cil")).unwrap();
        assert_eq!(
            read(&basic(b"billing:pen:cil")),
            Ok(Some(Credentials::Password(billing)))
        );
        assert!(read(&basic(b"a:b").replace("Basic", "basic")).is_ok_and(|read| read.is_some()));
        assert_eq!(read(""), Ok(None));
        for (header, refusal) in [
            (basic(b"billing:pen\0cil"), Refusal::WrongPassword),
            (basic(b"bill\0ing:pencil"), Refusal::WrongPassword),
            (basic(b"billing:"), Refusal::WrongPassword),
            (basic(b"ANONYMOUS:pencil"), Refusal::WrongPassword),
            (basic(b"billing"), Refusal::NoLogin),
            (basic(b"billing:\xff"), Refusal::NoLogin),
            ("Basic ?".to_owned(), Refusal::NoLogin),
            ("Digest pencil".to_owned(), Refusal::NoLogin),
            ("x".to_owned(), Refusal::NoLogin),
        ] {
            assert_eq!(read(&header), Err(refusal), "{header}");
        }
    }

    #[test]
    fn a_password_that_others_could_read_is_refused() {
        for (host, is_encrypted, is_accepted) in [
            ("127.0.0.1", false, true),
            ("::1", false, true),
            ("::ffff:127.0.0.1", false, true),
            ("10.0.0.5", true, true),
            ("10.0.0.5", false, false),
            ("2001:db8::1", false, false),
        ] {
            let read = login("Basic YTpi", host, is_encrypted).read();
            assert_eq!(read.is_ok(), is_accepted, "{host} {is_encrypted}");
            assert_eq!(read.is_err(), read == Err(Refusal::NoTls));
            assert_eq!(
                login("Bearer x", host, is_encrypted).read().is_ok(),
                is_accepted
            );
            let missing = login("", host, is_encrypted).missing();
            assert_eq!(missing == Refusal::NoLogin, is_accepted, "{host}");
        }
    }
}
