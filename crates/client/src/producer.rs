//! A producer. It collects records into one batch per partition, and sends a batch when it is full or when
//! the caller flushes.
//!
//! Invariants: at most one batch per partition is in flight, so retries never change the order of records.
//! With idempotence, a batch gets its sequence number before it is sent for the first time. While a batch is
//! in flight, the next one keeps growing, so a slow broker receives larger batches instead of more of them.
//! Memory is bounded by [`ProducerConfig::buffer_bytes`] plus one record.

mod conditional;
mod resume;
mod sending;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_storage::record::{BatchBuilder, Compression, Header};
use dlog_storage::system_time_ms;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, InitProducerIdRequest, ProducerId};
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use crate::cluster::Client;
use crate::error::{ClientError, Result};
use crate::partitioner::Partitioner;
use sending::{Outcome, Sending, within};

pub use conditional::Conditional;
pub use resume::{DeliveryReport, Resumption};
pub use sending::ProducerIdentity;

/// How long to wait for the brokers to create a topic that does not exist yet.
const TOPIC_CREATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Upper limit of the bytes that a record takes in a batch besides its key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 40;

/// How a producer sends.
#[derive(Clone, Debug)]
pub struct ProducerConfig {
    /// When the broker acknowledges a batch: -1 after all in-sync replicas have it, 1 after the leader has
    /// it, 0 never.
    pub acks: i16,
    /// Codec of batches.
    pub compression: Compression,
    /// Level of the codec; `None` is its default.
    pub compression_level: Option<i32>,
    /// A batch is sent when it has this many bytes before compression, unless another one of its partition is
    /// in flight.
    pub batch_bytes: usize,
    /// A batch that waits for another one in flight grows to at most this many bytes before compression. A
    /// single larger record is still accepted.
    pub max_batch_bytes: usize,
    /// Size limit of all batches together, both those being filled and those in flight.
    pub buffer_bytes: usize,
    /// Whether the broker recognises a retry and writes it only once (KIP-98). Needs acks -1.
    pub idempotent: bool,
    /// Time limit for delivering a batch, with all retries.
    pub delivery_timeout: Duration,
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            acks: -1,
            compression: Compression::None,
            compression_level: None,
            batch_bytes: 64 << 10,
            max_batch_bytes: 512 << 10,
            buffer_bytes: 64 << 20,
            idempotent: true,
            delivery_timeout: Duration::from_secs(120),
        }
    }
}

/// A record to send.
#[derive(Clone, Copy, Debug)]
pub struct Outgoing<'a> {
    /// Key.
    pub key: Option<&'a [u8]>,
    /// Value.
    pub value: Option<&'a [u8]>,
    /// Headers.
    pub headers: &'a [Header],
    /// Unix ms. The default is the current time of the system clock.
    pub timestamp_ms: i64,
    /// Partition. With `None` the key determines it; without a key the producer chooses one.
    pub partition: Option<i32>,
}

impl Default for Outgoing<'_> {
    fn default() -> Self {
        Self {
            key: None,
            value: None,
            headers: &[],
            timestamp_ms: system_time_ms(),
            partition: None,
        }
    }
}

impl Outgoing<'_> {
    fn bytes(&self) -> usize {
        let optional = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let headers = self.headers.iter();
        let headers =
            headers.map(|header| header.key.len() + optional(header.value.as_deref()) + 10);
        optional(self.key) + optional(self.value) + headers.sum::<usize>() + RECORD_OVERHEAD_BYTES
    }
}

/// A batch that the broker acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivered {
    /// Partition.
    pub partition: i32,
    /// Offset of the first record. -1 if the broker did not return it: with acks 0, or for a retry of a batch that it wrote long
    /// ago.
    pub base_offset: i64,
    /// Number of records.
    pub records: usize,
}

/// The state of one partition: the batch that is being filled, and the identity for sending it.
#[derive(Default)]
struct Gathering {
    builder: Option<BatchBuilder>,
    sending: bool,
    /// With idempotence: the producer id, epoch and sequence number for the next batch. `None` if a new
    /// producer id must be requested first.
    identity: Option<ProducerIdentity>,
    /// Whether an earlier producer may have written records under this identity.
    is_resumed: bool,
}

