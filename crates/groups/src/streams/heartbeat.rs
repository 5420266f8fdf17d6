//! StreamsGroupHeartbeat: a member joins, is alive, or leaves. A refused heartbeat changes nothing.

use dlog_protocol::newer::streams::{HeartbeatRequest, HeartbeatResponse, Status, status};

use super::member::Member;
use super::tasks::{self, Tasks};
use super::{
    CheckedTopology, Ctx, MEMBER_RECORDS, StreamsGroup, StreamsHeartbeat, StreamsHeartbeatAnswer,
};
use crate::api::Time;
use crate::codec::kind;
use crate::codec::streams::MemberValue;
use crate::consumer::{JOIN_EPOCH, LEAVE_EPOCH, MemberId, STATIC_LEAVE_EPOCH};
use crate::error::GroupError;
use crate::modern::{
    EpochCheck, MemberState, Refused, check_epoch, check_instance, fenced_epoch, group_full,
    unknown_member, unreleased_instance,
};

/// Kafka's default for the time between two reports of task offsets.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
/// Kafka's default for the lag of a warm-up task that has caught up. The protocol demands a value.
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

impl StreamsGroup {
    /// Handles a heartbeat that has passed the checks that need no group. A joining member brings its topology.
    pub(crate) fn heartbeat(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        topology: Option<CheckedTopology>,
        ctx: &mut Ctx<'_>,
    ) -> Result<StreamsHeartbeatAnswer, Refused> {
        let request = &heartbeat.request;
        self.settings = heartbeat.settings;
        if matches!(request.member_epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH) {
            return self.leave(request, ctx);
        }
        let id: MemberId = request.member_id.as_str().into();
        let reported = tasks::reported(request);
        let is_new = match topology {
            Some(topology) => self.join(&id, request, topology, ctx)?,
            None => self
                .check_alive(request, reported.as_ref(), ctx)
                .map(|()| false)?,
        };
        let has_changed = self.update_member(&id, heartbeat, ctx);
        if has_changed && request.member_epoch == JOIN_EPOCH {
            self.drop_second_copies(&id, ctx);
        }
        self.refresh_layout(ctx);
        self.refresh_epoch(is_new || has_changed, ctx);
        let delay = self.retarget(ctx);
        let has_other_tasks = self.reconcile(&id, reported.as_ref(), ctx);
        self.refresh_session(&id, ctx.time);
        if request.shutdown_application {
            self.shutdown_by.get_or_insert_with(|| id.clone());
        }
        let member = self
            .members
            .get(&id)
            .ok_or(GroupError::UnknownServerError)?;
        let mut response = self.response_for(member, delay, ctx);
        // A member with another epoch or other tasks may have missed an answer.
        let differs = reported.is_some_and(|it| it != member.assigned);
        if has_other_tasks || differs || request.member_epoch != member.epoch {
            let lists = tasks::lists(&member.assigned);
            response.active_tasks = Some(lists.active);
            response.standby_tasks = Some(lists.standby);
            response.warmup_tasks = Some(lists.warmup);
        }
        let (epoch, endpoints) = self.endpoints(ctx.topics);
        response.endpoints_epoch = *epoch;
        response.endpoints = (*epoch != request.endpoints_epoch).then(|| endpoints.clone());
        let missing_topics = self
            .layout
            .iter()
            .flat_map(|it| it.missing_topics.clone())
            .collect();
        Ok(StreamsHeartbeatAnswer {
            response,
            missing_topics,
        })
    }

    fn response_for(
        &self,
        member: &Member,
        delay: Option<Status>,
        ctx: &Ctx<'_>,
    ) -> HeartbeatResponse {
        let problem = self.layout.as_ref().and_then(|it| it.problem.clone());
        // Shorter intervals end a rebalance sooner. But Kafka Streams waits only two intervals for a missing source.
        let hurries =
            problem.is_none() && (self.target.is_behind() || member.state != MemberState::Stable);
        let mut heartbeat_interval_ms = self.settings.heartbeat_interval_ms;
        if hurries {
            heartbeat_interval_ms =
                heartbeat_interval_ms.min(ctx.config.consumer.limits.hurried_heartbeat_interval_ms);
        }
        let own_epoch = member.metadata.topology_epoch;
        let epoch = self.topology.as_ref().map(|it| it.value.epoch);
        let stale = epoch.filter(|&it| it > own_epoch).map(|epoch| Status {
            code: status::STALE_TOPOLOGY,
            detail: format!("The member's topology epoch {own_epoch} is behind the group's topology epoch {epoch}."),
        });
        let shutdown = self.shutdown_by.as_ref().map(|id| Status {
            code: status::SHUTDOWN_APPLICATION,
            detail: format!("Streams group member {id} encountered a fatal error and requested a shutdown for the entire application."),
        });
        HeartbeatResponse {
            member_id: member.id.to_string(),
            member_epoch: member.epoch,
            heartbeat_interval_ms,
            task_offset_interval_ms: TASK_OFFSET_INTERVAL_MS,
            acceptable_recovery_lag: ACCEPTABLE_RECOVERY_LAG,
            statuses: Some(
                [stale, delay, problem, shutdown]
                    .into_iter()
                    .flatten()
                    .collect(),
            ),
            ..HeartbeatResponse::default()
        }
    }

