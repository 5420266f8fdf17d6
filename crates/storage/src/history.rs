//! Whether anything of a log was ever flushed, as its owner remembers it. With this, creating a log need
//! not wait for the disk, and a log whose folder is gone is reported as lost instead of created empty.

use std::fmt;
use std::sync::Arc;

use crate::error::Result;

/// Called once, before the first flush of a log counts. The owner notes durably, outside the log's folder,
/// that the log has data from now on, and makes the name of the folder durable.
pub type NoteFirstFlush = Arc<dyn Fn() -> Result<()> + Send + Sync>;

/// The history of a log, according to its owner.
#[derive(Clone, Default)]
pub enum History {
    /// Nothing. A missing log is created, and is durable when the open returns.
    #[default]
    Unknown,
    /// Something was flushed: a missing log is an error.
    Flushed,
    /// Nothing was ever flushed. A missing log is created without waiting for the disk. The function is
    /// called before the first flush counts.
    NeverFlushed(NoteFirstFlush),
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "Unknown",
            Self::Flushed => "Flushed",
            Self::NeverFlushed(_) => "NeverFlushed",
        })
    }
}
