//! The events that change a world.

use dlog_replication::NodeId;

use super::Scenario;

/// A set of nodes. Bit `n` represents node `n`.
pub type Voters = u8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Append(NodeId),
    Flush(NodeId),
    /// A follower handles one response of its leader: it truncates its log, or copies at most one record.
    Fetch(NodeId),
    SendReport(NodeId),
    /// The leader receives the report of this follower.
    DeliverReport(NodeId),
    /// The leader receives the report that this follower sent before a crash.
    DeliverOldReport(NodeId),
    /// A node receives the newest metadata, which may be outdated when the node applies it.
    ReceiveMetadata(NodeId),
    ApplyMetadata(NodeId),
    /// A leader finds that the followers without its last record lag.
    ExpireFollowers(NodeId),
    /// A leader deletes its committed records.
    DeleteRecords(NodeId),
    /// A leader sends the verification of this follower.
    SendVerification(NodeId),
    DeliverVerification(NodeId),
    Vote(NodeId),

    /// Kills a process. Its unflushed records remain.
    Kill(NodeId),
    PowerLoss(NodeId),
    /// Kills a node, and replaces its log with its backup, which is empty by default. Its next registration reports the loss.
    LoseLog(NodeId),
    BackUp(NodeId),
    /// Kills a node, and removes its last flushed record unnoticed.
    Shorten(NodeId),
    /// Kills a node. From then on, it votes as a replica whose reads fail.
    FailReads(NodeId),

    /// A node starts and registers. It does not serve until it is admitted.
    Register(NodeId),
    Admit(NodeId),
    /// The controller considers a node down, which may be wrong.
    Fence(NodeId),
    /// The controller plans to remove a working node from the ISR and the leadership, as before a shutdown.
    Evict(NodeId),
    /// A node reports that it cannot write to the partition.
    GiveUp(NodeId),
    /// The controller plans to make this member the leader.
    Prefer(NodeId),
    /// The controller decides on the proposal of this leader, and responds.
    Decide(NodeId),
    /// As `Decide`, but the response is lost, so the leader repeats its proposal.
    DecideWithoutResponse(NodeId),
    Tally,
    /// A tally after the time limit for votes.
    TimedTally,
    /// The topic changes from commits by all members to commits by quorum, or back.
    SwitchRule,
    SetMinInsync(usize),
    Reassign(&'static [NodeId]),

    /// `Append` and `Flush`.
    Write(NodeId),
    /// `ReceiveMetadata` and `ApplyMetadata`.
    Learn(NodeId),
    /// A follower finds its leader, truncates its log, copies at most one record, flushes, and reports.
    Replicate(NodeId),
    /// `SendVerification` and `DeliverVerification`.
    Verify(NodeId),
    /// `Kill`, unless the node is down. Then `Register` and `Admit`.
    Restart(NodeId),
    /// These nodes learn the metadata and vote, and the controller elects a leader, after the time limit if necessary.
    Elect(Voters),
}

impl Scenario {
    /// The steps of an exhaustive search. Each combines several events, which keeps the number of states small.
    pub fn coarse_steps(&self) -> Vec<Step> {
        use Step::*;
        let of_node = [
            Write,
            Learn,
            Replicate,
            Decide,
            Verify,
            Restart,
            Admit,
            Fence,
            Evict,
            Prefer,
            GiveUp,
            ExpireFollowers,
            DeleteRecords,
            DecideWithoutResponse,
            LoseLog,
            Shorten,
            FailReads,
        ];
        let mut steps = self.for_each_node(&of_node);
        steps.extend((1..1 << self.nodes).map(Elect));
        steps.push(SwitchRule);
        steps.extend(self.min_insync_values.iter().copied().map(SetMinInsync));
        steps.extend(self.targets.iter().copied().map(Reassign));
        steps
    }

    /// The coarse steps, and the single events of which they consist.
    pub fn all_steps(&self) -> Vec<Step> {
        use Step::*;
        let of_node = [
            Append,
            Flush,
            Fetch,
            SendReport,
            DeliverReport,
            DeliverOldReport,
            ReceiveMetadata,
            ApplyMetadata,
            SendVerification,
            DeliverVerification,
            Vote,
            Kill,
            PowerLoss,
            BackUp,
            Register,
        ];
        let mut steps = self.coarse_steps();
        steps.extend(self.for_each_node(&of_node));
        steps.extend([Tally, TimedTally]);
        steps
    }

    fn for_each_node(&self, kinds: &[fn(NodeId) -> Step]) -> Vec<Step> {
        kinds
            .iter()
            .flat_map(|it| (0..self.nodes).map(it))
            .collect()
    }
}

impl Step {
    /// The node whose progress the step represents. A random order delays the steps of some nodes.
    pub fn progress_of(self) -> Option<NodeId> {
        use Step::*;
        match self {
            Flush(node) | Fetch(node) | DeliverReport(node) | ApplyMetadata(node) | Vote(node)
            | Learn(node) | Replicate(node) => Some(node),
            _ => None,
        }
    }

    /// Whether the step is a fault or a command, and therefore consumes a budget.
    pub fn is_disruption(self) -> bool {
        use Step::*;
        matches!(
            self,
            Kill(_)
                | PowerLoss(_)
                | Restart(_)
                | LoseLog(_)
                | Shorten(_)
                | FailReads(_)
                | Fence(_)
                | Evict(_)
                | GiveUp(_)
                | Prefer(_)
                | ExpireFollowers(_)
                | SwitchRule
                | SetMinInsync(_)
                | Reassign(_)
        )
    }
}
