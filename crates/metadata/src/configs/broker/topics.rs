//! The creation of topics. The defaults of topic settings are in [`crate::configs::topic`].

use super::setting;
use crate::configs::Check::{Any, AtLeast, By};
use crate::configs::Section::Topics;
use crate::configs::Update::{ClusterWide, ReadOnly};
use crate::configs::typed::settings;

settings! {
    /// Settings for all topics, or for new ones.
    pub struct NewTopicValues = setting, Topics;

    /// Whether a topic is created when a client asks for it and it does not exist.
    auto_create_topics_enable: bool = ("auto.create.topics.enable", Some("true"), Any, ReadOnly);

    /// Number of partitions of a new topic, if the client does not specify a number.
    num_partitions: i32 = ("num.partitions", Some("1"), AtLeast(1), ReadOnly);

    /// Default replication factor of new topics. -1 means three in a cluster of at least three nodes, and otherwise
    /// one. A topic created while nodes are down gets its remaining replicas when they return.
    default_replication_factor: i32 = ("default.replication.factor", Some("-1"), AtLeast(-1), ReadOnly);

    /// Maximum partitions that one topic may have.
    max_partitions_per_topic: i32 = ("max.partitions.per.topic", Some("10000"), AtLeast(1), ReadOnly);

    /// When records are flushed to disk (fsync): `always` (before each acknowledgement), `messages:N` (every N
    /// records), `interval:Tms` (every T ms) or `os` (left to the operating system).
    log_flush: String = ("log.flush", Some("always"), By(flush_policy), ClusterWide);
}

fn flush_policy(value: &str) -> Result<(), String> {
    value.parse::<dlog_storage::FlushPolicy>().map(|_| ())
}
