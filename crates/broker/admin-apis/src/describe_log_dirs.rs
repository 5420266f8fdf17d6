//! DescribeLogDirs (key 35): sizes of partitions and of the disk (KIP-113, KIP-827).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_context::reply::Outcome;
use dlog_broker_context::{BrokerState, Context};
use dlog_broker_node::partitions::HostedTopic;
use dlog_protocol::{ProtocolError, RawRequest, newer};
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName};

/// The answer has an error code from this version on. Earlier clients take an empty list for a denial.
const ERROR_CODE: i16 = 3;

/// The answer contains whether a folder is cordoned from this version on (KIP-1066).
const CORDONED: i16 = 5;

/// Answers DescribeLogDirs.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let request: DescribeLogDirsRequest = raw.decode()?;
    let response = DescribeLogDirsResponse::default();
    let response = match ctx.rights().check(Operation::Describe, Resource::CLUSTER) {
        Ok(()) => {
            let result = ctx.blocking(move |state| describe(state, &request)).await;
            response.with_results(vec![result])
        }
        Err(denied) if raw.version >= ERROR_CODE => response.with_error_code(denied.code.code()),
        Err(_) => response,
    };
    let reply = if raw.version >= CORDONED {
        newer::describe_log_dirs_reply(raw, &response)
    } else {
        raw.reply(&response)
    };
    Ok(reply?.into())
}

fn describe(state: &BrokerState, request: &DescribeLogDirsRequest) -> DescribeLogDirsResult {
    let dir = &state.config.data_dir;
    let mut hosted = state.partitions.topics();
    hosted.sort_by(|a, b| a.name.cmp(&b.name));
    // Group the requested partitions by topic first. Searching the whole request for each topic would take
    // time in proportion to the product of both.
    let asked = request.topics.as_ref().map(|topics| {
        let mut by_name: HashMap<&str, HashSet<i32>> = HashMap::new();
        for topic in topics {
            let indexes = by_name.entry(&topic.topic).or_default();
            indexes.extend(&topic.partitions);
        }
        by_name
    });
    let topics = hosted.iter().filter_map(|topic| match &asked {
        None => described(None, topic),
        Some(asked) => described(Some(asked.get(&*topic.name)?), topic),
    });
    let (total_bytes, usable_bytes) = disk_space(state);
    DescribeLogDirsResult::default()
        .with_log_dir(text(dir.display().to_string()))
        .with_topics(topics.collect())
        .with_total_bytes(total_bytes)
        .with_usable_bytes(usable_bytes)
}

/// The requested partitions of a topic; `None` if none of them was requested.
fn described(
    asked: Option<&HashSet<i32>>,
    topic: &Arc<HostedTopic>,
) -> Option<DescribeLogDirsTopic> {
    let partitions: Vec<_> = topic
        .partitions()
        .iter()
        .filter(|partition| asked.is_none_or(|indexes| indexes.contains(&partition.index)))
        .filter_map(|partition| {
            let size = partition.log().ok()?.size_bytes();
            Some(
                DescribeLogDirsPartition::default()
                    .with_partition_index(partition.index)
                    .with_partition_size(i64::try_from(size).unwrap_or(i64::MAX)),
            )
        })
        .collect();
    let answer = DescribeLogDirsTopic::default().with_name(TopicName(text(&*topic.name)));
    (!partitions.is_empty()).then(|| answer.with_partitions(partitions))
}

/// Total and usable bytes of the file system, -1 if they cannot be read.
fn disk_space(state: &BrokerState) -> (i64, i64) {
    let dir = &state.config.data_dir;
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    match state.env.disk.space(dir) {
        Ok(space) => (bytes(space.total_bytes), bytes(space.free_bytes)),
        Err(error) => {
            tracing::warn!(event = "disk_unknown", dir = %dir.display(), %error, code = ResponseError::KafkaStorageError.code(), "the size of the file system cannot be read");
            (-1, -1)
        }
    }
}
