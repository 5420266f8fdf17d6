//! The owner of a tiered topic with one partition, whose records are their own offsets. The history does not record it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use dlog_broker_backup_tasks::{StoreResult, StoreTask};
use dlog_broker_context::operator_messages::{Question, Reply};
use dlog_client::{
    Client, ClientError, ConfigResource, Consumer, Outgoing, Position, Producer, ProducerConfig,
};

use super::Shared;
use super::operate::ask_once;
use super::read::{config, read_to};

/// Size of a value.
const VALUE_BYTES: usize = 200;

/// The settings with which each record leaves the disk as soon as it may.
pub const OFFLOADING: &[(&str, &str)] = &[
    ("cleanup.policy", "delete"),
    ("remote.storage.enable", "true"),
    ("local.retention.ms", "1"),
];

/// The settings that end tiering, and delete the offloaded records.
pub const SWITCHING_OFF: &[(&str, &str)] = &[
    ("remote.storage.enable", "false"),
    ("remote.log.delete.on.disable", "true"),
];

/// Changes settings of a topic.
pub async fn configure(
    shared: Arc<Shared>,
    topic: &'static str,
    settings: &'static [(&str, &str)],
) {
    let changes = settings
        .iter()
        .map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned())));
    let (changes, client) = (changes.collect::<Vec<_>>(), shared.connect().await);
    shared
        .retry(|| client.change_settings(ConfigResource::Topic(topic), &changes))
        .await;
}

/// A client that knows the leader of a topic.
pub async fn connect(shared: Arc<Shared>, topic: &'static str) -> Client {
    let client = shared.connect().await;
    shared.retry(|| client.refresh(topic, false)).await;
    client
}

/// Deletes a topic. Nothing may fail meanwhile.
pub async fn delete(shared: Arc<Shared>, topic: &'static str) {
    let client = shared.connect().await;
    shared.retry(|| client.delete_topic(topic)).await;
}

/// Writes these numbers, each in a batch of its own.
///
/// # Errors
/// When one is not acknowledged.
pub async fn write(
    shared: Arc<Shared>,
    topic: &'static str,
    numbers: Range<i64>,
) -> Result<(), ClientError> {
    let open =
        || async { Producer::new(shared.connect().await, topic, ProducerConfig::default()).await };
    let mut producer = shared.retry(open).await;
    for number in numbers {
        let text = format!("{number:0VALUE_BYTES$}");
        let record = Outgoing {
            value: Some(text.as_bytes()),
            timestamp_ms: number,
            ..Outgoing::default()
        };
        producer.send(record).await?;
        producer.flush().await?;
    }
    Ok(())
}

/// Reads all numbers.
///
/// # Errors
/// The first error that a client would not retry.
pub async fn read(shared: Arc<Shared>, topic: &'static str) -> Result<Vec<i64>, ClientError> {
    let attempt = || async {
        let client = shared.connect().await;
        let mut consumer =
            Consumer::new(client, topic, &[], Position::Beginning, config(true)).await?;
        let ends: BTreeMap<_, _> = consumer.find(Position::End).await?;
        read_to(&mut consumer, &ends, topic).await
    };
    loop {
        match attempt().await {
            Err(error) if error.is_retriable() => shared.pause(100).await,
            read => {
                return Ok(read?
                    .into_values()
                    .flatten()
                    .map(|(_, number)| number)
                    .collect());
            }
        }
    }
}

/// Has the cluster do a task, as `dlog remote` does.
///
/// # Errors
/// Its refusal.
pub async fn ask(shared: Arc<Shared>, task: StoreTask) -> Result<StoreResult, ClientError> {
    let (client, question) = (
        shared.connect().await,
        Question::Store {
            id: shared.ids.uuid(),
            task,
        },
    );
    loop {
        match ask_once(&client, &question).await? {
            Reply::GoesOn => {}
            Reply::Store(result) => return Ok(*result),
            refused => return Err(ClientError::Usage(format!("{refused:?}"))),
        }
    }
}
