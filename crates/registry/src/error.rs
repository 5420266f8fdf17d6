//! The errors of the API, with Confluent's codes.

/// The result of an operation of the registry.
pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The value of `error_code`. Its first three digits are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum Code {
    BadRequest = 400,
    NoRoute = 404,
    WrongMethod = 405,
    Incompatible = 409,
    BodyTooLarge = 413,
    WrongMediaType = 415,
    Unavailable = 503,
    NoLogin = 40101,
    Forbidden = 40301,
    NoSubject = 40401,
    NoVersion = 40402,
    NoSchema = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoSubjectConfig = 40408,
    NoSubjectMode = 40409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    SchemaTooLarge = 42209,
    InvalidRuleSet = 42210,
    Store = 50001,
    Timeout = 50002,
}

impl Code {
    /// Returns the HTTP status.
    pub fn status(self) -> u16 {
        let code = self as u16;
        if code < 1000 { code } else { code / 100 }
    }

    /// Returns an error with this code.
    pub fn error(self, message: impl Into<String>) -> Error {
        Error {
            code: self,
            message: message.into(),
        }
    }
}

/// A refused or failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The code.
    pub code: Code,
    /// The cause, and a way out.
    pub message: String,
}

impl Error {
    /// Returns the error of a body above [`MAX_BODY_BYTES`](crate::MAX_BODY_BYTES).
    pub fn body_too_large() -> Self {
        let limit = crate::MAX_BODY_BYTES;
        Code::BodyTooLarge.error(format!(
            "The body of the request has more than {limit} bytes."
        ))
    }

    pub(crate) fn no_subject(subject: &str) -> Self {
        Code::NoSubject.error(format!("Subject '{subject}' not found."))
    }

    pub(crate) fn no_version(version: i32) -> Self {
        Code::NoVersion.error(format!("Version {version} not found."))
    }

    pub(crate) fn no_schema() -> Self {
        Code::NoSchema.error("Schema not found")
    }
}
