//! ShareAcknowledge (key 79), and the acknowledgements that come with a ShareFetch (KIP-932).

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_context::reply::Outcome;
use dlog_broker_coordinators::share::{ShareRefusal, TopicPartition, limits};
use dlog_broker_node::partitions::TopicRef;
use dlog_protocol::newer::share;
use dlog_protocol::newer::share_acknowledge::{RejectReason, decode_request};
use dlog_protocol::{ProtocolError, RawRequest};
use dlog_security::acl::{Operation, Resource};
use dlog_share::{AcknowledgeKind, AcknowledgementBatch, SessionKey, check_acknowledgements};
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

/// Renewals are known from this version on.
const RENEWALS: i16 = 2;

/// Longest id of a member.
const MAX_MEMBER_CHARS: usize = 36;

/// The group and member of the request.
///
/// # Errors
/// If an id is missing or too long.
pub(super) fn session_key(
    group_id: Option<&StrBytes>,
    member_id: Option<&StrBytes>,
) -> Result<SessionKey, ShareRefusal> {
    let group = group_id.ok_or(ResponseError::InvalidRequest)?;
    let is_valid = |id: &&StrBytes| !id.is_empty() && id.chars().count() <= MAX_MEMBER_CHARS;
    let member = member_id
        .filter(is_valid)
        .ok_or(ResponseError::InvalidRequest)?;
    Ok(SessionKey {
        group: Arc::from(group.as_str()),
        member: Arc::from(member.as_str()),
    })
}

/// Answers ShareAcknowledge.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let (request, mut reasons) = decode_request(raw)?;
    reasons.sort_by_key(|it| it.partition);
    let rights = ctx.rights();
    let refuse = |refusal: ShareRefusal| {
        let reply = share::share_acknowledge_reply(raw, (refusal.error.code(), 0), &[]);
        reply.map(Outcome::from)
    };
    let key = match session_key(request.group_id.as_ref(), request.member_id.as_ref()) {
        Ok(key) => key,
        Err(refusal) => return refuse(refusal),
    };
    if !rights.may(Operation::Read, Resource::group(&key.group)) {
        return refuse(ResponseError::GroupAuthorizationFailed.into());
    }
    let is_final = match ctx
        .state
        .share
        .session_acknowledge(&key, request.session_epoch)
    {
        Ok(is_final) => is_final,
        Err(error) => return refuse(error.into()),
    };
    let may_renew = raw.version >= RENEWALS && request.is_renewal;
    let mut results = acknowledge(ctx, &rights, &key, request.topics, &reasons, may_renew).await;
    if is_final {
        ctx.state.share.end_session(&ctx.state, &key);
    }
    let mut topics: Vec<(Uuid, Vec<share::AcknowledgeResult>)> = Vec::new();
    results.sort_by_key(|(of, _)| *of);
    for ((topic, index), refusal) in results {
        let code = refusal.map_or(0, |refusal| refusal.error.code());
        let result = (index, code, refusal.and_then(|refusal| refusal.message));
        match topics.last_mut() {
            Some((id, partitions)) if *id == topic => partitions.push(result),
            _ => topics.push((topic, vec![result])),
        }
    }
    let lock_ms = i32::try_from(limits(&ctx.state, &key.group).lock_ms).unwrap_or(i32::MAX);
    let reply = share::share_acknowledge_reply(raw, (0, lock_ms), &topics)?;
    Ok(reply.into())
}

