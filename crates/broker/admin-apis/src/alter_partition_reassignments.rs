//! AlterPartitionReassignments (key 45, KIP-455): moves partitions to other brokers, or cancels moves.

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_cluster::moves::PartitionName;
use dlog_broker_cluster::{Answer, Command};
use dlog_broker_context::Context;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};

/// Answers AlterPartitionReassignments.
pub async fn handle(
    ctx: &Context,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let mut partitions = Vec::new();
    for topic in &request.topics {
        partitions.extend(topic.partitions.iter().map(|asked| {
            let name = PartitionName {
                topic: topic.name.to_string(),
                index: asked.partition_index,
            };
            let replicas = asked.replicas.as_ref();
            let replicas = replicas.map(|replicas| replicas.iter().map(|id| id.0).collect());
            (name, replicas)
        }));
    }
    // Versions before this one have no such field, and change the factor.
    let may_change_factor = ctx.version < 1 || request.allow_replication_factor_change;
    let response = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(may_change_factor)
        .with_error_message(None);
    let count = partitions.len();
    let command = Command::Reassign {
        partitions,
        may_change_factor,
    };
    let submitted = match ctx.rights().check(Operation::Alter, Resource::CLUSTER) {
        Ok(()) => ctx.state.cluster.submit(command).await,
        Err(denied) => Err(denied),
    };
    let (response, each) = match submitted {
        Ok(Answer::Each(each)) => (response, each),
        Ok(_) => (response, Vec::new()),
        Err(error) => {
            let (code, message) = (error.code.code(), error.message);
            let response = response
                .with_error_code(code)
                .with_error_message(Some(text(&message)));
            // Kafka's client expects the error for each partition, too.
            (response, vec![Err((code, message)); count])
        }
    };
    let mut each = each.into_iter();
    let responses = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|asked| {
            let answer = ReassignablePartitionResponse::default()
                .with_partition_index(asked.partition_index);
            match each.next() {
                Some(Err((code, message))) => answer
                    .with_error_code(code)
                    .with_error_message(Some(text(message))),
                _ => answer.with_error_message(None),
            }
        });
        ReassignableTopicResponse::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    response.with_responses(responses.collect())
}
