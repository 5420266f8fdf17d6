//! Produce (key 0): checks and appends each batch at once. The answer is sent when all of them are
//! acknowledged: with `acks=1` by this log, with `acks=all` by all in-sync replicas.
//!
//! Only the reply waits for the flush, not the next request. So all requests that a client has in flight are
//! appended one after the other, in order, and share a flush. Two exceptions: before the first batch of a
//! transaction in a partition is appended, the coordinator is asked (see `transaction`). Topics with `dlog.schema.check` ask the
//! registry (see `schemas`).

mod check;
mod doubts;
mod refusals;
mod replica_timeout;
mod schemas;
mod transaction;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_storage::record::{RecordError, TimestampType};
use dlog_storage::{
    Acknowledged, AppendMode, Appended, CommittedAppend, Conditional, StorageError,
};
use futures_util::FutureExt;
use futures_util::future::Either;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use kafka_protocol::messages::{ApiKey, BrokerId, ProduceRequest, ProduceResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;
use uuid::Uuid;

use super::current_leader::{current_leader, is_elsewhere};
use super::metadata::leader_endpoints;
use crate::access::Traffic;
use crate::context::Context;
use crate::error::storage_error_code;
use crate::guard::Refused;
use crate::metrics::Waits;
use crate::net::refused_batches::{RefusedBatches, SentBatch};
use crate::net::reply::{Outcome, Reply};
use crate::partitions::{HostedTopic, Partition, TopicRef, TopicSettings};
use check::{BatchRefusal, Checked};
use dlog_protocol::{ProtocolError, RawRequest, encode_response};
use doubts::Doubt;
use refusals::Refusals;
use replica_timeout::ReplicaTimeout;
use schemas::Verdicts;
use transaction::{Admission, Admitted};

/// Versions from this one on name topics by id.
const TOPIC_IDS: i16 = 13;

/// Versions from this one on contain the leader of a partition that is refused.
const CURRENT_LEADER: i16 = 10;

/// The `acks` of a producer that waits for all in-sync replicas.
const ALL: i16 = -1;

/// How a request of this version names a topic.
fn named(version: i16, id: Uuid, name: &TopicName) -> TopicRef<'_> {
    match version {
        TOPIC_IDS.. => TopicRef::Id(id),
        _ => TopicRef::Name(name),
    }
}

/// An append whose acknowledgement is waited for, and where its result is in the response.
struct Wait {
    topic: usize,
    partition: usize,
    target: Arc<Partition>,
    leader_epoch: i32,
    /// Whether other replicas have to have the records as well.
    is_replicated: bool,
    acknowledged: Either<Acknowledged, CommittedAppend>,
}

impl Wait {
    /// The result of the append; `None` when other replicas take too long.
    async fn end(&mut self, timeout: &mut ReplicaTimeout) -> Option<Result<(), StorageError>> {
        let acknowledged = if self.is_replicated {
            Either::Left(timeout.wait(&self.target, &mut self.acknowledged))
        } else {
            Either::Right((&mut self.acknowledged).map(Some))
        };
        tokio::select! {
            biased;
            error = self.target.deposed(self.leader_epoch) => Some(Err(error)),
            result = acknowledged => result,
        }
    }
}

/// Whether a request has batches of a transaction, or of a topic with checks of schemas.
pub fn may_wait(ctx: &Context, request: &ProduceRequest) -> bool {
    transaction::is_transactional(request) || schemas::has_checks(ctx, request)
}

/// Answers Produce for a request that [may wait](may_wait) before its appends.
///
/// # Errors
/// As [`handle`].
pub async fn handle_waiting(
    ctx: &Context,
    raw: &RawRequest,
    request: ProduceRequest,
) -> Result<Outcome, ProtocolError> {
    let rights = ctx.rights();
    let whole = refuse_all(&request).or_else(|| transaction::refuse_all(&rights, &request));
    let refusals = Refusals::of(ctx, rights, &request, whole);
    let verdicts = schemas::check(ctx, &refusals, &request).await;
    let admission = match refusals.is_whole() || !transaction::is_transactional(&request) {
        false => transaction::admit(ctx, &refusals, &request).await,
        true => Admission::default(),
    };
    append(ctx, raw, request, &refusals, (&admission, &verdicts))
}

