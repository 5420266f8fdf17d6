//! ElectLeaders (key 43, KIP-183, KIP-460): the preferred replicas lead again, or any replica where no in-sync one is left.

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_cluster::moves::{Election, PartitionName};
use dlog_broker_cluster::{Answer, Command};
use dlog_broker_context::Context;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};

/// The answer has an error for the whole request from this version on.
const WHOLE: i16 = 1;

/// Answers ElectLeaders.
pub async fn handle(ctx: &Context, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let allowed = ctx.rights().check(Operation::Alter, Resource::CLUSTER);
    let response = ElectLeadersResponse::default();
    let election = match request.election_type {
        0 => Election::Preferred,
        1 if ctx.version >= WHOLE => Election::Unclean,
        _ => return response.with_error_code(ResponseError::InvalidRequest.code()),
    };
    let partitions: Option<Vec<PartitionName>> = request.topic_partitions.map(|topics| {
        let names = topics.iter().flat_map(|asked| {
            let topic = asked.topic.to_string();
            let name = move |index: &i32| PartitionName {
                topic: topic.clone(),
                index: *index,
            };
            asked.partitions.iter().map(name)
        });
        names.collect()
    });
    let named = partitions.clone().unwrap_or_default();
    let command = Command::Elect {
        election,
        partitions,
    };
    let submitted = match allowed {
        Ok(()) => ctx.state.cluster.submit(command).await,
        Err(denied) => Err(denied),
    };
    let (response, names, each) = match submitted {
        Ok(Answer::Elected(names, each)) => (response, names, each),
        Ok(_) => (response, Vec::new(), Vec::new()),
        Err(error) => {
            let code = error.code.code();
            let each = vec![Err((code, error.message)); named.len()];
            let whole = if ctx.version >= WHOLE { code } else { 0 };
            (response.with_error_code(whole), named, each)
        }
    };
    let mut results: Vec<ReplicaElectionResult> = Vec::new();
    for (name, result) in names.into_iter().zip(each) {
        let answer = PartitionResult::default().with_partition_id(name.index);
        let answer = match result {
            Ok(()) => answer.with_error_message(None),
            Err((code, message)) => answer
                .with_error_code(code)
                .with_error_message(Some(text(message))),
        };
        match results.last_mut() {
            Some(last) if **last.topic == *name.topic => last.partition_result.push(answer),
            _ => results.push(
                ReplicaElectionResult::default()
                    .with_topic(TopicName(text(name.topic)))
                    .with_partition_result(vec![answer]),
            ),
        }
    }
    response.with_replica_election_results(results)
}
