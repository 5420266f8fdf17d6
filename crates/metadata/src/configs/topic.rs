//! The topic settings of Kafka 4, and those of this server, which begin with `dlog.`.

use std::sync::LazyLock;

use super::Check::{Any, AtLeast, Between, By, Fraction, ListOf, OneOf};
use super::ConfigKind::{Boolean, Long};
use super::typed::{IfOwn, IfSet, settings};
use super::{
    Check, ConfigDef, ConfigKind, Section, Served, StaticConfigs, Update, resolve_topic, split_list,
};
use crate::image::{Configs, MetadataImage};
use crate::record::{
    CONDITION_VERSION, DELETION_PROTECTION_VERSION, QUORUM_VERSION, SCHEMA_CHECK_VERSION,
    TIERING_VERSION,
};
use crate::schemas_topic::SchemaCheck;

/// A row of the table. `synonym` is the broker setting that gives the default.
const fn setting(
    section: Section,
    (name, kind): (&'static str, ConfigKind),
    default: Option<&'static str>,
    check: Check,
    synonym: Option<&'static str>,
    doc: &'static str,
) -> ConfigDef {
    ConfigDef {
        name,
        kind,
        default,
        check,
        synonym,
        update: Update::Topic,
        served: Served::Yes,
        section,
        doc,
    }
}

const fn unserved(
    (name, kind): (&'static str, ConfigKind),
    default: &'static str,
    check: Check,
    synonym: Option<&'static str>,
    (doc, why): (&'static str, &'static str),
) -> ConfigDef {
    let kind = (name, kind);
    ConfigDef {
        served: Served::No(why),
        ..setting(Section::Topics, kind, Some(default), check, synonym, doc)
    }
}

/// The setting with this name.
pub fn find(name: &str) -> Option<&'static ConfigDef> {
    TOPIC_CONFIGS.iter().find(|def| def.name == name)
}

/// All topic settings, by name.
pub static TOPIC_CONFIGS: LazyLock<Vec<ConfigDef>> = LazyLock::new(|| {
    let further = [TAKES_DEAD_LETTERS, DELETION_PROTECTION, COMMIT, KEY_INDEX];
    let mut all = [TopicValues::DEFS, &further, UNSERVED].concat();
    all.sort_unstable_by_key(|def| def.name);
    all
});

/// The setting that opens a topic for dead letters. It is no part of [`TopicValues`], because a new field there would break programs.
pub const TAKES_DEAD_LETTERS: ConfigDef = setting(
    Section::Topics,
    ("errors.deadletterqueue.group.enable", Boolean),
    Some("false"),
    Any,
    None,
    "Whether share groups may write dead letters to this topic.",
);

/// Whether a topic with these settings of its own takes dead letters.
pub fn takes_dead_letters(own: &Configs) -> bool {
    let value = own.get(TAKES_DEAD_LETTERS.name);
    value.is_some_and(|value| is_true(value))
}

/// Like [`TAKES_DEAD_LETTERS`], this setting is not part of [`TopicValues`].
const DELETION_PROTECTION: ConfigDef = setting(
    Section::Topics,
    ("dlog.deletion.protection", Boolean),
    Some("false"),
    Any,
    None,
    "Whether requests to delete the topic or its records are rejected. Retention and compaction still apply.",
);

/// Whether a topic with these settings of its own rejects DeleteTopics and DeleteRecords.
#[doc(hidden)]
pub fn is_deletion_protected(own: &Configs) -> bool {
    let value = own.get(DELETION_PROTECTION.name);
    value.is_some_and(|value| is_true(value))
}

/// Like [`TAKES_DEAD_LETTERS`], this setting is not part of [`TopicValues`].
const KEY_INDEX: ConfigDef = setting(
    Section::Topics,
    ("dlog.key.index", Boolean),
    Some("false"),
    Any,
    None,
    "Whether each replica keeps an index that makes key lookups fast.",
);

/// Whether a topic with these settings of its own has a key index.
#[doc(hidden)]
pub fn has_key_index(own: &Configs) -> bool {
    own.get(KEY_INDEX.name).is_some_and(|value| is_true(value))
}

/// Like [`TAKES_DEAD_LETTERS`], this setting is not part of [`TopicValues`].
pub(crate) const COMMIT: ConfigDef = setting(
    Section::Topics,
    ("dlog.commit", ConfigKind::String),
    Some("quorum"),
    OneOf(&["all", "quorum"]),
    Some("dlog.commit"),
    "Replicas that must sync a record before it is committed: `all` in-sync replicas, or a `quorum`, which is a majority of them \
     and at least min.insync.replicas. Clusters that were created before 0.4.0 default to `all`. `dlog cluster status` \
     shows the rule in effect.",
);

/// Whether the effective value of `dlog.commit` is `quorum`. `own` has the settings that were set on the topic.
#[doc(hidden)]
pub fn asks_for_quorum(
    own: &Configs,
    image: &MetadataImage,
    node_id: i32,
    statics: &StaticConfigs,
) -> bool {
    let resolved = resolve_topic(&COMMIT, Some(own), image, node_id, statics);
    resolved
        .value()
        .is_some_and(|value| is_quorum_setting(COMMIT.name, value))
}

/// Whether this setting of a topic or broker is `dlog.commit=quorum`.
#[doc(hidden)]
pub fn is_quorum_setting(name: &str, value: &str) -> bool {
    name == COMMIT.name && value.trim() == "quorum"
}

fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

/// Whether this setting of a topic makes its leaders check the conditions of appends.
pub fn asks_for_conditions(name: &str, value: &str) -> bool {
    name == TopicValues::dlog_append_condition.name && value.trim() != "off"
}

/// Whether this setting makes a topic tiered.
pub fn asks_for_tiering(name: &str, value: &str) -> bool {
    name == TopicValues::remote_storage_enable.name && is_true(value)
}

/// Whether a topic with these settings of its own is tiered.
pub fn is_tiered(own: &Configs) -> bool {
    let name = TopicValues::remote_storage_enable.name;
    own.get(name)
        .is_some_and(|value| asks_for_tiering(name, value))
}

/// Returns the version that all leaders must read, if older ones would ignore this setting of a topic.
pub fn needed_version(name: &str, value: &str) -> Option<u32> {
    let checks = [
        TopicValues::dlog_schema_check.name,
        TopicValues::dlog_schema_check_key.name,
    ];
    if checks.contains(&name) && SchemaCheck::named(value) != SchemaCheck::Off {
        return Some(SCHEMA_CHECK_VERSION);
    }
    if asks_for_tiering(name, value) {
        return Some(TIERING_VERSION);
    }
    if name == DELETION_PROTECTION.name && is_true(value) {
        return Some(DELETION_PROTECTION_VERSION);
    }
    if is_quorum_setting(name, value) {
        return Some(QUORUM_VERSION);
    }
    asks_for_conditions(name, value).then_some(CONDITION_VERSION)
}

impl TopicValues {
    /// The effective settings of a topic. `own` has the settings that were set on the topic.
    pub fn resolve(
        own: Option<&Configs>,
        image: &MetadataImage,
        node_id: i32,
        statics: &StaticConfigs,
    ) -> Self {
        Self::read(&|def| resolve_topic(def, own, image, node_id, statics))
    }
}

settings! {
    /// The effective settings of a topic. Each field has the name of its setting.
    pub struct TopicValues = setting, Section::Topics;

    /// How old records are removed: `delete` (by age and size), `compact` (keep the latest value of each key), or both.
    cleanup_policy: Vec<String> = ("cleanup.policy", Some("delete"), ListOf(&["compact", "delete"]), Some("log.cleanup.policy"));

    /// Level used when the broker compresses with gzip: 1 to 9, or -1 for the codec's default.
    compression_gzip_level: i32 = ("compression.gzip.level", Some("-1"), By(gzip_level), Some("compression.gzip.level"));

    /// Level used when the broker compresses with lz4.
    compression_lz4_level: i32 = ("compression.lz4.level", Some("9"), Between(1, 17), Some("compression.lz4.level"));

    /// Codec in which batches are stored; `producer` keeps the producer's codec.
    compression_type: String = ("compression.type", Some("producer"), OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), Some("compression.type"));

    /// Level used when the broker compresses with zstd.
    compression_zstd_level: i32 = ("compression.zstd.level", Some("3"), Between(-131_072, 22), Some("compression.zstd.level"));

    /// How long a tombstone is retained after it is first compacted, in ms, so that consumers can see it. The next
    /// compaction then removes it.
    delete_retention_ms: i64 = ("delete.retention.ms", Some("86400000"), AtLeast(0), Some("log.cleaner.delete.retention.ms"));

    /// Conditional append. With `optional`, a batch may specify its expected offset as TOPIC:OFFSET in the
    /// dlog-expected-offset header of its first record; with `required`, it must. In both modes, the topic rejects transactions.
    dlog_append_condition: String = ("dlog.append.condition", Some("off"), OneOf(&["off", "optional", "required"]), None);

    /// The topic's flush policy: `always`, `messages:N`, `interval:Tms` or `os`, as for log.flush. `default` follows
    /// flush.messages and flush.ms if they are set, and otherwise log.flush.
    dlog_flush: IfOwn<String> = ("dlog.flush", Some("default"), By(flush_policy), Some("log.flush"));

    /// Whether records are uploaded to `dlog.remote.url`. If false, the topic is empty in backups and recoveries, and
    /// its uploaded data is deleted after `dlog.remote.delete.delay.ms`.
    dlog_remote_copy: bool = ("dlog.remote.copy", Some("true"), Any, Some("dlog.remote.copy.default"));

    /// Schema validation of non-null values. With `id`, a value must refer to a schema of the topic's subject. With
    /// `payload`, it must also decode with that schema.
    dlog_schema_check: String = ("dlog.schema.check", Some("off"), OneOf(&["off", "id", "payload"]), None);

    /// Like dlog.schema.check, for keys.
    dlog_schema_check_key: String = ("dlog.schema.check.key", Some("off"), OneOf(&["off", "id", "payload"]), None);

    /// Time that the directories of a deleted topic stay on the disk, in ms, unless the disk is nearly full. Files of
    /// old segments are deleted as soon as no reader uses them.
    file_delete_delay_ms: i64 = ("file.delete.delay.ms", Some("60000"), AtLeast(0), Some("log.segment.delete.delay.ms"));

    /// Flush to the disk after this many records; 1 flushes before every acknowledgement. When set, it replaces the
    /// server's flush policy.
    flush_messages: IfSet<i64> = ("flush.messages", Some("9223372036854775807"), AtLeast(1), Some("log.flush.interval.messages"));

    /// Flush to the disk at least this often, in ms. When set, it replaces the server's flush policy.
    flush_ms: IfSet<i64> = ("flush.ms", Some("9223372036854775807"), AtLeast(0), Some("log.flush.interval.ms"));

    /// Followers to which follower.replication.throttled.rate applies: partition:broker pairs, or *. While no topic lists
    /// throttled replicas, the rate applies to all topics.
    follower_replication_throttled_replicas: Vec<String> = ("follower.replication.throttled.replicas", Some(""), By(throttled_replicas), None);

    /// Bytes of log between two entries of the offset index.
    index_interval_bytes: u32 = ("index.interval.bytes", Some("4096"), AtLeast(0), Some("log.index.interval.bytes"));

    /// Leaders to which leader.replication.throttled.rate applies: partition:broker pairs, or *. While no topic lists
    /// throttled replicas, the rate applies to all topics.
    leader_replication_throttled_replicas: Vec<String> = ("leader.replication.throttled.replicas", Some(""), By(throttled_replicas), None);

    /// Bytes of a tiered partition that stay on the disks; -1 is no limit, and -2 follows retention.bytes.
    local_retention_bytes: i64 = ("local.retention.bytes", Some("-2"), AtLeast(-2), Some("log.local.retention.bytes"));

    /// Time that the records of a tiered topic stay on the disks, in ms; -1 is no limit, and -2 follows retention.ms.
    local_retention_ms: i64 = ("local.retention.ms", Some("-2"), AtLeast(-2), Some("log.local.retention.ms"));

    /// Age at which records are compacted regardless of min.cleanable.dirty.ratio, in ms. The active segment is rolled
    /// by then, at the next append.
    max_compaction_lag_ms: i64 = ("max.compaction.lag.ms", Some("9223372036854775807"), AtLeast(1), Some("log.cleaner.max.compaction.lag.ms"));

    /// Largest decompressed size of a compressed record batch, in bytes.
    max_decompressed_message_bytes: u32 = ("max.decompressed.message.bytes", Some("268435456"), Between(1, 268_435_456), None);

    /// Largest record batch accepted, in bytes, after compression.
    max_message_bytes: u32 = ("max.message.bytes", Some("1048588"), AtLeast(0), Some("message.max.bytes"));

    /// How far a record's timestamp may be ahead of the broker's clock, in ms.
    message_timestamp_after_max_ms: i64 = ("message.timestamp.after.max.ms", Some("3600000"), AtLeast(0), Some("log.message.timestamp.after.max.ms"));

    /// How far a record's timestamp may be behind the broker's clock, in ms.
    message_timestamp_before_max_ms: i64 = ("message.timestamp.before.max.ms", Some("9223372036854775807"), AtLeast(0), Some("log.message.timestamp.before.max.ms"));

    /// Whether timestamps are the producer's (CreateTime) or the broker's (LogAppendTime).
    message_timestamp_type: String = ("message.timestamp.type", Some("CreateTime"), OneOf(&["CreateTime", "LogAppendTime"]), Some("log.message.timestamp.type"));

    /// Fraction of uncompacted bytes above which a log is compacted again. The log with the highest fraction goes
    /// first.
    min_cleanable_dirty_ratio: f64 = ("min.cleanable.dirty.ratio", Some("0.5"), Fraction, Some("log.cleaner.min.cleanable.ratio"));

    /// Time for which a new record is not compacted, in ms.
    min_compaction_lag_ms: i64 = ("min.compaction.lag.ms", Some("0"), AtLeast(0), Some("log.cleaner.min.compaction.lag.ms"));

    /// Minimum number of in-sync replicas that must store a record before an acks=all write succeeds. If unset,
    /// partitions with at least three replicas require 2.
    min_insync_replicas: i32 = ("min.insync.replicas", Some("1"), AtLeast(1), Some("min.insync.replicas"));

    /// Whether a tiered topic stops offloading records from local disks. Offloaded records stay readable, and uploads
    /// for backups continue.
    remote_log_copy_disable: bool = ("remote.log.copy.disable", Some("false"), Any, None);

    /// Whether offloaded records are deleted when remote.storage.enable is turned off. This must be true to turn off
    /// tiered storage.
    remote_log_delete_on_disable: bool = ("remote.log.delete.on.disable", Some("false"), Any, None);

    /// Whether the topic uses tiered storage: records beyond local.retention.ms or local.retention.bytes are removed
    /// from local disks and read from `dlog.remote.url`. Tiered storage is in preview.
    remote_storage_enable: bool = ("remote.storage.enable", Some("false"), Any, None);

    /// Bytes kept per partition before the oldest segments are deleted; -1 is no limit.
    retention_bytes: i64 = ("retention.bytes", Some("-1"), AtLeast(-1), Some("log.retention.bytes"));

    /// Time that records are kept, in ms; -1 is no limit.
    retention_ms: i64 = ("retention.ms", Some("604800000"), AtLeast(-1), Some("log.retention.ms"));

    /// Size of a segment file, in bytes.
    segment_bytes: u32 = ("segment.bytes", Some("1073741824"), AtLeast(1024 * 1024), Some("log.segment.bytes"));

    /// Largest size of an index file, in bytes.
    segment_index_bytes: u32 = ("segment.index.bytes", Some("10485760"), AtLeast(4), Some("log.index.size.max.bytes"));

    /// Age at which a segment is rolled even if it is not full, in ms. A segment is also rolled when a new record's
    /// timestamp exceeds that of its first record by more than this.
    segment_ms: i64 = ("segment.ms", Some("604800000"), AtLeast(1), Some("log.roll.ms"));

    /// Whether a replica that is not in sync may become leader if no in-sync replica can. This can lose records.
    unclean_leader_election_enable: bool = ("unclean.leader.election.enable", Some("false"), Any, Some("unclean.leader.election.enable"));
}

