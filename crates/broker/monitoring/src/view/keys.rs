//! Finds the most frequent key in the unread records of a partition.

use std::collections::HashMap;

use dlog_broker_context::BrokerState;
use dlog_storage::record::Batch;
use dlog_storage::{Log, ReadLimit};
use dlog_view::why::{KeySample, NamedKey};
use uuid::Uuid;

/// Limit of records in a sample.
const MAX_RECORDS: usize = 2_000;

/// Limit of the bytes that a sample unpacks.
const MAX_BYTES: usize = 16 << 20;

/// Size of one read.
const READ_BYTES: usize = 256 << 10;

/// A sample from an offset on. `None` if this node cannot read there.
pub(super) fn sample(
    state: &BrokerState,
    topic: Uuid,
    partition: i32,
    from: i64,
) -> Option<KeySample> {
    let topic = state.partitions.topic_by_id(topic)?;
    let mut counts = Counts::default();
    // A sample that an error has ended still counts.
    let _ = counts.read(topic.partition(partition)?.log().ok()?, from);
    let (key, matches) = counts.keys.into_iter().max_by_key(|it| it.1)?;
    let key = String::from_utf8(key)
        .ok()
        .filter(|it| it.len() <= NamedKey::MAX_BYTES);
    Some(KeySample {
        records: counts.records,
        matches,
        key,
    })
}

#[derive(Default)]
struct Counts {
    keys: HashMap<Vec<u8>, usize>,
    records: usize,
    bytes: usize,
}

impl Counts {
    /// Returns `None` at an error or at the end of the log.
    fn read(&mut self, log: &Log, mut from: i64) -> Option<()> {
        loop {
            let slice = log
                .read_range(from, READ_BYTES, ReadLimit::Acknowledged)
                .ok()?;
            let (mut bytes, before) = (slice.to_bytes().ok()?, from);
            while let Some(batch) = Batch::split_first(&mut bytes).ok()? {
                self.add(&batch, from)?;
                if self.records >= MAX_RECORDS || self.bytes >= MAX_BYTES {
                    return Some(());
                }
                from = batch.header().next_offset();
            }
            (from > before).then_some(())?;
        }
    }

    fn add(&mut self, batch: &Batch, from: i64) -> Option<()> {
        let mut reader = batch.reader(MAX_BYTES - self.bytes).ok()?;
        self.bytes += batch.bytes().len().max(reader.validate().ok()?);
        reader.skip_before(from).ok()?;
        while !batch.header().is_control()
            && self.records < MAX_RECORDS
            && let Some((_, key)) = reader.next_key().ok()?
        {
            self.records += 1;
            if let Some(key) = key {
                *self.keys.entry(key.to_vec()).or_default() += 1;
            }
        }
        Some(())
    }
}
