//! The life of a shard: it begins when this node leads its partition, and ends with that. The next shard has all that was
//! acknowledged.
#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

use std::sync::Arc;

use dlog_broker_cluster::plan::NewTopic;
use dlog_broker_hosting::HostState;
use dlog_broker_node::config::BrokerConfig;
use dlog_broker_node::partitions::Brokers;
use dlog_broker_node::partitions::Partition;
use dlog_broker_testing::host;
use dlog_groups::{CommitPartition, CommitTopic, GroupError, OffsetCommit, Reply};
use dlog_metadata::record::PartitionState;
use dlog_replication::{NodeId, Rank};
use dlog_storage::Log;
use tokio::sync::oneshot::Receiver;
use uuid::Uuid;

use crate::groups::Shard;
use crate::state::{CoordinatorState, partition_changed};

const GROUP: &str = "group";

struct Server {
    state: Arc<CoordinatorState>,
    partition: Arc<Partition>,
    _dir: tempfile::TempDir,
}

impl Server {
    /// A node that leads the only partition of the offsets topic, with a topic to commit offsets of.
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = BrokerConfig {
            data_dir: dir.path().join("data"),
            ..BrokerConfig::default()
        };
        config.set("offsets.topic.num.partitions", 1);
        let state = CoordinatorState::new(host(config, HostState::new).await);
        let new = NewTopic {
            name: "t".to_owned(),
            partitions: 1,
            replication_factor: 1,
            ..NewTopic::default()
        };
        state.create_topic(&new, false).await.unwrap();
        let shard = state.groups.shard(&state, GROUP).await;
        let partition = shard.unwrap().partition().clone();
        Self {
            state,
            partition,
            _dir: dir,
        }
    }

    fn state(&self) -> &Arc<CoordinatorState> {
        &self.state
    }

    fn log(&self) -> &Arc<Log> {
        self.partition.log().unwrap()
    }

    async fn shard(&self) -> Arc<Shard> {
        let shard = self.state().groups.shard(self.state(), GROUP).await;
        shard.unwrap()
    }

    /// Does what follows a change of the metadata: this node leads the partition in this epoch, or not at all.
    fn follow(&self, leads_in: Option<i32>) {
        let groups = &self.state().groups;
        groups.follow(self.state(), &self.partition, || leads_in);
    }

    fn commit(&self, shard: &Arc<Shard>, offset: i64) -> Receiver<Reply> {
        let partition = CommitPartition {
            partition: 0,
            offset,
            leader_epoch: -1,
            metadata: String::new(),
        };
        let commit = OffsetCommit {
            group_id: GROUP.to_owned(),
            member_id: String::new(),
            group_instance_id: None,
            generation_id: -1,
            retention_ms: None,
            knows_member_epochs: true,
            topics: vec![CommitTopic {
                topic: "t".to_owned(),
                topic_id: Uuid::nil(),
                partitions: vec![partition],
            }],
        };
        shard.submit(self.state(), |groups, time, token, effects| {
            groups.commit_offsets(time, &commit, token, effects);
        })
    }
}

async fn error_of(answer: Receiver<Reply>) -> Option<GroupError> {
    let Reply::OffsetCommit(results) = answer.await.unwrap() else {
        panic!("a commit was asked for");
    };
    results[0].partitions[0].1
}

fn committed(shard: &Shard) -> Result<Option<i64>, GroupError> {
    let found = shard.read(|groups| groups.fetch_offsets(GROUP, None))?;
    Ok(found.first().map(|found| found.offset))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_coordinator_writes_nothing_and_the_next_one_knows_what_it_acknowledged() {
    let server = Server::start().await;
    let old = server.shard().await;
    assert_eq!(error_of(server.commit(&old, 1)).await, None);
    let epoch = server.partition.leader_epoch() + 1;
    // The log knows of the new epoch first: what the old coordinator does meanwhile is refused.
    server.log().lead(epoch, false).unwrap();
    let end = server.log().log_end_offset();
    let refused = error_of(server.commit(&old, 2)).await;
    assert_eq!(refused, Some(GroupError::NotCoordinator));
    assert_eq!(server.log().log_end_offset(), end);
    assert!(server.state().groups.here().is_empty(), "it is over");
    assert_eq!(committed(&old), Err(GroupError::NotCoordinator));

    server.follow(Some(epoch));
    let new = server.shard().await;
    assert_eq!(committed(&new), Ok(Some(1)));
    assert_eq!(error_of(server.commit(&new, 3)).await, None);
    server.follow(Some(epoch));
    assert!(Arc::ptr_eq(&new, &server.shard().await), "nothing changed");
}

/// A single change of the metadata can give the partition to other nodes.
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_moves_away_takes_its_coordinator_along() {
    let server = Server::start().await;
    let shard = server.shard().await;
    server.partition.leave(&server.state.journal);
    partition_changed(server.state(), &server.partition);
    assert!(server.state().groups.here().is_empty(), "it is over");
    assert_eq!(committed(&shard), Err(GroupError::NotCoordinator));
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_callers_get_an_error_and_their_write_is_served_once_it_is_committed() {
    let server = Server::start().await;
    let first = server.partition.leader_epoch() + 1;
    // From here on a commit waits for other replicas.
    server.log().lead(first, true).unwrap();
    server.follow(Some(first));
    let old = server.shard().await;
    let waiting = server.commit(&old, 7);
    server.follow(None);
    assert_eq!(error_of(waiting).await, Some(GroupError::NotCoordinator));
    assert!(server.state().groups.here().is_empty());

    server.log().lead(first + 1, true).unwrap();
    server.follow(Some(first + 1));
    let new = server.shard().await;
    let loading = Err(GroupError::CoordinatorLoadInProgress);
    assert_eq!(committed(&new), loading, "it is not committed yet");
    let end = server.log().log_end_offset();
    server.log().advance_high_watermark(end).unwrap();
    while committed(&new) == loading {
        server.shard().await;
    }
    assert_eq!(committed(&new), Ok(Some(7)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_coordinator_answers_before_its_log_changes_its_role() {
    let server = Server::start().await;
    let epoch = server.partition.leader_epoch() + 1;
    server.log().lead(epoch, true).unwrap();
    server.follow(Some(epoch));
    let waiting = server.commit(&server.shard().await, 7);
    server.partition.depose(epoch + 1);
    assert_eq!(error_of(waiting).await, Some(GroupError::NotCoordinator));
}

struct AllHealthy;

impl Brokers for AllHealthy {
    fn can_join(&self, _: NodeId, _: i64) -> bool {
        true
    }

    fn rank(&self, _: NodeId) -> Option<Rank> {
        Some(Rank::Healthy)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_from_an_earlier_leader_epoch_expires_no_follower() {
    let server = Server::start().await;
    let partition = &server.partition;
    for leader_epoch in [5, 6] {
        let now = PartitionState {
            leader_epoch,
            ..PartitionState::new(vec![1, 2])
        };
        let policy = dlog_broker_node::partitions::CommitPolicy {
            min_insync: 1,
            rule: Default::default(),
            requests: Default::default(),
        };
        let _ = partition.lead((1, 1), &now, policy, &AllHealthy).unwrap();
    }
    let check = || partition.expire_followers(0, &AllHealthy).proposal;
    assert_eq!(check(), None);
    assert!(check().is_some(), "the first check has planned this one");
}
