//! Log compaction: the latest value of each key, without changing an offset (KIP-58, KIP-354, KIP-534).
//!
//! Decisions are separate from I/O:
//!
//! | file | what it is |
//! |---|---|
//! | `range` | which log next, how far, which segments together: decisions |
//! | `keep` | which records and batches stay: decisions |
//! | `txn` | which batches were aborted, which markers mark nothing: a state machine |
//! | `map` | the newest offset of each key, in bounded memory |
//! | `pass` | one run: fills the map, rewrites groups of segments |
//! | `output`, `v1` | the segment that is written; messages of format v1 on their way into it |
//! | `swap` | the steps on the disk that put it in its place |
//! | `discard` | frees what was there before |
//!
//! `log::compact` drives it beside appends, fetches and trims.
//!
//! Invariants: offsets never change; the active segment and everything from the last stable offset on is
//! left alone; nothing is dropped that could not be read; no lock that appends or fetches take is held
//! while the disk is waited for.

mod discard;
mod keep;
mod map;
mod output;
mod pass;
mod range;
pub(crate) mod swap;
mod txn;
mod v1;

use std::time::Duration;

pub use map::HashKey;
pub use range::{Candidate, Cleanable, choose};

pub(crate) use discard::Discard;
pub(crate) use keep::Rules;
pub(crate) use map::OffsetMap;
pub(crate) use output::Written;
pub(crate) use pass::{Input, Pass};
pub(crate) use range::{Bounds, GroupLimits, SegmentView, cleanable};
pub(crate) use txn::Transactions;

/// How a run works; see [`crate::LogCore::compact`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CompactionOptions {
    /// Memory for the offsets of keys, in bytes: 24 for each (`log.cleaner.dedupe.buffer.size`).
    pub map_bytes: usize,
    /// Share of it that may be filled (`log.cleaner.io.buffer.load.factor`).
    pub map_load_factor: f64,
    /// Secret of the hashes of keys.
    pub hash_key: HashKey,
}

/// The time, for one run of compaction. The two differ only for a program that does not trust its clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionTimes {
    /// The time that ages are computed with, Unix ms.
    pub now_ms: i64,
    /// The time since which the tombstones are kept that this run sees for the first time, Unix ms.
    pub kept_since_ms: i64,
}

impl CompactionTimes {
    /// Both are the same time.
    pub fn at(now_ms: i64) -> Self {
        Self {
            now_ms,
            kept_since_ms: now_ms,
        }
    }
}

impl Default for CompactionOptions {
    fn default() -> Self {
        Self {
            map_bytes: 128 << 20,
            map_load_factor: 0.9,
            hash_key: [0; 2],
        }
    }
}

/// Sets the pace of runs, and ends them.
pub trait CompactionMeter: Send + Sync {
    /// Gets the number of bytes that were just read, written or freed, and returns how long to wait before the next ones.
    /// During that wait it is called again with 0 bytes.
    fn spent(&self, bytes: u64) -> Duration;
    /// Whether the system may read ahead as far as it likes, at the last pace, and free a whole file at once. Other users of
    /// the disk have to wait for that.
    fn reads_ahead(&self) -> bool {
        true
    }
    /// Whether the run keeps tombstones and end markers that have expired. For the broker's replication.
    #[doc(hidden)]
    fn keeps_tombstones(&self) -> bool {
        false
    }
    /// Whether the run shall end before it is complete.
    fn is_stopped(&self) -> bool;
}

/// As fast as possible, to the end.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unhurried;

impl CompactionMeter for Unhurried {
    fn spent(&self, _bytes: u64) -> Duration {
        Duration::ZERO
    }

    fn is_stopped(&self) -> bool {
        false
    }
}

/// How a run ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CompactionEnd {
    /// There was nothing to compact, or another run is active.
    #[default]
    Nothing,
    /// All that was in reach is compacted.
    Complete,
    /// The map was full before the end of the range. The next run continues from there.
    MapFull,
    /// The meter stopped the run, or a truncation, retention or delete-records removed segments during it. Segments that
    /// were already replaced stay replaced.
    Interrupted,
}

/// The result of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionReport {
    /// How it ended.
    pub end: CompactionEnd,
    /// Records before this offset are compacted now.
    pub compacted_before: i64,
    /// Bytes read, those of dirty segments twice.
    pub bytes_read: u64,
    /// Bytes written.
    pub bytes_written: u64,
    /// Bytes of segments that lose nothing and so were not written.
    pub bytes_unchanged: u64,
    /// Records read, to decide which ones to keep.
    pub records_read: u64,
    /// Records kept.
    pub records_kept: u64,
    /// Segments before the run.
    pub segments_before: usize,
    /// Segments that they became.
    pub segments_after: usize,
    /// Bytes of these segments before the run.
    pub bytes_before: u64,
    /// Bytes of what they became.
    pub bytes_after: u64,
}
