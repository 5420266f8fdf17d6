//! The effect of a direct flush on the offsets. A flush covers only the appends that were published when it began.

use super::LogEnds;
use super::entry_buffer::BufferId;
use crate::journal_faults::{self, JournalFault};
use crate::log::context::LogContext;
use crate::planted::{Fault, is_planted};
use crate::position::LogPosition;

/// The state of a log at the beginning of a direct flush.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FlushPoint {
    end: LogPosition,
    /// Number of undone writes before the flush.
    undos: u64,
    is_small: bool,
    buffer: Option<BufferId>,
}

impl FlushPoint {
    /// The offset after the last record that the flush covers.
    pub(crate) fn end_offset(&self) -> i64 {
        self.end.offset
    }

    /// Whether the flush has so few bytes that the journal should serve the next ones.
    pub(crate) fn is_small(&self) -> bool {
        self.is_small
    }
}

impl LogEnds {
    /// Bytes of the active segment, up to its size `end`, that the next flush has to write.
    pub(crate) fn unflushed_bytes(&self, end: u64) -> u64 {
        if self.durable.segment == self.end.segment {
            end.saturating_sub(self.durable.position)
        } else {
            end
        }
    }

    /// Moves the durable end to `end`, unless the journal has moved it further meanwhile.
    pub(super) fn raise_durable(&mut self, end: LogPosition) {
        if end >= self.durable {
            self.durable = end;
            if self.commit.is_none() {
                self.forget_markers_before(end.offset);
            }
        }
    }

    /// Whether the records before `offset` are synced in their segments, and acknowledged as durable.
    pub(crate) fn is_synced(&self, offset: i64) -> bool {
        if journal_faults::is_planted(JournalFault::CheckpointWithoutSync) {
            return self.durable.offset >= offset;
        }
        self.synced.is_some_and(|synced| synced.offset >= offset)
    }

    /// Begins a direct flush of all appends so far.
    pub(crate) fn begin_flush(&mut self, context: &LogContext) -> FlushPoint {
        let journal = context.journal();
        let is_small =
            journal.is_some_and(|it| self.is_small_flush(it) && context.flushes_always());
        FlushPoint {
            end: self.end,
            undos: self.undos,
            is_small,
            buffer: journal.and_then(|it| self.begin_direct_flush(it, is_small)),
        }
    }

    /// Moves the durable end to the end of a flush whose syncs have succeeded. The log was not truncated since the flush began.
    pub(crate) fn complete_flush(&mut self, point: FlushPoint) {
        let end = if is_planted(Fault::OverstatedFlush) {
            self.end
        } else {
            point.end
        };
        self.raise_durable(end);
        // An undone write has changed the files, perhaps after their sync.
        if self.undos == point.undos && self.synced <= Some(end) {
            self.synced = Some(end);
        }
        self.anchor(point.buffer, point.end);
    }
}
