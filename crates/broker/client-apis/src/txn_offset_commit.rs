//! TxnOffsetCommit (key 28): commits a group's offsets as part of a transaction (KIP-98, KIP-447).
//!
//! The transaction must contain the group's partition of `__consumer_offsets` before they are written.
//! Clients before version 5 add it with AddOffsetsToTxn, and the server verifies that. From version 5 on the
//! server adds it (KIP-890).

use std::sync::Arc;

use dlog_broker_context::Context;
use dlog_broker_context::reply::Outcome;
use dlog_broker_coordinators::groups::{self, OFFSETS_TOPIC, Shard};
use dlog_broker_coordinators::transactions::{self, Membership};
use dlog_groups::{CommitTopic, Effect, GroupError, OffsetCommit, Producer, Reply, TopicResult};
use dlog_protocol::{ProtocolError, RawRequest, newer};
use dlog_storage::VerificationGuard;
use dlog_transactions::TopicPartition;
use kafka_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use super::commit_request::{Committer, refuse_all};
use super::permission::check_offsets_in_transaction;

/// Clients understand the error TRANSACTION_ABORTABLE from this version on (KIP-890).
const ABORTABLE: i16 = 4;
/// The server adds the group's partition from this version on (KIP-890).
const ADDS: i16 = 5;
/// Topics are named by id, and clients know the errors of member epochs, from this version on (KIP-848).
const TOPIC_IDS: i16 = 6;

/// Answers TxnOffsetCommit.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let has_ids = raw.version >= TOPIC_IDS;
    let (mut request, ids) = match has_ids {
        true => newer::txn_offset_commit_request(raw)?,
        false => (raw.decode()?, Vec::new()),
    };
    let rights = ctx.rights();
    let topics = std::mem::take(&mut request.topics);
    let (id, group_id) = (&request.transactional_id, &request.group_id);
    let topics = match check_offsets_in_transaction(&rights, id, group_id) {
        Ok(()) => {
            let committer = Committer {
                ctx,
                rights: &rights,
                group_id,
                generation_id: request.generation_id,
            };
            let store = |topics| commit(ctx, &request, topics);
            committer
                .commit(topics, has_ids.then_some(&ids), store)
                .await
        }
        Err(code) => refuse_all(&topics, code),
    };
    let response = TxnOffsetCommitResponse::default().with_topics(topics);
    let reply = match has_ids {
        true => newer::txn_offset_commit_reply(raw, &response, &ids),
        false => raw.reply(&response),
    };
    Ok(reply?.into())
}

/// An error applies to all partitions.
async fn commit(
    ctx: &Context,
    request: &TxnOffsetCommitRequest,
    topics: Vec<CommitTopic>,
) -> Result<Vec<TopicResult>, i16> {
    if topics.iter().all(|topic| topic.partitions.is_empty()) {
        return Ok(Vec::new());
    }
    if request.group_id.is_empty() {
        return Err(GroupError::InvalidGroupId.code());
    }
    let code = GroupError::code;
    let shard = groups::shard_of(&ctx.state, &request.group_id).await;
    let shard = shard.map_err(code)?;
    let producer = Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    };
    let guard = join(ctx, request, producer, &shard).await?;
    let commit = OffsetCommit {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        group_instance_id: request.group_instance_id.as_ref().map(ToString::to_string),
        generation_id: request.generation_id,
        retention_ms: None,
        knows_member_epochs: ctx.version >= TOPIC_IDS,
        topics,
    };
    let partition = shard.partition().clone();
    let asked = shard.ask_briefly(&ctx.state, |groups, time, token, effects| {
        // The shard is locked, and every end marker of this partition goes through it. So the transaction
        // cannot end between this check and the write.
        let log = partition.log().ok();
        let ended = log.is_some_and(|log| !log.is_verified(producer.id, producer.epoch, guard));
        if ended && verifies(ctx) {
            let reply = Reply::OffsetCommit(refused(&commit, GroupError::InvalidTxnState));
            effects.push(Effect::Reply { token, reply });
            return;
        }
        groups.commit_transactional_offsets(time, &commit, producer, token, effects);
    });
    match asked.await.map_err(code)? {
        Reply::OffsetCommit(results) => Ok(results),
        _ => Err(GroupError::UnknownServerError.code()),
    }
}

fn membership(ctx: &Context) -> Membership {
    Membership::of(ctx.version, ABORTABLE, ADDS)
}

fn verifies(ctx: &Context) -> bool {
    membership(ctx) == Membership::Add || transactions::verification_is_on(&ctx.state)
}

/// Makes sure that the group's partition is part of the transaction. Returns the guard that the log asks for
/// with the first write; `None` if the transaction has already written there.
async fn join(
    ctx: &Context,
    request: &TxnOffsetCommitRequest,
    producer: Producer,
    shard: &Arc<Shard>,
) -> Result<Option<VerificationGuard>, i16> {
    if !verifies(ctx) {
        return Ok(None);
    }
    let membership = membership(ctx);
    let log = shard
        .partition()
        .log()
        .map_err(|_| GroupError::NotCoordinator.code())?;
    let adds = membership == Membership::Add;
    let guard = log.begin_verification(producer.id, producer.epoch, NO_SEQUENCE, adds);
    if guard.is_none() {
        return Ok(None);
    }
    let partition = TopicPartition::new(OFFSETS_TOPIC, shard.partition().index);
    let id = &request.transactional_id;
    let joined = transactions::join(&ctx.state, id, producer, vec![partition], membership).await;
    match joined.into_iter().next() {
        Some(Ok(())) => Ok(guard),
        Some(Err(error)) => Err(error.code()),
        None => Err(GroupError::UnknownServerError.code()),
    }
}

/// Offsets are written without sequence numbers.
const NO_SEQUENCE: i32 = -1;

fn refused(commit: &OffsetCommit, error: GroupError) -> Vec<TopicResult> {
    let topics = commit.topics.iter().map(|topic| TopicResult {
        topic: topic.topic.clone(),
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| (partition.partition, Some(error)))
            .collect(),
    });
    topics.collect()
}
