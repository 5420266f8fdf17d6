//! DescribeShareGroupOffsets (key 90): the start offset of share groups in each partition, and how many
//! records are left.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_broker_client_apis::permission::check_group;
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_context::lag::ahead::Position;
use dlog_broker_context::reply::Outcome;
use dlog_broker_coordinators::groups::shard_of;
use dlog_broker_coordinators::share::persister;
use dlog_groups::GroupError;
use dlog_metadata::TopicImage;
use dlog_protocol::newer::share::{
    DescribedOffsets, DescribedPartition, DescribedTopic, describe_offsets_reply,
};
use dlog_protocol::{ProtocolError, RawRequest};
use dlog_security::acl::{Operation, Resource};
use dlog_share::{ShareKey, Summary};
use kafka_protocol::messages::DescribeShareGroupOffsetsRequest;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use uuid::Uuid;

/// The value of an unknown offset or lag.
const UNKNOWN: i64 = -1;

/// Answers DescribeShareGroupOffsets.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let request: DescribeShareGroupOffsetsRequest = raw.decode()?;
    let rights = ctx.rights();
    let mut groups = Vec::with_capacity(request.groups.len());
    for group in &request.groups {
        let topics = describe(ctx, &rights, group).await;
        groups.push(DescribedOffsets {
            group_id: group.group_id.to_string(),
            topics: topics.map_err(|error| (error.code(), error.to_string())),
        });
    }
    Ok(describe_offsets_reply(raw, &groups)?.into())
}

async fn describe(
    ctx: &Context,
    rights: &Rights<'_>,
    group: &DescribeShareGroupOffsetsRequestGroup,
) -> Result<Vec<DescribedTopic>, GroupError> {
    check_group(rights, Operation::Describe, &group.group_id)?;
    let group_id: Arc<str> = group.group_id.as_str().into();
    let image = rights.image();
    let mut described = Vec::new();
    if let Some(topics) = &group.topics {
        for topic in topics {
            let is_visible = rights.may(Operation::Describe, Resource::topic(&topic.topic_name));
            described.push(match image.topic(&topic.topic_name) {
                _ if !is_visible => {
                    without_offsets(topic, Some(GroupError::TopicAuthorizationFailed))
                }
                Some(known) => topic_of(ctx, &group_id, known, &topic.partitions).await,
                None => without_offsets(topic, None),
            });
        }
        return Ok(described);
    }
    let shard = shard_of(&ctx.state, &group_id).await?;
    // A group that does not exist gets an empty list.
    let parts = shard.read(|groups| groups.share_initialized(&group_id));
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for (id, partition) in parts.unwrap_or_default() {
        topics.entry(id).or_default().push(partition);
    }
    for (id, partitions) in topics {
        let known = image.topic_by_id(id);
        let is_visible = |topic: &&Arc<TopicImage>| {
            rights.sees(Operation::Describe, Resource::topic(&topic.name))
        };
        if let Some(known) = known.filter(is_visible) {
            described.push(topic_of(ctx, &group_id, known, &partitions).await);
        }
    }
    Ok(described)
}

/// The answer for a topic that does not exist, or that the caller may not see.
fn without_offsets(
    topic: &DescribeShareGroupOffsetsRequestTopic,
    error: Option<GroupError>,
) -> DescribedTopic {
    let partitions = topic.partitions.iter().map(|index| DescribedPartition {
        error: error.map(|error| (error.code(), error.to_string())),
        ..partition_of(*index, None, None)
    });
    DescribedTopic {
        name: topic.topic_name.to_string(),
        id: Uuid::nil(),
        partitions: partitions.collect(),
    }
}

async fn topic_of(
    ctx: &Context,
    group: &Arc<str>,
    topic: &TopicImage,
    partitions: &[i32],
) -> DescribedTopic {
    let mut summaries = Vec::with_capacity(partitions.len());
    for &partition in partitions {
        let key = ShareKey {
            group: group.clone(),
            topic_id: topic.id,
            partition,
        };
        // If the summary cannot be read, answer with unknown values instead of an error.
        summaries.push((partition, persister::summary(&ctx.state, &key).await.ok()));
    }
    let positions = summaries
        .iter()
        .filter_map(|(index, summary)| position_of(topic.id, *index, (*summary)?));
    let positions: Vec<_> = positions.collect();
    let indexes = positions.iter().map(|(position, _)| position.partition);
    let lags: BTreeMap<_, _> = indexes
        .zip(dlog_broker_context::lag::ahead::unread(&ctx.state, &positions).await)
        .collect();
    let described = summaries
        .into_iter()
        .map(|(index, summary)| partition_of(index, summary, lags.get(&index).copied().flatten()));
    DescribedTopic {
        name: topic.name.to_string(),
        id: topic.id,
        partitions: described.collect(),
    }
}

/// The start offset, and the number of finished records after it; `None` if one of them is unknown.
fn position_of(topic: Uuid, partition: i32, summary: Summary) -> Option<(Position, i64)> {
    let position = Position {
        topic,
        partition,
        offset: summary.start_offset,
        wants_time: true,
        share_group: None,
    };
    let done = i64::from(summary.delivery_complete_count);
    (position.offset >= 0 && done >= 0).then_some((position, done))
}

fn partition_of(index: i32, summary: Option<Summary>, lag: Option<i64>) -> DescribedPartition {
    DescribedPartition {
        index,
        start_offset: summary.map_or(UNKNOWN, |summary| summary.start_offset),
        leader_epoch: summary.map_or(0, |summary| summary.leader_epoch),
        lag: lag.unwrap_or(UNKNOWN),
        error: None,
    }
}
