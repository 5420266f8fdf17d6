//! A group of any kind: its offsets, its kind, and writing its state to the log. Requests are passed on to
//! the classic, consumer, share or streams group in it.

mod convert;
mod restore;
mod share;
mod state;
mod streams;

use std::sync::Arc;

use crate::api::{
    Effect, GroupListing, GroupRecord, GroupType, Heartbeat, JoinGroup, JoinRefused, LeavingMember,
    LeftMember, OffsetCommit, Reply, SyncGroup, Time, Token, WriteId,
};
use crate::classic::Classic;
use crate::codec::{CONSUMER_PROTOCOL_TYPE, kind};
use crate::consumer::{
    ConsumerGroup, ConsumerHeartbeat, Ctx, LEAVE_EPOCH, STATIC_LEAVE_EPOCH, VisibleTopics,
};
use crate::error::{GroupError, PersistError, ToGroupError};
use crate::modern::{PendingRecords, Refused, StateKey, TopicCatalog};
use crate::offsets::Offsets;
use crate::share::{self as sharing, ShareGroup};
use crate::step::{Purpose, Step};
use crate::streams::{PROTOCOL_TYPE as STREAMS_PROTOCOL_TYPE, StreamsGroup};
use crate::transactional::TransactionalOffsets;

pub use state::GroupState;

/// Number of rebalances that a group remembers.
const KEPT_REBALANCES: usize = 16;

/// The state of a group, by its type.
#[derive(Debug)]
pub(crate) enum Kind {
    Classic(Box<Classic>),
    Consumer(Box<ConsumerGroup>),
    Share(Box<ShareGroup>),
    Streams(Box<StreamsGroup>),
}

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: Arc<str>,
    kind: Kind,
    pub(crate) offsets: Offsets,
    pub(crate) transactional: TransactionalOffsets,
    /// Number of open writes of offsets.
    pub(crate) offset_writes: usize,
    /// While the group is being deleted: the keys whose tombstones are being written.
    deleting: Option<Vec<StateKey>>,
    pending: PendingRecords,
    /// The deadline under which the coordinator's [`dlog_coordination::Deadlines`] have the group.
    pub(crate) filed_deadline_ms: i64,
    /// The monotonic time of the last rebalances, and the number of members after each.
    pub(crate) rebalances: Vec<(i64, usize)>,
}

/// Borrows the parts of a group that a step of a consumer group needs at the same time.
macro_rules! consumer_step {
    ($group:ident, $consumer:ident, $ctx:ident, $step:ident) => {
        let Kind::Consumer($consumer) = &mut $group.kind else {
            return Default::default();
        };
        let mut $ctx = Ctx {
            config: &$step.config.consumer,
            topics: $step.topics,
            time: $step.time,
            pending: &mut $group.pending,
        };
    };
}

impl Group {
    pub(crate) fn new(id: Arc<str>, time: Option<Time>) -> Self {
        let kind = Kind::Classic(Box::new(Classic::new(id.clone(), time)));
        Self {
            id,
            kind,
            offsets: Offsets::default(),
            transactional: TransactionalOffsets::default(),
            offset_writes: 0,
            deleting: None,
            pending: PendingRecords::default(),
            filed_deadline_ms: i64::MAX,
            rebalances: Vec::new(),
        }
    }

    pub(crate) fn note_rebalance(&mut self, time: Time) {
        if self.rebalances.len() == KEPT_REBALANCES {
            self.rebalances.remove(0);
        }
        self.rebalances
            .push((time.monotonic_ms, self.member_count()));
    }

    pub(crate) fn classic(&self) -> Option<&Classic> {
        match &self.kind {
            Kind::Classic(classic) => Some(classic),
            Kind::Consumer(_) | Kind::Share(_) | Kind::Streams(_) => None,
        }
    }

    pub(crate) fn classic_mut(&mut self) -> Option<&mut Classic> {
        match &mut self.kind {
            Kind::Classic(classic) => Some(classic),
            Kind::Consumer(_) | Kind::Share(_) | Kind::Streams(_) => None,
        }
    }

    pub(crate) fn consumer(&self) -> Option<&ConsumerGroup> {
        match &self.kind {
            Kind::Consumer(consumer) => Some(consumer),
            Kind::Classic(_) | Kind::Share(_) | Kind::Streams(_) => None,
        }
    }

