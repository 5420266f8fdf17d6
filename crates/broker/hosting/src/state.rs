//! The state of this node together with its cluster and the partitions that it hosts.

use std::ops::Deref;
use std::sync::{Arc, OnceLock, mpsc};

use dlog_broker_cluster::{Cluster, IsrProposal};
use dlog_broker_node::NodeState;
use dlog_broker_node::config::BrokerConfig;
use dlog_broker_node::disk_space::DiskGuard;
use dlog_broker_node::expiry_clock::ExpiryClock;
use dlog_broker_node::metrics::Metrics;
use dlog_broker_node::partitions::{
    FlushedPartitions, HostedTopic, Opener, Partition, PartitionAlerts, Partitions, TopicRef,
    Uncommitted,
};
use dlog_broker_node::queue_backlog::QueueBacklog;
use dlog_broker_node::state::UpkeepWork;
use dlog_broker_uploads::Remote;
use dlog_metadata::configs::group::GroupValues;
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_storage::{Journal, LogEnv};
use kafka_protocol::ResponseError;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::Instant;

use crate::compaction::Compaction;
use crate::deletions::Deletions;
use crate::keys::KeyIndexes;
use crate::replication::Replication;

/// Learns of changes to the partitions of this node. The coordinators implement it.
pub trait PartitionObserver: Send + Sync {
    /// This node opened a partition, leads it in another epoch, or no longer leads it. Repeated calls change nothing.
    /// The caller may hold the lock of the topic's name.
    fn partition_changed(&self, partition: &Arc<Partition>);

    /// A topic was deleted, whether or not this node had any of its partitions.
    fn topic_deleted(&self, image: &MetadataImage, topic: &TopicImage);
}

/// The receivers of the tasks that follow up on reports of partitions.
#[derive(Debug)]
pub struct AlertReceivers {
    pub proposals: UnboundedReceiver<IsrProposal>,
    pub uncommitted: UnboundedReceiver<Uncommitted>,
    pub broken: UnboundedReceiver<Arc<Partition>>,
    pub damaged: UnboundedReceiver<Arc<Partition>>,
}

/// The state of this node with its partitions.
pub struct HostState {
    /// The state without the partitions.
    pub node: Arc<NodeState>,
    /// The metadata and the other nodes.
    pub cluster: Arc<Cluster>,
    /// The partitions on this node.
    pub partitions: Arc<Partitions>,
    /// Copies partitions from and to other nodes.
    pub replication: Arc<Replication>,
    /// The state that the compaction threads share.
    pub compaction: Arc<Compaction>,
    /// Copies partitions to object storage, and restores them.
    pub remote: Arc<Remote>,
    /// The partitions whose folders must exist.
    pub flushed: Arc<FlushedPartitions>,
    /// Makes small appends to many partitions durable with one sync.
    pub journal: Arc<Journal>,
    /// Folders of deleted topics that wait to be removed.
    pub deletions: Deletions,
    /// The key indexes of the partitions.
    #[doc(hidden)]
    pub key_indexes: KeyIndexes,
    /// Notified when passwords or the token settings change, so that connections with invalid credentials end.
    pub users_changed: Notify,
    /// Set before the first partition is opened.
    pub observer: OnceLock<Box<dyn PartitionObserver>>,
}

impl Deref for HostState {
    type Target = Arc<NodeState>;

    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl HostState {
    /// The state of a node without partitions. Also returns the receivers of their reports.
    pub fn new(
        cluster: Arc<Cluster>,
        config: BrokerConfig,
        env: LogEnv,
        metrics: Arc<Metrics>,
        runtime: Handle,
        upkeep: mpsc::Sender<UpkeepWork>,
        (flushed, journal): (FlushedPartitions, Arc<Journal>),
    ) -> (Arc<Self>, AlertReceivers) {
        let clock = cluster.clock.clone();
        let env = LogEnv {
            clock: Arc::new(move || clock.read().now_ms),
            ..env
        };
        let node = Arc::new(NodeState {
            current_settings: cluster.settings.clone(),
            identity: cluster.identity.clone(),
            random: cluster.random.clone(),
            started: Instant::now(),
            expiry_clock: ExpiryClock::open(&*env.disk, &config.data_dir, cluster.clock.clone()),
            runtime,
            guard: DiskGuard::default(),
            queue_backlog: QueueBacklog::default(),
            metrics,
            upkeep,
            stopping: cluster.stopping.clone(),
            config,
            env,
        });
        Self::with_parts(node, cluster, flushed, journal)
    }

    /// Builds each component from the parts that it needs.
    fn with_parts(
        node: Arc<NodeState>,
        cluster: Arc<Cluster>,
        flushed: FlushedPartitions,
        journal: Arc<Journal>,
    ) -> (Arc<Self>, AlertReceivers) {
        let (uncommitted, broken, damaged) = (
            unbounded_channel(),
            unbounded_channel(),
            unbounded_channel(),
        );
        let partitions = Arc::new(Partitions::new(PartitionAlerts {
            uncommitted: uncommitted.0,
            broken: broken.0,
            damaged: damaged.0,
        }));
        let remote = Arc::new(Remote::new(
            node.clone(),
            cluster.clone(),
            partitions.clone(),
        ));
        let compaction = Arc::new(Compaction::new(
            node.clone(),
            cluster.clone(),
            partitions.clone(),
            remote.clone(),
        ));
        let (replication, proposals) = Replication::new(
            node.clone(),
            cluster.clone(),
            partitions.clone(),
            journal.clone(),
            compaction.clone(),
        );
        let receivers = AlertReceivers {
            proposals,
            uncommitted: uncommitted.1,
            broken: broken.1,
            damaged: damaged.1,
        };
        let host = Self {
            partitions,
            replication: Arc::new(replication),
            compaction,
            remote,
            flushed: Arc::new(flushed),
            journal,
            deletions: Deletions::default(),
            key_indexes: KeyIndexes::default(),
            users_changed: Notify::new(),
            observer: OnceLock::new(),
            node,
            cluster,
        };
        (Arc::new(host), receivers)
    }

    /// The newest metadata.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.cluster.image()
    }

    /// Opens partitions. `image` has the topics that folders belong to.
    pub fn opener<'a>(&'a self, image: &'a MetadataImage) -> Opener<'a> {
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
