//! The error type of the storage engine. Each message names the file or folder, and says what to do.

use std::borrow::Cow;
use std::io;
use std::path::{Path, PathBuf};

use dlog_disk::{explain_shortage, is_shortage};

use crate::record::RecordError;

/// Result of a storage operation.
pub type Result<T, E = StorageError> = std::result::Result<T, E>;

/// An error of the storage engine.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A file-system call failed, and with it the operation that needed it.
    #[error("cannot {operation} {path}: {source}{}", io_hint(source))]
    Io {
        /// The attempted operation, as a verb ("open", "append to").
        operation: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The operating system's answer.
        source: io::Error,
    },
    /// Another process (or another `Log` in this one) has this folder open.
    #[error(
        "{dir} is in use by another process: stop it, or choose another data directory (one process owns a directory)"
    )]
    Locked {
        /// The locked folder.
        dir: PathBuf,
    },
    /// Bytes before the recovery point are damaged. Nothing was truncated.
    #[error(
        "{path} is damaged at byte {position}: {reason}; nothing was changed. `dlog log salvage {}` shows what would be lost, and can remove the damaged records", folder(.path)
    )]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// Byte position of the first damaged batch.
        position: u64,
        /// The fault that was found there.
        reason: String,
    },
    /// A batch has a correct checksum, but its records cannot be decoded. Its producer wrote it this way, so all replicas have it.
    #[error("the batch with offsets {base_offset} to {last_offset} in {dir} cannot be decoded: {source}; the disk is not at fault, and reads can continue at offset {}", last_offset + 1)]
    Undecodable {
        /// The directory of the log.
        dir: PathBuf,
        /// First offset of the batch.
        base_offset: i64,
        /// Last offset of the batch.
        last_offset: i64,
        /// The cause.
        source: RecordError,
    },
    /// The offset is not (or no longer) in the log.
    #[error("offset {requested} is out of range: the log holds [{start}, {end})")]
    OffsetOutOfRange {
        /// The offset asked for.
        requested: i64,
        /// First offset that can be read.
        start: i64,
        /// First offset that cannot be read yet.
        end: i64,
    },
    /// An earlier I/O error took the folder offline. Failed flushes are never retried, since the
    /// kernel may have dropped the dirty pages ("fsyncgate").
    #[error("{dir} is offline after an I/O error ({cause}): reopen it once the disk is healthy")]
    Offline {
        /// The folder.
        dir: PathBuf,
        /// The first error.
        cause: String,
    },
    /// The log was closed.
    #[error("{dir} is closed")]
    Closed {
        /// The folder.
        dir: PathBuf,
    },
    /// A batch or message that cannot be parsed or fails its checksum, or that the log does not take.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// A batch does not fit into a segment of the configured size.
    #[error("a batch of {bytes} bytes does not fit into a segment of {limit} bytes")]
    TooLarge {
        /// Size of the batch.
        bytes: u64,
        /// Largest size that fits.
        limit: u64,
    },
    /// A producer's sequence number is not the next one (KIP-98).
    #[error(
        "producer {producer_id} sent sequence {got} where {expected} was expected: a batch before it was lost or reordered"
    )]
    OutOfOrderSequence {
        /// Producer id.
        producer_id: i64,
        /// Sequence received.
        got: i32,
        /// Sequence expected.
        expected: i32,
    },
    /// A transactional batch has a sequence number that the producer used before its last end marker. The batch is either a late
    /// retry or contains new records, so it is neither appended nor acknowledged.
    #[error(
        "producer {producer_id} sent sequence {got}, which it used in a transaction that has ended: abort this transaction, and send its records again"
    )]
    ReusedSequence {
        /// Producer id.
        producer_id: i64,
        /// Sequence received.
        got: i32,
    },
    /// A producer with a newer epoch exists: the sender is a zombie (KIP-98).
    #[error("producer {producer_id} has epoch {got} but epoch {current} is current: it is fenced")]
    ProducerFenced {
        /// Producer id.
        producer_id: i64,
        /// Epoch received.
        got: i16,
        /// Epoch known.
        current: i16,
    },
    /// A transaction coordinator with a newer epoch wrote an end marker of this producer: the sender is a
    /// zombie (KIP-98).
    #[error(
        "a coordinator of epoch {current} ended a transaction of producer {producer_id}: one of epoch {got} is fenced"
    )]
    CoordinatorFenced {
        /// Producer id.
        producer_id: i64,
        /// Coordinator epoch received.
        got: i32,
        /// Coordinator epoch known.
        current: i32,
    },
    /// A producer's batch does not fit the state of its transaction (KIP-98, KIP-890).
    #[error("producer {producer_id}: {reason}")]
    InvalidTxnState {
        /// Producer id.
        producer_id: i64,
        /// The values that do not fit together.
        reason: String,
    },
    /// A setting that cannot work.
    #[error("invalid setting {name}: {reason}")]
    InvalidConfig {
        /// Name of the setting.
        name: &'static str,
        /// Why, and what is allowed.
        reason: String,
    },
}

/// The log's folder that a file is in.
fn folder(path: &Path) -> std::path::Display<'_> {
    path.parent().unwrap_or(path).display()
}

impl StorageError {
    /// Wraps an I/O error with what was attempted on which path.
    pub fn io(operation: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Io {
            operation,
            path: path.to_path_buf(),
            source,
        }
    }

    /// Whether records that were on the disk are damaged or gone.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. } => true,
            Self::Record(error) => !error.is_refusal(),
            _ => false,
        }
    }

    /// Whether the offset of a read lies between the log start and the local start.
    pub fn is_offloaded(&self) -> bool {
        matches!(self, Self::Record(RecordError::Offloaded { .. }))
    }

    /// Whether the disk or quota is full. The operation can be tried again when there is space.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. }
            if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
    }

    /// Whether a file could not be opened or mapped because the process has too many open. Nothing was
    /// changed, and the operation can be tried again later.
    pub fn is_shortage(&self) -> bool {
        // A failed sync is never a shortage, whatever its reason: it is unknown what is on the disk.
        matches!(self, Self::Io { source, .. } if is_shortage(source)) && !self.is_failed_sync()
    }

    /// Whether a sync failed. Then it is unknown what is on the disk, and a second sync could succeed
    /// without writing anything.
    pub fn is_failed_sync(&self) -> bool {
        matches!(
            self,
            Self::Io {
                operation: "sync",
                ..
            }
        )
    }
}

fn io_hint(source: &io::Error) -> Cow<'static, str> {
    if let Some(reason) = explain_shortage(source) {
        return format!(" ({reason})").into();
    }
    let hint = match source.kind() {
        io::ErrorKind::StorageFull => {
            " (free space or lower retention; reads and deletes continue, and nothing acknowledged is lost)"
        }
        io::ErrorKind::PermissionDenied => " (check the owner and mode of the data directory)",
        io::ErrorKind::ReadOnlyFilesystem => " (the file system is mounted read-only)",
        _ => "",
    };
    hint.into()
}

/// Attaches the attempted operation and the path to an I/O result.
pub(crate) trait IoContext<T> {
    /// Turns an [`io::Error`] into [`StorageError::Io`].
    fn context(self, operation: &'static str, path: &Path) -> Result<T>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn context(self, operation: &'static str, path: &Path) -> Result<T> {
        self.map_err(|source| StorageError::io(operation, path, source))
    }
}