    pub(crate) fn state(&self) -> GroupState {
        match &self.kind {
            _ if self.deleting.is_some() => GroupState::Dead,
            Kind::Classic(classic) => classic.state,
            Kind::Consumer(consumer) => consumer.state(),
            Kind::Share(share) => share.state(),
            Kind::Streams(streams) => streams.state(),
        }
    }

    /// Whether the group has no state worth keeping and no open write, so that it can be dropped.
    pub(crate) fn is_blank(&self) -> bool {
        let blank = match &self.kind {
            Kind::Classic(classic) => classic.is_blank(),
            Kind::Consumer(consumer) => consumer.is_blank(),
            Kind::Share(share) => share.is_blank(),
            Kind::Streams(streams) => streams.is_blank(),
        };
        blank
            && self.deleting.is_none()
            && self.offsets.is_empty()
            && self.transactional.is_empty()
            && self.offset_writes == 0
            && self.pending.is_idle()
    }

    /// Whether the group has no members and none is joining.
    pub(crate) fn is_deserted(&self) -> bool {
        self.state() == GroupState::Empty
            && self
                .classic()
                .is_none_or(|classic| !classic.has_pending_members())
    }

    pub(crate) fn deadline_hint_ms(&self) -> i64 {
        match &self.kind {
            Kind::Classic(classic) => classic.deadline_hint_ms,
            Kind::Consumer(consumer) => consumer.deadline_hint_ms,
            Kind::Share(share) => share.deadline_hint_ms,
            Kind::Streams(streams) => streams.deadline_hint_ms,
        }
    }

    /// Tombstones for all records of the group except offsets. The group refuses requests until the result
    /// of the write is known.
    pub(crate) fn begin_delete(&mut self) -> Vec<GroupRecord> {
        match &mut self.kind {
            Kind::Classic(classic) => {
                classic.state = GroupState::Dead;
                self.pending.mark(StateKey::of_group(kind::CLASSIC_GROUP));
            }
            Kind::Consumer(_) | Kind::Share(_) | Kind::Streams(_) => self.mark_all(),
        }
        let (keys, records) = self.pending.take_records(&self.id, |_| None);
        self.deleting = Some(keys);
        records
    }

    /// Marks all records of a group with member epochs.
    fn mark_all(&mut self) {
        let keys = match &self.kind {
            Kind::Classic(_) => Vec::new(),
            Kind::Consumer(consumer) => consumer.keys(),
            Kind::Share(share) => share.keys(),
            Kind::Streams(streams) => streams.keys(),
        };
        keys.into_iter().for_each(|key| self.pending.mark(key));
    }

    /// Called when the tombstones could not all be written. The group stays, and records that may be
    /// missing are written with the next change.
    pub(crate) fn keep(&mut self) {
        for key in self.deleting.take().into_iter().flatten() {
            self.pending.mark(key);
        }
        if let Kind::Classic(classic) = &mut self.kind {
            // Set the field directly, because the group has been empty all the time: `state_since_ms`, from
            // which offsets expire, must not change.
            classic.state = GroupState::Empty;
        }
    }

    /// JoinGroup. A consumer group or streams group without members becomes a classic one.
    pub(crate) fn join(&mut self, request: JoinGroup, token: Token, step: &mut Step<'_>) {
        if self.deleting.is_some() {
            let error = GroupError::CoordinatorNotAvailable;
            step.refuse_join(token, error, &request.member_id);
            return;
        }
        if self.consumer().is_some_and(ConsumerGroup::is_empty)
            || self.streams().is_some_and(StreamsGroup::is_empty)
        {
            self.empty_becomes_classic(step);
        }
        match &mut self.kind {
            Kind::Classic(classic) => classic.join(request, token, step),
            Kind::Consumer(_) => {
                let outcome = self.classic_join(request, step);
                self.settle(token, Reply::Join(outcome), step);
            }
            Kind::Share(_) | Kind::Streams(_) => {
                let error = GroupError::InconsistentGroupProtocol;
                step.refuse_join(token, error, &request.member_id);
            }
        }
    }

