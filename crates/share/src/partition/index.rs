//! The unfinished records that a scan has found, with a queue for each key.
//!
//! *A record is ready if it is available and the first of its key.* Records without a key have no queue. Two keys with the same hash
//! share a queue, which costs only parallelism.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use dlog_disk::planted::{Fault, is_planted};

use super::rules::Reading;
use super::runs::{RunState, Runs};

/// See the module's documentation.
#[derive(Debug, Clone)]
pub(super) struct Index {
    pub(super) is_ordered: bool,
    /// The offset at which the scan continues.
    pub(super) scanned: i64,
    /// A batch whose records cannot be read. The scan waits until it is finished.
    pub(super) unreadable: Option<(i64, i64)>,
    /// The members that have fetched recently, each with the time of its last fetch by the monotonic clock.
    pub(super) members: BTreeMap<Arc<str>, i64>,
    /// The hash of each record's key, by offset.
    records: BTreeMap<i64, Option<u64>>,
    /// The queues: hash and offset.
    queues: BTreeSet<(u64, i64)>,
    ready: BTreeSet<i64>,
    /// Ranges without records whose end may not be committed, ascending. Another replica may have a record of any key there, so
    /// later records wait.
    holes: VecDeque<(i64, i64)>,
}

impl Index {
    /// An index whose scan begins at `start`, if this way of reading needs one.
    pub(super) fn new(reading: Reading, start: i64) -> Option<Self> {
        (reading != Reading::Batches).then(|| Self {
            is_ordered: reading == Reading::OrderedRecords,
            scanned: start,
            unreadable: None,
            members: BTreeMap::new(),
            records: BTreeMap::new(),
            queues: BTreeSet::new(),
            ready: BTreeSet::new(),
            holes: VecDeque::new(),
        })
    }

    pub(super) fn len(&self) -> i64 {
        self.records.len() as i64
    }

    pub(super) fn count_in(&self, first: i64, last: i64) -> i64 {
        self.records.range(first..=last).count() as i64
    }

    pub(super) fn ready_count(&self) -> i64 {
        self.ready.len() as i64
    }

    /// The ready records from an offset on, up to the first hole.
    pub(super) fn ready_from(&self, from: i64) -> impl Iterator<Item = i64> {
        let end = self.holes.front().map_or(i64::MAX, |hole| hole.0);
        self.ready.range(from.min(end)..end).copied()
    }

    /// Adds a record behind all others. The caller refreshes it.
    pub(super) fn push(&mut self, offset: i64, key: Option<u64>) {
        let key = key.filter(|_| self.is_ordered);
        self.records.insert(offset, key);
        self.queues.extend(key.map(|key| (key, offset)));
        self.scanned = offset + 1;
    }

    /// Moves the scan behind a range without records.
    pub(super) fn pass_hole(&mut self, first: i64, last: i64) {
        if first <= last {
            self.scanned = last + 1;
            if self.is_ordered {
                self.holes.push_back((first, last));
            }
        }
    }

    /// Forgets the first holes if they are committed.
    pub(super) fn close_holes(&mut self, runs: &Runs) {
        while let Some(&(first, last)) = self.holes.front()
            && !runs
                .touching(first, last)
                .any(|it| it.1.state.is_finishing())
        {
            self.holes.pop_front();
        }
    }

    /// Follows a change of the runs in `first..=last`.
    pub(super) fn refresh(&mut self, runs: &Runs, mut first: i64, last: i64) {
        while first <= last
            && let Some((&offset, &key)) = self.records.range(first..=last).next()
        {
            first = offset + 1;
            let is_finished = runs.at(offset).is_none_or(|(_, run)| {
                run.state == RunState::Done
                    || (is_planted(Fault::UnblockBeforeCommit) && run.state.is_finishing())
            });
            if !is_finished {
                self.update_ready(runs, offset, key);
                continue;
            }
            self.records.remove(&offset);
            self.ready.remove(&offset);
            let Some(hash) = key else { continue };
            self.queues.remove(&(hash, offset));
            if let Some(next) = self.first_of(hash) {
                self.update_ready(runs, next, key);
            }
        }
    }

    fn update_ready(&mut self, runs: &Runs, offset: i64, key: Option<u64>) {
        let is_available = runs
            .at(offset)
            .is_some_and(|(_, run)| run.state == RunState::Available);
        if is_available && key.is_none_or(|hash| self.first_of(hash) == Some(offset)) {
            self.ready.insert(offset);
        } else {
            self.ready.remove(&offset);
        }
    }

    fn queue(&self, hash: u64) -> impl Iterator<Item = i64> {
        let records = self.queues.range((hash, i64::MIN)..=(hash, i64::MAX));
        records.map(|(_, offset)| *offset)
    }

    fn first_of(&self, hash: u64) -> Option<i64> {
        self.queue(hash).next()
    }

    /// Number of records that follow this one in its queue.
    pub(super) fn behind(&self, offset: i64) -> i64 {
        let hash = self.records.get(&offset).copied().flatten();
        let later = hash.map(|hash| self.queue(hash).filter(|other| *other > offset));
        later.map_or(0, Iterator::count) as i64
    }

    /// The first record of the longest queue, if records wait behind it. Of equal queues, the oldest one counts.
    pub(super) fn longest_queue(&self) -> Option<i64> {
        let (mut longest, mut current) = ((1, 0), None);
        for &(hash, offset) in &self.queues {
            let (len, first) = match current {
                Some((known, len, first)) if known == hash => (len + 1, first),
                _ => (1_usize, offset),
            };
            current = Some((hash, len, first));
            longest = longest.max((len, -first));
        }
        (longest.0 > 1).then_some(-longest.1)
    }
}
