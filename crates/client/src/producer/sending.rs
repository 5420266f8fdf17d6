//! Sends one batch: attempts, retries, and the result for its records.
//!
//! Invariants: a retry has the same sequence number as the first attempt, so the broker writes the batch only
//! once. The batch gets a new sequence number only if the broker has certainly not written it. If sending is
//! given up and the batch may have been written, it fails as [`ClientError::Uncertain`]. After a refused record, the others are
//! sent under a new producer id, so that each sequence number of the old id always belongs to the same record:
//! [`super::resume`] relies on that.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use dlog_storage::record::{Batch, BatchBuilder, Compression, Record, add_to_sequence};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use super::{DeliveryReport, OnDelay, identify};
use crate::cluster::Client;
use crate::error::{ClientError, Result};
use crate::throttle::Quota;

/// Limit of new producer ids for one batch. A broker that rejects all of them is broken, and the retries would never end.
const MAX_IDENTITIES: u32 = 3;

/// Delay of a batch after which the caller is notified. The election of a new leader takes less time.
const NOTABLE_DELAY: Duration = Duration::from_secs(1);

/// The producer id and epoch that this client uses in a partition, and the sequence number of the next record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdentity {
    /// Producer id.
    pub id: i64,
    /// Its epoch.
    pub epoch: i16,
    /// Sequence number of the next record.
    pub sequence: i32,
}

impl ProducerIdentity {
    /// The identity of the record that was sent `records` records earlier.
    #[must_use]
    pub fn before(mut self, records: usize) -> Self {
        let records = i32::try_from(records).unwrap_or(i32::MAX);
        self.sequence = self.sequence.wrapping_sub(records) & i32::MAX;
        self
    }

    fn advance(&mut self, records: usize) {
        // After the largest sequence number comes 0.
        let records = i32::try_from(records).unwrap_or(i32::MAX);
        self.sequence = add_to_sequence(self.sequence, records);
    }
}

/// The result of sending a batch.
pub(super) struct Outcome {
    pub(super) partition: i32,
    /// Bytes that it took in the producer's buffer.
    pub(super) buffered: usize,
    /// Results of its records, in their order.
    pub(super) settled: Vec<DeliveryReport>,
    /// Number of records after these that were given up, and the reason.
    pub(super) failed: Option<(usize, ClientError)>,
    /// See [`Sending::is_resumed`].
    pub(super) is_resumed: bool,
    /// The identity for the next batch of the partition. `None` if a new producer id must be requested first.
    pub(super) identity: Option<ProducerIdentity>,
}

/// A part of a batch: all of it, a half if it was too large, or the records between refused ones.
struct Piece {
    batch: Bytes,
    records: usize,
    /// The error, if all its records were already refused. The piece then has no bytes.
    refused: Option<Refusal>,
}

/// Kafka's error code, and the broker's message.
#[derive(Clone)]
struct Refusal {
    code: i16,
    message: Option<String>,
}

/// The result of sending a piece.
enum Step {
    /// The piece was written at this offset (-1 if it is not known), or refused.
    Settled(Result<i64>),
    /// The piece has to be sent as these smaller pieces.
    Split(Vec<Piece>),
}

/// Everything that is needed to send the batch of a partition.
pub(super) struct Sending {
    pub(super) client: Client,
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) acks: i16,
    pub(super) compression: (Compression, Option<i32>),
    pub(super) identity: Option<ProducerIdentity>,
    pub(super) idempotent: bool,
    /// Whether an earlier producer may have written some of the records under the same identity.
    pub(super) is_resumed: bool,
    /// Whether the producer can be resumed. It then leaves out a refused record and sends the others of its batch again, and
    /// gives up an identity only if no other producer can have written under it.
    pub(super) is_resumable: bool,
    pub(super) until: Instant,
    /// No further attempt begins after this time.
    pub(super) retry_until: Instant,
    pub(super) on_delay: Option<OnDelay>,
}

impl Sending {
    /// Sends a batch until it is acknowledged, refused with an error that a retry cannot help, or out of
    /// time.
    pub(super) async fn deliver(
        mut self,
        batch: Bytes,
        records: usize,
        buffered: usize,
    ) -> Outcome {
        let mut settled = Vec::new();
        let mut pieces = VecDeque::from([Piece {
            batch,
            records,
            refused: None,
        }]);
        let mut failure = None;
        while let Some(piece) = pieces.pop_front() {
            let records = piece.records;
            match self.deliver_or_split(piece).await {
                Ok(Step::Settled(result)) => settled.push(DeliveryReport {
                    partition: self.partition,
                    records,
                    result,
                    next: self.identity,
                }),
                Ok(Step::Split(halves)) => {
                    let halves = halves.into_iter().rev();
                    halves.for_each(|half| pieces.push_front(half));
                }
                Err(error) => {
                    failure = Some((records, error));
                    break;
                }
            }
        }
        let failed = failure.map(|(records, error)| {
            // Give up this identity: if the next batch used the sequence number of the failed one, the broker
            // could take it for a retry and drop it.
            self.identity = None;
            let rest: usize = pieces.iter().map(|piece| piece.records).sum();
            (records + rest, error)
        });
        Outcome {
            partition: self.partition,
            buffered,
            settled,
            failed,
            is_resumed: self.is_resumed,
            identity: self.identity,
        }
    }

