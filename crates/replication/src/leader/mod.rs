//! The leader's view of its followers. It determines the high watermark and the changes of the ISR.
//!
//! Invariants:
//! - The high watermark never falls.
//! - Only a follower's reports in this leader epoch count, and only when its disk has all records that the leader had at the
//!   start of the epoch.
//! - At most one proposal is pending.
//!
//! The fields of [`Leadership`] state them as formulas. Builds with debug assertions check the formulas after each change.
//! Release builds do not, because the partition's state and the reports come from other nodes.

mod pacing;
mod quorum;
mod witnesses;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{NodeId, PartitionState, Rank};
pub use witnesses::Witnesses;

/// The last report of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Follower {
    /// Records before this offset are on its disk.
    durable_end: i64,
    /// The epoch of its registration at the time of the report.
    registered: i64,
    /// Records before this offset are deleted on the follower.
    log_start: i64,
    /// The high watermark at its first report in this registration. Later commits have not counted an earlier report.
    verified_at: i64,
}

/// A change of the ISR that a leader proposes to the controller.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IsrChange {
    /// The leader's epoch.
    pub leader_epoch: i32,
    /// The partition epoch from which the change was planned.
    pub partition_epoch: i32,
    /// The members, each with the epoch of its registration.
    pub isr: Vec<(NodeId, i64)>,
}

impl IsrChange {
    /// The members.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.isr.iter().map(|(node, _)| *node)
    }
}

/// A leader's view of its partition, for one leader epoch.
///
/// In the formulas, `needed = state.isr ∪ proposed.isr`, and `x'` is the value of `x` after a change. `on_disk(n)` is
/// `durable_end` for the leader, and `followers[n].durable_end` for a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Leadership {
    /// The leader: this node. Constant.
    node: NodeId,
    /// The epoch of the leader's registration. Constant.
    registered: i64,
    /// The newest metadata of the partition in this leader epoch.
    ///
    /// - `state.leader = node`
    /// - `node ∈ state.isr ⊆ state.replicas`
    /// - `state'.leader_epoch = state.leader_epoch`
    /// - `state'.partition_epoch ≥ state.partition_epoch`
    state: PartitionState,
    /// The end of the log at the start of the epoch. Constant.
    epoch_start: i64,
    /// Records before this offset are on the leader's disk.
    ///
    /// - `durable_end' ≥ durable_end`
    durable_end: i64,
    /// Records before this offset are committed. Its first value comes from an earlier leader, so it may exceed `on_disk`.
    ///
    /// - `high_watermark' ≥ high_watermark`
    /// - `high_watermark' > high_watermark ⇒ ∀ n ∈ needed': on_disk'(n) ≥ high_watermark'`, unless a quorum commits
    high_watermark: i64,
    /// The last report of each follower that counts in this epoch. An offset may fall, when a follower has lost its disk.
    ///
    /// - `node ∉ followers`
    /// - `∀ n ∈ followers: on_disk(n) ≥ epoch_start`
    followers: BTreeMap<NodeId, Follower>,
    /// The change of the ISR on which the controller has not decided yet, as far as the leader knows.
    ///
    /// - `proposed.leader_epoch = state.leader_epoch`
    /// - `proposed.partition_epoch = state.partition_epoch`
    /// - `node ∈ proposed.isr ⊆ state.replicas`
    /// - `proposed.isr ≠ state.isr`, unless `quorum` is set
    /// - `∀ n ∈ proposed'.isr ∖ state.isr: on_disk(n) ≥ high_watermark`, at the time of the proposal
    proposed: Option<IsrChange>,
    /// Members that lack records before this offset lag, and stay only until a degraded follower can replace them. Each proposal
    /// resets it to `i64::MIN`, so one check of the lag causes at most one replacement.
    unresolved_overdue: i64,
    /// `None` if all members have all committed records.
    quorum: Option<Box<quorum::QuorumState>>,
}

