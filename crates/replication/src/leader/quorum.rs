//! The leader's part in [commits by quorum](crate::quorum).
//!
//! A change that makes the ISR or the next election depend on fewer replicas passes three stages:
//! 1. Its replicas catch up with the high watermark at which the change was planned. A paused replica therefore delays no commit.
//! 2. Each commit also needs these replicas, so they reach the current high watermark even under load.
//! 3. The leader proposes the change. Commits need its replicas until the controller has decided.

use std::collections::BTreeSet;

use super::pacing::Pacing;
use super::{IsrChange, Leadership};
use crate::quorum::{CommitRule, Requests, majority, min_members};
use crate::{NodeId, Rank};

/// The state of a leader whose rule is not [`CommitRule::All`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct QuorumState {
    rule: CommitRule,
    min_insync: usize,
    requests: Requests,
    transition: Option<Transition>,
    pacing: Pacing,
}

/// A change that the leader is preparing, or has proposed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Transition {
    target: Target,
    /// The offset that the target's replicas must reach in the first stage. `None` in the later stages.
    goal: Option<i64>,
}

/// The next ISR and leader. The current ones end [`CommitRule::Switching`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Target {
    isr: BTreeSet<NodeId>,
    successor: Option<NodeId>,
}

/// The greatest offset that at least `count` of the members have reached.
fn reached_by(
    count: usize,
    members: impl Iterator<Item = NodeId> + Clone,
    end: impl Fn(NodeId) -> i64 + Clone,
) -> i64 {
    let ends = members.map(end);
    let is_reached = |offset: &i64| ends.clone().filter(|it| it >= offset).count() >= count;
    ends.clone().filter(is_reached).max().unwrap_or(i64::MIN)
}

#[doc(hidden)]
impl Leadership {
    /// Sets the commit rule of this epoch, and the controller's requests. They must come from the same metadata as the last state.
    pub fn configure(&mut self, rule: CommitRule, min_insync: usize, requests: Requests) {
        self.change(|leads| {
            let before = leads.quorum.take().map(|it| (it.transition, it.pacing));
            let (transition, pacing) = before.unwrap_or_default();
            leads.quorum = (rule != CommitRule::All).then(|| {
                Box::new(QuorumState {
                    rule,
                    min_insync,
                    requests,
                    transition,
                    pacing,
                })
            });
            if leads.quorum.is_none() {
                // After a lost response, the leader may have proposed the end of the switch again.
                let isr = &leads.state.isr;
                let is_unchanged = |it: &mut IsrChange| it.members().eq(isr.iter().copied());
                leads.proposed.take_if(is_unchanged);
            }
        });
    }

    /// The next leader in the pending proposal.
    pub fn proposed_successor(&self) -> Option<NodeId> {
        self.proposed.as_ref()?;
        self.transition()?.target.successor
    }

    /// Whether a planned change may wait for the leader's own flush. No report of a follower needs to come after that flush.
    pub fn awaits_own_flush(&self) -> bool {
        self.transition().is_some()
            && self.proposed.is_none()
            && self.durable_end < self.committed_bound()
    }

    /// The ISR members whose disks lack committed records, each with the number of these records. The leader can be one of them.
    pub fn trailing_members(&self) -> Vec<(NodeId, i64)> {
        if self.quorum.is_none() {
            return Vec::new();
        }
        // A member without a report lacks at least the records of this epoch.
        let lag = |node| self.high_watermark - self.on_disk(node).max(self.epoch_start);
        let lags = self.state.isr.iter().map(|node| (*node, lag(*node)));
        lags.filter(|(_, records)| *records > 0).collect()
    }

    /// Begins to pace the members that lack committed records before `due`, which were appended a while ago. Returns whether there
    /// are any. [`Self::check_pace`] must then be called regularly.
    pub fn pace_late_members(&mut self, due: i64) -> bool {
        let late = self.state.isr.iter().filter_map(|node| {
            let end = self.paced_end(*node)?;
            (end < due && due <= self.high_watermark).then_some((*node, end))
        });
        let late: Vec<_> = late.collect();
        if let Some(state) = &mut self.quorum {
            for (node, end) in &late {
                state.pacing.add(*node, *end, due, self.high_watermark);
            }
        }
        !late.is_empty()
    }

