//! The state of a partition in the metadata, and its changes by the controller.
//!
//! Every change gives the partition a new epoch. A change that was planned from an older epoch is dropped, because the state may
//! be different now.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{IsrChange, NodeId};

/// The state of a partition in the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PartitionState {
    /// All replicas, in the order of preference as leader.
    pub replicas: Vec<NodeId>,
    /// The members of `replicas` that a reassignment adds. They copy the partition, and need not be in sync yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub adding: Vec<NodeId>,
    /// The members of `replicas` that are removed when all of `adding` are in sync.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removing: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: BTreeSet<NodeId>,
    /// The leader; `None` if no replica can lead. Written as -1 then.
    #[serde(with = "written_leader")]
    pub leader: Option<NodeId>,
    /// Rises with each new leader, and when a leader restarts.
    pub leader_epoch: i32,
    /// Rises with each change.
    #[serde(default)]
    pub partition_epoch: i32,
    /// The only replica copies the records from object storage. The partition has no leader and no ISR until it has all.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restoring: bool,
}

mod written_leader {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::NodeId;

    pub(super) fn serialize<S: Serializer>(
        leader: &Option<NodeId>,
        out: S,
    ) -> Result<S::Ok, S::Error> {
        leader.unwrap_or(-1).serialize(out)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        written: D,
    ) -> Result<Option<NodeId>, D::Error> {
        NodeId::deserialize(written).map(|node| (node >= 0).then_some(node))
    }
}

/// The reason why the controller refuses an ISR change that a leader proposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IsrRefusal {
    /// The proposer is no longer the leader, or proposes in an older epoch.
    #[error("the proposal is from an old leader epoch")]
    FencedLeaderEpoch,
    /// The partition has changed since.
    #[error("the partition has changed since the proposal")]
    InvalidUpdateVersion,
    /// A replica that is to join has registered again since the proposal: it may have lost data.
    #[error("a replica that was to join the ISR has restarted since the proposal")]
    IneligibleReplica,
}

impl PartitionState {
    /// A new partition. All replicas are empty and in sync, and the first one leads.
    pub fn new(replicas: Vec<NodeId>) -> Self {
        Self {
            isr: replicas.iter().copied().collect(),
            leader: replicas.first().copied(),
            replicas,
            adding: Vec::new(),
            removing: Vec::new(),
            leader_epoch: 0,
            partition_epoch: 0,
            is_restoring: false,
        }
    }

    /// A partition that waits for a node to restore it. `leader_epoch` is above all epochs of its records.
    pub fn restoring(leader_epoch: i32) -> Self {
        Self {
            leader_epoch,
            is_restoring: true,
            ..Self::new(Vec::new())
        }
    }

    /// Gives the restore to a node. The new leader epoch ends the work of an earlier one.
    pub fn restored_by(&self, node: NodeId) -> Self {
        Self {
            replicas: vec![node],
            ..self.next()
        }
        .led_by(None)
    }

    /// Ends the restore: its node leads, and `others` copy the partition from there.
    pub fn restored(&self, others: &[NodeId]) -> Self {
        let next = Self {
            replicas: [&self.replicas, others].concat(),
            adding: others.to_vec(),
            isr: self.replicas.iter().copied().collect(),
            is_restoring: false,
            ..self.next()
        };
        next.led_by(self.replicas.first().copied())
    }

    /// The same leader, in an epoch above this one.
    pub fn with_epoch_above(&self, epoch: i32) -> Self {
        match self.leader_epoch > epoch {
            true => self.clone(),
            false => Self {
                leader_epoch: epoch.saturating_add(1),
                ..self.next()
            },
        }
    }

    /// Whether a reassignment is changing the replicas of the partition.
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The replicas without those that are being added. They should be in sync.
    pub fn settled(&self) -> impl Iterator<Item = NodeId> {
        let settled = self.replicas.iter().copied();
        settled.filter(|node| !self.adding.contains(node))
    }

