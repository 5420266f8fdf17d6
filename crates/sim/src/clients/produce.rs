//! A producer of consecutive numbers. It sends each value once, even if sending fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_client::{ClientError, Outgoing, Producer, ProducerConfig};
use dlog_history::{Event, Op, Phase};

use super::{Shared, log_name};

/// Limit of records in one flush.
const MAX_RECORDS: u64 = 12;

/// The target and the keys of a producer.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Topic.
    pub topic: &'static str,
    /// Number of different keys, which only this producer uses; 0 for records without keys.
    pub keys: u64,
}

/// Sends until the work is over. The producer is idempotent, so that brokers recognise its retries.
pub async fn produce(shared: Arc<Shared>, process: u32, load: Load) {
    let config = ProducerConfig {
        delivery_timeout: Duration::from_secs(30),
        ..ProducerConfig::default()
    };
    while !shared.is_over() {
        let client = shared.connect().await;
        let made = Producer::new(client, load.topic, config.clone()).await;
        let Ok(mut producer) = made else {
            shared.pause(100).await;
            continue;
        };
        while !shared.is_over() {
            let count = 1 + shared.below(MAX_RECORDS);
            if send(&shared, process, (load, count), &mut producer)
                .await
                .is_err()
            {
                // The next producer has a new identity, and the order is not kept between the two.
                shared.crash(process);
                break;
            }
            shared.pause(60).await;
        }
    }
}

/// Sends one record with a new producer, whose first batch then has the sequence number 0.
pub async fn produce_once(shared: Arc<Shared>, process: u32, topic: &'static str) {
    let open =
        || async { Producer::new(shared.connect().await, topic, ProducerConfig::default()).await };
    let mut producer = shared.retry(open).await;
    let load = Load { topic, keys: 0 };
    if send(&shared, process, (load, 1), &mut producer)
        .await
        .is_err()
    {
        shared.crash(process);
    }
}

fn sent(topic: &str, partition: i32, value: i64, offset: Option<i64>) -> Op {
    Op::Send {
        log: log_name(topic, partition),
        value,
        offset,
        source: None,
        key: None,
    }
}

/// The partition of the next record, and its key.
fn draw(shared: &Shared, process: u32, load: Load, partitions: i32) -> (i32, Option<String>) {
    let partitions = partitions as u64;
    if load.keys == 0 {
        return (shared.below(partitions) as i32, None);
    }
    let number = shared.below(load.keys);
    (
        (number % partitions) as i32,
        Some(format!("{process}-{number}")),
    )
}

async fn send(
    shared: &Shared,
    process: u32,
    (load, count): (Load, u64),
    producer: &mut Producer,
) -> Result<(), ClientError> {
    let mut under_way: BTreeMap<i32, Vec<i64>> = BTreeMap::new();
    for _ in 0..count {
        let (partition, key) = draw(shared, process, load, producer.partitions());
        let value = shared.next_value();
        let mut op = sent(load.topic, partition, value, None);
        if let Op::Send { key: of, .. } = &mut op {
            of.clone_from(&key);
        }
        shared.recorder.record(process, Phase::Invoke, op);
        under_way.entry(partition).or_default().push(value);
        let text = value.to_string();
        let record = Outgoing {
            key: key.as_deref().map(str::as_bytes),
            value: Some(text.as_bytes()),
            partition: Some(partition),
            timestamp_ms: value,
            ..Outgoing::default()
        };
        producer.send(record).await?;
    }
    let flushed = producer.flush().await;
    for delivered in producer.take_delivered() {
        let values = under_way.entry(delivered.partition).or_default();
        let values = values.drain(..delivered.records.min(values.len()));
        let events = (0..).zip(values).map(|(place, value)| {
            let offset = (delivered.base_offset >= 0).then_some(delivered.base_offset + place);
            let op = sent(load.topic, delivered.partition, value, offset);
            Event::new(process, Phase::Ok, op)
        });
        shared.recorder.record_all(events);
    }
    flushed
}
