//! The members and voters of the metadata quorum, and their progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::Precondition;
use openraft::{BasicNode, ChangeMembers, Instant};

use crate::controller::Controller;
use crate::log::offset;
use crate::stop;
use crate::types::VoterId;

impl Controller {
    /// All members, with the peer addresses that the membership records for them.
    pub fn members(&self) -> Vec<(VoterId, String)> {
        let metrics = self.raft().metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let nodes = membership.membership().nodes();
        nodes.map(|(id, node)| (*id, node.addr.clone())).collect()
    }

    /// The voters. During a change of the voters these are still the old ones, because the change needs their majority. For
    /// example, a single voter must not be stopped before three new voters have replaced it.
    pub fn voters(&self) -> BTreeSet<VoterId> {
        let metrics = self.raft().metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let earliest = membership.get_joint_config().first();
        earliest.cloned().unwrap_or_default()
    }

    /// On the leader: the time since the last answer of each other member.
    pub fn answered(&self) -> BTreeMap<VoterId, Duration> {
        let metrics = self.raft().metrics();
        let heartbeats = metrics.borrow_watched().heartbeat.clone();
        let answered = heartbeats.into_iter().flatten();
        let mut elapsed = BTreeMap::new();
        elapsed.extend(answered.filter_map(|(id, at)| Some((id, at?.elapsed()))));
        elapsed
    }

    /// On the leader: the end of each member's log.
    pub fn ends(&self) -> BTreeMap<VoterId, i64> {
        let metrics = self.raft().metrics();
        let replication = metrics.borrow_watched().replication.clone();
        let followers = replication.into_iter().flatten();
        let mut ends = BTreeMap::new();
        ends.extend(followers.filter_map(|(id, has)| Some((id, offset(has?.index + 1)))));
        ends.insert(self.voter(), self.end_offset());
        ends
    }

    /// On the leader: the members that have nearly all entries, including the leader.
    pub fn up_to_date(&self) -> BTreeSet<VoterId> {
        /// Number of entries that an up-to-date member may lack.
        const MAX_LAG: u64 = 100;
        let metrics = self.raft().metrics();
        let (replication, last) = {
            let metrics = metrics.borrow_watched();
            let last = metrics.last_log_index.unwrap_or(0);
            (metrics.replication.clone(), last)
        };
        let followers = replication.into_iter().flatten();
        let near = followers.filter(|(_, has)| has.is_some_and(|has| has.index + MAX_LAG >= last));
        near.map(|(id, _)| id).chain([self.voter()]).collect()
    }

    /// Adds a node as a learner, without a vote.
    ///
    /// # Errors
    /// The reason, as a text for people.
    pub async fn add_member(&self, id: VoterId, address: &str) -> Result<(), String> {
        let added = self.raft().add_learner(id, BasicNode::new(address), false);
        tokio::select! {
            biased;
            () = self.until_resigned() => Err("this controller has resigned".to_owned()),
            added = stop::done(self.raft(), added) => added,
        }
    }

    /// Records the current peer addresses of members, where `current` knows them. Returns the members whose address changed.
    ///
    /// # Errors
    /// The reason, as a text for people.
    pub async fn record_addresses(
        &self,
        current: impl Fn(VoterId) -> Option<String>,
    ) -> Result<Vec<VoterId>, String> {
        let observed = {
            let metrics = self.raft().metrics();
            metrics.borrow_watched().membership_config.clone()
        };
        let nodes = observed.membership().nodes();
        let mut moved = BTreeMap::new();
        moved.extend(nodes.filter_map(|(id, node)| {
            let address = current(*id).filter(|address| *address != node.addr)?;
            Some((*id, BasicNode::new(address)))
        }));
        if moved.is_empty() {
            return Ok(Vec::new());
        }
        let members = moved.keys().copied().collect();
        // Without this condition, the change could add a member again that is removed at the same time.
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: *observed.log_id(),
        };
        let change = ChangeMembers::SetNodes(moved);
        let changed = self.raft().change_membership_if(change, true, [unchanged]);
        stop::done(self.raft(), changed).await.map(|()| members)
    }

    /// Removes a member, voter or learner.
    ///
    /// # Errors
    /// The reason, as a text for people.
    pub async fn remove_member(&self, id: VoterId) -> Result<(), String> {
        let gone = BTreeSet::from([id]);
        let changes = [
            ChangeMembers::RemoveVoters(gone.clone()),
            ChangeMembers::RemoveNodes(gone),
        ];
        for change in changes {
            let is_voter = self.raft().voter_ids().any(|voter| voter == id);
            if matches!(change, ChangeMembers::RemoveVoters(_)) && !is_voter {
                continue;
            }
            let changed = self.raft().change_membership(change, true);
            stop::done(self.raft(), changed).await?;
        }
        Ok(())
    }

    /// Makes exactly these members voters.
    ///
    /// # Errors
    /// The reason, as a text for people.
    pub async fn change_voters(&self, voters: BTreeSet<VoterId>) -> Result<(), String> {
        let changed = self.raft().change_membership(voters, true);
        stop::done(self.raft(), changed).await
    }
}