    pub(super) fn refresh_session(&mut self, member_id: &str, time: Time) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.session_deadline_ms =
                time.monotonic_ms + i64::from(self.settings.session_timeout_ms);
            self.deadline_hint_ms = self.deadline_hint_ms.min(member.deadline_ms());
        }
    }

    /// Admits a member. Returns whether it is new: a member that joins again, or a static one that returns, keeps its tasks.
    fn join(
        &mut self,
        id: &MemberId,
        request: &HeartbeatRequest,
        topology: CheckedTopology,
        ctx: &mut Ctx<'_>,
    ) -> Result<bool, Refused> {
        let predecessor = self.predecessor(id, request.instance_id.as_deref())?;
        let is_new = predecessor.is_none() && !self.members.contains_key(id);
        if is_new && self.members.len() >= ctx.config.streams.max_size {
            return Err(group_full("streams", ctx.config.streams.max_size));
        }
        match &self.topology {
            None => self.found(topology, ctx),
            Some(own) if own.value.epoch > topology.value.epoch || *own == topology => {}
            Some(_) => {
                let message = "Topology updates are not supported. Use a new application.id, or delete the group with its offsets.";
                return Err(Refused::new(GroupError::InvalidRequest, message));
            }
        }
        if self.members.is_empty() {
            self.delayed_until_ms =
                ctx.time.monotonic_ms + i64::from(self.settings.initial_rebalance_delay_ms);
        }
        if let Some(old_id) = predecessor {
            self.rename(&old_id, id, ctx);
        } else if is_new {
            self.attach(Member::new(id.clone()));
            ctx.mark_member(kind::STREAMS_MEMBER, id);
        }
        Ok(is_new)
    }

    /// The static member that has left for a restart, and that this one replaces.
    fn predecessor(
        &self,
        id: &MemberId,
        instance_id: Option<&str>,
    ) -> Result<Option<MemberId>, Refused> {
        let holder = instance_id.and_then(|it| self.members.get(self.static_members.get(it)?));
        match holder.filter(|it| it.id != *id) {
            None => Ok(None),
            Some(holder)
                if holder.epoch == STATIC_LEAVE_EPOCH && !self.members.contains_key(id) =>
            {
                Ok(Some(holder.id.clone()))
            }
            Some(holder) => Err(unreleased_instance(
                id,
                instance_id.unwrap_or_default(),
                &holder.id,
            )),
        }
    }

    fn rename(&mut self, old_id: &MemberId, id: &MemberId, ctx: &mut Ctx<'_>) {
        if let Some(member) = self.detach(old_id) {
            self.attach(Member {
                id: id.clone(),
                ..member
            });
        }
        if let Some(target) = self.target.remove(old_id) {
            self.target.set(id.clone(), target);
        }
        for kind in MEMBER_RECORDS {
            ctx.mark_member(kind, old_id);
            ctx.mark_member(kind, id);
        }
    }

    fn member_of(&self, request: &HeartbeatRequest) -> Result<&Member, Refused> {
        check_instance(
            &self.static_members,
            &request.member_id,
            request.instance_id.as_deref(),
        )?;
        let member = self.members.get(request.member_id.as_str());
        member.ok_or_else(|| unknown_member(&request.member_id, &self.id))
    }

    /// Checks the id, the epoch and the reported tasks of a member that has joined before.
    fn check_alive(
        &mut self,
        request: &HeartbeatRequest,
        reported: Option<&Tasks>,
        ctx: &Ctx<'_>,
    ) -> Result<(), Refused> {
        self.refresh_layout(ctx);
        let member = self.member_of(request)?;
        let runs_no_more =
            || reported.is_some_and(|it| it.keys().all(|task| member.assigned.contains_key(task)));
        if let EpochCheck::Fenced(how) = check_epoch(
            request.member_epoch,
            member.epoch,
            member.previous_epoch,
            runs_no_more,
        ) {
            return Err(fenced_epoch(
                "streams",
                how,
                request.member_epoch,
                member.epoch,
            ));
        }
        let Some(layout) = self.layout.as_ref().filter(|it| it.problem.is_none()) else {
            return Ok(());
        };
        // A member may still hold a task of a source that was created again with fewer partitions.
        let is_known = |task: &&tasks::Task| {
            layout
                .tasks
                .get(&task.0)
                .is_some_and(|it| (0..it.count).contains(&task.1))
                || member.assigned.contains_key(task)
                || member.revoking.contains_key(task)
        };
        match reported.and_then(|it| it.keys().find(|task| !is_known(task))) {
            None => Ok(()),
            Some((subtopology, partition)) => {
                let message = format!(
                    "Task {partition} of subtopology {subtopology} does not exist in the topology."
                );
                Err(Refused::new(GroupError::InvalidRequest, message))
            }
        }
    }

    /// Takes the fields that the member has sent. Returns whether the assignor needs the change.
    fn update_member(
        &mut self,
        id: &MemberId,
        heartbeat: &StreamsHeartbeat,
        ctx: &mut Ctx<'_>,
    ) -> bool {
        let Some(member) = self.members.get_mut(id) else {
            return false;
        };
        let request = &heartbeat.request;
        for (kept, sent) in [
            (&mut member.task_offsets, &request.task_offsets),
            (&mut member.task_end_offsets, &request.task_end_offsets),
        ] {
            if let Some(sent) = sent {
                kept.clone_from(sent);
            }
        }
        let metadata = merged(member.metadata.clone(), heartbeat);
        if metadata == member.metadata {
            return false;
        }
        let has_moved = metadata.process_id != member.metadata.process_id;
        ctx.mark_member(kind::STREAMS_MEMBER, id);
        if let Some(member) = self.detach(id) {
            self.attach(Member { metadata, ..member });
        }
        has_moved
    }

    /// A member leaves. A static one that leaves for a restart keeps its tasks until its session expires.
    fn leave(
        &mut self,
        request: &HeartbeatRequest,
        ctx: &mut Ctx<'_>,
    ) -> Result<StreamsHeartbeatAnswer, Refused> {
        let id = self.member_of(request)?.id.clone();
        if request.shutdown_application {
            self.shutdown_by.get_or_insert_with(|| id.clone());
        }
        if request.member_epoch == LEAVE_EPOCH {
            self.remove(&id, ctx);
        } else if let Some(mut member) = self.detach(&id) {
            member.end_revocation();
            member.enter_epoch(STATIC_LEAVE_EPOCH);
            member.state = MemberState::Stable;
            self.attach(member);
            ctx.mark_member(kind::STREAMS_CURRENT, &id);
        }
        let response = HeartbeatResponse {
            member_id: id.to_string(),
            member_epoch: request.member_epoch,
            acceptable_recovery_lag: -1,
            statuses: Some(Vec::new()),
            ..HeartbeatResponse::default()
        };
        Ok(StreamsHeartbeatAnswer {
            response,
            missing_topics: Vec::new(),
        })
    }
}

/// The metadata of a member after its heartbeat.
fn merged(old: MemberValue, heartbeat: &StreamsHeartbeat) -> MemberValue {
    let request = &heartbeat.request;
    let joins = request.member_epoch == JOIN_EPOCH;
    MemberValue {
        instance_id: request.instance_id.clone().or(old.instance_id),
        rack_id: request.rack_id.clone().or(old.rack_id),
        client_id: heartbeat.client_id.clone(),
        client_host: heartbeat.client_host.clone(),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => old.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        topology_epoch: request
            .topology
            .as_ref()
            .map_or(old.topology_epoch, |it| it.epoch),
        process_id: request.process_id.clone().unwrap_or(old.process_id),
        endpoint: if joins {
            request.endpoint.clone()
        } else {
            request.endpoint.clone().or(old.endpoint)
        },
        client_tags: request.client_tags.clone().unwrap_or(old.client_tags),
    }
}
