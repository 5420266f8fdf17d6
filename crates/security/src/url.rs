//! The URLs to which secrets may be sent.

use crate::address_limits::parse_address;

/// A URL on whose way others could read a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "write https://HOST/PATH in ASCII, without user and password; http:// works only for localhost and loopback addresses"
)]
pub struct NotPrivate;

/// Checks that a URL has TLS, or names this machine.
///
/// # Errors
/// [`NotPrivate`].
pub fn check_private(url: &str) -> Result<(), NotPrivate> {
    match scheme_and_host(url) {
        Some(("https", _)) => Ok(()),
        Some(("http", _)) if is_loopback(url) => Ok(()),
        _ => Err(NotPrivate),
    }
}

/// Whether a URL names this machine.
#[must_use]
pub fn is_loopback(url: &str) -> bool {
    scheme_and_host(url).is_some_and(|(_, host)| {
        host == "localhost" || parse_address(host).is_some_and(|it| it.is_loopback())
    })
}

/// Accepts only URLs that all parsers read in the same way.
fn scheme_and_host(url: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => port.parse::<u16>().ok().map(|_| host)?,
        _ => authority,
    };
    let is_plain = url.bytes().all(|it| it.is_ascii_graphic() && it != b'\\');
    (is_plain && !host.is_empty() && !host.contains('@')).then_some((scheme, host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_is_reached_without_tls() {
        for url in [
            "https://id.example",
            "https://id.example:8443/a?b",
            "http://localhost:1/",
            "http://[::1]",
            "http://127.0.0.2:80",
        ] {
            assert_eq!(check_private(url), Ok(()), "{url}");
        }
        for url in [
            "id.example",
            "https://",
            "http://id.example",
            "http://localhost.id.example",
            "http://localhost:1@id.example",
            "http://id.example#@localhost",
            "https://a:b@id.example",
            "javascript://localhost/",
            "https://id.example/a b",
        ] {
            assert_eq!(check_private(url), Err(NotPrivate), "{url}");
        }
    }
}
