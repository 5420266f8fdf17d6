//! Turns requests into the records that carry them out: pure functions of the newest metadata.
//!
//! `placement` chooses the nodes for new replicas, and `budget` checks their free space against a `survey` of the disks.
//!
//! *The returned records fit the image. An error changes nothing.*

pub(crate) mod budget;
mod capacity;
pub mod deletion;
pub mod mirrored;
mod placement;
mod queue_settings;
mod readers;
mod request;
mod security;
pub(crate) mod survey;
mod topic_settings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::Guard;
use dlog_broker_node::disk_space::FillLimit;
use dlog_broker_node::partitions::TopicSettings;
use dlog_broker_node::settings::CurrentSettings;
use dlog_metadata::configs::broker::DevelopmentValues;
use dlog_metadata::configs::group::{GROUP_CONFIGS, GroupSettings};
use dlog_metadata::configs::{self, ConfigError};
use dlog_metadata::image::Configs;
use dlog_metadata::record::{BrokerLife, PartitionChange, PartitionState};
use dlog_metadata::{BrokerImage, ConfigResource, MetadataImage, MetadataRecord, TopicImage};
use dlog_view::replica_counts::target_replica_count;
use kafka_protocol::ResponseError;
use uuid::Uuid;

use budget::{Budget, Disks};
use mirrored::check_not_mirrored;
pub use queue_settings::Author;
pub use queue_settings::check_queue_readers;
pub(crate) use readers::check_reader;
pub use readers::check_readers;
pub use request::{NewTopic, TopicError, check_name};
pub use security::{CredentialChange, QuotaChange, SecurityChange};

/// The name that the metadata has as a topic.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// Default number of replicas of a partition, in a cluster with at least as many nodes.
pub(crate) const DEFAULT_REPLICAS: usize = 3;

/// Largest number of partitions that get more replicas at a time, since each new replica copies all records.
const MAX_GROWING_PARTITIONS: usize = 50;

/// A partition with its topic and its index.
pub(crate) type Located<'a> = (&'a TopicImage, i32, &'a PartitionState);

/// The basis of decisions: the metadata and the settings.
pub struct Planner<'a> {
    /// The newest metadata.
    pub image: &'a MetadataImage,
    /// The node that decides.
    pub(crate) node_id: i32,
    /// Its settings.
    pub(crate) settings: Guard<Arc<CurrentSettings>>,
    /// Brokers whose registered process was found not to be running. After a restart of all nodes they still count as active.
    pub(crate) silent: BTreeSet<i32>,
    /// The disks of the brokers.
    pub(crate) disks: Disks,
    /// The votes for an unclean election.
    pub(crate) poll: crate::unclean::Poll,
}

