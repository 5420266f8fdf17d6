//! The settings of streams groups (KIP-1071).

use super::{GroupSettings, setting};
use crate::configs::Check::{Any, AtLeast};
use crate::configs::Section;
use crate::configs::typed::settings;

settings! {
    /// The settings of a streams group. They are no part of [`GroupValues`](super::GroupValues), because a new field there would
    /// break programs.
    #[non_exhaustive]
    pub struct StreamsValues = setting, Section::Groups;

    /// Interval between assignments that the server computes for a streams group, in ms.
    streams_assignment_interval_ms: i32 = ("streams.assignment.interval.ms", Some("1000"), AtLeast(0), Some("group.streams.assignment.interval.ms"));

    /// Assignor of a streams group, one of group.streams.assignors.
    streams_assignor_name: String = ("streams.assignor.name", Some("sticky"), Any, Some("group.streams.assignors"));

    /// Heartbeat interval of streams group members, in ms.
    streams_heartbeat_interval_ms: i32 = ("streams.heartbeat.interval.ms", Some("5000"), AtLeast(1), Some("group.streams.heartbeat.interval.ms"));

    /// Time that the first assignment of an empty streams group waits for more members, in ms.
    streams_initial_rebalance_delay_ms: i32 = ("streams.initial.rebalance.delay.ms", Some("3000"), AtLeast(0), Some("group.streams.initial.rebalance.delay.ms"));

    /// Number of standby replicas for each stateful task of a streams group. Each runs on a different instance.
    streams_num_standby_replicas: u32 = ("streams.num.standby.replicas", Some("0"), AtLeast(0), Some("group.streams.num.standby.replicas"));

    /// Time without a heartbeat after which a member is removed from a streams group, in ms.
    streams_session_timeout_ms: i32 = ("streams.session.timeout.ms", Some("45000"), AtLeast(1), Some("group.streams.session.timeout.ms"));
}

impl StreamsValues {
    /// The effective settings of one group.
    pub fn resolve(settings: &GroupSettings<'_>) -> Self {
        Self::read(&|def| settings.resolve_within_bounds(def))
    }
}
