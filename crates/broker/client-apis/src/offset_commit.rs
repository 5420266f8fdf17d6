//! OffsetCommit (key 8): stores a group's offsets. The answer is sent when they are durable in
//! `__consumer_offsets`.

use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_context::reply::Outcome;
use dlog_groups::{CommitPartition, CommitTopic, GroupError, OffsetCommit, Reply, TopicResult};
use dlog_protocol::{ProtocolError, RawRequest, newer};
use dlog_security::acl::Operation;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, TopicName};
use uuid::Uuid;

use super::offsets_of_groups::{Codes, TopicsById};
use super::permission::check_group;
use crate::message_parts::text;

/// From this version on, clients understand the error that a group does not exist (KIP-848).
const GROUP_ID_NOT_FOUND: i16 = 9;

/// Topics are named by id from this version on (KIP-848).
const TOPIC_IDS: i16 = 10;

/// Answers OffsetCommit.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let has_ids = raw.version >= TOPIC_IDS;
    let (request, ids) = match has_ids {
        true => newer::offset_commit_request(raw)?,
        false => (raw.decode()?, Vec::new()),
    };
    let rights = ctx.rights();
    let response = match check_group(&rights, Operation::Read, &request.group_id) {
        Ok(()) if has_ids => answer_by_id(ctx, &rights, request, &ids).await,
        Ok(()) => answer(ctx, &rights, &request).await,
        Err(error) => {
            let topics = request
                .topics
                .iter()
                .map(|topic| result(topic, |_| error.code()));
            OffsetCommitResponse::default().with_topics(topics.collect())
        }
    };
    let reply = match has_ids {
        true => newer::offset_commit_reply(raw, &response, &ids),
        false => raw.reply(&response),
    };
    Ok(reply?.into())
}

/// Looks up the names of topics that are given by id. An unknown id gets its error here, at its place in the
/// answer.
async fn answer_by_id(
    ctx: &Context,
    rights: &Rights<'_>,
    mut request: OffsetCommitRequest,
    ids: &[Uuid],
) -> OffsetCommitResponse {
    let rename =
        |topic: &mut OffsetCommitRequestTopic, name: &str| topic.name = TopicName(text(name));
    let unknown =
        |topic: &OffsetCommitRequestTopic| result(topic, |_| ResponseError::UnknownTopicId.code());
    let topics = std::mem::take(&mut request.topics);
    let mut named = TopicsById::new(rights.image(), topics, ids, rename, unknown);
    request.topics = std::mem::take(&mut named.known);
    let answered = answer(ctx, rights, &request).await.topics;
    OffsetCommitResponse::default().with_topics(named.answers(answered))
}

async fn answer(
    ctx: &Context,
    rights: &Rights<'_>,
    request: &OffsetCommitRequest,
) -> OffsetCommitResponse {
    let mut codes = Codes::default();
    let topics = request.topics.iter().map(|topic| {
        let asked = topic.partitions.iter().map(|partition| CommitPartition {
            partition: partition.partition_index,
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: partition
                .committed_metadata
                .as_deref()
                .unwrap_or_default()
                .to_owned(),
        });
        codes.known_partitions(rights, &topic.name, asked)
    });
    let topics: Vec<CommitTopic> = topics.collect();
    let committed = commit(ctx, request, topics).await;
    codes.take_in(committed.map_err(GroupError::code));
    if request.generation_id_or_member_epoch < 0 {
        let offsets = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| {
                let code = codes.of(&topic.name, it.partition_index);
                (
                    topic.name.as_str(),
                    it.partition_index,
                    it.committed_offset,
                    code,
                )
            })
        });
        ctx.audit_commit(&request.group_id, offsets);
    }
    let answers = request
        .topics
        .iter()
        .map(|topic| result(topic, |index| codes.of(&topic.name, index)));
    OffsetCommitResponse::default().with_topics(answers.collect())
}

async fn commit(
    ctx: &Context,
    request: &OffsetCommitRequest,
    topics: Vec<CommitTopic>,
) -> Result<Vec<TopicResult>, GroupError> {
    let shard = dlog_broker_coordinators::groups::shard_of(&ctx.state, &request.group_id).await?;
    let commit = OffsetCommit {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        group_instance_id: request.group_instance_id.as_ref().map(ToString::to_string),
        generation_id: request.generation_id_or_member_epoch,
        // Only versions 2 to 4 have this field. -1 stands for the server's setting.
        retention_ms: (ctx.version <= 4 && request.retention_time_ms >= 0)
            .then_some(request.retention_time_ms),
        knows_member_epochs: ctx.version >= GROUP_ID_NOT_FOUND,
        topics,
    };
    let asked = shard.ask_briefly(&ctx.state, |groups, time, token, effects| {
        groups.commit_offsets(time, &commit, token, effects);
    });
    match asked.await? {
        Reply::OffsetCommit(results) => Ok(results),
        _ => Err(GroupError::UnknownServerError),
    }
}

fn result(
    topic: &OffsetCommitRequestTopic,
    code: impl Fn(i32) -> i16,
) -> OffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        OffsetCommitResponsePartition::default()
            .with_partition_index(partition.partition_index)
            .with_error_code(code(partition.partition_index))
    });
    OffsetCommitResponseTopic::default()
        .with_name(topic.name.clone())
        .with_partitions(partitions.collect())
}