    /// The size below which no change may shrink the ISR, and the size that `acks=all` needs. Replicas that are being added do
    /// not count. Otherwise a partition that grows from one replica to three would refuse writes until the new ones have copied
    /// it.
    pub fn min_isr_size(&self, min_insync: usize) -> usize {
        min_insync.min(self.replicas.len() - self.adding.len())
    }

    /// Whether enough replicas are in sync and running for `acks=all`. A member of the ISR may be dead, if its removal would
    /// have made the ISR too small.
    pub fn has_enough_in_sync(&self, min_insync: usize, is_there: impl Fn(NodeId) -> bool) -> bool {
        let there = self.isr.iter().filter(|node| is_there(**node));
        there.count() >= self.min_isr_size(min_insync)
    }

    pub(crate) fn next(&self) -> Self {
        Self {
            partition_epoch: self.partition_epoch + 1,
            ..self.clone()
        }
    }

    /// The next state with another ISR. The old ISR stays if the new one is too small.
    fn with_isr(&self, isr: BTreeSet<NodeId>, min_insync: usize) -> Self {
        let is_enough = isr.len() >= self.min_isr_size(min_insync);
        Self {
            isr: if is_enough { isr } else { self.isr.clone() },
            ..self.next()
        }
    }

    pub(crate) fn led_by(self, leader: Option<NodeId>) -> Self {
        // A new epoch begins also without a new leader, so that the old leader cannot continue in its epoch.
        Self {
            leader,
            leader_epoch: self.leader_epoch + 1,
            ..self
        }
    }

    /// Elects the first in-sync replica that can lead. The current leader stays if it can.
    pub fn elect(&self, can_lead: impl Fn(NodeId) -> bool) -> Self {
        let in_sync = |node: &NodeId| self.isr.contains(node) && can_lead(*node);
        let stays = self.leader.filter(in_sync);
        let leader = stays.or_else(|| self.replicas.iter().copied().find(in_sync));
        if leader == self.leader {
            return self.clone();
        }
        self.next().led_by(leader)
    }

    /// Elects the first replica, if it is in sync and can lead.
    pub fn elect_preferred(&self, can_lead: impl Fn(NodeId) -> bool) -> Self {
        let preferred = self.replicas.first().copied();
        match preferred.filter(|node| self.isr.contains(node) && can_lead(*node)) {
            Some(node) if self.leader != Some(node) => self.next().led_by(Some(node)),
            _ => self.clone(),
        }
    }

    /// Elects any replica if no in-sync replica can lead. The new leader may lack acknowledged records, so this needs a setting
    /// or a command of an operator.
    pub fn elect_unclean(&self, can_lead: impl Fn(NodeId) -> bool) -> Self {
        let clean = self.elect(&can_lead);
        if clean.leader.is_some() || self.is_restoring {
            return clean;
        }
        let Some(leader) = self.replicas.iter().copied().find(|node| can_lead(*node)) else {
            return clean;
        };
        let mut next = self.next();
        next.isr = BTreeSet::from([leader]);
        next.led_by(Some(leader))
    }

    /// Starts to move the partition to the replicas in `target`. Cancels a running move if `target` has the old replicas.
    /// `None` if no in-sync replica would be left.
    pub fn reassign(
        &self,
        target: &[NodeId],
        min_insync: usize,
        can_lead: impl Fn(NodeId) -> bool,
    ) -> Option<Self> {
        let before = |node: &NodeId| self.replicas.contains(node) && !self.adding.contains(node);
        let mut next = self.next();
        next.adding = target
            .iter()
            .copied()
            .filter(|node| !before(node))
            .collect();
        let gone = self.replicas.iter().copied();
        next.removing = gone
            .filter(|node| before(node) && !target.contains(node))
            .collect();
        next.replicas = [target, &next.removing].concat();
        next.isr.retain(|node| next.replicas.contains(node));
        if next.isr.is_empty() {
            return None;
        }
        if next.isr.len() < next.min_isr_size(min_insync) {
            // Members that an earlier target has added hold committed records that too few other replicas have. They
            // still count as added, so that they never become part of the replication factor.
            let needed: Vec<_> = self.isr.difference(&next.isr).copied().collect();
            next.replicas.extend(&needed);
            next.adding.extend(&needed);
            next.removing.extend(&needed);
            next.isr.extend(needed);
        }
        if self
            .replicas
            .iter()
            .any(|node| !next.replicas.contains(node))
        {
            next = next.after_replicas_left(&can_lead);
        }
        Some(next.finish_reassignment(min_insync, can_lead))
    }

