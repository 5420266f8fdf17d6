//! The topic that records which dead letters were sent.

use std::time::Duration;

use dlog_client::{Client, ClientError, Outgoing, Position, Producer, ProducerConfig};
use kafka_protocol::ResponseError;

use crate::claims::{Claims, Entry};
use crate::reader::{self, is_unknown_topic};
use crate::{Error, Result};

/// Appended to the name of the dead-letter topic, so that prefix ACLs cover both topics.
pub(crate) const SUFFIX: &str = ".redrive-history";

/// How long a new topic may take to appear on all brokers.
const CREATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The history of one dead-letter topic. Only partition 0 is used.
pub(crate) struct History {
    client: Client,
    topic: String,
    claims: Claims,
    /// The offset of the first entry that was not applied.
    next_offset: i64,
    /// Set by the first append.
    producer: Option<Producer>,
}

impl History {
    /// Reads the history. A missing topic is an empty history.
    pub(crate) async fn load(client: &Client, dead_letter_topic: &str) -> Result<Self> {
        let mut history = Self {
            client: client.clone(),
            topic: format!("{dead_letter_topic}{SUFFIX}"),
            claims: Claims::default(),
            next_offset: 0,
            producer: None,
        };
        match history.read_from_start().await {
            Err(error) if !is_unknown_topic(&error) => Err(history.error(error)),
            _ => Ok(history),
        }
    }

    pub(crate) fn claims(&self) -> &Claims {
        &self.claims
    }

    /// Appends an entry, and applies all entries up to and including it. The first call creates a missing topic.
    pub(crate) async fn append(&mut self, entry: &Entry) -> Result<()> {
        let appended = self.try_append(entry).await;
        appended.map_err(|error| self.error(error))
    }

    async fn try_append(&mut self, entry: &Entry) -> Result<(), ClientError> {
        let value = serde_json::to_vec(entry).map_err(|it| ClientError::Usage(it.to_string()))?;
        let producer = match &mut self.producer {
            Some(producer) => producer,
            none => none.insert(open_producer(&self.client, &self.topic).await?),
        };
        let record = Outgoing {
            value: Some(&value),
            timestamp_ms: self.client.now_ms(),
            partition: Some(0),
            ..Outgoing::default()
        };
        producer.send(record).await?;
        producer.flush().await?;
        let offset = producer.take_delivered().pop().map(|it| it.base_offset);
        let end = match offset {
            Some(offset) if offset >= 0 => offset + 1,
            _ => self.offset_at(Position::End).await?,
        };
        self.read_until(end).await
    }

    async fn read_from_start(&mut self) -> Result<(), ClientError> {
        let (client, topic) = (&self.client, &self.topic);
        client.await_topic(topic, false, Duration::ZERO).await?;
        self.next_offset = self.offset_at(Position::Beginning).await?;
        self.read_until(self.offset_at(Position::End).await?).await
    }

    async fn offset_at(&self, position: Position) -> Result<i64, ClientError> {
        let offsets = self.client.offsets(&self.topic, &[0], position, false);
        Ok(offsets.await?.get(&0).copied().unwrap_or(0))
    }

    async fn read_until(&mut self, end: i64) -> Result<(), ClientError> {
        while self.next_offset < end {
            let offset = self.next_offset;
            let unusable = |offset, what| ClientError::Usage(format!("offset {offset} {what}"));
            let page = reader::fetch(&self.client, (&self.topic, 0), offset, false).await?;
            let page = page.ok_or_else(|| unusable(offset, "was deleted during the redrive"))?;
            for record in &page.records {
                let entry = serde_json::from_slice(record.value.as_deref().unwrap_or_default());
                let entry = entry.map_err(|_| unusable(record.offset, "is not a history entry"))?;
                self.claims.apply(entry);
            }
            self.next_offset = page.offsets.end;
        }
        Ok(())
    }

    fn error(&self, source: ClientError) -> Error {
        let topic = self.topic.clone();
        Error::History { topic, source }
    }
}

async fn open_producer(client: &Client, topic: &str) -> Result<Producer, ClientError> {
    if let Err(error) = client.await_topic(topic, false, Duration::ZERO).await {
        if !is_unknown_topic(&error) {
            return Err(error);
        }
        // The history must outlive the dead letters, whatever their retention is.
        let settings = [
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        match client.create_topic(topic, 1, -1, &settings).await {
            Err(error) if error.response_error() != Some(ResponseError::TopicAlreadyExists) => {
                return Err(error);
            }
            _ => client.await_topic(topic, false, CREATION_TIMEOUT).await?,
        };
    }
    let config = ProducerConfig {
        delivery_timeout: client.timeout(),
        ..ProducerConfig::default()
    };
    Producer::new(client.clone(), topic, config).await
}
