//! Writes the messages of one client to one topic, and acknowledges them in order.
//!
//! Invariants: a message is acknowledged only after all earlier ones. The token covers exactly the acknowledged messages: for
//! each partition it has the sequence number of the next record. So when a client repeats the messages that were not
//! acknowledged, their records get the same numbers again.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use dlog_client::{
    Client, ClientError, Conditional, DeliveryReport, Outgoing, Producer, ProducerConfig,
    ProducerIdentity, TopicInfo,
};
use dlog_storage::record::Header;
use kafka_protocol::ResponseError;
use tonic::Status;

use super::rules::{Refusal, Rules, headers_of};
use super::token::Token;
use crate::backend::Lease;
use crate::status::{About, conflict, detail, invalid, refused, status};
use crate::v1::{Acknowledgement, OutgoingRecord, RecordResult};

/// Limit of records in a message. Their results must fit into an answer that clients accept.
const MAX_MESSAGE_RECORDS: usize = 10_000;
/// Limits for the number and the bytes of messages without an acknowledgement.
const MAX_OPEN_MESSAGES: usize = 10_000;
const MAX_OPEN_BYTES: usize = 8 << 20;
/// Time limit for the cluster to create a missing topic.
const TOPIC_CREATION_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for delivering a record. After it the stream ends, and the client resumes it.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// A message without an acknowledgement: some of its records have no result yet, or an earlier message is not acknowledged.
struct OpenMessage {
    results: Vec<RecordResult>,
    /// Number of records without a result.
    missing: usize,
    /// The identities that the token gets when the message is acknowledged, by partition.
    next: Vec<(i32, ProducerIdentity)>,
    bytes: usize,
}

/// Writes to one topic.
pub struct Writer {
    lease: Lease,
    topic: String,
    cluster: String,
    producer: Producer,
    token: Token,
    waiting: VecDeque<OpenMessage>,
    waiting_bytes: usize,
    /// Records without a result, by partition and in order: the number of the message, and the position in it.
    unsettled: HashMap<i32, VecDeque<(u64, usize)>>,
    /// Whether the producer has failed. No further results will come.
    is_broken: bool,
}

impl Writer {
    /// A writer to a topic. With a token it resumes that stream. With `may_create` and no token, the cluster may create a missing topic.
    pub async fn new(
        lease: Lease,
        topic: &str,
        token: &[u8],
        may_create: bool,
    ) -> Result<Self, Status> {
        let client = Client::clone(&lease);
        let about = About::topic(topic);
        let wrong = |error: ClientError| status(&error, about);
        let is_new = token.is_empty();
        let info = client.await_topic(topic, is_new && may_create, TOPIC_CREATION_TIMEOUT);
        let info = info.await.map_err(wrong)?;
        if info.internal {
            let message =
                "the cluster keeps its own state in this topic: clients cannot write to it";
            return Err(refused(
                ResponseError::InvalidTopicException,
                message,
                about,
            ));
        }
        let cluster = client
            .cluster()
            .await
            .map_err(wrong)?
            .id
            .unwrap_or_default();
        let resumed = match is_new {
            true => None,
            false => Some(opened(&cluster, token, &info, about)?),
        };
        let rules = match &resumed {
            Some(token) => token.rules.clone(),
            None => rules(&lease, &info),
        };
        let defaults = ProducerConfig::default();
        let config = ProducerConfig {
            max_batch_bytes: defaults.max_batch_bytes.min(rules.max_batch_bytes),
            buffer_bytes: MAX_OPEN_BYTES,
            delivery_timeout: DELIVERY_TIMEOUT,
            ..defaults
        };
        let resumption = resumed.as_ref().map(Token::resumption);
        let producer = Producer::resumable(client, topic, config, resumption.as_ref());
        let producer = producer.await.map_err(wrong)?;
        let token = match resumed {
            Some(token) => token,
            None => {
                let first = producer.identity();
                let first = first.ok_or_else(|| invalid("no producer id"))?;
                Token {
                    topic: info.id,
                    rules,
                    // This number chooses the first partition for records without a key. If all streams started at the same
                    // number, short ones would all write to the same partition.
                    messages: first.id.unsigned_abs(),
                    first,
                    next: Default::default(),
                }
            }
        };
        Ok(Self {
            lease,
            topic: topic.to_owned(),
            cluster,
            producer,
            token,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            unsettled: HashMap::new(),
            is_broken: false,
        })
    }

