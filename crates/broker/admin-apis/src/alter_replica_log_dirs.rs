//! AlterReplicaLogDirs (key 34, KIP-113). The server has a single data folder, so partitions cannot be moved
//! to another one.

use dlog_broker_context::Context;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};

/// Answers AlterReplicaLogDirs.
pub async fn handle(
    ctx: &Context,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let allowed = ctx.rights().check(Operation::Alter, Resource::CLUSTER);
    let own = ctx.state.config.data_dir.display().to_string();
    let mut results = Vec::new();
    for dir in request.dirs {
        let is_own = *dir.path == *own;
        for topic in dir.topics {
            let hosted = ctx.state.partitions.topic(&topic.name.0);
            let partitions = topic.partitions.iter().map(|&index| {
                let answer =
                    AlterReplicaLogDirPartitionResult::default().with_partition_index(index);
                if let Err(denied) = &allowed {
                    return answer.with_error_code(denied.code.code());
                }
                let here = hosted.as_ref().and_then(|hosted| hosted.partition(index));
                let code = match (is_own, here) {
                    (false, _) => ResponseError::LogDirNotFound.code(),
                    (true, None) => ResponseError::ReplicaNotAvailable.code(),
                    (true, Some(_)) => 0,
                };
                answer.with_error_code(code)
            });
            results.push(
                AlterReplicaLogDirTopicResult::default()
                    .with_partitions(partitions.collect())
                    .with_topic_name(topic.name),
            );
        }
    }
    AlterReplicaLogDirsResponse::default().with_results(results)
}