    /// Removes the old replicas if all new ones are in sync. Otherwise the state stays as it is.
    pub fn finish_reassignment(self, min_insync: usize, can_lead: impl Fn(NodeId) -> bool) -> Self {
        let is_ready = |node| self.isr.contains(node) || self.removing.contains(node);
        if !self.is_moving() || !self.adding.iter().all(is_ready) {
            return self;
        }
        let mut next = self.clone();
        next.replicas.retain(|node| !self.removing.contains(node));
        next.isr.retain(|node| !self.removing.contains(node));
        (next.adding, next.removing) = (Vec::new(), Vec::new());
        if next.isr.len() < next.min_isr_size(min_insync).max(1) {
            return self;
        }
        match self.removing.is_empty() {
            true => next,
            false => next.after_replicas_left(can_lead),
        }
    }

    /// The state after some replicas were removed. If the leader is among them, another one is elected. A new leader epoch
    /// begins in any case. Without it, a removed replica that returns with an empty log could count as in sync because of its
    /// old reports.
    fn after_replicas_left(self, can_lead: impl Fn(NodeId) -> bool) -> Self {
        let stays = self.leader.filter(|leader| self.replicas.contains(leader));
        let leader = stays.or_else(|| self.elect(can_lead).leader);
        self.led_by(leader)
    }

    /// Whether the partition does not need the log of this replica: another replica leads, and this one is not in sync.
    pub fn is_dispensable(&self, node: NodeId) -> bool {
        self.leader.is_some_and(|leader| leader != node) && !self.isr.contains(&node)
    }

    /// Removes a replica from the ISR because its log has lost records or is about to be deleted. The replica will copy the leader
    /// from the start. Its earlier reports no longer count. `None` if too few other replicas are in sync.
    pub fn reset_replica(
        &self,
        node: NodeId,
        min_insync: usize,
        can_lead: impl Fn(NodeId) -> bool,
    ) -> Option<Self> {
        let mut next = self.next();
        next.isr.remove(&node);
        let others = |other| other != node && can_lead(other);
        let is_enough = next.has_enough_in_sync(min_insync.max(1), others);
        let leader = next.elect(others).leader.filter(|leader| *leader != node);
        (is_enough && leader.is_some()).then(|| next.led_by(leader))
    }

    /// Removes a node that does not answer, or is about to stop, from the leadership. It also leaves the ISR, if that stays large
    /// enough.
    pub fn without(
        &self,
        node: NodeId,
        min_insync: usize,
        can_lead: impl Fn(NodeId) -> bool,
    ) -> Self {
        let mut isr = self.isr.clone();
        if !isr.remove(&node) {
            return self.clone();
        }
        let left = self.with_isr(isr, min_insync);
        let left = left.elect(|other| other != node && can_lead(other));
        if left.isr == self.isr && left.leader == self.leader {
            return self.clone();
        }
        Self {
            partition_epoch: self.partition_epoch + 1,
            ..left
        }
    }

    /// The state after a restarted node has registered. With `lost_data` its disk may lack confirmed records. Also returns
    /// whether acknowledged records may be lost. That is the case if no other replica was in sync, so that the node must lead
    /// with the records that it still has.
    pub fn registered(
        &self,
        node: NodeId,
        lost_data: bool,
        can_lead: impl Fn(NodeId) -> bool,
    ) -> (Self, bool) {
        if lost_data && self.isr.contains(&node) {
            let mut left = self.next();
            left.isr.remove(&node);
            if left.isr.is_empty() {
                left.isr.insert(node);
                return (left.led_by(Some(node)), true);
            }
            let others = |other| other != node && can_lead(other);
            let elected = if self.leader == Some(node) {
                let leader = left.elect(others).leader.filter(|leader| *leader != node);
                left.led_by(leader)
            } else {
                left
            };
            return (elected, false);
        }
        if self.leader == Some(node) {
            // Its followers may have records that it lost before a flush. In the old epoch, new records at the same offsets
            // could not be distinguished from those.
            return (self.next().led_by(Some(node)), false);
        }
        (self.clone(), false)
    }

