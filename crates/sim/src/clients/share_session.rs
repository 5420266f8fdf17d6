//! The share session of a group member with one leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_client::{ClientError, Connection};
use dlog_storage::record::{Batch, Record};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{GroupId, ShareAcknowledgeRequest, ShareFetchRequest};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::text;

/// The session epoch that ends a session.
const CLOSE_EPOCH: i32 = -1;

pub(super) const GAP: i8 = 0;
pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;

/// Limit of records in one fetch.
const MAX_RECORDS: i32 = 20;

/// Limit of the offsets in an acquired range. Only the gap of a restore has more.
const MAX_RANGE: i64 = 1_000_000;

/// Partition and offset.
pub(super) type RecordId = (i32, i64);

/// An acquired offset.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    pub(super) at: RecordId,
    pub(super) count: i16,
    /// `None` for a marker or a gap.
    pub(super) record: Option<Record>,
}

/// After any error of a partition, franz-go fetches it from the node that the answer names, unless that is -1. The ids of the
/// simulated nodes begin at 1, so such a member would wait for node 0 forever.
fn check_leader_hint(error_code: i16, leader: i32) {
    assert!(
        error_code == 0 || leader != 0,
        "error {error_code} sends a member of a share group to node 0, which does not exist"
    );
}

/// Java's share consumer retries only these errors of a fetched partition. For any other, `poll` throws an exception.
fn check_java_retries(error_code: i16) {
    const RETRIED: [ResponseError; 10] = [
        ResponseError::NotLeaderOrFollower,
        ResponseError::ReplicaNotAvailable,
        ResponseError::KafkaStorageError,
        ResponseError::FencedLeaderEpoch,
        ResponseError::UnknownLeaderEpoch,
        ResponseError::OffsetNotAvailable,
        ResponseError::UnknownTopicOrPartition,
        ResponseError::UnknownTopicId,
        ResponseError::InconsistentTopicId,
        ResponseError::UnknownServerError,
    ];
    // Records that are damaged or denied deserve an exception.
    const INTENDED: [ResponseError; 2] = [
        ResponseError::CorruptMessage,
        ResponseError::TopicAuthorizationFailed,
    ];
    if let Some(error) = ResponseError::try_from_code(error_code) {
        assert!(
            RETRIED.contains(&error) || INTENDED.contains(&error),
            "a share fetch returned {error:?} for a partition, which stops a Java worker"
        );
    }
}

/// The acquired offsets of a partition, with their records.
fn deliveries(partition: &PartitionData) -> Vec<Delivery> {
    const READABLE: &str = "a member of a share group receives only readable records";
    let (mut bytes, mut records) = (
        partition.records.clone().unwrap_or_default(),
        BTreeMap::new(),
    );
    while let Some(batch) = Batch::split_first(&mut bytes).expect(READABLE) {
        batch.verify_crc().expect(READABLE);
        let all = batch
            .records()
            .expect(READABLE)
            .map(|it| it.expect(READABLE));
        records.extend(
            all.filter(|_| !batch.header().is_control())
                .map(|it| (it.offset, it)),
        );
    }
    let mut got = Vec::new();
    for range in &partition.acquired_records {
        assert!(
            range.last_offset - range.first_offset < MAX_RANGE,
            "a member of a share group must acknowledge each offset of a gap: {range:?}"
        );
        got.extend(
            (range.first_offset..=range.last_offset).map(|offset| Delivery {
                at: (partition.partition_index, offset),
                count: range.delivery_count,
                record: records.remove(&offset),
            }),
        );
    }
    got
}

/// Identifies a member of a group.
#[derive(Clone)]
pub(super) struct MemberKey {
    pub(super) group: &'static str,
    pub(super) id: StrBytes,
}

impl MemberKey {
    pub(super) fn group_id(&self) -> GroupId {
        GroupId(text(self.group))
    }
}

pub(super) struct Session {
    member: MemberKey,
    pub(super) topic: Uuid,
    /// The member's partitions that the leader leads.
    partitions: Vec<i32>,
    /// The node id of the leader.
    pub(super) node: i32,
    connection: Arc<Connection>,
    /// The number of the next request.
    epoch: i32,
}

