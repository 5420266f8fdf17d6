//! A producer that sets and deletes keys. The history does not record it: the checks of copies read its topic from the leaders.

use std::sync::Arc;

use dlog_client::{ClientError, Outgoing, Producer, ProducerConfig};

use super::Shared;

/// Number of keys that are in use at a time.
const KEYS: u64 = 24;

/// Average number of records with the same key.
const RECORDS_PER_KEY: u64 = 3;

/// Size of a value. With small remote segments, a copy of the whole log lasts long enough to meet compaction.
const VALUE_BYTES: usize = 300;

/// Sends until the work is over. The keys move on, so that a lost tombstone is not hidden by a later record. Some tombstones are for
/// old keys, whose values lie in other segments.
pub async fn set_and_erase(shared: Arc<Shared>, topic: &'static str) {
    let mut sent = 0;
    while !shared.is_over() {
        if send(&shared, topic, &mut sent).await.is_err() {
            shared.pause(100).await;
        }
    }
}

async fn send(shared: &Shared, topic: &str, sent: &mut u64) -> Result<(), ClientError> {
    let client = shared.connect().await;
    let mut producer = Producer::new(client, topic, ProducerConfig::default()).await?;
    while !shared.is_over() {
        for _ in 0..=shared.below(6) {
            *sent += 1;
            let (first, is_old) = (*sent / RECORDS_PER_KEY, shared.below(8) == 0);
            let key = match is_old {
                true => shared.below(first + 1).to_string(),
                false => (first + shared.below(KEYS)).to_string(),
            };
            let value = shared.next_value();
            let text = format!("{value:VALUE_BYTES$}");
            let record = Outgoing {
                key: Some(key.as_bytes()),
                value: (!is_old && shared.below(2) > 0).then_some(text.as_bytes()),
                timestamp_ms: value,
                ..Outgoing::default()
            };
            producer.send(record).await?;
        }
        producer.flush().await?;
        shared.pause(60).await;
    }
    Ok(())
}
