//! A frame that is being appended: parsed, given its offsets, and split into slices to write.
//!
//! Record bytes stay in the receive buffer; only the 61 bytes of the batch header are copied.

use std::cell::Cell;

use bytes::Bytes;

use crate::config::Format;
use crate::error::{Result, StorageError};
use crate::producer_state::Place;
use crate::record::control::EndTxnMarker;
use crate::record::{BATCH_HEADER_BYTES, Batch, BatchHeader, RecordError, TimestampType};
use crate::replay;

/// Whether this log assigns offsets or keeps those of its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendMode {
    /// This replica leads: it assigns the next offsets and checks producers' sequence numbers.
    Leader {
        /// The current leader epoch.
        leader_epoch: i32,
        /// When set (Unix ms), records get this timestamp (`LogAppendTime`).
        log_append_time: Option<i64>,
    },
    /// The leader that the batches come from: offsets and epochs are kept. Offsets must follow each
    /// other, or ascend where compaction took some; see [`crate::LogCore::allow_holes_before`].
    Follower {
        /// Epoch of the leader that sent them.
        leader_epoch: i32,
    },
    /// This replica leads, and copies another cluster: see [`crate::LogCore::set_mirrored`]. Offsets are kept as by a follower,
    /// and the batches get the leader epoch. Sequence numbers are recorded, and not checked.
    Mirror {
        /// The current leader epoch.
        leader_epoch: i32,
    },
}

/// A batch, or a v1 message, that is being appended.
pub(super) struct Outgoing {
    /// Header of a v2 batch as it will be written; `None` for a v1 message.
    pub(super) header: Option<BatchHeader>,
    head: [u8; BATCH_HEADER_BYTES],
    /// The frame as received. For a batch, only the part behind the header is written from here.
    bytes: Bytes,
    pub(super) base_offset: i64,
    pub(super) last_offset: i64,
    pub(super) max_timestamp_ms: i64,
    /// The end marker in a control batch.
    pub(super) marker: Option<EndTxnMarker>,
    /// Where it was written.
    pub(super) place: Cell<Place>,
}

impl Outgoing {
    fn of_batch(batch: &Batch) -> Self {
        let header = *batch.header();
        Self {
            marker: replay::end_marker(batch),
            place: Cell::default(),
            header: Some(header),
            head: [0; BATCH_HEADER_BYTES],
            bytes: batch.bytes().clone(),
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            max_timestamp_ms: header.max_timestamp,
        }
    }

    /// A v1 message.
    pub(super) fn of_message(bytes: Bytes, timestamp_ms: i64) -> Self {
        Self {
            marker: None,
            place: Cell::default(),
            header: None,
            head: [0; BATCH_HEADER_BYTES],
            bytes,
            base_offset: 0,
            last_offset: 0,
            max_timestamp_ms: timestamp_ms,
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    pub(super) fn format(&self) -> Format {
        if self.header.is_some() {
            Format::V2
        } else {
            Format::V1
        }
    }

    /// Sets offsets, leader epoch and timestamp in the header. The record bytes stay unchanged.
    pub(super) fn assign(&mut self, base_offset: i64, mode: AppendMode) {
        if let (
            Some(header),
            AppendMode::Leader {
                leader_epoch,
                log_append_time,
            },
        ) = (&mut self.header, mode)
        {
            header.base_offset = base_offset;
            header.partition_leader_epoch = leader_epoch;
            if let Some(now_ms) = log_append_time {
                header.set_timestamp_type(TimestampType::LogAppendTime);
                header.max_timestamp = now_ms;
                self.max_timestamp_ms = now_ms;
            }
        }
        if let (Some(header), AppendMode::Mirror { leader_epoch }) = (&mut self.header, mode) {
            header.partition_leader_epoch = leader_epoch;
        }
        self.base_offset = base_offset;
        self.last_offset = self
            .header
            .map_or(base_offset, |header| header.last_offset());
        let Some(header) = &mut self.header else {
            return;
        };
        header.write(&mut self.head);
        if matches!(
            mode,
            AppendMode::Leader {
                log_append_time: Some(_),
                ..
            }
        ) {
            // The checksum covers attributes and timestamps (from byte 21 on), so it changes with them.
            let crc = crc32c::crc32c(&self.head[21..]);
            header.crc = crc32c::crc32c_append(crc, &self.bytes[BATCH_HEADER_BYTES..]);
            header.write(&mut self.head);
        }
    }

    /// The bytes that are written, in two parts.
    pub(super) fn parts(&self) -> [&[u8]; 2] {
        match self.header {
            Some(_) => [&self.head, &self.bytes[BATCH_HEADER_BYTES..]],
            None => [&[], &self.bytes],
        }
    }
}

pub(super) fn split_batches(mut bytes: Bytes) -> Result<Vec<Outgoing>> {
    let mut frames = Vec::with_capacity(1);
    while !bytes.is_empty() {
        match Batch::split_first(&mut bytes)? {
            Some(batch) => frames.push(Outgoing::of_batch(&batch)),
            None => return Err(cut_short(bytes.len()).into()),
        }
    }
    if frames.is_empty() {
        return Err(cut_short(0).into());
    }
    Ok(frames)
}

fn cut_short(available: usize) -> RecordError {
    RecordError::Truncated {
        what: "a whole batch",
        needed: BATCH_HEADER_BYTES.max(available + 1),
        available,
    }
}

/// The offset that a follower's frame keeps: the next one, or a higher one if compaction made a gap. Any
/// other gap is refused, because recovery would take it for damage and truncate the records behind it.
pub(super) fn follower_offset(frame: &Outgoing, next: i64, holes_allowed: bool) -> Result<i64> {
    if frame.base_offset == next || (holes_allowed && frame.base_offset > next) {
        return Ok(frame.base_offset);
    }
    Err(StorageError::OffsetOutOfRange {
        requested: frame.base_offset,
        start: next,
        end: next,
    })
}
