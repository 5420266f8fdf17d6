//! Members of a share group (KIP-932). They accept or release records.
//!
//! They work until every record was accepted. *After the server has confirmed the acceptance of a record, no member gets it
//! again.*

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_client::{Client, ClientError, Connection, CoordinatorKind};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    GroupId, IncrementalAlterConfigsRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use uuid::Uuid;

use super::{Shared, take_over, text};
use crate::Feature;

/// Kafka's number for groups among the resources with settings.
const GROUP_RESOURCE: i8 = 32;

/// The member epoch that leaves the group, and the session epoch that ends a session.
const LEAVE_EPOCH: i32 = -1;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

/// Limit of records in one fetch.
const MAX_RECORDS: i32 = 20;

/// Limit of the offsets in an acquired range. Only the gap of a restore has more.
const MAX_RANGE: i64 = 1_000_000;

/// Partition and offset.
type RecordId = (i32, i64);

/// A share group and its topic.
#[derive(Debug)]
pub struct ShareGroup {
    name: &'static str,
    topic: &'static str,
    /// The acceptances in each life of the topic.
    acceptances: Mutex<BTreeMap<Uuid, Acceptances>>,
}

/// The records that members have accepted.
#[derive(Debug, Default)]
struct Acceptances {
    /// Records with a sent acceptance, which may have failed.
    accepted: BTreeSet<RecordId>,
    /// Records whose acceptance the server has confirmed.
    confirmed: BTreeSet<RecordId>,
}

impl ShareGroup {
    /// A group without members.
    pub fn new(name: &'static str, topic: &'static str) -> Arc<Self> {
        Arc::new(Self {
            name,
            topic,
            acceptances: Mutex::default(),
        })
    }

    /// Configures the group to start at the first record, with enough delivery attempts that it gives up no record.
    pub async fn set_up(&self, shared: &Shared) {
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("share.delivery.count.limit", "10"),
        ];
        let settings = settings.map(|(name, value)| {
            AlterableConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(GROUP_RESOURCE)
            .with_resource_name(text(self.name))
            .with_configs(settings.to_vec());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let client = shared.connect().await;
        shared
            .retry(|| async {
                let answer = client.call_controller(&request, 1).await?;
                let mut results = answer.responses.iter();
                results.try_for_each(|result| {
                    let what = || format!("settings of {}", self.name);
                    ClientError::check(result.error_code, what, result.error_message.as_deref())
                })
            })
            .await;
    }

    fn acceptances(&self, topic: Uuid) -> MappedMutexGuard<'_, Acceptances> {
        MutexGuard::map(self.acceptances.lock(), |all| all.entry(topic).or_default())
    }

    /// Whether every record that must still exist was accepted.
    async fn is_done(&self, shared: &Shared, client: &Client) -> Result<bool, ClientError> {
        let topic = client.refresh(self.topic, false).await?.id;
        let (ledger, acceptances) = (shared.ledger.lock(), self.acceptances(topic));
        let partitions = ledger.partitions().filter(|(id, ..)| id.topic == topic);
        let mut all = partitions.flat_map(|(id, _, known)| {
            known
                .required(0)
                .map(move |it| (id.partition, it.record.offset))
        });
        let open = all.find(|at| !acceptances.accepted.contains(at));
        tracing::debug!(self.name, ?open, "the first record that is not accepted");
        Ok(open.is_none())
    }
}

/// Processes records as a member of the group until all of them were accepted.
pub async fn share(shared: Arc<Shared>, group: Arc<ShareGroup>) {
    loop {
        // Ignore the error: the group delivers the member's records to others.
        let _ = run_once(&shared, &group).await;
        let client = shared.connect().await;
        if shared.is_over() && group.is_done(&shared, &client).await.unwrap_or(false) {
            return;
        }
        shared.pause(200).await;
    }
}

async fn run_once(shared: &Shared, group: &ShareGroup) -> Result<(), ClientError> {
    let client = shared.connect().await;
    let mut member = Member {
        coordinator: client
            .coordinator(CoordinatorKind::Group, group.name)
            .await?,
        leader: None,
        asked: Vec::new(),
        topic: client.topic(group.topic).await?.id,
        group,
        id: text(&shared.ids.uuid().to_string()),
        epoch: 0,
        session: 0,
        owned: Vec::new(),
    };
    loop {
        if member.heartbeat().await? && member.session > 0 {
            // End the session, which releases its records. The next session has the new partitions.
            member.acknowledge(LEAVE_EPOCH, &[]).await?;
            member.session = 0;
        }
        let got = if member.owned.is_empty() {
            Vec::new()
        } else {
            if member.session == 0 {
                member.choose_leader(shared, &client).await?;
            }
            member.fetch().await?
        };
        shared.pause(20).await;
        let acknowledgements: Vec<(RecordId, i8)> = got
            .into_iter()
            .map(|at| {
                (
                    at,
                    if shared.below(10) == 0 {
                        RELEASE
                    } else {
                        ACCEPT
                    },
                )
            })
            .collect();
        if !acknowledgements.is_empty() {
            member.acknowledge_records(&acknowledgements).await?;
            shared.ledger.lock().meet(group.topic, Feature::ShareGroups);
        }
        if shared.below(100) == 0 || (shared.is_over() && acknowledgements.is_empty()) {
            return member.leave().await;
        }
    }
}

