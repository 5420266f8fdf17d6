//! Commits by a majority of the ISR, so that no write waits for the slowest replica.
//!
//! An ISR member may then lack committed records, or still have records that a later leader has replaced. Every rule below keeps
//! this invariant:
//!
//! *Each committed record is on the disks of all ISR members, or a majority of them have it on disk together with a record of the
//! leader epoch in which it was committed.*
//!
//! - **Commits.** A majority commits only an offset after the start of the leader's epoch, as in Raft. Earlier offsets need all
//!   members. The last epoch in a log is therefore enough to compare logs, and a replica stores nothing else.
//! - **Elections.** The controller records that the partition has no leader, and compares the logs of enough members to include
//!   one of each majority ([`tally`]). This number does not depend on `min.insync.replicas`, which can change at any time.
//! - **Changes.** The controller neither removes a member nor appoints a leader. It [defers](defer) these changes as [`Requests`].
//!   The leader proposes one when a majority of the next ISR, and the next leader, have all committed records. Until the controller
//!   has decided, each commit needs them too.
//! - **Lost logs.** A member that is known to have lost its log has no vote until it has caught up.
//! - **Deletion.** A log without records has no epoch to compare. The leader therefore deletes records only while no member
//!   [can have diverged](crate::Leadership::may_delete_records).
//!
//! The leader [paces](crate::Leadership::pace_late_members) commits for a member that keeps falling behind.
//!
//! A majority of two members is both of them. Such an ISR follows the rules for [`CommitRule::All`].

mod changes;
mod votes;

pub use changes::{LeaderCondition, MemberStatus, Requests, accept, defer, resume};
pub use votes::{TallyRules, VoterStatus, tally};

use crate::PartitionState;

/// The smallest ISR in which a majority leaves out a member.
pub const MIN_MEMBERS: usize = 3;

/// The replicas that a commit needs. A leader epoch has one rule, except that `Switching` ends in `All`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum CommitRule {
    /// All members of the ISR.
    #[default]
    All,
    /// A majority of the ISR, and at least `min.insync.replicas` members.
    Quorum,
    /// All members, but some may still lack records that were committed by quorum.
    Switching,
}

impl CommitRule {
    /// Whether a member of this ISR may lack committed records, so that only an election by votes can choose a leader.
    pub fn needs_votes(self, state: &PartitionState) -> bool {
        self != Self::All && state.isr.len() >= MIN_MEMBERS
    }
}

/// The size of a majority of an ISR.
pub fn majority(members: usize) -> usize {
    members / 2 + 1
}

/// The number of members among which at least one has each committed record.
pub fn votes_needed(members: usize) -> usize {
    (members + 1).saturating_sub(majority(members)).max(1)
}

/// The size below which a leader does not shrink its ISR. A reassignment that is ready to finish may need fewer replicas.
pub(crate) fn min_members(state: &PartitionState, min_insync: usize) -> usize {
    let size = state.min_isr_size(min_insync);
    if !state.is_moving() {
        return size;
    }
    let finished = state.clone().finish_reassignment(min_insync, |_| true);
    if finished.is_moving() {
        size
    } else {
        size.min(finished.isr.len())
    }
}
