//! A partition's log: its segments as one sequence of offsets.
//!
//! [`Log`] is the type that a program embeds and that the broker drives. It dereferences to [`LogCore`], which composes the parts
//! below. Each part keeps its fields private, and its module states its invariants. A part uses only parts above it in the table.
//!
//! | part | state | locks |
//! |---|---|---|
//! | [`LogContext`] | the directory, environment, settings, lifecycle and listeners | |
//! | [`Segments`] | the segment list and the manifest | `manifest`, `syncing` |
//! | [`PublishedOffsets`] | the log end, durable end, high watermark and last stable offset | `ends` |
//! | [`OffloadedRange`] | the log start and the local start | |
//! | [`Compacted`] | the offsets up to which compaction has changed the log | `compacting` |
//! | [`Snapshots`] | the producer snapshots | |
//! | [`Writer`] | the active segment, next offset, producers, leader epochs and role | `writer` |
//! | [`Durability`] | the flushes, the journal's stream id and the checkpoint | `checkpoint`, `flushing`, `reporting` |
//!
//! The methods of [`LogCore`] are grouped by operation: `open` (recovery), `append`, `conditional` (appends at an expected offset),
//! `acknowledge`, `commit` (high watermark), `read`, `transactions`, `role`, `sync` (flush and checkpoint), `trim` (retention),
//! `truncate`, `compact`, `offload` and `close`.
//!
//! # Locks
//!
//! Locks are taken in this order: a thread that holds one takes only locks below it, or two threads could
//! deadlock. Readers take none of the first six.
//!
//! | lock | what it protects | held during disk I/O |
//! |---|---|---|
//! | `compacting` | one compaction at a time; closing waits for it | yes |
//! | `checkpoint` | the checkpoint, and all changes of the directory that it must agree with: trims, truncations, the swap of compacted segments, producer snapshots | yes |
//! | `manifest` | the manifest file | yes |
//! | `flushing` | one flush at a time: it syncs its segments, or puts them back on the list, before the next begins | yes |
//! | `writer` | [`writer::WriterState`], and replacing the segment list | only by a roll, an undo, a truncation, and when descriptors run short |
//! | `syncing` | one sync of segments at a time: Linux reports a write error only to one of two concurrent syncs | yes |
//! | `may_drain` of a segment | one drain of its write buffer at a time | yes |
//! | `unreported_sync_error` of a segment | one sync of its file at a time, including the sync before it is closed | yes |
//! | `reporting` | the order of the reports of the durable end, which flushes and the journal's writer make | only by the listener |
//! | `ends` | log end offset, durable end, the transactions that hold the last stable offset back, and the buffer for the journal | no |
//! | a segment's indexes and open file, the waiters, the flush queue, the list of [open files](crate::disk::KeptOpen) | themselves | no |
//!
//! `group` is not part of this order: a thread releases it before it flushes.
//!
//! Invariants that span several parts:
//! - `log start ≤ local start ≤ durable end ≤ log end`;
//! - a segment that begins at or before `holes_before` is created only after all earlier ones are durable, and is durably
//!   removed before an earlier one is truncated.

mod acknowledge;
mod append;
mod close;
mod commit;
mod compact;
mod compacted;
mod compat;
mod conditional;
mod context;
mod durability;
mod embedded;
#[cfg(test)]
mod fixture;
mod gaps;
mod holes;
pub mod integrity;
mod journaled;
pub mod layout;
mod lifecycle;
mod notifier;
mod offload;
mod offloaded_range;
mod offsets;
mod open;
mod outgoing;
mod read;
mod report;
mod restore;
mod role;
mod segments;
mod snapshots;
mod spans;
mod sync;
mod timeline;
mod times;
mod transactions;
mod trim;
mod truncate;
mod writer;

use std::fmt;
use std::ops::Deref;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

pub use acknowledge::Acknowledged;
pub use append::Appended;
pub use commit::CommittedAppend;
pub use conditional::Conditional;
pub use embedded::NewRecord;