    /// Sends a batch without splitting it. Returns its offset, or -1 if that is not known.
    pub(super) async fn deliver_whole(&mut self, batch: Bytes, records: usize) -> Result<i64> {
        let piece = Piece {
            batch: self.under_identity(batch)?,
            records,
            refused: None,
        };
        let base_offset = self.deliver_piece(&piece).await?;
        self.advance(records);
        Ok(base_offset)
    }

    /// Takes a piece one step further.
    async fn deliver_or_split(&mut self, mut piece: Piece) -> Result<Step> {
        if let Some(Refusal { code, message }) = piece.refused {
            self.identify_further().await?;
            let what = || format!("produce to {}-{}", self.topic, self.partition);
            let refused = ClientError::check(code, what, message.as_deref());
            return Ok(Step::Settled(refused.map(|()| -1)));
        }
        if self.is_resumed {
            match self.written_before(piece.records).await? {
                0 => {}
                written if written < piece.records => return self.split(&piece, written),
                written => {
                    self.advance(written);
                    return Ok(Step::Settled(Ok(-1)));
                }
            }
        }
        piece.batch = self.under_identity(piece.batch)?;
        match self.deliver_piece(&piece).await {
            Ok(base_offset) => {
                self.is_resumed = false;
                self.advance(piece.records);
                Ok(Step::Settled(Ok(base_offset)))
            }
            // Nothing of the batch was written. The error lists all refused records, which saves one round trip for each of them.
            Err(ClientError::RefusedRecords {
                code,
                message,
                records,
                ..
            }) if self.is_resumable
                && piece.records > 1
                && records.iter().any(|place| *place < piece.records) =>
            {
                self.set_apart(&piece, &records, &Refusal { code, message })
            }
            // Nothing of the batch was written. Send it in two halves, as Java's client does when it is too large.
            Err(error) if piece.records > 1 && self.is_worth_splitting(&error) => {
                self.split(&piece, piece.records / 2)
            }
            Err(error) if self.is_resumable && lost_identity(&error) => {
                // Either another producer with the same sequence numbers has written some of these records meanwhile, or the log
                // has lost earlier ones.
                match self.written_before(1).await? {
                    0 => self.identify_further().await?,
                    // Skip the records that it has written. Otherwise the broker would refuse the same batch for ever.
                    _ => self.is_resumed = true,
                }
                Ok(Step::Split(vec![piece]))
            }
            Err(error) if self.is_resumable && is_refusal(&error) => {
                self.identify_further().await?;
                Ok(Step::Settled(Err(error)))
            }
            Err(error) => Err(error),
        }
    }

    /// Continues under a new producer id, which no other producer has used.
    async fn identify_further(&mut self) -> Result<()> {
        self.identity = Some(identify(&self.client, self.until).await?);
        self.is_resumed = false;
        Ok(())
    }

    fn advance(&mut self, records: usize) {
        if let Some(identity) = &mut self.identity {
            identity.advance(records);
        }
    }

    fn is_worth_splitting(&self, error: &ClientError) -> bool {
        let is_about_a_record = matches!(
            error.response_error(),
            Some(ResponseError::InvalidRecord | ResponseError::InvalidTimestamp)
        );
        is_too_large(error) || self.is_resumable && is_refusal(error) && is_about_a_record
    }

