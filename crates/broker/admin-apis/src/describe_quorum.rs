//! DescribeQuorum (key 55, KIP-595): the members of the metadata quorum, and the end of each one's log.

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_context::Context;
use dlog_broker_node::config::PEER_LISTENER;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{BrokerId, DescribeQuorumRequest, DescribeQuorumResponse};

/// The topic name under which clients know the metadata log.
const TOPIC: &str = "__cluster_metadata";

/// Answers DescribeQuorum.
pub async fn handle(ctx: &Context, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    let state = &ctx.state;
    let response = DescribeQuorumResponse::default().with_error_message(None);
    let rights = ctx.rights();
    if let Err(denied) = rights.check(Operation::Describe, Resource::CLUSTER) {
        return response
            .with_error_code(denied.code.code())
            .with_error_message(Some(text(denied.message)));
    }
    let Some(quorum) = state.cluster.quorum().await else {
        return response
            .with_error_code(ResponseError::NotLeaderOrFollower.code())
            .with_error_message(Some(text("there is no controller at the moment")));
    };
    let now_ms = state.now_ms();
    let has_directories = ctx.version >= 2;
    let replicas = |votes| {
        let members = quorum
            .members
            .iter()
            .filter(move |member| member.votes == votes);
        let states = members.map(|member| {
            let at_ms = member.answered_ms_ago.map_or(-1, |ago| now_ms - ago);
            let is_caught_up = member.end >= quorum.committed;
            let directory = has_directories.then_some(member.directory);
            ReplicaState::default()
                .with_replica_id(BrokerId(member.node))
                .with_replica_directory_id(directory.unwrap_or_default())
                .with_log_end_offset(member.end)
                .with_last_fetch_timestamp(at_ms)
                .with_last_caught_up_timestamp(if is_caught_up { at_ms } else { -1 })
        });
        states.collect::<Vec<_>>()
    };
    let topics = request.topics.iter().map(|topic| {
        let is_metadata = *topic.topic_name.0 == *TOPIC;
        let partitions = topic.partitions.iter().map(|asked| {
            let answer = PartitionData::default()
                .with_partition_index(asked.partition_index)
                .with_error_message(None);
            if !is_metadata || asked.partition_index != 0 {
                return answer.with_error_code(ResponseError::UnknownTopicOrPartition.code());
            }
            answer
                .with_leader_id(BrokerId(quorum.leader))
                .with_leader_epoch(i32::try_from(quorum.term).unwrap_or(i32::MAX))
                .with_high_watermark(quorum.committed)
                .with_current_voters(replicas(true))
                .with_observers(replicas(false))
        });
        TopicData::default()
            .with_partitions(partitions.collect())
            .with_topic_name(topic.topic_name.clone())
    });
    let response = response.with_topics(topics.collect());
    // Nodes came with the same version.
    if !has_directories {
        return response;
    }
    let image = state.image();
    let nodes = quorum.members.iter().map(|member| {
        let broker = image.broker(member.node);
        let endpoint = broker.and_then(|broker| broker.endpoint(PEER_LISTENER));
        let listeners = endpoint.map(|at| {
            Listener::default()
                .with_name(text(PEER_LISTENER))
                .with_host(text(&at.host))
                .with_port(at.port)
        });
        Node::default()
            .with_node_id(BrokerId(member.node))
            .with_listeners(listeners.into_iter().collect())
    });
    response.with_nodes(nodes.collect())
}
