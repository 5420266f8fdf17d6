//! Creates or adopts `_schemas`, and appends changes to it.

use std::sync::Arc;
use std::time::Duration;

use dlog_client::{ClientError, Conditional, ConfigResource, Outgoing, Producer, ProducerConfig};
use dlog_metadata::schemas_topic::{NAME, SETTINGS};
use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::{LazyClient, View, await_metadata};
use crate::error::{Code, Result};
use crate::node::Node;
use crate::record::IGNORED_KEY;
use crate::state::Encoded;

/// Time limit for one batch, with all retries.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// The number of times that the writer asks a leader which does not know the topic's new settings yet.
const MAX_PROBES: usize = 20;

const PROBE_DELAY: Duration = Duration::from_millis(250);

pub(crate) struct Writer {
    client: LazyClient,
    /// A producer whose leader was seen to check conditions, and the id of its topic.
    producer: Option<(Option<Uuid>, Producer)>,
}

impl Writer {
    pub fn new(node: Arc<dyn Node>) -> Self {
        Self {
            client: LazyClient::new(node),
            producer: None,
        }
    }

    /// Gives `_schemas` the settings of an owned topic, or creates it. Afterwards this node's metadata have the change.
    ///
    /// `seen` is the topic that the caller has read. Another one stays as it is: it may belong to another registry.
    pub async fn own_topic(&mut self, seen: Option<Uuid>) -> Result<()> {
        let (client, node) = (self.client.get().await?, self.client.node.clone());
        let settings = SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        self.producer = None;
        match node
            .image()
            .topic(NAME)
            .map(|topic| (topic.id, topic.partitions.len()))
        {
            None => match client.create_topic(NAME, 1, -1, &settings).await {
                Err(error) if error.response_error() == Some(ResponseError::TopicAlreadyExists) => {
                }
                created => created?,
            },
            Some((id, _)) if Some(id) != seen => {}
            Some((_, 1)) => {
                let changes = settings.map(|(name, value)| (name, Some(value)));
                client
                    .change_settings(ConfigResource::Topic(NAME), &changes)
                    .await?;
            }
            Some((_, count)) => {
                let message = format!(
                    "The topic {NAME} has {count} partitions. A registry needs exactly one."
                );
                return Err(Code::NotPermitted.error(message));
            }
        }
        await_metadata(&*node).await
    }

    /// Appends records directly after those of a view. Returns `false` if the topic has other records there.
    pub async fn append(&mut self, view: &View, records: &[Encoded]) -> Result<bool> {
        let mut producer = match self.producer.take() {
            Some((topic, producer)) if topic == view.topic => producer,
            _ => self.checked_producer().await?,
        };
        let records: Vec<_> = records
            .iter()
            .map(|(key, value)| outgoing(&producer, key, value.as_deref()))
            .collect();
        let outcome = producer.append_at(view.end, &records).await?;
        self.producer = Some((view.topic, producer));
        Ok(outcome == Conditional::Written)
    }

    /// Waits until the leader refuses unconditional records.
    pub async fn await_fence(&mut self) -> Result<()> {
        self.checked_producer().await.map(drop)
    }

    /// Returns a producer after the leader has refused a wrong offset. After an adoption the leader may get the settings later
    /// than this node, and would append each batch until then.
    async fn checked_producer(&mut self) -> Result<Producer> {
        let config = ProducerConfig {
            delivery_timeout: DELIVERY_TIMEOUT,
            ..ProducerConfig::default()
        };
        let client = self.client.get().await?;
        // A producer would create a missing topic with the default settings.
        client
            .await_topic(NAME, false, DELIVERY_TIMEOUT / 4)
            .await?;
        let mut producer = Producer::new(client, NAME, config).await?;
        for _ in 0..MAX_PROBES {
            let probe = outgoing(&producer, IGNORED_KEY, None);
            match producer.append_at(i64::MAX, &[probe]).await {
                Ok(Conditional::Refused { .. }) => return Ok(producer),
                Ok(Conditional::Written) | Err(ClientError::Usage(_)) => {
                    tokio::time::sleep(PROBE_DELAY).await;
                }
                // The change itself was not sent, so its outcome is certain.
                Err(ClientError::Uncertain { source, .. }) => return Err((*source).into()),
                Err(error) => return Err(error.into()),
            }
        }
        Err(Code::Store.error(format!(
            "The leader of {NAME} does not check expected offsets yet. Try again."
        )))
    }
}

fn outgoing<'a>(producer: &Producer, key: &'a [u8], value: Option<&'a [u8]>) -> Outgoing<'a> {
    Outgoing {
        key: Some(key),
        value,
        timestamp_ms: producer.client().now_ms(),
        partition: Some(0),
        ..Outgoing::default()
    }
}