impl Leadership {
    /// Begins the leader epoch of `state`. `log_end` is the end of the log at this time. `high_watermark` is the last one
    /// that this node got as a follower.
    pub fn new(
        node: NodeId,
        registered: i64,
        state: PartitionState,
        log_end: i64,
        high_watermark: i64,
    ) -> Self {
        let leadership = Self {
            node,
            registered,
            state,
            epoch_start: log_end,
            durable_end: 0,
            high_watermark,
            followers: BTreeMap::new(),
            proposed: None,
            unresolved_overdue: i64::MIN,
            quorum: None,
        };
        leadership.assert_invariants();
        leadership
    }

    /// The leader epoch.
    pub fn epoch(&self) -> i32 {
        self.state.leader_epoch
    }

    /// Records before this offset are committed.
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// The end of the log at the start of this epoch. While the high watermark is below this offset, records of earlier
    /// epochs may be committed beyond it. Consumers that ask for the end offset then get `OFFSET_NOT_AVAILABLE`.
    pub fn epoch_start(&self) -> i64 {
        self.epoch_start
    }

    /// Records before `end` are on the leader's disk.
    pub fn flushed(&mut self, end: i64) {
        self.change(|leads| leads.durable_end = leads.durable_end.max(end));
    }

    /// Handles the report of a follower in this epoch: records before `durable_end` are on its disk. `registered` is the
    /// epoch of the follower's registration.
    pub fn reported(&mut self, follower: NodeId, registered: i64, durable_end: i64) {
        if follower == self.node {
            // Only a faulty peer reports in the name of the leader.
            return;
        }
        if durable_end < self.epoch_start {
            // The follower may still have to truncate its log, so its records can differ from the leader's.
            return;
        }
        let before = self.followers.get(&follower);
        if before.is_some_and(|before| before.registered > registered) {
            // A delayed report of a crashed process may include records that the follower has lost since.
            return;
        }
        let same_process = before.filter(|before| before.registered == registered);
        let known = Follower {
            verified_at: same_process.map_or(self.high_watermark, |before| before.verified_at),
            durable_end,
            registered,
            log_start: before.map_or(0, |before| before.log_start),
        };
        self.change(|leads| {
            leads.followers.insert(follower, known);
        });
    }

    /// Records that a follower has deleted its records before `log_start`. Returns whether the offset has changed. Ignored for a
    /// follower without a report in this epoch.
    pub fn deleted(&mut self, follower: NodeId, log_start: i64) -> bool {
        let known = self.followers.get_mut(&follower);
        known.is_some_and(|known| std::mem::replace(&mut known.log_start, log_start) != log_start)
    }

    /// Whether all in-sync followers have deleted their records before an offset. Followers that are not there do not count.
    pub fn is_deleted_by_followers(&self, offset: i64, is_there: impl Fn(NodeId) -> bool) -> bool {
        let mut others = self.state.isr.iter().filter(|node| **node != self.node);
        others.all(|node| {
            let known = self.followers.get(node);
            !is_there(*node) || known.is_some_and(|known| known.log_start >= offset)
        })
    }

    /// Applies newer metadata of the same leader epoch.
    pub fn learned(&mut self, state: PartitionState) {
        if state.leader_epoch != self.epoch() || state.partition_epoch <= self.state.partition_epoch
        {
            return;
        }
        self.change(|leads| {
            leads.state = state;
            // The proposal was decided, or is based on an outdated state.
            leads.drop_proposal();
        });
    }

    /// Handles the refusal of a proposal. `now` is the state in the metadata that the refusal is based on.
    ///
    /// The refused request may repeat one that the controller has accepted. In a later leader epoch that cannot be known, so the
    /// proposal stays pending: its members may be in the ISR, and may lead next.
    pub fn refused_in(&mut self, now: &PartitionState, change: &IsrChange) {
        if now.leader_epoch == self.epoch() {
            self.learned(now.clone());
            self.refused(change);
        }
    }

    /// Drops a proposal that the controller has not accepted, and never will.
    pub fn refused(&mut self, change: &IsrChange) {
        if self.proposed.as_ref() == Some(change) {
            self.change(Self::drop_proposal);
        }
    }

    /// Records before this offset are on the disk of a follower, according to its last report. `i64::MIN` without a report.
    fn durable_end_of(&self, follower: NodeId) -> i64 {
        let follower = self.followers.get(&follower);
        follower.map_or(i64::MIN, |follower| follower.durable_end)
    }

