//! Groups in the server: their part of the common shell ([`crate::coordinator`]).

mod forgotten;
mod topics;

use std::convert::Infallible;
use std::sync::Arc;

use dlog_broker_cluster::plan::NewTopic;
use dlog_broker_node::partitions::Partition;
use dlog_groups::{
    Applied, Assignor, ConsumerConfig, ConsumerLimits, ConsumerSettings, GroupConfig,
    GroupCoordinator, GroupError, GroupLimits, MigrationPolicy, ShareConfig, ShareSettings,
    StreamsConfig, StreamsSettings,
};
use dlog_metadata::configs::broker::StreamsLimitValues;
use dlog_metadata::configs::group::{GroupSettings, StreamsValues};

use crate::coordinator::{self, Coordinators, Kind, Stored};
use crate::state::CoordinatorState;
pub use forgotten::ForgottenTopics;

/// Name of the topic that groups are kept in.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Coordinators of groups.
pub struct GroupKind;

/// The groups of this node.
pub type Groups = Coordinators<GroupKind>;

/// The groups of one partition of the offsets topic.
pub type Shard = coordinator::Shard<GroupKind>;

impl Kind for GroupKind {
    type Machine = GroupCoordinator;
    type Error = GroupError;
    type Extra = topics::LastTopics;

    const TOPIC: &'static str = OFFSETS_TOPIC;
    const UNAVAILABLE: GroupError = GroupError::CoordinatorNotAvailable;
    const NOT_COORDINATOR: GroupError = GroupError::NotCoordinator;

    fn new_topic(state: &CoordinatorState) -> NewTopic {
        let config = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        NewTopic {
            name: OFFSETS_TOPIC.to_owned(),
            partitions: state.settings().groups.offsets_topic_num_partitions,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: vec![
                config("cleanup.policy", "compact"),
                config("compression.type", "producer"),
                config("segment.bytes", "104857600"),
            ],
        }
    }

    fn is_final_refusal(reply: &dlog_groups::Reply) -> bool {
        use GroupError::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
        let dlog_groups::Reply::OffsetCommit(topics) = reply else {
            return false;
        };
        let mut errors = topics
            .iter()
            .flat_map(|it| &it.partitions)
            .filter_map(|it| it.1);
        errors.any(|it| {
            !matches!(
                it,
                CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator
            )
        })
    }

    fn all_of(state: &CoordinatorState) -> &Groups {
        &state.groups
    }

    fn machine(state: &CoordinatorState, _: i32) -> GroupCoordinator {
        GroupCoordinator::new(group_config(state))
    }

    fn apply(groups: &mut GroupCoordinator, partition: &Partition, stored: Stored<'_>) {
        let partition = partition.index;
        let (offset, applied) = match stored {
            Stored::End {
                producer_id,
                committed,
            } => {
                // Only a coordinator that serves already refuses.
                let _ = groups.apply_transaction_end(producer_id, committed);
                return;
            }
            Stored::Record {
                offset,
                key,
                value,
                transaction_of: Some(producer_id),
            } => (
                offset,
                groups.apply_transactional_record(producer_id, key, value),
            ),
            Stored::Record {
                offset, key, value, ..
            } => (offset, groups.apply_record(key, value)),
        };
        match applied {
            Ok(Applied::Yes) => {}
            Ok(Applied::OtherKind(kind)) => {
                tracing::debug!(
                    partition,
                    offset,
                    kind,
                    "a record of another kind of group is ignored"
                );
            }
            Err(error) => {
                tracing::warn!(event = "coordinator_record_skipped", partition, offset, %error, "a record of the offsets topic is skipped");
            }
        }
    }

    fn applied(state: &CoordinatorState, groups: &mut GroupCoordinator) {
        groups.configure_groups(
            |group_id| consumer_settings(state, group_id),
            |group_id| share_settings(state, group_id),
            |group_id| streams_settings(state, group_id),
        );
    }

    /// Removes the offsets of topics that were deleted while no node coordinated these groups, and restores lost states of share groups.
    fn begins(state: &Arc<CoordinatorState>, shard: &Arc<Shard>) {
        let image = state.image();
        shard.step(state, |groups, time, effects| {
            groups.forget_missing_topics(time, |topic| image.topic(topic).is_some(), effects);
        });
        crate::share::recovered::check_states(state, shard);
    }

    fn work(_: &Arc<CoordinatorState>, _: &Arc<Shard>, work: Infallible) {
        match work {}
    }
}

/// The shard that a group belongs to, with the current topics.
///
/// # Errors
/// `NOT_COORDINATOR` when another node coordinates it, `COORDINATOR_NOT_AVAILABLE` when the offsets topic cannot be created.
pub async fn shard_of(
    state: &Arc<CoordinatorState>,
    group_id: &str,
) -> Result<Arc<Shard>, GroupError> {
    let shard = state.groups.shard(state, group_id).await?;
    show_topics(state, &shard);
    Ok(shard)
}

