//! Coordinators in a cluster: each name has its node, which sends requests for partitions of other nodes to their leaders.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test that fails may panic"
)]

use crate::common;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::nodes::Nodes;
use common::{
    Client, TEST_TIMEOUT, batch, builder, fetch_request, produce_request, text, topic_name,
};
use dlog_protocol::{FieldReader, FieldWriter};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    ApiKey, BrokerId, CreateTopicsRequest, DeleteTopicsRequest, EndTxnRequest,
    FindCoordinatorRequest, GroupId, InitProducerIdRequest, ListGroupsRequest, OffsetCommitRequest,
    OffsetFetchRequest, ProducerId, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, TransactionalId, TxnOffsetCommitRequest, delete_topics_request,
    share_acknowledge_request, share_fetch_request,
};
use uuid::Uuid;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

const NOT_COORDINATOR: i16 = ResponseError::NotCoordinator.code();

/// Whether a request may be repeated after this error: another node is taking over, or an operation is still in progress.
fn may_pass(code: i16) -> bool {
    use ResponseError::{
        ConcurrentTransactions, CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator,
        NotEnoughReplicas, NotLeaderOrFollower, UnstableOffsetCommit,
    };
    let passing = [
        ConcurrentTransactions,
        CoordinatorLoadInProgress,
        CoordinatorNotAvailable,
        NotCoordinator,
        NotEnoughReplicas,
        NotLeaderOrFollower,
        UnstableOffsetCommit,
    ];
    passing.iter().any(|error| error.code() == code)
}

async fn pause() {
    tokio::time::sleep(Duration::from_millis(20)).await;
}

/// Three nodes. Each topic has three partitions, and each node leads one of them.
struct Cluster {
    nodes: Nodes,
    clients: BTreeMap<i32, Client>,
}

impl Cluster {
    async fn start() -> Self {
        let mut cluster = Self {
            nodes: Nodes::start(3).await,
            clients: BTreeMap::new(),
        };
        for topic in [
            "t",
            "__consumer_offsets",
            "__transaction_state",
            "__share_group_state",
        ] {
            let new = CreatableTopic::default()
                .with_num_partitions(3)
                .with_replication_factor(-1);
            cluster.create(topic, new).await;
        }
        let leaders: BTreeSet<_> = (0..3).map(|at| cluster.leader("t", at)).collect();
        assert_eq!(leaders.len(), 3);
        cluster
    }

    async fn create(&mut self, name: &str, topic: CreatableTopic) {
        let request = CreateTopicsRequest::default()
            .with_timeout_ms(30_000)
            .with_topics(vec![topic.with_name(topic_name(name))]);
        let any = self.any();
        let created = self.client(any).await.call(7, &request).await;
        assert_eq!(created.topics[0].error_code, 0, "{name}");
        let is_there = |image: &dlog_metadata::MetadataImage| image.topic(name).is_some();
        self.nodes.until_metadata(name, is_there).await;
    }

    async fn delete(&mut self, name: &str) {
        let topic = delete_topics_request::DeleteTopicState::default();
        let request = DeleteTopicsRequest::default()
            .with_timeout_ms(30_000)
            .with_topics(vec![topic.with_name(Some(topic_name(name)))]);
        let any = self.any();
        let deleted = self.client(any).await.call(6, &request).await;
        assert_eq!(deleted.responses[0].error_code, 0, "{name}");
    }

    /// A node that runs.
    fn any(&self) -> i32 {
        let running = self.nodes.nodes.iter().flatten().next();
        running.unwrap().broker.state().node_id()
    }

    fn leader(&self, topic: &str, partition: i32) -> i32 {
        let node = self.nodes.node(self.nodes.position(self.any()));
        let image = node.broker.state().image();
        let leader = image.topic(topic).unwrap().partition(partition).unwrap();
        leader.leader.unwrap_or(-1)
    }

    async fn client(&mut self, node: i32) -> &mut Client {
        if !self.clients.contains_key(&node) {
            let client = self.nodes.client(self.nodes.position(node)).await;
            self.clients.insert(node, client);
        }
        self.clients.get_mut(&node).unwrap()
    }

