//! All records that a cluster has committed. They are read from the leaders after each step, and so before compaction.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use dlog_backup::recovered_metadata::is_recovered;
use dlog_remote::PartitionId;
use dlog_storage::record::control::EndTxnMarker;
use dlog_storage::record::{Batch, Record};
use dlog_storage::{Log, ReadLimit};

use crate::machine::Machine;

/// The part that a record has in a transaction. The number is the id of its producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It is in no transaction.
    Plain,
    /// It counts if the next marker of its producer is a commit.
    Transactional(i64),
    /// It is the marker of a commit.
    Commit(i64),
    /// It is the marker of an abort.
    Abort(i64),
}

/// A record or a marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its part in a transaction.
    pub kind: Kind,
    /// Its content.
    pub record: Record,
}

impl Entry {
    /// Whether it ends a transaction.
    pub fn is_marker(&self) -> bool {
        matches!(self.kind, Kind::Commit(_) | Kind::Abort(_))
    }
}

/// The entries of a partition, by offset.
pub type Entries = BTreeMap<i64, Entry>;

/// The entries of a batch, with their offsets.
pub fn entries_of(batch: &Batch) -> Result<Vec<(i64, Entry)>> {
    let header = batch.header();
    if header.record_count == 0 {
        return Ok(Vec::new());
    }
    let kind = match EndTxnMarker::from_batch(batch)? {
        Some(marker) if marker.committed => Kind::Commit(header.producer_id),
        Some(_) => Kind::Abort(header.producer_id),
        None if header.is_transactional() => Kind::Transactional(header.producer_id),
        None => Kind::Plain,
    };
    let entries = batch.records()?.map(|record| {
        let record = record?;
        Ok((record.offset, Entry { kind, record }))
    });
    entries.collect()
}

/// The entries of a log from an offset to its high watermark.
pub fn read(log: &Log, from: i64) -> Result<Entries> {
    let (mut entries, mut next) = (Entries::new(), from.max(log.log_start_offset()));
    loop {
        let slice = log.read_range(next, 1 << 20, ReadLimit::Acknowledged)?;
        if slice.is_empty() {
            return Ok(entries.split_off(&from));
        }
        let mut bytes = slice.to_bytes()?;
        while let Some(batch) = Batch::split_first(&mut bytes)? {
            entries.extend(entries_of(&batch)?);
            next = batch.header().next_offset();
        }
    }
}

/// The committed records of a partition.
#[derive(Debug, Default)]
pub struct Committed {
    /// The name of its topic.
    pub topic: String,
    /// Whether its topic is compacted.
    pub is_compacted: bool,
    /// Its records and markers.
    pub entries: Entries,
    /// Each high watermark with its time in Unix ms, in ascending order.
    ends: Vec<(i64, i64)>,
}

impl Committed {
    /// The offset after the last record.
    pub fn end(&self) -> i64 {
        self.end_before(i64::MAX)
    }

    /// The offset after the last record that was committed before this time.
    pub fn end_before(&self, time_ms: i64) -> i64 {
        let mut earlier = self.ends.iter().rev();
        let last = earlier.find(|(_, at_ms)| *at_ms < time_ms);
        last.map_or(0, |(end, _)| *end)
    }
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The id of the cluster.
    pub cluster: String,
    /// All partitions that a recovery would restore, also those of deleted topics.
    pub partitions: BTreeMap<PartitionId, Committed>,
}

impl Ledger {
    /// The number of records and markers in a topic.
    pub fn records_of(&self, topic: &str) -> usize {
        let partitions = self.partitions.values().filter(|one| one.topic == topic);
        partitions.map(|one| one.entries.len()).sum()
    }

    /// Adds the restored records of compacted partitions, which end at `ends`. Compaction may have removed some during the restore,
    /// before their partition had a leader. The store has them until this cluster has copied the partition.
    pub fn inherit(&mut self, old: &Self, ends: &BTreeMap<PartitionId, i64>) {
        for (id, end) in ends {
            let both = self.partitions.get_mut(id).zip(old.partitions.get(id));
            let Some((new, old)) = both.filter(|(_, old)| old.is_compacted) else {
                continue;
            };
            for (offset, entry) in old.entries.range(..end) {
                new.entries.entry(*offset).or_insert_with(|| entry.clone());
            }
        }
    }

    /// Adds the records that were committed since the last call.
    ///
    /// # Errors
    /// When a log cannot be read.
    pub fn observe(&mut self, machines: &[Machine], now_ms: i64) -> Result<()> {
        for server in machines.iter().filter_map(Machine::server_until_its_end) {
            self.cluster.clone_from(&server.identity.cluster_id);
            let topics = server.partitions.topics();
            let topics = topics.iter().filter(|topic| is_recovered(&topic.name));
            let partitions = topics.flat_map(|topic| topic.partitions());
            for partition in partitions.filter(|partition| partition.leads()) {
                let Ok(log) = partition.log() else { continue };
                let known = self.partitions.entry(partition.key().into());
                let known = known.or_insert_with(|| Committed {
                    topic: partition.topic.to_string(),
                    ..Committed::default()
                });
                if log.high_watermark() > known.end() {
                    let new = read(log, known.end());
                    let new = new.with_context(|| format!("cannot read {}", known.topic))?;
                    known.entries.extend(new);
                    known.ends.push((log.high_watermark(), now_ms));
                    known.is_compacted = log.config().cleanup.compact;
                }
            }
        }
        Ok(())
    }
}
