//! The requests of a member of a share group (KIP-932), and those that change the settings of its group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_client::{Client, ClientError, Connection, CoordinatorKind};
use dlog_storage::record::{Batch, Record};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{
    GroupId, IncrementalAlterConfigsRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};
use uuid::Uuid;

use super::{Shared, take_over, text};

/// Kafka's number for groups among the resources with settings.
const GROUP_RESOURCE: i8 = 32;

/// The member epoch that leaves the group, and the session epoch that ends a session.
const LEAVE_EPOCH: i32 = -1;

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

/// Sets settings of a group. Repeats the request until it succeeds.
pub(super) async fn configure(shared: &Shared, group: &str, settings: &[(&str, &str)]) {
    let settings = settings.iter().map(|(name, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(text(group))
        .with_configs(settings.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let client = shared.connect().await;
    shared
        .retry(|| async {
            let answer = client.call_controller(&request, 1).await?;
            let mut results = answer.responses.iter();
            results.try_for_each(|result| {
                let what = || format!("settings of {group}");
                ClientError::check(result.error_code, what, result.error_message.as_deref())
            })
        })
        .await;
}

/// After any error of a partition, franz-go fetches it from the node that the answer names, unless that is -1. The ids of the
/// simulated nodes begin at 1, so such a member would wait for node 0 forever.
fn check_leader_hint(error_code: i16, leader: i32) {
    assert!(
        error_code == 0 || leader != 0,
        "error {error_code} sends a member of a share group to node 0, which does not exist"
    );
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

pub(super) struct Member {
    client: Client,
    group: &'static str,
    topic_name: &'static str,
    pub(super) topic: Uuid,
    coordinator: Arc<Connection>,
    /// The broker of the session.
    leader: Option<Arc<Connection>>,
    /// Its node id.
    pub(super) node: i32,
    /// The partitions of the session: those of `owned` that this broker leads.
    asked: Vec<i32>,
    id: StrBytes,
    epoch: i32,
    /// Number of the next request of the session.
    session: i32,
    owned: Vec<i32>,
}

impl Member {
    /// A member that joins with its first heartbeat.
    pub(super) async fn new(
        shared: &Shared,
        group: &'static str,
        topic_name: &'static str,
    ) -> Result<Self, ClientError> {
        let client = shared.connect().await;
        Ok(Self {
            coordinator: client.coordinator(CoordinatorKind::Group, group).await?,
            topic: client.topic(topic_name).await?.id,
            client,
            group,
            topic_name,
            leader: None,
            node: -1,
            asked: Vec::new(),
            id: text(&shared.ids.uuid().to_string()),
            epoch: 0,
            session: 0,
            owned: Vec::new(),
        })
    }

    /// Sends a heartbeat, and prepares the next fetch. Returns whether the member has partitions.
    pub(super) async fn prepare(&mut self, shared: &Shared) -> Result<bool, ClientError> {
        if self.heartbeat().await? && self.session > 0 {
            // End the session, which releases its records. The next session has the new partitions.
            self.send(LEAVE_EPOCH, &[]).await?;
            self.session = 0;
        }
        if !self.owned.is_empty() && self.session == 0 {
            self.choose_leader(shared).await?;
        }
        Ok(!self.owned.is_empty())
    }

    fn group_id(&self) -> GroupId {
        GroupId(text(self.group))
    }

    /// Sends a heartbeat. Returns whether the member's partitions changed.
    async fn heartbeat(&mut self) -> Result<bool, ClientError> {
        let topic = TopicName(text(self.topic_name));
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names(Some(vec![topic]));
        let answer = self.coordinator.call(&request, 1).await?;
        let message = answer.error_message.as_deref();
        ClientError::check(answer.error_code, || "heartbeat".to_owned(), message)?;
        self.epoch = answer.member_epoch;
        let Some(assignment) = answer.assignment else {
            return Ok(false);
        };
        let topics = assignment.topic_partitions.into_iter();
        let assigned = topics.flat_map(|topic| topic.partitions);
        Ok(take_over(&mut self.owned, assigned))
    }

    /// Chooses one of the brokers that lead the member's partitions.
    async fn choose_leader(&mut self, shared: &Shared) -> Result<(), ClientError> {
        let topic = self.client.refresh(self.topic_name, false).await?;
        let leader = |index: &i32| topic.partition(*index).map(|partition| partition.leader);
        let leaders: BTreeSet<_> = self.owned.iter().map(leader).collect();
        let chosen = match leaders.len() {
            0 | 1 => 0,
            several => shared.below(several as u64) as usize,
        };
        let chosen = leaders.into_iter().nth(chosen).flatten();
        let led = self.owned.iter().filter(|index| leader(index) == chosen);
        self.asked = led.copied().collect();
        self.leader = Some(self.client.broker(chosen.unwrap_or(-1)).await?);
        self.node = chosen.unwrap_or(-1);
        Ok(())
    }

    async fn call_leader<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        let leader = self.leader.as_ref();
        let leader = leader.expect("a session begins with the choice of a leader");
        leader.call(request, 1).await
    }

    /// Acquires records.
    pub(super) async fn fetch(&mut self) -> Result<Vec<Delivery>, ClientError> {
        let mut request = ShareFetchRequest::default()
            .with_group_id(Some(self.group_id()))
            .with_member_id(Some(self.id.clone()))
            .with_share_session_epoch(self.session)
            .with_max_wait_ms(200)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_max_records(MAX_RECORDS)
            .with_batch_size(MAX_RECORDS);
        if self.session == 0 {
            let partitions = self.asked.iter();
            let partitions =
                partitions.map(|at| FetchPartition::default().with_partition_index(*at));
            let topic = FetchTopic::default()
                .with_topic_id(self.topic)
                .with_partitions(partitions.collect());
            request.topics = vec![topic];
        }
        let answer = self.call_leader(&request).await?;
        let what = || "a share fetch".to_owned();
        ClientError::check(answer.error_code, what, answer.error_message.as_deref())?;
        self.session += 1;
        let mut got = Vec::new();
        for partition in answer.responses.iter().flat_map(|topic| &topic.partitions) {
            check_leader_hint(partition.error_code, partition.current_leader.leader_id);
            ClientError::check(
                partition.error_code,
                what,
                partition.error_message.as_deref(),
            )?;
            got.extend(deliveries(partition));
        }
        Ok(got)
    }

    /// Acknowledges records in ascending order. Returns the partitions that refused that.
    pub(super) async fn acknowledge(
        &mut self,
        acknowledgements: &[(RecordId, i8)],
    ) -> Result<BTreeSet<i32>, ClientError> {
        let refused = self.send(self.session, acknowledgements).await?;
        self.session += 1;
        Ok(refused)
    }

    /// Sends acknowledgements. Returns the partitions that refused them.
    async fn send(
        &self,
        session: i32,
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
            .with_group_id(Some(self.group_id()))
            .with_member_id(Some(self.id.clone()))
            .with_share_session_epoch(session)
            .with_topics(topics);
        let answer = self.call_leader(&request).await?;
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

    pub(super) async fn leave(mut self) -> Result<(), ClientError> {
        if self.session > 0 {
            self.send(LEAVE_EPOCH, &[]).await?;
        }
        self.epoch = LEAVE_EPOCH;
        self.heartbeat().await.map(drop)
    }
}