/// Applies the acknowledgements of a request and waits until they are stored. The result has only partitions
/// with acknowledgements. `reasons` must be sorted by partition.
pub(super) async fn acknowledge(
    ctx: &Context,
    rights: &Rights<'_>,
    key: &SessionKey,
    topics: Vec<share::Acknowledged>,
    reasons: &[RejectReason],
    may_renew: bool,
) -> Vec<(TopicPartition, Option<ShareRefusal>)> {
    let mut results = Vec::new();
    let mut waiting = Vec::new();
    let mut readable = ReadableTopics::new(rights);
    let mut counts = Counts::default();
    for (of, batches) in by_partition(topics) {
        let later = &reasons[reasons.partition_point(|it| it.partition < of)..];
        let reasons = &later[..later.partition_point(|it| it.partition == of)];
        let begun = match readable.check(of.0) {
            Ok(()) => begin(ctx, key, of, &batches, reasons, may_renew),
            Err(error) => Err(error.into()),
        };
        if begun.is_ok() {
            batches.iter().for_each(|batch| counts.add(batch));
        }
        match begun {
            Err(refusal) => results.push((of, Some(refusal))),
            Ok(None) => results.push((of, None)),
            Ok(Some(receiver)) => waiting.push((of, receiver)),
        }
    }
    if counts != Counts::default()
        && let Some(worker) = ctx.state.share.workers.get(key)
    {
        worker.record_acknowledgement(counts.finished, counts.released, ctx.state.monotonic_ms());
    }
    for (of, receiver) in waiting {
        let stopped = Err(ShareRefusal::from(ResponseError::CoordinatorNotAvailable));
        let result = receiver.await.unwrap_or(stopped);
        results.push((of, result.err()));
    }
    results
}

/// The numbers of offsets whose deliveries a request ends.
#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    finished: i64,
    released: i64,
}

impl Counts {
    fn add(&mut self, batch: &AcknowledgementBatch) {
        let offsets_per_kind = match batch.kinds.len() {
            1 => batch.last.saturating_sub(batch.first).saturating_add(1),
            _ => 1,
        };
        for &kind in &batch.kinds {
            let count = match AcknowledgeKind::from_id(kind) {
                Some(AcknowledgeKind::Renew) | None => continue,
                Some(AcknowledgeKind::Release) => &mut self.released,
                Some(_) => &mut self.finished,
            };
            *count = count.saturating_add(offsets_per_kind);
        }
    }
}

/// The topics of a request, as far as the caller may read them.
pub(super) struct ReadableTopics<'a> {
    rights: &'a Rights<'a>,
    /// The last answer. The partitions of a topic mostly follow each other, so it has one decision.
    last: Option<(Uuid, Result<(), ResponseError>)>,
}

impl<'a> ReadableTopics<'a> {
    pub(super) fn new(rights: &'a Rights<'a>) -> Self {
        Self { rights, last: None }
    }

    /// Checks that the caller may read the topic with this id.
    pub(super) fn check(&mut self, id: Uuid) -> Result<(), ResponseError> {
        if let Some((_, known)) = self.last.filter(|(last, _)| *last == id) {
            return known;
        }
        let checked = self.rights.check_topic(Operation::Read, TopicRef::Id(id));
        let result = checked.map_err(|denied| denied.code);
        self.last = Some((id, result));
        result
    }
}

/// Groups the batches by partition, in the order of the topics. If the request names a partition twice, its batches are
/// joined.
fn by_partition(
    topics: Vec<share::Acknowledged>,
) -> BTreeMap<TopicPartition, Vec<AcknowledgementBatch>> {
    let mut found: BTreeMap<TopicPartition, Vec<_>> = BTreeMap::new();
    for (topic, partitions) in topics {
        for (index, batches) in partitions {
            if !batches.is_empty() {
                let batches = batches.into_iter().map(|batch| AcknowledgementBatch {
                    first: batch.first,
                    last: batch.last,
                    kinds: batch.kinds,
                });
                found.entry((topic, index)).or_default().extend(batches);
            }
        }
    }
    found
}

fn begin(
    ctx: &Context,
    key: &SessionKey,
    of: TopicPartition,
    batches: &[AcknowledgementBatch],
    reasons: &[RejectReason],
    may_renew: bool,
) -> Result<Option<dlog_broker_coordinators::share::Acknowledging>, ShareRefusal> {
    let (_, partition) = ctx.state.find_partition(TopicRef::Id(of.0), of.1)?;
    if !partition.leads() {
        return Err(ResponseError::NotLeaderOrFollower.into());
    }
    // Kafka sends no message here either.
    check_acknowledgements(batches, may_renew).map_err(|_| ResponseError::InvalidRequest)?;
    let part = ctx.state.share.find(&key.group, of);
    let part = part.ok_or(ResponseError::UnknownTopicOrPartition)?;
    part.acknowledge(&ctx.state, &key.member, batches, reasons)
}
