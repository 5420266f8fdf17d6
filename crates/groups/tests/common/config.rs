//! Settings for tests and benchmarks: Kafka's defaults, as fixed values.

use dlog_groups::{
    Assignor, ConsumerConfig, ConsumerLimits, ConsumerSettings, GroupConfig, GroupLimits,
    MigrationPolicy, ShareConfig, ShareSettings, StreamsConfig, StreamsSettings,
};

pub const CONSUMER: ConsumerSettings = ConsumerSettings {
    session_timeout_ms: 45_000,
    heartbeat_interval_ms: 5_000,
    assignment_interval_ms: 100,
};

pub const SHARE: ShareSettings = ShareSettings {
    session_timeout_ms: 45_000,
    heartbeat_interval_ms: 5_000,
    assignment_interval_ms: 1_000,
};

pub const STREAMS: StreamsSettings = StreamsSettings {
    session_timeout_ms: 45_000,
    heartbeat_interval_ms: 5_000,
    assignment_interval_ms: 1_000,
    initial_rebalance_delay_ms: 3_000,
    standby_replicas: 0,
};

pub fn kafkas() -> GroupConfig {
    GroupConfig {
        min_session_timeout_ms: 6_000,
        max_session_timeout_ms: 1_800_000,
        initial_rebalance_delay_ms: 3_000,
        max_group_size: usize::MAX,
        heartbeat_max_wait_ms: 3_000,
        offsets_retention_ms: 7 * 24 * 3_600 * 1_000,
        offsets_retention_check_interval_ms: 600_000,
        offset_metadata_max_bytes: 4_096,
        consumer: ConsumerConfig {
            max_size: usize::MAX,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration: MigrationPolicy::Bidirectional,
            defaults: CONSUMER,
            regex_refresh_interval_ms: 600_000,
            limits: ConsumerLimits::default(),
        },
        share: ShareConfig {
            max_size: 200,
            defaults: SHARE,
        },
        streams: StreamsConfig {
            max_size: usize::MAX,
            defaults: STREAMS,
        },
        limits: GroupLimits::default(),
    }
}
