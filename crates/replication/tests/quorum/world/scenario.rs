//! The initial state of a world, the limits of its runs, and the rules that a test can break.

use dlog_replication::NodeId;
use dlog_replication::quorum::CommitRule;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Scenario {
    pub nodes: NodeId,
    /// The first nodes are the replicas. Node 0 leads.
    pub replicas: NodeId,
    pub rule: CommitRule,
    /// The values of `min.insync.replicas`, beginning with the initial one.
    pub min_insync_values: &'static [usize],
    /// The targets of reassignments.
    pub targets: &'static [&'static [NodeId]],
    /// A node with a degraded rank, which loses elections to less complete logs.
    pub slow_node: Option<NodeId>,
    pub budget: Budget,
}

/// The remaining number of events of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Budget {
    pub records: u8,
    pub crashes: u8,
    pub fences: u8,
    /// Lost logs. The rules tolerate one fault of a disk in total, and only if `min.insync.replicas` is at least 2.
    pub lost_logs: u8,
    /// Shortened or unreadable logs.
    pub damaged_logs: u8,
    /// Removals from the ISR that the controller plans, or that a leader plans because of lag.
    pub removals: u8,
    pub hand_overs: u8,
    pub lost_responses: u8,
    pub switches: u8,
    pub min_insync_changes: u8,
    pub reassignments: u8,
    pub deletions: u8,
}

impl Budget {
    pub const NONE: Self = Self {
        records: 0,
        crashes: 0,
        fences: 0,
        lost_logs: 0,
        damaged_logs: 0,
        removals: 0,
        hand_overs: 0,
        lost_responses: 0,
        switches: 0,
        min_insync_changes: 0,
        reassignments: 0,
        deletions: 0,
    };

    pub const LARGE: Self = Self {
        records: 12,
        crashes: 4,
        fences: 5,
        lost_logs: 1,
        damaged_logs: 1,
        removals: 4,
        hand_overs: 3,
        lost_responses: 3,
        switches: 3,
        min_insync_changes: 3,
        reassignments: 3,
        deletions: 3,
    };
}

/// Consumes one event of a budget. `None` if none remains.
pub fn spend(remaining: &mut u8) -> Option<()> {
    *remaining = remaining.checked_sub(1)?;
    Some(())
}

/// A deliberate violation of one rule, for which the checks must detect a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Defect {
    /// An election ignores the members that have not voted.
    OneVoteSuffices,
    /// The controller appoints the planned leader.
    ControllerAppoints,
    /// The controller removes members from the ISR.
    ControllerShrinks,
    /// A member that is known to have lost its log votes.
    LostLogVotes,
    /// A member that has crashed needs no additional vote.
    CrashedVoterTrusted,
    /// A topic skips `CommitRule::Switching`.
    ImmediateSwitch,
    /// Votes contain no epochs.
    LongestLogWins,
    /// A majority commits the offset at which the leader's epoch starts.
    MajorityCommitsEarlierEpoch,
    /// A leader deletes records without asking `may_delete_records`.
    UngatedDeletion,
    /// A replica votes while it still leads or follows in an earlier epoch.
    UnfencedVote,
    /// A leader's commits ignore its pending proposal.
    ProposalForgotten,
    /// The controller accepts a proposal that relies on an earlier registration.
    RegistrationIgnored,
}
