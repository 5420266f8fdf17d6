//! The state of the cluster, as a pure function of all records.
//!
//! All maps are persistent: a changed image shares the unchanged parts with the previous one. So the cost of copying or
//! changing an image does not grow with the number of topics.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::commit_rules::CommitRules;
use crate::mirror::{Mirror, Mirrored};
use crate::record::{
    BrokerLife, ConfigResource, Endpoint, MetadataRecord, PartitionChange, PartitionState,
};
use crate::replica_flags::ReplicaFlags;
use crate::restore::Restore;
use crate::security::SecurityImage;
use crate::tiering::Tiering;
use crate::verdicts::{self, Verdicts};

/// Result of a metadata operation.
pub type Result<T, E = MetadataError> = std::result::Result<T, E>;

/// The explicitly set settings of one resource, name to value.
pub type Configs = BTreeMap<String, String>;

/// The reason why a record contradicts the state, or could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    /// A topic of this name exists.
    #[error("topic {0:?} already exists")]
    TopicExists(String),
    /// No topic has this id.
    #[error("there is no topic with id {0}")]
    UnknownTopicId(Uuid),
    /// No topic has this name.
    #[error("there is no topic {0:?}")]
    UnknownTopic(String),
    /// A record contradicts the state.
    #[error("the record contradicts the metadata: {0}")]
    Contradiction(String),
    /// A record could not be encoded or decoded.
    #[error("metadata record cannot be read or written: {0}")]
    Encoding(String),
    /// The log or snapshot failed.
    #[error(transparent)]
    Storage(#[from] dlog_storage::StorageError),
    /// A snapshot, or the list of them, could not be read or written.
    #[error("cannot {operation} {path}: {source}")]
    Snapshot {
        /// The operation, as a verb.
        operation: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// A snapshot is damaged.
    #[error(
        "the metadata snapshot {path} is damaged: {reason}; restore it from a backup of the data directory. \
         Nothing was changed"
    )]
    DamagedSnapshot {
        /// The file.
        path: PathBuf,
        /// The damage.
        reason: String,
    },
    /// Records between the newest snapshot and the log are missing.
    #[error(
        "the metadata in {dir} is incomplete: its log has offsets {log_start} to {log_end}, and {}; restore the \
         directory from a backup of the data directory. Nothing was changed", snapshot_found(*.snapshot)
    )]
    Incomplete {
        /// The folder of the metadata.
        dir: PathBuf,
        /// First offset in the log.
        log_start: i64,
        /// Offset after the last one in the log.
        log_end: i64,
        /// End offset of the newest snapshot.
        snapshot: Option<i64>,
    },
}

fn snapshot_found(offset: Option<i64>) -> String {
    match offset {
        Some(offset) => format!("the newest snapshot ends at {offset}"),
        None => "there is no snapshot of the earlier ones".to_owned(),
    }
}

/// One partition.
pub type PartitionImage = PartitionState;

/// One topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    /// Id of this incarnation.
    pub id: Uuid,
    /// Name.
    pub name: Arc<str>,
    /// Partitions by index; shared, so that a changed setting copies none.
    pub partitions: Arc<Vec<PartitionImage>>,
    /// Settings that were set on the topic.
    pub configs: Configs,
    /// The number of replicas was chosen explicitly. Otherwise it follows the size of the cluster.
    pub has_given_replicas: bool,
}

impl TopicImage {
    /// Whether it has `remote.storage.enable=true`.
    pub fn is_tiered(&self) -> bool {
        crate::configs::topic::is_tiered(&self.configs)
    }

    /// The partition with this index.
    pub fn partition(&self, index: i32) -> Option<&PartitionImage> {
        self.partitions.get(usize::try_from(index).ok()?)
    }
}