    /// Whether a follower has reported, in this registration, that its disk contains all committed records for which it counts.
    ///
    /// Only the leader can make this comparison: it may have committed records on a report from before the follower's crash.
    pub fn has_verified(&self, follower: NodeId, registered: i64) -> bool {
        let report = self.followers.get(&follower);
        let needed = |it: &Follower| match self.quorum {
            // Under load, the slowest member never has the newest committed records.
            Some(_) => it.verified_at,
            None => self.high_watermark,
        };
        report.is_some_and(|it| it.registered == registered && it.durable_end >= needed(it))
    }

    /// The in-sync follower among `nodes` with the most records, if it has all records before `offset`.
    pub fn most_caught_up(&self, nodes: &[NodeId], offset: i64) -> Option<NodeId> {
        let in_sync = nodes.iter().filter(|node| self.state.isr.contains(node));
        let can_serve = in_sync.filter(|node| self.durable_end_of(**node) >= offset);
        can_serve
            .max_by_key(|node| self.durable_end_of(**node))
            .copied()
    }

    /// The followers in the ISR that lack records before `overdue`.
    pub fn lagging(&self, overdue: i64) -> Vec<NodeId> {
        let is_behind = |node: &NodeId| *node != self.node && self.durable_end_of(*node) < overdue;
        self.state.isr.iter().copied().filter(is_behind).collect()
    }

    /// The next change of the ISR to propose. `None` if no change is needed, or a proposal is pending.
    ///
    /// A follower joins the ISR when it has all committed records, and `can_join` accepts the node and the epoch of its
    /// registration. A follower leaves the ISR when it lacks records before `overdue`, unless the ISR would fall below its
    /// minimum. `overdue` is an offset: the end of the log as it was
    /// `replica.lag.time.max.ms` ago.
    pub fn propose(
        &mut self,
        overdue: i64,
        min_insync: usize,
        can_join: impl Fn(NodeId, i64) -> bool,
    ) -> Option<IsrChange> {
        self.propose_ranked(overdue, min_insync, can_join, |_| Some(Rank::Healthy))
    }

    /// As [`Self::propose`], but a degraded follower joins only an ISR that needs it: too many members are missing, do not serve,
    /// lag, or have a worse rank. `rank` is not called while all replicas are in sync.
    pub fn propose_ranked(
        &mut self,
        overdue: i64,
        min_insync: usize,
        can_join: impl Fn(NodeId, i64) -> bool,
        rank: impl Fn(NodeId) -> Option<Rank>,
    ) -> Option<IsrChange> {
        if self.proposed.is_some() {
            return None;
        }
        let overdue = overdue.max(self.unresolved_overdue);
        if self.quorum.is_some() {
            return self.propose_by_quorum(overdue, &can_join, &rank);
        }
        if overdue == i64::MIN && self.state.isr.len() == self.state.replicas.len() {
            // The case of almost all reports: no follower can lag, and none is outside the ISR.
            return None;
        }
        let (isr, min_isr_size) = (&self.state.isr, self.state.min_isr_size(min_insync));
        let caught_up = self.caught_up(&can_join);
        let mut leaving = self.lagging(overdue);
        let joining = self.admitted(caught_up, &leaving, min_isr_size, &rank);
        let has_lagging = !leaving.is_empty();
        leaving.truncate((isr.len() + joining.len()).saturating_sub(min_isr_size));
        if joining.is_empty() && leaving.is_empty() {
            let mut outside = self.state.replicas.iter().filter(|it| !isr.contains(it));
            if has_lagging && outside.any(|node| rank(*node).is_some_and(Rank::is_degraded)) {
                self.unresolved_overdue = overdue;
            }
            return None;
        }
        let stays = isr.iter().filter(|node| !leaving.contains(node));
        let next = stays.copied().chain(joining).collect();
        self.unresolved_overdue = i64::MIN;
        Some(self.begin(&next, |_| true))
    }

    /// The followers outside the ISR that have all committed records, and that `can_join` accepts.
    fn caught_up(&self, can_join: &dyn Fn(NodeId, i64) -> bool) -> Vec<NodeId> {
        let joins = |node: &NodeId| {
            let follower = self.followers.get(node);
            !self.state.isr.contains(node)
                && follower.is_some_and(|follower| {
                    follower.durable_end >= self.high_watermark
                        && can_join(*node, follower.registered)
                })
        };
        self.state.replicas.iter().copied().filter(joins).collect()
    }

