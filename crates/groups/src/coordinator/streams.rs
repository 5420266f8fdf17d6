//! Requests for streams groups (KIP-1071): checks that do not depend on the group, then the group handles them.

use std::sync::Arc;

use dlog_protocol::newer::streams::{DescribedGroup, HeartbeatRequest};

use super::GroupCoordinator;
use super::checks::{MAX_INSTANCE_ID_BYTES, MAX_NAME_BYTES};
use crate::api::{Effect, Reply, Time, Token};
use crate::consumer::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::error::GroupError;
use crate::group::Group;
use crate::modern::Refused;
use crate::streams::{CheckedTopology, MAX_ID_BYTES, StreamsHeartbeat};

/// Size limit of all tags of a member, with one byte for each tag.
const MAX_TAG_BYTES: usize = 32_000;

/// The most tasks that one member reports.
const MAX_TASKS: usize = 100_000;

impl GroupCoordinator {
    /// StreamsGroupHeartbeat. Answered with [`Reply::StreamsHeartbeat`], when the state in the answer is stored. The shell
    /// checks the names of the topology's topics.
    pub fn streams_heartbeat(
        &mut self,
        time: Time,
        heartbeat: &StreamsHeartbeat,
        token: Token,
        out: &mut Vec<Effect>,
    ) {
        match self.admit_streams_heartbeat(heartbeat, time) {
            Ok(topology) => {
                self.with_group(&heartbeat.request.group_id, time, out, |group, step| {
                    group.streams_heartbeat(heartbeat, topology, token, step);
                });
            }
            Err(refused) => self
                .step(time, out)
                .reply(token, Reply::StreamsHeartbeat(Err(refused))),
        }
    }

    /// StreamsGroupDescribe for one group. A group that is not there, or is of another kind, is
    /// [`GroupError::GroupIdNotFound`].
    pub fn describe_streams_group(&self, group_id: &str) -> Result<DescribedGroup, GroupError> {
        self.check_member_request(group_id)?;
        let group = self.groups.get(group_id).and_then(Group::streams);
        group
            .map(|it| it.description(&*self.topics))
            .ok_or(GroupError::GroupIdNotFound)
    }

    /// Checks a heartbeat. For a joining member, creates the group and returns the topology.
    fn admit_streams_heartbeat(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        time: Time,
    ) -> Result<Option<CheckedTopology>, Refused> {
        let request = &heartbeat.request;
        self.check_request(&request.group_id)?;
        let too_long = !fits(heartbeat, self.config.limits.max_member_bytes);
        if let Some(message) =
            fault(request).or(too_long.then_some("A field is longer than the server allows."))
        {
            return Err(Refused::new(GroupError::InvalidRequest, message));
        }
        let topology = request
            .topology
            .clone()
            .map(CheckedTopology::new)
            .transpose()?;
        let group_id: Arc<str> = request.group_id.as_str().into();
        if !self.groups.contains_key(&group_id) {
            if topology.is_none() {
                let message = format!("Streams group {group_id} not found.");
                return Err(Refused::new(GroupError::GroupIdNotFound, message));
            }
            self.create_group(&group_id, time)?;
        }
        Ok(topology)
    }
}

/// Kafka's message for a request that lacks a field, or has one that its epoch forbids.
fn fault(request: &HeartbeatRequest) -> Option<&'static str> {
    let is_blank = |text: &str| text.trim().is_empty();
    let (epoch, joins) = (request.member_epoch, request.member_epoch == JOIN_EPOCH);
    let lists = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    let brings = |at: usize| joins && lists[at].as_ref().is_none_or(|it| !it.is_empty());
    let faults = [
        (is_blank(&request.member_id), "MemberId can't be empty."),
        (is_blank(&request.group_id), "GroupId can't be empty."),
        (
            request.instance_id.as_deref().is_some_and(is_blank),
            "InstanceId can't be empty.",
        ),
        (
            request.rack_id.as_deref().is_some_and(is_blank),
            "RackId can't be empty.",
        ),
        (
            joins && request.rebalance_timeout_ms == -1,
            "RebalanceTimeoutMs must be provided in first request.",
        ),
        (brings(0), "ActiveTasks must be empty when (re-)joining."),
        (brings(1), "StandbyTasks must be empty when (re-)joining."),
        (brings(2), "WarmupTasks must be empty when (re-)joining."),
        (
            joins && request.topology.is_none(),
            "Topology must be non-null when (re-)joining.",
        ),
        (
            epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(),
            "InstanceId can't be null.",
        ),
        (
            epoch < STATIC_LEAVE_EPOCH,
            "MemberEpoch must be greater than or equal to -2.",
        ),
        (
            lists.iter().any(|it| it.is_some() != lists[0].is_some()),
            "If one task-type is non-null, all must be non-null.",
        ),
        (
            !joins && request.topology.is_some(),
            "Topology can only be provided when (re-)joining.",
        ),
    ];
    faults
        .into_iter()
        .find(|(is_wrong, _)| *is_wrong)
        .map(|(_, message)| message)
}

/// Whether a heartbeat is within our own limits, so that its member can be stored and described.
fn fits(heartbeat: &StreamsHeartbeat, max_member_bytes: usize) -> bool {
    let request = &heartbeat.request;
    let tasks = || {
        [&request.active_tasks, &request.standby_tasks]
            .into_iter()
            .flatten()
            .flatten()
    };
    let offsets = || {
        [&request.task_offsets, &request.task_end_offsets]
            .into_iter()
            .flatten()
            .flatten()
    };
    let mut texts = [
        &request.member_id,
        &heartbeat.client_id,
        &heartbeat.client_host,
    ]
    .into_iter()
    .chain(&request.rack_id)
    .chain(&request.process_id)
    .chain(request.endpoint.iter().map(|it| &it.host));
    let mut ids = tasks()
        .map(|it| &it.subtopology)
        .chain(offsets().map(|it| &it.subtopology));
    let tags = request.client_tags.iter().flatten();
    texts.all(|it| it.len() <= MAX_NAME_BYTES)
        && ids.all(|it| it.len() <= MAX_ID_BYTES)
        && tasks().map(|it| it.partitions.len()).sum::<usize>() <= MAX_TASKS
        && request
            .instance_id
            .as_ref()
            .is_none_or(|it| it.len() <= MAX_INSTANCE_ID_BYTES)
        && tags
            .map(|it| it.key.len() + it.value.len() + 1)
            .sum::<usize>()
            <= MAX_TAG_BYTES
        && offsets().map(|it| it.subtopology.len() + 12).sum::<usize>() <= max_member_bytes
}
