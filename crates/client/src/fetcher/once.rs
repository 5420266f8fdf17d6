//! One fetch from each leader, for callers that keep their positions themselves.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{ApiKey, BrokerId, FetchRequest, FetchResponse};

use super::fetched;
use crate::cluster::Client;
use crate::connection::Connection;
use crate::consumer::{ConsumerConfig, Fetched, topic_name};
use crate::error::{ClientError, Result};
use crate::throttle::Quota;

/// A position to fetch from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchAt {
    /// Partition.
    pub partition: i32,
    /// Offset.
    pub offset: i64,
    /// Size limit of the partition's answer. Only the first batch from each leader may exceed it.
    pub max_bytes: i32,
}

/// The answer for one partition. The partitions of a leader that fails share its error.
pub type FetchResult = Result<Fetched, Arc<ClientError>>;

impl Client {
    /// Fetches from all leaders at once, without waiting for new records. Each leader has `time_limit`, and fills its answer in
    /// the order of `wanted`. The results have that order, too.
    pub async fn fetch_once(
        &self,
        topic: &str,
        wanted: &[FetchAt],
        config: &ConsumerConfig,
        time_limit: Duration,
    ) -> Vec<FetchResult> {
        let request_of =
            |places: &[usize]| Ok(request(topic, places.iter().map(|at| &wanted[*at]), config));
        let partitions = Vec::from_iter(wanted.iter().map(|at| at.partition));
        let slots = self
            .fetch_from_leaders(topic, &partitions, &request_of, time_limit)
            .await;
        let results = slots.into_iter().zip(wanted);
        results
            .map(|(slot, at)| Ok(fetched(config, topic, slot?, at.offset)?))
            .collect()
    }

    /// Sends one fetch to each leader of these partitions, and returns their responses in the same order. `request_of` gets the
    /// indexes in `partitions` that one leader has.
    pub(crate) async fn fetch_from_leaders(
        &self,
        topic: &str,
        partitions: &[i32],
        request_of: &(dyn Fn(&[usize]) -> Result<FetchRequest> + Sync),
        time_limit: Duration,
    ) -> Vec<Result<PartitionData, Arc<ClientError>>> {
        let mut results = Vec::with_capacity(partitions.len());
        let mut shares: HashMap<String, Vec<usize>> = HashMap::new();
        for (place, partition) in partitions.iter().enumerate() {
            match self.leader_address(topic, *partition).await {
                Ok(leader) => shares.entry(leader).or_default().push(place),
                Err(error) => results.push((place, Err(Arc::new(error)))),
            }
        }
        let asking = shares.into_iter().map(|(leader, places)| async move {
            let slots = async {
                self.fetch_from(&leader, &request_of(&places)?, time_limit)
                    .await
            };
            let mut slots = slots.await.map_err(Arc::new);
            let mut take = |partition: i32| {
                let slot = slots
                    .as_mut()
                    .map_err(|error| error.clone())?
                    .remove(&partition);
                let what = || format!("fetch from {topic}-{partition}");
                slot.ok_or_else(|| Arc::new(ClientError::Incomplete { what: what() }))
            };
            Vec::from_iter(
                places
                    .into_iter()
                    .map(|place| (place, take(partitions[place]))),
            )
        });
        results.extend(join_all(asking).await.into_iter().flatten());
        results.sort_by_key(|(place, _)| *place);
        results.into_iter().map(|(_, result)| result).collect()
    }

    /// Sends a fetch, and remembers the throttle time of its response.
    pub(super) async fn fetch_on(
        &self,
        connection: &Connection,
        request: &FetchRequest,
        patience: Duration,
    ) -> Result<FetchResponse> {
        // Version 12 is the last one that names topics by name instead of by id.
        let answer = connection.call_within(request, 12, patience).await?;
        self.record_throttle(connection, Quota::Fetch, answer.throttle_time_ms);
        Ok(answer)
    }

    async fn fetch_from(
        &self,
        leader: &str,
        request: &FetchRequest,
        time_limit: Duration,
    ) -> Result<HashMap<i32, PartitionData>> {
        let late = |_| ClientError::Timeout {
            address: leader.to_owned(),
            api: ApiKey::Fetch,
            timeout_ms: time_limit.as_millis() as u64,
        };
        let opened = tokio::time::timeout(time_limit, self.open(leader)).await;
        let connection = opened.map_err(late)??;
        let answer = self.fetch_on(&connection, request, time_limit).await?;
        ClientError::check(answer.error_code, || format!("fetch from {leader}"), None)?;
        let slots = answer.responses.into_iter().flat_map(|it| it.partitions);
        Ok(slots.map(|slot| (slot.partition_index, slot)).collect())
    }
}

pub(crate) fn request<'a>(
    topic: &str,
    wanted: impl Iterator<Item = &'a FetchAt>,
    config: &ConsumerConfig,
) -> FetchRequest {
    let partitions = wanted.map(|at| {
        FetchPartition::default()
            .with_partition(at.partition)
            .with_current_leader_epoch(-1)
            .with_fetch_offset(at.offset)
            .with_partition_max_bytes(at.max_bytes)
    });
    let topic = FetchTopic::default()
        .with_topic(topic_name(topic))
        .with_partitions(partitions.collect());
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_bytes(config.max_bytes)
        .with_isolation_level(i8::from(config.committed_only))
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}