    async fn deliver_piece(&mut self, piece: &Piece) -> Result<i64> {
        let mut batch = piece.batch.clone();
        let began = Instant::now();
        let mut pause = Duration::from_millis(20);
        let mut identities = 0;
        // Whether an attempt without an answer may have written the batch.
        let mut uncertain = false;
        if self.idempotent && self.identity.is_none() {
            batch = self.identify_anew(&batch).await?;
        }
        loop {
            let leader = || format!("the leader of {}-{}", self.topic, self.partition);
            let attempt = self.attempt(&batch);
            let error = match within(self.until, ApiKey::Produce, leader, attempt).await {
                Ok(offset) => return Ok(offset),
                Err(error) => error,
            };
            match error.response_error() {
                // An earlier attempt was written, but the broker no longer remembers its offset.
                Some(ResponseError::DuplicateSequenceNumber) if self.idempotent => return Ok(-1),
                // Another producer may have resumed this one.
                _ if lost_identity(&error) && self.is_resumable => return Err(error),
                _ if lost_identity(&error) && self.idempotent && !uncertain => {
                    identities += 1;
                    if identities > MAX_IDENTITIES {
                        return Err(error);
                    }
                    tracing::warn!(event = "producer_forgotten", topic = %self.topic, partition = self.partition, %error, "the broker forgot this producer; continuing with a new producer id");
                    batch = self.identify_anew(&batch).await?;
                    continue;
                }
                _ => {}
            }
            uncertain |= may_have_written(&error);
            if !error.is_retriable() || Instant::now() + pause >= self.retry_until {
                let error = match error {
                    ClientError::Timeout { .. } => self.client.recent_throttle().unwrap_or(error),
                    error => error,
                };
                return Err(if uncertain {
                    ClientError::Uncertain {
                        what: format!("produce to {}-{}", self.topic, self.partition),
                        source: Box::new(error),
                    }
                } else {
                    error
                });
            }
            if let Some(tell) = &self.on_delay
                && began.elapsed() >= NOTABLE_DELAY
            {
                tell(&error);
            }
            tokio::time::sleep(pause).await;
            // After a leader has failed, the next one is elected within a fraction of a second.
            pause = (pause * 2).min(Duration::from_millis(200));
            // The partition may have a new leader. Ignore an error here: the next attempt reports it.
            let _ = self.client.refresh(&self.topic, false).await;
        }
    }

    /// Encodes the batch again with a new producer id, beginning at sequence number 0.
    async fn identify_anew(&mut self, batch: &Bytes) -> Result<Bytes> {
        let identity = identify(&self.client, self.until).await?;
        self.identity = Some(identity);
        self.build(&records_of(batch)?, Some(identity))
    }

    /// Splits a piece after its first `at` records.
    fn split(&self, piece: &Piece, at: usize) -> Result<Step> {
        let records = records_of(&piece.batch)?;
        let (first, second) = records.split_at(at.min(records.len()));
        let mut identity = self.identity;
        let batch = self.build(first, identity)?;
        if let Some(identity) = &mut identity {
            identity.advance(first.len());
        }
        let rest = self.build(second, identity)?;
        let piece = |batch, records: &[Record]| Piece {
            batch,
            records: records.len(),
            refused: None,
        };
        Ok(Step::Split(vec![piece(batch, first), piece(rest, second)]))
    }

    /// Splits a piece into its refused records and the records between them, which are sent again.
    fn set_apart(&self, piece: &Piece, refused: &[usize], why: &Refusal) -> Result<Step> {
        let records = records_of(&piece.batch)?;
        let mut is_refused = vec![false; records.len()];
        for place in refused {
            if let Some(is_refused) = is_refused.get_mut(*place) {
                *is_refused = true;
            }
        }
        let (mut left, mut pieces) = (&records[..], Vec::new());
        for alike in is_refused.chunk_by(|one, next| one == next) {
            let (records, rest) = left.split_at(alike.len());
            let refused = alike[0].then(|| why.clone());
            pieces.push(Piece {
                batch: match refused {
                    Some(_) => Bytes::new(),
                    None => self.build(records, self.identity)?,
                },
                records: records.len(),
                refused,
            });
            left = rest;
        }
        Ok(Step::Split(pieces))
    }

    /// The batch with the next sequence number. It is encoded again only if it has another one.
    fn under_identity(&self, batch: Bytes) -> Result<Bytes> {
        let Some(identity) = self.identity else {
            return Ok(batch);
        };
        let parsed = Batch::from_bytes(batch.clone()).map_err(unusable)?;
        let header = parsed.header();
        let is_next = header.producer_id == identity.id
            && header.producer_epoch == identity.epoch
            && header.base_sequence == identity.sequence;
        if is_next {
            return Ok(batch);
        }
        self.build(&records_of(&batch)?, Some(identity))
    }

    fn build(&self, records: &[Record], identity: Option<ProducerIdentity>) -> Result<Bytes> {
        let mut builder = BatchBuilder::new().compression(self.compression.0, self.compression.1);
        if let Some(identity) = identity {
            builder = builder.producer(identity.id, identity.epoch, identity.sequence);
        }
        for record in records {
            builder
                .push(
                    record.timestamp_ms,
                    record.key.as_deref(),
                    record.value.as_deref(),
                    &record.headers,
                )
                .map_err(unusable)?;
        }
        builder.build().map_err(unusable)
    }