    /// The state after the disk of a node has returned to an earlier state, for example from a backup. The disk may lack
    /// records that the node had confirmed. The node leaves the ISR if that has another member. If the node is the only
    /// replica, it leads with the records of the earlier state. If other replicas exist but are not in sync, the partition
    /// has no leader until an operator chooses one. Also returns whether acknowledged records may be lost.
    pub fn rolled_back(&self, node: NodeId, can_lead: impl Fn(NodeId) -> bool) -> (Self, bool) {
        let is_last_in_sync = self.isr.iter().eq([&node]);
        if is_last_in_sync && !self.settled().eq([node]) {
            return (self.emptied(node), true);
        }
        self.registered(node, true, can_lead)
    }

    /// The state after the only in-sync replica has lost its log. The partition has no leader until an operator accepts an
    /// unclean election. The empty replica moves to the end of `replicas`, so that the election prefers replicas that still
    /// have records.
    pub fn emptied(&self, node: NodeId) -> Self {
        let mut next = self.next();
        next.isr.clear();
        next.replicas.sort_by_key(|replica| *replica == node);
        next.led_by(None)
    }

    /// The state after the log of the replica that had all records has returned, while no replica is in sync. The replica leads
    /// if it is the only one. Otherwise an operator decides, and an unclean election prefers this replica.
    pub fn returned(&self, node: NodeId) -> Self {
        if self.settled().eq([node]) {
            return self.elect_unclean(|other| other == node);
        }
        let mut next = self.next();
        next.replicas.sort_by_key(|replica| *replica != node);
        next
    }

    /// Applies an ISR change that the leader proposes. `registration` returns the epoch of a node's last registration.
    ///
    /// # Errors
    /// [`IsrRefusal`]. The leader then plans a new proposal from newer metadata.
    pub fn change_isr(
        &self,
        proposer: NodeId,
        change: &IsrChange,
        min_insync: usize,
        registration: impl Fn(NodeId) -> i64,
    ) -> Result<Self, IsrRefusal> {
        if self.leader != Some(proposer) || self.leader_epoch != change.leader_epoch {
            return Err(IsrRefusal::FencedLeaderEpoch);
        }
        if self.partition_epoch != change.partition_epoch {
            return Err(IsrRefusal::InvalidUpdateVersion);
        }
        let joins = |(node, _): &&(NodeId, i64)| !self.isr.contains(node);
        let mut joining = change.isr.iter().filter(joins);
        if joining.any(|(node, registered)| registration(*node) != *registered) {
            return Err(IsrRefusal::IneligibleReplica);
        }
        let isr = change.members().collect();
        Ok(self.with_isr(isr, min_insync))
    }

    /// The state after the controller has decided on a proposal. `None` if the proposal is outdated. `registration` returns the
    /// epoch of a node's last registration, if the node can lead.
    ///
    /// No copy of the proposal can pass afterwards: each decision raises the partition epoch.
    pub fn after_proposal(
        &self,
        proposer: NodeId,
        change: &IsrChange,
        min_insync: usize,
        registration: impl Fn(NodeId) -> Option<i64>,
    ) -> Option<Self> {
        let can_lead = |node| registration(node).is_some();
        let epoch = |node| registration(node).unwrap_or(-1);
        let mut state = match self.change_isr(proposer, change, min_insync, epoch) {
            Ok(state) => state,
            // The replica may serve again, and a delayed copy of the proposal would then pass.
            Err(IsrRefusal::IneligibleReplica) => return Some(self.next()),
            Err(IsrRefusal::FencedLeaderEpoch | IsrRefusal::InvalidUpdateVersion) => return None,
        };
        // Members that are gone, but had to stay while the ISR was small, leave as soon as others have joined.
        for node in self.isr.iter().filter(|node| !can_lead(**node)) {
            state = state.without(*node, min_insync, can_lead);
        }
        Some(state.finish_reassignment(min_insync, can_lead))
    }
}

