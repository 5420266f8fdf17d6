//! Requests to the leader of a partition that are sent only once. A retry would reach the next leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dlog_broker_hosting::replication::stream::MAX_CONTINUED_BYTES;
use dlog_client::{Client, ClientError};
use dlog_storage::record::{BatchBuilder, Record};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};

use super::{Shared, encode, numbered, text};

/// The version of the produce requests.
const PRODUCE_VERSION: i16 = 11;

/// Sends one batch with `count` records to the first partition. The caller watches the logs for the result.
pub async fn append(shared: Arc<Shared>, client: Client, topic: &'static str, count: usize) {
    let values: Vec<_> = (0..count).map(|_| shared.next_value()).collect();
    report(produce(&client, topic, 0, &numbered(&values)).await);
}

/// Sends a record that is too large for a stream of fetch responses. A follower that is paused or cut off still finds this record in
/// its socket, but no later one.
pub async fn end_streams(shared: Arc<Shared>, client: Client, topic: &'static str, partition: i32) {
    let record = Record {
        offset: -1,
        timestamp_ms: shared.now_ms(),
        key: None,
        value: Some(format!("{:MAX_CONTINUED_BYTES$}", shared.next_value()).into()),
        headers: Vec::new(),
    };
    report(produce(&client, topic, partition, &[record]).await);
}

async fn produce(
    client: &Client,
    topic: &str,
    partition: i32,
    records: &[Record],
) -> Result<(), ClientError> {
    let batch = encode(BatchBuilder::new(), records)?;
    send(client, topic, partition, batch, 1).await.map(drop)
}

/// Sends an encoded batch with `acks=all`, and returns its base offset.
pub(super) async fn commit(
    client: &Client,
    topic: &str,
    partition: i32,
    batch: Bytes,
) -> Result<i64, ClientError> {
    send(client, topic, partition, batch, -1).await
}

async fn send(
    client: &Client,
    topic: &str,
    partition: i32,
    batch: Bytes,
    acks: i16,
) -> Result<i64, ClientError> {
    let data = PartitionProduceData::default()
        .with_index(partition)
        .with_records(Some(batch));
    let data = TopicProduceData::default()
        .with_name(TopicName(text(topic)))
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_acks(acks)
        .with_timeout_ms(1_000)
        .with_topic_data(vec![data]);
    let leader = client.leader(topic, partition).await?;
    let topics = leader.call(&request, PRODUCE_VERSION).await?.responses;
    let result = topics
        .into_iter()
        .flat_map(|it| it.partition_responses)
        .next();
    let what = || format!("producing to {topic}-{partition}");
    let result = result.ok_or_else(|| ClientError::Incomplete { what: what() })?;
    ClientError::check(result.error_code, what, result.error_message.as_deref())?;
    Ok(result.base_offset)
}

/// Asks the leader of the first partition to delete the records before `offset`.
pub async fn delete_before(shared: Arc<Shared>, client: Client, topic: &'static str, offset: i64) {
    let deletion = (topic.to_owned(), 0, offset);
    shared.ledger.lock().deletions.insert(deletion);
    let offsets = BTreeMap::from([(0, offset)]);
    report(client.delete_records(topic, &offsets).await.map(drop));
}

fn report(result: Result<(), ClientError>) {
    if let Err(error) = result {
        tracing::debug!(%error, "a single attempt has failed");
    }
}
