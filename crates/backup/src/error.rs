//! The errors of this crate.

use dlog_objects::StoreError;
use dlog_remote::Fenced;
use dlog_remote::names::InvalidName;
use dlog_remote::object::FormatError;

/// The result of an operation on the objects of a cluster.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why an operation on the objects of a cluster failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A request failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An object cannot be read.
    #[error("{url} cannot be used: {reason}")]
    Format {
        /// The object.
        url: String,
        /// The reason.
        reason: FormatError,
    },
    /// An object that a manifest or a backup names is gone.
    #[error("{0} is missing: a lifecycle rule or another application may have deleted it")]
    Missing(String),
    /// A later leader has changed a manifest.
    #[error(transparent)]
    Fenced(#[from] Fenced),
    /// A name is not valid.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// There is no such cluster, backup or topic.
    #[error("{0}")]
    NotFound(String),
    /// The operation is refused. The text has the way out.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    /// Whether an object is missing or damaged, so that another attempt does not help.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Missing(_)
                | Self::Format {
                    reason: FormatError::Damaged(_),
                    ..
                }
        )
    }

    /// Adds a way out to an error about damage.
    pub(crate) fn or_else(self, way_out: &str) -> Self {
        match self.is_damage() {
            true => Self::Refused(format!("{self}; {way_out}")),
            false => self,
        }
    }
}