/// Answers Produce for all other requests.
///
/// # Errors
/// [`ProtocolError`] when the answer cannot be encoded.
pub fn handle(
    ctx: &Context,
    raw: &RawRequest,
    request: ProduceRequest,
) -> Result<Outcome, ProtocolError> {
    let whole = refuse_all(&request);
    let refusals = Refusals::of(ctx, ctx.rights(), &request, whole);
    append(
        ctx,
        raw,
        request,
        &refusals,
        (&Admission::default(), &Verdicts::default()),
    )
}

fn append(
    ctx: &Context,
    raw: &RawRequest,
    request: ProduceRequest,
    refusals: &Refusals<'_>,
    (admission, verdicts): (&Admission, &Verdicts),
) -> Result<Outcome, ProtocolError> {
    let acks = request.acks;
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let now_ms = ctx.state.now_ms();
    let (mut waits, mut doubts) = (Vec::new(), Vec::new());
    let mut replica_timeout = ReplicaTimeout::new(timeout);
    let mut throttle = Duration::ZERO;
    let mut responses = Vec::with_capacity(request.topic_data.len());
    let deferred = ctx.state.journal.defer_commit();
    for (at, topic) in request.topic_data.into_iter().enumerate() {
        let mut appending = Appending {
            ctx,
            acks,
            now_ms,
            topic: at,
            admission,
            verdicts,
            waits: &mut waits,
            doubts: &mut doubts,
            replica_timeout: &mut replica_timeout,
            throttle: &mut throttle,
        };
        responses.push(appending.topic(topic, refusals));
    }
    drop(deferred);
    throttle = throttle.max(ctx.charge(Traffic::Produced, raw.body.len()));
    // Send the reply at once and delay the client's next request instead (KIP-219).
    ctx.connection.mute(throttle);
    let failed = responses
        .iter()
        .flat_map(|t| &t.partition_responses)
        .any(|p| p.error_code != 0);
    if acks == 0 {
        return Ok(if failed {
            Outcome::Close
        } else {
            Outcome::Silent
        });
    }
    let throttle_ms = i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX);
    let mut response = ProduceResponse::default()
        .with_responses(responses)
        .with_throttle_time_ms(throttle_ms);
    let (version, correlation_id) = (raw.version, raw.correlation_id);
    if waits.is_empty() && doubts.is_empty() {
        name_leaders(ctx, &mut response);
        return reply(version, correlation_id, &response).map(Outcome::Ready);
    }
    // Without the client id, which is a slice of the receive buffer.
    let ctx = Context {
        client_id: None,
        ..ctx.clone()
    };
    Ok(Outcome::Pending(Box::pin(async move {
        let waits = acknowledge(&mut response, waits, replica_timeout).await;
        doubts::resolve(&ctx.state.cluster, doubts, &mut response).await;
        name_leaders(&ctx, &mut response);
        let reply = reply(version, correlation_id, &response).unwrap_or_else(|error| {
            tracing::error!(event = "answer_lost", %error, "a produce response could not be encoded");
            Reply::default()
        });
        Reply { waits, ..reply }
    })))
}

/// Runs work that compresses or decompresses and may take long. The other tasks of this worker thread move to
/// another one. This task waits, so the appends of its connection stay in order.
fn without_holding_up_others<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Whether a batch would be appended before one that its connection must send again.
fn would_overtake(
    refused: &RefusedBatches,
    sent: Option<SentBatch>,
    partition: &Partition,
) -> bool {
    let is_known = |id| partition.log().is_ok_and(|log| log.has_producer(id));
    partition.leads()
        && sent.is_some_and(|sent| refused.would_overtake(sent, || is_known(sent.producer_id)))
}

/// Checks a batch against the rules of its topic.
fn check_batch(
    records: Option<Bytes>,
    version: i16,
    settings: &TopicSettings,
    now_ms: i64,
) -> Result<Checked, BatchRefusal> {
    let may_take_long = check::may_take_long(records.as_ref(), settings, now_ms);
    let checking = || check::check(records, version, settings, now_ms);
    match may_take_long {
        true => without_holding_up_others(checking),
        false => checking(),
    }
}

/// A reason to refuse every batch of the request.
fn refuse_all(request: &ProduceRequest) -> Option<BatchRefusal> {
    (!matches!(request.acks, -1..=1)).then(|| {
        BatchRefusal::new(
            ResponseError::InvalidRequiredAcks,
            "acks must be -1, 0 or 1",
        )
    })
}

fn reply(
    version: i16,
    correlation_id: i32,
    response: &ProduceResponse,
) -> Result<Reply, ProtocolError> {
    let frame = encode_response(ApiKey::Produce, version, correlation_id, response)?;
    let mut reply = Reply::bytes(frame);
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses);
    reply
        .errors
        .extend(partitions.map(|p| p.error_code).filter(|&code| code != 0));
    Ok(reply)
}

