//! One streams group (KIP-1071): a consumer group whose members get tasks instead of partitions. The members send the
//! topology of their application. The group derives its tasks and internal topics from it.
//!
//! *At most one member holds a task as active, from the answer that assigns it until the member reports that it has
//! revoked it, or is removed. A process gets no second copy of a task, because its threads share one folder for the state.
//! The topology never changes. Every change of state marks the keys of its records.*

mod assignor;
mod commit;
mod describe;
mod heartbeat;
mod layout;
mod member;
mod reconcile;
mod stored;
mod tasks;
mod topology;
mod update;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use dlog_protocol::newer::streams::{
    EndpointPartitions, HeartbeatRequest, HeartbeatResponse, InternalTopic,
};

use crate::api::Time;
use crate::codec::kind;
use crate::config::{GroupConfig, StreamsSettings};
use crate::consumer::MemberId;
use crate::group::GroupState;
use crate::modern::{MemberState, PendingRecords, StateKey, Target, TopicCatalog};

use layout::Layout;
use member::Member;
use tasks::{Task, Tasks};
pub(crate) use topology::{CheckedTopology, MAX_ID_BYTES};

/// The protocol type in ListGroups.
pub(crate) const PROTOCOL_TYPE: &str = "streams";

/// The record types of one member.
const MEMBER_RECORDS: [i16; 3] = [
    kind::STREAMS_MEMBER,
    kind::STREAMS_TARGET_MEMBER,
    kind::STREAMS_CURRENT,
];

/// A member joins, is alive, or leaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsHeartbeat {
    /// The request of the member.
    pub request: HeartbeatRequest,
    /// The client's name for itself.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The group's settings.
    pub settings: StreamsSettings,
}

/// The answer to a [`StreamsHeartbeat`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsHeartbeatAnswer {
    /// The response for the member.
    pub response: HeartbeatResponse,
    /// The internal topics that the shell must create, with their numbers of partitions.
    pub missing_topics: Vec<InternalTopic>,
}

/// The context of a step of a streams group.
pub(crate) struct Ctx<'a> {
    pub(crate) config: &'a GroupConfig,
    pub(crate) topics: &'a dyn TopicCatalog,
    pub(crate) time: Time,
    pub(crate) pending: &'a mut PendingRecords,
}

impl Ctx<'_> {
    fn mark(&mut self, kind: i16) {
        self.pending.mark(StateKey::of_group(kind));
    }

    fn mark_member(&mut self, kind: i16, member_id: &MemberId) {
        self.pending.mark(StateKey::of_part(kind, member_id));
    }
}

/// The inputs of an assignment besides the members and the metadata hash. A change raises the group epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Basis {
    /// Whether all topics of the topology exist and fit.
    is_ready: bool,
    standby_replicas: u32,
}

#[derive(Debug)]
pub(crate) struct StreamsGroup {
    id: Arc<str>,
    /// `None` until the first member has joined.
    topology: Option<CheckedTopology>,
    /// The topology with the topics of the cluster; `None` until the first heartbeat after loading.
    layout: Option<Layout>,
    basis: Basis,
    members: BTreeMap<MemberId, Member>,
    /// `group.instance.id` → the member that holds it.
    static_members: BTreeMap<Arc<str>, MemberId>,
    target: Target<Tasks>,
    /// The members that hold each task in any role, also while they revoke it.
    holders: HashMap<Task, Vec<MemberId>>,
    /// The endpoints with their version; `None` after a change.
    endpoints: Option<(i32, Vec<EndpointPartitions>)>,
    /// The end of the initial rebalance delay, by the monotonic clock.
    delayed_until_ms: i64,
    /// The member that asked all members to stop. As in Kafka, this is not stored.
    shutdown_by: Option<MemberId>,
    /// The group's own settings, as of the last heartbeat.
    pub(crate) settings: StreamsSettings,
    /// A lower bound of the group's deadlines, by the monotonic clock.
    pub(crate) deadline_hint_ms: i64,
}