/// Callback that gets the reason when a batch is late and has to be sent again.
pub(super) type OnDelay = Arc<dyn Fn(&ClientError) + Send + Sync>;

/// A producer to one topic.
pub struct Producer {
    client: Client,
    topic: String,
    partitions: i32,
    partitioner: Partitioner,
    config: ProducerConfig,
    /// The initial producer id and epoch of each partition.
    identity: Option<ProducerIdentity>,
    gathering: HashMap<i32, Gathering>,
    under_way: JoinSet<Outcome>,
    /// Bytes of all batches, those being filled and those in flight.
    buffered: usize,
    delivered: Vec<Delivered>,
    failed_records: u64,
    /// The first failure that was not yet returned to the caller.
    failure: Option<ClientError>,
    on_delay: Option<OnDelay>,
    /// The time within which attempts to send a batch may begin.
    retry_timeout: Duration,
    /// Set for a producer that can be resumed.
    resumable: Option<resume::PendingReports>,
    /// Current partition of records without a key. It changes after a full batch of them.
    sticky: i32,
    sticky_bytes: usize,
}

impl Producer {
    /// A producer to a topic. The broker may create a missing topic.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn new(client: Client, topic: &str, config: ProducerConfig) -> Result<Self> {
        let patience = client.timeout().min(config.delivery_timeout);
        let partitions = client
            .await_topic_within(topic, true, TOPIC_CREATION_TIMEOUT, patience)
            .await?;
        let partitions = i32::try_from(partitions.partitions.len()).unwrap_or(i32::MAX);
        let identity = if config.idempotent && config.acks == -1 {
            Some(identify(&client, Instant::now() + patience).await?)
        } else {
            None
        };
        Ok(Self::of(client, topic, config, partitions, identity))
    }

    fn of(
        client: Client,
        topic: &str,
        config: ProducerConfig,
        partitions: i32,
        identity: Option<ProducerIdentity>,
    ) -> Self {
        Self {
            client,
            topic: topic.to_owned(),
            partitions,
            partitioner: Partitioner::default(),
            retry_timeout: config.delivery_timeout,
            config,
            identity,
            gathering: HashMap::new(),
            under_way: JoinSet::new(),
            buffered: 0,
            delivered: Vec::new(),
            failed_records: 0,
            failure: None,
            on_delay: None,
            resumable: None,
            // Otherwise all producers of a few records would write to the first partition.
            sticky: identity.map_or(0, |identity| {
                (identity.id % i64::from(partitions.max(1))) as i32
            }),
            sticky_bytes: 0,
        }
    }

    /// Sets a callback for batches that are still being sent again after a second. It gets the error of the last attempt.
    pub fn on_delay(&mut self, tell: impl Fn(&ClientError) + Send + Sync + 'static) {
        self.on_delay = Some(Arc::new(tell));
    }

    /// Stops retrying a batch after this time. Unlike the delivery timeout, this does not interrupt an attempt, such as a slow upload.
    #[doc(hidden)]
    pub fn limit_retries(&mut self, timeout: Duration) {
        self.retry_timeout = timeout.min(self.config.delivery_timeout);
    }

    /// Sets the partitioner for the keys of further records.
    pub fn set_partitioner(&mut self, partitioner: Partitioner) {
        self.partitioner = partitioner;
    }

    /// Number of partitions of the topic.
    pub fn partitions(&self) -> i32 {
        self.partitions
    }

    /// The client that sends the records.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Adds a record, and sends its batch if that is full. Waits while the buffer is full.
    ///
    /// # Errors
    /// The failure of an earlier batch, which is returned once, or a record that cannot be encoded. In both cases this record was
    /// not added.
    pub async fn send(&mut self, record: Outgoing<'_>) -> Result<()> {
        self.settle_ready();
        self.fail_once()?;
        let partition = self.partition_of(&record)?;
        let bytes = record.bytes();
        let gathered = |producer: &Self| {
            let gathering = producer.gathering.get(&partition);
            let builder = gathering.and_then(|gathering| gathering.builder.as_ref());
            builder.map_or(0, BatchBuilder::estimated_bytes)
        };
        // If the record does not fit into the current batch, send that one first.
        while gathered(self) > 0 && gathered(self) + bytes > self.config.max_batch_bytes {
            self.dispatch(partition)?;
            if gathered(self) > 0 {
                self.settle_one().await;
                self.fail_once()?;
            }
        }
        while self.buffered > 0 && self.buffered + bytes > self.config.buffer_bytes {
            self.dispatch_all()?;
            if self.under_way.is_empty() {
                break;
            }
            self.settle_one().await;
            self.fail_once()?;
        }
        self.fail_once()?;
        let before = self.buffered;
        let mut is_done = self.add(partition, &record)?;
        if record.key.is_none() && record.partition.is_none() {
            // Count bytes, not batches: slow records go out in many small batches (KIP-794).
            self.sticky_bytes += self.buffered - before;
            is_done |= self.sticky_bytes >= self.config.batch_bytes;
            if is_done {
                self.sticky = (self.sticky + 1) % self.partitions.max(1);
                self.sticky_bytes = 0;
            }
        }
        if is_done {
            self.dispatch(partition)?;
        }
        Ok(())
    }

    fn partition_of(&self, record: &Outgoing<'_>) -> Result<i32> {
        match (record.partition, record.key) {
            (Some(partition), _) if partition < 0 || partition >= self.partitions => {
                Err(ClientError::Refused {
                    what: format!(
                        "{} has partitions 0 to {}, not {partition}",
                        self.topic,
                        self.partitions - 1
                    ),
                    code: ResponseError::UnknownTopicOrPartition.code(),
                    message: None,
                })
            }
            (Some(partition), _) => Ok(partition),
            (None, Some(key)) => Ok(self.partitioner.partition(key, self.partitions)),
            (None, None) => Ok(self.sticky),
        }
    }

    fn gathering_of(&mut self, partition: i32) -> &mut Gathering {
        let (identity, resumable) = (self.identity, self.resumable.as_ref());
        self.gathering
            .entry(partition)
            .or_insert_with(|| Gathering {
                identity,
                is_resumed: resumable.is_some_and(|it| it.is_resumed),
                ..Gathering::default()
            })
    }

    /// Adds a record to the batch of its partition. Returns whether the batch is full.
    fn add(&mut self, partition: i32, record: &Outgoing<'_>) -> Result<bool> {
        let (codec, level) = (self.config.compression, self.config.compression_level);
        let builder = &mut self.gathering_of(partition).builder;
        let builder = builder.get_or_insert_with(|| BatchBuilder::new().compression(codec, level));
        // `buffered` does not include the header that an empty builder already counts.
        let before = if builder.is_empty() {
            0
        } else {
            builder.estimated_bytes()
        };
        builder
            .push(
                record.timestamp_ms,
                record.key,
                record.value,
                record.headers,
            )
            .map_err(|error| ClientError::Usage(error.to_string()))?;
        let after = builder.estimated_bytes();
        self.buffered += after - before;
        Ok(after >= self.config.batch_bytes)
    }

    /// Sends all batches and waits until they are acknowledged. The future may be dropped and `flush` called
    /// again.
    ///
    /// # Errors
    /// The first batch that failed; the others are still waited for.
    pub async fn flush(&mut self) -> Result<()> {
        loop {
            self.dispatch_all()?;
            if self.under_way.is_empty() {
                return self.fail_once();
            }
            self.settle_one().await;
        }
    }

    /// Takes the batches acknowledged since the last call.
    pub fn take_delivered(&mut self) -> Vec<Delivered> {
        std::mem::take(&mut self.delivered)
    }

    /// Number of records that failed so far. After a [`ClientError::Uncertain`] some of them may have been written.
    pub fn failed_records(&self) -> u64 {
        self.failed_records
    }

    fn fail_once(&mut self) -> Result<()> {
        self.failure.take().map_or(Ok(()), Err)
    }

    fn dispatch_all(&mut self) -> Result<()> {
        let ready: Vec<i32> = self
            .gathering
            .iter()
            .filter(|(_, gathering)| !gathering.sending && gathering.builder.is_some())
            .map(|(partition, _)| *partition)
            .collect();
        ready
            .into_iter()
            .try_for_each(|partition| self.dispatch(partition))
    }

    /// Sends a partition's batch, unless one is in flight.
    fn dispatch(&mut self, partition: i32) -> Result<()> {
        let Some(gathering) = self.gathering.get_mut(&partition) else {
            return Ok(());
        };
        if gathering.sending {
            return Ok(());
        }
        let Some(mut builder) = gathering
            .builder
            .take()
            .filter(|builder| !builder.is_empty())
        else {
            return Ok(());
        };
        let (records, buffered) = (builder.len(), builder.estimated_bytes());
        if let Some(identity) = gathering.identity {
            builder = builder.producer(identity.id, identity.epoch, identity.sequence);
        }
        let batch = match builder.build() {
            Ok(batch) => batch,
            Err(error) => {
                self.buffered -= buffered;
                self.failed_records += records as u64;
                return Err(ClientError::Usage(error.to_string()));
            }
        };
        gathering.sending = true;
        let (identity, is_resumed) = (gathering.identity, gathering.is_resumed);
        let sending = self.sending(partition, identity, is_resumed);
        self.under_way
            .spawn(sending.deliver(batch, records, buffered));
        Ok(())
    }

    fn sending(
        &self,
        partition: i32,
        identity: Option<ProducerIdentity>,
        is_resumed: bool,
    ) -> Sending {
        Sending {
            client: self.client.clone(),
            topic: self.topic.clone(),
            partition,
            acks: self.config.acks,
            compression: (self.config.compression, self.config.compression_level),
            identity,
            idempotent: self.identity.is_some(),
            is_resumed,
            is_resumable: self.resumable.is_some(),
            until: Instant::now() + self.config.delivery_timeout,
            retry_until: Instant::now() + self.retry_timeout,
            on_delay: self.on_delay.clone(),
        }
    }

    async fn settle_one(&mut self) {
        if let Some(joined) = self.under_way.join_next().await {
            self.settle(joined);
        }
    }

    fn settle_ready(&mut self) {
        while let Some(joined) = self.under_way.try_join_next() {
            self.settle(joined);
        }
    }

    fn settle(&mut self, joined: Result<Outcome, JoinError>) {
        let outcome = match joined {
            Ok(outcome) => outcome,
            // The task panicked or the runtime is shutting down. Clear `sending` everywhere, or a later flush
            // would wait for ever.
            Err(error) => {
                for gathering in self.gathering.values_mut() {
                    gathering.sending = false;
                    gathering.identity = None;
                }
                let error = ClientError::Usage(error.to_string());
                self.failure.get_or_insert(error);
                return;
            }
        };
        self.buffered = self.buffered.saturating_sub(outcome.buffered);
        for settled in outcome.settled {
            self.report(settled);
        }
        if let Some((records, error)) = outcome.failed {
            self.failed_records += records as u64;
            self.failure.get_or_insert(error);
        }
        let Some(gathering) = self.gathering.get_mut(&outcome.partition) else {
            return;
        };
        gathering.sending = false;
        gathering.identity = outcome.identity;
        gathering.is_resumed = outcome.is_resumed;
        if self.resumable.is_some() && self.failure.is_some() {
            // The next producer continues under the old identity, and sends these records again. If this one wrote them under a
            // new identity, the partition would have them twice.
            return;
        }
        let waiting = gathering.builder.as_ref();
        if waiting.is_some_and(|builder| builder.estimated_bytes() >= self.config.batch_bytes)
            && let Err(error) = self.dispatch(outcome.partition)
        {
            self.failure.get_or_insert(error);
        }
    }
}

/// Requests a new producer id.
async fn identify(client: &Client, until: Instant) -> Result<ProducerIdentity> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1);
    loop {
        let cluster = || "the cluster".to_owned();
        let answer = client.call(&request, 4);
        let answer = within(until, ApiKey::InitProducerId, cluster, answer).await;
        let answer = answer.and_then(|answer| {
            ClientError::check(answer.error_code, || "a producer id".to_owned(), None)?;
            Ok(answer)
        });
        match answer {
            Ok(answer) => {
                return Ok(ProducerIdentity {
                    id: answer.producer_id.0,
                    epoch: answer.producer_epoch,
                    sequence: 0,
                });
            }
            // The broker may still be starting.
            Err(error) if error.is_retriable() && Instant::now() < until => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Err(error) => return Err(error),
        }
    }
}
