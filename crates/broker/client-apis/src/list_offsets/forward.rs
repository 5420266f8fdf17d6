//! Passes ListOffsets from a follower to the leader. librdkafka before 2.6.1 sends the request to the replica that it reads
//! from (KIP-392). After a refusal it asks the same replica again, and reads nothing for five minutes.
//!
//! *The offsets are those of the leader. The follower's own high watermark may lack acknowledged records.*

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::pin::pin;
use std::time::Duration;

use dlog_broker_cluster::waiting::leads;
use dlog_broker_context::{BrokerState, Context};
use dlog_client::ClientError;
use dlog_metadata::MetadataImage;
use dlog_replication::{NodeId, ReplicaRole};
use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::ListOffsetsTopic;
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, ListOffsetsResponse};

use super::EARLIEST;

/// Time limit for the answer of a leader. After it the client gets the follower's refusal, and retries.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces the refusals of this node as a follower by the answers of the leaders.
pub(super) async fn ask_leaders(
    ctx: &Context,
    request: &ListOffsetsRequest,
    response: &mut ListOffsetsResponse,
) {
    let mut slots = response.topics.iter().flat_map(|topic| &topic.partitions);
    // A request is passed on only once: two nodes may each take the other for the leader.
    if !slots.any(is_refused) || ctx.is_from_node() || !has_rack_readers(&ctx.state) {
        return;
    }
    let asked = by_leader(&ctx.state, request, response).into_iter();
    let asked = asked.map(|(leader, topics)| {
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_isolation_level(request.isolation_level)
            .with_topics(topics);
        dlog_env::transfer::timeout(LEADER_TIMEOUT, ask(ctx, leader, request))
    });
    let mut found = HashMap::new();
    // A leader that does not answer leaves the refusal in place.
    for answer in join_all(asked).await.into_iter().flatten().flatten() {
        for topic in answer.topics {
            for slot in topic.partitions {
                found.insert((topic.name.clone(), slot.partition_index), slot);
            }
        }
    }
    for topic in &mut response.topics {
        for slot in topic.partitions.iter_mut().filter(|slot| is_refused(slot)) {
            if let Some(answer) = found.remove(&(topic.name.clone(), slot.partition_index)) {
                *slot = answer;
            }
        }
    }
}

/// Whether only the role of this node caused an error. The caller's rights were checked before the role.
fn is_refused(slot: &ListOffsetsPartitionResponse) -> bool {
    slot.error_code == ResponseError::NotLeaderOrFollower.code()
}

/// Whether leaders send consumers to this node.
fn has_rack_readers(state: &BrokerState) -> bool {
    let settings = state.settings();
    settings.server.broker_rack.is_some() && !settings.clients.replica_selector_class.is_empty()
}

/// The refused parts of a request that this node follows, by their running leaders. Each partition appears once.
fn by_leader(
    state: &BrokerState,
    request: &ListOffsetsRequest,
    response: &ListOffsetsResponse,
) -> BTreeMap<NodeId, Vec<ListOffsetsTopic>> {
    let image = state.image();
    let mut parts: BTreeMap<NodeId, BTreeMap<_, BTreeMap<i32, _>>> = BTreeMap::new();
    for (topic, answered) in request.topics.iter().zip(&response.topics) {
        let slots = answered.partitions.iter().filter(|slot| is_refused(slot));
        let mut refused = BTreeSet::new();
        refused.extend(slots.map(|slot| slot.partition_index));
        // Consumers use none of the other special timestamps.
        for asked in topic
            .partitions
            .iter()
            .filter(|it| it.timestamp >= EARLIEST)
        {
            let index = asked.partition_index;
            if refused.contains(&index)
                && let Some(partition) = state.partitions.partition(&topic.name, index)
                && let ReplicaRole::Follow(leader) = partition.standing().part
                && state.cluster.is_there(&image, leader)
            {
                let of_topic = parts.entry(leader).or_default().entry(&topic.name);
                of_topic.or_default().entry(index).or_insert(asked);
            }
        }
    }
    let requests = parts.into_iter().map(|(leader, topics)| {
        let topics = topics.into_iter().map(|(name, partitions)| {
            ListOffsetsTopic::default()
                .with_name(name.clone())
                .with_partitions(partitions.into_values().cloned().collect())
        });
        (leader, topics.collect())
    });
    let mut by_leader = BTreeMap::new();
    by_leader.extend(requests);
    by_leader
}

async fn ask(
    ctx: &Context,
    leader: NodeId,
    request: ListOffsetsRequest,
) -> Result<ListOffsetsResponse, ClientError> {
    let cluster = &ctx.state.cluster;
    let is_leader = |image: &MetadataImage| {
        request.topics.iter().any(|topic| {
            let mut asked = topic.partitions.iter();
            asked.any(|one| leads(image, leader, &topic.name, one.partition_index))
        })
    };
    let asked = async {
        cluster
            .lane(leader)
            .await?
            .call(&request, ctx.version)
            .await
    };
    cluster
        .while_linked_leader(leader, is_leader, pin!(asked))
        .await
}
