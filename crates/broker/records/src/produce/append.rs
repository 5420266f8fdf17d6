//! Checks and appends the batches of a request, in their order.
//!
//! | once for each | work |
//! |---|---|
//! | request | the clock, the liveness of nodes, the commit of the journal, the pace of compaction |
//! | topic | its lookup, refusal, settings and metrics; the disk guard, while the disk has much room |
//! | batch | the role of its partition, its check, its append |

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_broker_context::Context;
use dlog_broker_context::connection::refused_batches::{RefusedBatches, SentBatch};
use dlog_broker_node::disk_space::Refused;
use dlog_broker_node::error::storage_error_code;
use dlog_broker_node::partitions::{HostedTopic, Partition, TopicSettings};
use dlog_storage::record::{BATCH_HEADER_BYTES, RecordError, TimestampType};
use dlog_storage::{AppendMode, Appended, Conditional, StorageError, VerificationGuard};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::TopicProduceResponse;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::pending::{Pending, Target};
use super::replicas::Liveness;
use super::{
    ALL, Admission, BatchRefusal, Checked, Place, Refusals, Verdicts, check_batch, deposed_leader,
    named, response, transaction,
};

/// The decisions about a request that precede its first append.
pub(super) struct Clearance<'a> {
    pub(super) refusals: Refusals<'a>,
    pub(super) admission: Admission,
    pub(super) verdicts: Verdicts,
}

/// A request after its appends.
pub(super) struct Produced {
    /// The results, if nothing in `pending` fails.
    pub(super) response: ProduceResponse,
    pub(super) pending: Pending,
    /// How long the disk guard delays the client's next request.
    pub(super) throttle: Duration,
}

/// Appends or refuses each batch of a request.
pub(super) fn append_request(
    ctx: &Context,
    request: ProduceRequest,
    clearance: &Clearance<'_>,
) -> Produced {
    let state = &ctx.state;
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let mut appender = Appender {
        ctx,
        clearance,
        acks: request.acks,
        now_ms: state.now_ms(),
        liveness: Liveness::new(&state.cluster, state.node_id()),
        pending: Pending::new(timeout),
        admitted_bytes: 0,
        throttle: Duration::ZERO,
        has_appended: false,
    };
    let mut responses = Vec::with_capacity(request.topic_data.len());
    let deferred = state.journal.defer_commit();
    for (at, data) in request.topic_data.into_iter().enumerate() {
        responses.push(appender.append_topic(at, data));
    }
    drop(deferred);
    if appender.has_appended {
        state.compaction.client_served();
    }
    Produced {
        response: ProduceResponse::default().with_responses(responses),
        pending: appender.pending,
        throttle: appender.throttle,
    }
}

/// The state that the batches of one request share.
struct Appender<'a> {
    ctx: &'a Context,
    clearance: &'a Clearance<'a>,
    acks: i16,
    now_ms: i64,
    liveness: Liveness<'a>,
    pending: Pending,
    /// Bytes that the disk guard has admitted ahead, and that no batch has used yet.
    admitted_bytes: usize,
    throttle: Duration,
    has_appended: bool,
}

/// The state that the batches of one topic share.
struct OpenTopic<'a> {
    hosted: &'a HostedTopic,
    settings: Arc<TopicSettings>,
    appended_bytes: u64,
    appended_records: u64,
}

