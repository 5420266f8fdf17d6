//! Clients that repeat one kind of commit, and note the time of each. They measure the progress of a cluster with a sick node.
//!
//! Their acknowledged records go to the ledger.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use dlog_client::{Client, ClientError, ConfigResource, Producer, ProducerConfig};
use parking_lot::Mutex;

use super::keyed::{draw, outgoing, send, written};
use super::transaction::Transactional;
use super::{RETRY_DELAY, Shared};
use crate::ledger::{Fate, Write};
use crate::machine::BEGIN_MS;

/// Longest pause between two commits, in ms.
const MAX_PAUSE_MS: u64 = 500;

/// The kinds of commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commit {
    /// Records with `acks=all`.
    Records,
    /// The offset of a group.
    Offset,
    /// A transaction with records.
    Transaction,
    /// A new setting of the topic.
    Setting,
}

/// One client.
#[derive(Debug)]
pub struct Pulse {
    /// The kind of its commits.
    pub commit: Commit,
    /// Their topic.
    pub topic: &'static str,
    /// Their partition.
    pub partition: i32,
    /// The start and the end of each successful attempt, in simulated ms.
    successes_ms: Mutex<Vec<Range<u64>>>,
    /// The last error, with its time in simulated ms.
    last_error: Mutex<Option<(u64, String)>>,
}

impl Pulse {
    /// A client that has not begun.
    pub fn new(commit: Commit, topic: &'static str, partition: i32) -> Arc<Self> {
        Arc::new(Self {
            commit,
            topic,
            partition,
            successes_ms: Mutex::default(),
            last_error: Mutex::default(),
        })
    }

    /// Whether a commit has begun at or after `since_ms`, and has succeeded in less than `within_ms`.
    pub fn has_committed(&self, since_ms: u64, within_ms: u64) -> bool {
        let counts = |it: &Range<u64>| it.start >= since_ms && it.end - it.start < within_ms;
        self.successes_ms.lock().iter().any(counts)
    }

    /// Its work, its last success and its last error, for the message of a failure.
    pub fn describe(&self) -> String {
        let (success, error) = (self.successes_ms.lock(), self.last_error.lock());
        format!(
            "{:?} of {}: last success {:?}, last error {:?}",
            self.commit,
            self.name(),
            success.last(),
            error.as_ref()
        )
    }

    /// The name of its partition, its group and its transactional id. Names with consecutive numbers have different coordinators.
    fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    /// Commits until the work is over. The last attempt succeeds, so no transaction stays open.
    pub async fn run(self: Arc<Self>, shared: Arc<Shared>) {
        let client = shared.connect().await;
        let now_ms = || (shared.now_ms() - BEGIN_MS) as u64;
        let (mut producer, mut transactional) = (None, None);
        loop {
            let begun_ms = now_ms();
            let result = match self.commit {
                Commit::Records => self.produce(&shared, &client, &mut producer).await,
                Commit::Offset => self.commit_offset(&client).await,
                Commit::Transaction => self.transact(&shared, &client, &mut transactional).await,
                Commit::Setting => self.change_setting(&shared, &client).await,
            };
            if let Err(error) = result {
                *self.last_error.lock() = Some((now_ms(), error.to_string()));
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            self.successes_ms.lock().push(begun_ms..now_ms());
            shared.pause(MAX_PAUSE_MS).await;
            if shared.is_over() {
                return;
            }
        }
    }

    /// `kept` has the producer of the last attempt, if that succeeded.
    async fn produce(
        &self,
        shared: &Shared,
        client: &Client,
        kept: &mut Option<Producer>,
    ) -> Result<(), ClientError> {
        let mut producer = match kept.take() {
            Some(producer) => producer,
            None => Producer::new(client.clone(), self.topic, ProducerConfig::default()).await?,
        };
        let (partition, records) = (self.partition, draw(shared));
        let batch: Vec<_> = records.iter().map(|it| outgoing(it, partition)).collect();
        let base_offset = send(&mut producer, batch).await?;
        let writes = written(self.topic, partition, base_offset, records);
        shared.ledger.lock().writes.extend(writes);
        *kept = Some(producer);
        Ok(())
    }

    async fn commit_offset(&self, client: &Client) -> Result<(), ClientError> {
        let offsets = BTreeMap::from([((self.topic.to_owned(), self.partition), 0)]);
        client.set_offsets(&self.name(), &offsets).await
    }

    /// `kept` has the producer of the last attempt, if that succeeded.
    async fn transact(
        &self,
        shared: &Shared,
        client: &Client,
        kept: &mut Option<Transactional>,
    ) -> Result<(), ClientError> {
        let (topic, partition, records) = (self.topic, self.partition, draw(shared));
        let mut producer = match kept.take() {
            Some(producer) => producer,
            None => {
                client.refresh(topic, false).await?;
                Transactional::open_impatient(client, &self.name(), partition % 2 == 0).await?
            }
        };
        producer.add(topic, vec![partition]).await?;
        let base_offset = producer.send(topic, partition, &records).await?;
        let ended = producer.end(true).await;
        let fate = if ended.is_ok() {
            Fate::Committed
        } else {
            Fate::Open
        };
        let writes = written(topic, partition, base_offset, records).into_iter();
        let writes = writes.map(|write| Write { fate, ..write });
        shared.ledger.lock().writes.extend(writes);
        *kept = ended.is_ok().then_some(producer);
        ended
    }

    async fn change_setting(&self, shared: &Shared, client: &Client) -> Result<(), ClientError> {
        // The controller stores only a new value.
        let size_bytes = 1_000_000 + shared.next_value();
        let changes = [("max.message.bytes".to_owned(), Some(size_bytes.to_string()))];
        let topic = ConfigResource::Topic(self.topic);
        client.change_settings(topic, &changes).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_counts_only_if_it_is_both_recent_and_quick() {
        let pulse = Pulse::new(Commit::Records, "topic", 0);
        pulse.successes_ms.lock().extend([90..110, 200..900]);
        assert!(pulse.has_committed(90, 300));
        assert!(pulse.has_committed(100, 800));
        assert!(!pulse.has_committed(100, 300));
    }
}
