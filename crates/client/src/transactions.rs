//! Administration of transactions: finding open ones, and aborting those that were left open (KIP-664).

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest,
    ListTransactionsRequest, ProducerId, TopicName, TransactionalId, WriteTxnMarkersRequest,
};
use tokio::time::Instant;

use crate::cluster::{Client, RETRY_DELAY};
use crate::connection::{Connection, text};
use crate::coordinator::CoordinatorKind;
use crate::error::{ClientError, Result};

/// Selects transactions. An empty filter selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionFilter {
    /// Names of states, such as `Ongoing`.
    pub states: Vec<String>,
    /// Producer ids.
    pub producer_ids: Vec<i64>,
    /// Only transactions that have been open for longer than this, in ms (KIP-994).
    pub longer_than_ms: Option<i64>,
    /// Only ids that this regular expression matches as a whole (KIP-1152).
    pub pattern: Option<String>,
}

/// A transactional id in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTransaction {
    /// The transactional id.
    pub transactional_id: String,
    /// The broker that coordinates it.
    pub coordinator: i32,
    /// Its producer id.
    pub producer_id: i64,
    /// Its state.
    pub state: String,
}

/// The details of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionInfo {
    /// The transactional id.
    pub transactional_id: String,
    /// Its state.
    pub state: String,
    /// Its producer id.
    pub producer_id: i64,
    /// The producer's epoch.
    pub producer_epoch: i16,
    /// Transaction timeout, in ms.
    pub timeout_ms: i32,
    /// Start of the open transaction, Unix ms; -1 when none is open.
    pub start_ms: i64,
    /// The partitions of the open transaction.
    pub partitions: BTreeMap<String, Vec<i32>>,
}

/// A producer whose state a partition keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    /// Producer id.
    pub producer_id: i64,
    /// Its epoch.
    pub epoch: i16,
    /// Its last sequence number; -1 when none is known.
    pub last_sequence: i32,
    /// Time of its last write, Unix ms.
    pub last_timestamp_ms: i64,
    /// Epoch of the coordinator that ended its last transaction; -1 without one.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction.
    pub transaction_start: Option<i64>,
}

impl Client {
    /// Lists the transactional ids of all coordinators, sorted by id.
    ///
    /// # Errors
    /// [`ClientError`]; [`ClientError::Usage`] for a state that does not exist, or if the broker is too old for the filter.
    pub async fn transactions(&self, filter: &TransactionFilter) -> Result<Vec<ListedTransaction>> {
        let request = ListTransactionsRequest::default()
            .with_state_filters(filter.states.iter().map(|state| text(state)).collect())
            .with_producer_id_filters(
                filter
                    .producer_ids
                    .iter()
                    .map(|id| ProducerId(*id))
                    .collect(),
            )
            .with_duration_filter(filter.longer_than_ms.unwrap_or(-1))
            .with_transactional_id_pattern(filter.pattern.as_deref().map(text));
        let ask = async |coordinator, connection: Arc<Connection>| {
            let answer = connection.call(&request, 2).await?;
            ClientError::check(answer.error_code, || "list transactions".to_owned(), None)?;
            if let Some(unknown) = answer.unknown_state_filters.first() {
                return Err(ClientError::Usage(format!(
                    "{unknown} is not a transaction state"
                )));
            }
            let of_broker = answer.transaction_states.into_iter();
            let listed = of_broker.map(|one| ListedTransaction {
                transactional_id: one.transactional_id.to_string(),
                coordinator,
                producer_id: one.producer_id.0,
                state: one.transaction_state.to_string(),
            });
            Ok(listed.collect::<Vec<_>>())
        };
        let mut listed = self.each_broker(ask).await?.concat();
        listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        Ok(listed)
    }

    /// One transactional id.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when it does not exist.
    pub async fn transaction(&self, id: &str) -> Result<TransactionInfo> {
        let kind = CoordinatorKind::Transaction;
        let coordinator = self.coordinator(kind, id).await?;
        let request = DescribeTransactionsRequest::default()
            .with_transactional_ids(vec![TransactionalId(text(id))]);
        let answer = coordinator.call(&request, 0).await?;
        let what = || format!("transactional id {id}");
        let state = answer.transaction_states.into_iter().next();
        let state = state.ok_or_else(|| ClientError::Incomplete { what: what() })?;
        ClientError::check(state.error_code, what, None)?;
        let mut partitions = BTreeMap::new();
        for topic in state.topics {
            partitions.insert(topic.topic.to_string(), topic.partitions);
        }
        Ok(TransactionInfo {
            transactional_id: state.transactional_id.to_string(),
            state: state.transaction_state.to_string(),
            producer_id: state.producer_id.0,
            producer_epoch: state.producer_epoch,
            timeout_ms: state.transaction_timeout_ms,
            start_ms: state.transaction_start_time_ms,
            partitions,
        })
    }