impl Appender<'_> {
    fn append_topic(&mut self, topic_at: usize, data: TopicProduceData) -> TopicProduceResponse {
        let ctx = self.ctx;
        let named = named(ctx.version, data.topic_id, &data.name);
        let hosted = ctx.state.hosted(named);
        if let Some(hosted) = &hosted {
            ctx.connection.topics.note(hosted);
        }
        let hosted = hosted.as_deref();
        let refusal = self.clearance.refusals.of_topic(topic_at, hosted);
        let mut topic = match (hosted, &refusal) {
            (Some(hosted), None) => Some(self.open_topic(hosted, &data.partition_data)),
            _ => None,
        };
        let mut slots = Vec::with_capacity(data.partition_data.len());
        for (at, batch) in data.partition_data.into_iter().enumerate() {
            let (index, mut records) = (batch.index, batch.records);
            // A copy, because the append consumes the bytes.
            let header: Option<[u8; BATCH_HEADER_BYTES]> =
                records.as_ref().and_then(|it| it.first_chunk().copied());
            let sent = || SentBatch::new((data.topic_id, data.name.as_str(), index), &header?);
            let partition = hosted.and_then(|hosted| hosted.partition(index));
            let result = match (&refusal, &mut topic, partition) {
                (Some(refusal), ..) => Err(refusal.clone()),
                (None, Some(topic), Some(partition)) => {
                    let append =
                        || self.append_batch(topic, partition, (topic_at, at), records.take());
                    append_in_order(&ctx.connection.refused_batches, partition, sent, append)
                }
                (None, ..) => Err(ctx.state.why_absent(named, index).into()),
            };
            if let Err(refusal) = &result {
                note_refusal(ctx, &data.name, index, sent(), refusal);
            }
            slots.push(response::slot(index, &result));
        }
        if let Some(topic) = &topic {
            self.close_topic(topic);
        }
        // A copy: the name in the request is a slice of the whole receive buffer, which must not live
        // until the flush.
        let name = TopicName(StrBytes::from_string(data.name.to_string()));
        TopicProduceResponse::default()
            .with_name(name)
            .with_topic_id(data.topic_id)
            .with_partition_responses(slots)
    }

    fn open_topic<'t>(
        &mut self,
        hosted: &'t HostedTopic,
        batches: &[PartitionProduceData],
    ) -> OpenTopic<'t> {
        self.pending
            .reserve(batches.len().min(hosted.partitions().len()));
        self.admit_ahead(batches);
        OpenTopic {
            hosted,
            settings: hosted.settings.load_full(),
            appended_bytes: 0,
            appended_records: 0,
        }
    }

    fn close_topic(&mut self, topic: &OpenTopic<'_>) {
        if topic.appended_bytes > 0 {
            self.has_appended = true;
            let metrics = &topic.hosted.metrics;
            metrics.bytes_in.inc_by(topic.appended_bytes);
            metrics.messages_in.inc_by(topic.appended_records);
        }
    }

    fn append_batch(
        &mut self,
        topic: &mut OpenTopic<'_>,
        partition: &Arc<Partition>,
        place: Place,
        records: Option<Bytes>,
    ) -> Result<Appended, BatchRefusal> {
        let standing = partition.standing_as_leader()?;
        if self.acks == ALL {
            self.liveness.check_in_sync(&standing)?;
        }
        let target = Target {
            place,
            partition,
            leader_epoch: standing.state.leader_epoch,
        };
        let verification = match self.clearance.admission.of(place) {
            Some(Err(refusal)) => return Err(self.refuse(target, refusal.clone())),
            Some(Ok(guard)) => Some(guard),
            None => None,
        };
        let settings = &*topic.settings;
        let batch = if settings.schema_checks.is_on() {
            self.clearance.verdicts.of(place)?
        } else {
            check_batch(
                records,
                self.ctx.version,
                &topic.hosted.name,
                settings,
                self.now_ms,
            )?
        };
        let (bytes, records) = (batch.bytes.len(), batch.records);
        self.admit(bytes).map_err(disk_full)?;
        let appended = self.write(target, batch, settings.timestamp_type, verification)?;
        topic.appended_bytes += bytes as u64;
        topic.appended_records += records;
        Ok(appended)
    }

    /// Appends a checked batch to its log. `verification` is set for a batch that was admitted to a transaction.
    fn write(
        &mut self,
        target: Target<'_>,
        batch: Checked,
        timestamp_type: TimestampType,
        verification: Option<&Option<VerificationGuard>>,
    ) -> Result<Appended, BatchRefusal> {
        let mode = AppendMode::Leader {
            leader_epoch: target.leader_epoch,
            log_append_time: (timestamp_type == TimestampType::LogAppendTime)
                .then_some(self.now_ms),
        };
        let log = target.partition.log()?;
        let is_transactional = transaction::contains(&batch.bytes);
        let result = match (batch.expected_offset, verification) {
            (None, None) => log.append_batches(batch.bytes, mode),
            (None, Some(guard)) => log.append_verified(batch.bytes, mode, *guard),
            (Some(expected), _) => match log.append_at(batch.bytes, mode, expected) {
                Ok(Conditional::Appended(appended)) => Ok(appended),
                Ok(Conditional::Refused { log_end, committed }) => {
                    if log_end < expected {
                        self.pending.doubt(target);
                    }
                    self.pending.delay_refusal(target, committed);
                    return Err(RecordError::UnexpectedOffset { expected, log_end }.into());
                }
                Err(error) => Err(error),
            },
        };
        if is_transactional && is_duplicate(&result) {
            self.pending.doubt(target);
        }
        let appended =
            result.map_err(|error| self.refuse(target, append_failed(target.partition, &error)))?;
        self.pending.add(target, log, &appended, self.acks);
        Ok(appended)
    }

    /// Returns the refusal, and has it confirmed if a deposed leader could get it wrong.
    fn refuse(&mut self, target: Target<'_>, refusal: BatchRefusal) -> BatchRefusal {
        if deposed_leader::is_about_producers(refusal.code) {
            self.pending.doubt(target);
        }
        refusal
    }

    /// Passes the disk guard once for several batches. On a disk that fills up, each batch passes it alone.
    fn admit_ahead(&mut self, batches: &[PartitionProduceData]) {
        let records = batches.iter().filter_map(|batch| batch.records.as_ref());
        let bytes = records.map(Bytes::len).sum();
        let is_admitted = self.ctx.state.guard.try_admit(bytes);
        self.admitted_bytes = if is_admitted { bytes } else { 0 };
    }

    /// Passes the disk guard, unless it has admitted these bytes ahead.
    fn admit(&mut self, bytes: usize) -> Result<(), Refused> {
        let state = &self.ctx.state;
        match self.admitted_bytes.checked_sub(bytes) {
            Some(left) => self.admitted_bytes = left,
            None => self.throttle = self.throttle.max(state.guard.admit(state, bytes)?),
        }
        Ok(())
    }
}

