//! The ends of a log: log end, durable end and high watermark. They change under one lock, and their offsets are readable without it.
//!
//! Invariants: `synced ≤ durable ≤ end`; the readable offsets equal the locked ones whenever the lock is free.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicI64, AtomicU64};

use parking_lot::{Mutex, MutexGuard};

use super::acknowledge::Truncations;
use super::commit::CommitMark;
use super::journaled::Enrolled;
use super::transactions::PendingMarker;

/// The committed offset of a log without replicas.
const NOT_REPLICATED: i64 = i64::MIN;

/// An offset with its segment (by base offset) and byte position. The start of a new segment comes after the end of the one before it,
/// although both have the same offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogPosition {
    pub(crate) offset: i64,
    pub(crate) segment: i64,
    pub(crate) position: u64,
}

/// Log end offset, durable end, and the transactions that hold the last stable offset back. One lock guards
/// all of it; no I/O happens under that lock, because every fetch takes it.
#[derive(Debug)]
pub(crate) struct LogEnds {
    pub(crate) end: LogPosition,
    pub(crate) durable: LogPosition,
    /// The end of the bytes that are synced in their segments, at most `durable`. `None` from an undone write to the next sync.
    pub(super) synced: Option<LogPosition>,
    /// Number of undone writes so far.
    pub(super) undos: u64,
    /// The buffer for the journal, while the log uses a stream id.
    pub(super) enrolled: Option<Box<Enrolled>>,
    /// Number of truncations so far.
    pub(crate) truncations: u64,
    pub(super) recent_truncations: Truncations,
    /// First record of the earliest open transaction.
    pub(super) first_open: Option<LogPosition>,
    /// Transactions whose end marker is not acknowledged, by first offset.
    pub(super) pending_markers: BTreeMap<i64, PendingMarker>,
    /// How far the log is committed, if it has replicas.
    pub(super) commit: Option<CommitMark>,
}

impl LogEnds {
    /// Ends the log at `end`, after a truncation removed all records from `first_cut` on. Everything before
    /// `end` is durable.
    pub(super) fn truncate(
        &mut self,
        end: LogPosition,
        first_cut: i64,
        first_open: Option<LogPosition>,
    ) {
        (self.end, self.durable, self.synced) = (end, end, Some(end));
        self.truncations += 1;
        self.recent_truncations.note(self.truncations, first_cut);
        self.first_open = first_open;
        // The others are gone, and those that stay are durable now, which is enough without replicas.
        let is_replicated = self.commit.is_some();
        self.pending_markers
            .retain(|_, pending| is_replicated && pending.is_before(end.offset));
        if let Some(commit) = &mut self.commit {
            commit.truncate(end, first_cut);
        }
    }
}

/// [`LogEnds`] with their lock, and copies of their offsets.
#[derive(Debug)]
pub(super) struct Ends {
    truncations: AtomicU64,
    end: AtomicI64,
    durable: AtomicI64,
    committed: AtomicI64,
    locked: Mutex<LogEnds>,
}

impl Ends {
    /// The ends of a log that is synced up to `end`.
    pub(super) fn new(end: LogPosition, first_open: Option<LogPosition>) -> Self {
        Self {
            truncations: AtomicU64::new(0),
            end: AtomicI64::new(end.offset),
            durable: AtomicI64::new(end.offset),
            committed: AtomicI64::new(NOT_REPLICATED),
            locked: Mutex::new(LogEnds {
                end,
                durable: end,
                synced: Some(end),
                undos: 0,
                enrolled: None,
                truncations: 0,
                recent_truncations: Truncations::default(),
                first_open,
                pending_markers: BTreeMap::new(),
                commit: None,
            }),
        }
    }

    pub(super) fn lock(&self) -> EndsGuard<'_> {
        EndsGuard {
            ends: self,
            locked: self.locked.lock(),
        }
    }

    /// Number of truncations so far. It includes those that an offset reflects which was read before.
    pub(super) fn truncations(&self) -> u64 {
        self.truncations.load(SeqCst)
    }

    pub(super) fn end(&self) -> i64 {
        self.end.load(SeqCst)
    }

    pub(super) fn durable(&self) -> i64 {
        self.durable.load(SeqCst)
    }

    /// The high watermark, if the log has replicas.
    pub(super) fn committed(&self) -> Option<i64> {
        Some(self.committed.load(SeqCst)).filter(|offset| *offset != NOT_REPLICATED)
    }

    /// The offset of [`LogEnds::acknowledged`].
    pub(super) fn acknowledged(&self, is_always: impl FnOnce() -> bool) -> i64 {
        self.committed().unwrap_or_else(|| {
            let local = if is_always() {
                self.durable()
            } else {
                self.end()
            };
            // The log may have got replicas meanwhile.
            self.committed().unwrap_or(local)
        })
    }
}

/// The locked ends. Dropping it updates the copies.
pub(super) struct EndsGuard<'a> {
    ends: &'a Ends,
    locked: MutexGuard<'a, LogEnds>,
}

impl Deref for EndsGuard<'_> {
    type Target = LogEnds;

    fn deref(&self) -> &LogEnds {
        &self.locked
    }
}

impl DerefMut for EndsGuard<'_> {
    fn deref_mut(&mut self) -> &mut LogEnds {
        &mut self.locked
    }
}

impl Drop for EndsGuard<'_> {
    fn drop(&mut self) {
        let (ends, locked) = (self.ends, &*self.locked);
        debug_assert!(
            std::thread::panicking()
                || (locked.synced <= Some(locked.durable)
                    && locked.durable.offset <= locked.end.offset),
            "the ends are out of order: {locked:?}"
        );
        if ends.truncations.load(Relaxed) != locked.truncations {
            ends.truncations.store(locked.truncations, SeqCst);
        }
        let committed = locked
            .commit
            .as_ref()
            .map_or(NOT_REPLICATED, CommitMark::offset);
        // In this order, a reader never finds the log end below a durable end or a high watermark that it has read before.
        for (copy, offset) in [
            (&ends.end, locked.end.offset),
            (&ends.durable, locked.durable.offset),
            (&ends.committed, committed),
        ] {
            if copy.load(Relaxed) != offset {
                copy.store(offset, SeqCst);
            }
        }
    }
}
