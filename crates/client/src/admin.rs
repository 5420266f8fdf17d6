//! Administration of topics, settings, leaders and brokers.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteRecordsRequest, DeleteTopicsRequest, DescribeConfigsRequest, DescribeConfigsResponse,
    DescribeLogDirsRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, ListPartitionReassignmentsRequest, TopicName,
    UnregisterBrokerRequest,
};
use kafka_protocol::protocol::StrBytes;

use crate::cluster::{BrokerInfo, Client, RETRY_DELAY, TopicInfo, metadata_of};
use crate::connection::{Connection, text};
use crate::error::{ClientError, Result};

/// Kafka's numbers for the kinds of resources that have settings.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Brokers reject a deletion before this offset as out of range, after all their other checks. Only -1 stands for the end.
const INVALID_OFFSET: i64 = -2;

/// Kafka's number for the source of a value that was set for a group.
const GROUP_SOURCE: i8 = 8;

/// A resource that has settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigResource<'a> {
    /// A topic.
    Topic(&'a str),
    /// One broker, by its node id.
    Broker(i32),
    /// All brokers: the values for brokers that have no value of their own.
    Brokers,
}

impl ConfigResource<'_> {
    fn kind(self) -> i8 {
        match self {
            Self::Topic(_) => TOPIC,
            Self::Broker(_) | Self::Brokers => BROKER,
        }
    }

    fn name(self) -> StrBytes {
        match self {
            Self::Topic(name) => text(name),
            Self::Broker(id) => text(&id.to_string()),
            Self::Brokers => StrBytes::new(),
        }
    }

    /// Whether a value from this source, given by Kafka's number, was set for this resource. Values that a topic inherits from
    /// brokers do not count.
    fn is_set(self, source: i8) -> bool {
        match self {
            Self::Topic(_) => source == 1,
            Self::Broker(_) | Self::Brokers => (2..=4).contains(&source),
        }
    }
}

impl Display for ConfigResource<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "{name}"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::Brokers => write!(f, "all brokers"),
        }
    }
}

/// The size of a replica on its broker's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSize {
    /// Node id of the broker.
    pub broker: i32,
    /// Topic.
    pub topic: String,
    /// Partition.
    pub partition: i32,
    /// Bytes of its segments.
    pub bytes: i64,
}

/// One setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Name.
    pub name: String,
    /// Value; `None` when it is secret or unset.
    pub value: Option<String>,
    /// Whether it differs from the default.
    pub is_set: bool,
}