impl StreamsGroup {
    pub(crate) fn new(id: Arc<str>, settings: StreamsSettings) -> Self {
        Self {
            id,
            topology: None,
            layout: None,
            basis: Basis::default(),
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            target: Target::default(),
            holders: HashMap::new(),
            endpoints: None,
            delayed_until_ms: i64::MIN,
            shutdown_by: None,
            settings,
            deadline_hint_ms: i64::MAX,
        }
    }

    /// Whether the group has no records.
    pub(crate) fn is_blank(&self) -> bool {
        self.members.is_empty()
            && self.topology.is_none()
            && (self.target.group_epoch, self.target.assignment_epoch) == (0, 0)
            && self.target.members().next().is_none()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn epoch(&self) -> i32 {
        self.target.group_epoch
    }

    pub(crate) fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if !self.basis.is_ready {
            GroupState::NotReady
        } else if self.target.is_behind() {
            GroupState::Assigning
        } else if self.members.values().all(|it| self.is_reconciled(it)) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    fn is_reconciled(&self, member: &Member) -> bool {
        member.state == MemberState::Stable && member.epoch == self.target.assignment_epoch
    }

    /// Whether a member may read the topic.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        !self.is_empty() && self.reader_of(topic).is_some()
    }

    /// The subtopology that reads a topic.
    fn reader_of(&self, topic: &str) -> Option<&Arc<str>> {
        self.topology.as_ref()?.reader_of(topic)
    }

    fn bump(&mut self, ctx: &mut Ctx<'_>) {
        self.target.bump();
        ctx.mark(kind::STREAMS_GROUP);
    }

    /// Adds a member with its tasks.
    fn attach(&mut self, member: Member) {
        for task in member.held() {
            self.holders
                .entry(task.clone())
                .or_default()
                .push(member.id.clone());
        }
        if let Some(instance_id) = &member.metadata.instance_id {
            self.static_members
                .insert(instance_id.as_str().into(), member.id.clone());
        }
        self.deadline_hint_ms = self.deadline_hint_ms.min(member.deadline_ms());
        self.endpoints = None;
        self.members.insert(member.id.clone(), member);
    }

    /// Takes a member out with its tasks. Its target assignment stays.
    fn detach(&mut self, member_id: &str) -> Option<Member> {
        let member = self.members.remove(member_id)?;
        for task in member.held() {
            if let Some(holders) = self.holders.get_mut(task) {
                holders.retain(|holder| *holder != member.id);
                if holders.is_empty() {
                    self.holders.remove(task);
                }
            }
        }
        if let Some(instance_id) = member.metadata.instance_id.as_deref()
            && self.static_members.get(instance_id) == Some(&member.id)
        {
            self.static_members.remove(instance_id);
        }
        self.endpoints = None;
        Some(member)
    }

    /// The other members that hold a task in any role.
    fn other_holders<'a>(
        &'a self,
        task: &Task,
        member: &'a Member,
    ) -> impl Iterator<Item = &'a Member> + use<'a> {
        let holders = self.holders.get(task).into_iter().flatten();
        holders
            .filter(|id| **id != member.id)
            .filter_map(|id| self.members.get(id))
    }

    /// Removes a member, so that the next assignment gives its tasks to others.
    fn remove(&mut self, member_id: &MemberId, ctx: &mut Ctx<'_>) {
        self.detach(member_id);
        self.target.remove(member_id);
        for kind in MEMBER_RECORDS {
            ctx.mark_member(kind, member_id);
        }
        self.bump(ctx);
        if self.members.is_empty() {
            self.shutdown_by = None;
            self.target.assignment_epoch = self.target.group_epoch;
            ctx.mark(kind::STREAMS_TARGET);
        }
    }

    /// Removes the members whose session has expired, or that did not revoke tasks in time.
    pub(crate) fn tick(&mut self, ctx: &mut Ctx<'_>) {
        let late = self
            .members
            .values()
            .filter(|it| it.deadline_ms() <= ctx.time.monotonic_ms);
        for member_id in late.map(|it| it.id.clone()).collect::<Vec<_>>() {
            self.remove(&member_id, ctx);
        }
        let deadlines = self.members.values().map(Member::deadline_ms);
        self.deadline_hint_ms = deadlines.min().unwrap_or(i64::MAX);
    }
}