/// One broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerImage {
    /// Node id.
    pub node_id: i32,
    /// Its listeners with their addresses.
    pub endpoints: Vec<Endpoint>,
    /// Rack.
    pub rack: Option<String>,
    /// Id of its data folder; `None` if it is unknown.
    #[serde(default)]
    pub directory_id: Option<Uuid>,
    /// The epoch of its registration.
    #[serde(default)]
    pub epoch: i64,
    /// The newest version of the metadata's encoding that it can read.
    #[serde(default)]
    pub reads: u32,
    /// Random id of the process that registered, and the number of its renewals; `None` if it is unknown.
    #[serde(default)]
    pub run: Option<Uuid>,
    /// Its state.
    #[serde(default)]
    pub life: BrokerLife,
    /// Whether it is being removed: it gets no new partitions, and its partitions move to other brokers.
    #[serde(default)]
    pub is_leaving: bool,
}

impl BrokerImage {
    /// The endpoint of the listener with this name.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|e| e.listener == listener)
    }
}

/// A deleted topic. The image keeps it until all its folders are deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DeletedTopic {
    topic: Arc<TopicImage>,
    /// The nodes that may still have folders of it.
    nodes: BTreeSet<i32>,
}

/// The whole state. Cheap to clone, however large it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataImage {
    cluster_id: Option<String>,
    brokers: RedBlackTreeMapSync<i32, BrokerImage>,
    topics: RedBlackTreeMapSync<Arc<str>, Arc<TopicImage>>,
    names_by_id: RedBlackTreeMapSync<Uuid, Arc<str>>,
    /// Topic names with a `.` or `_`, by [`flat_name`], to find collisions.
    flat_names: RedBlackTreeSetSync<(String, Arc<str>)>,
    /// Deleted topics that may still have folders.
    deleted_topics: RedBlackTreeMapSync<Uuid, DeletedTopic>,
    partition_count: usize,
    broker_configs: RedBlackTreeMapSync<Option<i32>, Configs>,
    group_configs: RedBlackTreeMapSync<String, Configs>,
    client_metrics: RedBlackTreeMapSync<String, Configs>,
    next_producer_id: i64,
    level: u32,
    last_broker_epoch: i64,
    security: SecurityImage,
    /// The topics with partitions that are not restored yet.
    restores: RedBlackTreeMapSync<Uuid, Restore>,
    mirrors: RedBlackTreeMapSync<String, Mirror>,
    /// The topics of all mirrors.
    mirrored: RedBlackTreeMapSync<Uuid, Mirrored>,
    tiering: Tiering,
    /// A parsed copy of a part of `broker_configs`.
    verdicts: Verdicts,
    /// A parsed copy of another part.
    pub(crate) replica_flags: ReplicaFlags,
    /// A parsed copy of a third part.
    pub(crate) commit_rules: CommitRules,
}