impl Client {
    fn admin_timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout().as_millis()).unwrap_or(i32::MAX)
    }

    /// Creates a topic. With -1, the broker chooses the number of partitions or replicas.
    ///
    /// # Errors
    /// [`ClientError::Refused`], for example when it exists.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(String, String)],
    ) -> Result<()> {
        let configs = configs.iter().map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(TopicName(text(name)))
            .with_num_partitions(partitions)
            .with_replication_factor(replicas)
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(self.admin_timeout_ms());
        let answer = self.call_controller(&request, 7).await?;
        for topic in &answer.topics {
            ClientError::check(
                topic.error_code,
                || format!("create topic {name}"),
                topic.error_message.as_deref(),
            )?;
        }
        Ok(())
    }

    /// Deletes a topic with all its records.
    ///
    /// # Errors
    /// [`ClientError::Refused`], for example when it does not exist.
    pub async fn delete_topic(&self, name: &str) -> Result<()> {
        let topic = DeleteTopicState::default().with_name(Some(TopicName(text(name))));
        self.delete(name, topic).await
    }

    /// As [`Client::delete_topic`], but never deletes a newer topic of the same name.
    ///
    /// # Errors
    /// As [`Client::delete_topic`].
    pub async fn delete_topic_by_id(&self, name: &str, id: uuid::Uuid) -> Result<()> {
        let topic = DeleteTopicState::default()
            .with_name(None)
            .with_topic_id(id);
        self.delete(name, topic).await
    }

    async fn delete(&self, name: &str, topic: DeleteTopicState) -> Result<()> {
        // Versions up to 5 have names, later ones topics.
        let request = DeleteTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(self.admin_timeout_ms());
        let answer = self.call_controller(&request, 6).await?;
        for topic in &answer.responses {
            ClientError::check(
                topic.error_code,
                || format!("delete topic {name}"),
                topic.error_message.as_deref(),
            )?;
        }
        Ok(())
    }

    /// Waits until the metadata of every broker that answers have a created topic (`is_there`) or no longer have a deleted one,
    /// at most for `patience`. Each broker applies the change on its own.
    pub async fn await_propagation(&self, topic: &TopicInfo, is_there: bool, patience: Duration) {
        let Ok(cluster) = self.cluster().await else {
            return;
        };
        let knows = async |broker: i32| {
            let request = metadata_of(&topic.name, false);
            loop {
                let Ok(connection) = self.broker(broker).await else {
                    return;
                };
                let Ok(answer) = connection.call(&request, 12).await else {
                    return;
                };
                let mut found = answer.topics.iter();
                if found.any(|found| found.topic_id == topic.id) == is_there {
                    return;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        let all = join_all(cluster.brokers.iter().map(|broker| knows(broker.id)));
        // Ignore a time-out: a broker that has not applied the change by then is cut off from the cluster.
        let _ = tokio::time::timeout(patience, all).await;
    }

    /// Grows a topic to `total` partitions.
    ///
    /// # Errors
    /// [`ClientError::Refused`].
    pub async fn add_partitions(&self, name: &str, total: i32) -> Result<()> {
        let topic = CreatePartitionsTopic::default()
            .with_name(TopicName(text(name)))
            .with_count(total)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(self.admin_timeout_ms());
        let answer = self.call_controller(&request, 3).await?;
        for topic in &answer.results {
            let what = || format!("add partitions to {name}");
            ClientError::check(topic.error_code, what, topic.error_message.as_deref())?;
        }
        Ok(())
    }

    /// The settings of a topic or of brokers, by name.
    ///
    /// # Errors
    /// [`ClientError::Refused`].
    pub async fn settings(&self, of: ConfigResource<'_>) -> Result<Vec<Setting>> {
        let request = describe_request(of.kind(), of.name());
        // Only the broker itself knows the settings in its configuration file.
        let answer = match of {
            ConfigResource::Broker(id) => self.known_broker(id).await?.call(&request, 4).await?,
            _ => self.call(&request, 4).await?,
        };
        read_settings(answer, &of, |source| of.is_set(source))
    }

    /// The settings of a group, by name. The group need not exist.
    ///
    /// # Errors
    /// [`ClientError::Refused`].
    pub async fn group_settings(&self, group: &str) -> Result<Vec<Setting>> {
        let answer = self.call(&describe_request(GROUP, text(group)), 4).await?;
        let of = format!("group {group}");
        read_settings(answer, &of, |source| source == GROUP_SOURCE)
    }

    /// Sets (`Some`) and resets (`None`) settings of a topic or of brokers.
    ///
    /// # Errors
    /// [`ClientError::Refused`].
    pub async fn change_settings(
        &self,
        of: ConfigResource<'_>,
        changes: &[(String, Option<String>)],
    ) -> Result<()> {
        let request = alter_request(of.kind(), of.name(), changes);
        let answer = match of {
            ConfigResource::Broker(id) => self.known_broker(id).await?.call(&request, 1).await?,
            _ => self.call_controller(&request, 1).await?,
        };
        check_altered(&answer, &of)
    }

    /// Sets (`Some`) and resets (`None`) settings of a group. The group need not exist.
    ///
    /// # Errors
    /// [`ClientError::Refused`].
    pub async fn change_group_settings(
        &self,
        group: &str,
        changes: &[(String, Option<String>)],
    ) -> Result<()> {
        let request = alter_request(GROUP, text(group), changes);
        let answer = self.call_controller(&request, 1).await?;
        check_altered(&answer, &format!("group {group}"))
    }

    /// A connection to a broker, after a refresh of the addresses.
    async fn known_broker(&self, id: i32) -> Result<Arc<Connection>> {
        self.cluster().await?;
        self.broker(id).await
    }

    /// Deletes the records of each partition before the given offset. Returns the new first offsets.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for the first refused partition.
    pub async fn delete_records(
        &self,
        topic: &str,
        before: &BTreeMap<i32, i64>,
    ) -> Result<BTreeMap<i32, i64>> {
        self.send_delete_records(topic, before, None).await
    }

    /// Fails where [`Client::delete_records`] would, but deletes nothing.
    ///
    /// # Errors
    /// As [`Client::delete_records`].
    pub async fn check_delete_records(&self, topic: &str, partitions: &[i32]) -> Result<()> {
        let before = partitions.iter().map(|it| (*it, INVALID_OFFSET)).collect();
        let expected = Some(ResponseError::OffsetOutOfRange);
        self.send_delete_records(topic, &before, expected).await?;
        Ok(())
    }

    /// The error `expected` does not count as a failure.
    async fn send_delete_records(
        &self,
        topic: &str,
        before: &BTreeMap<i32, i64>,
        expected: Option<ResponseError>,
    ) -> Result<BTreeMap<i32, i64>> {
        let mut by_leader: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for (&partition, &offset) in before {
            let asked = DeleteRecordsPartition::default()
                .with_partition_index(partition)
                .with_offset(offset);
            by_leader
                .entry(self.leader_address(topic, partition).await?)
                .or_default()
                .push(asked);
        }
        let mut first = BTreeMap::new();
        for (leader, asked) in by_leader {
            let asked = DeleteRecordsTopic::default()
                .with_name(TopicName(text(topic)))
                .with_partitions(asked);
            let request = DeleteRecordsRequest::default()
                .with_topics(vec![asked])
                .with_timeout_ms(self.admin_timeout_ms());
            let leader = self.open(&leader).await?;
            let answer = leader.call(&request, 2).await?;
            for slot in answer.topics.iter().flat_map(|topic| &topic.partitions) {
                let cause = match ResponseError::try_from_code(slot.error_code) {
                    Some(error) if Some(error) == expected => continue,
                    Some(ResponseError::PolicyViolation) => {
                        Some(why_records_are_kept(&leader, topic).await)
                    }
                    Some(ResponseError::InvalidTopicException) => {
                        Some("the topic is internal".to_owned())
                    }
                    _ => None,
                };
                let what = || format!("delete records of {topic}-{}", slot.partition_index);
                ClientError::check(slot.error_code, what, cause.as_deref())?;
                first.insert(slot.partition_index, slot.low_watermark);
            }
        }
        Ok(first)
    }

    /// Elects the preferred replicas as leaders. With `unclean`, it elects the most complete running replica of leaderless partitions,
    /// even if that replica lacks records. `None` stands for all partitions. Returns the number of partitions with a new leader.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for the first refused partition.
    pub async fn elect_leaders(
        &self,
        partitions: Option<&BTreeMap<String, Vec<i32>>>,
        unclean: bool,
    ) -> Result<usize> {
        let named = partitions.map(|partitions| {
            let topics = partitions.iter().map(|(topic, partitions)| {
                TopicPartitions::default()
                    .with_topic(TopicName(text(topic)))
                    .with_partitions(partitions.clone())
            });
            topics.collect()
        });
        let request = ElectLeadersRequest::default()
            .with_election_type(i8::from(unclean))
            .with_topic_partitions(named)
            .with_timeout_ms(self.admin_timeout_ms());
        let answer = self.call_controller(&request, 2).await?;
        let is_late = answer.error_code == ResponseError::RequestTimedOut.code();
        let hint = "check with dlog cluster status that a majority of the voters is running";
        let hint = is_late.then_some(hint);
        ClientError::check(answer.error_code, || "elect leaders".to_owned(), hint)?;
        let mut elected = 0;
        for topic in &answer.replica_election_results {
            for partition in &topic.partition_result {
                if partition.error_code == ResponseError::ElectionNotNeeded.code() {
                    continue;
                }
                let what = || {
                    format!(
                        "elect a leader of {}-{}",
                        topic.topic.0, partition.partition_id
                    )
                };
                ClientError::check(
                    partition.error_code,
                    what,
                    partition.error_message.as_deref(),
                )?;
                elected += 1;
            }
        }
        Ok(elected)
    }

    /// Changes the number of replicas of each partition of a topic, and keeps as many existing replicas as possible. New replicas
    /// are copied after this returns; the metadata show when they are in sync.
    ///
    /// # Errors
    /// [`ClientError::Usage`] when there are fewer brokers, and [`ClientError::Refused`].
    pub async fn set_replicas(&self, topic: &str, count: usize) -> Result<()> {
        let info = self.refresh(topic, false).await?;
        let brokers = self.cluster().await?.brokers;
        if brokers.len() < count {
            let message = format!(
                "{topic} cannot have {count} replicas: the cluster has {} brokers",
                brokers.len()
            );
            return Err(ClientError::Usage(message));
        }
        let wanted = spread(&info, &brokers, count).into_iter();
        self.reassign(
            topic,
            wanted.map(|(index, to)| (index, Some(to))).collect(),
            true,
        )
        .await
    }

    /// Moves partitions to other brokers, the first of which is the preferred leader. `None` cancels a move. New replicas are
    /// copied after this returns.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for the first refused partition, also if it would get another number of replicas. That check needs
    /// Kafka 4.1 (KIP-860).
    pub async fn move_replicas(
        &self,
        topic: &str,
        wanted: Vec<(i32, Option<Vec<i32>>)>,
    ) -> Result<()> {
        self.reassign(topic, wanted, false).await
    }

    async fn reassign(
        &self,
        topic: &str,
        wanted: Vec<(i32, Option<Vec<i32>>)>,
        may_change_count: bool,
    ) -> Result<()> {
        let partitions = wanted.into_iter().map(|(index, replicas)| {
            ReassignablePartition::default()
                .with_partition_index(index)
                .with_replicas(replicas.map(|it| it.into_iter().map(BrokerId).collect()))
        });
        let asked = ReassignableTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(partitions.collect());
        let request = AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(self.admin_timeout_ms())
            .with_allow_replication_factor_change(may_change_count)
            .with_topics(vec![asked]);
        let answer = self.call_controller(&request, 1).await?;
        let what = || format!("replicas of {topic}");
        ClientError::check(answer.error_code, what, answer.error_message.as_deref())?;
        for partition in answer.responses.iter().flat_map(|topic| &topic.partitions) {
            let what = || format!("replicas of {topic}-{}", partition.partition_index);
            ClientError::check(
                partition.error_code,
                what,
                partition.error_message.as_deref(),
            )?;
        }
        Ok(())
    }

    /// The largest number of replicas of a partition, by topic. Replicas that are being moved away do not count.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn replication_factors(&self) -> Result<BTreeMap<String, usize>> {
        let request = ListPartitionReassignmentsRequest::default()
            .with_timeout_ms(self.admin_timeout_ms())
            .with_topics(None);
        // A move that the metadata show may end, or have begun, between two of these requests.
        let before = self.call_controller(&request, 0).await?;
        let topics = self.topics().await?;
        let after = self.call_controller(&request, 0).await?;
        let mut replicas = BTreeMap::<String, BTreeMap<i32, usize>>::new();
        for topic in topics {
            let partitions = topic.partitions.iter();
            let mut counts = BTreeMap::new();
            counts.extend(partitions.map(|it| (it.index, it.replicas.len())));
            replicas.insert(topic.name, counts);
        }
        for moves in [before, after] {
            let what = || "partition reassignments".to_owned();
            ClientError::check(moves.error_code, what, moves.error_message.as_deref())?;
            for topic in &moves.topics {
                let counts = replicas.entry(topic.name.to_string()).or_default();
                for moving in &topic.partitions {
                    let (all, removing) = (moving.replicas.len(), moving.removing_replicas.len());
                    counts.insert(moving.partition_index, all.saturating_sub(removing));
                }
            }
        }
        let largest = |counts: BTreeMap<i32, usize>| counts.into_values().max().unwrap_or(0);
        let mut factors = BTreeMap::new();
        for (name, counts) in replicas {
            factors.insert(name, largest(counts));
        }
        Ok(factors)
    }

    /// Removes a broker that will not come back.
    ///
    /// # Errors
    /// [`ClientError::Refused`], for example if the broker has the only replica of a partition.
    pub async fn unregister(&self, broker: i32) -> Result<()> {
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(broker));
        let answer = self.call_controller(&request, 0).await?;
        let what = || format!("forget node {broker}");
        ClientError::check(answer.error_code, what, answer.error_message.as_deref())
    }

    /// The sizes of all replicas on all brokers.
    ///
    /// # Errors
    /// [`ClientError`]. The result has no replicas on brokers that the cluster considers dead.
    pub async fn sizes(&self) -> Result<Vec<ReplicaSize>> {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let ask = async |broker, connection: Arc<Connection>| {
            let answer = connection.call(&request, 4).await?;
            let mut sizes = Vec::new();
            for folder in answer.results {
                let what = || format!("log directory of broker {broker}");
                ClientError::check(folder.error_code, what, None)?;
                for topic in folder.topics {
                    sizes.extend(topic.partitions.iter().map(|replica| ReplicaSize {
                        broker,
                        topic: topic.name.to_string(),
                        partition: replica.partition_index,
                        bytes: replica.partition_size,
                    }));
                }
            }
            Ok(sizes)
        };
        Ok(self.each_broker(ask).await?.concat())
    }
}

