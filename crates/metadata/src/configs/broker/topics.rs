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

    /// Partitions of a new topic, if the client does not specify a number.
    num_partitions: i32 = ("num.partitions", Some("1"), AtLeast(1), ReadOnly);

    /// Replicas of a new topic, if the client does not specify a number. With -1 the cluster decides: three if it has
    /// at least three nodes, else one. While nodes are down, a topic gets fewer, and the others when they are back.
    default_replication_factor: i32 = ("default.replication.factor", Some("-1"), AtLeast(-1), ReadOnly);

    /// Most partitions that one topic may have.
    max_partitions_per_topic: i32 = ("max.partitions.per.topic", Some("10000"), AtLeast(1), ReadOnly);

    /// Guarantee of an acknowledgement: always (on the disk), messages:N, interval:Tms, os.
    log_flush: String = ("log.flush", Some("always"), By(flush_policy), ClusterWide);
}

fn flush_policy(value: &str) -> Result<(), String> {
    value.parse::<dlog_storage::FlushPolicy>().map(|_| ())
}
