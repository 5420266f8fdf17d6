//! ConsumerGroupHeartbeat: a member joins, is alive, or leaves.

use std::sync::Arc;

use crate::api::Time;
use crate::error::GroupError;
use crate::modern::{
    Assignor, EpochCheck, Refused, StateKey, check_epoch, check_instance, fenced_epoch, group_full,
    unknown_member, unreleased_instance,
};

use super::member::{Member, MemberId, MemberState};
use super::update::MemberChange;
use super::{
    ConsumerGroup, ConsumerHeartbeat, ConsumerHeartbeatAnswer, Ctx, JOIN_EPOCH, LEAVE_EPOCH,
    STATIC_LEAVE_EPOCH, VisibleTopics,
};

impl ConsumerGroup {
    /// A member joins or is alive. `request` has passed the checks that need no group.
    pub(crate) fn heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        visible: Option<VisibleTopics<'_>>,
        ctx: &mut Ctx<'_>,
    ) -> Result<ConsumerHeartbeatAnswer, Refused> {
        self.settings = request.settings;
        let joins = request.member_epoch == JOIN_EPOCH;
        let complete = is_complete(request);
        let change = MemberChange {
            instance_id: request.instance_id.clone(),
            rack_id: request.rack_id.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|&ms| ms >= 0),
            topic_names: request.topic_names.clone(),
            topic_regex: request.topic_regex.clone(),
            principal: visible.map(|visible| visible.principal.into()),
            assignor: request.server_assignor.as_deref().and_then(Assignor::find),
            classic: None,
        };
        self.check_regex(&change)?;
        let (member_id, is_new) = if joins {
            self.enter(request, ctx)?
        } else {
            (self.known(request)?, false)
        };
        let had = self.members.get(&member_id).map(|m| m.assigned.clone());
        let changed = self.change_member(&member_id, change, ctx) || is_new;
        let matched = self.match_expressions(visible, ctx);
        self.refresh(changed || matched, ctx);
        self.retarget(true, ctx);
        let owned = request.owned.as_ref();
        self.reconcile(&member_id, owned, changed && !is_new, ctx);
        self.refresh_session(&member_id, ctx.time);
        let Some(member) = self.members.get(&member_id) else {
            return Err(GroupError::UnknownServerError.into());
        };
        let told = joins || complete || had.as_ref() != Some(&member.assigned);
        Ok(ConsumerHeartbeatAnswer {
            member_id: member_id.to_string(),
            member_epoch: member.epoch,
            heartbeat_interval_ms: self.interval_for(member, ctx),
            assignment: told.then(|| member.assigned.assignment()),
        })
    }

    /// The heartbeat interval for the member. It is shorter until the member has all its partitions, so
    /// that rebalances end soon.
    fn interval_for(&self, member: &Member, ctx: &Ctx<'_>) -> i32 {
        let interval_ms = self.settings.heartbeat_interval_ms;
        let moves = self.target.is_behind() || member.state != MemberState::Stable;
        if moves {
            interval_ms.min(ctx.config.limits.hurried_heartbeat_interval_ms)
        } else {
            interval_ms
        }
    }

    pub(super) fn refresh_session(&mut self, member_id: &str, time: Time) {
        let session_ms = self.settings.session_timeout_ms;
        let Some(member) = self.members.get_mut(member_id) else {
            return;
        };
        let session_ms = match &member.classic {
            Some(classic) => classic.session_timeout_ms,
            None => session_ms,
        };
        member.session_deadline_ms = time.monotonic_ms + i64::from(session_ms.max(0));
        let deadline_ms = member.deadline_ms();
        self.arm(deadline_ms);
    }

    /// Finds the joining member: an existing one, a static one that returns with a new id, or a new one.
    fn enter(
        &mut self,
        request: &ConsumerHeartbeat,
        ctx: &mut Ctx<'_>,
    ) -> Result<(MemberId, bool), Refused> {
        let member_id: MemberId = if request.member_id.is_empty() {
            request.member_uuid.to_string().into()
        } else {
            request.member_id.as_str().into()
        };
        let holder = request
            .instance_id
            .as_deref()
            .and_then(|id| self.static_members.get(id))
            .cloned();
        match holder {
            Some(holder) if holder == member_id => Ok((member_id, false)),
            Some(holder) => {
                let free = self.members.get(&holder).is_none_or(|member| {
                    member.epoch == STATIC_LEAVE_EPOCH || member.classic.is_some()
                });
                if !free {
                    let instance = request.instance_id.as_deref().unwrap_or_default();
                    return Err(unreleased_instance(&member_id, instance, &holder));
                }
                if self.members.contains_key(&member_id) {
                    return Err(GroupError::UnknownMemberId.into());
                }
                self.replace(&holder, &member_id, ctx);
                Ok((member_id, false))
            }
            None if self.members.contains_key(&member_id) => Ok((member_id, false)),
            None => {
                self.check_room(ctx)?;
                self.insert(Member::new(member_id.clone()), ctx);
                Ok((member_id, true))
            }
        }
    }

    pub(super) fn check_room(&self, ctx: &Ctx<'_>) -> Result<(), Refused> {
        if self.members.len() < ctx.config.max_size {
            return Ok(());
        }
        Err(group_full("consumer", ctx.config.max_size))
    }

    /// The member of a request, after checking its member id and instance id.
    fn member_of(&self, member_id: &str, instance_id: Option<&str>) -> Result<&Member, Refused> {
        check_instance(&self.static_members, member_id, instance_id)?;
        let member = self.members.get(member_id);
        member.ok_or_else(|| unknown_member(member_id, &self.id))
    }

    fn known(&self, request: &ConsumerHeartbeat) -> Result<MemberId, Refused> {
        let member = self.member_of(&request.member_id, request.instance_id.as_deref())?;
        let owned = request.owned.as_ref();
        let checked = check_epoch(
            request.member_epoch,
            member.epoch,
            member.previous_epoch,
            || owned.is_some_and(|owned| member.assigned.covers(owned)),
        );
        match checked {
            EpochCheck::Current | EpochCheck::Previous => Ok(member.id.clone()),
            EpochCheck::Fenced(how) => Err(fenced_epoch(
                "consumer",
                how,
                request.member_epoch,
                member.epoch,
            )),
        }
    }

    /// A member leaves, or a static one leaves temporarily. Returns whether it was removed; its partitions
    /// must then be assigned to others.
    pub(crate) fn leave(
        &mut self,
        request: &ConsumerHeartbeat,
        ctx: &mut Ctx<'_>,
    ) -> Result<(ConsumerHeartbeatAnswer, bool), Refused> {
        self.settings = request.settings;
        let member_id = {
            let member = self.member_of(&request.member_id, request.instance_id.as_deref())?;
            member.id.clone()
        };
        let is_gone = request.member_epoch == LEAVE_EPOCH;
        if is_gone {
            self.remove(&member_id, ctx);
        } else {
            self.step_aside(&member_id, ctx);
        }
        let heartbeat = ConsumerHeartbeatAnswer {
            member_id: member_id.to_string(),
            member_epoch: request.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        };
        Ok((heartbeat, is_gone))
    }

    /// A static member leaves temporarily, and keeps its partitions until its session expires.
    fn step_aside(&mut self, member_id: &MemberId, ctx: &mut Ctx<'_>) {
        let Some(member) = self.members.get_mut(member_id) else {
            return;
        };
        member.previous_epoch = member.epoch;
        member.epoch = STATIC_LEAVE_EPOCH;
        member.state = MemberState::Stable;
        member.required_step = None;
        let revoking = std::mem::take(&mut member.revoking);
        self.release(member_id, &revoking);
        Self::mark(ctx, crate::codec::kind::CONSUMER_CURRENT, member_id);
    }

    /// Called after members were removed, to assign their partitions to others.
    pub(crate) fn after_departure(&mut self, ctx: &mut Ctx<'_>) {
        self.refresh(true, ctx);
        if self.members.is_empty() {
            // Without members there is nothing to assign.
            self.target.assignment_epoch = self.target.group_epoch;
            ctx.pending
                .mark(StateKey::of_group(crate::codec::kind::CONSUMER_TARGET));
        }
    }

    /// Removes these members.
    pub(crate) fn remove_all<'a>(
        &mut self,
        member_ids: impl IntoIterator<Item = &'a Arc<str>>,
        ctx: &mut Ctx<'_>,
    ) {
        for member_id in member_ids {
            self.remove(member_id, ctx);
        }
    }
}

/// Whether the request has all fields. It is then answered with the whole assignment, because the member has just
/// started, or did not get the last answer.
fn is_complete(request: &ConsumerHeartbeat) -> bool {
    request.member_epoch == JOIN_EPOCH
        || (request.rebalance_timeout_ms >= 0
            && (request.topic_names.is_some() || request.topic_regex.is_some())
            && request.owned.is_some())
}
