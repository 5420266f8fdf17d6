//! Groups (classic ones, KIP-848, KIP-932), and the internal topics that store them.
//!
//! [`crate::configs::group`] has the settings of single groups, with their defaults. Their bounds are here.

use super::setting;
use crate::configs::Check::{AtLeast, ListOf, OneOf};
use crate::configs::Section::Groups;
use crate::configs::Update::ReadOnly;
use crate::configs::typed::settings;
use crate::configs::{ConfigDef, ConfigKind};

settings! {
    /// Settings of the coordinators of groups.
    pub struct CoordinatorValues = setting, Groups;

    /// Maximum time that a classic group's heartbeat response is held back so that it can announce a rebalance
    /// immediately, in ms. It is capped at a sixth of the session timeout. Any other request from the member ends the
    /// wait, and clients that block on heartbeats never wait. With 0, the broker responds immediately, as Kafka does.
    dlog_group_heartbeat_max_wait_ms: i32 = ("dlog.group.heartbeat.max.wait.ms", Some("3000"), AtLeast(0), ReadOnly);

    /// Time that the first rebalance of a new group waits for more members, in ms.
    group_initial_rebalance_delay_ms: i32 = ("group.initial.rebalance.delay.ms", Some("3000"), AtLeast(0), ReadOnly);

    /// Shortest session timeout that a group member may ask for, in ms.
    group_min_session_timeout_ms: i32 = ("group.min.session.timeout.ms", Some("6000"), AtLeast(1), ReadOnly);

    /// Maximum session timeout that a group member may ask for, in ms.
    group_max_session_timeout_ms: i32 = ("group.max.session.timeout.ms", Some("1800000"), AtLeast(1), ReadOnly);

    /// Maximum number of members in a group.
    group_max_size: u32 = ("group.max.size", Some("2147483647"), AtLeast(1), ReadOnly);

    /// Maximum size of the metadata in an offset commit, in bytes.
    offset_metadata_max_bytes: u32 = ("offset.metadata.max.bytes", Some("4096"), AtLeast(0), ReadOnly);

    /// Time that the offsets of a group without members are kept, in minutes.
    offsets_retention_minutes: i64 = ("offsets.retention.minutes", Some("10080"), AtLeast(1), ReadOnly);

    /// Interval between checks for expired offsets, in ms.
    offsets_retention_check_interval_ms: i64 = ("offsets.retention.check.interval.ms", Some("600000"), AtLeast(1), ReadOnly);

    /// Number of partitions of the topic that holds committed offsets.
    offsets_topic_num_partitions: i32 = ("offsets.topic.num.partitions", Some("50"), AtLeast(1), ReadOnly);

    /// Assignors for consumer groups. Members that specify none get the first one.
    group_consumer_assignors: Vec<String> = ("group.consumer.assignors", Some("uniform,range"), ListOf(&["uniform", "range"]), ReadOnly);

    /// Maximum number of members in a consumer group.
    group_consumer_max_size: u32 = ("group.consumer.max.size", Some("2147483647"), AtLeast(1), ReadOnly);

    /// Directions in which a group with members may migrate between the classic and consumer protocols.
    group_consumer_migration_policy: String = ("group.consumer.migration.policy", Some("bidirectional"), OneOf(&["disabled", "bidirectional", "upgrade", "downgrade"]), ReadOnly);

    /// Maximum time between two searches for topics that match a regular expression of a consumer group, in ms.
    group_consumer_regex_refresh_interval_ms: i64 = ("group.consumer.regex.refresh.interval.ms", Some("600000"), AtLeast(10_000), ReadOnly);

    /// Assignors for share groups.
    group_share_assignors: Vec<String> = ("group.share.assignors", Some("simple"), ListOf(&["simple"]), ReadOnly);

    /// Maximum sessions of share consumers that the server keeps.
    group_share_max_share_sessions: u32 = ("group.share.max.share.sessions", Some("2000"), AtLeast(1), ReadOnly);

    /// Maximum number of members in a share group.
    group_share_max_size: u32 = ("group.share.max.size", Some("200"), AtLeast(1), ReadOnly);

    /// Interval at which unchanged state of share groups is written again, in ms, so that the log before it can be
    /// deleted.
    share_coordinator_cold_partition_snapshot_interval_ms: i64 = ("share.coordinator.cold.partition.snapshot.interval.ms", Some("300000"), AtLeast(1), ReadOnly);

    /// Number of updates between snapshots of a share group's state in a partition.
    share_coordinator_snapshot_update_records_per_snapshot: u32 = ("share.coordinator.snapshot.update.records.per.snapshot", Some("500"), AtLeast(0), ReadOnly);

    /// Number of partitions of the topic that holds the state of share groups.
    share_coordinator_state_topic_num_partitions: i32 = ("share.coordinator.state.topic.num.partitions", Some("50"), AtLeast(1), ReadOnly);

    /// Segment size of the topic that holds the state of share groups, in bytes.
    share_coordinator_state_topic_segment_bytes: i32 = ("share.coordinator.state.topic.segment.bytes", Some("104857600"), AtLeast(1), ReadOnly);
}

