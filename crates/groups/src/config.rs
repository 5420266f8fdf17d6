//! The settings of a coordinator, with the names of Kafka's broker settings, and its fixed limits.
//!
//! Settings have no defaults here: the server takes them from its table of settings (`dlog-metadata`), so that no
//! default is written twice. Only the fixed limits have a `Default`.

use crate::modern::Assignor;

/// Settings of one [`crate::GroupCoordinator`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`: a shorter session is refused.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`: a longer session is refused.
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members after
    /// the first one. 0 completes the first rebalance at once.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`: members of one group.
    pub max_group_size: usize,
    /// `dlog.group.heartbeat.max.wait.ms`: how long the answer to a heartbeat may wait for a rebalance. With 0 the answer
    /// comes at once, as in Kafka, which does not have this setting.
    pub heartbeat_max_wait_ms: i32,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`: from the end of one expiry sweep to the next.
    pub offsets_retention_check_interval_ms: i64,
    /// `offset.metadata.max.bytes`: the free text that a commit may carry.
    pub offset_metadata_max_bytes: usize,
    /// Groups of the new protocol.
    pub consumer: ConsumerConfig,
    /// Share groups.
    pub share: ShareConfig,
    /// Streams groups.
    pub streams: StreamsConfig,
    /// Fixed limits.
    pub limits: GroupLimits,
}

/// Limits and delays of a coordinator that are not settings. Kafka does not have them, unless the comment says otherwise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupLimits {
    /// How long a new member may wait for the answer to its first JoinGroup before it is removed, since it cannot
    /// send heartbeats yet (Kafka's constant, 5 minutes).
    pub new_member_join_timeout_ms: i32,
    /// Members of one group that got a member id with MEMBER_ID_REQUIRED and have not joined with it yet.
    pub max_pending_members: usize,
    /// Bytes of the protocol metadata, or of the assignment, of one member. Kafka limits only the request.
    pub max_member_bytes: usize,
    /// Protocols (assignors) that one member may offer.
    pub max_protocols: usize,
    /// Groups of one coordinator. Beyond it a new group is refused.
    pub max_groups: usize,
}

impl Default for GroupLimits {
    fn default() -> Self {
        Self {
            new_member_join_timeout_ms: 300_000,
            max_pending_members: 10_000,
            max_member_bytes: 1 << 20,
            max_protocols: 100,
            max_groups: 1_000_000,
        }
    }
}

/// Settings of consumer groups of the new protocol (KIP-848).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// `group.consumer.max.size`: members of one group.
    pub max_size: usize,
    /// `group.consumer.assignors`, the first one for groups whose members have no wish.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`.
    pub migration: MigrationPolicy,
    /// The settings of a group that has none of its own.
    pub defaults: ConsumerSettings,
    /// Topics matched by a regular expression are looked for at least this often, in ms:
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_interval_ms: i64,
    /// Fixed limits.
    pub limits: ConsumerLimits,
}

/// Limits and delays of consumer groups that are not settings. Kafka does not have them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerLimits {
    /// While topics are created and deleted, regular expressions are matched again at most this often, in ms.
    pub regex_refresh_min_interval_ms: i64,
    /// Heartbeat interval, in ms, of a member that waits for partitions, or whose group waits for its next assignment,
    /// unless the group's own interval is shorter. With it, rebalances end sooner.
    pub hurried_heartbeat_interval_ms: i32,
    /// Topic names to which one member may be subscribed.
    pub max_subscribed_topics: usize,
    /// Bytes of a regular expression.
    pub max_regex_bytes: usize,
    /// Classic members of one group that got a member id with MEMBER_ID_REQUIRED and have not joined with it yet.
    pub max_pending_members: usize,
}

impl Default for ConsumerLimits {
    fn default() -> Self {
        Self {
            regex_refresh_min_interval_ms: 1_000,
            hurried_heartbeat_interval_ms: 500,
            max_subscribed_topics: 100_000,
            max_regex_bytes: 8_192,
            max_pending_members: 10_000,
        }
    }
}

/// Settings that each consumer group may have of its own (KIP-848, the GROUP resource).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerSettings {
    /// `consumer.session.timeout.ms`: time without a heartbeat after which a member is removed.
    pub session_timeout_ms: i32,
    /// `consumer.heartbeat.interval.ms`: time between two heartbeats of a member.
    pub heartbeat_interval_ms: i32,
    /// `consumer.assignment.interval.ms`: least time between two target assignments (KIP-1263).
    pub assignment_interval_ms: i32,
}

/// Time after which initialising the state of share-partitions is requested again if there is no result. Kafka has a
/// setting for it, `group.share.initialize.retry.interval.ms`, with this default.
pub(crate) const INITIALIZE_RETRY_INTERVAL_MS: i64 = 30_000;

/// Settings of share groups (KIP-932).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareConfig {
    /// `group.share.max.size`: members of one group.
    pub max_size: usize,
    /// The settings of a group that has none of its own.
    pub defaults: ShareSettings,
}

/// Settings that each share group may have of its own (KIP-932, the GROUP resource).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareSettings {
    /// `share.session.timeout.ms`: time without a heartbeat after which a member is removed.
    pub session_timeout_ms: i32,
    /// `share.heartbeat.interval.ms`: time between two heartbeats of a member.
    pub heartbeat_interval_ms: i32,
    /// `share.assignment.interval.ms`: least time between two target assignments of a large group
    /// (KIP-1263).
    pub assignment_interval_ms: i32,
}

/// Settings of streams groups (KIP-1071).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsConfig {
    /// `group.streams.max.size`: members of one group.
    pub max_size: usize,
    /// The settings of a group that has none of its own.
    pub defaults: StreamsSettings,
}

/// Settings that each streams group may have of its own (KIP-1071, the GROUP resource).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamsSettings {
    /// `streams.session.timeout.ms`: time without a heartbeat after which a member is removed.
    pub session_timeout_ms: i32,
    /// `streams.heartbeat.interval.ms`: time between two heartbeats of a member.
    pub heartbeat_interval_ms: i32,
    /// `streams.assignment.interval.ms`: least time between two target assignments.
    pub assignment_interval_ms: i32,
    /// `streams.initial.rebalance.delay.ms`: how long an empty group waits for more members after the first one.
    pub initial_rebalance_delay_ms: i32,
    /// `streams.num.standby.replicas`: copies of the state of each task, on other instances.
    pub standby_replicas: u32,
}

/// Changes between the classic and the new protocol that a group with members may make.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MigrationPolicy {
    /// Both ways.
    Bidirectional,
    /// To the new protocol only.
    Upgrade,
    /// To the classic protocol only.
    Downgrade,
    /// Not at all.
    Disabled,
}

impl MigrationPolicy {
    /// The policy of this name, whatever the case.
    pub fn find(name: &str) -> Option<Self> {
        let names = [
            ("bidirectional", Self::Bidirectional),
            ("upgrade", Self::Upgrade),
            ("downgrade", Self::Downgrade),
            ("disabled", Self::Disabled),
        ];
        let found = names
            .into_iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, policy)| policy)
    }

    pub(crate) fn upgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    pub(crate) fn downgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}