/// Waits until all appends are acknowledged, and marks those that fail. Returns the time that was waited, by cause. This node's
/// flush may take as long as it needs, unless the node is deposed; `replica_timeout` limits the wait for other replicas.
async fn acknowledge(
    response: &mut ProduceResponse,
    waits: Vec<Wait>,
    mut replica_timeout: ReplicaTimeout,
) -> Waits {
    let began = Instant::now();
    let mut is_local = false;
    for mut wait in waits {
        is_local |= !wait.is_replicated;
        let acknowledged = wait.end(&mut replica_timeout).await;
        let refusal = match acknowledged {
            Some(Ok(()))
                if !wait.is_replicated || wait.target.standing().has_enough_in_sync(|_| true) =>
            {
                continue;
            }
            // The record is committed, but too few replicas have it: one that lost its disk meanwhile had been counted.
            Some(Ok(())) => ResponseError::NotEnoughReplicasAfterAppend.into(),
            Some(Err(error)) => {
                let code = match error {
                    // Another leader did not have the record. The producer sends it to that leader.
                    StorageError::OffsetOutOfRange { .. } => ResponseError::NotLeaderOrFollower,
                    _ => storage_error_code(&error),
                };
                if code != ResponseError::NotLeaderOrFollower {
                    let topic = &response.responses[wait.topic];
                    let partition = topic.partition_responses[wait.partition].index;
                    tracing::error!(event = "append_not_acknowledged", topic = %topic.name.0, topic_id = %topic.topic_id, partition, %error, "an append was not acknowledged");
                }
                BatchRefusal::new(code, error.to_string())
            }
            None => ResponseError::RequestTimedOut.into(),
        };
        let slot = &mut response.responses[wait.topic].partition_responses[wait.partition];
        fail(slot, &refusal);
    }
    let ended = Instant::now();
    let flushed_at = replica_timeout.flushed_at().filter(|_| !is_local);
    let on_disk = flushed_at.unwrap_or(ended);
    Waits {
        disk: on_disk - began,
        replicas: ended - on_disk,
        ..Waits::default()
    }
}

/// Adds the current leader, and its endpoint, to results that were refused because another node leads the partition.
fn name_leaders(ctx: &Context, response: &mut ProduceResponse) {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses);
    let mut errors = partitions.filter_map(|slot| ResponseError::try_from_code(slot.error_code));
    if ctx.version < CURRENT_LEADER || !errors.any(is_elsewhere) {
        return;
    }
    let image = ctx.state.image();
    let mut leaders = Vec::new();
    for topic in &mut response.responses {
        let named = named(ctx.version, topic.topic_id, &topic.name);
        for slot in &mut topic.partition_responses {
            let error = ResponseError::try_from_code(slot.error_code);
            let leader = error
                .filter(|error| is_elsewhere(*error))
                .and_then(|_| current_leader(&image, named, slot.index));
            if let Some(leader) = leader {
                slot.current_leader = LeaderIdAndEpoch::default()
                    .with_leader_id(BrokerId(leader.node_id))
                    .with_leader_epoch(leader.epoch);
                leaders.push(leader);
            }
        }
    }
    let endpoints = leader_endpoints(ctx, &image, leaders.into_iter()).into_iter();
    response.node_endpoints = endpoints
        .map(|(broker, endpoint)| {
            NodeEndpoint::default()
                .with_node_id(BrokerId(broker.node_id))
                .with_host(StrBytes::from_string(endpoint.host))
                .with_port(i32::from(endpoint.port))
                .with_rack(broker.rack.map(StrBytes::from_string))
        })
        .collect();
}

/// The error for a producer when the disk is full. It is a retriable one, so that the producer tries again
/// and loses no records.
fn disk_full(refused: Refused) -> BatchRefusal {
    let Refused {
        free_bytes,
        reserve_bytes,
    } = refused;
    BatchRefusal::new(
        ResponseError::KafkaStorageError,
        format!(
            "the disk is full: {free_bytes} bytes are free and {reserve_bytes} are reserved; records are accepted again when there is room"
        ),
    )
}