    /// Aborts the open transaction of a transactional id in all its partitions, and fences its producer. A transaction whose commit
    /// has begun is committed.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when the id does not exist.
    pub async fn terminate_transaction(&self, id: &str) -> Result<()> {
        // The request would create an unknown id.
        let known = self.transaction(id).await?;
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(known.timeout_ms)
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1);
        let coordinator = self.coordinator(CoordinatorKind::Transaction, id).await?;
        let began = Instant::now();
        loop {
            let code = coordinator.call(&request, 4).await?.error_code;
            // The coordinator gives this answer until all markers are written.
            if code != ResponseError::ConcurrentTransactions.code() {
                return ClientError::check(code, || format!("end the transaction of {id}"), None);
            }
            if began.elapsed() >= self.timeout() {
                let reason = "it has begun to end, but a partition has no marker yet";
                return ClientError::check(
                    ResponseError::RequestTimedOut.code(),
                    || format!("end the transaction of {id}"),
                    Some(reason),
                );
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Lists the producers whose state the leader of a partition keeps, sorted by id.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn active_producers(
        &self,
        topic: &str,
        partition: i32,
    ) -> Result<Vec<ActiveProducer>> {
        let leader = self.leader(topic, partition).await?;
        producers_at(&leader, topic, partition).await
    }

    /// Aborts the open transaction of a producer in one partition without its coordinator. This is for hanging transactions: no
    /// coordinator knows them any more, and they would block readers of committed records for ever.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn abort_in_partition(
        &self,
        topic: &str,
        partition: i32,
        producer: &ActiveProducer,
    ) -> Result<()> {
        let leader = self.leader(topic, partition).await?;
        let of_topic = WritableTxnMarkerTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partition_indexes(vec![partition]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(producer.producer_id))
            .with_producer_epoch(producer.epoch)
            .with_transaction_result(false)
            .with_coordinator_epoch(producer.coordinator_epoch.max(0))
            .with_topics(vec![of_topic]);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        write_markers(&leader, &request).await
    }
}

/// The producers whose state the leader of a partition keeps, sorted by id.
pub(crate) async fn producers_at(
    leader: &Connection,
    topic: &str,
    partition: i32,
) -> Result<Vec<ActiveProducer>> {
    let asked = TopicRequest::default()
        .with_name(TopicName(text(topic)))
        .with_partition_indexes(vec![partition]);
    let request = DescribeProducersRequest::default().with_topics(vec![asked]);
    let answer = leader.call(&request, 0).await?;
    let what = || format!("producers of {topic}-{partition}");
    let found = answer.topics.into_iter().flat_map(|topic| topic.partitions);
    let found = found.into_iter().next();
    let found = found.ok_or_else(|| ClientError::Incomplete { what: what() })?;
    ClientError::check(found.error_code, what, found.error_message.as_deref())?;
    let mut producers: Vec<_> = found
        .active_producers
        .iter()
        .map(|producer| ActiveProducer {
            producer_id: producer.producer_id.0,
            epoch: i16::try_from(producer.producer_epoch).unwrap_or(-1),
            last_sequence: producer.last_sequence,
            last_timestamp_ms: producer.last_timestamp,
            coordinator_epoch: producer.coordinator_epoch,
            transaction_start: Some(producer.current_txn_start_offset).filter(|at| *at >= 0),
        })
        .collect();
    producers.sort_by_key(|producer| producer.producer_id);
    Ok(producers)
}

async fn write_markers(leader: &Connection, request: &WriteTxnMarkersRequest) -> Result<()> {
    let answer = leader.call(request, 1).await?;
    let topics = answer.markers.iter().flat_map(|marker| &marker.topics);
    for topic in topics {
        for partition in &topic.partitions {
            let what = || format!("abort in {}-{}", topic.name.0, partition.partition_index);
            ClientError::check(partition.error_code, what, None)?;
        }
    }
    Ok(())
}
