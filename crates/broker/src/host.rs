//! The partitions that this node hosts, with the cluster that they belong to.

use std::ops::Deref;
use std::sync::{Arc, OnceLock, mpsc};

use dlog_metadata::configs::group::GroupValues;
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_storage::{Journal, LogEnv};
use kafka_protocol::ResponseError;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::compaction::Compaction;
use crate::config::BrokerConfig;
use crate::expiry_clock::{ExpiryClock, Reading};
use crate::guard::DiskGuard;
use crate::metrics::Metrics;
use crate::node::{NodeState, UpkeepWork};
use crate::partitions::{FlushedPartitions, HostedTopic, Opener, Partition, Partitions, TopicRef};
use crate::remote::Remote;
use crate::replication::{AlertReceivers, Replication};
use crate::upkeep::Deletions;

/// Learns of changes to the partitions of this node. The coordinators implement it.
pub(crate) trait PartitionObserver: Send + Sync {
    /// This node opened a partition, leads it in another epoch, or no longer leads it. Repeated calls change nothing.
    /// The caller may hold the lock of the topic's name.
    fn partition_changed(&self, partition: &Arc<Partition>);

    /// A topic was deleted, whether or not this node had any of its partitions.
    fn topic_deleted(&self, image: &MetadataImage, topic: &TopicImage);
}

/// The state of this node with its partitions.
pub struct HostState {
    /// The state without the partitions.
    pub node: Arc<NodeState>,
    /// The metadata and the other nodes.
    pub cluster: Arc<Cluster>,
    /// The partitions on this node.
    pub partitions: Partitions,
    /// Copies partitions from and to other nodes.
    pub replication: Replication,
    /// The state that the compaction threads share.
    pub compaction: Compaction,
    /// Copies partitions to object storage, and restores them.
    pub remote: Remote,
    /// The partitions whose folders must exist.
    pub flushed: Arc<FlushedPartitions>,
    /// Makes small appends to many partitions durable with one sync.
    pub journal: Arc<Journal>,
    /// Folders of deleted topics that wait to be removed.
    pub deletions: Deletions,
    /// Notified when users have lost a password: their connections end.
    pub(crate) users_removed: Notify,
    /// Set before the first partition is opened.
    pub(crate) observer: OnceLock<Box<dyn PartitionObserver>>,
}

impl Deref for HostState {
    type Target = Arc<NodeState>;

    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl HostState {
    /// The state of a node without partitions. Also returns the receivers for [`replication::start`].
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        config: BrokerConfig,
        env: LogEnv,
        metrics: Arc<Metrics>,
        runtime: Handle,
        upkeep: mpsc::Sender<UpkeepWork>,
        (flushed, journal): (FlushedPartitions, Arc<Journal>),
    ) -> (Arc<Self>, AlertReceivers) {
        let (replication, alerts, receivers) = Replication::new();
        let started = Reading {
            wall_ms: (env.clock)(),
            monotonic_ms: 0,
        };
        let node = NodeState {
            current_settings: cluster.settings.clone(),
            identity: cluster.identity.clone(),
            random: cluster.random.clone(),
            started: Instant::now(),
            expiry_clock: ExpiryClock::open(&*env.disk, &config.data_dir, started),
            runtime,
            guard: DiskGuard::default(),
            metrics,
            upkeep,
            stopping: cluster.stopping.clone(),
            config,
            env,
        };
        let host = Self {
            partitions: Partitions::new(alerts),
            replication,
            compaction: Compaction::new(&node.random),
            remote: Remote::new(cluster.stores.clone()),
            flushed: Arc::new(flushed),
            journal,
            deletions: Deletions::default(),
            users_removed: Notify::new(),
            observer: OnceLock::new(),
            node: Arc::new(node),
            cluster,
        };
        (Arc::new(host), receivers)
    }

    /// The newest metadata.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.cluster.image()
    }

    /// Whether a broker serves in the epoch of this registration. Only then it can join an ISR.
    pub(crate) fn serves(&self, node: i32, registered: i64) -> bool {
        let image = self.image();
        let is_same = image
            .broker(node)
            .is_some_and(|broker| broker.epoch == registered);
        is_same && image.is_active(node)
    }

    /// Opens partitions. `image` has the topics that folders belong to.
    pub(crate) fn opener<'a>(&'a self, image: &'a MetadataImage) -> Opener<'a> {
        Opener {
            env: &self.env,
            data_dir: &self.config.data_dir,
            metrics: &self.metrics,
            flushed: &self.flushed,
            journal: &self.journal,
            agendas: &self.partitions.agendas,
            alerts: &self.partitions.alerts,
            image,
            node_id: self.node_id(),
            threads: match self.settings().upkeep.num_recovery_threads_per_data_dir {
                0 => self.env.threads.parallelism(),
                threads => usize::from(threads),
            },
        }
    }

    /// The settings of a group: its own ones, else those of this server, within its bounds. The group need not exist.
    pub fn group_settings(&self, group_id: &str) -> Arc<GroupValues> {
        self.current_settings.of_group(group_id, || self.image())
    }

    /// The topic, if a partition of it is here.
    pub fn hosted(&self, topic: TopicRef<'_>) -> Option<Arc<HostedTopic>> {
        match topic {
            TopicRef::Name(name) => self.partitions.topic(name),
            TopicRef::Id(id) => self.partitions.topic_by_id(id),
        }
    }

    /// A partition that is here, led or not.
    ///
    /// # Errors
    /// As [`HostState::why_absent`].
    pub fn find_partition(
        &self,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Result<(Arc<HostedTopic>, Arc<Partition>), ResponseError> {
        let found = self.hosted(topic).and_then(|hosted| {
            let partition = hosted.partition(index)?.clone();
            Some((hosted, partition))
        });
        found.ok_or_else(|| self.why_absent(topic, index))
    }

    /// Why a partition is not here: `NOT_LEADER_OR_FOLLOWER` when other nodes have it, or this one in a moment;
    /// `UNKNOWN_TOPIC_OR_PARTITION` or `UNKNOWN_TOPIC_ID` when it does not exist.
    pub fn why_absent(&self, topic: TopicRef<'_>, index: i32) -> ResponseError {
        let image = self.image();
        let (known, unknown) = match topic {
            TopicRef::Name(name) => (image.topic(name), ResponseError::UnknownTopicOrPartition),
            TopicRef::Id(id) => (image.topic_by_id(id), ResponseError::UnknownTopicId),
        };
        match known.map(|topic| topic.partition(index)) {
            Some(Some(_)) => ResponseError::NotLeaderOrFollower,
            Some(None) => ResponseError::UnknownTopicOrPartition,
            None => unknown,
        }
    }
}
