//! The work that the writer leaves for the next flush and the next checkpoint.
//!
//! Invariant: work that was taken and then failed is restored, in its original order. Otherwise the next flush or checkpoint would
//! skip it, and report its records as durable.

use std::sync::Arc;

use super::WriterState;
use crate::leader_epoch::LeaderEpochs;
use crate::log::segments::SyncTarget;
use crate::segment::Segment;

/// The state that a checkpoint has to write, apart from that of the active segment.
pub(crate) struct Unstored {
    /// The segments that were sealed since the last checkpoint.
    pub(crate) sealed: Vec<Arc<Segment>>,
    /// The leader epochs, if they have changed.
    pub(crate) epochs: Option<LeaderEpochs>,
}

impl WriterState {
    /// Takes the files that a flush has to sync. The caller holds the `flushing` lock.
    pub(crate) fn take_unsynced(&mut self) -> SyncTarget {
        let mut segments = std::mem::take(&mut self.unsynced);
        segments.push(self.active.clone());
        SyncTarget {
            segments,
            sync_dir: std::mem::take(&mut self.dir_changed),
            awaited_from: None,
        }
    }

    /// Restores the files of a flush that did not count. Its active segment is left out, because every flush includes the active
    /// segment, and a roll adds the segment that it seals.
    pub(crate) fn restore_unsynced(&mut self, mut target: SyncTarget) {
        target.segments.pop();
        self.unsynced.splice(..0, target.segments);
        self.dir_changed |= target.sync_dir;
    }

    /// Records the size of a direct flush that covers records, to predict the size of the next one.
    pub(crate) fn record_flush_bytes(&mut self, bytes: u64) {
        self.last_flush_bytes = bytes;
    }

    /// Takes the state that a checkpoint has to write. Appends count towards the next checkpoint from here on.
    pub(crate) fn take_unstored(&mut self) -> Unstored {
        self.checkpoint_queued = false;
        self.bytes_since_checkpoint = 0;
        Unstored {
            epochs: std::mem::take(&mut self.epochs_changed).then(|| self.epochs.clone()),
            sealed: std::mem::take(&mut self.unstored),
        }
    }

    /// Restores the state that a checkpoint could not write.
    pub(crate) fn restore_unstored(&mut self, unstored: Unstored) {
        self.epochs_changed |= unstored.epochs.is_some();
        self.unstored.splice(..0, unstored.sealed);
    }

    /// Makes the next checkpoint write the leader epochs.
    pub(crate) fn mark_epochs_changed(&mut self) {
        self.epochs_changed = true;
    }

    /// Copies the unsynced segments and the unstored state before the segment with this base offset, for a truncation.
    pub(crate) fn pending_before(&self, base_offset: i64) -> (Vec<Arc<Segment>>, Unstored) {
        let before = |segments: &[Arc<Segment>]| {
            let before = segments.iter().filter(|it| it.base_offset() < base_offset);
            before.cloned().collect()
        };
        let unsynced = before(&self.unsynced);
        let unstored = Unstored {
            sealed: before(&self.unstored),
            epochs: self.epochs_changed.then(|| self.epochs.clone()),
        };
        (unsynced, unstored)
    }

    /// Asserts that no pending segment was removed from the end of the log, and that a checkpoint does not list the active one.
    pub(super) fn assert_pending_segments(&self) {
        for last in [self.unsynced.last(), self.unstored.last()]
            .into_iter()
            .flatten()
        {
            assert!(
                last.base_offset() <= self.active.base_offset(),
                "a pending segment begins after the active one"
            );
        }
        let is_active = |segment| Arc::ptr_eq(segment, &self.active);
        assert!(
            !self.unstored.last().is_some_and(is_active),
            "the active segment is listed as sealed"
        );
    }
}
