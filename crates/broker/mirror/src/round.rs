//! One fetch from one broker of the source, and the appends of its answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_hosting::HostState;
use dlog_client::Connection;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use tokio::time::Instant;

use super::lane::{Lane, Outcome};
use super::source::{
    Mark, SourceClient, SourceError, SourceKey, is_local, list_offsets, topic_name,
};

/// Size limit of the records of one partition in an answer.
const PARTITION_BYTES: i32 = 4 << 20;

/// The first version of Fetch that names topics by their ids. The source then checks the id itself.
const TOPIC_IDS: i16 = 13;

pub(super) struct Round {
    pub state: Arc<HostState>,
    pub source: SourceClient,
    pub broker: i32,
    pub connection: Option<Connection>,
    /// The lanes, each with the leader epoch of its partition at the source.
    pub lanes: Vec<(Lane, i32)>,
    /// The time when the metadata were asked for that have confirmed the topics.
    pub confirmed_at: Instant,
    pub max_bytes: i32,
    pub max_wait: Duration,
}

/// The result of a round.
pub(super) struct Done {
    pub broker: i32,
    pub connection: Option<Connection>,
    pub lanes: Vec<Lane>,
    pub bytes: usize,
    pub error: Option<SourceError>,
}

impl Round {
    pub(super) async fn run(mut self) -> Done {
        let confirmed_at = self.confirmed_at;
        if self
            .lanes
            .iter()
            .any(|(lane, _)| lane.has_new_start(confirmed_at))
        {
            self.with_lanes(move |state, lanes| {
                let due = lanes
                    .iter_mut()
                    .filter(|(lane, _)| lane.has_new_start(confirmed_at));
                due.for_each(|(lane, _)| lane.follow_start(state));
            })
            .await;
        }
        self.lanes.sort_by_key(|(lane, _)| lane.served_at);
        let offsets: Vec<_> = self
            .lanes
            .iter()
            .map(|(lane, _)| lane.fetch_offset())
            .collect();
        let sent_ms = self.state.now_ms();
        let (outcomes, throttle, error) = match self.fetch(&offsets).await {
            Ok((outcomes, throttle)) => (outcomes, throttle, None),
            Err(error) => {
                let failed = offsets.iter().map(|_| Outcome::Failed(error.to_string()));
                (failed.collect(), Duration::ZERO, Some(error))
            }
        };
        let bytes = outcomes.iter().map(|it| match it {
            Outcome::Records { bytes, .. } => bytes.len(),
            _ => 0,
        });
        let bytes = bytes.sum();
        self.with_lanes(move |state, lanes| {
            let _one_sync = state.journal.defer_commit();
            for (((lane, _), asked), outcome) in lanes.iter_mut().zip(offsets).zip(outcomes) {
                lane.take(state, (asked, sent_ms), outcome);
            }
        })
        .await;
        tokio::time::sleep(throttle).await;
        Done {
            broker: self.broker,
            connection: self.connection,
            lanes: self.lanes.into_iter().map(|(lane, _)| lane).collect(),
            bytes,
            error,
        }
    }

    /// Runs work on a blocking thread. Only a runtime that shuts down loses the lanes.
    async fn with_lanes(
        &mut self,
        work: impl FnOnce(&HostState, &mut [(Lane, i32)]) + Send + 'static,
    ) {
        let (state, mut lanes) = (self.state.clone(), std::mem::take(&mut self.lanes));
        let working = self.state.spawn_blocking(move || {
            work(&state, &mut lanes);
            lanes
        });
        self.lanes = working.await.unwrap_or_default();
    }