/// Whether the log has taken a batch for the retry of one that it contains.
fn is_duplicate(result: &Result<Appended, StorageError>) -> bool {
    matches!(
        result,
        Ok(Appended {
            duplicate: true,
            ..
        }) | Err(StorageError::Record(RecordError::DuplicateSequence { .. }))
    )
}

/// Calls `append` at most once. Returns a retriable error for a batch that follows one that its connection must send again.
fn append_in_order(
    refused: &RefusedBatches,
    partition: &Partition,
    sent: impl FnOnce() -> Option<SentBatch>,
    mut append: impl FnMut() -> Result<Appended, BatchRefusal>,
) -> Result<Appended, BatchRefusal> {
    let sent = (!refused.is_empty()).then(sent).flatten();
    let Some(sent) = sent.filter(|sent| refused.expects_retry(*sent)) else {
        return append().map_err(|refusal| retry_first_gap(partition, refusal));
    };
    partition.standing_as_leader()?;
    // Only a log that knows the producer checks its sequence numbers.
    let checked = partition
        .log()?
        .has_producer(sent.producer_id)
        .then(&mut append);
    let is_in_order = || match &checked {
        Some(Ok(_)) => true,
        Some(Err(refusal)) => refusal.code != ResponseError::OutOfOrderSequenceNumber,
        None => false,
    };
    if refused.would_overtake(sent, is_in_order) {
        let message = "an earlier batch of the producer was refused, and must be sent again first";
        return Err(BatchRefusal::new(ResponseError::NotEnoughReplicas, message));
    }
    checked.unwrap_or_else(append)
}

/// Makes a sequence gap retriable if the partition may have had another leader, to which the missing batch was sent.
///
/// The connection remembers this refusal. If the retry of the same batch still finds a gap, it receives the original error.
fn retry_first_gap(partition: &Partition, refusal: BatchRefusal) -> BatchRefusal {
    let state = &partition.standing().state;
    let may_have_moved = state.replicas.len() > 1 && state.leader_epoch > 0;
    if refusal.code == ResponseError::OutOfOrderSequenceNumber && may_have_moved {
        BatchRefusal::new(ResponseError::NotEnoughReplicas, refusal.message)
    } else {
        refusal
    }
}

/// Counts and logs a refusal, and remembers it for [`append_in_order`].
fn note_refusal(
    ctx: &Context,
    topic: &str,
    partition: i32,
    sent: Option<SentBatch>,
    refusal: &BatchRefusal,
) {
    if let Some(sent) = sent
        && refusal.code.is_retriable()
    {
        ctx.connection.refused_batches.note(sent);
    }
    if refusal.code == ResponseError::CorruptMessage {
        ctx.state.metrics.damaged_by_producers.inc();
    }
    tracing::debug!(connection = ctx.connection.id, %topic, partition, code = refusal.code.code(), reason = refusal.message, "batch refused");
}

/// The error for a producer whose batch the log did not take. Faults of the log itself are logged.
fn append_failed(partition: &Partition, error: &StorageError) -> BatchRefusal {
    if matches!(
        error,
        StorageError::Io { .. } | StorageError::Offline { .. } | StorageError::Damaged { .. }
    ) {
        tracing::error!(event = "append_failed", topic = %partition.topic, partition = partition.index, %error, "append failed");
    }
    BatchRefusal::new(storage_error_code(error), error.to_string())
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
            "the disk is full: {free_bytes} bytes are free and {reserve_bytes} are reserved; records are accepted again when space is \
             freed"
        ),
    )
}
