//! Errors of stores, each with its way out.

use crate::counters::Operation;

/// The reason why a request failed, as far as callers act on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The object does not exist.
    NotFound,
    /// The bucket or container does not exist.
    NoBucket,
    /// The condition of a write does not hold.
    Conflict,
    /// There are no usable keys.
    NoKeys,
    /// The store refuses the keys, or they lack a permission.
    Denied,
    /// The store refuses the time in the request.
    WrongClock,
    /// The store asks for fewer requests.
    SlowDown,
    /// The store did not answer, or answered with another error.
    Unavailable,
    /// A folder cannot be used.
    Disk,
    /// The store has no room, or a quota is used up.
    Full,
    /// The store can be read, but not changed.
    ReadOnly,
    /// The TLS certificate of the store is not trusted.
    Certificate,
}

impl ErrorKind {
    /// Whether the store works, and refuses the request until an operator changes something there.
    pub fn is_refusal(self) -> bool {
        matches!(self, Self::Denied | Self::Full | Self::ReadOnly)
    }

    fn way_out(self) -> &'static str {
        match self {
            Self::NotFound | Self::Conflict | Self::NoKeys => "",
            Self::NoBucket => "; create the bucket, or correct the URL",
            Self::Denied => {
                "; check that the keys are valid, and may read, write, list and delete below this URL"
            }
            Self::WrongClock => "; set the clock of this machine",
            Self::SlowDown => "; the store limits the rate of requests",
            Self::Unavailable => {
                "; check the network, and `endpoint` and `region` in dlog.remote.options"
            }
            Self::Disk => {
                "; check that the directory is mounted, has free space, and is owned by the user that runs the server"
            }
            Self::Full => "; free up space in the object store, or raise its quota",
            Self::ReadOnly => "; let the server write and delete there, or use another store",
            Self::Certificate => {
                "; the certificate must be valid for the host of `endpoint`, and a private CA must be listed in SSL_CERT_FILE"
            }
        }
    }
}

/// The failure of a [`Backend`](crate::Backend).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The reason.
    pub kind: ErrorKind,
    /// The reason, for people.
    pub detail: String,
}

impl Failure {
    /// A failure with this reason.
    pub fn new(kind: ErrorKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            detail: detail.into(),
        }
    }

    pub(crate) fn not_found() -> Self {
        Self::new(ErrorKind::NotFound, "it does not exist")
    }

    pub(crate) fn conflict() -> Self {
        Self::new(ErrorKind::Conflict, "another write came first")
    }
}

/// A failed operation of a [`Store`](crate::Store).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {} {url}: {detail}{}", operation.name(), kind.way_out())]
pub struct StoreError {
    /// The operation.
    pub operation: Operation,
    /// The URL of the object or folder.
    pub url: String,
    /// The reason.
    pub kind: ErrorKind,
    /// The reason, for people.
    pub detail: String,
}

/// A URL or an option that is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LocationError(pub(crate) String);
