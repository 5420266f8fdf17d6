//! PLAIN (RFC 4616): the client sends its password, which is checked against a SCRAM credential.

use crate::principal::{UserName, UserNameError};
use crate::sasl::Step;
use crate::scram::{MAX_PASSWORD_BYTES, ScramMechanism};
use crate::secret::Secret;
use crate::users::{Candidate, Users};

/// The only message of a client: `authzid NUL user NUL password`.
#[derive(Debug, PartialEq, Eq)]
pub struct PlainMessage {
    /// The user.
    pub user: UserName,
    /// The password.
    pub password: Secret,
}

/// The reason why a PLAIN message is refused. It contains no part of the password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlainError {
    /// The message does not have three parts, or it is not UTF-8.
    #[error("it needs three parts of UTF-8, separated by NUL")]
    Parts,
    /// The client asks for the rights of another user.
    #[error("the authorization id is not the user")]
    AuthorizationId,
    /// The password is empty or too long.
    #[error("a password must have 1 to {MAX_PASSWORD_BYTES} bytes")]
    Password,
    /// No user can have this name.
    #[error(transparent)]
    User(#[from] UserNameError),
}

impl PlainMessage {
    /// Reads a message. The authorization id must be empty or the user.
    ///
    /// # Errors
    /// When the message is invalid.
    pub fn parse(message: &[u8]) -> Result<Self, PlainError> {
        let text = std::str::from_utf8(message).map_err(|_| PlainError::Parts)?;
        let mut parts = text.split('\0');
        let (Some(authzid), Some(user), Some(password), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(PlainError::Parts);
        };
        if !authzid.is_empty() && authzid != user {
            return Err(PlainError::AuthorizationId);
        }
        Self::new(user, Secret::from(password))
    }

    /// A user with a password. A password that contains NUL fits no message.
    ///
    /// # Errors
    /// When no user can have this name or this password.
    pub fn new(user: &str, password: Secret) -> Result<Self, PlainError> {
        let bytes = password.expose();
        if bytes.is_empty() || bytes.len() > MAX_PASSWORD_BYTES || bytes.contains(&0) {
            return Err(PlainError::Password);
        }
        Ok(Self {
            user: UserName::new(user)?,
            password,
        })
    }

    /// The message as bytes, for a client.
    #[must_use]
    pub fn to_bytes(&self) -> Secret {
        let mut message = Vec::with_capacity(2 + MAX_PASSWORD_BYTES);
        message.push(0);
        message.extend_from_slice(self.user.as_str().as_bytes());
        message.push(0);
        message.extend_from_slice(self.password.expose());
        Secret::new(message)
    }

    /// Prepares the check of the password. PLAIN uses the credential for SCRAM-SHA-256 if the user has one, and
    /// otherwise that for SCRAM-SHA-512.
    #[must_use]
    pub fn check(self, users: &Users) -> PasswordCheck {
        let mut mechanisms = ScramMechanism::ALL.into_iter();
        let found = mechanisms.find(|&mechanism| users.get(&self.user, mechanism).is_some());
        PasswordCheck {
            candidate: users.candidate(self.user, found.unwrap_or(ScramMechanism::Sha256)),
            password: self.password,
        }
    }
}

/// The check of a password. An unknown user takes as long as a wrong password.
#[derive(Debug)]
pub struct PasswordCheck {
    candidate: Candidate,
    password: Secret,
}

impl PasswordCheck {
    /// The user.
    #[must_use]
    pub fn user(&self) -> &UserName {
        self.candidate.user()
    }

    /// A keyed hash of the user, the password and the credential. Equal ones have the same result, so the password need not be hashed
    /// again. A changed credential has another one.
    #[must_use]
    pub fn fingerprint(&self, key: &Secret) -> Secret {
        let credential = &self.candidate.credential;
        let user = self.user().as_str().as_bytes();
        let mut message = Vec::with_capacity(user.len() + MAX_PASSWORD_BYTES + 80);
        // The name has no NUL, and the length of the key follows from the mechanism.
        message.extend_from_slice(credential.mechanism.name().as_bytes());
        message.extend_from_slice(user);
        message.push(0);
        message.extend_from_slice(credential.stored_key.expose());
        message.extend_from_slice(self.password.expose());
        let message = Secret::new(message);
        ScramMechanism::Sha256.hash().hmac(key, message.expose())
    }

    /// The result for a password whose [`fingerprint`](Self::fingerprint) is that of an earlier success.
    #[must_use]
    pub fn accept(self) -> Step {
        self.finish(true)
    }

    fn finish(self, proven: bool) -> Step {
        match self.candidate.finish(proven, "PLAIN") {
            Ok(login) => Step::Done {
                answer: Vec::new(),
                login,
            },
            Err(failure) => Step::Failed(failure),
        }
    }

    /// Hashes the password and compares it. This takes some milliseconds, so it does not belong on a thread that serves
    /// connections. The result is [`Step::Done`] or [`Step::Failed`].
    #[must_use]
    pub fn run(self) -> Step {
        let proven = self.candidate.credential.fits(&self.password);
        self.finish(proven)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scram::{Credential, Iterations};

    #[test]
    fn another_password_user_or_credential_has_another_fingerprint() {
        let user = |name| UserName::new(name).unwrap();
        let credential = |password: &str| {
            let (mechanism, password) = (ScramMechanism::Sha256, Secret::from(password));
            Credential::new(mechanism, &password, Iterations::MIN, [1; 17]).unwrap()
        };
        let mut users = Users::default();
        users.set(user("a"), credential("x"), 1);
        users.set(user("b"), credential("x"), 2);
        let fingerprint = |users: &Users, name, password: &str| {
            let (user, password) = (user(name), Secret::from(password));
            let check = PlainMessage { user, password }.check(users);
            check.fingerprint(&Secret::from("key"))
        };
        let first = fingerprint(&users, "a", "x");
        assert_eq!(first, fingerprint(&users, "a", "x"));
        assert_ne!(first, fingerprint(&users, "a", "y"));
        assert_ne!(first, fingerprint(&users, "b", "x"));
        users.set(user("a"), credential("z"), 1);
        assert_ne!(first, fingerprint(&users, "a", "x"));
    }

    #[test]
    fn a_message_has_exactly_three_parts() {
        let message = PlainMessage::parse(b"\0billing\0pen cil").unwrap();
        assert_eq!(message.user.as_str(), "billing");
        assert_eq!(message.password, Secret::from("pen cil"));
        assert_eq!(message.to_bytes().expose(), b"\0billing\0pen cil");
        assert_eq!(
            PlainMessage::parse(b"billing\0billing\0pen cil"),
            Ok(message)
        );

        let long = [b"\0a\0".as_slice(), &[b'x'; 1025]].concat();
        let cases: &[(&[u8], PlainError)] = &[
            (b"", PlainError::Parts),
            (b"billing", PlainError::Parts),
            (b"\0billing", PlainError::Parts),
            (b"\0billing\0pen\0cil", PlainError::Parts),
            (b"\0billing\0pencil\0", PlainError::Parts),
            (b"\0billing\0\xff", PlainError::Parts),
            (b"admin\0billing\0pencil", PlainError::AuthorizationId),
            (b"\0billing\0", PlainError::Password),
            (&long, PlainError::Password),
            (b"\0\0pencil", PlainError::User(UserNameError::Empty)),
            (
                b"\0a\nb\0pencil",
                PlainError::User(UserNameError::ControlCharacter),
            ),
        ];
        for (message, error) in cases {
            let found = PlainMessage::parse(message).unwrap_err();
            assert_eq!(found, *error, "{}", message.escape_ascii());
        }
    }
}
