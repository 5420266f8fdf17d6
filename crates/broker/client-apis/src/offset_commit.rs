//! OffsetCommit (key 8): stores a group's offsets. The answer is sent when they are durable in
//! `__consumer_offsets`.

use dlog_broker_context::Context;
use dlog_broker_context::reply::Outcome;
use dlog_groups::{CommitTopic, GroupError, OffsetCommit, Reply, TopicResult};
use dlog_protocol::{ProtocolError, RawRequest, newer};
use dlog_security::acl::Operation;
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

use super::commit_request::{Committer, refuse_all};
use super::permission::check_group;
use futures_util::TryFutureExt as _;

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
    let (mut request, ids) = match has_ids {
        true => newer::offset_commit_request(raw)?,
        false => (raw.decode()?, Vec::new()),
    };
    let rights = ctx.rights();
    let topics = std::mem::take(&mut request.topics);
    let topics = match check_group(&rights, Operation::Read, &request.group_id) {
        Ok(()) => {
            let committer = Committer {
                ctx,
                rights: &rights,
                group_id: &request.group_id,
                generation_id: request.generation_id_or_member_epoch,
            };
            let store = |topics| commit(ctx, &request, topics).map_err(GroupError::code);
            committer
                .commit(topics, has_ids.then_some(&ids), store)
                .await
        }
        Err(error) => refuse_all(&topics, error.code()),
    };
    let response = OffsetCommitResponse::default().with_topics(topics);
    let reply = match has_ids {
        true => newer::offset_commit_reply(raw, &response, &ids),
        false => raw.reply(&response),
    };
    Ok(reply?.into())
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
