//! The log of a replica, with the storage engine's handling of leader epochs and deleted records.

use dlog_replication::election::Vote;
use dlog_replication::truncation_offset;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Record {
    pub epoch: i32,
    /// Unique among all records of a run.
    pub id: u8,
}

/// Invariant: `start ≤ durable_end ≤ end`, and `start ≤ high_watermark ≤ end`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Log {
    /// The records from `start` on.
    records: Vec<Record>,
    pub start: i64,
    pub durable_end: i64,
    pub high_watermark: i64,
}

impl Log {
    /// A log without records.
    pub fn starting_at(start: i64) -> Self {
        Self {
            records: Vec::new(),
            start,
            durable_end: start,
            high_watermark: start,
        }
    }

    pub fn end(&self) -> i64 {
        self.start + self.records.len() as i64
    }

    pub fn get(&self, offset: i64) -> Option<Record> {
        let index = usize::try_from(offset - self.start).ok()?;
        self.records.get(index).copied()
    }

    pub fn append(&mut self, record: Record) {
        self.records.push(record);
    }

    pub fn truncate(&mut self, end: i64) {
        self.start = self.start.min(end);
        self.records.truncate((end - self.start) as usize);
        self.durable_end = self.durable_end.min(end);
        self.high_watermark = self.high_watermark.min(end);
    }

    pub fn delete_before(&mut self, start: i64) {
        self.records.drain(..(start - self.start) as usize);
        self.start = start;
        self.durable_end = self.durable_end.max(start);
    }

    /// The greatest epoch at or below `epoch`, with its end offset. An epoch before the first record ends at the start.
    fn end_of_epoch(&self, epoch: i32) -> (i32, i64) {
        let count = self.records.partition_point(|it| it.epoch <= epoch);
        let found = self.records[..count].last().map_or(epoch, |it| it.epoch);
        (found, self.start + count as i64)
    }

    /// The offset to which this log must be truncated before it copies `leader`. `None` if the leader detects no divergence.
    pub fn divergence_from(&self, leader: &Self) -> Option<i64> {
        let last_epoch = self.records.last()?.epoch;
        let (epoch, end) = leader.end_of_epoch(last_epoch);
        let own = |epoch| Some(self.end_of_epoch(epoch));
        (epoch < last_epoch || end < self.end())
            .then(|| truncation_offset((epoch, end), self.end(), own))
    }

    pub fn vote(&self) -> Vote {
        let offsets = self.start..self.durable_end;
        let epochs = self.records.iter().map(|it| it.epoch);
        let mut epochs: Vec<_> = epochs.zip(offsets).collect();
        epochs.dedup_by_key(|(epoch, _)| *epoch);
        Vote {
            end: self.durable_end,
            epochs,
            failing_high_watermark: None,
        }
    }
}