    /// Adjusts the limit of commits to the progress of the late members. Returns whether any member is still late.
    pub fn check_pace(&mut self) -> bool {
        let Some(mut pacing) = self.quorum.as_ref().map(|it| it.pacing.clone()) else {
            return false;
        };
        pacing.check(self.high_watermark, |node| self.paced_end(node));
        let is_pacing = !pacing.is_empty();
        self.change(|leads| {
            if let Some(state) = &mut leads.quorum {
                state.pacing = pacing;
            }
        });
        is_pacing
    }

    /// Whether no ISR member can have records below the high watermark that differ from the leader's.
    ///
    /// If a deletion emptied the other logs, an election could not tell that such a member's log is outdated.
    pub fn may_delete_records(&self) -> bool {
        let rule = self.quorum.as_ref().map_or(CommitRule::All, |it| it.rule);
        let has_reported = |it: &NodeId| *it == self.node || self.followers.contains_key(it);
        !rule.needs_votes(&self.state) || self.state.isr.iter().all(has_reported)
    }
}

impl Leadership {
    fn transition(&self) -> Option<&Transition> {
        self.quorum.as_ref()?.transition.as_ref()
    }

    /// The reported end of a follower that is meant to stay in the ISR of a quorum.
    fn paced_end(&self, node: NodeId) -> Option<i64> {
        let state = self.quorum.as_ref()?;
        let stays = self.state.isr.contains(&node) && !state.requests.evicted.contains(&node);
        stays.then_some(self.followers.get(&node)?.durable_end)
    }

    /// Ends the preparation of a change, and the wait for its proposal.
    pub(super) fn drop_proposal(&mut self) {
        self.proposed = None;
        if let Some(state) = &mut self.quorum {
            state.transition = None;
        }
    }

    pub(super) fn commits_by_quorum(&self) -> bool {
        let state = self.quorum.as_ref();
        state.is_some_and(|it| it.rule == CommitRule::Quorum)
    }

    /// The offset that a quorum has committed. `None` if the commit needs all members.
    pub(super) fn committed_by_quorum(&self) -> Option<i64> {
        let state = self.quorum.as_ref();
        let state = state.filter(|it| it.rule == CommitRule::Quorum)?;
        let min_isr_size = self.state.min_isr_size(state.min_insync);
        let quorum = |members: usize| majority(members).max(min_isr_size).min(members);
        let on_disk = |node| self.on_disk(node);
        let of_isr =
            |isr: &BTreeSet<NodeId>| reached_by(quorum(isr.len()), isr.iter().copied(), on_disk);
        let mut end = of_isr(&self.state.isr);
        if let Some(proposed) = &self.proposed {
            let members = proposed.isr.iter().map(|(node, _)| *node);
            end = end.min(reached_by(quorum(proposed.isr.len()), members, on_disk));
        }
        if let Some(Transition { target, goal: None }) = &state.transition {
            end = end.min(of_isr(&target.isr));
            end = end.min(target.successor.map_or(end, on_disk));
        }
        end = end.min(state.pacing.limit(|node| self.paced_end(node)));
        // A member with a later epoch and without these records could still win an election.
        (end > self.epoch_start).then_some(end)
    }