    /// The node that coordinates a name, once one does.
    async fn coordinator(&mut self, kind: i8, key: &str) -> i32 {
        let request = FindCoordinatorRequest::default()
            .with_key_type(kind)
            .with_coordinator_keys(vec![text(key)]);
        let any = self.any();
        let finding = async {
            loop {
                let answer = self.client(any).await.call(6, &request).await;
                let found = &answer.coordinators[0];
                if found.error_code == 0 {
                    return found.node_id.0;
                }
                pause().await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, finding).await.unwrap()
    }

    /// A name that this node coordinates.
    async fn name_at(&mut self, kind: i8, node: i32) -> String {
        for number in 0..100 {
            let name = format!("name-{number}");
            if self.coordinator(kind, &name).await == node {
                return name;
            }
        }
        panic!("node {node} coordinates nothing");
    }

    /// A producer that was initialized again.
    async fn producer(&mut self, id: &str) -> Producer {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(60_000);
        loop {
            let node = self.coordinator(TRANSACTION, id).await;
            let answer = self.client(node).await.call(5, &request).await;
            if answer.error_code == 0 {
                return Producer {
                    transactional_id: id.to_owned(),
                    id: answer.producer_id.0,
                    epoch: answer.producer_epoch,
                };
            }
            assert!(may_pass(answer.error_code), "{}", answer.error_code);
            pause().await;
        }
    }

    /// Writes one record of a transaction. The partition's leader adds it to the transaction.
    async fn send(&mut self, producer: &Producer, partition: i32) {
        let records = builder(&["in a transaction"])
            .producer(producer.id, producer.epoch, 0)
            .transactional(true)
            .build()
            .unwrap();
        let id = TransactionalId(text(&producer.transactional_id));
        let request = produce_request("t", Uuid::nil(), partition, records, -1)
            .with_transactional_id(Some(id));
        loop {
            let leader = self.leader("t", partition);
            let answer = self.client(leader).await.call(12, &request).await;
            match answer.responses[0].partition_responses[0].error_code {
                0 => return,
                code => assert!(may_pass(code), "partition {partition}: {code}"),
            }
            pause().await;
        }
    }

    /// Commits offset 5 of partition 0 as a part of a transaction.
    async fn commit(&mut self, producer: &Producer, group: &str) {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(5);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(TransactionalId(text(&producer.transactional_id)))
            .with_group_id(GroupId(text(group)))
            .with_producer_id(ProducerId(producer.id))
            .with_producer_epoch(producer.epoch)
            .with_topics(vec![topic]);
        loop {
            let node = self.coordinator(GROUP, group).await;
            let answer = self.client(node).await.call(5, &request).await;
            match answer.topics[0].partitions[0].error_code {
                0 => return,
                code => assert!(may_pass(code), "{code}"),
            }
            pause().await;
        }
    }

    async fn end(&mut self, producer: &Producer) {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text(&producer.transactional_id)))
            .with_producer_id(ProducerId(producer.id))
            .with_producer_epoch(producer.epoch)
            .with_committed(true);
        loop {
            let node = self
                .coordinator(TRANSACTION, &producer.transactional_id)
                .await;
            match self.client(node).await.call(5, &request).await.error_code {
                0 => return,
                code => assert!(may_pass(code), "{code}"),
            }
            pause().await;
        }
    }

    /// Waits until readers of committed records see one in each partition of the topic.
    async fn until_all_committed(&mut self) {
        for partition in 0..3 {
            let request = fetch_request("t", Uuid::nil(), partition, 0).with_isolation_level(1);
            let reading = async {
                loop {
                    let leader = self.leader("t", partition);
                    let answer = self.client(leader).await.call(12, &request).await;
                    let found = &answer.responses[0].partitions[0];
                    let records = found.records.as_ref();
                    if found.error_code == 0 && records.is_some_and(|records| !records.is_empty()) {
                        return;
                    }
                    pause().await;
                }
            };
            let read = tokio::time::timeout(TEST_TIMEOUT, reading).await;
            read.unwrap_or_else(|_| panic!("partition {partition} has no committed record"));
        }
    }

    /// The committed offset of partition 0 of a topic, once no transaction is about it.
    async fn committed(&mut self, group: &str, topic: &str) -> i64 {
        loop {
            let node = self.coordinator(GROUP, group).await;
            match self.committed_at(node, group, topic).await {
                Ok(offset) => return offset,
                Err(code) => assert!(may_pass(code), "{code}"),
            }
            pause().await;
        }
    }

    async fn committed_at(&mut self, node: i32, group: &str, topic: &str) -> Result<i64, i16> {
        let topic = OffsetFetchRequestTopics::default()
            .with_name(topic_name(topic))
            .with_partition_indexes(vec![0]);
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(Some(vec![topic]));
        let request = OffsetFetchRequest::default()
            .with_groups(vec![group])
            .with_require_stable(true);
        let answer = self.client(node).await.call(8, &request).await;
        let found = &answer.groups[0];
        if found.error_code != 0 {
            return Err(found.error_code);
        }
        match &found.topics[0].partitions[0] {
            partition if partition.error_code == 0 => Ok(partition.committed_offset),
            partition => Err(partition.error_code),
        }
    }
}

