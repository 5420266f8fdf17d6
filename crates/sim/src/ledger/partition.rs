//! The committed records of one partition, and the rules for which of them may be missing. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::entries::{Entries, Entry, Kind};

/// Upper limit of the bytes that a record takes besides its key and value. It includes the header of a batch.
const RECORD_OVERHEAD_BYTES: usize = 110;

/// The result of a record's transaction. A record without a transaction counts as committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The partition has no marker for it yet.
    Open,
    /// Readers of committed records get it.
    Committed,
    /// They never get it.
    Aborted,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Committed {
    /// Its records and markers, also those that were deleted since.
    pub entries: Entries,
    /// The offset after the last record.
    pub end: i64,
    /// The highest log end offset that a leader has had.
    pub(super) appended_end: i64,
    /// The records before this offset may be deleted. It never decreases.
    pub allowed_start: i64,
    /// Records before this offset may have left the disk before the ledger could read them. No check covers these offsets.
    pub unseen_before: i64,
    /// Compaction may have seen the records before this offset.
    pub compactable_end: i64,
    /// The last step in which each node was the leader, in Unix ms.
    pub(super) last_led_ms: BTreeMap<i32, i64>,
    /// The highest local start that a replica has had.
    pub(super) local_start: i64,
    /// The records that compaction has removed from all replicas, each with the time at which that was seen, in Unix ms.
    pub(super) erased: BTreeMap<i64, i64>,
    /// The sum of the compacted ends of the replicas when `erased` was last updated.
    pub(super) erased_at_sum: i64,
    /// The offset of a tombstone that a reader has found removed, and the time, by leader epoch and key.
    pub(super) removed_tombstones: BTreeMap<(i32, Bytes), (i64, i64)>,
    /// Each high watermark with its time in Unix ms, in ascending order.
    ends: Vec<(i64, i64)>,
    /// The fates of the records of ended transactions, and of those without one.
    fates: BTreeMap<i64, Fate>,
    /// The offsets in the open transaction of each producer.
    open: BTreeMap<i64, Vec<i64>>,
    /// The offsets of the committed records of each key.
    by_key: BTreeMap<Bytes, BTreeSet<i64>>,
}

impl Committed {
    /// Adds the entries before a new high watermark.
    pub fn append(&mut self, entries: Entries, end: i64, now_ms: i64) {
        entries.into_values().for_each(|entry| self.push(entry));
        self.end = end;
        self.ends.push((end, now_ms));
    }

    fn push(&mut self, entry: Entry) {
        let (offset, kind) = (entry.record.offset, entry.kind);
        self.entries.insert(offset, entry);
        let (offsets, fate) = match kind {
            Kind::Transactional(id) => return self.open.entry(id).or_default().push(offset),
            Kind::Plain => (Some(vec![offset]), Fate::Committed),
            Kind::Commit(id) => (self.open.remove(&id), Fate::Committed),
            Kind::Abort(id) => (self.open.remove(&id), Fate::Aborted),
        };
        for offset in offsets.unwrap_or_default() {
            self.fates.insert(offset, fate);
            if let (Some(key), Fate::Committed) = (&self.entries[&offset].record.key, fate) {
                self.by_key.entry(key.clone()).or_default().insert(offset);
            }
        }
    }

    /// The partition that a restore makes of the records before `end`. Transactions with later markers are open in it. Erased
    /// records may return, because a backup may be older than their compaction.
    pub fn restored(&self, end: i64) -> Self {
        let mut restored = Self {
            end,
            allowed_start: self.allowed_start.min(end),
            unseen_before: self.unseen_before.min(end),
            compactable_end: self.compactable_end.min(end),
            ..Self::default()
        };
        for (_, entry) in self.entries.range(..end) {
            restored.push(entry.clone());
        }
        restored
    }

    /// The offset after the last record that was committed before this time.
    pub fn end_before(&self, time_ms: i64) -> i64 {
        let mut earlier = self.ends.iter().rev();
        let last = earlier.find(|(_, at_ms)| *at_ms < time_ms);
        last.map_or(0, |(end, _)| *end)
    }

    /// The fate of the record at an offset.
    pub fn fate(&self, offset: i64) -> Fate {
        self.fates.get(&offset).copied().unwrap_or(Fate::Open)
    }

    /// Whether the record at an offset is the newest committed one of its key.
    pub(super) fn is_newest(&self, key: &Bytes, offset: i64) -> bool {
        self.by_key.get(key).and_then(BTreeSet::last) == Some(&offset)
    }

    /// Whether compaction may have removed a record: it is aborted, a tombstone, or not the newest value of its key.
    fn is_compactable(&self, Entry { record, .. }: &Entry) -> bool {
        let is_replaced = || {
            let offsets = record.key.as_ref().and_then(|key| self.by_key.get(key));
            let later = record.offset + 1..self.compactable_end;
            offsets.is_some_and(|it| it.range(later).next().is_some())
        };
        record.offset < self.compactable_end
            && match self.fate(record.offset) {
                Fate::Open => false,
                Fate::Aborted => true,
                Fate::Committed => record.value.is_none() || is_replaced(),
            }
    }

    /// The records from an offset on that neither a deletion nor compaction may have removed.
    pub fn required(&self, from: i64) -> impl Iterator<Item = &Entry> {
        let entries = self.entries.range(from.max(self.allowed_start)..);
        let entries = entries.map(|(_, entry)| entry);
        entries.filter(|entry| !entry.is_marker() && !self.is_compactable(entry))
    }

    /// Allows the deletion of the records before an offset.
    pub(super) fn allow_start(&mut self, offset: i64) {
        self.allowed_start = self.allowed_start.max(offset.min(self.end));
    }

    /// The highest log start that keeps all records with at least this timestamp.
    pub(super) fn start_by_age(&self, oldest_ms: i64) -> i64 {
        let mut records = self.required(0).map(|entry| &entry.record);
        let first = records.find(|record| record.timestamp_ms >= oldest_ms);
        first.map_or(self.end, |record| record.offset)
    }

    /// The highest log start after which the log may have this size. Erased records have no size.
    pub(super) fn start_by_size(&self, mut size_bytes: i64) -> i64 {
        let mut start = self.end;
        for (offset, Entry { record, .. }) in self.entries.range(self.allowed_start..).rev() {
            if size_bytes <= 0 {
                return start;
            }
            start = *offset;
            if !self.erased.contains_key(offset) {
                let parts = record.key.iter().chain(&record.value);
                size_bytes -= (parts.map(Bytes::len).sum::<usize>() + RECORD_OVERHEAD_BYTES) as i64;
            }
        }
        start
    }
}
