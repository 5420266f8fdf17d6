//! The progress of the members of the metadata quorum. Only the controller knows it; other nodes ask the controller.

use std::collections::BTreeSet;

use dlog_controller::VoterId;

use super::Cluster;
use super::bootstrap::named;
use super::message::quorum::{Member, Quorum};
use super::message::{PeerAnswer, PeerRequest};

impl Cluster {
    /// The quorum as the controller sees it; `None` when there is no controller at the moment.
    pub async fn quorum(&self) -> Option<Quorum> {
        if self.controller.leads() {
            return Some(self.own_quorum());
        }
        let own = self.not_controller(Some(self.controller.leader()?));
        match self.ask_controller(&PeerRequest::Quorum, own).await {
            PeerAnswer::Quorum(quorum) => Some(quorum),
            _ => None,
        }
    }

    /// The numbers of the nodes that vote, for a message.
    pub fn voter_nodes(&self) -> String {
        let voters = self.controller.voters();
        let nodes: Vec<_> = voters.iter().map(|voter| voter.node.to_string()).collect();
        nodes.join(",")
    }

    /// The nodes that vote, with the addresses at which they answer.
    pub fn voter_addresses(&self) -> Vec<(VoterId, String)> {
        let voters = self.controller.voters().into_iter();
        let place = |voter| Some((voter, self.peer_address(voter)?));
        voters.filter_map(place).collect()
    }

    /// Members with their recorded addresses, for a message.
    pub fn named(&self, members: &BTreeSet<VoterId>) -> String {
        let address = |member| self.recorded_address(member).unwrap_or_default();
        let names = members
            .iter()
            .map(|member| named(member.node, &address(*member)));
        names.collect::<Vec<_>>().join(", ")
    }

    /// The quorum as this node sees it, which must be the controller.
    pub fn own_quorum(&self) -> Quorum {
        let controller = &self.controller;
        let own = controller.voter();
        let (voters, answered) = (controller.voters(), controller.answered());
        let ends = controller.ends();
        let members = controller.members().into_iter().map(|(id, _)| {
            let since = answered.get(&id).map(|since| since.as_millis());
            let since = since.map(|ms| i64::try_from(ms).unwrap_or(i64::MAX));
            Member {
                node: id.node,
                directory: id.directory,
                votes: voters.contains(&id),
                end: ends.get(&id).copied().unwrap_or(-1),
                answered_ms_ago: if id == own { Some(0) } else { since },
            }
        });
        let applied = controller.state().last_applied;
        Quorum {
            leader: own.node,
            term: applied.map_or(0, |last| last.leader_id.term),
            committed: applied.map_or(0, |last| i64::try_from(last.index + 1).unwrap_or(i64::MAX)),
            members: members.collect(),
        }
    }
}
