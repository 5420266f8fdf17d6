//! The members of the metadata quorum. Every node takes part in Raft, and gets the metadata that way. Some nodes
//! vote (see `voters`); the others are learners.

use std::collections::BTreeSet;

use dlog_controller::VoterId;
use dlog_metadata::MetadataImage;
use kafka_protocol::ResponseError;

use super::message::{Joining, PeerAnswer};
use super::plan::check_reader;
use super::{Cluster, Links, PeerRequest, address_in, ask};
use crate::bootstrap::ANSWER_TIMEOUT;

/// Admits a node with an empty data folder.
pub async fn join(cluster: &Cluster, joining: &Joining) -> PeerAnswer {
    let controller = &cluster.controller;
    if !controller.leads() {
        return cluster.not_controller(controller.leader());
    }
    let refuse = |message: String| PeerAnswer::Refused {
        code: ResponseError::InvalidRequest.code(),
        message,
    };
    let image = cluster.image();
    let cluster_id = cluster.identity.cluster_id.clone();
    if joining
        .cluster_id
        .as_ref()
        .is_some_and(|id| *id != cluster_id)
    {
        return refuse(format!(
            "this is cluster {cluster_id}: leave out cluster.id, or join another cluster"
        ));
    }
    if joining.reads < image.level() {
        return refuse(format!(
            "this binary is too old for the cluster: it reads version {} of the metadata, and the cluster writes {}. Install the release \
             that the other nodes run",
            joining.reads,
            image.level()
        ));
    }
    if let Err(too_old) = check_reader(&image, joining.reads) {
        return refuse(too_old.message);
    }
    let members = controller.members();
    if let Some((known, _)) = members
        .iter()
        .find(|(member, _)| member.directory == joining.directory_id)
    {
        return joined(&image, cluster_id, *known);
    }
    let taken: BTreeSet<i32> = members
        .iter()
        .map(|(member, _)| member.node)
        .chain(image.brokers().map(|broker| broker.node_id))
        .collect();
    // A node that returns with an empty disk, at the address of a former node, takes the place of that node and copies
    // its replicas.
    let mut brokers = image.brokers().map(|broker| broker.node_id);
    let before = brokers.find(|node| address_in(&image, *node).as_ref() == Some(&joining.address));
    // The third address of --join becomes node 3, if that id is free: people expect that.
    let listed = cluster
        .seeds
        .iter()
        .position(|seed| *seed == joining.address);
    let listed = listed.and_then(|at| i32::try_from(at + 1).ok());
    let listed = listed.filter(|node| !taken.contains(node));
    let next = taken.last().map_or(1, |last| last + 1);
    let node = joining.node_id.or(before).or(listed).unwrap_or(next);
    let old: Vec<_> = members
        .iter()
        .filter(|(member, _)| member.node == node)
        .collect();
    for (member, address) in old {
        if is_there(cluster, *member, address).await {
            return refuse(format!(
                "node {node} is already running at {address}: choose another node.id, or leave it out"
            ));
        }
        // Its disk is gone, together with its votes.
        if let Err(error) = controller.remove_member(*member).await {
            return PeerAnswer::Unavailable(error);
        }
        tracing::warn!(event = "node_disk_lost", node, directory = %member.directory, "a node returned with an empty disk, or with one that was restored from a backup: its old data directory is no longer a member");
    }
    let voter = VoterId {
        node,
        directory: joining.directory_id,
    };
    match controller.add_member(voter, &joining.address).await {
        Ok(()) => {
            tracing::info!(
                event = "node_joined",
                node,
                address = joining.address,
                "a node is joining the cluster"
            );
            joined(&image, cluster_id, voter)
        }
        Err(error) => PeerAnswer::Unavailable(error),
    }
}

fn joined(image: &MetadataImage, cluster_id: String, voter: VoterId) -> PeerAnswer {
    let before = image.broker(voter.node);
    PeerAnswer::Joined {
        cluster_id,
        voter,
        had_data: before.is_some_and(|before| before.directory_id != Some(voter.directory)),
    }
}

/// Whether a node belongs to the cluster: `Ack`, or the reason why not.
pub async fn is_member(cluster: &Cluster, node: VoterId) -> PeerAnswer {
    let controller = &cluster.controller;
    let is_known = || {
        controller
            .members()
            .iter()
            .any(|(member, _)| *member == node)
    };
    if controller.leads() && is_known() {
        return PeerAnswer::Ack;
    }
    // A controller that was deposed does not know the nodes that were admitted since.
    match cluster.read_index().await {
        PeerAnswer::ReadIndex(index) => controller.applied(index).await,
        other => return other,
    }
    if is_known() {
        return PeerAnswer::Ack;
    }
    PeerAnswer::Refused {
        code: ResponseError::BrokerIdNotRegistered.code(),
        message: format!(
            "node {} was removed from the cluster: to let it join again, start it with --join and an empty data directory. Keep the old \
             directory until its records are certainly not needed",
            node.node
        ),
    }
}

/// Whether a node with this data folder answers.
async fn is_there(cluster: &Cluster, member: VoterId, address: &str) -> bool {
    let newest = cluster.peer_address(member);
    runs_at(&cluster.links, member, newest.as_deref().unwrap_or(address)).await
}

/// Whether the process at this address uses the data directory of `member`.
pub(super) async fn runs_at(links: &Links, member: VoterId, address: &str) -> bool {
    let answer = ask(links, address, &PeerRequest::Hello, ANSWER_TIMEOUT).await;
    matches!(answer, Ok(PeerAnswer::Hello(hello)) if hello.directory_id == member.directory)
}

/// The voters that end a joint configuration; `None` if there is only one set of voters. Raft does not finish a change that was
/// interrupted after its first step, and keeps requiring a majority of both sets. A change that removes the leader is rolled back.
pub(crate) fn voters_after_interruption(
    voter_sets: &[BTreeSet<VoterId>],
    leader: VoterId,
) -> Option<BTreeSet<VoterId>> {
    match voter_sets {
        [_, new] if new.contains(&leader) => Some(new.clone()),
        [old, _] => Some(old.clone()),
        _ => None,
    }
}
