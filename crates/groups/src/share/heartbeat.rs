//! ShareGroupHeartbeat: a member joins, is alive or leaves; and computing the target assignment.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use crate::api::Time;
use crate::codec::kind;
use crate::config::INITIALIZE_RETRY_INTERVAL_MS;
use crate::consumer::{JOIN_EPOCH, LEAVE_EPOCH};
use crate::error::GroupError;
use crate::modern::{EpochCheck, Refused, StateKey, TopicIdPartition, check_epoch, shared_names};

use super::simple::{self, Candidate};
use super::{
    Ctx, Member, MemberId, ShareGroup, ShareHeartbeat, ShareHeartbeatAnswer, ShareStateChange,
    ToInitialize,
};

/// Up to this many members, a new target is computed at once. In larger groups targets are
/// `share.assignment.interval.ms` apart (KIP-1263).
const FEW_MEMBERS: usize = 50;

impl ShareGroup {
    /// A member joins or is alive. `request` has passed the checks that need no group.
    pub(crate) fn heartbeat(
        &mut self,
        request: ShareHeartbeat,
        ctx: &mut Ctx<'_>,
    ) -> Result<ShareHeartbeatAnswer, Refused> {
        let joins = request.member_epoch == JOIN_EPOCH;
        let member_id: MemberId = request.member_id.as_str().into();
        self.check_room(&member_id, ctx)?;
        let is_new = self.enter(&member_id, request.member_epoch)?;
        self.settings = request.settings;
        let told_all = joins || request.topic_names.is_some();
        let had = self
            .members
            .get(&member_id)
            .map(|member| member.assigned.clone());
        let asks_anew = self.change_member(&member_id, request, ctx) || is_new;
        if self.state_partitions.forget_gone(ctx.topics) {
            ctx.pending
                .mark(StateKey::of_group(kind::SHARE_STATE_PARTITIONS));
        }
        let can_have_more = !self.target.is_behind() && self.has_unassigned();
        self.refresh(asks_anew || can_have_more, ctx);
        self.retarget(ctx);
        self.reconcile(&member_id, asks_anew, ctx);
        self.refresh_session(&member_id, ctx.time);
        let to_initialize = self.find_missing(ctx);
        let Some(member) = self.members.get(&member_id) else {
            return Err(GroupError::UnknownServerError.into());
        };
        let told = told_all || had.as_ref() != Some(&member.assigned);
        Ok(ShareHeartbeatAnswer {
            member_id: member_id.to_string(),
            member_epoch: member.epoch,
            heartbeat_interval_ms: self.settings.heartbeat_interval_ms,
            assignment: told.then(|| member.assigned.clone()),
            to_initialize,
        })
    }

    fn check_room(&self, member_id: &str, ctx: &Ctx<'_>) -> Result<(), Refused> {
        if self.members.len() < ctx.config.max_size || self.members.contains_key(member_id) {
            return Ok(());
        }
        Err(Refused::new(
            GroupError::GroupMaxSizeReached,
            format!(
                "The share group has reached its maximum capacity of {} members.",
                ctx.config.max_size
            ),
        ))
    }

    /// Finds the member, or creates it if it joins. Returns whether it is new.
    fn enter(&mut self, member_id: &MemberId, epoch: i32) -> Result<bool, Refused> {
        let Some(member) = self.members.get(member_id) else {
            if epoch != JOIN_EPOCH {
                return Err(self.unknown(member_id));
            }
            let member = Member::new(member_id.clone());
            self.members.insert(member_id.clone(), member);
            return Ok(true);
        };
        if epoch == JOIN_EPOCH {
            return Ok(false);
        }
        match check_epoch(epoch, member.epoch, member.previous_epoch, || true) {
            EpochCheck::Current | EpochCheck::Previous => Ok(false),
            EpochCheck::Fenced(how) => {
                let previous = match how {
                    "smaller" => format!(
                        ", and it does not match the previous member epoch ({})",
                        member.previous_epoch
                    ),
                    _ => String::new(),
                };
                Err(Refused::new(
                    GroupError::FencedMemberEpoch,
                    format!(
                        "The share group member has a {how} member epoch ({epoch}) than the one known by the group coordinator ({}){previous}. The member must abandon all its partitions and rejoin.",
                        member.epoch
                    ),
                ))
            }
        }
    }