    fn classic_join(
        &mut self,
        request: JoinGroup,
        step: &Step<'_>,
    ) -> Result<crate::api::Joined, JoinRefused> {
        match &mut self.kind {
            Kind::Consumer(consumer) => {
                let mut ctx = Ctx {
                    config: &step.config.consumer,
                    topics: step.topics,
                    time: step.time,
                    pending: &mut self.pending,
                };
                consumer.classic_join(request, &mut ctx)
            }
            Kind::Classic(_) | Kind::Share(_) | Kind::Streams(_) => Err(JoinRefused {
                error: GroupError::UnknownServerError,
                member_id: request.member_id,
            }),
        }
    }

    pub(crate) fn sync(&mut self, request: SyncGroup, token: Token, step: &mut Step<'_>) {
        match &mut self.kind {
            Kind::Classic(classic) => classic.sync(request, token, step),
            Kind::Consumer(consumer) => {
                let ctx = Ctx {
                    config: &step.config.consumer,
                    topics: step.topics,
                    time: step.time,
                    pending: &mut self.pending,
                };
                let outcome = consumer.classic_sync(&request, &ctx);
                self.settle(token, Reply::Sync(outcome), step);
            }
            Kind::Share(_) | Kind::Streams(_) => {
                step.reply(token, Reply::Sync(Err(GroupError::UnknownMemberId)));
            }
        }
    }

    pub(crate) fn heartbeat(&mut self, request: &Heartbeat, time: Time) -> Result<(), GroupError> {
        match &mut self.kind {
            Kind::Classic(classic) => classic.heartbeat(request, time),
            Kind::Consumer(consumer) => consumer.classic_heartbeat(request, time),
            Kind::Share(_) | Kind::Streams(_) => Err(GroupError::UnknownMemberId),
        }
    }

    /// Delays the answer to a successful heartbeat. Returns the longest delay in ms, or `None` to answer
    /// now. Only classic groups delay it: in the other groups a member needs several heartbeats for a
    /// rebalance.
    pub(crate) fn hold_heartbeat(
        &mut self,
        member_id: &str,
        token: Token,
        step: &mut Step<'_>,
    ) -> Option<i32> {
        match &mut self.kind {
            Kind::Classic(classic) => classic.hold_heartbeat(member_id, token, step),
            Kind::Consumer(_) | Kind::Share(_) | Kind::Streams(_) => None,
        }
    }

    pub(crate) fn release_heartbeat(
        &mut self,
        member_id: &str,
        token: Token,
        can_wait: bool,
        step: &mut Step<'_>,
    ) {
        if let Kind::Classic(classic) = &mut self.kind {
            classic.release_heartbeat(member_id, token, can_wait, step);
        }
    }

    pub(crate) fn leave(
        &mut self,
        leaving: Vec<LeavingMember>,
        step: &mut Step<'_>,
    ) -> Result<Vec<LeftMember>, GroupError> {
        if let Kind::Classic(classic) = &mut self.kind {
            return classic.leave(leaving, step);
        }
        if let Kind::Share(_) | Kind::Streams(_) = &self.kind {
            return Err(GroupError::UnknownMemberId);
        }
        let left = self.consumer_leave(leaving, step);
        if left.iter().any(|member| member.error.is_none()) {
            self.departed(step);
        }
        self.flush(step);
        Ok(left)
    }

    fn consumer_leave(&mut self, leaving: Vec<LeavingMember>, step: &Step<'_>) -> Vec<LeftMember> {
        consumer_step!(self, consumer, ctx, step);
        consumer.classic_leave(leaving, &mut ctx)
    }

