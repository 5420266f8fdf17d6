//! Keeps the batches of an idempotent producer in order after a retriable refusal.
//!
//! A log accepts any sequence number from a producer that it does not know. So if the first batch is refused, and the cause ends
//! before the next one in flight arrives, that one would be appended. librdkafka then takes the first batch for written too.
//!
//! A log that knows the producer would return `OUT_OF_ORDER_SEQUENCE_NUMBER` instead. librdkafka then starts a new epoch for all
//! its partitions, and writes their unacknowledged batches a second time (librdkafka issue 4953).
//!
//! A leader change can cause such a gap without a refusal on this connection: the earlier batch was appended and then truncated, or
//! librdkafka has resumed sending before it requeued that batch. So the first gap itself counts as a retriable refusal.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::atomic::{AtomicBool, Ordering};

use dlog_storage::record::BatchHeader;
use parking_lot::Mutex;

/// The most refusals that a connection remembers.
const MAX_ENTRIES: usize = 20_000;

/// The most batches that wait for one refused batch. Clients have five in flight.
const MAX_FOLLOWERS: u8 = 16;

/// A batch of an idempotent producer.
#[derive(Clone, Copy, Debug)]
pub struct SentBatch {
    /// The hash of its partition, producer and epoch.
    stream: u64,
    /// The id of its producer.
    pub producer_id: i64,
    sequence: i32,
}

impl SentBatch {
    /// Returns `None` for other batches.
    pub fn new(partition: impl Hash, records: &[u8]) -> Option<Self> {
        let header = BatchHeader::parse(records).ok()?;
        if !header.has_producer_id() || header.base_sequence < 0 {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        (partition, header.producer_id, header.producer_epoch).hash(&mut hasher);
        Some(Self {
            stream: hasher.finish(),
            producer_id: header.producer_id,
            sequence: header.base_sequence,
        })
    }

    /// Sequence numbers wrap around.
    fn is_after(self, sequence: i32) -> bool {
        (1..1 << 30).contains(&(self.sequence.wrapping_sub(sequence) & i32::MAX))
    }
}

/// The batches of one connection that were refused, and that their producers will send again.
#[derive(Debug, Default)]
pub struct RefusedBatches {
    /// Spares most requests the lock.
    has_entries: AtomicBool,
    /// The lowest refused sequence number of each stream, and the number of batches that have waited for it.
    entries: Mutex<HashMap<u64, (i32, u8)>>,
}

impl RefusedBatches {
    /// Whether no batch waits for its retry.
    pub fn is_empty(&self) -> bool {
        !self.has_entries.load(Ordering::Relaxed)
    }

    /// Whether a batch of the same partition, producer and epoch waits for its retry.
    pub fn expects_retry(&self, batch: SentBatch) -> bool {
        self.entries.lock().contains_key(&batch.stream)
    }

    /// Notes a retriable refusal.
    pub fn note(&self, batch: SentBatch) {
        let mut entries = self.entries.lock();
        if entries.len() >= MAX_ENTRIES {
            entries.clear();
        }
        let entry = entries.entry(batch.stream).or_insert((batch.sequence, 0));
        if !batch.is_after(entry.0) {
            *entry = (batch.sequence, 0);
        }
        self.has_entries.store(true, Ordering::Relaxed);
    }

    /// Whether a batch would overtake a refused one. `is_in_order` tells whether the log has checked its sequence number and found no gap.
    pub fn would_overtake(&self, batch: SentBatch, is_in_order: impl FnOnce() -> bool) -> bool {
        let mut entries = self.entries.lock();
        let Some((sequence, followers)) = entries.get_mut(&batch.stream) else {
            return false;
        };
        if batch.is_after(*sequence) && *followers < MAX_FOLLOWERS && !is_in_order() {
            *followers += 1;
            return true;
        }
        entries.remove(&batch.stream);
        self.has_entries
            .store(!entries.is_empty(), Ordering::Relaxed);
        false
    }
}