fn fail(slot: &mut PartitionProduceResponse, refusal: &BatchRefusal) {
    slot.error_code = refusal.code.code();
    slot.base_offset = -1;
    slot.log_append_time_ms = -1;
    slot.error_message =
        (!refusal.message.is_empty()).then(|| StrBytes::from_string(refusal.message.clone()));
    slot.record_errors = refusal
        .records
        .iter()
        .map(|(index, message)| {
            BatchIndexAndErrorMessage::default()
                .with_batch_index(*index)
                .with_batch_index_error_message(Some(StrBytes::from_string(message.clone())))
        })
        .collect();
}

/// The appends of one topic of a request.
struct Appending<'a> {
    ctx: &'a Context,
    acks: i16,
    now_ms: i64,
    topic: usize,
    admission: &'a Admission,
    verdicts: &'a Verdicts,
    waits: &'a mut Vec<Wait>,
    doubts: &'a mut Vec<Doubt>,
    replica_timeout: &'a mut ReplicaTimeout,
    /// How long the client has to wait with its next request.
    throttle: &'a mut Duration,
}

impl Appending<'_> {
    fn topic(&mut self, data: TopicProduceData, refusals: &Refusals<'_>) -> TopicProduceResponse {
        let state = &self.ctx.state;
        let named = named(self.ctx.version, data.topic_id, &data.name);
        let hosted = state.hosted(named);
        if let Some(topic) = &hosted {
            self.ctx.connection.topics.note(topic);
        }
        let refusal = refusals.of_topic(self.topic, hosted.as_deref());
        let mut slots = Vec::with_capacity(data.partition_data.len());
        for (at, partition) in data.partition_data.into_iter().enumerate() {
            let index = partition.index;
            let here = hosted
                .as_ref()
                .and_then(|topic| Some((topic, topic.partition(index)?)));
            let (records, refused) = (
                partition.records.clone(),
                &self.ctx.connection.refused_batches,
            );
            let sent = || {
                SentBatch::new(
                    (data.topic_id, data.name.as_str(), index),
                    records.as_deref()?,
                )
            };
            let appended = match (here, &refusal) {
                (_, Some(refusal)) => Err(refusal.clone()),
                (None, None) => Err(state.why_absent(named, index).into()),
                (Some((_, found)), None)
                    if !refused.is_empty() && would_overtake(refused, sent(), found) =>
                {
                    let message = "an earlier batch of the producer was refused, and must be sent again first";
                    Err(BatchRefusal::new(ResponseError::NotEnoughReplicas, message))
                }
                (Some((topic, found)), None) => self.partition(topic, found, at, partition),
            };
            slots.push(appended.unwrap_or_else(|refusal| {
                if let Some(sent) = sent().filter(|_| refusal.code.is_retriable()) {
                    refused.note(sent);
                }
                if refusal.code == ResponseError::CorruptMessage {
                    state.metrics.damaged_by_producers.inc();
                }
                tracing::debug!(connection = self.ctx.connection.id, topic = %data.name.0, partition = index, code = refusal.code.code(), reason = refusal.message, "batch refused");
                let mut slot = PartitionProduceResponse::default().with_index(index).with_log_start_offset(-1);
                fail(&mut slot, &refusal);
                slot
            }));
        }
        // A copy: the name in the request is a slice of the whole receive buffer, which must not live
        // until the flush.
        let name = TopicName(StrBytes::from_string(data.name.to_string()));
        TopicProduceResponse::default()
            .with_name(name)
            .with_topic_id(data.topic_id)
            .with_partition_responses(slots)
    }

    fn partition(
        &mut self,
        topic: &HostedTopic,
        partition: &Arc<Partition>,
        at: usize,
        data: PartitionProduceData,
    ) -> Result<PartitionProduceResponse, BatchRefusal> {
        self.check_replicas(partition)?;
        let admitted = self.admission.of((self.topic, at));
        if let Some(Err(refusal)) = admitted {
            if doubts::is_about_producers(refusal.code) {
                self.doubts.extend(Doubt::of(
                    partition,
                    partition.leader_epoch(),
                    (self.topic, at),
                ));
            }
            return Err(refusal.clone());
        }
        let settings = topic.settings.load();
        let batch = match settings.schema_checks.is_on() {
            true => self.verdicts.of((self.topic, at)),
            false => check_batch(data.records, self.ctx.version, &settings, self.now_ms),
        }?;
        let (bytes, records) = (batch.bytes.len(), batch.records);
        let wait = self.ctx.state.guard.admit(&self.ctx.state, bytes);
        *self.throttle = wait.map_err(disk_full)?.max(*self.throttle);
        let appended = self.append(partition, at, batch, settings.timestamp_type, admitted)?;
        self.ctx.state.compaction.client_served();
        topic.metrics.bytes_in.inc_by(bytes as u64);
        topic.metrics.messages_in.inc_by(records);
        let slot = PartitionProduceResponse::default()
            .with_index(data.index)
            .with_base_offset(appended.base_offset)
            .with_log_append_time_ms(appended.log_append_time_ms.unwrap_or(-1))
            .with_log_start_offset(appended.log_start_offset);
        if self.acks != 0 {
            let log = partition.log()?;
            let acknowledged = match self.acks {
                ALL => Either::Right(log.committed_append(&appended)),
                _ => Either::Left(log.acknowledged_append(&appended)),
            };
            let is_ready = match &acknowledged {
                Either::Left(local) => local.is_ready(),
                Either::Right(committed) => committed.is_ready(),
            };
            if !is_ready {
                let is_replicated = self.acks == ALL && log.is_replicated();
                if is_replicated {
                    self.replica_timeout
                        .begin_after(log.acknowledged_append(&appended));
                }
                self.waits.push(Wait {
                    topic: self.topic,
                    partition: at,
                    target: partition.clone(),
                    leader_epoch: partition.leader_epoch(),
                    is_replicated,
                    acknowledged,
                });
            }
        }
        Ok(slot)
    }

    /// Refuses batches of partitions that other nodes lead, and those with `acks=all` when too few replicas are in sync.
    fn check_replicas(&self, partition: &Partition) -> Result<(), BatchRefusal> {
        partition.check_leader(-1)?;
        let standing = partition.standing();
        if self.acks != ALL || standing.state.replicas.len() < 2 {
            return Ok(());
        }
        let (cluster, image) = (&self.ctx.state.cluster, self.ctx.state.image());
        let own = self.ctx.state.node_id();
        let is_there = |node| node == own || cluster.is_there(&image, node);
        match standing.has_enough_in_sync(is_there) {
            true => Ok(()),
            false => Err(BatchRefusal::new(
                ResponseError::NotEnoughReplicas,
                format!(
                    "fewer replicas are in sync than min.insync.replicas requires ({})",
                    standing.min_insync
                ),
            )),
        }
    }

    fn append(
        &mut self,
        partition: &Arc<Partition>,
        at: usize,
        batch: Checked,
        timestamp_type: TimestampType,
        admitted: Option<&Admitted>,
    ) -> Result<Appended, BatchRefusal> {
        let leader_epoch = partition.leader_epoch();
        let mode = AppendMode::Leader {
            leader_epoch,
            log_append_time: (timestamp_type == TimestampType::LogAppendTime)
                .then_some(self.now_ms),
        };
        let slot = (self.topic, at);
        let doubt = || Doubt::of(partition, leader_epoch, slot);
        let log = partition.log()?;
        let appended = match (batch.expected_offset, admitted) {
            (Some(expected), _) => match log.append_at(batch.bytes, mode, expected) {
                Ok(Conditional::Appended(appended)) => Ok(appended),
                Ok(Conditional::Refused { log_end, committed }) => {
                    self.doubts
                        .extend((log_end < expected).then(doubt).flatten());
                    self.delay_refusal(partition, at, committed);
                    return Err(RecordError::UnexpectedOffset { expected, log_end }.into());
                }
                Err(error) => Err(error),
            },
            (None, Some(Ok(guard))) => log.append_verified(batch.bytes, mode, *guard),
            (None, _) => log.append_batches(batch.bytes, mode),
        };
        appended.map_err(|error| {
            if matches!(error, StorageError::Io { .. } | StorageError::Offline { .. } | StorageError::Damaged { .. }) {
                tracing::error!(event = "append_failed", topic = %partition.topic, partition = partition.index, %error, "append failed");
            }
            let code = storage_error_code(&error);
            self.doubts.extend(doubts::is_about_producers(code).then(doubt).flatten());
            BatchRefusal::new(code, error.to_string())
        })
    }

    /// Delays the refusal of a conditional append until it is final. If the wait fails, a retriable error replaces the refusal.
    fn delay_refusal(&mut self, partition: &Arc<Partition>, at: usize, committed: CommittedAppend) {
        if committed.is_ready() {
            return;
        }
        let is_replicated = partition.standing().state.replicas.len() > 1;
        self.waits.push(Wait {
            topic: self.topic,
            partition: at,
            target: partition.clone(),
            leader_epoch: partition.leader_epoch(),
            is_replicated,
            acknowledged: Either::Right(committed),
        });
    }
}