    /// ConsumerGroupHeartbeat. Converts a classic group to a consumer group if that is allowed.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        visible: Option<VisibleTopics<'_>>,
        token: Token,
        step: &mut Step<'_>,
    ) {
        let outcome = if self.deleting.is_some() {
            Err(GroupError::CoordinatorNotAvailable.into())
        } else {
            self.try_consumer_heartbeat(request, visible, step)
        };
        self.settle(token, Reply::ConsumerHeartbeat(outcome), step);
    }

    fn try_consumer_heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        visible: Option<VisibleTopics<'_>>,
        step: &mut Step<'_>,
    ) -> Result<crate::consumer::ConsumerHeartbeatAnswer, Refused> {
        if request.member_epoch == crate::consumer::JOIN_EPOCH {
            self.become_consumer(request, step)?;
        }
        let Kind::Consumer(consumer) = &mut self.kind else {
            let message = format!("Group {} is not a consumer group.", self.id);
            return Err(Refused::new(GroupError::GroupIdNotFound, message));
        };
        let mut ctx = Ctx {
            config: &step.config.consumer,
            topics: step.topics,
            time: step.time,
            pending: &mut self.pending,
        };
        if !matches!(request.member_epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH) {
            return consumer.heartbeat(request, visible, &mut ctx);
        }
        let (heartbeat, is_gone) = consumer.leave(request, &mut ctx)?;
        if is_gone {
            self.departed(step);
        }
        Ok(heartbeat)
    }

    pub(crate) fn tick(&mut self, step: &mut Step<'_>) {
        if let Kind::Classic(classic) = &mut self.kind {
            classic.tick(step);
        } else if self.consumer_tick(step) {
            self.departed(step);
        }
        self.share_tick(step);
        self.with_streams(step, StreamsGroup::tick);
        self.flush(step);
    }

    fn consumer_tick(&mut self, step: &Step<'_>) -> bool {
        consumer_step!(self, consumer, ctx, step);
        consumer.tick(&mut ctx)
    }

    /// Whether the sender may commit.
    pub(crate) fn check_commit(
        &mut self,
        request: &OffsetCommit,
        transactional: bool,
        topics: &dyn TopicCatalog,
        time: Time,
    ) -> Result<(), GroupError> {
        if self.deleting.is_some() {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        match &mut self.kind {
            Kind::Classic(classic) => classic.check_commit(request, transactional, time),
            Kind::Consumer(consumer) => consumer.check_commit(request, transactional, topics),
            Kind::Share(_) => Err(GroupError::GroupIdNotFound),
            Kind::Streams(streams) => streams.check_commit(request, transactional),
        }
    }

    /// Whether a member with this id and epoch may read offsets.
    pub(crate) fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), GroupError> {
        match &self.kind {
            Kind::Consumer(consumer) => consumer.check_fetch(member_id, epoch),
            Kind::Streams(streams) => streams.check_fetch(member_id, epoch),
            Kind::Classic(_) | Kind::Share(_) => Ok(()),
        }
    }

    pub(crate) fn listing(&self) -> GroupListing {
        let protocol_type = match &self.kind {
            Kind::Classic(classic) => classic.protocol_type.clone().unwrap_or_default(),
            Kind::Consumer(_) => CONSUMER_PROTOCOL_TYPE.to_owned(),
            Kind::Share(_) => sharing::PROTOCOL_TYPE.to_owned(),
            Kind::Streams(_) => STREAMS_PROTOCOL_TYPE.to_owned(),
        };
        GroupListing {
            group_id: self.id.clone(),
            protocol_type,
            state: self.state(),
            group_type: self.group_type(),
        }
    }

    pub(crate) fn group_type(&self) -> GroupType {
        match &self.kind {
            Kind::Classic(_) => GroupType::Classic,
            Kind::Consumer(_) => GroupType::Consumer,
            Kind::Share(_) => GroupType::Share,
            Kind::Streams(_) => GroupType::Streams,
        }
    }

    /// Number of members.
    pub(crate) fn member_count(&self) -> usize {
        match &self.kind {
            Kind::Classic(classic) => classic.member_count(),
            Kind::Consumer(consumer) => consumer.member_count(),
            Kind::Share(share) => share.member_count(),
            Kind::Streams(streams) => streams.member_count(),
        }
    }

    /// The generation, or the group epoch: it rises with each rebalance.
    pub(crate) fn epoch(&self) -> i32 {
        match &self.kind {
            Kind::Classic(classic) => classic.generation,
            Kind::Consumer(consumer) => consumer.epoch(),
            Kind::Share(share) => share.epoch(),
            Kind::Streams(streams) => streams.epoch(),
        }
    }

    /// Whether a member is subscribed to the topic.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        match &self.kind {
            Kind::Classic(classic) => classic.is_subscribed(topic),
            Kind::Consumer(consumer) => consumer.is_subscribed(topic),
            Kind::Share(share) => share.is_subscribed(topic),
            Kind::Streams(streams) => streams.is_subscribed(topic),
        }
    }

    /// Whether the group knows the topics that its members read.
    pub(crate) fn is_consumer_group(&self) -> bool {
        match &self.kind {
            Kind::Classic(classic) => classic.is_consumer_group(),
            Kind::Consumer(_) | Kind::Streams(_) => true,
            Kind::Share(_) => false,
        }
    }

    /// This broker is no longer the group's coordinator: answers waiting requests with an error.
    pub(crate) fn resign(&mut self, step: &mut Step<'_>) {
        if let Kind::Classic(classic) = &mut self.kind {
            classic.resign(step);
        }
        for (token, reply) in self.pending.abandon() {
            let reply = failed(reply, GroupError::NotCoordinator);
            step.reply(token, reply);
        }
    }

    /// The group was deleted. Answers the requests that still wait.
    pub(crate) fn bury(mut self, out: &mut Vec<Effect>) {
        for (token, reply) in self.pending.abandon() {
            out.push(Effect::Reply { token, reply });
        }
    }

    /// Writes the changed records, and answers when they and all earlier ones are in the log.
    fn settle(&mut self, token: Token, reply: Reply, step: &mut Step<'_>) {
        self.flush(step);
        let at_once = match &reply {
            Reply::Join(outcome) => outcome.is_err(),
            Reply::Sync(outcome) => outcome.is_err(),
            Reply::ConsumerHeartbeat(outcome) => outcome.is_err(),
            Reply::ShareHeartbeat(outcome) => outcome.is_err(),
            Reply::ShareState(outcome) => outcome.is_err(),
            Reply::StreamsHeartbeat(outcome) => outcome.is_err(),
            _ => false,
        };
        if at_once {
            step.reply(token, reply);
        } else if let Some(reply) = self.pending.hold(token, reply) {
            step.reply(token, reply);
        }
    }

    /// Writes the records of all marked keys.
    fn flush(&mut self, step: &mut Step<'_>) {
        if self.pending.is_clean() || self.deleting.is_some() {
            return;
        }
        // Wait until the leader's assignment is stored: a record made now would still have the old one, and
        // overwrite it.
        let assigns = self.classic().is_some_and(Classic::is_storing_assignment);
        let later = assigns
            && self
                .pending
                .unmark(&StateKey::of_group(kind::CLASSIC_GROUP));
        if !self.pending.is_clean() {
            self.write_marked(step);
        }
        if later {
            self.pending.mark(StateKey::of_group(kind::CLASSIC_GROUP));
        }
    }

    fn write_marked(&mut self, step: &mut Step<'_>) {
        let state = &self.kind;
        let (keys, records) = self.pending.take_records(&self.id, |key| match state {
            Kind::Classic(classic) if key.kind == kind::CLASSIC_GROUP => classic.value(),
            Kind::Classic(_) => None,
            Kind::Consumer(consumer) => consumer.value_of(key),
            Kind::Share(share) => share.value_of(key),
            Kind::Streams(streams) => streams.value_of(key),
        });
        let write = step.persist(&self.id, records, Purpose::State);
        self.pending.wrote(write, keys);
    }

    /// Handles the result of writing the group's state.
    pub(crate) fn state_written(
        &mut self,
        write: WriteId,
        result: Result<(), PersistError>,
        step: &mut Step<'_>,
    ) {
        for (token, reply, error) in self.pending.ended(write, result) {
            let reply = match error {
                Some(error) => failed(reply, error.for_group()),
                None => reply,
            };
            step.reply(token, reply);
        }
    }
}

/// The answer of the same type with an error.
fn failed(reply: Reply, error: GroupError) -> Reply {
    match reply {
        Reply::Join(Ok(joined)) => Reply::Join(Err(JoinRefused {
            error,
            member_id: joined.member_id,
        })),
        Reply::Sync(_) => Reply::Sync(Err(error)),
        Reply::ConsumerHeartbeat(_) => Reply::ConsumerHeartbeat(Err(error.into())),
        Reply::ShareHeartbeat(_) => Reply::ShareHeartbeat(Err(error.into())),
        Reply::ShareState(_) => Reply::ShareState(Err(error)),
        Reply::StreamsHeartbeat(_) => Reply::StreamsHeartbeat(Err(error.into())),
        other => other,
    }
}
