//! OffsetFetch (key 9): committed offsets of one group, or from version 8 of several (KIP-709).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_context::lag::ahead::Position;
use dlog_broker_context::reply::Outcome;
use dlog_client::LAG_TAG;
use dlog_groups::{FetchedOffset, GroupCoordinator, GroupError};
use dlog_protocol::{ProtocolError, RawRequest, newer};
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, OffsetFetchResponse, TopicName};
use uuid::Uuid;

use super::permission::check_group;
use crate::message_parts::text;

/// Several groups in one request from this version on.
const SEVERAL: i16 = 8;
/// Answers carry a leader epoch from this version on (KIP-320).
const LEADER_EPOCH: i16 = 5;
/// Before this version, an error of the whole group is repeated for every partition.
const GROUP_ERROR: i16 = 2;

/// Topics with their partitions; `None` asks for all.
type Asked = Option<Vec<(String, Vec<i32>)>>;

/// Topics are named by id from this version on (KIP-848).
const TOPIC_IDS: i16 = 10;

/// Answers OffsetFetch.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let rights = ctx.rights();
    let reply = if raw.version >= TOPIC_IDS {
        let (request, ids) = newer::offset_fetch_request(raw)?;
        let mut groups = Vec::with_capacity(request.groups.len());
        let mut seen = HashSet::new();
        for (group, ids) in request.groups.into_iter().zip(ids) {
            groups.push(if asks_again(&mut seen, &group) {
                (refused(&group), Vec::new())
            } else {
                answer_by_id(ctx, &rights, group, ids, request.require_stable).await
            });
        }
        newer::offset_fetch_reply(raw, &groups)?
    } else {
        raw.reply(&answer(ctx, &rights, raw.decode()?).await)?
    };
    Ok(reply.into())
}

/// Whether the request asks for all offsets of this group a second time. That is refused: a small request
/// could otherwise cause an answer of any size.
fn asks_again(seen: &mut HashSet<GroupId>, group: &OffsetFetchRequestGroup) -> bool {
    group.topics.is_none() && !seen.insert(group.group_id.clone())
}

fn refused(group: &OffsetFetchRequestGroup) -> OffsetFetchResponseGroup {
    OffsetFetchResponseGroup::default()
        .with_group_id(group.group_id.clone())
        .with_error_code(ResponseError::InvalidRequest.code())
}

/// Looks up the names of the requested topics, and the ids of those in the answer.
async fn answer_by_id(
    ctx: &Context,
    rights: &Rights<'_>,
    mut group: OffsetFetchRequestGroup,
    ids: Vec<Uuid>,
    stable: bool,
) -> (OffsetFetchResponseGroup, Vec<Uuid>) {
    let image = rights.image();
    let Some(asked) = group.topics.take() else {
        let mut answer = answer_group(ctx, rights, &group, stable).await;
        // Leave out topics that were deleted: they have no id any more.
        let id_of = |topic: &OffsetFetchResponseTopics| image.topic(&topic.name).map(|t| t.id);
        answer.topics.retain(|topic| id_of(topic).is_some());
        let ids = answer.topics.iter().filter_map(id_of).collect();
        return (answer, ids);
    };
    let mut topics = Vec::with_capacity(asked.len());
    for (mut topic, id) in asked.into_iter().zip(&ids) {
        let found = image.topic_by_id(*id);
        topic.name = TopicName(text(found.map_or("", |found| &*found.name)));
        topics.push(topic);
    }
    let known = |topic: &&OffsetFetchRequestTopics| !topic.name.is_empty();
    group.topics = Some(topics.iter().filter(known).cloned().collect());
    let mut answer = answer_group(ctx, rights, &group, stable).await;
    if answer.error_code != 0 {
        return (answer, Vec::new());
    }
    let mut found: HashMap<(TopicName, i32), OffsetFetchResponsePartitions> = HashMap::new();
    for topic in std::mem::take(&mut answer.topics) {
        let name = topic.name;
        let offsets = topic.partitions.into_iter();
        found.extend(offsets.map(|offset| ((name.clone(), offset.partition_index), offset)));
    }
    answer.topics = topics
        .iter()
        .map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|&index| {
                let offset = found.get(&(topic.name.clone(), index)).cloned();
                offset.unwrap_or_else(|| {
                    OffsetFetchResponsePartitions::default()
                        .with_partition_index(index)
                        .with_committed_offset(-1)
                        .with_committed_leader_epoch(-1)
                        .with_error_code(ResponseError::UnknownTopicId.code())
                })
            });
            OffsetFetchResponseTopics::default().with_partitions(partitions.collect())
        })
        .collect();
    (answer, ids)
}

