//! The errors of this crate.

use std::io;

use dlog_storage::StorageError;
use dlog_storage::record::RecordError;

/// The result of an operation of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why records were not indexed or searched.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] StorageError),
    /// A file of the index or of the log cannot be accessed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A batch has a correct checksum, but its records exceed the limit for decompression.
    #[error("the records at offset {offset} cannot be decoded: {source}")]
    Malformed {
        /// The base offset of the batch.
        offset: i64,
        /// The cause.
        source: RecordError,
    },
    /// A batch is damaged. The indexer also reports one that is too large in this way.
    #[error("the batch at offset {offset} cannot be read: {source}")]
    Batch {
        /// An offset at or before the batch.
        offset: i64,
        /// The cause.
        source: RecordError,
    },
}

impl Error {
    /// Returns a function that names the batch of an error.
    pub(crate) fn in_batch(offset: i64) -> impl Fn(RecordError) -> Self {
        move |source| Self::Batch { offset, source }
    }
}
