//! Acquires single records of a queue with order or delays. Their bytes come from the cache, which `load` fills.
//!
//! Whole batches would send each record many times, so the answer has new batches with only the acquired records.

use std::sync::Arc;

use dlog_share::Offer;
use dlog_storage::SliceBytes;
use dlog_storage::record::{Gatherer, RecordError};
use kafka_protocol::ResponseError;

use super::decode::Chunk;
use super::memory::PartMemory;
use super::{AcquiredRecords, RecordRequest, SharePart, ShareRefusal};
use crate::state::CoordinatorState;

/// The most bytes that a record takes in an answer besides its key, value and headers, if it shares its batch.
const RECORD_OVERHEAD_BYTES: usize = 21;

/// The records of one answer.
struct Picked {
    records: Vec<(Arc<Chunk>, i64)>,
    left_bytes: usize,
}

impl Picked {
    /// Adds a record if it is in memory and fits. The first one always fits.
    fn offer(&mut self, memory: &PartMemory, offset: i64) -> Offer {
        let last = self
            .records
            .last()
            .filter(|(chunk, _)| chunk.covers(offset));
        let Some(chunk) = last
            .map(|it| it.0.clone())
            .or_else(|| memory.chunk_from(offset))
        else {
            return Offer::Stop;
        };
        let Some(record) = chunk.record(offset) else {
            return Offer::SkipTo(chunk.span.base_offset);
        };
        let bytes = record.size_bytes() + RECORD_OVERHEAD_BYTES;
        if bytes > self.left_bytes && !self.records.is_empty() {
            return Offer::Stop;
        }
        self.left_bytes = self.left_bytes.saturating_sub(bytes);
        self.records.push((chunk, offset));
        Offer::Take
    }

    fn encode(&self) -> Result<SliceBytes, RecordError> {
        let mut gatherer = Gatherer::default();
        for (chunk, offset) in &self.records {
            if let Some(record) = chunk.record(*offset) {
                gatherer.push(&chunk.header, record)?;
            }
        }
        gatherer.finish().map(SliceBytes::Memory)
    }
}

impl SharePart {
    /// Acquires ready records; `None` if there are none in memory. `is_isolated` selects either the next record that needs an
    /// isolated attempt, or all others.
    pub(super) fn pick(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        take: &RecordRequest,
        is_isolated: bool,
    ) -> Result<Option<AcquiredRecords>, ShareRefusal> {
        let mut picked = Picked {
            records: Vec::new(),
            left_bytes: take.max_bytes,
        };
        let acquired = self.step(state, |core, now| {
            let (memory, wanted) = (now.memory?, (&take.member, take.max_records));
            let isolated = core.next_isolated(&now.rules);
            let offer = |offset| match (is_isolated, isolated == Some(offset)) {
                (true, false) => Offer::Stop,
                (false, true) => Offer::SkipTo(offset + 1),
                _ => picked.offer(memory, offset),
            };
            Some(core.pick(wanted, &now.rules, now.time.monotonic_ms, offer))
        });
        let Some(acquired) = acquired.flatten().filter(|it| !it.is_empty()) else {
            return Ok(None);
        };
        let records = picked
            .encode()
            .map_err(|_| ResponseError::MessageTooLarge)?;
        Ok(Some(AcquiredRecords { acquired, records }))
    }
}