async fn answer(
    ctx: &Context,
    rights: &Rights<'_>,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    if ctx.version >= SEVERAL {
        let mut groups = Vec::with_capacity(request.groups.len());
        let mut seen = HashSet::new();
        for group in &request.groups {
            groups.push(if asks_again(&mut seen, group) {
                refused(group)
            } else {
                answer_group(ctx, rights, group, request.require_stable).await
            });
        }
        add_lags(ctx, &request.groups, &mut groups).await;
        return OffsetFetchResponse::default().with_groups(groups);
    }
    let asked: Asked = request.topics.map(|topics| {
        topics
            .into_iter()
            .map(|topic| (topic.name.to_string(), topic.partition_indexes))
            .collect()
    });
    let (group_id, stable) = (&request.group_id, request.require_stable);
    match find(ctx, rights, group_id, asked.as_deref(), stable).await {
        Ok(found) => {
            let found = visible_topics(rights, found, asked.is_some());
            let topics = found.into_iter().map(|found| {
                let partitions = found.offsets.into_iter().map(|offset| {
                    let code = code_of(&offset, found.is_forbidden);
                    partition(ctx.version, offset, code)
                });
                topic(&found.name, partitions.collect())
            });
            OffsetFetchResponse::default().with_topics(topics.collect())
        }
        Err(error) if ctx.version < GROUP_ERROR => {
            let topics = asked
                .unwrap_or_default()
                .into_iter()
                .map(|(name, indexes)| {
                    let shared: Arc<str> = name.as_str().into();
                    let partitions = indexes.into_iter().map(|index| {
                        let missing = no_offset(shared.clone(), index);
                        partition(ctx.version, missing, error.code())
                    });
                    topic(&name, partitions.collect())
                });
            OffsetFetchResponse::default().with_topics(topics.collect())
        }
        Err(error) => OffsetFetchResponse::default().with_error_code(error.code()),
    }
}

/// Adds the lag to the offsets of those groups that ask for it with [`LAG_TAG`].
async fn add_lags(
    ctx: &Context,
    asked: &[OffsetFetchRequestGroup],
    answers: &mut [OffsetFetchResponseGroup],
) {
    let groups = asked.iter().zip(answers);
    let groups = groups.filter(|(asked, _)| asked.unknown_tagged_fields.contains_key(&LAG_TAG));
    let (mut positions, mut fields) = (Vec::new(), Vec::new());
    for topic in groups.flat_map(|(_, answer)| &mut answer.topics) {
        let Some(id) = ctx.state.image().topic(&topic.name).map(|it| it.id) else {
            continue;
        };
        let offsets = topic.partitions.iter_mut();
        for offset in offsets.filter(|it| it.error_code == 0 && it.committed_offset >= 0) {
            let position = Position {
                topic: id,
                partition: offset.partition_index,
                offset: offset.committed_offset,
                wants_time: true,
                share_group: None,
            };
            positions.push((position, 0));
            fields.push(&mut offset.unknown_tagged_fields);
        }
    }
    if positions.is_empty() {
        return;
    }
    for (fields, lag) in fields
        .into_iter()
        .zip(dlog_broker_context::lag::ahead::unread(&ctx.state, &positions).await)
    {
        fields.extend(lag.map(|lag| (LAG_TAG, lag.to_be_bytes().to_vec().into())));
    }
}

fn topic(name: &str, partitions: Vec<OffsetFetchResponsePartition>) -> OffsetFetchResponseTopic {
    OffsetFetchResponseTopic::default()
        .with_name(TopicName(text(name)))
        .with_partitions(partitions)
}

fn partition(version: i16, offset: FetchedOffset, error_code: i16) -> OffsetFetchResponsePartition {
    OffsetFetchResponsePartition::default()
        .with_partition_index(offset.partition)
        .with_committed_offset(offset.offset)
        .with_committed_leader_epoch(if version >= LEADER_EPOCH {
            offset.leader_epoch
        } else {
            -1
        })
        .with_metadata(Some(text(offset.metadata)))
        .with_error_code(error_code)
}

