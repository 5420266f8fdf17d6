//! Errors of opening, reading and writing a controller's folder.

use std::io;
use std::path::{Path, PathBuf};

use dlog_metadata::MetadataError;
use dlog_storage::StorageError;

use crate::types::VoterId;

/// Result of this crate's functions.
pub type Result<T, E = ControllerError> = std::result::Result<T, E>;

/// The advice for an operator when a voter cannot trust its folder.
const REJOIN_ADVICE: &str = "If other controllers of the cluster work, move the whole data directory of this node aside and start the node with an empty one: it joins as a new voter and copies all data from them. If it is the only controller, restore the data directory from a backup. Nothing was changed";

/// Why a controller's folder cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    /// A file or folder could not be read or written.
    #[error("cannot {operation} {path}: {source}")]
    Io {
        /// The operation, as a verb.
        operation: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file with the vote is damaged. Without its vote this node could vote twice in one term, and two leaders would
    /// acknowledge different records.
    #[error("the vote of this controller in {path} is damaged: {reason}. {REJOIN_ADVICE}")]
    DamagedVote {
        /// The file.
        path: PathBuf,
        /// The damage.
        reason: String,
    },
    /// The voter has run before, but the file with its vote is missing.
    #[error(
        "the vote of this controller is missing: there is no {path}, although it ran before. {REJOIN_ADVICE}"
    )]
    MissingVote {
        /// The file.
        path: PathBuf,
    },
    /// The folder was written by another voter.
    #[error(
        "{path} belongs to the controller {found}, but this one is {expected}: a controller's directory cannot be copied or moved to another node"
    )]
    OtherVoter {
        /// The file that names the owner.
        path: PathBuf,
        /// The owner of the folder.
        found: VoterId,
        /// The voter that opened the folder.
        expected: VoterId,
    },
    /// Entries between the snapshot and the log, or at the log's beginning, are missing.
    #[error("the metadata in {dir} is incomplete: {reason}. {REJOIN_ADVICE}")]
    Incomplete {
        /// The controller's folder.
        dir: PathBuf,
        /// The gap or contradiction.
        reason: String,
    },
    /// An entry cannot be read or written.
    #[error("entry {index} of the metadata log cannot be read or written: {reason}")]
    Entry {
        /// Its index.
        index: u64,
        /// The cause.
        reason: String,
    },
    /// The log failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A snapshot failed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

impl From<ControllerError> for io::Error {
    fn from(error: ControllerError) -> Self {
        Self::other(error)
    }
}

/// Adds the operation and the path to an I/O error, for `map_err`.
pub(crate) fn failed(
    operation: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> ControllerError {
    let path = path.to_path_buf();
    move |source| ControllerError::Io {
        operation,
        path,
        source,
    }
}
