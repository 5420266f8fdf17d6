//! Requests to the leader of a topic with one partition that are sent only once. A retry would reach the next leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_client::{Client, ClientError};
use dlog_storage::record::BatchBuilder;
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::{ProduceRequest, TopicName};

use super::{Shared, batch_for, numbered, text};

/// The version of the produce requests.
const PRODUCE_VERSION: i16 = 11;

/// Sends one batch with `count` records. The caller watches the logs for the result.
pub async fn append(shared: Arc<Shared>, client: Client, topic: &'static str, count: usize) {
    let values: Vec<_> = (0..count).map(|_| shared.next_value()).collect();
    let sent = async {
        let batch = batch_for(0, BatchBuilder::new(), &numbered(&values))?;
        let data = TopicProduceData::default()
            .with_name(TopicName(text(topic)))
            .with_partition_data(vec![batch]);
        let request = ProduceRequest::default()
            .with_acks(1)
            .with_timeout_ms(1_000)
            .with_topic_data(vec![data]);
        let leader = client.leader(topic, 0).await?;
        leader.call(&request, PRODUCE_VERSION).await
    };
    report(sent.await.map(drop));
}

/// Asks the leader to delete the records before `offset`.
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
