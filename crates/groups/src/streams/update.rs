//! Changes of topics and settings that raise the group's epoch, and computing the target assignment.

use dlog_protocol::newer::streams::{Status, status};

use super::assignor::{Candidate, assign};
use super::{Basis, CheckedTopology, Ctx, Layout, StreamsGroup};
use crate::codec::kind;

impl StreamsGroup {
    /// Stores the topology of the first member.
    pub(super) fn found(&mut self, topology: CheckedTopology, ctx: &mut Ctx<'_>) {
        self.topology = Some(topology);
        // Members get this epoch until the first assignment, because 0 means that they are joining.
        self.target.assignment_epoch = self.target.assignment_epoch.max(1);
        self.target.group_epoch = self.target.group_epoch.max(1);
        for kind in [
            kind::STREAMS_TOPOLOGY,
            kind::STREAMS_GROUP,
            kind::STREAMS_TARGET,
        ] {
            ctx.mark(kind);
        }
    }

    /// Looks at the topics again if they may have changed.
    pub(super) fn refresh_layout(&mut self, ctx: &Ctx<'_>) {
        let version = self.layout.as_ref().map(|it| it.catalog_version);
        if version != Some(ctx.topics.version()) {
            self.layout = self.topology.as_ref().map(|it| Layout::new(it, ctx.topics));
        }
    }

    /// Raises the group's epoch if a member, a topic or a setting has changed.
    pub(super) fn refresh_epoch(&mut self, member_changed: bool, ctx: &mut Ctx<'_>) {
        let Some(layout) = &self.layout else { return };
        let basis = Basis {
            is_ready: layout.problem.is_none(),
            standby_replicas: self.settings.standby_replicas,
        };
        if member_changed
            || basis != self.basis
            || layout.metadata_hash != self.target.metadata_hash
        {
            self.basis = basis;
            self.target.metadata_hash = layout.metadata_hash;
            self.endpoints = None;
            self.bump(ctx);
        }
    }

    /// Computes the target assignment for the present epoch, or returns the reason for a delay.
    pub(super) fn retarget(&mut self, ctx: &mut Ctx<'_>) -> Option<Status> {
        let delayed = |setting| Status {
            code: status::ASSIGNMENT_DELAYED,
            detail: format!("Assignment delayed due to the configured {setting}."),
        };
        let layout = self.layout.as_ref().filter(|_| self.target.is_behind())?;
        if ctx.time.monotonic_ms < self.delayed_until_ms {
            return Some(delayed("initial rebalance delay"));
        }
        if self
            .target
            .is_younger_than(self.settings.assignment_interval_ms.into(), ctx.time)
        {
            return Some(delayed("assignment interval"));
        }
        let candidates = self.members.values().map(|member| Candidate {
            process: &member.metadata.process_id,
            previous: self.target.get(&member.id),
            offsets: &member.task_offsets,
        });
        let tasks = assign(
            &candidates.collect::<Vec<_>>(),
            &layout.tasks,
            self.basis.standby_replicas,
        );
        for member_id in self
            .target
            .install(self.members.keys().cloned().zip(tasks), ctx.time)
        {
            ctx.mark_member(kind::STREAMS_TARGET_MEMBER, &member_id);
        }
        ctx.mark(kind::STREAMS_TARGET);
        None
    }
}