pub use compat::Cut;
pub use notifier::{Listener, LogEvent};
pub use offload::{LocalRetention, OffloadedPrefix, Overdue};
pub use offloaded_range::OffloadedSegment;
pub use outgoing::AppendMode;
pub use read::{LogSlice, ReadLimit, Records, SliceBytes, TimestampOffset};
pub use report::{RecoveryReport, Truncation};
pub use spans::BatchSpan;
pub use timeline::UnpackedTimes;
pub use transactions::Committed;
pub use trim::{RetentionHold, RetentionReport};
pub use writer::Role;

pub(crate) use snapshots::read_snapshot;

use crate::config::{FlushPolicy, LogConfig};
use crate::env::LogEnv;
use crate::error::Result;
use crate::producer_state::ProducerSummary;
use compacted::Compacted;
use context::LogContext;
use durability::{Durability, FlushParts};
use offloaded_range::OffloadedRange;
use offsets::PublishedOffsets;
use read::Reader;
use segments::{Segments, drain_for_append};
use snapshots::Snapshots;
use writer::{WriteParts, Writer};

/// An append-only sequence of records with consecutive offsets, in a folder.
///
/// See the [crate's front page](crate) for an example. What it can do is on [`LogCore`], which this
/// handle dereferences to. Dropping the handle without [`LogCore::close`] leaves the folder as a
/// crash would, and frees it.
pub struct Log {
    core: Arc<LogCore>,
}

impl Deref for Log {
    type Target = LogCore;

    fn deref(&self) -> &LogCore {
        &self.core
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.core.fmt(f)
    }
}

impl Drop for Log {
    /// Background work may hold the core a little longer; the folder is free when this returns.
    fn drop(&mut self) {
        self.core.abandon();
    }
}

/// The log itself. [`Log`], the flushing threads and pending acknowledgements share it.
pub struct LogCore {
    context: LogContext,
    segments: Segments,
    this: Weak<LogCore>,
    offloaded: OffloadedRange,
    offsets: PublishedOffsets,
    writer: Writer,
    durability: Durability,
    compacted: Compacted,
    snapshots: Snapshots,
    /// Value of [`Self::appended_bytes`] when retention last ran.
    appended_before: AtomicU64,
    /// The tail that recovery removed when this log was opened.
    recovery_cut: Option<Box<Truncation>>,
}

impl fmt::Debug for LogCore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log")
            .field("dir", &self.context.dir())
            .field("start", &self.log_start_offset())
            .field("end", &self.log_end_offset())
            .finish_non_exhaustive()
    }
}

impl Log {
    /// Opens the log in a folder, creating both when missing, and recovers it from a crash.
    /// Blocking appends wait for the flush policy; see [`LogConfig::flush`].
    ///
    /// # Errors
    /// [`crate::StorageError::Locked`] when another process has the folder, [`crate::StorageError::Damaged`]
    /// when bytes below the recovery point are not what was written, or an I/O error.
    pub fn open(dir: impl AsRef<Path>, config: LogConfig) -> Result<Arc<Self>> {
        Ok(Self::open_with(&LogEnv::real(), dir, config)?.0)
    }
}

impl LogCore {
    /// The folder.
    pub fn dir(&self) -> &Path {
        self.context.dir()
    }

    /// First offset of the log. It can be read, unless it is before [`Self::local_start_offset`].
    pub fn log_start_offset(&self) -> i64 {
        self.offloaded.log_start()
    }

    /// Offset that the next record gets.
    pub fn log_end_offset(&self) -> i64 {
        self.offsets.end()
    }

    /// Bytes that were appended since the log was opened, also of records deleted since.
    pub fn appended_bytes(&self) -> u64 {
        self.writer.appended_bytes()
    }

    /// First offset that is not yet synced: a power loss can take records from here on.
    pub fn durable_end(&self) -> i64 {
        self.offsets.durable()
    }