/// After any error of a partition, franz-go fetches it from the node that the answer names, unless that is -1. The ids of the
/// simulated nodes begin at 1, so such a member would wait for node 0 forever.
fn check_leader_hint(error_code: i16, leader: i32) {
    assert!(
        error_code == 0 || leader != 0,
        "error {error_code} sends a member of a share group to node 0, which does not exist"
    );
}

struct Member<'a> {
    group: &'a ShareGroup,
    coordinator: Arc<Connection>,
    /// The broker of the session.
    leader: Option<Arc<Connection>>,
    /// The partitions of the session: those of `owned` that this broker leads.
    asked: Vec<i32>,
    topic: Uuid,
    id: StrBytes,
    epoch: i32,
    /// Number of the next request of the session.
    session: i32,
    owned: Vec<i32>,
}

impl Member<'_> {
    fn group_id(&self) -> GroupId {
        GroupId(text(self.group.name))
    }

    /// Sends a heartbeat. Returns whether the member's partitions changed.
    async fn heartbeat(&mut self) -> Result<bool, ClientError> {
        let topic = TopicName(text(self.group.topic));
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
    async fn choose_leader(&mut self, shared: &Shared, client: &Client) -> Result<(), ClientError> {
        let topic = client.refresh(self.group.topic, false).await?;
        let leader = |index: &i32| topic.partition(*index).map(|partition| partition.leader);
        let leaders: BTreeSet<_> = self.owned.iter().map(leader).collect();
        let chosen = match leaders.len() {
            0 | 1 => 0,
            several => shared.below(several as u64) as usize,
        };
        let chosen = leaders.into_iter().nth(chosen).flatten();
        let led = self.owned.iter().filter(|index| leader(index) == chosen);
        self.asked = led.copied().collect();
        self.leader = Some(client.broker(chosen.unwrap_or(-1)).await?);
        Ok(())
    }

    async fn call_leader<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        let leader = self.leader.as_ref();
        let leader = leader.expect("a session begins with the choice of a leader");
        leader.call(request, 1).await
    }

    /// Acquires records.
    async fn fetch(&mut self) -> Result<Vec<RecordId>, ClientError> {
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
        let done = self.group.acceptances(self.topic).confirmed.clone();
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
            for range in &partition.acquired_records {
                assert!(
                    range.last_offset - range.first_offset < MAX_RANGE,
                    "a member of a share group must acknowledge each offset of a gap: {range:?}"
                );
                let offsets = range.first_offset..=range.last_offset;
                got.extend(offsets.map(|offset| (partition.partition_index, offset)));
            }
        }
        for at in &got {
            assert!(
                !done.contains(at),
                "the share group {} accepted {at:?}, and received it again",
                self.group.name
            );
        }
        Ok(got)
    }

    /// Accepts or releases records.
    async fn acknowledge_records(
        &mut self,
        acknowledgements: &[(RecordId, i8)],
    ) -> Result<(), ClientError> {
        let accepted = acknowledgements.iter().filter(|(_, kind)| *kind == ACCEPT);
        let accepted: Vec<RecordId> = accepted.map(|(at, _)| *at).collect();
        self.group
            .acceptances(self.topic)
            .accepted
            .extend(&accepted);
        let refused = self.acknowledge(self.session, acknowledgements).await?;
        self.session += 1;
        let confirmed = accepted.iter().filter(|(at, _)| !refused.contains(at));
        self.group
            .acceptances(self.topic)
            .confirmed
            .extend(confirmed);
        Ok(())
    }

    /// Sends acknowledgements. Returns the partitions that refused them.
    async fn acknowledge(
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

    async fn leave(mut self) -> Result<(), ClientError> {
        if self.session > 0 {
            self.acknowledge(LEAVE_EPOCH, &[]).await?;
        }
        self.epoch = LEAVE_EPOCH;
        self.heartbeat().await.map(drop)
    }
}