    /// As [`Self::propose_ranked`], while members may lack committed records. Followers join and leave in separate proposals.
    pub(super) fn propose_by_quorum(
        &mut self,
        overdue: i64,
        can_join: &dyn Fn(NodeId, i64) -> bool,
        rank: &dyn Fn(NodeId) -> Option<Rank>,
    ) -> Option<IsrChange> {
        let state = self.quorum.as_ref()?;
        let is_stable = state.rule == CommitRule::Quorum
            && state.requests.is_empty()
            && state.transition.is_none();
        if is_stable && overdue == i64::MIN && self.state.isr.len() == self.state.replicas.len() {
            return None;
        }
        let mut leaving = self.lagging(overdue);
        // A removal can take several reports, so the offset is kept until no member lacks it.
        let unresolved_overdue = if leaving.is_empty() {
            i64::MIN
        } else {
            overdue
        };
        let evicted = state.requests.evicted.intersection(&self.state.isr);
        let evicted: Vec<NodeId> = evicted
            .copied()
            .filter(|it| *it != self.node && !leaving.contains(it))
            .collect();
        leaving.extend(evicted);
        let min_isr_size = self.state.min_isr_size(state.min_insync);
        let joining = self.admitted(self.caught_up(can_join), &leaving, min_isr_size, rank);
        self.unresolved_overdue = unresolved_overdue;
        if is_stable && joining.is_empty() && leaving.is_empty() {
            return None;
        }

        // A report from before a restart proves nothing, because the log may have lost records.
        let is_current = |node: &NodeId| {
            let report = self.followers.get(node);
            *node == self.node || report.is_some_and(|it| can_join(*node, it.registered))
        };
        let mut current = BTreeSet::new();
        current.extend(self.state.replicas.iter().copied().filter(is_current));
        let isr = if joining.is_empty() {
            let target = self.target(leaving, &current);
            self.prepare(target, &current)?
        } else {
            // The transition must end in the same change that adds the proposal. Otherwise the high watermark could pass the
            // joining followers.
            self.drop_proposal();
            let mut isr = self.state.isr.clone();
            isr.extend(joining);
            isr
        };
        Some(self.begin(&isr, |node| current.contains(&node)))
    }

    /// The change that is due, apart from joining followers.
    fn target(&self, mut leaving: Vec<NodeId>, current: &BTreeSet<NodeId>) -> Option<Target> {
        let state = self.quorum.as_ref()?;
        let (mut isr, requests) = (self.state.isr.clone(), &state.requests);
        // The order must not depend on offsets, or each report could change the target.
        leaving.sort_by_key(|it| (current.contains(it), requests.evicted.contains(it)));
        let spare = isr
            .len()
            .saturating_sub(min_members(&self.state, state.min_insync));
        leaving.truncate(spare);
        isr.retain(|node| !leaving.contains(node));
        let is_eligible = |it: &NodeId| *it != self.node && isr.contains(it) && leaving.is_empty();
        let mut successor = requests.successor.filter(is_eligible);
        if requests.evicted.contains(&self.node) {
            // The controller requests no successor while no member can lead, and does not plan again when one returns.
            let replicas = self.state.replicas.iter().copied();
            let staying = replicas.filter(|it| is_eligible(it) && !requests.evicted.contains(it));
            let mut candidates = successor.into_iter().chain(staying);
            successor = candidates.find(|it| current.contains(it));
        }
        let is_due = !leaving.is_empty() || successor.is_some();
        (is_due || state.rule == CommitRule::Switching).then_some(Target { isr, successor })
    }

    /// Advances the transition to `target`. Returns the next ISR when the change is safe to propose.
    fn prepare(
        &mut self,
        target: Option<Target>,
        current: &BTreeSet<NodeId>,
    ) -> Option<BTreeSet<NodeId>> {
        let Some(target) = target else {
            if self.transition().is_some() {
                self.change(Self::drop_proposal);
            }
            return None;
        };
        let end = |node: NodeId| {
            if current.contains(&node) {
                self.on_disk(node)
            } else {
                i64::MIN
            }
        };
        let ends_switch = target.isr == self.state.isr && target.successor.is_none();
        let count = if ends_switch {
            target.isr.len()
        } else {
            majority(target.isr.len())
        };
        let reached = reached_by(count, target.isr.iter().copied(), end);
        let reached = reached.min(target.successor.map_or(reached, end));
        let earlier = self.transition().filter(|it| it.target == target);
        let goal = earlier.map_or(Some(self.committed_bound()), |it| it.goal);
        // A replica that has stopped must not hold back commits.
        let goal = goal.or((reached == i64::MIN).then(|| self.committed_bound()));
        let transition = Transition {
            goal: goal.filter(|goal| reached < *goal),
            target,
        };
        let isr = transition.target.isr.clone();
        let is_binding = transition.goal.is_none();
        self.change(|leads| {
            if let Some(state) = &mut leads.quorum {
                state.transition = Some(transition);
            }
        });
        (is_binding && reached >= self.committed_bound()).then_some(isr)
    }

