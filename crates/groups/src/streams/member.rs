//! A member of a streams group: one thread of an instance of the application.

use std::collections::BTreeMap;

use dlog_protocol::newer::streams::TaskOffset;

use super::tasks::{Role, Task, Tasks};
use crate::codec::streams::MemberValue;
use crate::consumer::MemberId;
use crate::modern::MemberState;

#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) id: MemberId,
    pub(super) metadata: MemberValue,
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    /// Tasks that it may run.
    pub(super) assigned: Tasks,
    /// Tasks that it must revoke. An active one may also be assigned as a standby task.
    pub(super) revoking: Tasks,
    /// The epoch in which it got each task that is active in `assigned` or `revoking`.
    pub(super) active_since: BTreeMap<Task, i32>,
    /// The reported positions of its local state. They are not stored.
    pub(super) task_offsets: Vec<TaskOffset>,
    pub(super) task_end_offsets: Vec<TaskOffset>,
    pub(super) session_deadline_ms: i64,
    /// `i64::MAX` unless it must revoke tasks.
    pub(super) revocation_deadline_ms: i64,
}

impl Member {
    pub(super) fn new(id: MemberId) -> Self {
        Self {
            id,
            metadata: MemberValue::default(),
            epoch: 0,
            previous_epoch: 0,
            state: MemberState::Stable,
            assigned: Tasks::new(),
            revoking: Tasks::new(),
            active_since: BTreeMap::new(),
            task_offsets: Vec::new(),
            task_end_offsets: Vec::new(),
            session_deadline_ms: i64::MAX,
            revocation_deadline_ms: i64::MAX,
        }
    }

    pub(super) fn deadline_ms(&self) -> i64 {
        self.session_deadline_ms.min(self.revocation_deadline_ms)
    }

    /// The tasks that it may still run.
    pub(super) fn held(&self) -> impl Iterator<Item = &Task> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    pub(super) fn is_active(&self, task: &Task) -> bool {
        self.active_since.contains_key(task)
    }

    /// Frees the tasks that it had to revoke.
    pub(super) fn end_revocation(&mut self) {
        self.revoking.clear();
        self.revocation_deadline_ms = i64::MAX;
        self.active_since
            .retain(|task, _| self.assigned.get(task) == Some(&Role::Active));
    }

    pub(super) fn enter_epoch(&mut self, epoch: i32) {
        if self.epoch != epoch {
            self.previous_epoch = self.epoch.max(0);
            self.epoch = epoch;
        }
    }
}