/// The cause of a `POLICY_VIOLATION` from DeleteRecords, whose response has no message. The settings come from the leader that
/// sent it, because other brokers may have older ones.
async fn why_records_are_kept(leader: &Connection, topic: &str) -> String {
    let answer = leader.call(&describe_request(TOPIC, text(topic)), 4).await;
    let settings = match answer.and_then(|it| read_settings(it, &topic, |_| false)) {
        Ok(settings) => settings,
        Err(error) => return format!("a policy forbids this, and the cause is unknown ({error})"),
    };
    let value = |name: &str| {
        let setting = settings.iter().find(|it| it.name == name);
        setting.and_then(|it| it.value.as_deref()).unwrap_or("")
    };
    if value("dlog.deletion.protection").eq_ignore_ascii_case("true") {
        format!(
            "the topic is protected from deletion. To remove the protection: dlog topic alter {topic} --reset dlog.deletion.protection"
        )
    } else if value("cleanup.policy").contains("delete") {
        "the topic belongs to a mirror: delete the records at its source".to_owned()
    } else {
        "the cleanup.policy of the topic does not include delete, so records can be deleted only by key".to_owned()
    }
}

fn describe_request(kind: i8, name: StrBytes) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(name)
        .with_configuration_keys(None);
    DescribeConfigsRequest::default().with_resources(vec![resource])
}