    /// First offset that is not committed. In a log without replicas the durable end under
    /// [`FlushPolicy::Always`], the log end otherwise; else see [`Self::advance_high_watermark`].
    pub fn high_watermark(&self) -> i64 {
        self.offsets.high_watermark(&self.context)
    }

    /// Bytes of all segments, indexes not counted.
    pub fn size_bytes(&self) -> u64 {
        self.segments
            .load()
            .iter()
            .map(|segment| segment.size())
            .sum()
    }

    /// Bytes of the offset and time indexes.
    ///
    /// # Errors
    /// An I/O error while loading an index.
    pub fn index_bytes(&self) -> Result<u64> {
        self.segments
            .load()
            .iter()
            .map(|segment| segment.index_bytes())
            .sum()
    }

    /// Number of segments.
    pub fn segment_count(&self) -> usize {
        self.segments.count()
    }

    /// The settings in force.
    pub fn config(&self) -> Arc<LogConfig> {
        self.context.config_full()
    }

    /// Changes the settings; they take effect with the next append, flush or retention run.
    ///
    /// # Errors
    /// [`crate::StorageError::InvalidConfig`], or an I/O error; the old settings stay.
    pub fn set_config(&self, config: LogConfig) -> Result<()> {
        config.validate()?;
        if config.flush == FlushPolicy::Always && !self.context.flushes_always() {
            // The high watermark must not fall back to an old durable end.
            self.flush()?;
        }
        if self.context.config().cleanup.compact && !config.cleanup.compact {
            // Compaction stops here, but offsets that it removed stay missing. Without this note, recovery
            // would take the gaps for damage.
            self.note_holes(self.log_end_offset(), 0)?;
        }
        {
            let writer = self.writer.lock();
            if config.flush != FlushPolicy::Always {
                // This policy acknowledges the buffered records without a flush, and they must survive a kill.
                drain_for_append(&self.context, writer.active())?;
            }
            self.context.set_config(config);
        }
        self.allow_holes_in_segments();
        // Waiters under the old policy must check the new one, which may require a flush or none.
        self.context.notifier().wake_all();
        self.request_flush();
        Ok(())
    }

    /// The tail that recovery removed when the log was opened, if any.
    pub fn recovery_cut(&self) -> Option<&Truncation> {
        self.recovery_cut.as_deref()
    }

    /// Sets the listener. Only the first call has an effect.
    pub fn subscribe(&self, listener: Listener) {
        self.context.notifier().set_listener(listener);
    }

    /// The producers with idempotence state, by id.
    pub fn producers(&self) -> Vec<ProducerSummary> {
        self.writer.lock().producers().summaries()
    }

    /// Whether the log has the idempotence state of a producer.
    pub fn has_producer(&self, producer_id: i64) -> bool {
        self.writer.lock().producers().has(producer_id)
    }

    /// Number of producers with idempotence state.
    pub fn producer_count(&self) -> usize {
        self.writer.lock().producers().len()
    }

    /// Removes the producers that have been idle for `expiration_ms`, and keeps active ones whatever their timestamps are. Returns
    /// when to call it again if the log does not change. For the broker.
    #[doc(hidden)]
    pub fn expire_idle_producers(&self, now_ms: i64, expiration_ms: i64) -> Option<i64> {
        self.writer
            .lock()
            .expire_idle_producers(now_ms, expiration_ms)
    }

    fn reader(&self) -> Reader<'_> {
        Reader {
            context: &self.context,
            segments: &self.segments,
            offsets: &self.offsets,
            offloaded: &self.offloaded,
            compacted: &self.compacted,
        }
    }

    fn write_parts(&self) -> WriteParts<'_> {
        WriteParts {
            context: &self.context,
            segments: &self.segments,
            offsets: &self.offsets,
            compacted: &self.compacted,
        }
    }

    fn flush_parts(&self) -> FlushParts<'_> {
        FlushParts {
            context: &self.context,
            segments: &self.segments,
            offsets: &self.offsets,
            writer: &self.writer,
        }
    }
}