    fn unknown(&self, member_id: &str) -> Refused {
        Refused::new(
            GroupError::UnknownMemberId,
            format!("Member {member_id} is not a member of group {}.", self.id),
        )
    }

    /// Updates the member. True when its subscription changed.
    fn change_member(
        &mut self,
        member_id: &str,
        request: ShareHeartbeat,
        ctx: &mut Ctx<'_>,
    ) -> bool {
        let Some(before) = self.members.get(member_id).cloned() else {
            return false;
        };
        let names = request.topic_names.map(|names| self.shared_names(names));
        let next = Member {
            rack_id: request.rack_id.map(Arc::from).or(before.rack_id.clone()),
            client_id: request.client_id.into(),
            client_host: request.client_host.into(),
            topic_names: names.unwrap_or_else(|| before.topic_names.clone()),
            ..before.clone()
        };
        let asks_anew = before.topic_names != next.topic_names;
        let is_same = !asks_anew
            && before.rack_id == next.rack_id
            && before.client_id == next.client_id
            && before.client_host == next.client_host;
        if !is_same {
            Self::mark(ctx, kind::SHARE_MEMBER, &next.id);
        }
        if asks_anew {
            self.subscriptions.add(&next.topic_names, None);
            self.subscriptions.remove(&before.topic_names, None);
        }
        self.members.insert(next.id.clone(), next);
        asks_anew
    }

    pub(super) fn shared_names(&self, names: Vec<String>) -> Arc<[Arc<str>]> {
        // Members of a group mostly subscribe to the same topics, so looking at the first few is enough.
        let others = self.members.values().take(3);
        shared_names(names, others.map(|member| &member.topic_names))
    }

    /// Looks at the topics again, if a subscription or the cluster's topics have changed. Raises the
    /// group's epoch if that may change the assignment.
    pub(super) fn refresh(&mut self, asks_anew: bool, ctx: &mut Ctx<'_>) {
        let version = ctx.topics.version();
        let mut changed = asks_anew;
        if changed || self.checked_version != Some(version) {
            self.checked_version = Some(version);
            let hash = self.subscriptions.metadata_hash(ctx.topics);
            changed |= hash != self.target.metadata_hash;
            self.target.metadata_hash = hash;
        }
        if changed {
            self.bump(ctx);
        }
    }

    /// Whether a subscribed and initialised partition is assigned to no member.
    fn has_unassigned(&self) -> bool {
        let targets = self.target.members();
        let mut given: BTreeSet<TopicIdPartition> = BTreeSet::new();
        given.extend(targets.flat_map(|(_, parts)| parts.iter()));
        self.state_partitions
            .initialized_named()
            .any(|(name, part)| self.subscriptions.contains(name) && !given.contains(&part))
    }

    /// Computes the target assignment for the present epoch.
    fn retarget(&mut self, ctx: &mut Ctx<'_>) {
        if !self.target.is_behind() {
            return;
        }
        let interval_ms = i64::from(self.settings.assignment_interval_ms);
        let is_early = self.target.is_younger_than(interval_ms, ctx.time);
        if is_early && self.members.len() > FEW_MEMBERS {
            return;
        }
        let candidates: Vec<Candidate<'_>> = self
            .members
            .values()
            .map(|member| Candidate {
                id: &member.id,
                topics: topic_ids(member, ctx),
                current: self.target.of(&member.id),
            })
            .collect();
        let mut asked: BTreeSet<Uuid> = BTreeSet::new();
        asked.extend(candidates.iter().flat_map(|c| c.topics.iter().copied()));
        let parts: Vec<TopicIdPartition> = asked
            .into_iter()
            .flat_map(|id| self.state_partitions.of_topic(id))
            .filter(|part| self.state_partitions.is_initialized(part))
            .collect();
        let assigned = simple::assign(&candidates, &parts, simple::MAX_ASSIGNMENTS);
        for member_id in self.target.install(assigned, ctx.time) {
            Self::mark(ctx, kind::SHARE_TARGET_MEMBER, &member_id);
        }
        ctx.pending.mark(StateKey::of_group(kind::SHARE_TARGET));
    }