/// Settings that can be set and have no effect in this server.
static UNSERVED: &[ConfigDef] = &[
    unserved(
        ("preallocate", Boolean),
        "false",
        Any,
        Some("log.preallocate"),
        (
            "Whether segments are preallocated when they are created.",
            "appends preallocate disk space automatically",
        ),
    ),
    unserved(
        ("remote.copy.lag.bytes", Long),
        "-1",
        AtLeast(-1),
        None,
        (
            "Bytes of a tiered partition that may wait to be uploaded to remote storage; -1 is no limit.",
            "uploads also serve backups, so they are never delayed",
        ),
    ),
    unserved(
        ("remote.copy.lag.ms", Long),
        "0",
        AtLeast(-1),
        None,
        (
            "Time that a sealed segment of a tiered topic may wait to be uploaded, in ms.",
            "uploads also serve backups, so they are never delayed",
        ),
    ),
    unserved(
        ("segment.jitter.ms", Long),
        "0",
        AtLeast(0),
        Some("log.roll.jitter.ms"),
        (
            "Random time taken off segment.ms, so that segments do not all roll at once, in ms.",
            "segments roll at segment.ms",
        ),
    ),
];

fn gzip_level(value: &str) -> Result<(), String> {
    match value.parse::<i32>() {
        Ok(-1 | 1..=9) => Ok(()),
        _ => Err("Value must be between 1 and 9 or equal to -1".to_owned()),
    }
}

fn flush_policy(value: &str) -> Result<(), String> {
    if value == "default" {
        return Ok(());
    }
    value.parse::<dlog_storage::FlushPolicy>().map(|_| ())
}

fn throttled_replicas(value: &str) -> Result<(), String> {
    let pair = |word: &str| {
        word.split_once(':')
            .is_some_and(|(p, b)| p.parse::<u32>().is_ok() && b.parse::<u32>().is_ok())
    };
    if value == "*" || split_list(value).all(pair) {
        Ok(())
    } else {
        Err("must be the literal '*' or a list of replicas in the following format: [partitionId]:[brokerId],[partitionId]:[brokerId],...".to_owned())
    }
}