    async fn attempt(&self, batch: &Bytes) -> Result<i64> {
        let connection = self.client.leader(&self.topic, self.partition).await?;
        // Give the broker less time than this client waits, so that its time-out error still arrives.
        let timeout = self.client.timeout().mul_f64(0.9);
        let partition = PartitionProduceData::default()
            .with_index(self.partition)
            .with_records(Some(batch.clone()));
        let topic = TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_string(self.topic.clone())))
            .with_partition_data(vec![partition]);
        let request = ProduceRequest::default()
            .with_transactional_id(None)
            .with_acks(self.acks)
            .with_timeout_ms(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX))
            .with_topic_data(vec![topic]);
        // Version 12 is the last one that names topics by name instead of by id.
        let prepared = connection.prepare(&request, 12)?;
        if self.acks == 0 {
            connection.send_prepared(&prepared).await?;
            return Ok(-1);
        }
        let answer = connection.call_prepared(&prepared).await?;
        self.client
            .record_throttle(&connection, Quota::Produce, answer.throttle_time_ms);
        let what = || format!("produce to {}-{}", self.topic, self.partition);
        let slot = answer
            .responses
            .first()
            .and_then(|topic| topic.partition_responses.first())
            .filter(|slot| slot.index == self.partition)
            .ok_or_else(|| ClientError::Incomplete { what: what() })?;
        // The message about a single record is more precise than the message about the batch.
        let of_a_record = slot.record_errors.first();
        let of_a_record = of_a_record.and_then(|it| it.batch_index_error_message.as_deref());
        let reason = of_a_record.or(slot.error_message.as_deref());
        let places = slot.record_errors.iter();
        let places = places.filter_map(|it| usize::try_from(it.batch_index).ok());
        let places: Vec<usize> = places.collect();
        if slot.error_code != 0 && !places.is_empty() {
            return Err(ClientError::RefusedRecords {
                what: what(),
                code: slot.error_code,
                message: reason.map(str::to_owned),
                records: places,
            });
        }
        ClientError::check(slot.error_code, what, reason)?;
        Ok(slot.base_offset)
    }
}

fn records_of(batch: &Bytes) -> Result<Vec<Record>> {
    let batch = Batch::from_bytes(batch.clone()).map_err(unusable)?;
    let records = batch.records().map_err(unusable)?;
    records.collect::<Result<_, _>>().map_err(unusable)
}

fn unusable(error: impl std::fmt::Display) -> ClientError {
    ClientError::Usage(error.to_string())
}

/// Whether the broker refused the batch for its size. [`ClientError::Uncertain`] does not count: an earlier
/// attempt may have been written then.
fn is_too_large(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { .. })
        && matches!(
            error.response_error(),
            Some(ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge)
        )
}

/// Whether the broker has refused records for good.
fn is_refusal(error: &ClientError) -> bool {
    let is_refused = matches!(
        error,
        ClientError::Refused { .. } | ClientError::RefusedRecords { .. }
    );
    is_refused && !error.is_retriable() && !lost_identity(error)
}

/// Whether the broker has lost the state of this producer, so that it rejects our sequence numbers.
fn lost_identity(error: &ClientError) -> bool {
    matches!(
        error.response_error(),
        Some(
            ResponseError::UnknownProducerId
                | ResponseError::OutOfOrderSequenceNumber
                | ResponseError::InvalidProducerEpoch
                | ResponseError::InvalidProducerIdMapping
        )
    )
}

/// Waits for an answer, at most until the end of the delivery time.
pub(super) async fn within<T>(
    until: Instant,
    api: ApiKey,
    asked: impl Fn() -> String,
    answer: impl Future<Output = Result<T>>,
) -> Result<T> {
    let began = Instant::now();
    let answered = tokio::time::timeout_at(until, answer).await;
    answered.unwrap_or_else(|_| {
        Err(ClientError::Timeout {
            address: asked(),
            api,
            timeout_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
        })
    })
}

/// Whether the batch may have been written although the attempt ended with this error.
fn may_have_written(error: &ClientError) -> bool {
    match error {
        // There was no connection, so nothing was sent.
        ClientError::Unreachable { .. } | ClientError::Unsupported { .. } => false,
        ClientError::Disconnected { .. }
        | ClientError::Timeout { .. }
        | ClientError::Malformed { .. }
        | ClientError::Incomplete { .. } => true,
        // Brokers return these errors also after the batch was written to the log.
        _ => matches!(
            error.response_error(),
            Some(
                ResponseError::RequestTimedOut
                    | ResponseError::NotEnoughReplicasAfterAppend
                    | ResponseError::KafkaStorageError
                    | ResponseError::UnknownServerError
            )
        ),
    }
}