struct Producer {
    transactional_id: String,
    id: i64,
    epoch: i16,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_and_its_group_have_other_nodes_than_the_partitions() {
    let mut cluster = Cluster::start().await;
    let id = cluster.name_at(TRANSACTION, 1).await;
    let group = cluster.name_at(GROUP, 2).await;
    let producer = cluster.producer(&id).await;
    for partition in 0..3 {
        cluster.send(&producer, partition).await;
    }
    cluster.commit(&producer, &group).await;
    cluster.end(&producer).await;
    cluster.until_all_committed().await;
    assert_eq!(cluster.committed(&group, "t").await, 5);

    for node in [1, 3] {
        let answer = cluster.committed_at(node, &group, "t").await;
        assert_eq!(answer, Err(NOT_COORDINATOR), "node {node}");
    }
    for (node, expected) in [(1, 0), (2, 1), (3, 0)] {
        let client = cluster.client(node).await;
        let listed = client.call(4, &ListGroupsRequest::default()).await;
        assert_eq!(listed.groups.len(), expected, "node {node}");
    }
}

#[tokio::test(flavor = "multi_thread")]

async fn another_node_goes_on_with_a_transaction_and_its_group() {
    let mut cluster = Cluster::start().await;
    let id = cluster.name_at(TRANSACTION, 1).await;
    let group = cluster.name_at(GROUP, 1).await;
    let producer = cluster.producer(&id).await;
    for partition in 0..3 {
        cluster.send(&producer, partition).await;
    }
    cluster.commit(&producer, &group).await;
    let at = cluster.nodes.position(1);
    let _dir = cluster.nodes.kill(at);
    cluster.clients.remove(&1);
    let is_fenced = |image: &dlog_metadata::MetadataImage| !image.is_active(1);
    cluster
        .nodes
        .until_metadata("node 1 to be fenced", is_fenced)
        .await;
    cluster.end(&producer).await;
    cluster.until_all_committed().await;
    assert_eq!(cluster.committed(&group, "t").await, 5);
}

/// Nothing of the topic is on the node that coordinates the group.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_forgets_a_deleted_topic_wherever_it_was() {
    let mut cluster = Cluster::start().await;
    let group = cluster.name_at(GROUP, 3).await;
    let on_one_node = || {
        let assignment = CreatableReplicaAssignment::default().with_broker_ids(vec![BrokerId(2)]);
        CreatableTopic::default()
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![assignment])
    };
    cluster.create("short", on_one_node()).await;
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(9);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name("short"))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(&group)))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    let answer = cluster.client(3).await.call(8, &request).await;
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    assert_eq!(cluster.committed(&group, "short").await, 9);
    cluster.delete("short").await;
    cluster.create("short", on_one_node()).await;
    let forgetting = async {
        while cluster.committed(&group, "short").await != -1 {
            pause().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, forgetting)
        .await
        .unwrap();
}

