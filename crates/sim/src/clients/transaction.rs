//! A transactional producer with version 1 or 2 of the protocol (KIP-890). It sends one request at a time. After an error with an
//! unknown result, its owner opens a new producer, which aborts the open transaction.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use dlog_client::{Client, ClientError, Connection, CoordinatorKind};
use dlog_storage::record::{BatchBuilder, Record};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest,
    ProduceRequest, ProducerId, TopicName, TransactionalId, TxnOffsetCommitRequest,
};

use super::member::Member;
use super::{batch_for, text};

/// Transaction timeout: the server aborts an abandoned transaction after this time, in ms.
const TIMEOUT_MS: i32 = 10_000;

/// Delay before a request is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Limit of attempts for one request.
const ATTEMPTS: u32 = 200;

/// See the module's documentation.
pub struct Transactional {
    client: Client,
    coordinator: Arc<Connection>,
    id: TransactionalId,
    producer: (ProducerId, i16),
    /// Whether the server adds partitions by itself, and gives each transaction an epoch of its own.
    is_v2: bool,
    /// Whether it repeats requests to a node that is not the coordinator.
    is_patient: bool,
    sequences: BTreeMap<i32, i32>,
}

/// Repeats a request while the server refuses it with a temporary error that proves that it had no effect.
async fn retry_refused<T, F: Future<Output = Result<T, ClientError>>>(
    is_patient: bool,
    ask: impl Fn() -> F,
) -> Result<T, ClientError> {
    for _ in 0..ATTEMPTS {
        match ask().await {
            Err(error) if !is_patient && has_moved(&error) => return Err(error),
            Err(error) if is_too_early(&error) => tokio::time::sleep(RETRY_DELAY).await,
            answer => return answer,
        }
    }
    ask().await
}

fn has_moved(error: &ClientError) -> bool {
    matches!(
        error.response_error(),
        Some(ResponseError::NotCoordinator | ResponseError::CoordinatorNotAvailable)
    )
}

fn is_too_early(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { .. })
        && matches!(
            error.response_error(),
            Some(
                ResponseError::ConcurrentTransactions
                    | ResponseError::CoordinatorLoadInProgress
                    | ResponseError::CoordinatorNotAvailable
                    | ResponseError::NotCoordinator
            )
        )
}

impl Transactional {
    /// Takes over a transactional id. This fences its previous producer, and aborts the open transaction.
    pub async fn open(client: &Client, id: &str, is_v2: bool) -> Result<Self, ClientError> {
        Self::open_with(client, id, is_v2, true).await
    }

    /// As [`Self::open`], but a request fails at once if the coordinator has moved. The next producer looks for the new one.
    pub async fn open_impatient(
        client: &Client,
        id: &str,
        is_v2: bool,
    ) -> Result<Self, ClientError> {
        Self::open_with(client, id, is_v2, false).await
    }

