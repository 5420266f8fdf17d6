//! Requests to the leader of a partition that are sent only once. A retry would reach the next leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_broker_hosting::replication::stream::MAX_CONTINUED_BYTES;
use dlog_client::{Client, ClientError};
use dlog_storage::record::{BatchBuilder, Record};
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::{ProduceRequest, TopicName};

use super::{Shared, batch_for, numbered, text};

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
    let data = TopicProduceData::default()
        .with_name(TopicName(text(topic)))
        .with_partition_data(vec![batch_for(partition, BatchBuilder::new(), records)?]);
    let request = ProduceRequest::default()
        .with_acks(1)
        .with_timeout_ms(1_000)
        .with_topic_data(vec![data]);
    let leader = client.leader(topic, partition).await?;
    leader.call(&request, PRODUCE_VERSION).await.map(drop)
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