impl Planner<'_> {
    /// The records of a new topic with this id.
    ///
    /// # Errors
    /// The reason why the request is refused.
    pub fn create(&self, new: &NewTopic, id: Uuid) -> Result<Vec<MetadataRecord>, TopicError> {
        let image = self.image;
        // The metadata log has its folder among those of the topics.
        if new.name == METADATA_TOPIC {
            return Err(TopicError::new(
                ResponseError::InvalidRequest,
                format!("Creation of internal topic {METADATA_TOPIC} is prohibited."),
            ));
        }
        check_name(&new.name)?;
        if image.topic(&new.name).is_some() {
            return Err(TopicError::new(
                ResponseError::TopicAlreadyExists,
                format!("Topic '{}' already exists.", new.name),
            ));
        }
        self.check_collision(&new.name)?;
        let partitions = self.new_partitions(new, id)?;
        self.check_capacity(&new.name, &partitions)?;
        let mut records = vec![
            MetadataRecord::TopicCreated {
                topic_id: id,
                name: new.name.clone(),
                has_given_replicas: new.replication_factor > 0 || !new.assignments.is_empty(),
            },
            MetadataRecord::PartitionsAdded {
                topic_id: id,
                first: 0,
                partitions,
            },
        ];
        let settings = new.configs.iter().cloned();
        let settings: Vec<_> = settings.map(|(name, value)| (name, Some(value))).collect();
        records.extend(self.topic_settings(&new.name, &settings)?);
        Ok(records)
    }

    /// Metric names cannot tell `a.b` from `a_b`, so Kafka refuses the second one.
    fn check_collision(&self, name: &str) -> Result<(), TopicError> {
        match self.image.colliding_topic(name) {
            Some(other) => Err(TopicError::new(
                ResponseError::InvalidTopicException,
                format!("Topic '{name}' collides with existing topic: {other}"),
            )),
            None => Ok(()),
        }
    }

    fn new_partitions(&self, new: &NewTopic, id: Uuid) -> Result<Vec<PartitionState>, TopicError> {
        if !new.assignments.is_empty() {
            let unset = |what: &str| {
                TopicError::new(
                    ResponseError::InvalidRequest,
                    format!(
                        "A manual partition assignment was specified, but {what} was not set to -1."
                    ),
                )
            };
            if new.replication_factor != -1 {
                return Err(unset("replication factor"));
            }
            if new.partitions != -1 {
                return Err(unset("numPartitions"));
            }
            self.check_partition_count(new.assignments.len() as i64)?;
            return new
                .assignments
                .iter()
                .map(|replicas| self.assigned(replicas))
                .collect();
        }
        let count = if new.partitions == -1 {
            self.settings.topics.num_partitions
        } else {
            new.partitions
        };
        self.check_partition_count(i64::from(count))?;
        let replicas = self.replication_factor(new.replication_factor)?;
        Ok(self.placed(id, 0, count, replicas))
    }

    /// The number of replicas that new partitions get.
    fn replication_factor(&self, wanted: i16) -> Result<usize, TopicError> {
        let brokers = self.placeable().len();
        match usize::try_from(wanted) {
            _ if brokers == 0 => Err(TopicError::new(
                ResponseError::InvalidReplicationFactor,
                "All brokers are starting, fenced or leaving: retry when one of them is serving.",
            )),
            // While a node is down, the others get the replicas. More are added when it is back.
            Err(_) if wanted == -1 => Ok(self.default_replication_factor().min(brokers)),
            Err(_) | Ok(0) => Err(TopicError::new(
                ResponseError::InvalidReplicationFactor,
                "Replication factor must be larger than 0, or -1 to use the default value.",
            )),
            Ok(factor) if DevelopmentValues::given(&self.settings.given).dlog_replicas_capped => {
                Ok(factor.min(brokers))
            }
            Ok(factor) if factor > brokers => Err(too_few_brokers(factor, brokers)),
            Ok(factor) => Ok(factor),
        }
    }

    /// The number of replicas that a partition gets by default while all nodes serve.
    pub fn default_replication_factor(&self) -> usize {
        let registered = self.image.brokers().filter(|broker| !broker.is_leaving);
        self.default_replicas(registered.count())
    }

    /// The number of replicas that a partition gets by default in a cluster of so many nodes. Two would be less available than
    /// one: a write needs both.
    pub(super) fn default_replicas(&self, brokers: usize) -> usize {
        match usize::try_from(self.settings.topics.default_replication_factor) {
            Ok(set) => set.min(brokers).max(1),
            Err(_) if brokers >= DEFAULT_REPLICAS => DEFAULT_REPLICAS,
            Err(_) => 1,
        }
    }

    /// The brokers that can get partitions: those that serve, racks in turn.
    pub(crate) fn placeable(&self) -> Vec<i32> {
        let mut racks: BTreeMap<Option<&str>, Vec<i32>> = BTreeMap::new();
        let serving = self.image.brokers();
        let can_have =
            |broker: &&BrokerImage| broker.life == BrokerLife::Active && !broker.is_leaving;
        for broker in serving.filter(can_have) {
            let rack = racks.entry(broker.rack.as_deref()).or_default();
            rack.push(broker.node_id);
        }
        let longest = racks.values().map(Vec::len).max().unwrap_or(0);
        let turns = (0..longest).flat_map(|at| racks.values().filter_map(move |rack| rack.get(at)));
        turns.copied().collect()
    }

    /// The partitions of all topics.
    pub(crate) fn partitions(&self) -> Vec<Located<'_>> {
        let topics = self.image.topics();
        topics
            .flat_map(|topic| {
                (0..)
                    .zip(topic.partitions.iter())
                    .map(move |(index, now)| (&**topic, index, now))
            })
            .collect()
    }

    /// The brokers that stay in the cluster, but do not serve now.
    pub(super) fn unavailable(&self) -> Vec<i32> {
        let brokers = self.image.brokers();
        let down = brokers.filter(|broker| broker.life != BrokerLife::Active && !broker.is_leaving);
        down.map(|broker| broker.node_id).collect()
    }

    /// Places the partitions from `first` on, spread over the brokers. Topics begin with different brokers, by their
    /// ids. The other replicas of a leader's partitions are on different brokers, so that its load goes to many when it
    /// is gone. Other brokers replace those that are nearly full or degraded, where they can.
    fn placed(&self, id: Uuid, first: i32, count: i32, replicas: usize) -> Vec<PartitionState> {
        let brokers = self.placeable();
        let start = id.as_u128() as usize % brokers.len().max(1);
        let avoided = self.avoided();
        let rank = |node: i32| u8::from(avoided.contains(&node));
        let place = |index: i32| {
            let at = start + usize::try_from(index).unwrap_or_default();
            let spread = replicas_at(&brokers, at, brokers.len());
            PartitionState::new(self.choose_replicas(&[], &spread, replicas, &rank))
        };
        (first..first.saturating_add(count)).map(place).collect()
    }

    /// How many in-sync replicas `acks=all` needs in a partition. See [`TopicSettings::min_insync`].
    pub fn min_insync(&self, topic: &TopicImage, partition: &PartitionState) -> usize {
        let given = &self.settings.given;
        TopicSettings::min_insync(&topic.configs, self.image, self.node_id, given, partition)
    }

    /// The records that add replicas to some partitions after the cluster has grown. Topics with a requested number of
    /// replicas are left out. `None` when all have enough, or no more replicas fit.
    pub(crate) fn grow_replicas(&self) -> Option<Vec<MetadataRecord>> {
        let brokers = self.placeable();
        let wanted = self.default_replicas(brokers.len());
        let topics = || {
            self.image
                .topics()
                .filter(|topic| !topic.has_given_replicas)
        };
        let partitions = topics().flat_map(|topic| topic.partitions.iter());
        let moving = partitions.filter(|now| !now.adding.is_empty()).count();
        let mut room = MAX_GROWING_PARTITIONS.saturating_sub(moving);
        let mut is_done = moving == 0;
        let mut budget = Budget::new(self, FillLimit::Plan);
        let mut records = Vec::new();
        for topic in topics() {
            let mut changes = Vec::new();
            for (now, index) in topic.partitions.iter().zip(0..) {
                if let Some(state) = self.first_replicas(topic.id, index, now) {
                    is_done = false;
                    changes.push(PartitionChange {
                        index,
                        from: 0,
                        state,
                    });
                    continue;
                }
                if now.replicas.len() >= wanted || !now.adding.is_empty() {
                    continue;
                }
                if now.leader.is_none() {
                    // Only a change of brokers restarts the growth, and a running replica can be elected without one.
                    is_done &= now.is_restoring
                        || !now.replicas.iter().any(|it| self.image.is_active(*it));
                    continue;
                }
                if room == 0 {
                    break;
                }
                let start = topic.id.as_u128() as usize % brokers.len().max(1);
                let spread = replicas_at(&brokers, start + index as usize, brokers.len());
                let key = (topic.id, index);
                let rank = |node| budget.rank(key, node);
                let target = self.choose_replicas(&now.replicas, &spread, wanted, &rank);
                if !budget.allows(key, &now.replicas, &target) {
                    continue;
                }
                is_done = false;
                let min_insync = self.min_insync(topic, now);
                let can_lead = |node| self.image.is_active(node);
                if let Some(state) = now.reassign(&target, min_insync, can_lead) {
                    room -= 1;
                    budget.charge(key, &now.replicas, &target);
                    let from = now.partition_epoch;
                    changes.push(PartitionChange { index, from, state });
                }
            }
            if !changes.is_empty() {
                records.push(MetadataRecord::PartitionsChanged {
                    topic_id: topic.id,
                    partitions: changes,
                });
            }
        }
        (!is_done).then_some(records)
    }

    /// Places a partition that has never had replicas. Releases up to 0.3.0 created such partitions while no broker was serving.
    fn first_replicas(&self, id: Uuid, index: i32, now: &PartitionState) -> Option<PartitionState> {
        // A restore places its own partitions.
        if !now.replicas.is_empty() || now.partition_epoch > 0 || now.is_restoring {
            return None;
        }
        let replicas = self.replication_factor(-1).ok()?;
        Some(PartitionState {
            leader_epoch: now.leader_epoch + 1,
            partition_epoch: 1,
            ..self.placed(id, index, 1, replicas).pop()?
        })
    }

    fn check_partition_count(&self, count: i64) -> Result<(), TopicError> {
        let most = i64::from(self.settings.topics.max_partitions_per_topic);
        if count < 1 {
            return Err(TopicError::new(
                ResponseError::InvalidPartitions,
                "Number of partitions was set to an invalid non-positive value.",
            ));
        }
        if count > most {
            return Err(TopicError::new(
                ResponseError::PolicyViolation,
                format!("A topic may have at most {most} partitions (max.partitions.per.topic)."),
            ));
        }
        Ok(())
    }

    /// A new partition with these replicas, if there can be one.
    pub(crate) fn assigned(&self, replicas: &[i32]) -> Result<PartitionState, TopicError> {
        let refuse = |message: String| {
            Err(TopicError::new(
                ResponseError::InvalidReplicaAssignment,
                message,
            ))
        };
        let mut distinct = BTreeSet::<i32>::new();
        distinct.extend(replicas);
        match replicas {
            [] => {
                refuse("The manual partition assignment includes an empty replica list.".to_owned())
            }
            _ if distinct.len() < replicas.len() => refuse(
                "The manual partition assignment includes a broker more than once.".to_owned(),
            ),
            _ => match replicas.iter().find(|id| self.image.broker(**id).is_none()) {
                Some(other) => refuse(format!(
                    "The manual partition assignment includes broker {other}, but no such broker is registered."
                )),
                None => {
                    let state = PartitionState::new(replicas.to_vec());
                    // Brokers that do not serve are not in sync, or nothing could be written.
                    let away = replicas.iter().filter(|id| !self.image.is_active(**id));
                    let can_lead = |node| self.image.is_active(node);
                    Ok(away.fold(state, |state, node| state.without(*node, 1, can_lead)))
                }
            },
        }
    }

    /// The record that grows a topic to `total` partitions. `assignments` are the replicas of the added ones.
    ///
    /// # Errors
    /// The reason why the request is refused.
    pub fn grow(
        &self,
        name: &str,
        total: i32,
        assignments: Option<&[Vec<i32>]>,
    ) -> Result<MetadataRecord, TopicError> {
        let topic = self.image.topic(name).ok_or_else(|| unknown_topic(name))?;
        if self.image.restore(topic.id).is_some() {
            let message = format!(
                "The topic {name} is being restored: add partitions when `dlog remote status` no longer shows it."
            );
            return Err(TopicError::new(
                ResponseError::ReassignmentInProgress,
                message,
            ));
        }
        check_not_mirrored(self.image, topic.id)?;
        self.add_partitions(topic, total, assignments)
    }

    /// As [`Planner::grow`], also for a topic of a mirror.
    pub(super) fn add_partitions(
        &self,
        topic: &TopicImage,
        total: i32,
        assignments: Option<&[Vec<i32>]>,
    ) -> Result<MetadataRecord, TopicError> {
        let name = &topic.name;
        let have = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        if total <= have {
            let message = if total == have {
                format!("Topic already has {have} partition(s).")
            } else {
                format!(
                    "The topic {name} currently has {have} partition(s); {total} would not be an increase."
                )
            };
            return Err(TopicError::new(ResponseError::InvalidPartitions, message));
        }
        self.check_partition_count(i64::from(total))?;
        let added = (total - have) as usize;
        let partitions = match assignments {
            None => self.place_added(topic, have, total - have)?,
            Some(assignments) if assignments.len() == added => assignments
                .iter()
                .map(|replicas| self.assigned(replicas))
                .collect::<Result<_, _>>()?,
            Some(assignments) => {
                return Err(TopicError::new(
                    ResponseError::InvalidReplicaAssignment,
                    format!(
                        "Attempted to add {added} additional partition(s), but only {} assignment(s) were specified.",
                        assignments.len()
                    ),
                ));
            }
        };
        self.check_capacity(name, &partitions)?;
        Ok(MetadataRecord::PartitionsAdded {
            topic_id: topic.id,
            first: have,
            partitions,
        })
    }

    /// Places new partitions of an existing topic, with the replication factor of its first partition. As in Kafka, brokers that
    /// are down get the replicas for which too few brokers serve. Those replicas start outside the ISR.
    fn place_added(
        &self,
        topic: &TopicImage,
        first: i32,
        count: i32,
    ) -> Result<Vec<PartitionState>, TopicError> {
        let factor = topic.partition(0).map_or(1, target_replica_count);
        let (serving, down) = (self.placeable().len(), self.unavailable());
        if factor <= serving {
            return Ok(self.placed(topic.id, first, count, factor));
        }
        // A topic with the default factor gets further replicas when the cluster grows.
        if topic.has_given_replicas && factor > serving + down.len() {
            return Err(too_few_brokers(factor, serving + down.len()));
        }
        let complete = |(number, placed): (usize, PartitionState)| {
            let spread = replicas_at(&down, number, down.len());
            self.assigned(&self.choose_replicas(&placed.replicas, &spread, factor, &|_| 0))
        };
        let placed = self.placed(topic.id, first, count, serving);
        placed.into_iter().enumerate().map(complete).collect()
    }

    /// The record that deletes a topic.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC_ID`.
    pub(crate) fn delete(&self, id: Uuid) -> Result<MetadataRecord, TopicError> {
        match self.image.topic_by_id(id) {
            Some(topic) => {
                deletion::check_enabled(&self.settings.given)?;
                deletion::check_unprotected(topic)?;
                Ok(MetadataRecord::TopicDeleted { topic_id: id })
            }
            None => Err(TopicError::new(
                ResponseError::UnknownTopicId,
                "This server does not host this topic ID.",
            )),
        }
    }

    /// The records that set (`Some`) and remove (`None`) settings. `asked` is the node that received the client's
    /// request.
    ///
    /// # Errors
    /// The reason why the request is refused.
    pub fn configure(
        &self,
        asked: i32,
        resource: &ConfigResource,
        changes: &[(String, Option<String>)],
    ) -> Result<Vec<MetadataRecord>, TopicError> {
        let check = match resource {
            ConfigResource::Topic(name) => return self.configure_topic(name, changes),
            ConfigResource::Broker(Some(node)) if *node != asked => {
                return Err(TopicError::new(
                    ResponseError::InvalidRequest,
                    format!("Unexpected broker id, expected {asked}, but received {node}"),
                ));
            }
            ConfigResource::Broker(_) => {
                check_scope(resource, changes)?;
                readers::check_broker_settings(self.image, changes)?;
                configs::check_broker_config
            }
            ConfigResource::Group(id) => return self.configure_group(id, changes),
            ConfigResource::ClientMetrics(_) => configs::check_client_metrics_config,
        };
        self.configure_with(check, resource, changes)
    }

    /// As [`Planner::configure`], with the function that checks each setting.
    fn configure_with(
        &self,
        check: fn(&str, Option<&str>) -> Result<&'static configs::ConfigDef, ConfigError>,
        resource: &ConfigResource,
        changes: &[(String, Option<String>)],
    ) -> Result<Vec<MetadataRecord>, TopicError> {
        let set = self.image.configs(resource);
        let mut records = Vec::with_capacity(changes.len());
        for (name, value) in changes {
            match check(name, value.as_deref()) {
                // An unknown setting can be removed: tools may remove settings of an older server.
                Err(
                    ConfigError::UnknownBrokerConfig(_)
                    | ConfigError::UnknownGroupConfig(_)
                    | ConfigError::UnknownClientMetricsConfig(_),
                ) if value.is_none() => continue,
                // Kafka's answer for brokers differs from that for topics.
                Err(error @ ConfigError::Invalid(_))
                    if matches!(resource, ConfigResource::Broker(_)) =>
                {
                    return Err(TopicError::new(
                        ResponseError::InvalidRequest,
                        error.to_string(),
                    ));
                }
                checked => checked?,
            };
            // Tools may set the values of a file again and again.
            if set.and_then(|set| set.get(name)) == value.as_ref() {
                continue;
            }
            records.push(MetadataRecord::ConfigChanged {
                resource: resource.clone(),
                name: name.clone(),
                value: value.clone(),
            });
        }
        self.check_together(resource, changes)?;
        Ok(records)
    }

    /// Checks the settings of a resource as they would be after the changes.
    fn check_together(
        &self,
        resource: &ConfigResource,
        changes: &[(String, Option<String>)],
    ) -> Result<(), TopicError> {
        if let ConfigResource::Broker(_) = resource {
            return self.check_group_defaults(changes);
        }
        let after = changed(self.image.configs(resource), changes);
        match resource {
            ConfigResource::Group(id) => {
                GroupSettings::new(self.image, id, self.node_id, &self.settings.given)
                    .check(&after)?;
            }
            _ => configs::client_metrics::check(&after)?,
        }
        Ok(())
    }

    /// Checks broker settings that are defaults of groups: they have the bounds that a group's own setting has.
    fn check_group_defaults(&self, changes: &[(String, Option<String>)]) -> Result<(), TopicError> {
        let of_groups = changes.iter().filter_map(|(name, value)| {
            let mut defs = GROUP_CONFIGS.iter();
            let def = defs.find(|def| def.synonym == Some(name))?;
            Some((def.name.to_owned(), value.clone()?))
        });
        let mut group_settings = BTreeMap::new();
        group_settings.extend(of_groups);
        let any_group = GroupSettings::new(self.image, "", self.node_id, &self.settings.given);
        any_group
            .check(&group_settings)
            .map_err(|error| TopicError::new(ResponseError::InvalidRequest, error.to_string()))
    }
}