/// The shard that a group belongs to, for answers from memory that must not miss a commit. It is confirmed that no other node
/// coordinates the group by now.
///
/// # Errors
/// As [`shard_of`], and `NOT_COORDINATOR` also when no controller can confirm it.
pub async fn confirmed_shard_of(
    state: &Arc<CoordinatorState>,
    group_id: &str,
) -> Result<Arc<Shard>, GroupError> {
    let shard = shard_of(state, group_id).await?;
    if !state.cluster.catch_up().await {
        // With this error clients look for the coordinator. With the error that it is loading they would only ask this node
        // again.
        return Err(GroupError::NotCoordinator);
    }
    match shard.is_current(&state.image()) {
        true => Ok(shard),
        false => Err(GroupError::NotCoordinator),
    }
}

/// Passes the topics to the shard if they have changed since the last call.
pub fn show_topics(state: &Arc<CoordinatorState>, shard: &Arc<Shard>) {
    let show = |topics| shard.step(state, |groups, _, _| groups.set_topics(topics));
    shard.extra.show_newer(|| state.image(), show);
}

/// Removes the offsets of a deleted topic. Groups that are still loading notice the deletion themselves.
pub(crate) fn forget_topic(state: &Arc<CoordinatorState>, topic: &str) {
    for shard in state.groups.here() {
        shard.step(state, |groups, time, effects| {
            groups.forget_topic(time, topic, effects);
        });
    }
}

/// The settings of one consumer group.
pub fn consumer_settings(state: &CoordinatorState, group_id: &str) -> ConsumerSettings {
    let settings = state.group_settings(group_id);
    ConsumerSettings {
        session_timeout_ms: settings.consumer_session_timeout_ms,
        heartbeat_interval_ms: settings.consumer_heartbeat_interval_ms,
        assignment_interval_ms: settings.consumer_assignment_interval_ms,
    }
}

/// The settings of one share group.
pub fn share_settings(state: &CoordinatorState, group_id: &str) -> ShareSettings {
    let settings = state.group_settings(group_id);
    ShareSettings {
        session_timeout_ms: settings.share_session_timeout_ms,
        heartbeat_interval_ms: settings.share_heartbeat_interval_ms,
        assignment_interval_ms: settings.share_assignment_interval_ms,
    }
}

/// The settings of one streams group.
pub fn streams_settings(state: &CoordinatorState, group_id: &str) -> StreamsSettings {
    let (image, settings) = (state.image(), state.settings());
    let values = StreamsValues::resolve(&GroupSettings::new(
        &image,
        group_id,
        state.node_id(),
        &settings.given,
    ));
    StreamsSettings {
        session_timeout_ms: values.streams_session_timeout_ms,
        heartbeat_interval_ms: values.streams_heartbeat_interval_ms,
        assignment_interval_ms: values.streams_assignment_interval_ms,
        initial_rebalance_delay_ms: values.streams_initial_rebalance_delay_ms,
        standby_replicas: values.streams_num_standby_replicas,
    }
}

/// The server's settings for groups.
fn group_config(state: &CoordinatorState) -> GroupConfig {
    let settings = &state.settings().groups;
    let streams =
        StreamsLimitValues::resolve(&state.image(), state.node_id(), &state.settings().given);
    GroupConfig {
        min_session_timeout_ms: settings.group_min_session_timeout_ms,
        max_session_timeout_ms: settings.group_max_session_timeout_ms,
        initial_rebalance_delay_ms: settings.group_initial_rebalance_delay_ms,
        heartbeat_max_wait_ms: settings.dlog_group_heartbeat_max_wait_ms,
        max_group_size: settings.group_max_size as usize,
        offsets_retention_ms: settings.offsets_retention_minutes.saturating_mul(60_000),
        offsets_retention_check_interval_ms: settings.offsets_retention_check_interval_ms,
        offset_metadata_max_bytes: settings.offset_metadata_max_bytes as usize,
        consumer: consumer_config(state),
        share: ShareConfig {
            max_size: settings.group_share_max_size as usize,
            defaults: share_settings(state, ""),
        },
        streams: StreamsConfig {
            max_size: streams.group_streams_max_size as usize,
            defaults: streams_settings(state, ""),
        },
        limits: GroupLimits::default(),
    }
}

fn consumer_config(state: &CoordinatorState) -> ConsumerConfig {
    let settings = &state.settings().groups;
    let assignors = settings.group_consumer_assignors.iter();
    let assignors: Vec<Assignor> = assignors.filter_map(|name| Assignor::find(name)).collect();
    let policy = MigrationPolicy::find(&settings.group_consumer_migration_policy);
    ConsumerConfig {
        max_size: settings.group_consumer_max_size as usize,
        assignors: match assignors.is_empty() {
            // A group could not assign anything without one.
            true => vec![Assignor::Uniform, Assignor::Range],
            false => assignors,
        },
        // The name was checked when it was set.
        migration: policy.unwrap_or(MigrationPolicy::Bidirectional),
        defaults: consumer_settings(state, ""),
        regex_refresh_interval_ms: settings.group_consumer_regex_refresh_interval_ms,
        limits: ConsumerLimits::default(),
    }
}