    /// Gives the member its target assignment and epoch.
    fn reconcile(&mut self, member_id: &str, asks_anew: bool, ctx: &mut Ctx<'_>) {
        let epoch = self.target.assignment_epoch;
        let Some(member) = self.members.get_mut(member_id) else {
            return;
        };
        if member.epoch == epoch && !asks_anew {
            return;
        }
        // The target may be older than the subscription, so leave out topics to which the member is no
        // longer subscribed.
        let asked = topic_ids(member, ctx);
        let target = self.target.of(member_id);
        let assigned = target
            .iter()
            .filter(|part| asked.contains(&part.0))
            .collect();
        if member.epoch == epoch && member.assigned == assigned {
            return;
        }
        if member.epoch != epoch {
            member.previous_epoch = member.epoch;
            member.epoch = epoch;
        }
        member.assigned = assigned;
        let id = member.id.clone();
        Self::mark(ctx, kind::SHARE_CURRENT, &id);
    }

    pub(super) fn refresh_session(&mut self, member_id: &str, time: Time) {
        let session_ms = i64::from(self.settings.session_timeout_ms.max(0));
        let deadline_ms = time.monotonic_ms.saturating_add(session_ms);
        if let Some(member) = self.members.get_mut(member_id) {
            member.session_deadline_ms = deadline_ms;
            self.arm(deadline_ms);
        }
    }

    /// Subscribed partitions whose state is not initialised. The caller initialises them now.
    fn find_missing(&mut self, ctx: &mut Ctx<'_>) -> ToInitialize {
        let retry_ms = INITIALIZE_RETRY_INTERVAL_MS;
        let names = self.subscriptions.names();
        let topics = names.filter_map(|name| ctx.topics.topic(name));
        let missing: Vec<(TopicIdPartition, i64)> = topics
            .flat_map(|topic| {
                let topic = (topic.id, topic.partitions);
                self.state_partitions.missing(topic, ctx.time, retry_ms)
            })
            .collect();
        if !missing.is_empty() {
            let parts: Vec<TopicIdPartition> = missing.iter().map(|(part, _)| *part).collect();
            self.change_state(&ShareStateChange::Initializing(parts), ctx);
        }
        ToInitialize {
            state_epoch: self.target.group_epoch,
            parts: missing,
        }
    }

    /// Notes a change of the state of share-partitions.
    pub(crate) fn change_state(&mut self, change: &ShareStateChange, ctx: &mut Ctx<'_>) {
        match change {
            ShareStateChange::Initializing(parts) => {
                self.state_partitions.begin(parts, ctx.topics, ctx.time);
            }
            ShareStateChange::Initialized(parts) => self.state_partitions.finish(parts, ctx.topics),
            ShareStateChange::NotInitialized(parts) => self.state_partitions.give_up(parts),
            ShareStateChange::Deleting(ids) => self.state_partitions.begin_delete(ids, ctx.topics),
            ShareStateChange::Deleted(ids) => self.state_partitions.finish_delete(ids),
        }
        self.state_partitions.is_stored = true;
        ctx.pending
            .mark(StateKey::of_group(kind::SHARE_STATE_PARTITIONS));
    }

    /// A member leaves.
    pub(crate) fn leave(
        &mut self,
        member_id: &str,
        ctx: &mut Ctx<'_>,
    ) -> Result<ShareHeartbeatAnswer, Refused> {
        if !self.members.contains_key(member_id) {
            return Err(self.unknown(member_id));
        }
        self.remove(member_id, ctx);
        self.refresh(true, ctx);
        if self.members.is_empty() {
            // Without members there is nothing to assign.
            self.target.assignment_epoch = self.target.group_epoch;
            ctx.pending.mark(StateKey::of_group(kind::SHARE_TARGET));
        }
        Ok(ShareHeartbeatAnswer {
            member_id: member_id.to_owned(),
            member_epoch: LEAVE_EPOCH,
            heartbeat_interval_ms: 0,
            assignment: None,
            to_initialize: ToInitialize::default(),
        })
    }
}

fn topic_ids(member: &Member, ctx: &Ctx<'_>) -> BTreeSet<Uuid> {
    let found = member
        .topic_names
        .iter()
        .filter_map(|name| ctx.topics.topic(name));
    let mut ids = BTreeSet::new();
    ids.extend(found.map(|topic| topic.id));
    ids
}