    /// Returns the outcome of each lane, and the time for which the source throttles the connection.
    async fn fetch(&mut self, offsets: &[i64]) -> Result<(Vec<Outcome>, Duration), SourceError> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.source.connect_to(self.broker).await?,
        };
        let has_ids = self.lanes.iter().all(|(lane, _)| !lane.source_id.is_nil());
        let version = if has_ids { TOPIC_IDS } else { TOPIC_IDS - 1 };
        let answer = connection.call(&self.request(offsets), version).await?;
        let throttle = Duration::from_millis(answer.throttle_time_ms.clamp(0, 60_000) as u64);
        let mut outcomes = self.outcomes(&answer);
        self.add_ranges(&connection, &mut outcomes).await?;
        if throttle.is_zero() {
            self.find_missing_batches(&connection, offsets, &mut outcomes)
                .await?;
        }
        self.connection = Some(connection);
        Ok((outcomes, throttle))
    }

    /// The request keeps the order of the lanes, so a topic may appear several times.
    fn request(&self, offsets: &[i64]) -> FetchRequest {
        let mut topics: Vec<FetchTopic> = Vec::new();
        for ((lane, epoch), offset) in self.lanes.iter().zip(offsets) {
            let wanted = FetchPartition::default()
                .with_partition(lane.partition.index)
                .with_current_leader_epoch(*epoch)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(PARTITION_BYTES.min(self.max_bytes));
            match topics
                .last_mut()
                .filter(|last| *last.topic.0 == *lane.partition.topic)
            {
                Some(last) => last.partitions.push(wanted),
                None => {
                    let topic = FetchTopic::default().with_topic(topic_name(&lane.partition.topic));
                    topics.push(
                        topic
                            .with_topic_id(lane.source_id)
                            .with_partitions(vec![wanted]),
                    );
                }
            }
        }
        let request = FetchRequest::default().with_max_wait_ms(self.max_wait.as_millis() as i32);
        request
            .with_min_bytes(1)
            .with_max_bytes(self.max_bytes)
            .with_topics(topics)
    }

    fn outcomes(&self, answer: &FetchResponse) -> Vec<Outcome> {
        let mut names = BTreeMap::new();
        for (lane, _) in &self.lanes {
            names.insert(lane.source_id, &*lane.partition.topic);
        }
        let mut found = BTreeMap::new();
        for topic in &answer.responses {
            let name = match topic.topic_id.is_nil() {
                true => topic.topic.as_str(),
                false => names.get(&topic.topic_id).copied().unwrap_or_default(),
            };
            found.extend(
                topic
                    .partitions
                    .iter()
                    .map(|it| ((name, it.partition_index), it)),
            );
        }
        let outcome = |(lane, _): &(Lane, i32)| {
            let data = found.get(&(&*lane.partition.topic, lane.partition.index));
            match (
                ResponseError::try_from_code(data.map_or(answer.error_code, |it| it.error_code)),
                data,
            ) {
                (Some(error), _) => Outcome::Refused(error),
                (None, Some(data)) => records_of(data),
                (None, None) => Outcome::Skipped,
            }
        };
        self.lanes.iter().map(outcome).collect()
    }

    /// Finds the partitions whose last offsets have no batch. A broker sends its first batch at any size, so only the partitions
    /// before that one count. It also sends nothing while it downloads offloaded records.
    async fn find_missing_batches(
        &mut self,
        connection: &Connection,
        offsets: &[i64],
        outcomes: &mut [Outcome],
    ) -> Result<(), SourceError> {
        for (((lane, epoch), &asked), outcome) in self.lanes.iter_mut().zip(offsets).zip(outcomes) {
            let Outcome::Records {
                ref bytes,
                start,
                high_watermark,
            } = *outcome
            else {
                continue;
            };
            if !bytes.is_empty() {
                break;
            }
            if asked < high_watermark && lane.note_empty(asked, high_watermark) {
                let key = (lane.partition.topic.clone(), lane.partition.index);
                if is_local(connection, (key, *epoch), asked).await? {
                    *outcome = Outcome::NoBatch {
                        start,
                        high_watermark,
                    };
                }
            }
        }
        Ok(())
    }

    /// Asks for the start and the end of each partition whose fetch was out of range.
    async fn add_ranges(
        &self,
        connection: &Connection,
        outcomes: &mut [Outcome],
    ) -> Result<(), SourceError> {
        let pairs = self.lanes.iter().zip(outcomes);
        let outside =
            pairs.filter(|(_, it)| matches!(it, Outcome::Refused(ResponseError::OffsetOutOfRange)));
        let (wanted, outcomes): (Vec<(SourceKey, i32)>, Vec<_>) = outside
            .map(|((lane, epoch), it)| {
                (
                    ((lane.partition.topic.clone(), lane.partition.index), *epoch),
                    it,
                )
            })
            .unzip();
        if wanted.is_empty() {
            return Ok(());
        }
        let starts = list_offsets(connection, &wanted, Mark::Start).await?;
        let ends = list_offsets(connection, &wanted, Mark::HighWatermark).await?;
        for ((key, _), outcome) in wanted.iter().zip(outcomes) {
            if let (Some(&start), Some(&high_watermark)) = (starts.get(key), ends.get(key)) {
                *outcome = Outcome::OutOfRange {
                    start,
                    high_watermark,
                };
            }
        }
        Ok(())
    }
}

/// Reads an answer without an error. *One that names another replica is empty although there are records*, so it must not pass for
/// offsets that compaction has removed.
fn records_of(data: &PartitionData) -> Outcome {
    let bytes = data.records.clone().unwrap_or_default();
    if bytes.is_empty() && data.preferred_read_replica.0 >= 0 {
        let reason = "the source sends the mirror to a follower: its replica.selector.class must choose the leader for this client";
        return Outcome::Failed(reason.to_owned());
    }
    Outcome::Records {
        bytes,
        start: data.log_start_offset,
        high_watermark: data.high_watermark,
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::BrokerId;

    use super::*;

    #[test]
    fn an_answer_that_names_a_follower_is_no_gap() {
        let empty = PartitionData::default().with_high_watermark(100);
        assert!(matches!(records_of(&empty), Outcome::Records { .. }));
        let redirected = empty.with_preferred_read_replica(BrokerId(2));
        assert!(matches!(records_of(&redirected), Outcome::Failed(_)));
    }
}
