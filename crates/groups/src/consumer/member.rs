//! A member of a consumer group.

use std::sync::Arc;

use crate::api::{Protocol, Time};
pub(super) use crate::modern::MemberState;
use crate::modern::{Assignor, Expression, OwnedPartitions, rebalance_deadline_ms};

pub(crate) type MemberId = Arc<str>;

/// A step that a member must take before a deadline. Otherwise it is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequiredStep {
    /// Revoke partitions.
    Revoke,
    /// Join again (classic members).
    Join,
    /// Ask for its assignment (classic members).
    Sync,
}

/// Additional data of a member that uses the classic protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClassicData {
    pub(crate) session_timeout_ms: i32,
    pub(crate) protocols: Vec<Protocol>,
}

#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) id: MemberId,
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) rack_id: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    pub(crate) rebalance_timeout_ms: i32,
    /// Subscribed topic names, sorted and unique. Members with the same names share them.
    pub(crate) topic_names: Arc<[Arc<str>]>,
    pub(crate) topic_regex: Option<Expression>,
    pub(crate) assignor: Option<Assignor>,
    pub(crate) classic: Option<Box<ClassicData>>,
    pub(crate) epoch: i32,
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    /// Partitions that it may read.
    pub(crate) assigned: OwnedPartitions,
    /// Partitions that it must revoke.
    pub(crate) revoking: OwnedPartitions,
    /// When its session expires.
    pub(crate) session_deadline_ms: i64,
    /// The step that it must take, with the deadline.
    pub(crate) required_step: Option<(RequiredStep, i64)>,
}

impl Member {
    pub(crate) fn new(id: MemberId) -> Self {
        Self {
            id,
            instance_id: None,
            rack_id: None,
            client_id: Arc::default(),
            client_host: Arc::default(),
            rebalance_timeout_ms: -1,
            topic_names: Arc::default(),
            topic_regex: None,
            assignor: None,
            classic: None,
            epoch: 0,
            previous_epoch: 0,
            state: MemberState::Stable,
            assigned: OwnedPartitions::new(),
            revoking: OwnedPartitions::new(),
            session_deadline_ms: i64::MAX,
            required_step: None,
        }
    }

    /// The earlier of both deadlines.
    pub(crate) fn deadline_ms(&self) -> i64 {
        let step_ms = self.required_step.map_or(i64::MAX, |(_, at_ms)| at_ms);
        self.session_deadline_ms.min(step_ms)
    }

    pub(crate) fn require_step(&mut self, required_step: RequiredStep, time: Time) {
        self.required_step = Some((
            required_step,
            rebalance_deadline_ms(self.rebalance_timeout_ms, time),
        ));
    }

    pub(crate) fn clear_step(&mut self, required_step: RequiredStep) {
        self.required_step = self.required_step.filter(|(due, _)| *due != required_step);
    }
}