    /// The followers among `caught_up` that would not be spare members of the ISR. Better ones join first.
    fn admitted(
        &self,
        mut caught_up: Vec<NodeId>,
        lagging: &[NodeId],
        min_isr_size: usize,
        rank: impl Fn(NodeId) -> Option<Rank>,
    ) -> Vec<NodeId> {
        // A rank may change between two calls, and a sort needs fixed keys.
        caught_up.sort_by_cached_key(|node| rank(*node));
        let mut admitted: Vec<NodeId> = Vec::new();
        for node in caught_up {
            let working = self.state.isr.iter().filter(|it| !lagging.contains(it));
            let others = working.chain(&admitted).filter_map(|other| rank(*other));
            if !rank(node).is_some_and(|own| own.is_spare_beside(others, min_isr_size)) {
                admitted.push(node);
            }
        }
        admitted
    }

    /// Proposes an ISR. Until the controller has decided, a record needs the members of the old and the new ISR. The proposal
    /// names the registration of a follower only if its report `is_current`.
    fn begin(&mut self, isr: &BTreeSet<NodeId>, is_current: impl Fn(NodeId) -> bool) -> IsrChange {
        let registered = |node: &NodeId| match self.followers.get(node) {
            Some(follower) if is_current(*node) => follower.registered,
            // A member that stays may not have reported yet.
            None if *node == self.node => self.registered,
            _ => -1,
        };
        let change = IsrChange {
            leader_epoch: self.epoch(),
            partition_epoch: self.state.partition_epoch,
            isr: isr.iter().map(|node| (*node, registered(node))).collect(),
        };
        debug_assert!(
            isr.difference(&self.state.isr)
                .all(|node| self.on_disk(*node) >= self.high_watermark),
            "a follower without all committed records joins {isr:?}: {self:?}"
        );
        self.change(|leads| leads.proposed = Some(change.clone()));
        change
    }