    /// Updates the rules from the topic's settings. Returns false if the topic was recreated or has other partitions. The writer
    /// must be idle.
    pub async fn renew(&mut self) -> bool {
        let Ok(info) = self.lease.refresh(&self.topic, false).await else {
            return false;
        };
        let partitions = self.token.rules.partitions as usize;
        if info.id != self.token.topic || info.partitions.len() != partitions {
            return false;
        }
        self.token.rules = rules(&self.lease, &info);
        true
    }

    /// The token for the acknowledged messages.
    pub fn token(&self) -> bytes::Bytes {
        self.token.seal(&self.cluster)
    }

    /// Whether all messages are acknowledged.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether the producer has failed, so that no further message can be acknowledged.
    pub fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Whether another message may be written now. Otherwise, wait for acknowledgements first.
    pub fn has_room(&self) -> bool {
        self.waiting.len() < MAX_OPEN_MESSAGES && self.waiting_bytes < MAX_OPEN_BYTES
    }

    /// Writes a message. The caller must not drop the future, because a part of the message could be written.
    pub async fn write(&mut self, records: Vec<OutgoingRecord>) -> Result<(), Status> {
        if records.len() > MAX_MESSAGE_RECORDS {
            return Err(invalid(&format!(
                "a message has at most {MAX_MESSAGE_RECORDS} records, not {}",
                records.len()
            )));
        }
        let number = self.token.messages + self.waiting.len() as u64;
        let mut waiting = OpenMessage {
            results: vec![RecordResult::default(); records.len()],
            missing: 0,
            next: Vec::new(),
            bytes: records.iter().map(prost::Message::encoded_len).sum(),
        };
        let mut accepted = Vec::with_capacity(records.len());
        for (place, record) in records.into_iter().enumerate() {
            match self.token.rules.place(&record, number) {
                Ok(partition) => {
                    waiting.missing += 1;
                    waiting.results[place].partition = partition;
                    let unsettled = self.unsettled.entry(partition).or_default();
                    unsettled.push_back((number, place));
                    accepted.push((partition, record));
                }
                Err(refusal) => waiting.results[place] = refused_result(refusal),
            }
        }
        self.waiting_bytes += waiting.bytes;
        self.waiting.push_back(waiting);
        let now_ms = self.lease.now_ms();
        for (partition, record) in accepted {
            let headers = headers_of(&record);
            let outgoing = Outgoing {
                partition: Some(partition),
                ..outgoing(&record, &headers, now_ms)
            };
            let sent = self.producer.send(outgoing).await;
            sent.map_err(|error| self.broken(&error))?;
        }
        Ok(())
    }

    /// Writes records only at the offset `expected`, and waits for the result. The writer must be idle, and its token is not updated.
    pub async fn write_at(
        &mut self,
        expected: i64,
        records: &[OutgoingRecord],
    ) -> Result<(), Status> {
        let about = About::topic(&self.topic);
        for record in records {
            let placed = self.token.rules.place(record, 0);
            placed.map_err(|refusal| refused(refusal.error, &refusal.message, about))?;
        }
        if !self.lease.node().record_limits(&self.topic).has_conditions {
            let message = "the topic would ignore the expected offset: set dlog.append.condition";
            return Err(refused(ResponseError::PolicyViolation, message, about));
        }
        let headers: Vec<_> = records.iter().map(headers_of).collect();
        let (records, now_ms) = (records.iter().zip(&headers), self.lease.now_ms());
        let records: Vec<_> = records
            .map(|(record, headers)| outgoing(record, headers, now_ms))
            .collect();
        match self.producer.append_at(expected, &records).await {
            Ok(Conditional::Written) => Ok(()),
            Ok(Conditional::Refused { log_end }) => Err(conflict(&self.topic, expected, log_end)),
            Err(error) => Err(self.broken(&error)),
        }
    }

