//! Resolves the settings of a topic for the produce path and the log.

use std::collections::BTreeMap;

use dlog_metadata::MetadataImage;
use dlog_metadata::configs::broker::BrokerValues;
use dlog_metadata::configs::broker::DevelopmentValues;
use dlog_metadata::configs::topic::TopicValues;
use dlog_metadata::configs::{ConfigSource, StaticConfigs, resolve_topic};
use dlog_metadata::record::PartitionState;
use dlog_metadata::schemas_topic::{SchemaCheck, SchemaChecks};
use dlog_storage::record::{Compression, TimestampType};
use dlog_storage::{CleanupPolicy, LogConfig};

use crate::settings::{CurrentSettings, flush_policy};
use crate::tiering::Tiering;

/// Whether batches name the offset that they must get: `dlog.append.condition`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendCondition {
    /// The header is not read.
    Off,
    /// A batch may have the header.
    Optional,
    /// Each batch has the header.
    Required,
}

/// The resolved settings of a topic.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicSettings {
    /// Largest batch accepted, in bytes.
    pub max_message_bytes: usize,
    /// Largest size that a batch may decompress to, in bytes.
    pub max_decompressed_bytes: usize,
    /// Codec that batches are stored in; `None` keeps the producer's.
    pub compression: Option<Compression>,
    /// Level for that codec; `None` is the codec's default.
    pub compression_level: Option<i32>,
    /// The source of the timestamps of records.
    pub timestamp_type: TimestampType,
    /// How far a timestamp may lie before the clock, in ms.
    pub timestamp_before_max_ms: i64,
    /// How far a timestamp may lie after the clock, in ms.
    pub timestamp_after_max_ms: i64,
    /// Number of in-sync replicas that `acks=all` asks for.
    pub min_insync_replicas: i32,
    /// Whether the records are copied to object storage, if there is a store.
    pub is_copied: bool,
    /// Whether old records leave the disks.
    pub tiering: Tiering,
    /// Whether batches name the offset that they must get.
    pub condition: AppendCondition,
    /// The checks of keys and values against the schema registry.
    pub schema_checks: SchemaChecks,
    /// Settings of the logs.
    pub log: LogConfig,
}

impl TopicSettings {
    /// The default of `min.insync.replicas` for a partition with this number of replicas. It is 2 from three replicas on: then
    /// no single failure loses a record, and none stops the writes.
    pub fn default_min_insync(replicas: usize) -> usize {
        if replicas >= 3 { 2 } else { 1 }
    }

    /// The number of in-sync replicas that `acks=all` needs in a partition.
    pub fn min_insync(
        own: &BTreeMap<String, String>,
        image: &MetadataImage,
        node_id: i32,
        given: &StaticConfigs,
        partition: &PartitionState,
    ) -> usize {
        Self::min_insync_of(own, image, node_id, given, partition.settled().count())
    }

    /// As [`TopicSettings::min_insync`], for a partition with this number of replicas.
    pub fn min_insync_of(
        own: &BTreeMap<String, String>,
        image: &MetadataImage,
        node_id: i32,
        given: &StaticConfigs,
        replicas: usize,
    ) -> usize {
        let def = &TopicValues::min_insync_replicas;
        let resolved = resolve_topic(def, Some(own), image, node_id, given);
        if resolved.source() == ConfigSource::Default {
            return Self::default_min_insync(replicas);
        }
        let set = resolved.value().and_then(|value| value.parse().ok());
        let set: usize = set.unwrap_or(1);
        if set > replicas && DevelopmentValues::given(given).dlog_replicas_capped {
            return replicas.max(1);
        }
        set
    }

    /// Resolves the settings of a topic. `own` are those that are set on the topic itself.
    pub fn resolve(
        own: &BTreeMap<String, String>,
        image: &MetadataImage,
        node_id: i32,
        server: &CurrentSettings,
    ) -> Self {
        let topic = TopicValues::resolve(Some(own), image, node_id, &server.given);
        let tiering = Tiering::of(&topic);
        let compression = match topic.compression_type.as_str() {
            "uncompressed" => Some(Compression::None),
            other => other.parse().ok(),
        };
        Self {
            max_message_bytes: topic.max_message_bytes as usize,
            max_decompressed_bytes: topic.max_decompressed_message_bytes as usize,
            compression,
            // gzip's -1, its default, is known to the codec; zstd's is a level.
            compression_level: match compression {
                Some(Compression::Gzip) => Some(topic.compression_gzip_level),
                Some(Compression::Lz4) => Some(topic.compression_lz4_level),
                Some(Compression::Zstd) => Some(topic.compression_zstd_level),
                _ => None,
            },
            timestamp_type: match topic.message_timestamp_type.as_str() {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_before_max_ms: topic.message_timestamp_before_max_ms,
            timestamp_after_max_ms: topic.message_timestamp_after_max_ms,
            min_insync_replicas: topic.min_insync_replicas,
            is_copied: topic.dlog_remote_copy || tiering.needs_copies(),
            tiering,
            condition: match topic.dlog_append_condition.as_str() {
                "optional" => AppendCondition::Optional,
                "required" => AppendCondition::Required,
                _ => AppendCondition::Off,
            },
            schema_checks: SchemaChecks {
                key: SchemaCheck::named(&topic.dlog_schema_check_key),
                value: SchemaCheck::named(&topic.dlog_schema_check),
            },
            log: log_config(&topic, tiering, server),
        }
    }
}

/// The settings of a topic's logs.
fn log_config(topic: &TopicValues, tiering: Tiering, server: &BrokerValues) -> LogConfig {
    let has_policy = |wanted| topic.cleanup_policy.iter().any(|word| word == wanted);
    LogConfig {
        segment_bytes: u64::from(topic.segment_bytes),
        segment_age_ms: topic.segment_ms,
        index_interval_bytes: topic.index_interval_bytes,
        // Kafka allows 4 bytes; an entry has 8.
        max_index_bytes: topic.segment_index_bytes.max(8),
        flush: flush_policy(topic, &server.topics.log_flush),
        retention_ms: Some(topic.retention_ms).filter(|&ms| ms >= 0),
        retention_bytes: u64::try_from(topic.retention_bytes).ok(),
        cleanup: tiering.cleanup(CleanupPolicy {
            delete: has_policy("delete"),
            compact: has_policy("compact"),
        }),
        delete_retention_ms: topic.delete_retention_ms,
        min_compaction_lag_ms: topic.min_compaction_lag_ms,
        max_compaction_lag_ms: topic.max_compaction_lag_ms,
        min_cleanable_dirty_ratio: topic.min_cleanable_dirty_ratio,
        max_decompressed_bytes: topic.max_decompressed_message_bytes as usize,
        max_producers: server.upkeep.producer_id_max_per_partition,
        ..LogConfig::default()
    }
}
