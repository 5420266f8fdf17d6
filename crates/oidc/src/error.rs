//! The errors of all flows.

/// The result of a step of a flow.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Most characters of a foreign text in an error.
const MAX_QUOTED: usize = 300;

/// The reason why a flow has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The provider has given no usable answer. A later attempt may succeed.
    #[error("the request to the identity provider at {url} failed: {reason}")]
    Unavailable {
        /// The URL of the request.
        url: String,
        /// The cause.
        reason: String,
    },
    /// The provider has answered with an error of OAuth.
    #[error("the identity provider refuses with {code}{}{description}", if description.is_empty() { "" } else { ": " })]
    Refused {
        /// The code, such as `invalid_grant`.
        code: String,
        /// The words of the provider; may be empty.
        description: String,
    },
    /// A setting, or an answer of the provider or the browser, is wrong.
    #[error("{0}")]
    Invalid(String),
    /// The ID token is refused.
    #[error("the ID token is refused: {0}")]
    Token(String),
    /// Only the browser can get a new ID token.
    #[error("the identity provider must confirm the session in the browser")]
    NeedsBrowser(DueSession),
}

/// A session that continues after a visit to the provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DueSession {
    /// Its end, Unix ms.
    pub(crate) ends_ms: i64,
    pub(crate) has_groups: bool,
}

impl Error {
    /// Whether the provider refuses one of the requested scopes.
    #[must_use]
    pub fn is_invalid_scope(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if code == "invalid_scope")
    }

    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid(reason.into())
    }

    pub(crate) fn refused(code: &str, description: &str) -> Self {
        Self::Refused {
            code: quoted(code),
            description: quoted(description),
        }
    }
}

/// The beginning of a foreign text, on one line.
pub(crate) fn quoted(text: &str) -> String {
    let letters = text.chars().take(MAX_QUOTED);
    letters
        .map(|it| if it.is_control() { ' ' } else { it })
        .collect()
}