    /// No record at or after this offset is committed, in this epoch or an earlier one.
    fn committed_bound(&self) -> i64 {
        self.high_watermark.max(self.epoch_start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PartitionState;

    /// Node 1 leads from offset 10 on, and has flushed 100 records.
    fn leadership(members: NodeId, rule: CommitRule, requests: Requests) -> Leadership {
        let state = PartitionState::new((1..=members).collect());
        let mut leads = Leadership::new(1, 0, state, 10, 6);
        leads.configure(rule, 2, requests);
        leads.flushed(100);
        leads
    }

    fn proposal(leads: &mut Leadership) -> Option<Vec<NodeId>> {
        let change = leads.propose(i64::MIN, 2, |_, _| true)?;
        Some(change.members().collect())
    }

    #[test]
    fn a_majority_commits_only_beyond_the_start_of_the_epoch() {
        let mut leads = leadership(3, CommitRule::Quorum, Requests::default());
        leads.reported(2, 0, 10);
        assert_eq!(leads.high_watermark(), 6);
        assert!(!leads.may_delete_records());
        let mut all = leads.clone();
        all.reported(3, 0, 10);
        assert_eq!(all.high_watermark(), 10);
        assert!(all.may_delete_records());
        leads.reported(2, 0, 11);
        assert_eq!(leads.high_watermark(), 11);
        assert_eq!(leads.trailing_members(), [(3, 1)]);
    }

    #[test]
    fn the_leader_need_not_be_in_the_quorum_and_the_minimum_can_enlarge_it() {
        for (min_insync, committed) in [(1, 200), (3, 200), (4, 100)] {
            let mut leads = leadership(5, CommitRule::Quorum, Requests::default());
            leads.configure(CommitRule::Quorum, min_insync, Requests::default());
            (2..=4).for_each(|node| leads.reported(node, 0, 200));
            assert_eq!(leads.high_watermark(), committed);
        }
    }

    #[test]
    fn a_successor_delays_commits_only_after_it_has_made_progress() {
        let requests = Requests {
            successor: Some(3),
            ..Requests::default()
        };
        let mut leads = leadership(3, CommitRule::Quorum, requests);
        leads.reported(2, 0, 20);
        leads.reported(3, 0, 15);
        assert_eq!(proposal(&mut leads), None);
        leads.reported(2, 0, 30);
        leads.reported(3, 0, 20);
        assert_eq!((proposal(&mut leads), leads.high_watermark()), (None, 30));
        leads.reported(2, 0, 40);
        assert_eq!(leads.high_watermark(), 30);
        leads.reported(3, 0, 35);
        assert_eq!(proposal(&mut leads), Some(vec![1, 2, 3]));
        assert_eq!(leads.proposed_successor(), Some(3));
        leads.reported(2, 0, 50);
        assert_eq!(leads.high_watermark(), 35);
    }

    #[test]
    fn a_member_leaves_when_a_majority_of_the_rest_has_all_committed_records() {
        let requests = Requests {
            evicted: [2].into(),
            ..Requests::default()
        };
        let mut leads = leadership(3, CommitRule::Quorum, requests);
        leads.reported(2, 0, 20);
        leads.reported(3, 0, 15);
        assert_eq!(proposal(&mut leads), None);
        leads.reported(3, 0, 20);
        assert_eq!(leads.propose(i64::MIN, 2, |_, _| false), None);
        assert_eq!(proposal(&mut leads), Some(vec![1, 3]));
    }

    #[test]
    fn a_change_that_waits_for_the_flush_of_the_leader_says_so() {
        let mut leads = Leadership::new(1, 0, PartitionState::new(vec![1, 2, 3]), 10, 6);
        let requests = Requests {
            evicted: [3].into(),
            ..Requests::default()
        };
        leads.configure(CommitRule::Quorum, 2, requests);
        leads.flushed(9);
        leads.reported(2, 0, 10);
        assert_eq!(
            (proposal(&mut leads), leads.awaits_own_flush()),
            (None, true)
        );
        leads.flushed(10);
        assert!(!leads.awaits_own_flush());
        assert_eq!(proposal(&mut leads), Some(vec![1, 2]));
    }

    #[test]
    fn a_switch_ends_when_all_members_have_all_committed_records() {
        let mut leads = leadership(3, CommitRule::Switching, Requests::default());
        leads.reported(2, 0, 20);
        assert_eq!((proposal(&mut leads), leads.high_watermark()), (None, 6));
        leads.reported(3, 0, 10);
        assert_eq!(proposal(&mut leads), Some(vec![1, 2, 3]));
    }
}
