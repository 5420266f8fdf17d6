//! An embeddable commit log: append-only segments, checksummed batches, crash recovery.
//!
//! It needs no network and no async runtime. A log is a folder; records get consecutive offsets;
//! acknowledged records survive a crash.
//!
//! ```
//! use dlog_storage::{Log, LogConfig};
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! let log = Log::open(dir.path().join("events"), LogConfig::default())?;
//! let first = log.append(Some(b"key"), Some(b"hello"))?; // on the disk when this returns
//! log.append(None, Some(b"world"))?;
//! drop(log); // a crash: no close, no marker
//!
//! let log = Log::open(dir.path().join("events"), LogConfig::default())?;
//! let values: Vec<_> = log.read(first)?.map(|r| Ok(r?.value)).collect::<Result<_, dlog_storage::StorageError>>()?;
//! assert_eq!(values, [Some("hello".into()), Some("world".into())]);
//! log.close()?;
//! # Ok(()) }
//! ```
//!
//! [`FlushPolicy`] determines when a record is acknowledged. [`record`] describes the formats of records, [`index`] and
//! [`checkpoint`] the files of a folder. A program with many logs can give them a [`Journal`], so that they share their syncs.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod batch_times;
mod budget;
pub mod checkpoint;
mod checksum;
mod compaction;
mod config;
pub mod disk;
mod env;
mod epoch_check;
mod error;
mod flush;
mod history;
pub mod index;
mod journal;
mod journal_faults;
mod leader_epoch;
mod log;
mod manifest;
pub mod offline;
mod pacer;
mod page_cache;
mod position;
mod producer_state;
pub mod record;
mod recovery;
mod replay;
mod retention;
mod rolling;
mod salvage;
mod segment;
pub mod system;
mod threads;
mod unreadable;
mod waits;
mod walk;

pub use batch_times::{MAX_HIDDEN_LEAD_MS, StoredBatch};
pub use compaction::{
    Candidate, Cleanable, CompactionEnd, CompactionMeter, CompactionOptions, CompactionReport,
    CompactionTimes, HashKey, Unhurried, choose as choose_to_compact,
};
pub use config::{CleanupPolicy, FlushPolicy, Format, LogConfig};
pub use dlog_disk::{Clock, planted, system_time_ms};
pub use env::{LogEnv, SharedByLogs, lock_dir};
pub use error::{Result, StorageError};
pub use flush::{FlushObserver, Flusher};
pub use history::{History, NoteFirstFlush};
pub use index::AbortedTransaction;
pub use journal::{
    DeferredCommit, Journal, JournalFigures, JournalOptions, LastUse, ReplayReport, WriteGuard,
};
pub use log::{
    Acknowledged, AppendMode, Appended, BatchSpan, Committed, CommittedAppend, Conditional, Cut,
    Listener, LocalRetention, Log, LogCore, LogEvent, LogSlice, NewRecord, OffloadedPrefix,
    OffloadedSegment, Overdue, ReadLimit, Records, RecoveryReport, RetentionHold, RetentionReport,
    Role, SliceBytes, TimestampOffset, Truncation, UnpackedTimes,
};
#[doc(hidden)]
pub use log::{integrity, layout};
pub use producer_state::{EndMarker, OpenTransaction, ProducerSummary, VerificationGuard};
pub use salvage::{Kept, SalvageFile, SalvagedPiece, SoundBatches};
pub use threads::{SimThreads, Threads};
pub use waits::{DiskWait, DiskWaits, WaitReading};
