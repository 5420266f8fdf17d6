//! The state of a lookup without its I/O: decides which partitions to search, and merges their records by timestamp.
//!
//! *A record is delivered only when the next record of every other partition is known*, unless that partition has failed.

use std::collections::VecDeque;
use std::ops::Range;

use dlog_storage::record::Batch;

use super::round::Searched;

/// Records that wait for their turn are dropped above this size, in bytes, and searched for again when it comes.
const MAX_WAITING_BYTES: usize = 16 << 20;

/// The end of a range before the first response has fixed it.
const OPEN_END: i64 = i64::MAX;

/// A record that was delivered. The greater of two from different partitions is the later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Delivered {
    pub(super) timestamp_ms: i64,
    pub(super) partition: i32,
    pub(super) is_tombstone: bool,
}

/// One partition of a lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub(super) index: i32,
    /// The offsets that were not searched.
    pub(super) rest: Range<i64>,
    /// The offset at which the partition ended when it was first searched.
    pub(super) end: i64,
    /// The timestamp of the next record in `rest`, if it was seen before.
    pub(super) next_ms: Option<i64>,
    /// Whether compaction has passed `end` during the search for the latest record.
    pub(super) is_overtaken: bool,
    /// Its last record that was delivered.
    pub(super) last: Option<Delivered>,
    /// The records that wait for their turn, each in its batch.
    waiting: VecDeque<Batch>,
    /// The reason why it is no longer searched.
    pub(super) failure: Option<String>,
}

impl Partition {
    pub(super) fn new(index: i32) -> Self {
        Self::resumed(index, 0..OPEN_END, OPEN_END, None)
    }

    pub(super) fn resumed(index: i32, rest: Range<i64>, end: i64, next_ms: Option<i64>) -> Self {
        Self {
            index,
            rest,
            end,
            next_ms,
            waiting: VecDeque::new(),
            is_overtaken: false,
            last: None,
            failure: None,
        }
    }

    /// The timestamp of its next record, if that is known.
    fn head_ms(&self) -> Option<i64> {
        let waiting = self.waiting.front();
        waiting.map(|it| it.header().max_timestamp).or(self.next_ms)
    }

    fn is_finished(&self) -> bool {
        self.waiting.is_empty() && self.rest.is_empty()
    }

    fn can_deliver(&self) -> bool {
        !self.waiting.is_empty() || (self.failure.is_none() && !self.rest.is_empty())
    }

    /// Returns its waiting records to the offsets that were not searched.
    fn drop_waiting(&mut self, is_newest_first: bool) {
        self.next_ms = self.head_ms();
        if let Some(offset) = self.waiting.front().map(|it| it.header().base_offset) {
            if is_newest_first {
                self.rest = self.rest.start.min(offset)..offset + 1;
            } else {
                self.rest = offset..self.rest.end.max(offset + 1);
            }
        }
        self.waiting.clear();
    }
}

/// The ways in which records may have been removed before they were searched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removals {
    /// Retention or DeleteRecords has removed the oldest records of a partition.
    pub by_deletion: bool,
    /// Compaction has run on a partition.
    pub by_compaction: bool,
}

/// The next step of a lookup.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Search these offsets of these partitions.
    Search(Vec<(i32, Range<i64>)>),
    /// Deliver the record in this batch, from this partition.
    Record(i32, Batch),
    Finished,
}

/// See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Merge {
    pub(super) is_newest_first: bool,
    /// The unfinished partitions, by index.
    pub(super) partitions: Vec<Partition>,
    pub(super) removals: Removals,
    /// The latest of the last records of the finished partitions.
    pub(super) latest: Option<Delivered>,
}

impl Merge {
    /// Orders records by their delivery. Of two records with the same timestamp, that of the higher partition is the later one.
    fn turn(&self, partition: &Partition) -> Option<(i64, i32)> {
        let (head_ms, index) = (partition.head_ms()?, partition.index);
        Some(if self.is_newest_first {
            (!head_ms, !index)
        } else {
            (head_ms, index)
        })
    }

