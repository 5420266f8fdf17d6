//! Which records compaction keeps: decisions without I/O, the same as in Apache Kafka's `Cleaner`.
//!
//! The newest record of each key is kept, a tombstone only until its delete horizon, which the first run
//! that keeps it writes into its batch (KIP-534). Records of aborted transactions are removed. An end
//! marker is kept as long as a batch of its transaction, and then until its own delete horizon. The last
//! batch of each producer is kept, if necessary without records, because its header has the producer's last
//! sequence number. So is, other than in Kafka, the first batch of each leader epoch: a replica that copies the log learns
//! from it where the epoch began. With a later start it would agree to records of another replica that were never
//! committed. Unlike Kafka, compaction also keeps records without a key, which predate the cleanup policy: no later record
//! replaces them.
//!
//! Invariant: a tombstone is removed only after all older values of its key were, or they would come back.
//! So only tombstones whose keys are in this run's map get a horizon.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};

use super::CompactionTimes;
use super::map::OffsetMap;
use crate::producer_state::LastOfProducer;
use crate::record::BatchHeader;

/// The input of the decisions in one run.
pub(crate) struct Rules<'a> {
    /// The newest offsets of the keys in `mapped`.
    pub(crate) map: &'a OffsetMap,
    /// The offsets whose keys are in the map.
    pub(crate) mapped: std::ops::Range<i64>,
    /// End of the range that may be compacted now.
    pub(crate) end: i64,
    pub(crate) times: CompactionTimes,
    /// Whether tombstones and end markers stay after their delete horizon.
    pub(crate) keeps_tombstones: bool,
    /// How long tombstones stay after they were first kept (`delete.retention.ms`).
    pub(crate) delete_retention_ms: i64,
    pub(crate) producers: &'a HashMap<i64, LastOfProducer>,
    /// Where leader epochs begin, except for epoch 0.
    pub(crate) epoch_starts: &'a HashSet<i64>,
    /// Is raised to the end of each tombstone and end marker that is left out.
    pub(crate) deleted_before: &'a Cell<i64>,
}

/// The fate of a batch, as far as its header determines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchVerdict {
    /// All its records are removed.
    pub(crate) drop_records: bool,
    /// The batch is kept even without records.
    pub(crate) keep_empty: bool,
    /// It is an end marker, and its transaction has no batch left.
    pub(crate) marks_nothing: bool,
}

impl Rules<'_> {
    /// Checks a batch. `is_void` comes from [`super::txn::Transactions`]: the batch is part of an aborted
    /// transaction, or the end marker of a transaction that has no batch left.
    pub(crate) fn batch_verdict(&self, header: &BatchHeader, is_void: bool) -> BatchVerdict {
        let past_horizon = self.has_expired(header.delete_horizon_ms());
        let drop_records = is_void && (!header.is_control() || past_horizon);
        if drop_records && header.is_control() {
            self.note_deleted(header.last_offset());
        }
        BatchVerdict {
            drop_records,
            // Also keep the last batch of the range, which has the highest offset: without it, recovery
            // would find a lower log end offset.
            keep_empty: self.is_last_of_producer(header)
                || header.next_offset() == self.end
                || self.epoch_starts.contains(&header.base_offset),
            marks_nothing: is_void && header.is_control(),
        }
    }

    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        match self.producers.get(&header.producer_id) {
            Some(LastOfProducer::Batch { last_offset }) => header.last_offset() == *last_offset,
            Some(LastOfProducer::Marker { epoch }) => {
                header.is_control() && header.producer_epoch == *epoch
            }
            None => false,
        }
    }

    /// Whether a batch is behind the range of the map. Then it is kept unchanged.
    pub(crate) fn is_behind_map(&self, header: &BatchHeader) -> bool {
        header.last_offset() >= self.mapped.end
    }

    /// Whether to keep a record from a batch with this delete horizon. `is_newest` comes from the map, and is `None` for
    /// a record without a key.
    pub(crate) fn keeps(
        &self,
        offset: i64,
        is_newest: Option<bool>,
        has_value: bool,
        horizon_ms: Option<i64>,
    ) -> bool {
        let Some(is_newest) = is_newest.filter(|_| offset < self.mapped.end) else {
            return true;
        };
        if is_newest && !has_value && self.has_expired(horizon_ms) {
            self.note_deleted(offset);
            return false;
        }
        is_newest
    }

    fn has_expired(&self, horizon_ms: Option<i64>) -> bool {
        !self.keeps_tombstones
            && horizon_ms.is_some_and(|horizon_ms| horizon_ms <= self.times.now_ms)
    }

    fn note_deleted(&self, offset: i64) {
        let before = self.deleted_before.get();
        self.deleted_before.set(before.max(offset + 1));
    }

    /// The delete horizon that this run writes into a batch, if any.
    pub(crate) fn new_horizon_ms(
        &self,
        header: &BatchHeader,
        verdict: BatchVerdict,
        has_tombstones: bool,
    ) -> Option<i64> {
        if header.has_delete_horizon() {
            return None;
        }
        let settled = self.mapped.contains(&header.base_offset) && !self.is_behind_map(header);
        (verdict.marks_nothing || (has_tombstones && !header.is_control() && settled))
            .then(|| self.horizon_ms())
    }

    /// The delete horizon of tombstones and markers that this run is the first to keep.
    pub(crate) fn horizon_ms(&self) -> i64 {
        let retention_ms = self.delete_retention_ms.max(0);
        self.times.kept_since_ms.saturating_add(retention_ms)
    }
}