    /// Waits until the next messages in order have all their results, and returns their acknowledgements. Without messages it
    /// waits for ever. Dropping the future loses nothing.
    pub async fn acknowledged(&mut self) -> Result<Vec<Acknowledgement>, Status> {
        loop {
            let (mut acknowledgements, mut records) = (Vec::new(), 0);
            while let Some(first) = self.waiting.pop_front_if(|first| {
                records += first.results.len();
                first.missing == 0
                    && (acknowledgements.is_empty() || records <= MAX_MESSAGE_RECORDS)
            }) {
                self.waiting_bytes -= first.bytes;
                self.token.messages += 1;
                self.token.next.extend(first.next);
                acknowledgements.push(Acknowledgement {
                    results: first.results,
                });
            }
            if !acknowledgements.is_empty() {
                return Ok(acknowledgements);
            }
            let settled = self.producer.settled().await;
            for settled in settled.map_err(|error| self.broken(&error))? {
                self.settle(&settled);
            }
        }
    }

    fn settle(&mut self, settled: &DeliveryReport) {
        let Some(unsettled) = self.unsettled.get_mut(&settled.partition) else {
            return;
        };
        let (records, error) = match &settled.result {
            Ok(_) => (settled.records, None),
            Err(error) => (settled.records, Some(detail(error))),
        };
        for (index, (message, place)) in unsettled.drain(..records.min(unsettled.len())).enumerate()
        {
            let at = message.checked_sub(self.token.messages);
            let at = at.and_then(|at| usize::try_from(at).ok());
            let Some(waiting) = at.and_then(|at| self.waiting.get_mut(at)) else {
                continue;
            };
            waiting.missing -= 1;
            let result = &mut waiting.results[place];
            result.error.clone_from(&error);
            if let Ok(base_offset @ 0..) = settled.result {
                result.offset = Some(base_offset + index as i64);
            }
            let left = records - index - 1;
            // After refused records the numbers begin again under a new producer id. So only the last of them changes the
            // identity.
            if let Some(next) = settled.next.filter(|_| error.is_none() || left == 0) {
                let next = next.before(left);
                waiting.next.push((settled.partition, next));
            }
        }
    }

    /// Marks the writer as broken, and returns the final status of the stream. The client repeats the open messages on the next
    /// one.
    fn broken(&mut self, error: &ClientError) -> Status {
        self.is_broken = true;
        status(error, About::topic(&self.topic))
    }
}

fn outgoing<'a>(record: &'a OutgoingRecord, headers: &'a [Header], now_ms: i64) -> Outgoing<'a> {
    Outgoing {
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers,
        timestamp_ms: record.timestamp_ms.unwrap_or(now_ms),
        partition: record.partition,
    }
}

/// Reads a token, and checks that it is for this topic.
fn opened(
    cluster: &str,
    token: &[u8],
    info: &TopicInfo,
    about: About<'_>,
) -> Result<Token, Status> {
    let wrong = |message| refused(ResponseError::InvalidRequest, message, about);
    let token = Token::open(cluster, token).ok_or_else(|| {
        wrong("the resume token is damaged or from another cluster: send it unchanged, or begin without one")
    })?;
    if token.topic != info.id {
        return Err(wrong(
            "the resume token is for another topic or a deleted one: begin without one",
        ));
    }
    if token.rules.partitions as usize > info.partitions.len() {
        return Err(wrong("the resume token names partitions that do not exist"));
    }
    Ok(token)
}

/// The rules that the topic's settings set for records. They come from this node, because a caller that may write to a topic may
/// lack the right to read its settings.
fn rules(lease: &Lease, info: &TopicInfo) -> Rules {
    let limits = lease.node().record_limits(&info.name);
    let partitions = info.partitions.iter();
    let led: Vec<i32> = partitions
        .filter(|partition| partition.leader >= 0)
        .map(|partition| partition.index)
        .collect();
    let are_all_led = led.len() == info.partitions.len();
    Rules {
        // Each answer has a token, so keep it short.
        led: if are_all_led { Vec::new() } else { led },
        partitions: i32::try_from(info.partitions.len()).unwrap_or(i32::MAX),
        max_batch_bytes: limits.max_batch_bytes,
        needs_keys: limits.needs_keys,
    }
}

fn refused_result(refusal: Refusal) -> RecordResult {
    RecordResult {
        partition: refusal.partition,
        offset: None,
        error: Some(refusal.into()),
    }
}
