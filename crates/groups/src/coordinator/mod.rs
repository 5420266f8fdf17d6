//! The coordinator: all groups of a partition, their deadlines, and the open writes. It checks requests as
//! far as that does not depend on the group, and passes them on.

mod admin;
mod checks;
mod consumer;
mod copies;
mod expiry;
mod figures;
mod heartbeat;
mod load;
mod offsets;
mod progress;
mod share;
mod streams;
mod transactions;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use dlog_coordination::{Action, Deadlines, LogEntry, Phase, StateMachine, Sweep};

use crate::api::{
    Effect, JoinGroup, LeaveGroup, LeftMember, Reply, SyncGroup, Time, Token, WriteId,
};
use crate::config::GroupConfig;
use crate::error::{GroupError, PersistError};
use crate::group::Group;
use crate::modern::{NoTopics, TopicCatalog};
use crate::offsets::TopicNames;
use crate::step::{Step, Writes};

pub use copies::{CopyOutcome, OffsetCopy};
pub use figures::GroupFigures;
pub use load::Applied;
pub use progress::{AssignedMember, GroupProgress};

/// The groups of one partition of `__consumer_offsets`. See the crate's documentation for how it
/// is driven.
#[derive(Debug)]
pub struct GroupCoordinator {
    config: GroupConfig,
    topics: Arc<dyn TopicCatalog>,
    phase: Phase,
    /// Ordered, so that the same inputs give the same effects in the same order.
    groups: BTreeMap<Arc<str>, Group>,
    names: TopicNames,
    /// By producer id, the groups with pending offsets of its open transaction.
    in_transaction: BTreeMap<i64, BTreeSet<Arc<str>>>,
    /// `Group::filed_deadline_ms` of the groups that have one, with the group's id.
    deadlines: Deadlines,
    writes: Writes,
    sweep: Sweep,
    /// Rebalances since this coordinator began.
    rebalances: u64,
}

impl StateMachine for GroupCoordinator {
    type Reply = Reply;
    type Work = Infallible;
    type Effect = Effect;

    fn finish_loading(&mut self, time: Time, out: &mut Vec<Effect>) {
        self.finish_loading(time, out);
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        self.next_deadline_ms()
    }

    fn tick(&mut self, time: Time, out: &mut Vec<Effect>) {
        self.tick(time, out);
    }

    fn resign(&mut self, time: Time, out: &mut Vec<Effect>) {
        self.resign(time, out);
    }

    fn persisted(
        &mut self,
        time: Time,
        write: WriteId,
        result: Result<(), PersistError>,
        out: &mut Vec<Effect>,
    ) {
        self.persisted(time, write, result, out);
    }
}

impl From<Effect> for Action<Reply, Infallible> {
    fn from(effect: Effect) -> Self {
        match effect {
            Effect::Reply { token, reply } => Self::Reply { token, reply },
            Effect::Persist { write, records } => Self::Append {
                write,
                entry: LogEntry::Records(records),
            },
            Effect::PersistInTransaction {
                write,
                producer,
                records,
            } => Self::Append {
                write,
                entry: LogEntry::InTransaction { producer, records },
            },
            Effect::PersistMarker { write, marker } => Self::Append {
                write,
                entry: LogEntry::Marker(marker),
            },
        }
    }
}

impl GroupCoordinator {
    /// A coordinator that has not loaded the log yet: see [`apply_record`](Self::apply_record) and
    /// [`finish_loading`](Self::finish_loading).
    pub fn new(config: GroupConfig) -> Self {
        Self {
            config,
            topics: Arc::new(NoTopics),
            phase: Phase::Loading,
            groups: BTreeMap::new(),
            names: TopicNames::default(),
            in_transaction: BTreeMap::new(),
            deadlines: Deadlines::default(),
            writes: Writes::default(),
            sweep: Sweep::default(),
            rebalances: 0,
        }
    }

    /// The settings in force.
    pub fn config(&self) -> &GroupConfig {
        &self.config
    }

    /// Replaces the settings; they apply to what happens from now on.
    pub fn set_config(&mut self, config: GroupConfig) {
        self.config = config;
    }

    /// Sets the topics of the cluster. Each group looks at them at the next heartbeat of a member.
    pub fn set_topics(&mut self, topics: Arc<dyn TopicCatalog>) {
        self.topics = topics;
    }

    /// How many groups there are.
    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// JoinGroup. Answered with [`Reply::Join`], when the rebalance completes at the latest.
    pub fn join_group(
        &mut self,
        time: Time,
        mut request: JoinGroup,
        token: Token,
        out: &mut Vec<Effect>,
    ) {
        let group_id: Arc<str> = request.group_id.as_str().into();
        let admitted = self
            .check_join(&mut request)
            .and_then(|()| self.group_for_join(&group_id, &request.member_id, time));
        if let Err(error) = admitted {
            self.step(time, out)
                .refuse_join(token, error, &request.member_id);
            return;
        }
        self.with_group(&group_id, time, out, |group, step| {
            group.join(request, token, step);
        });
    }