async fn answer_group(
    ctx: &Context,
    rights: &Rights<'_>,
    group: &OffsetFetchRequestGroup,
    stable: bool,
) -> OffsetFetchResponseGroup {
    let asked: Asked = group.topics.as_ref().map(|topics| {
        topics
            .iter()
            .map(|topic| (topic.name.to_string(), topic.partition_indexes.clone()))
            .collect()
    });
    let answer = OffsetFetchResponseGroup::default().with_group_id(group.group_id.clone());
    match find_for_member(ctx, rights, group, asked.as_deref(), stable).await {
        Ok(found) => {
            let found = visible_topics(rights, found, asked.is_some());
            let topics = found.into_iter().map(|found| {
                let partitions = found.offsets.into_iter().map(|offset| {
                    let code = code_of(&offset, found.is_forbidden);
                    OffsetFetchResponsePartitions::default()
                        .with_error_code(code)
                        .with_partition_index(offset.partition)
                        .with_committed_offset(offset.offset)
                        .with_committed_leader_epoch(offset.leader_epoch)
                        .with_metadata(Some(text(offset.metadata)))
                });
                OffsetFetchResponseTopics::default()
                    .with_name(TopicName(text(&*found.name)))
                    .with_partitions(partitions.collect())
            });
            answer.with_topics(topics.collect())
        }
        Err(error) => answer.with_error_code(error.code()),
    }
}

/// Reads offsets for a member of a consumer group. From version 9 on the request has its id and epoch, which
/// are checked first (KIP-848).
async fn find_for_member(
    ctx: &Context,
    rights: &Rights<'_>,
    group: &OffsetFetchRequestGroup,
    asked: Option<&[(String, Vec<i32>)]>,
    stable: bool,
) -> Result<Vec<FetchedOffset>, GroupError> {
    check_group(rights, Operation::Describe, &group.group_id)?;
    let shard =
        dlog_broker_coordinators::groups::confirmed_shard_of(&ctx.state, &group.group_id).await?;
    shard.read(|groups| {
        groups.check_offset_fetch(
            &group.group_id,
            group.member_id.as_deref(),
            group.member_epoch,
        )?;
        fetch(groups, &group.group_id, asked, stable)
    })
}

async fn find(
    ctx: &Context,
    rights: &Rights<'_>,
    group_id: &str,
    asked: Option<&[(String, Vec<i32>)]>,
    stable: bool,
) -> Result<Vec<FetchedOffset>, GroupError> {
    check_group(rights, Operation::Describe, group_id)?;
    let shard = dlog_broker_coordinators::groups::confirmed_shard_of(&ctx.state, group_id).await?;
    shard.read(|groups| fetch(groups, group_id, asked, stable))
}

fn fetch(
    groups: &GroupCoordinator,
    group_id: &str,
    asked: Option<&[(String, Vec<i32>)]>,
    stable: bool,
) -> Result<Vec<FetchedOffset>, GroupError> {
    if stable {
        groups.fetch_stable_offsets(group_id, asked)
    } else {
        groups.fetch_offsets(group_id, asked)
    }
}

/// The error of one partition.
fn code_of(offset: &FetchedOffset, is_forbidden: bool) -> i16 {
    if is_forbidden {
        ResponseError::TopicAuthorizationFailed.code()
    } else if offset.unstable {
        ResponseError::UnstableOffsetCommit.code()
    } else {
        0
    }
}

/// The answer for a partition without an offset.
fn no_offset(topic: Arc<str>, partition: i32) -> FetchedOffset {
    FetchedOffset {
        topic,
        partition,
        offset: -1,
        leader_epoch: -1,
        metadata: String::new(),
        unstable: false,
    }
}

/// The offsets of one topic.
struct TopicOffsets {
    name: Arc<str>,
    is_forbidden: bool,
    offsets: Vec<FetchedOffset>,
}

/// Groups consecutive offsets of the same topic. If the caller may not see a topic, it is left out, or its offsets are
/// removed if the request names it.
fn visible_topics(
    rights: &Rights<'_>,
    found: Vec<FetchedOffset>,
    is_named: bool,
) -> Vec<TopicOffsets> {
    let mut topics: Vec<TopicOffsets> = Vec::new();
    for offset in found {
        match topics.last_mut() {
            Some(last) if last.name == offset.topic => last.offsets.push(offset),
            _ => topics.push(TopicOffsets {
                name: offset.topic.clone(),
                is_forbidden: false,
                offsets: vec![offset],
            }),
        }
    }
    topics.retain_mut(|topic| {
        let on = Resource::topic(&topic.name);
        if !is_named {
            return rights.sees(Operation::Describe, on);
        }
        topic.is_forbidden = !rights.may(Operation::Describe, on);
        if topic.is_forbidden {
            for offset in &mut topic.offsets {
                *offset = no_offset(offset.topic.clone(), offset.partition);
            }
        }
        true
    });
    topics
}