/// Returns the settings of a resource after these changes.
fn changed(before: Option<&Configs>, changes: &[(String, Option<String>)]) -> Configs {
    let mut after = before.cloned().unwrap_or_default();
    for (name, value) in changes {
        match value {
            Some(value) => after.insert(name.clone(), value.clone()),
            None => after.remove(name),
        };
    }
    after
}

/// The replicas of the partition with a number, the leader first.
pub(super) fn replicas_at(brokers: &[i32], number: usize, replicas: usize) -> Vec<i32> {
    let count = brokers.len();
    if count == 0 {
        return Vec::new();
    }
    let shift = number / count;
    let follower = |at: usize| brokers[(number + 1 + (shift + at) % (count - 1).max(1)) % count];
    let followers = (0..count - 1).map(follower);
    [brokers[number % count]]
        .into_iter()
        .chain(followers)
        .take(replicas)
        .collect()
}

fn too_few_brokers(factor: usize, brokers: usize) -> TopicError {
    TopicError::new(
        ResponseError::InvalidReplicationFactor,
        format!(
            "Unable to replicate the partition {factor} time(s): The target replication factor of {factor} cannot be reached because only {brokers} broker(s) are registered."
        ),
    )
}

fn unknown_topic(name: &str) -> TopicError {
    TopicError::new(
        ResponseError::UnknownTopicOrPartition,
        format!("The topic '{name}' does not exist."),
    )
}

/// Refuses a value for one broker if only the controller reads the setting. Its effect would change with each new controller.
fn check_scope(
    resource: &ConfigResource,
    changes: &[(String, Option<String>)],
) -> Result<(), TopicError> {
    const CLUSTER_ONLY: [&str; 2] = ["dlog.commit", "dlog.controller.voters"];
    let mut set = changes.iter().filter(|(_, value)| value.is_some());
    match set.find(|(name, _)| CLUSTER_ONLY.contains(&name.as_str())) {
        Some((name, _)) if matches!(resource, ConfigResource::Broker(Some(_))) => {
            let message = format!("{name} applies to the whole cluster: set it for all brokers");
            Err(TopicError::new(ResponseError::InvalidRequest, message))
        }
        _ => Ok(()),
    }
}
