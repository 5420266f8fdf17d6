//! The producers of the topics that administrators change. They set and delete keys, and report acknowledgements to the ledger.

use std::sync::Arc;
use std::time::Duration;

use dlog_client::{Client, ClientError, Conditional, Outgoing, Position, Producer, ProducerConfig};
use dlog_storage::record::Record;

use super::Shared;
use super::transaction::Transactional;
use crate::Feature;
use crate::ledger::{Fate, Write};

/// Number of keys that are written all the time.
const HOT_KEYS: u64 = 4;

/// Time for which a cold key gets values, in ms. No later value hides its loss.
const COLD_KEY_MS: i64 = 100;

/// A tombstone is for one of this number of cold keys.
const DELETED_KEYS: u64 = 50;

/// Size of a value.
const VALUE_BYTES: usize = 200;

/// The most by which a timestamp is behind the time, in ms. So timestamps do not rise with the offsets.
const MAX_DELAY_MS: u64 = 300;

/// A few records without offsets.
pub(super) fn draw(shared: &Shared) -> Vec<Record> {
    let now_ms = shared.now_ms();
    let hot = || format!("hot-{}", shared.below(HOT_KEYS));
    let cold = |age: u64| format!("cold-{}", now_ms / COLD_KEY_MS - age as i64);
    let record = |_| {
        let (key, has_value) = match shared.below(10) {
            0 => (hot(), false),
            1 => (cold(shared.below(DELETED_KEYS)), false),
            2..=3 => (cold(0), true),
            _ => (hot(), true),
        };
        Record {
            offset: -1,
            timestamp_ms: now_ms - shared.below(MAX_DELAY_MS) as i64,
            key: Some(key.into()),
            value: has_value.then(|| format!("{:VALUE_BYTES$}", shared.next_value()).into()),
            headers: Vec::new(),
        }
    };
    (0..=shared.below(4)).map(record).collect()
}

/// The acknowledgements of a batch. A server may answer a retry without an offset.
pub(super) fn written(
    topic: &'static str,
    partition: i32,
    base_offset: i64,
    records: Vec<Record>,
) -> Vec<Write> {
    if base_offset < 0 {
        return Vec::new();
    }
    let write = |(offset, record)| Write {
        topic,
        partition,
        record: Record { offset, ..record },
        fate: Fate::Committed,
    };
    (base_offset..).zip(records).map(write).collect()
}

/// Writes without transactions until the work is over. With `is_conditional`, each batch names its offset.
pub async fn produce(shared: Arc<Shared>, topic: &'static str, is_conditional: bool) {
    while !shared.is_over() {
        if let Err(error) = produce_a_while(&shared, topic, is_conditional).await {
            tracing::debug!(%error, topic, "a producer starts again");
            shared.pause(200).await;
        }
    }
}

/// Writes with one producer. The next one also knows new partitions.
async fn produce_a_while(
    shared: &Shared,
    topic: &'static str,
    is_conditional: bool,
) -> Result<(), ClientError> {
    let client = shared.connect().await;
    // A producer would create a missing topic.
    client.refresh(topic, false).await?;
    let config = ProducerConfig {
        delivery_timeout: Duration::from_secs(3),
        ..ProducerConfig::default()
    };
    let mut producer = Producer::new(client.clone(), topic, config).await?;
    while !shared.is_over() && shared.below(40) > 0 {
        let (partition, records) = (
            shared.below(producer.partitions() as u64) as i32,
            draw(shared),
        );
        let batch: Vec<_> = records.iter().map(|it| outgoing(it, partition)).collect();
        let base_offset = if is_conditional {
            let end = client
                .offsets(topic, &[partition], Position::End, false)
                .await?[&partition];
            let Conditional::Written = producer.append_at(end, &batch).await? else {
                continue;
            };
            shared.ledger.lock().meet(topic, Feature::Conditions);
            end
        } else {
            send(&mut producer, batch).await?
        };
        let writes = written(topic, partition, base_offset, records);
        shared.ledger.lock().writes.extend(writes);
        shared.pause(100).await;
    }
    Ok(())
}

/// Writes one batch for each key to the first partition. Keys of equal length give batches of equal size.
pub async fn write_each(shared: Arc<Shared>, topic: &'static str, keys: &[&str]) {
    let client = shared.connect().await;
    let write = || async {
        let mut producer = Producer::new(client.clone(), topic, ProducerConfig::default()).await?;
        for key in keys {
            let value = format!("{:VALUE_BYTES$}", shared.next_value());
            let record = Outgoing {
                key: Some(key.as_bytes()),
                value: Some(value.as_bytes()),
                timestamp_ms: shared.now_ms(),
                partition: Some(0),
                ..Outgoing::default()
            };
            send(&mut producer, vec![record]).await?;
        }
        Ok(())
    };
    shared.retry(write).await;
}

pub(super) fn outgoing(record: &Record, partition: i32) -> Outgoing<'_> {
    Outgoing {
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        timestamp_ms: record.timestamp_ms,
        partition: Some(partition),
        ..Outgoing::default()
    }
}

/// Returns the offset of the first record, or -1 if the records did not form one batch.
pub(super) async fn send(
    producer: &mut Producer,
    batch: Vec<Outgoing<'_>>,
) -> Result<i64, ClientError> {
    for record in batch {
        producer.send(record).await?;
    }
    producer.flush().await?;
    Ok(match &Vec::from_iter(producer.take_delivered())[..] {
        [only] => only.base_offset,
        _ => -1,
    })
}

/// Writes in transactions until the work is over. They stay open for a while, so that those of several producers overlap.
pub async fn transact(shared: Arc<Shared>, topic: &'static str, is_v2: bool) {
    let id = format!("{topic}-v{}", 1 + u8::from(is_v2));
    let open = || async {
        let client = shared.connect().await;
        Ok((Transactional::open(&client, &id, is_v2).await?, client))
    };
    loop {
        // This also aborts the transaction that an error has left open.
        let (mut producer, client) = shared.retry(open).await;
        if shared.is_over() {
            return;
        }
        let mut has_failed = false;
        while !shared.is_over() && !has_failed {
            let mut writes = Vec::new();
            let ended = run_transaction(&shared, &client, &mut producer, topic, &mut writes).await;
            has_failed = ended.is_err();
            let fate = ended.unwrap_or(Fate::Open);
            let writes = writes.into_iter().map(|write| Write { fate, ..write });
            shared.ledger.lock().writes.extend(writes);
            shared.pause(150).await;
        }
    }
}

async fn run_transaction(
    shared: &Shared,
    client: &Client,
    producer: &mut Transactional,
    topic: &'static str,
    writes: &mut Vec<Write>,
) -> Result<Fate, ClientError> {
    let partitions = client.refresh(topic, false).await?.partitions.len();
    let pause_ms = shared.one_of(&[30, 200, 700]);
    for _ in 0..=shared.below(3) {
        let (partition, records) = (shared.below(partitions as u64) as i32, draw(shared));
        producer.add(topic, vec![partition]).await?;
        let base_offset = producer.send(topic, partition, &records).await?;
        writes.extend(written(topic, partition, base_offset, records));
        shared.pause(pause_ms).await;
    }
    let fate = shared.one_of(&[Fate::Committed, Fate::Aborted]);
    producer.end(fate == Fate::Committed).await?;
    Ok(fate)
}
