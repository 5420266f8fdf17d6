//! The settings of consumer, share and streams groups (KIP-848, KIP-932, KIP-1071).
//!
//! A group's own value must lie within bounds that the broker sets. They are checked when a value is set,
//! and again when it is used. If a bound has changed since then, [`GroupValues::resolve`] clamps the value to it.

mod check;
pub mod queue;
mod release_backoff;
mod share_start;
mod streams;

use std::sync::LazyLock;

use super::Check::{Any, AtLeast, By, OneOf};
use super::ConfigKind::List;
use super::typed::settings;
use super::{Check, ConfigDef, ConfigKind, Section, Served, Update};

pub use check::GroupSettings;
pub use release_backoff::ReleaseBackoffValues;
pub use share_start::ShareStart;
pub use streams::StreamsValues;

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
        update: Update::Group,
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
        ..setting(Section::Groups, kind, Some(default), check, synonym, doc)
    }
}

/// The setting with this name.
pub fn find(name: &str) -> Option<&'static ConfigDef> {
    GROUP_CONFIGS.iter().find(|def| def.name == name)
}

/// All group settings, by name.
pub static GROUP_CONFIGS: LazyLock<Vec<ConfigDef>> = LazyLock::new(|| {
    let mut all = [
        GroupValues::DEFS,
        queue::QueueValues::DEFS,
        ReleaseBackoffValues::DEFS,
        StreamsValues::DEFS,
        UNSERVED,
    ]
    .concat();
    all.sort_unstable_by_key(|def| def.name);
    all
});

settings! {
    /// The effective settings of a group. Each field has the name of its setting.
    pub struct GroupValues = setting, Section::Groups;

    /// Interval between assignments that the server computes for a consumer group, in ms.
    consumer_assignment_interval_ms: i32 = ("consumer.assignment.interval.ms", Some("100"), AtLeast(0), Some("group.consumer.assignment.interval.ms"));

    /// Heartbeat interval of consumer group members, in ms.
    consumer_heartbeat_interval_ms: i32 = ("consumer.heartbeat.interval.ms", Some("5000"), AtLeast(1), Some("group.consumer.heartbeat.interval.ms"));

    /// Time without a heartbeat after which a member is removed from a consumer group, in ms.
    consumer_session_timeout_ms: i32 = ("consumer.session.timeout.ms", Some("45000"), AtLeast(1), Some("group.consumer.session.timeout.ms"));

    /// Interval between assignments that the server computes for a share group, in ms.
    share_assignment_interval_ms: i32 = ("share.assignment.interval.ms", Some("1000"), AtLeast(0), Some("group.share.assignment.interval.ms"));

    /// Where a share group begins in a partition that is new to it: earliest, latest, or
    /// by_duration:PnDTnHnMn.nS before now.
    share_auto_offset_reset: ShareStart = ("share.auto.offset.reset", Some("latest"), By(share_start::check), None);

    /// Maximum number of delivery attempts before a record of a share group becomes a dead letter.
    share_delivery_count_limit: i32 = ("share.delivery.count.limit", Some("5"), AtLeast(1), Some("group.share.delivery.count.limit"));

    /// Heartbeat interval of share group members, in ms.
    share_heartbeat_interval_ms: i32 = ("share.heartbeat.interval.ms", Some("5000"), AtLeast(1), Some("group.share.heartbeat.interval.ms"));

    /// With `read_uncommitted`, a share group also gets the records of open and aborted transactions.
    share_isolation_level: String = ("share.isolation.level", Some("read_committed"), OneOf(&["read_committed", "read_uncommitted"]), Some("dlog.share.isolation.level"));

    /// Maximum records of a partition that a share group may lock at the same time.
    share_partition_max_record_locks: i32 = ("share.partition.max.record.locks", Some("2000"), AtLeast(100), Some("group.share.partition.max.record.locks"));

    /// How long a share group member holds the lock on a record before it is redelivered, in ms.
    share_record_lock_duration_ms: i32 = ("share.record.lock.duration.ms", Some("30000"), AtLeast(1000), Some("group.share.record.lock.duration.ms"));

    /// Whether members of a share group may renew their record locks.
    share_renew_acknowledge_enable: bool = ("share.renew.acknowledge.enable", Some("true"), Any, None);

    /// Time without a heartbeat after which a member is removed from a share group, in ms.
    share_session_timeout_ms: i32 = ("share.session.timeout.ms", Some("45000"), AtLeast(1), Some("group.share.session.timeout.ms"));
}

/// Settings that can be set and have no effect in this server.
static UNSERVED: &[ConfigDef] = &[unserved(
    ("streams.rack.aware.assignment.tags", List),
    "",
    Any,
    Some("group.streams.rack.aware.assignment.tags"),
    (
        "Client tags over which standby replicas of a streams group are spread.",
        "the assignor ignores tags, as that of Kafka 4.4 does",
    ),
)];

impl GroupValues {
    /// The effective settings of one group.
    pub fn resolve(settings: &GroupSettings<'_>) -> Self {
        Self::read(&|def| settings.resolve_within_bounds(def))
    }
}