    async fn open_with(
        client: &Client,
        id: &str,
        is_v2: bool,
        is_patient: bool,
    ) -> Result<Self, ClientError> {
        let coordinator = client.coordinator(CoordinatorKind::Transaction, id).await?;
        let id = TransactionalId(text(id));
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(TIMEOUT_MS)
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1);
        let producer = retry_refused(is_patient, || async {
            let answer = coordinator.call(&request, 4).await?;
            ClientError::check(answer.error_code, || "a producer id".to_owned(), None)?;
            Ok((answer.producer_id, answer.producer_epoch))
        });
        Ok(Self {
            client: client.clone(),
            producer: producer.await?,
            coordinator,
            id,
            is_v2,
            is_patient,
            sequences: BTreeMap::new(),
        })
    }

    /// Adds partitions to the transaction. In version 2 the server does that itself.
    pub async fn add(&self, topic: &str, partitions: Vec<i32>) -> Result<(), ClientError> {
        if self.is_v2 {
            return Ok(());
        }
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(partitions);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(self.producer.0)
            .with_v3_and_below_producer_epoch(self.producer.1)
            .with_v3_and_below_topics(vec![topic]);
        retry_refused(self.is_patient, || async {
            let answer = self.coordinator.call(&request, 3).await?;
            let topics = answer.results_by_topic_v3_and_below.iter();
            let mut partitions = topics.flat_map(|topic| &topic.results_by_partition);
            partitions.try_for_each(|partition| {
                let what = || "adding a partition".to_owned();
                ClientError::check(partition.partition_error_code, what, None)
            })
        })
        .await
    }

    /// Writes records to a partition. Returns the offset of the first one.
    pub async fn send(
        &mut self,
        topic: &str,
        partition: i32,
        records: &[Record],
    ) -> Result<i64, ClientError> {
        let sequence = self.sequences.entry(partition).or_insert(0);
        let batch = BatchBuilder::new()
            .producer(self.producer.0.0, self.producer.1, *sequence)
            .transactional(true);
        let data = batch_for(partition, batch, records)?;
        let data = TopicProduceData::default()
            .with_name(TopicName(text(topic)))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_transactional_id(Some(self.id.clone()))
            .with_acks(-1)
            .with_timeout_ms(4_000)
            .with_topic_data(vec![data]);
        let leader = self.client.leader(topic, partition).await?;
        let newest = if self.is_v2 { 12 } else { 11 };
        let offset = retry_refused(self.is_patient, || async {
            let answer = leader.call(&request, newest).await?;
            let topics = answer.responses.into_iter();
            let mut partitions = topics.flat_map(|topic| topic.partition_responses);
            let what = || "a transactional produce".to_owned();
            let answer = partitions.next();
            let answer = answer.ok_or_else(|| ClientError::Incomplete { what: what() })?;
            ClientError::check(answer.error_code, what, answer.error_message.as_deref())?;
            Ok(answer.base_offset)
        });
        let offset = offset.await?;
        *sequence += records.len() as i32;
        Ok(offset)
    }

    /// Commits offsets of a group with the transaction, as one of its members.
    pub async fn commit_offsets(
        &self,
        member: &Member,
        topic: &str,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<(), ClientError> {
        if !self.is_v2 {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.id.clone())
                .with_producer_id(self.producer.0)
                .with_producer_epoch(self.producer.1)
                .with_group_id(member.group.clone());
            retry_refused(self.is_patient, || async {
                let answer = self.coordinator.call(&request, 3).await?;
                ClientError::check(answer.error_code, || "adding a group".to_owned(), None)
            })
            .await?;
        }
        let partitions = offsets.iter().map(|(partition, offset)| {
            TxnOffsetCommitRequestPartition::default()
                .with_partition_index(*partition)
                .with_committed_offset(*offset)
        });
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(partitions.collect());
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.id.clone())
            .with_group_id(member.group.clone())
            .with_producer_id(self.producer.0)
            .with_producer_epoch(self.producer.1)
            .with_generation_id(member.epoch)
            .with_member_id(member.id.clone())
            .with_topics(vec![topic]);
        let group = &member.group.0;
        let coordinator = self.client.coordinator(CoordinatorKind::Group, group);
        let coordinator = coordinator.await?;
        let newest = if self.is_v2 { 5 } else { 4 };
        retry_refused(self.is_patient, || async {
            let answer = coordinator.call(&request, newest).await?;
            let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.try_for_each(|partition| {
                let what = || "committing an offset".to_owned();
                ClientError::check(partition.error_code, what, None)
            })
        })
        .await
    }

    /// Ends the transaction.
    pub async fn end(&mut self, committed: bool) -> Result<(), ClientError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.producer.0)
            .with_producer_epoch(self.producer.1)
            .with_committed(committed);
        let newest = if self.is_v2 { 5 } else { 4 };
        let answer = retry_refused(self.is_patient, || async {
            let answer = self.coordinator.call(&request, newest).await?;
            ClientError::check(answer.error_code, || "ending".to_owned(), None)?;
            Ok(answer)
        });
        let answer = answer.await?;
        if self.is_v2 {
            self.producer = (answer.producer_id, answer.producer_epoch);
            self.sequences.clear();
        }
        Ok(())
    }
}