    /// The replicas that must have a record before it is committed: the members of the current and of the proposed ISR.
    fn needed(&self) -> impl Iterator<Item = NodeId> + '_ {
        let proposed = self.proposed.iter().flat_map(IsrChange::members);
        self.state.isr.iter().copied().chain(proposed)
    }

    /// Whether a record needs followers to be committed.
    pub fn needs_followers(&self) -> bool {
        self.needed().any(|node| node != self.node)
    }

    /// Records before this offset are on the disk of a replica, as far as the leader knows.
    fn on_disk(&self, node: NodeId) -> i64 {
        if node == self.node {
            self.durable_end
        } else {
            self.durable_end_of(node)
        }
    }

    /// Changes the state. Then raises the high watermark to the offset up to which all members of the current and the
    /// proposed ISR, or a quorum of each, have the records on their disks.
    fn change(&mut self, change: impl FnOnce(&mut Self)) {
        let (leader_epoch, partition_epoch) = (self.epoch(), self.state.partition_epoch);
        let (durable_end, high_watermark) = (self.durable_end, self.high_watermark);
        change(self);
        let by_quorum = self.committed_by_quorum();
        let by_all = || self.needed().map(|node| self.on_disk(node)).min();
        if let Some(committed) = by_quorum.or_else(by_all) {
            self.high_watermark = self.high_watermark.max(committed);
        }
        debug_assert_eq!(self.epoch(), leader_epoch);
        debug_assert!(self.state.partition_epoch >= partition_epoch, "{self:?}");
        debug_assert!(self.durable_end >= durable_end, "{self:?}");
        debug_assert!(self.high_watermark >= high_watermark, "{self:?}");
        if self.high_watermark > high_watermark && by_quorum.is_none() {
            let has_committed = |node| self.on_disk(node) >= self.high_watermark;
            debug_assert!(self.needed().all(has_committed), "{self:?}");
        }
        self.assert_invariants();
    }

    /// Checks the formulas that are about one state, in builds with debug assertions.
    fn assert_invariants(&self) {
        let (node, state) = (self.node, &self.state);
        let is_replica = |member| state.replicas.contains(&member);
        debug_assert_eq!(state.leader, Some(node));
        debug_assert!(state.isr.contains(&node), "{self:?}");
        debug_assert!(self.needed().all(is_replica), "{self:?}");
        debug_assert!(!self.followers.contains_key(&node), "{self:?}");
        let counts = |follower: &Follower| follower.durable_end >= self.epoch_start;
        debug_assert!(self.followers.values().all(counts), "{self:?}");
        if let Some(proposed) = &self.proposed {
            debug_assert_eq!(proposed.leader_epoch, state.leader_epoch);
            debug_assert_eq!(proposed.partition_epoch, state.partition_epoch);
            debug_assert!(proposed.members().any(|member| member == node), "{self:?}");
            let changes_isr = proposed.members().ne(state.isr.iter().copied());
            debug_assert!(changes_isr || self.quorum.is_some(), "{self:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leadership(isr: &[NodeId]) -> Leadership {
        let state = PartitionState {
            isr: isr.iter().copied().collect(),
            leader_epoch: 4,
            partition_epoch: 9,
            ..PartitionState::new(vec![1, 2, 3])
        };
        Leadership::new(1, 100, state, 10, 6)
    }

    #[test]
    fn a_record_is_committed_when_all_in_sync_replicas_have_it_on_their_disks() {
        let mut leads = leadership(&[1, 2]);
        leads.flushed(12);
        assert_eq!(
            (leads.high_watermark(), leads.epoch_start()),
            (6, 10),
            "2 said nothing"
        );
        leads.reported(2, 200, 9);
        assert_eq!(
            leads.high_watermark(),
            6,
            "it has not got what the epoch began with"
        );
        leads.reported(2, 200, 11);
        assert_eq!(leads.high_watermark(), 11);
        leads.reported(3, 300, 10);
        assert_eq!(leads.high_watermark(), 11, "3 is not in sync");
        assert_eq!(leads.most_caught_up(&[2, 3], 11), Some(2));
        assert_eq!(leads.most_caught_up(&[2, 3], 12), None);
        assert_eq!(leads.most_caught_up(&[3], 0), None);
    }

    #[test]
    fn a_record_needs_both_isrs_until_the_change_is_decided() {
        let mut leads = leadership(&[1, 2]);
        leads.flushed(20);
        leads.reported(2, 200, 12);
        leads.reported(3, 300, 12);
        assert_eq!(
            leads.propose(i64::MIN, 2, |_, _| false),
            None,
            "it is fenced"
        );
        let change = leads.propose(i64::MIN, 2, |_, _| true).unwrap();
        assert_eq!(change.isr, [(1, 100), (2, 200), (3, 300)]);
        assert_eq!(
            leads.propose(i64::MIN, 2, |_, _| true),
            None,
            "one at a time"
        );
        leads.reported(2, 200, 20);
        assert_eq!(leads.high_watermark(), 12, "3 might be in sync already");
        leads.refused(&change);
        assert_eq!(leads.high_watermark(), 20);
    }

    #[test]
    fn the_refusal_of_a_repeated_proposal_commits_nothing_that_a_new_member_lacks() {
        for leader_epoch in [4, 5] {
            let mut leads = leadership(&[1, 2]);
            leads.flushed(20);
            leads.reported(2, 200, 12);
            leads.reported(3, 300, 12);
            let change = leads.propose(i64::MIN, 2, |_, _| true).unwrap();
            leads.reported(2, 200, 20);
            let accepted = PartitionState {
                leader_epoch,
                partition_epoch: 10,
                ..PartitionState::new(vec![1, 2, 3])
            };
            leads.refused_in(&accepted, &change);
            assert_eq!(leads.high_watermark(), 12, "epoch {leader_epoch}");
        }
    }

    #[test]
    fn a_record_needs_the_proposed_followers() {
        let mut leads = leadership(&[1]);
        leads.flushed(12);
        assert!(!leads.needs_followers());
        leads.reported(2, 200, 12);
        let change = leads.propose(i64::MIN, 1, |_, _| true).unwrap();
        assert!(leads.needs_followers());
        leads.flushed(13);
        assert_eq!(leads.high_watermark(), 12);
        leads.refused(&change);
        assert!(!leads.needs_followers());
        assert_eq!(leads.high_watermark(), 13);
    }

    #[test]
    fn deleted_records_are_gone_when_all_in_sync_replicas_that_are_there_have_deleted_them() {
        let mut leads = leadership(&[1, 2, 3]);
        let is_gone = |leads: &Leadership, there: &[NodeId]| {
            leads.is_deleted_by_followers(8, |node| there.contains(&node))
        };
        leads.reported(2, 200, 12);
        leads.deleted(2, 8);
        assert!(!is_gone(&leads, &[1, 2, 3]), "3 has said nothing");
        assert!(is_gone(&leads, &[1, 2]));
        leads.reported(2, 200, 14);
        assert!(is_gone(&leads, &[1, 2]), "it stays known");
    }

    #[test]
    fn a_follower_that_stays_behind_leaves_unless_the_isr_gets_too_small() {
        let any_node = |_, _| true;
        let mut leads = leadership(&[1, 2, 3]);
        leads.reported(2, 200, 12);
        assert_eq!(leads.propose(i64::MIN, 2, any_node), None, "not yet");
        let change = leads.propose(12, 2, any_node).unwrap();
        assert_eq!(change.members().collect::<Vec<_>>(), [1, 2]);
        let mut leads = leadership(&[1, 2]);
        assert_eq!(leads.propose(12, 2, any_node), None);
    }

    /// The next proposal while node 1 is healthy, node 2 has this rank, and node 3 is slow.
    fn beside_slow(leads: &mut Leadership, second: Option<Rank>, overdue: i64) -> Vec<NodeId> {
        let ranks = [Some(Rank::Healthy), second, Some(Rank::Slow)];
        let change = leads.propose_ranked(overdue, 2, |_, _| true, |node| ranks[node as usize - 1]);
        change.iter().flat_map(IsrChange::members).collect()
    }

    #[test]
    fn a_degraded_follower_joins_only_when_a_member_is_dead_or_worse() {
        for (second, proposed) in [
            (Some(Rank::Healthy), vec![]),
            (Some(Rank::Slow), vec![]),
            (Some(Rank::Stuck), vec![1, 2, 3]),
            (None, vec![1, 2, 3]),
        ] {
            let mut leads = leadership(&[1, 2]);
            leads.reported(3, 300, 10);
            assert_eq!(beside_slow(&mut leads, second, i64::MIN), proposed);
        }
    }

    #[test]
    fn a_degraded_follower_replaces_a_lagging_member_as_soon_as_it_has_caught_up() {
        let (mut leads, healthy) = (leadership(&[1, 2]), Some(Rank::Healthy));
        leads.reported(2, 200, 11);
        assert!(beside_slow(&mut leads, healthy, 12).is_empty());
        leads.reported(3, 300, 12);
        assert_eq!(beside_slow(&mut leads.clone(), healthy, i64::MIN), [1, 3]);
        leads.reported(2, 200, 12);
        assert!(beside_slow(&mut leads, healthy, i64::MIN).is_empty());
    }

    #[test]
    fn a_report_in_the_name_of_the_leader_is_ignored() {
        let mut leads = leadership(&[1, 2]);
        let before = leads.clone();
        leads.reported(1, 999, 12);
        assert_eq!(leads, before);
    }

    #[test]
    fn reports_with_any_values_keep_the_invariants() {
        let offsets = [i64::MAX, 12, 10, 9, 0, -1, i64::MIN];
        let mut leads = leadership(&[1, 2]);
        leads.flushed(12);
        for node in [NodeId::MIN, -1, 1, 2, 3, 4] {
            for offset in offsets {
                leads.reported(node, offset, offset);
                leads.deleted(node, offset);
                if let Some(change) = leads.propose(offset, 2, |_, _| true) {
                    leads.refused(&change);
                }
            }
        }
        assert_eq!(leads.high_watermark(), 12, "the leader has no more");
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "isr: {2, 3}")]
    fn a_leader_outside_the_isr_breaks_an_invariant() {
        leadership(&[2, 3]);
    }
}
