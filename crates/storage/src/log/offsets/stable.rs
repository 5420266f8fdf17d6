//! The last stable offset, and the end markers that hold it back.
//!
//! Invariant: the last stable offset stays at the first record of a transaction until its end marker is acknowledged.

use super::LogEnds;
use crate::position::{LogPosition, position_of};
use crate::producer_state::Completed;

/// A transaction whose end marker is in the log but not acknowledged.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingMarker {
    first: LogPosition,
    /// Offset of the marker.
    marker: i64,
}

impl PendingMarker {
    fn of(completed: &Completed) -> Self {
        Self {
            first: position_of(&completed.open),
            marker: completed.last_offset,
        }
    }

    /// Whether its end marker is before `offset`.
    pub(super) fn is_before(&self, offset: i64) -> bool {
        self.marker < offset
    }
}

impl LogEnds {
    /// The last stable offset, with its position. `always` says that the flush policy is
    /// `Always`.
    pub(crate) fn last_stable(&self, always: bool) -> LogPosition {
        let acknowledged = self.acknowledged(always);
        // Without replicas, and under the other policies, a marker is acknowledged as soon as it is written.
        let waits = always || self.commit.is_some();
        let first_pending = self.pending_markers.first_key_value().filter(|_| waits);
        first_pending
            .map(|(_, pending)| pending.first)
            .into_iter()
            .chain(self.first_open)
            .chain(self.unsettled())
            .chain([acknowledged])
            .min_by_key(|position| position.offset)
            .unwrap_or(acknowledged)
    }

    /// Forgets the markers that are acknowledged now, so that the last stable offset can pass their
    /// transactions.
    pub(super) fn forget_markers_before(&mut self, acknowledged: i64) {
        if !self.pending_markers.is_empty() {
            self.pending_markers
                .retain(|_, pending| !pending.is_before(acknowledged));
        }
    }

    /// Notes an end marker that was appended but is not acknowledged.
    pub(super) fn note_marker(&mut self, completed: &Completed) {
        let pending = PendingMarker::of(completed);
        self.pending_markers.insert(pending.first.offset, pending);
    }
}