    fn group_for_join(
        &mut self,
        group_id: &Arc<str>,
        member_id: &str,
        time: Time,
    ) -> Result<(), GroupError> {
        if self.groups.contains_key(group_id) {
            return Ok(());
        }
        if !member_id.is_empty() {
            return Err(GroupError::UnknownMemberId);
        }
        self.create_group(group_id, time)
    }

    fn create_group(&mut self, group_id: &Arc<str>, time: Time) -> Result<(), GroupError> {
        if self.groups.len() >= self.config.limits.max_groups {
            return Err(GroupError::PolicyViolation);
        }
        self.groups
            .insert(group_id.clone(), Group::new(group_id.clone(), Some(time)));
        Ok(())
    }

    /// SyncGroup. Answered with [`Reply::Sync`], once the leader's assignment is stored.
    pub fn sync_group(
        &mut self,
        time: Time,
        request: SyncGroup,
        token: Token,
        out: &mut Vec<Effect>,
    ) {
        // During loading, answer with REBALANCE_IN_PROGRESS, as Kafka does: the rebalance is lost with the
        // old coordinator, so the member must join again, and it need not find the coordinator first.
        let checked = match self.check_member_request(&request.group_id) {
            Err(GroupError::CoordinatorLoadInProgress) => Err(GroupError::RebalanceInProgress),
            Ok(()) if !self.groups.contains_key(request.group_id.as_str()) => {
                Err(GroupError::UnknownMemberId)
            }
            checked => checked,
        };
        if let Err(error) = checked {
            self.step(time, out).reply(token, Reply::Sync(Err(error)));
            return;
        }
        let group_id = request.group_id.clone();
        self.with_group(&group_id, time, out, |group, step| {
            group.sync(request, token, step);
        });
    }

    /// LeaveGroup. The answer does not wait for the effects: answers to other members, and writes.
    pub fn leave_group(
        &mut self,
        time: Time,
        request: LeaveGroup,
        out: &mut Vec<Effect>,
    ) -> Result<Vec<LeftMember>, GroupError> {
        self.check_member_request(&request.group_id)?;
        let LeaveGroup { group_id, members } = request;
        if !self.groups.contains_key(group_id.as_str()) {
            let unknown = members.into_iter().map(|member| LeftMember {
                member_id: member.member_id,
                group_instance_id: member.group_instance_id,
                error: Some(GroupError::UnknownMemberId),
            });
            return Ok(unknown.collect());
        }
        self.with_group(&group_id, time, out, |group, step| {
            group.leave(members, step)
        })
        .unwrap_or(Err(GroupError::UnknownMemberId))
    }

    /// When [`tick`](Self::tick) must be called next, by the monotonic clock. It may be earlier than
    /// necessary, but never too late.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        if self.phase != Phase::Active {
            return None;
        }
        let group = self.deadlines.first_ms();
        group.into_iter().chain(self.sweep.due_ms()).min()
    }

    /// Removes members whose session or rebalance deadline has passed, and expired offsets.
    pub fn tick(&mut self, time: Time, out: &mut Vec<Effect>) {
        if self.phase != Phase::Active {
            return;
        }
        for group_id in self.deadlines.take_due(time.monotonic_ms) {
            self.with_group(&group_id, time, out, |group, step| {
                group.filed_deadline_ms = i64::MAX;
                group.tick(step);
            });
        }
        self.sweep_expired(time, out);
    }

    fn step<'a>(&'a mut self, time: Time, out: &'a mut Vec<Effect>) -> Step<'a> {
        Step {
            config: &self.config,
            topics: &*self.topics,
            time,
            writes: &mut self.writes,
            out,
        }
    }

    /// Runs a step of the group, then updates its deadline, and drops the group if it has no state worth
    /// keeping.
    fn with_group<R>(
        &mut self,
        group_id: &str,
        time: Time,
        out: &mut Vec<Effect>,
        take: impl FnOnce(&mut Group, &mut Step<'_>) -> R,
    ) -> Option<R> {
        let group = self.groups.get_mut(group_id)?;
        let mut step = Step {
            config: &self.config,
            topics: &*self.topics,
            time,
            writes: &mut self.writes,
            out,
        };
        let before = group.epoch();
        let result = take(group, &mut step);
        if group.epoch() > before {
            self.rebalances += 1;
            group.note_rebalance(time);
        }
        file(&mut self.deadlines, group);
        if group.is_blank() {
            self.remove_group(group_id);
        }
        Some(result)
    }

    fn remove_group(&mut self, group_id: &str) -> Option<Group> {
        let group = self.groups.remove(group_id)?;
        self.deadlines
            .remove(group.filed_deadline_ms, group.id.clone());
        Some(group)
    }
}

/// Adds the group's deadline, if it is earlier than the known one. A later deadline is only noticed by the
/// next tick, so that heartbeats, which postpone deadlines, cost nothing here.
fn file(deadlines: &mut Deadlines, group: &mut Group) {
    let hint_ms = group.deadline_hint_ms();
    if hint_ms < group.filed_deadline_ms {
        deadlines.remove(group.filed_deadline_ms, group.id.clone());
        deadlines.add(hint_ms, group.id.clone());
        group.filed_deadline_ms = hint_ms;
    }
}