/// The bounds for the settings of single groups. [`crate::configs::group`] uses them.
pub(super) static BOUNDS: &[ConfigDef] = &[
    bound(
        "group.consumer.max.assignment.interval.ms",
        "15000",
        0,
        "Largest consumer.assignment.interval.ms that a group may set.",
    ),
    bound(
        "group.consumer.max.heartbeat.interval.ms",
        "15000",
        1,
        "Largest consumer.heartbeat.interval.ms that a group may set.",
    ),
    bound(
        "group.consumer.max.session.timeout.ms",
        "60000",
        1,
        "Largest consumer.session.timeout.ms that a group may set.",
    ),
    bound(
        "group.consumer.min.assignment.interval.ms",
        "0",
        0,
        "Smallest consumer.assignment.interval.ms that a group may set.",
    ),
    bound(
        "group.consumer.min.heartbeat.interval.ms",
        "5000",
        1,
        "Smallest consumer.heartbeat.interval.ms that a group may set.",
    ),
    bound(
        "group.consumer.min.session.timeout.ms",
        "45000",
        1,
        "Smallest consumer.session.timeout.ms that a group may set.",
    ),
    bound(
        "group.share.max.assignment.interval.ms",
        "15000",
        0,
        "Largest share.assignment.interval.ms that a group may set.",
    ),
    bound(
        "group.share.max.delivery.count.limit",
        "10",
        2,
        "Largest share.delivery.count.limit that a group may set.",
    ),
    bound(
        "group.share.max.heartbeat.interval.ms",
        "15000",
        1,
        "Largest share.heartbeat.interval.ms that a group may set.",
    ),
    bound(
        "group.share.max.partition.max.record.locks",
        "4000",
        100,
        "Largest share.partition.max.record.locks that a group may set.",
    ),
    bound(
        "group.share.max.record.lock.duration.ms",
        "60000",
        1000,
        "Largest share.record.lock.duration.ms that a group may set.",
    ),
    bound(
        "group.share.max.session.timeout.ms",
        "60000",
        1,
        "Largest share.session.timeout.ms that a group may set.",
    ),
    bound(
        "group.share.min.assignment.interval.ms",
        "0",
        0,
        "Smallest share.assignment.interval.ms that a group may set.",
    ),
    bound(
        "group.share.min.delivery.count.limit",
        "2",
        2,
        "Smallest share.delivery.count.limit that a group may set.",
    ),
    bound(
        "group.share.min.heartbeat.interval.ms",
        "5000",
        1,
        "Smallest share.heartbeat.interval.ms that a group may set.",
    ),
    bound(
        "group.share.min.partition.max.record.locks",
        "100",
        100,
        "Smallest share.partition.max.record.locks that a group may set.",
    ),
    bound(
        "group.share.min.record.lock.duration.ms",
        "15000",
        1000,
        "Smallest share.record.lock.duration.ms that a group may set.",
    ),
    bound(
        "group.share.min.session.timeout.ms",
        "45000",
        1,
        "Smallest share.session.timeout.ms that a group may set.",
    ),
    bound(
        "group.streams.max.assignment.interval.ms",
        "15000",
        0,
        "Largest streams.assignment.interval.ms that a group may set.",
    ),
    bound(
        "group.streams.max.heartbeat.interval.ms",
        "15000",
        1,
        "Largest streams.heartbeat.interval.ms that a group may set.",
    ),
    bound(
        "group.streams.max.session.timeout.ms",
        "60000",
        1,
        "Largest streams.session.timeout.ms that a group may set.",
    ),
    bound(
        "group.streams.max.standby.replicas",
        "2",
        0,
        "Largest streams.num.standby.replicas that a group may set.",
    ),
    bound(
        "group.streams.min.assignment.interval.ms",
        "0",
        0,
        "Smallest streams.assignment.interval.ms that a group may set.",
    ),
    bound(
        "group.streams.min.heartbeat.interval.ms",
        "5000",
        1,
        "Smallest streams.heartbeat.interval.ms that a group may set.",
    ),
    bound(
        "group.streams.min.session.timeout.ms",
        "45000",
        1,
        "Smallest streams.session.timeout.ms that a group may set.",
    ),
];

const fn bound(
    name: &'static str,
    default: &'static str,
    least: i64,
    doc: &'static str,
) -> ConfigDef {
    let kind = (name, ConfigKind::Int);
    setting(Groups, kind, Some(default), AtLeast(least), ReadOnly, doc)
}