/// The group, the partition and its state have a node each.
#[tokio::test(flavor = "multi_thread")]
async fn a_share_partition_keeps_its_state_at_another_node() {
    let mut cluster = Cluster::start().await;
    let state = cluster.nodes.node(0).broker.state().clone();
    let topic_id = state.image().topic("t").unwrap().id;
    let partition = (0..3).find(|at| cluster.leader("t", *at) == 2).unwrap();
    let group = {
        let mut found = None;
        for number in 0..200 {
            let name = format!("workers-{number}");
            let key = dlog_share::ShareKey {
                group: name.as_str().into(),
                topic_id,
                partition,
            };
            if cluster.coordinator(SHARE, &key.to_string()).await == 3
                && cluster.coordinator(GROUP, &name).await == 1
            {
                found = Some(name);
                break;
            }
        }
        found.expect("a name for each pair of nodes")
    };
    cluster
        .client(1)
        .await
        .alter(32, &group, "share.auto.offset.reset", "earliest")
        .await;
    let reset = move |image: &dlog_metadata::MetadataImage| image.configured_groups().count() == 1;
    cluster.nodes.until_metadata("the setting", reset).await;
    let written = cluster.client(2).await;
    assert_eq!(
        written
            .produce("t", partition, batch(&["a", "b"]))
            .await
            .error,
        0
    );

    // The coordinator of the group has the state of each partition initialized, on any node.
    let joining = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(&group)))
        .with_member_id(text("member"))
        .with_subscribed_topic_names(Some(vec![topic_name("t")]));
    let joined = cluster.client(1).await.call(1, &joining).await;
    assert_eq!(joined.error_code, 0, "{:?}", joined.error_message);
    let assigned = joined.assignment.unwrap();
    assert_eq!(assigned.topic_partitions[0].partitions.len(), 3);

    let fetched = share_fetch_request::FetchPartition::default().with_partition_index(partition);
    let fetched = share_fetch_request::FetchTopic::default()
        .with_topic_id(topic_id)
        .with_partitions(vec![fetched]);
    let fetch = ShareFetchRequest::default()
        .with_group_id(Some(GroupId(text(&group))))
        .with_member_id(Some(text("member")))
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_max_records(10)
        .with_batch_size(10)
        .with_topics(vec![fetched]);
    let answer = cluster.client(2).await.call(1, &fetch).await;
    let found = &answer.responses[0].partitions[0];
    assert_eq!((answer.error_code, found.error_code), (0, 0));
    assert_eq!(found.acquired_records[0].last_offset, 0);

    let accepted = share_acknowledge_request::AcknowledgementBatch::default()
        .with_last_offset(0)
        .with_acknowledge_types(vec![1]);
    let accepted = share_acknowledge_request::AcknowledgePartition::default()
        .with_partition_index(partition)
        .with_acknowledgement_batches(vec![accepted]);
    let accepted = share_acknowledge_request::AcknowledgeTopic::default()
        .with_topic_id(topic_id)
        .with_partitions(vec![accepted]);
    let acknowledge = ShareAcknowledgeRequest::default()
        .with_group_id(Some(GroupId(text(&group))))
        .with_member_id(Some(text("member")))
        .with_share_session_epoch(1)
        .with_topics(vec![accepted]);
    let answer = cluster.client(2).await.call(1, &acknowledge).await;
    let told = &answer.responses[0].partitions[0];
    assert_eq!((answer.error_code, told.error_code), (0, 0));

    // Node 1 coordinates the group, node 2 knows where the partition ends, node 3 how far the group has got.
    let lags = lags(cluster.client(1).await, &group).await;
    assert_eq!(lags[&partition], 1);
}

/// How many records a share group has still to process, by partition of its only topic.
async fn lags(client: &mut Client, group: &str) -> BTreeMap<i32, i64> {
    let mut body = FieldWriter::flexible(64);
    body.structs([group].into_iter(), "groups", |out, group| {
        out.str(group, "group");
        out.count(None, "topics");
    });
    body.end();
    let body = body.finish().unwrap();
    let answer = client
        .call_raw(ApiKey::DescribeShareGroupOffsets, 1, 1, &body)
        .await;
    let mut reader = FieldReader::flexible(&answer);
    reader.i32("throttle time").unwrap();
    let partition = |r: &mut FieldReader<'_>| {
        let index = r.i32("partition")?;
        r.i64("start offset")?;
        r.i32("leader epoch")?;
        let lag = r.i64("lag")?;
        r.i16("error code")?;
        r.opt_str("error message")?;
        Ok((index, lag))
    };
    let group = |r: &mut FieldReader<'_>| {
        r.str("group")?;
        let topics = r.structs("topics", |r| {
            r.str("topic")?;
            r.uuid("topic id")?;
            r.structs("partitions", partition)
        })?;
        r.i16("error code")?;
        r.opt_str("error message")?;
        Ok(topics)
    };
    let groups = reader.structs("groups", group).unwrap();
    groups.into_iter().flatten().flatten().collect()
}
