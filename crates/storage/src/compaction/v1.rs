//! Compaction converts messages of the original format (v1) to v2 batches.

use bytes::Bytes;

use super::CompactionReport;
use super::keep::Rules;
use crate::record::{BatchBuilder, Compression, RecordError, v1};

/// Size of a batch, before compression.
const BATCH_BYTES: usize = 64 << 10;

/// A message that is kept.
struct Message {
    offset: i64,
    timestamp_ms: i64,
    key: Option<Bytes>,
    value: Option<Bytes>,
}

/// Collects the messages that are kept, and writes them in batches.
pub(super) struct Packer<'a> {
    rules: &'a Rules<'a>,
    messages: Vec<Message>,
    bytes: usize,
    /// The codec of the first message, which the batch gets.
    codec: Compression,
}

impl<'a> Packer<'a> {
    pub(super) fn new(rules: &'a Rules<'a>) -> Self {
        Self {
            rules,
            messages: Vec::new(),
            bytes: 0,
            codec: Compression::None,
        }
    }

    /// Processes the next message, which may be removed. Appends a batch to `out` when one is complete.
    pub(super) fn push(
        &mut self,
        offset: i64,
        bytes: &[u8],
        report: &mut CompactionReport,
        out: &mut Vec<u8>,
    ) -> Result<(), RecordError> {
        let message = v1::decode(&Bytes::copy_from_slice(bytes))?;
        report.records_read += 1;
        let key = message.key.as_deref();
        let is_newest = key.map(|key| self.rules.map.is_newest((Some(key), offset)));
        let has_value = message.value.is_some();
        if !self.rules.keeps(offset, is_newest, has_value, None) {
            return Ok(());
        }
        report.records_kept += 1;
        // End the batch where the range of the map ends, because only tombstones within it may get a delete
        // horizon.
        let at_border = self.messages.first().is_some_and(|first| {
            (first.offset < self.rules.mapped.end) != (offset < self.rules.mapped.end)
        });
        if self.bytes + bytes.len() > BATCH_BYTES || at_border {
            self.finish(out)?;
        }
        if self.messages.is_empty() {
            self.codec = message.compression()?;
        }
        self.bytes += bytes.len();
        self.messages.push(Message {
            offset,
            timestamp_ms: message.timestamp_ms,
            key: message.key,
            value: message.value,
        });
        Ok(())
    }

    /// Whether no message is collected.
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Appends the collected messages to `out`.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), RecordError> {
        let messages = std::mem::take(&mut self.messages);
        self.bytes = 0;
        let Some(first) = messages.first() else {
            return Ok(());
        };
        let settled = self.rules.mapped.contains(&first.offset);
        let has_tombstones = messages.iter().any(|message| message.value.is_none());
        let horizon_ms = (settled && has_tombstones).then(|| self.rules.horizon_ms());
        let mut builder = BatchBuilder::new()
            .base_offset(first.offset)
            .compression(self.codec, None)
            .delete_horizon(horizon_ms);
        for message in &messages {
            builder.push_at(
                i32::try_from(message.offset - first.offset).unwrap_or(i32::MAX),
                message.timestamp_ms,
                message.key.as_deref(),
                message.value.as_deref(),
                &[],
            )?;
        }
        out.extend_from_slice(&builder.build()?);
        Ok(())
    }
}