/// The name of a topic in metrics, where `a.b` and `a_b` are equal. `None` if no other name can collide with it.
fn flat_name(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

impl MetadataImage {
    /// Id of the cluster; `None` before it has one.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// The registered brokers, by node id.
    pub fn brokers(&self) -> impl Iterator<Item = &BrokerImage> {
        self.brokers.values()
    }

    /// The broker with this node id.
    pub fn broker(&self, node_id: i32) -> Option<&BrokerImage> {
        self.brokers.get(&node_id)
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics.values()
    }

    /// Number of topics.
    pub fn topic_count(&self) -> usize {
        self.topics.size()
    }

    /// Number of partitions of all topics.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// The topic of this name.
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(name)
    }

    /// The topic with this id.
    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.topics.get(self.names_by_id.get(&id)?)
    }

    /// An existing topic that has the same name in metrics.
    pub fn colliding_topic(&self, name: &str) -> Option<&str> {
        let flat = flat_name(name)?;
        let from = (flat.clone(), Arc::from(""));
        let (found, other) = self.flat_names.range(from..).next()?;
        (*found == flat).then_some(&**other)
    }

    /// Deleted topics that may still have folders, with their last state.
    pub fn deleted_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.deleted_topics.values().map(|deleted| &deleted.topic)
    }

    /// The deleted topic with this id, while it may still have folders.
    pub fn deleted_topic(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.deleted_topics.get(&id).map(|deleted| &deleted.topic)
    }

    /// Whether a node may still have folders of a deleted topic.
    pub fn has_folders(&self, id: Uuid, node: i32) -> bool {
        let deleted = self.deleted_topics.get(&id);
        deleted.is_some_and(|deleted| deleted.nodes.contains(&node))
    }

    /// Records that a node has no folder of a deleted topic any more. `None` stands for all nodes.
    fn forget_folders(&mut self, id: Uuid, node: Option<i32>) -> Result<()> {
        let known = self.deleted_topics.get_mut(&id);
        let Some(deleted) =
            known.filter(|known| node.is_none_or(|node| known.nodes.contains(&node)))
        else {
            return Err(MetadataError::Contradiction(format!(
                "there is no deleted topic with id {id}"
            )));
        };
        match node {
            Some(node) => deleted.nodes.remove(&node),
            None => true,
        };
        if node.is_none() || deleted.nodes.is_empty() {
            self.deleted_topics.remove_mut(&id);
        }
        Ok(())
    }

    /// All settings that were set on brokers, by node id; `None` for the default of all brokers.
    pub(crate) fn all_broker_configs(&self) -> impl Iterator<Item = (&Option<i32>, &Configs)> {
        self.broker_configs.iter()
    }

    /// The settings that were set on a resource.
    pub fn configs(&self, resource: &ConfigResource) -> Option<&Configs> {
        match resource {
            ConfigResource::Topic(name) => self.topic(name).map(|topic| &topic.configs),
            ConfigResource::Broker(node_id) => self.broker_configs(*node_id),
            ConfigResource::Group(id) => self.group_config(id),
            ConfigResource::ClientMetrics(name) => self.client_metrics(name),
        }
    }

    /// Settings that were set on a broker; `None` for the default of all brokers.
    pub fn broker_configs(&self, node_id: Option<i32>) -> Option<&Configs> {
        self.broker_configs.get(&node_id)
    }

    /// Settings that were set on a group.
    pub fn group_config(&self, group_id: &str) -> Option<&Configs> {
        self.group_configs.get(group_id)
    }

    /// The groups that settings were set on, by id.
    pub fn configured_groups(&self) -> impl Iterator<Item = &str> {
        self.group_configs.keys().map(String::as_str)
    }

    /// The settings of a client metrics subscription.
    pub fn client_metrics(&self, name: &str) -> Option<&Configs> {
        self.client_metrics.get(name)
    }

    /// The client metrics subscriptions, by name.
    pub fn client_metrics_subscriptions(&self) -> impl Iterator<Item = &str> {
        self.client_metrics.keys().map(String::as_str)
    }

    /// First producer id that was never allocated.
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    /// The version of the encoding in which records may be written. All brokers can read it.
    pub fn level(&self) -> u32 {
        self.level
    }

    /// The epoch of the newest registration of a broker; 0 before the first one that has an epoch.
    pub fn last_broker_epoch(&self) -> i64 {
        self.last_broker_epoch
    }

    /// Users, ACLs and quotas.
    pub fn security(&self) -> &SecurityImage {
        &self.security
    }

    /// The topics that are being restored, with their sources.
    pub fn restores(&self) -> impl Iterator<Item = (&Arc<TopicImage>, &Restore)> {
        let restores = self.restores.iter();
        restores.filter_map(|(id, restore)| Some((self.topic_by_id(*id)?, restore)))
    }

    /// The source of a topic that is being restored.
    pub fn restore(&self, topic_id: Uuid) -> Option<&Restore> {
        self.restores.get(&topic_id)
    }

    /// The mirrors, by name.
    pub fn mirrors(&self) -> impl Iterator<Item = (&String, &Mirror)> {
        self.mirrors.iter()
    }

    /// The mirror of this name.
    pub fn mirror(&self, name: &str) -> Option<&Mirror> {
        self.mirrors.get(name)
    }

    /// The topics of a mirror, also those that were cut over.
    pub fn topics_of_mirror<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<TopicImage>, &'a Mirrored)> {
        let own = self
            .mirrored
            .iter()
            .filter(move |(_, it)| it.mirror == name);
        own.filter_map(|(id, mirrored)| Some((self.topic_by_id(*id)?, mirrored)))
    }

    /// The state of a topic in its mirror, until its cut-over. *Only the mirror writes to such a topic.*
    pub fn mirrored(&self, topic_id: Uuid) -> Option<&Mirrored> {
        self.ever_mirrored(topic_id)
            .filter(|it| !it.state.is_done())
    }

    /// The state of a topic in its mirror, also after its cut-over.
    pub fn ever_mirrored(&self, topic_id: Uuid) -> Option<&Mirrored> {
        self.mirrored.get(&topic_id)
    }

    /// The state of tiered storage.
    pub fn tiering(&self) -> &Tiering {
        &self.tiering
    }

    /// The verdicts and demotions.
    pub(crate) fn verdicts(&self) -> &Verdicts {
        &self.verdicts
    }

    /// The registered brokers that cannot read a version of the encoding.
    pub fn readers_below(&self, version: u32) -> Vec<i32> {
        let older = self.brokers().filter(|broker| broker.reads < version);
        older.map(|broker| broker.node_id).collect()
    }

    /// Whether a broker is registered and serves.
    pub fn is_active(&self, node_id: i32) -> bool {
        let broker = self.brokers.get(&node_id);
        broker.is_some_and(|broker| broker.life == BrokerLife::Active)
    }

    /// Applies one record.
    ///
    /// # Errors
    /// When the record contradicts the state; the state is unchanged then.
    pub fn apply(&mut self, record: &MetadataRecord) -> Result<()> {
        match record {
            MetadataRecord::ClusterId { cluster_id } => match &self.cluster_id {
                Some(known) if known != cluster_id => Err(MetadataError::Contradiction(format!(
                    "the cluster has the id {known} already, and cannot get {cluster_id}"
                ))),
                _ => {
                    self.cluster_id = Some(cluster_id.clone());
                    Ok(())
                }
            },
            MetadataRecord::BrokerRegistered {
                node_id,
                endpoints,
                rack,
                directory_id,
                epoch,
                reads,
                run,
            } => {
                let before = self.brokers.get(node_id);
                let is_leaving = before.is_some_and(|before| before.is_leaving);
                let broker = BrokerImage {
                    is_leaving,
                    node_id: *node_id,
                    endpoints: endpoints.clone(),
                    rack: rack.clone(),
                    directory_id: *directory_id,
                    epoch: *epoch,
                    reads: *reads,
                    run: *run,
                    life: match epoch {
                        0 => BrokerLife::Active,
                        _ => BrokerLife::Starting,
                    },
                };
                self.brokers.insert_mut(*node_id, broker);
                self.last_broker_epoch = self.last_broker_epoch.max(*epoch);
                Ok(())
            }
            MetadataRecord::BrokerLifeChanged {
                node_id,
                epoch,
                life,
            } => {
                let known = self.brokers.get_mut(node_id);
                let Some(broker) = known.filter(|broker| broker.epoch == *epoch) else {
                    return Err(MetadataError::Contradiction(format!(
                        "broker {node_id} has no registration with epoch {epoch}"
                    )));
                };
                broker.life = *life;
                Ok(())
            }
            MetadataRecord::BrokerLeaving {
                node_id,
                is_leaving,
            } => match self.brokers.get_mut(node_id) {
                Some(broker) => {
                    broker.is_leaving = *is_leaving;
                    Ok(())
                }
                None => Err(MetadataError::Contradiction(format!(
                    "there is no broker {node_id}"
                ))),
            },
            MetadataRecord::BrokerRemoved { node_id } => {
                if !self.brokers.remove_mut(node_id) {
                    return Err(MetadataError::Contradiction(format!(
                        "there is no broker {node_id}"
                    )));
                }
                let deleted = self.deleted_topics.iter();
                let with_folders = deleted.filter(|(_, topic)| topic.nodes.contains(node_id));
                let with_folders: Vec<_> = with_folders.map(|(id, _)| *id).collect();
                let mut ids = with_folders.into_iter();
                ids.try_for_each(|id| self.forget_folders(id, Some(*node_id)))
            }
            MetadataRecord::LevelRaised { level } => {
                self.level = self.level.max(*level);
                Ok(())
            }
            MetadataRecord::BrokerEpochsGiven { last } => {
                self.last_broker_epoch = self.last_broker_epoch.max(*last);
                Ok(())
            }
            MetadataRecord::TopicCreated {
                topic_id,
                name,
                has_given_replicas,
            } => self.create_topic(*topic_id, name, *has_given_replicas),
            MetadataRecord::PartitionsChanged {
                topic_id,
                partitions,
            } => self.change_partitions(*topic_id, partitions),
            MetadataRecord::PartitionsAdded {
                topic_id,
                first,
                partitions,
            } => self.add_partitions(*topic_id, *first, partitions),
            MetadataRecord::TopicDeleted { topic_id } => self.delete_topic(*topic_id),
            MetadataRecord::DeletedTopicForgotten { topic_id, node } => {
                self.forget_folders(*topic_id, *node)
            }
            MetadataRecord::ConfigChanged {
                resource,
                name,
                value,
            } => self.change_config(resource, name, value.as_deref()),
            MetadataRecord::ProducerIdsAllocated { next } if *next < self.next_producer_id => {
                Err(MetadataError::Contradiction(format!(
                    "producer ids below {} are in use, so {next} cannot be the next free one",
                    self.next_producer_id
                )))
            }
            MetadataRecord::ProducerIdsAllocated { next } => {
                self.next_producer_id = *next;
                Ok(())
            }
            MetadataRecord::RestoreChanged { topic_id, restore } => {
                self.change_restore(*topic_id, restore.as_ref())
            }
            MetadataRecord::MirrorChanged { name, mirror } => {
                match mirror {
                    Some(mirror) => self.mirrors.insert_mut(name.clone(), (**mirror).clone()),
                    None => drop(self.mirrors.remove_mut(name)),
                }
                Ok(())
            }
            MetadataRecord::MirroredChanged { topic_id, mirrored } => {
                self.change_mirrored(*topic_id, mirrored.as_deref())
            }
            MetadataRecord::TieringChanged { change } => {
                self.tiering.apply(change);
                Ok(())
            }
            of_security => {
                self.security.apply(of_security);
                Ok(())
            }
        }
    }

    fn create_topic(&mut self, id: Uuid, name: &str, has_given_replicas: bool) -> Result<()> {
        if self.topics.contains_key(name) {
            return Err(MetadataError::TopicExists(name.to_owned()));
        }
        if self.names_by_id.contains_key(&id) || self.deleted_topics.contains_key(&id) {
            return Err(MetadataError::Contradiction(format!(
                "topic id {id} is in use"
            )));
        }
        let name: Arc<str> = name.into();
        let topic = TopicImage {
            id,
            name: name.clone(),
            partitions: Arc::default(),
            configs: Configs::new(),
            has_given_replicas,
        };
        if let Some(flat) = flat_name(&name) {
            self.flat_names.insert_mut((flat, name.clone()));
        }
        self.names_by_id.insert_mut(id, name.clone());
        self.topics.insert_mut(name, Arc::new(topic));
        Ok(())
    }

    fn change_restore(&mut self, id: Uuid, restore: Option<&Restore>) -> Result<()> {
        self.topic_by_id(id)
            .ok_or(MetadataError::UnknownTopicId(id))?;
        match restore {
            Some(restore) => self.restores.insert_mut(id, restore.clone()),
            None => drop(self.restores.remove_mut(&id)),
        }
        Ok(())
    }

    fn change_mirrored(&mut self, id: Uuid, mirrored: Option<&Mirrored>) -> Result<()> {
        self.topic_by_id(id)
            .ok_or(MetadataError::UnknownTopicId(id))?;
        match mirrored {
            Some(mirrored) => self.mirrored.insert_mut(id, mirrored.clone()),
            None => drop(self.mirrored.remove_mut(&id)),
        }
        Ok(())
    }

    fn delete_topic(&mut self, id: Uuid) -> Result<()> {
        let topic = self
            .topic_by_id(id)
            .ok_or(MetadataError::UnknownTopicId(id))?
            .clone();
        if let Some(flat) = flat_name(&topic.name) {
            self.flat_names.remove_mut(&(flat, topic.name.clone()));
        }
        self.partition_count -= topic.partitions.len();
        self.names_by_id.remove_mut(&id);
        self.restores.remove_mut(&id);
        if let Some(mirror) = self
            .mirrored
            .get(&id)
            .and_then(|it| self.mirrors.get_mut(&it.mirror))
        {
            mirror.deleted.insert(topic.name.to_string());
        }
        self.mirrored.remove_mut(&id);
        self.tiering.topic_deleted(id);
        self.topics.remove_mut(&topic.name);
        let replicas = topic.partitions.iter().flat_map(|one| &one.replicas);
        let mut nodes = BTreeSet::new();
        nodes.extend(replicas.copied());
        self.deleted_topics
            .insert_mut(id, DeletedTopic { topic, nodes });
        Ok(())
    }

    fn add_partitions(&mut self, id: Uuid, first: i32, added: &[PartitionState]) -> Result<()> {
        let name = self
            .names_by_id
            .get(&id)
            .ok_or(MetadataError::UnknownTopicId(id))?;
        let topic = self
            .topics
            .get_mut(name)
            .ok_or(MetadataError::UnknownTopicId(id))?;
        if usize::try_from(first).ok() != Some(topic.partitions.len()) {
            return Err(MetadataError::Contradiction(format!(
                "new partitions from {first} on do not continue those of topic {:?}, which has {}",
                topic.name,
                topic.partitions.len()
            )));
        }
        let topic = Arc::make_mut(topic);
        Arc::make_mut(&mut topic.partitions).extend_from_slice(added);
        self.partition_count += added.len();
        Ok(())
    }

    /// Applies changes of partitions. A change that was planned from an older state is refused, because the state may be
    /// different now.
    fn change_partitions(&mut self, id: Uuid, changes: &[PartitionChange]) -> Result<()> {
        let name = self.names_by_id.get(&id);
        let topic = name.and_then(|name| self.topics.get(name));
        let topic = topic.ok_or(MetadataError::UnknownTopicId(id))?;
        for change in changes {
            let now = topic.partition(change.index).map(|now| now.partition_epoch);
            if now != Some(change.from) || change.state.partition_epoch <= change.from {
                return Err(MetadataError::Contradiction(format!(
                    "the change of partition {} of topic {:?} is based on epoch {}, not on {now:?}",
                    change.index, topic.name, change.from
                )));
            }
        }
        let name = topic.name.clone();
        let Some(topic) = self.topics.get_mut(&name) else {
            return Ok(());
        };
        let partitions = Arc::make_mut(&mut Arc::make_mut(topic).partitions);
        for change in changes {
            let at = usize::try_from(change.index).ok();
            if let Some(partition) = at.and_then(|at| partitions.get_mut(at)) {
                *partition = change.state.clone();
            }
        }
        Ok(())
    }

    fn change_config(
        &mut self,
        resource: &ConfigResource,
        name: &str,
        value: Option<&str>,
    ) -> Result<()> {
        if verdicts::is_owner(resource) {
            self.verdicts.apply(name, value);
            self.replica_flags.apply(name, value);
            self.commit_rules.apply(name, value);
        }
        match resource {
            ConfigResource::Topic(topic) => {
                let topic = self
                    .topics
                    .get_mut(topic.as_str())
                    .ok_or_else(|| MetadataError::UnknownTopic(topic.clone()))?;
                set(&mut Arc::make_mut(topic).configs, name, value);
            }
            ConfigResource::Broker(node) => change(&mut self.broker_configs, node, name, value),
            ConfigResource::Group(id) => change(&mut self.group_configs, id, name, value),
            ConfigResource::ClientMetrics(subscription) => {
                change(&mut self.client_metrics, subscription, name, value);
            }
        }
        Ok(())
    }
}

fn set(configs: &mut Configs, name: &str, value: Option<&str>) {
    match value {
        Some(value) => configs.insert(name.to_owned(), value.to_owned()),
        None => configs.remove(name),
    };
}

/// Changes a setting of one resource. A resource without settings is removed from the map.
fn change<K: Ord + Clone>(
    all: &mut RedBlackTreeMapSync<K, Configs>,
    owner: &K,
    name: &str,
    value: Option<&str>,
) {
    let mut configs = all.get(owner).cloned().unwrap_or_default();
    set(&mut configs, name, value);
    if configs.is_empty() {
        all.remove_mut(owner);
    } else {
        all.insert_mut(owner.clone(), configs);
    }
}
