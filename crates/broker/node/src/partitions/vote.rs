//! The part of a replica in [elections after a crash](dlog_replication::election).

use dlog_metadata::MetadataImage;
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};
use dlog_replication::election::Vote;
use dlog_replication::{Leadership, NodeId, ReplicaRole};
use dlog_storage::planted::{Fault, is_planted};

use super::role::safe_end;
use super::{Partition, state_in};

/// Number of leader epochs in a vote. They show whether a replica outside the ISR has diverged.
const MAX_EPOCHS: usize = 8;

impl Partition {
    /// Whether the replica waits for a leader in this epoch. Its log then accepts nothing from an earlier leader, so it may vote.
    pub fn is_waiting_in(&self, epoch: i32) -> bool {
        let standing = self.standing();
        (standing.part == ReplicaRole::Wait && standing.state.leader_epoch == epoch)
            || is_planted(Fault::UnfencedVote)
    }

    /// Whether the replica on `node` is a verified member of the ISR in this metadata.
    pub fn is_verified_in(&self, image: &MetadataImage, node: NodeId) -> bool {
        state_in(image, self.key()).is_some_and(|(_, now)| now.isr.contains(&node))
            && !ReplicaFlags::of(image).has(Flag::Unverified, node, self.key())
    }

    /// The end of the log; `None` if it is offline.
    pub fn vote(&self) -> Option<Vote> {
        let log = self.log().ok().filter(|it| it.offline_reason().is_none())?;
        // Records that were copied again after a loss count only once they are flushed.
        let (end, mut epochs) = (safe_end(log), log.leader_epochs());
        // After a crash, the stored epochs may still cover deleted records.
        let log_start = log.log_start_offset();
        if log_start < end
            && let Some(first) = epochs.iter().rposition(|(_, start)| *start <= log_start)
        {
            epochs.drain(..first);
            epochs[0].1 = log_start;
        }
        epochs.retain(|(_, start)| *start < end);
        epochs.drain(..epochs.len().saturating_sub(MAX_EPOCHS));
        if is_planted(Fault::LongestLogWins) {
            epochs.iter_mut().for_each(|(epoch, _)| *epoch = 0);
        }
        let failing_high_watermark = self.keeps_failing_reads().then(|| log.high_watermark());
        Some(Vote {
            end,
            epochs,
            failing_high_watermark,
        })
    }

    /// Whether this node leads in `epoch`, and the follower has reported all committed records in this registration.
    pub fn has_verified(&self, epoch: i32, follower: NodeId, registered: i64) -> bool {
        let first = if is_planted(Fault::StaleVerification) {
            0
        } else {
            registered
        };
        let has_verified = |leadership: &mut Leadership| {
            leadership.epoch() == epoch
                && (first..=registered).any(|it| leadership.has_verified(follower, it))
        };
        is_planted(Fault::EarlyVerification) || self.with_leadership(has_verified) == Some(true)
    }
}