/// The role of a node for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReplicaRole {
    /// The node leads.
    Lead,
    /// The node copies this leader.
    Follow(NodeId),
    /// The partition has no leader, or the node may not lead yet. Clients get an error and retry.
    Wait,
}

impl ReplicaRole {
    /// The role of a node according to the metadata. `registered_in` is the leader epoch of the partition at the time when
    /// the node registered. The metadata must be at least as new as that.
    pub fn of(node: NodeId, state: &PartitionState, registered_in: Option<i32>) -> Self {
        match state.leader {
            Some(leader) if leader != node => Self::Follow(leader),
            Some(_) if registered_in.is_none_or(|epoch| epoch < state.leader_epoch) => Self::Lead,
            _ => Self::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(isr: &[NodeId], leader: Option<NodeId>) -> PartitionState {
        PartitionState {
            isr: isr.iter().copied().collect(),
            leader,
            leader_epoch: 7,
            partition_epoch: 20,
            ..PartitionState::new(vec![1, 2, 3])
        }
    }

    fn facts(state: &PartitionState) -> (Vec<NodeId>, Option<NodeId>, i32, i32) {
        let isr = state.isr.iter().copied().collect();
        (isr, state.leader, state.leader_epoch, state.partition_epoch)
    }

    #[test]
    fn the_next_in_sync_replica_leads_when_the_leader_is_gone() {
        let next = state(&[1, 2, 3], Some(1)).without(1, 2, |_| true);
        assert_eq!(facts(&next), (vec![2, 3], Some(2), 8, 21));
        let next = state(&[1, 2, 3], Some(1)).without(1, 2, |node| node == 3);
        assert_eq!(next.leader, Some(3));
        let next = state(&[1, 2, 3], Some(1)).without(3, 2, |_| true);
        assert_eq!(facts(&next), (vec![1, 2], Some(1), 7, 21), "a follower");
    }

    #[test]
    fn the_isr_keeps_its_minimum_size_and_a_spared_member_may_lead_again() {
        let next = state(&[1, 2], Some(1)).without(1, 2, |node| node == 2);
        assert_eq!(facts(&next), (vec![1, 2], Some(2), 8, 21));
        assert!(
            next.has_enough_in_sync(2, |_| true) && !next.has_enough_in_sync(2, |node| node == 2)
        );
        let no_leader = next.without(2, 2, |_| false);
        assert_eq!(facts(&no_leader), (vec![1, 2], None, 9, 22));
        let back = no_leader.elect(|node| node == 1);
        assert_eq!(facts(&back), (vec![1, 2], Some(1), 10, 23));
    }

    #[test]
    fn a_node_that_starts_again_gets_a_new_epoch_for_what_it_led() {
        let before = state(&[1, 2, 3], Some(1));
        let (next, is_lossy) = before.registered(1, false, |_| true);
        assert_eq!(
            (facts(&next), is_lossy),
            ((vec![1, 2, 3], Some(1), 8, 21), false)
        );
        assert_eq!(before.registered(2, false, |_| true), (before, false));
    }

    #[test]
    fn a_node_that_lost_data_leaves_the_isr_despite_its_minimum_size() {
        let (next, is_lossy) = state(&[1, 2], Some(1)).registered(1, true, |_| true);
        assert_eq!((facts(&next), is_lossy), ((vec![2], Some(2), 8, 21), false));
        let (next, is_lossy) = state(&[1], Some(1)).registered(1, true, |_| true);
        assert_eq!((facts(&next), is_lossy), ((vec![1], Some(1), 8, 21), true));
    }

    #[test]
    fn a_disk_that_returned_to_an_earlier_state_leads_only_what_has_no_other_replica() {
        let rolled_back = |state: &PartitionState, node| {
            let (next, is_lossy) = state.rolled_back(node, |_| true);
            (facts(&next), is_lossy)
        };
        let leader = rolled_back(&state(&[1, 2], Some(1)), 1);
        assert_eq!(leader, ((vec![2], Some(2), 8, 21), false));
        let behind = state(&[1, 2], Some(1));
        assert_eq!(behind.rolled_back(3, |_| true), (behind, false));
        // Replicas 2 and 3 may have more records than the backup.
        let last = state(&[1], Some(1));
        assert_eq!(rolled_back(&last, 1), ((vec![], None, 8, 21), true));
        let chosen = last.rolled_back(1, |_| true).0.elect_unclean(|_| true);
        assert_eq!(chosen.leader, Some(2));
        let alone = PartitionState::new(vec![1]);
        assert_eq!(rolled_back(&alone, 1), ((vec![1], Some(1), 1, 1), true));
        // Replicas that are being added never had all records.
        let grows = alone.reassign(&[1, 2, 3], 2, |_| true).unwrap();
        assert_eq!(rolled_back(&grows, 1), ((vec![1], Some(1), 1, 2), true));
    }

    #[test]
    fn a_proposal_holds_for_the_state_that_it_was_made_from() {
        let before = state(&[1, 2], Some(1));
        let change = |leader_epoch, partition_epoch| IsrChange {
            leader_epoch,
            partition_epoch,
            isr: vec![(1, 40), (2, 41), (3, 42)],
        };
        let registration = |node| i64::from(node) + 39;
        let decide = |node, change: IsrChange| before.change_isr(node, &change, 2, registration);
        assert_eq!(
            facts(&decide(1, change(7, 20)).unwrap()),
            (vec![1, 2, 3], Some(1), 7, 21)
        );
        assert_eq!(decide(2, change(7, 20)), Err(IsrRefusal::FencedLeaderEpoch));
        assert_eq!(decide(1, change(6, 20)), Err(IsrRefusal::FencedLeaderEpoch));
        assert_eq!(
            decide(1, change(7, 19)),
            Err(IsrRefusal::InvalidUpdateVersion)
        );
        let refused =
            before.change_isr(1, &change(7, 20), 2, |node| if node == 3 { 99 } else { 0 });
        assert_eq!(refused, Err(IsrRefusal::IneligibleReplica));
    }

    #[test]
    fn a_partition_grows_when_the_new_replicas_are_in_sync() {
        let alone = PartitionState::new(vec![1]);
        let grows = alone.reassign(&[1, 2, 3], 2, |_| true).unwrap();
        assert_eq!((&grows.adding[..], grows.min_isr_size(2)), (&[2, 3][..], 1));
        let join = |state: &PartitionState, isr: &[NodeId]| {
            let change = IsrChange {
                leader_epoch: state.leader_epoch,
                partition_epoch: state.partition_epoch,
                isr: isr.iter().map(|node| (*node, 0)).collect(),
            };
            let joined = state.change_isr(1, &change, 2, |_| 0).unwrap();
            joined.finish_reassignment(2, |_| true)
        };
        let half = join(&grows, &[1, 2]);
        assert_eq!((&half.adding[..], half.min_isr_size(2)), (&[2, 3][..], 1));
        let whole = join(&half, &[1, 2, 3]);
        assert_eq!((whole.adding.len(), whole.min_isr_size(2)), (0, 2));
        assert_eq!(facts(&whole), (vec![1, 2, 3], Some(1), 0, 3));
    }

    #[test]
    fn a_partition_moves_with_its_leader_and_the_move_can_be_cancelled() {
        let before = state(&[1, 2], Some(1));
        let moves = before.reassign(&[4, 2], 2, |_| true).unwrap();
        assert_eq!(
            (&moves.replicas[..], &moves.adding[..], &moves.removing[..]),
            (&[4, 2, 1, 3][..], &[4][..], &[1, 3][..])
        );
        let mut joined = moves.clone();
        joined.isr.insert(4);
        let moved = joined.finish_reassignment(2, |_| true);
        assert_eq!(facts(&moved), (vec![2, 4], Some(4), 8, 21));
        let stays = moves.reassign(&[1, 2, 3], 2, |_| true).unwrap();
        assert_eq!(
            facts(&stays),
            (vec![1, 2], Some(1), 8, 22),
            "4 may come back with nothing"
        );
        assert!(stays.adding.is_empty() && stays.removing.is_empty());
        assert_eq!(
            state(&[3], Some(3))
                .reassign(&[1], 1, |_| true)
                .unwrap()
                .isr
                .len(),
            1
        );
        let mut only_new = moves;
        only_new.isr = BTreeSet::from([4]);
        assert_eq!(only_new.reassign(&[1, 2, 3], 2, |_| true), None);
    }

    #[test]
    fn a_cancelled_move_keeps_its_in_sync_replicas_until_enough_others_have_caught_up() {
        let mut moving = state(&[1], Some(1))
            .reassign(&[1, 4, 5], 2, |_| true)
            .unwrap();
        moving.isr.insert(4);
        let mut cancelled = moving.reassign(&[1, 2, 3], 2, |_| true).unwrap();
        assert_eq!(cancelled.isr, [1, 4].into());
        assert_eq!(
            (&cancelled.replicas[..], &cancelled.removing[..]),
            (&[1, 2, 3, 4][..], &[4][..])
        );
        assert!(cancelled.settled().eq([1, 2, 3]));
        let again = cancelled.reassign(&[1, 2, 3], 2, |_| true).unwrap();
        assert_eq!(again, cancelled.next());
        cancelled.isr = [1, 2].into();
        let finished = cancelled.finish_reassignment(2, |_| true);
        assert_eq!(
            (finished.replicas, finished.isr),
            (vec![1, 2, 3], [1, 2].into())
        );
    }

    #[test]
    fn a_replica_is_reset_while_enough_others_are_in_sync() {
        let whole = state(&[1, 2, 3], Some(1));
        let follower = whole.reset_replica(3, 2, |_| true).unwrap();
        assert_eq!(facts(&follower), (vec![1, 2], Some(1), 8, 21));
        let leader = whole.reset_replica(1, 2, |node| node != 2).map(|_| ());
        assert_eq!(leader, None, "3 alone is too few");
        let leader = whole.reset_replica(1, 2, |_| true).unwrap();
        assert_eq!(facts(&leader), (vec![2, 3], Some(2), 8, 21));
        assert_eq!(follower.reset_replica(2, 2, |_| true), None);
        let behind = follower.reset_replica(3, 2, |_| true).unwrap();
        assert_eq!(facts(&behind), (vec![1, 2], Some(1), 9, 22));
    }

    #[test]
    fn only_an_unclean_election_chooses_a_leader_that_lacks_records() {
        let dead = state(&[1], None);
        assert_eq!(dead.elect(|node| node != 1), dead);
        let unclean = dead.elect_unclean(|node| node != 1);
        assert_eq!(facts(&unclean), (vec![2], Some(2), 8, 21));
        assert_eq!(dead.elect_unclean(|node| node == 1).isr.len(), 1);
        let led = state(&[2, 3], Some(3));
        assert_eq!(led.elect_preferred(|_| true), led, "1 is not in sync");
        assert_eq!(
            state(&[1, 3], Some(3)).elect_preferred(|_| true).leader,
            Some(1)
        );
    }

    #[test]
    fn a_broker_leads_only_in_epochs_that_began_after_it_registered() {
        let led = state(&[1, 2], Some(1));
        assert_eq!(ReplicaRole::of(1, &led, Some(7)), ReplicaRole::Wait);
        assert_eq!(ReplicaRole::of(1, &led, Some(6)), ReplicaRole::Lead);
        assert_eq!(ReplicaRole::of(2, &led, Some(7)), ReplicaRole::Follow(1));
        assert_eq!(
            ReplicaRole::of(2, &state(&[1], None), None),
            ReplicaRole::Wait
        );
    }
}