    pub(super) fn next(&mut self) -> Next {
        let finished = self.partitions.extract_if(.., |it| it.is_finished());
        self.latest = finished.map(|it| it.last).fold(self.latest, Option::max);
        let active = || {
            self.partitions
                .iter()
                .enumerate()
                .filter(|(_, it)| it.can_deliver())
        };
        let unknown = active().filter(|(_, it)| it.head_ms().is_none());
        let unknown = Vec::from_iter(unknown.map(|(_, it)| (it.index, it.rest.clone())));
        if !unknown.is_empty() {
            return Next::Search(unknown);
        }
        let Some((at, _)) = active().min_by_key(|(_, it)| self.turn(it)) else {
            return Next::Finished;
        };
        let first = &mut self.partitions[at];
        match first.waiting.pop_front() {
            Some(batch) => Next::Record(first.index, batch),
            None => Next::Search(vec![(first.index, first.rest.clone())]),
        }
    }

    /// Notes the record that [`Self::next`] has returned.
    pub(super) fn note_delivered(&mut self, record: Delivered) {
        if let Some(at) = self.find(record.partition) {
            self.partitions[at].last = Some(record);
        }
    }

    /// Whether the latest record so far is a tombstone. If timestamps are out of order, a history may end with another record.
    pub(super) fn is_deleted(&self) -> bool {
        let lasts = self.partitions.iter().map(|it| it.last);
        lasts
            .fold(self.latest, Option::max)
            .is_some_and(|it| it.is_tombstone)
    }

    /// Whether no partition can deliver a further record.
    pub(super) fn is_finished(&self) -> bool {
        !self.partitions.iter().any(Partition::can_deliver)
    }

    /// The partitions, as if their waiting records had not been searched for yet.
    pub(super) fn undelivered(&self) -> impl Iterator<Item = Partition> {
        self.partitions.iter().cloned().map(|mut partition| {
            partition.drop_waiting(self.is_newest_first);
            partition
        })
    }

    /// The position of a partition in `partitions`.
    pub(super) fn find(&self, index: i32) -> Option<usize> {
        self.partitions
            .binary_search_by_key(&index, |it| it.index)
            .ok()
    }

    /// Gives up a partition.
    pub(super) fn fail(&mut self, index: i32, reason: String) {
        if let Some(at) = self.find(index) {
            self.partitions[at].failure = Some(reason);
        }
    }

    /// Takes the result of a search that [`Self::next`] has asked for.
    pub(super) fn take(&mut self, index: i32, searched: Searched) {
        let (progress, is_newest_first) = (&searched.progress, self.is_newest_first);
        self.removals.by_deletion |= searched.log_start > 0;
        self.removals.by_compaction |= progress.compacted_before > searched.log_start;
        let Some(partition) = self.find(index).map(|at| &mut self.partitions[at]) else {
            return;
        };
        partition.end = partition.end.min(searched.last_stable.max(0));
        partition.is_overtaken |= is_newest_first && progress.compacted_before > partition.end;
        let is_absent = progress.rest.is_empty() && searched.batches.is_empty();
        // Compaction removes a record only for a later one, which may lie beyond the end. An empty range ends this repetition.
        if is_absent && partition.is_overtaken && partition.rest.start < partition.end {
            *partition = Partition::resumed(index, partition.end..OPEN_END, OPEN_END, None);
        } else {
            (partition.rest, partition.next_ms) = (progress.rest.clone(), None);
            partition.waiting = searched.batches.into();
        }
    }

    /// Limits the memory of the waiting records. Those whose turn comes first are kept.
    pub(super) fn limit_memory(&mut self) {
        let mut waiting = Vec::from_iter(
            (0..self.partitions.len()).filter(|at| !self.partitions[*at].waiting.is_empty()),
        );
        waiting.sort_by_key(|at| self.turn(&self.partitions[*at]));
        let mut bytes = 0;
        for at in waiting {
            let partition = &mut self.partitions[at];
            if bytes >= MAX_WAITING_BYTES {
                partition.drop_waiting(self.is_newest_first);
            }
            bytes += partition
                .waiting
                .iter()
                .map(|it| it.bytes().len())
                .sum::<usize>();
        }
    }
}