/// The settings in an answer, by name. `is_set` gets the source of each value.
fn read_settings(
    answer: DescribeConfigsResponse,
    of: &dyn Display,
    is_set: impl Fn(i8) -> bool,
) -> Result<Vec<Setting>> {
    let mut settings = Vec::new();
    for result in answer.results {
        let what = || format!("settings of {of}");
        ClientError::check(result.error_code, what, result.error_message.as_deref())?;
        settings.extend(result.configs.into_iter().map(|config| Setting {
            name: config.name.to_string(),
            value: config.value.map(|value| value.to_string()),
            is_set: is_set(config.config_source),
        }));
    }
    settings.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(settings)
}

fn alter_request(
    kind: i8,
    name: StrBytes,
    changes: &[(String, Option<String>)],
) -> IncrementalAlterConfigsRequest {
    let configs = changes.iter().map(|(name, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(if value.is_some() { SET } else { DELETE })
            .with_value(value.as_deref().map(text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(name)
        .with_configs(configs.collect());
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

fn check_altered(answer: &IncrementalAlterConfigsResponse, of: &dyn Display) -> Result<()> {
    answer.responses.iter().try_for_each(|result| {
        let what = || format!("settings of {of}");
        ClientError::check(result.error_code, what, result.error_message.as_deref())
    })
}

/// Chooses `count` replicas for each partition: first the existing ones, then brokers in other racks, and among those the brokers
/// with the fewest replicas of the topic.
fn spread(topic: &TopicInfo, brokers: &[BrokerInfo], count: usize) -> Vec<(i32, Vec<i32>)> {
    let mut load: BTreeMap<i32, usize> = BTreeMap::new();
    load.extend(brokers.iter().map(|broker| (broker.id, 0)));
    let is_there = |node: &i32| brokers.iter().any(|broker| broker.id == *node);
    let mut spread = Vec::new();
    for partition in &topic.partitions {
        // Keep in-sync replicas first. Otherwise a smaller number of replicas could keep only those that lack records.
        let mut replicas = partition.replicas.clone();
        replicas.sort_by_key(|node| (!partition.in_sync.contains(node), !is_there(node)));
        replicas.truncate(count);
        // Restore the old order, because the first replica is the preferred leader.
        replicas.sort_by_key(|node| partition.replicas.iter().position(|old| old == node));
        for node in &replicas {
            *load.entry(*node).or_default() += 1;
        }
        spread.push((partition.index, replicas));
    }
    for (_, replicas) in &mut spread {
        while replicas.len() < count {
            let racks: Vec<_> = brokers
                .iter()
                .filter(|broker| replicas.contains(&broker.id))
                .map(|broker| &broker.rack)
                .collect();
            let free = brokers
                .iter()
                .filter(|broker| !replicas.contains(&broker.id));
            let best = free.min_by_key(|broker| {
                let shares_rack = broker.rack.is_some() && racks.contains(&&broker.rack);
                (shares_rack, load.get(&broker.id).copied())
            });
            let Some(best) = best.map(|broker| broker.id) else {
                break;
            };
            *load.entry(best).or_default() += 1;
            replicas.push(best);
        }
    }
    spread
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::PartitionInfo;

    #[test]
    fn replicas_are_spread_over_racks_and_brokers() {
        let partition = |index, replicas: &[i32]| PartitionInfo {
            index,
            leader: replicas[0],
            leader_epoch: 0,
            replicas: replicas.to_vec(),
            in_sync: replicas[replicas.len() - 1..].to_vec(),
        };
        let topic = |partitions| TopicInfo {
            name: "t".to_owned(),
            id: uuid::Uuid::nil(),
            internal: false,
            partitions,
        };
        let brokers = [(1, "a"), (2, "a"), (3, "b"), (4, "b")].map(|(id, rack)| BrokerInfo {
            id,
            address: String::new(),
            rack: Some(rack.to_owned()),
        });
        let single = topic(vec![
            partition(0, &[1]),
            partition(1, &[1]),
            partition(2, &[4]),
        ]);
        let grown = [(0, vec![1, 3]), (1, vec![1, 3]), (2, vec![4, 2])];
        assert_eq!(spread(&single, &brokers, 2), grown);
        // The in-sync replica stays, and so does the preferred leader.
        let many = topic(vec![partition(0, &[1, 2, 3])]);
        assert_eq!(spread(&many, &brokers, 1), [(0, vec![3])]);
        assert_eq!(spread(&many, &brokers, 2), [(0, vec![1, 3])]);
        assert_eq!(spread(&many, &brokers, 4), [(0, vec![1, 2, 3, 4])]);
    }
}