impl Session {
    /// A session that begins with its first fetch.
    pub(super) fn new(
        member: MemberKey,
        (topic, partitions): (Uuid, Vec<i32>),
        (node, connection): (i32, Arc<Connection>),
    ) -> Self {
        Self {
            member,
            topic,
            partitions,
            node,
            connection,
            epoch: 0,
        }
    }

    /// Acquires records. The error of a partition is returned only if no other partition has records, because dropping those would
    /// use up their delivery attempts.
    pub(super) async fn fetch(&mut self) -> Result<Vec<Delivery>, ClientError> {
        let mut request = ShareFetchRequest::default()
            .with_group_id(Some(self.member.group_id()))
            .with_member_id(Some(self.member.id.clone()))
            .with_share_session_epoch(self.epoch)
            .with_max_wait_ms(200)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_max_records(MAX_RECORDS)
            .with_batch_size(MAX_RECORDS);
        if self.epoch == 0 {
            let partitions = self.partitions.iter();
            let partitions =
                partitions.map(|at| FetchPartition::default().with_partition_index(*at));
            let topic = FetchTopic::default()
                .with_topic_id(self.topic)
                .with_partitions(partitions.collect());
            request.topics = vec![topic];
        }
        let answer = self.connection.call(&request, 1).await?;
        let what = || "a share fetch".to_owned();
        ClientError::check(answer.error_code, what, answer.error_message.as_deref())?;
        self.epoch += 1;
        let (mut got, mut result) = (Vec::new(), Ok(()));
        for partition in answer.responses.iter().flat_map(|topic| &topic.partitions) {
            check_leader_hint(partition.error_code, partition.current_leader.leader_id);
            check_java_retries(partition.error_code);
            let message = partition.error_message.as_deref();
            match ClientError::check(partition.error_code, what, message) {
                Ok(()) => got.extend(deliveries(partition)),
                Err(error) => result = result.and(Err(error)),
            }
        }
        if got.is_empty() {
            result?;
        }
        Ok(got)
    }

    /// Acknowledges records in ascending order. Returns the partitions that refused that.
    pub(super) async fn acknowledge(
        &mut self,
        acknowledgements: &[(RecordId, i8)],
    ) -> Result<BTreeSet<i32>, ClientError> {
        let refused = self.send(self.epoch, acknowledgements).await?;
        self.epoch += 1;
        Ok(refused)
    }

    /// As [`Self::acknowledge`], and ends the session, which releases its other records.
    pub(super) async fn close(
        self,
        acknowledgements: &[(RecordId, i8)],
    ) -> Result<BTreeSet<i32>, ClientError> {
        self.send(CLOSE_EPOCH, acknowledgements).await
    }

    /// Sends acknowledgements. Returns the partitions that refused them.
    async fn send(
        &self,
        epoch: i32,
        acknowledgements: &[(RecordId, i8)],
    ) -> Result<BTreeSet<i32>, ClientError> {
        let mut partitions: BTreeMap<i32, Vec<AcknowledgementBatch>> = BTreeMap::new();
        for ((partition, offset), kind) in acknowledgements {
            let batch = AcknowledgementBatch::default()
                .with_first_offset(*offset)
                .with_last_offset(*offset)
                .with_acknowledge_types(vec![*kind]);
            partitions.entry(*partition).or_default().push(batch);
        }
        let partitions = partitions.into_iter().map(|(partition, batches)| {
            AcknowledgePartition::default()
                .with_partition_index(partition)
                .with_acknowledgement_batches(batches)
        });
        let topic = AcknowledgeTopic::default()
            .with_topic_id(self.topic)
            .with_partitions(partitions.collect());
        let topics = if acknowledgements.is_empty() {
            Vec::new()
        } else {
            vec![topic]
        };
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(self.member.group_id()))
            .with_member_id(Some(self.member.id.clone()))
            .with_share_session_epoch(epoch)
            .with_topics(topics);
        let answer = self.connection.call(&request, 1).await?;
        let what = || "acknowledging".to_owned();
        ClientError::check(answer.error_code, what, answer.error_message.as_deref())?;
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        let mut refused = BTreeSet::new();
        for partition in partitions.filter(|partition| partition.error_code != 0) {
            check_leader_hint(partition.error_code, partition.current_leader.leader_id);
            refused.insert(partition.partition_index);
        }
        Ok(refused)
    }
}
