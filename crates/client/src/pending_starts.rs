//! Partitions whose start offset is not known yet, for example because they have no leader. Background tasks ask for the offsets
//! again and again, so that a leader that does not answer delays no other partition.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cluster::Client;
use crate::consumer::Position;
use crate::fetcher::TopicPartition;

/// Time between two attempts to get the start offsets.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Position {
    /// The same position for a lookup at a later time. The end becomes the current time, so that records written before the
    /// lookup are not skipped.
    #[must_use]
    pub fn from_now_on(self, client: &Client) -> Self {
        match self {
            Self::End => Self::Timestamp(client.now_ms()),
            place => place,
        }
    }
}

/// Partitions that cannot be read yet, because their start offset is not known.
pub struct PendingStarts {
    client: Client,
    /// Whether only committed records are read.
    committed: bool,
    /// The start position of each partition.
    places: BTreeMap<TopicPartition, Position>,
    /// Time of the last attempt.
    asked: Instant,
    answers: JoinSet<Option<(TopicPartition, i64)>>,
}

impl PendingStarts {
    /// Without partitions.
    pub fn new(client: Client, committed: bool) -> Self {
        Self {
            client,
            committed,
            places: BTreeMap::new(),
            asked: Instant::now(),
            answers: JoinSet::new(),
        }
    }

    /// Whether the start offset of this partition is still unknown.
    pub fn contains(&self, partition: &TopicPartition) -> bool {
        self.places.contains_key(partition)
    }

    /// Adds a partition.
    pub fn insert(&mut self, partition: TopicPartition, from: Position) {
        self.places
            .insert(partition, from.from_now_on(&self.client));
    }

    /// Removes a partition.
    pub fn remove(&mut self, partition: &TopicPartition) {
        self.places.remove(partition);
    }

    /// Waits for the start offset of a partition, and removes that partition. Without partitions it waits for ever. Dropping the
    /// future loses nothing.
    pub async fn next(&mut self) -> (TopicPartition, i64) {
        loop {
            while let Some(answer) = self.answers.join_next().await {
                if let Ok(Some((partition, start))) = answer
                    && self.places.remove(&partition).is_some()
                {
                    return (partition, start);
                }
            }
            if self.places.is_empty() {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep_until(self.asked + RETRY_INTERVAL).await;
            self.asked = Instant::now();
            for (partition, from) in &self.places {
                let (client, committed) = (self.client.clone(), self.committed);
                let ((topic, index), from) = (partition.clone(), *from);
                self.answers.spawn(async move {
                    // The cached metadata may name a former leader. Ignore an error here: the next request reports it.
                    let _ = client.refresh(&topic, false).await;
                    let (starts, _) = client
                        .known_offsets(&topic, &[index], from, committed)
                        .await;
                    let start = starts.get(&index).copied();
                    start.map(|start| ((topic, index), start))
                });
            }
        }
    }
}
