//! Reconciliation: moves a member to its target assignment. First it revokes tasks that it must not keep. Then it enters the
//! epoch of the target, and gets each new task when that is free. A task that only changes its role keeps its state open.

use super::member::Member;
use super::tasks::{Role, Task, Tasks};
use super::{Ctx, StreamsGroup};
use crate::codec::kind;
use crate::modern::{MemberState, rebalance_deadline_ms};

impl StreamsGroup {
    /// Moves the member on as far as possible. Without a report it still runs all tasks that it was given. Returns whether
    /// its assigned tasks changed.
    pub(super) fn reconcile(
        &mut self,
        member_id: &str,
        reported: Option<&Tasks>,
        ctx: &mut Ctx<'_>,
    ) -> bool {
        let Some(before) = self.members.get(member_id) else {
            return false;
        };
        if self.is_reconciled(before) || may_run_any(reported, &before.revoking) {
            return false;
        }
        let next = self.next_for(before, reported, ctx);
        let has_other_tasks = next.assigned != before.assigned;
        if has_other_tasks
            || (next.epoch, next.state, &next.revoking)
                != (before.epoch, before.state, &before.revoking)
        {
            ctx.mark_member(kind::STREAMS_CURRENT, &next.id);
            self.detach(member_id);
            self.attach(next);
        }
        has_other_tasks
    }

    fn next_for(&self, before: &Member, reported: Option<&Tasks>, ctx: &Ctx<'_>) -> Member {
        let nothing = Tasks::new();
        let target = self.target.get(&before.id).unwrap_or(&nothing);
        let mut next = before.clone();
        next.end_revocation();
        for (task, &role) in &before.assigned {
            match (role, target.get(task)) {
                (_, None) => next.assigned.remove(task),
                (Role::Active, Some(Role::Standby)) => {
                    next.assigned.insert(task.clone(), Role::Standby)
                }
                // A standby task stays until it can become active.
                _ => continue,
            };
            next.revoking.insert(task.clone(), role);
        }
        if may_run_any(reported, &next.revoking) {
            next.state = MemberState::Unrevoked;
            next.revocation_deadline_ms =
                rebalance_deadline_ms(next.metadata.rebalance_timeout_ms, ctx.time);
            return next;
        }
        next.end_revocation();
        next.enter_epoch(self.target.assignment_epoch);
        next.state = MemberState::Stable;
        for (task, &role) in target {
            if next.assigned.get(task) == Some(&role) {
                continue;
            }
            if !self.is_free(task, role, before) {
                next.state = MemberState::Unreleased;
                continue;
            }
            next.assigned.insert(task.clone(), role);
            if role == Role::Active {
                next.active_since.insert(task.clone(), next.epoch);
            }
        }
        next
    }

    /// Takes from a member that returns in another process the tasks that this process holds already. It runs none of them yet.
    pub(super) fn drop_second_copies(&mut self, member_id: &str, ctx: &mut Ctx<'_>) {
        let Some(mut member) = self.detach(member_id) else {
            return;
        };
        let is_second = |task: &&Task| !self.is_free(task, Role::Standby, &member);
        let copies: Vec<Task> = member.assigned.keys().filter(is_second).cloned().collect();
        if !copies.is_empty() {
            for task in &copies {
                member.assigned.remove(task);
            }
            member.end_revocation();
            member.state = MemberState::Unreleased;
            ctx.mark_member(kind::STREAMS_CURRENT, &member.id);
        }
        self.attach(member);
    }

    /// Whether the member may begin to run a task in this role.
    fn is_free(&self, task: &Task, role: Role, member: &Member) -> bool {
        !self.other_holders(task, member).any(|other| {
            other.metadata.process_id == member.metadata.process_id
                || (role == Role::Active && other.is_active(task))
        })
    }
}

/// Whether a member with this report may still run one of the tasks in its role.
fn may_run_any(reported: Option<&Tasks>, tasks: &Tasks) -> bool {
    tasks
        .iter()
        .any(|(task, role)| reported.is_none_or(|it| it.get(task) == Some(role)))
}
