//! The heartbeats of a member of a streams group (KIP-1071). Its topology has one task with state for each partition of a topic.

use std::collections::BTreeSet;

use dlog_client::{ClientError, Connection};
use dlog_protocol::newer::streams::{
    DescribeRequest, HeartbeatRequest, InternalTopic, Subtopology, TaskIds, Topology,
};

use super::member::{Member, REBALANCE_TIMEOUT_MS};
use super::take_over;

const SUBTOPOLOGY: &str = "0";

/// The state of a member besides its active tasks, which are its partitions.
pub struct StreamsState {
    process_id: String,
    topology: Topology,
    standby: Vec<i32>,
}

impl StreamsState {
    /// The group creates the changelog topic with this many replicas.
    pub fn new(process_id: String, topic: &str, replicas: i16) -> Self {
        let changelog = InternalTopic {
            name: format!("{topic}-changelog"),
            replication_factor: replicas,
            ..InternalTopic::default()
        };
        let part = Subtopology {
            id: SUBTOPOLOGY.to_owned(),
            source_topics: vec![topic.to_owned()],
            changelogs: vec![changelog],
            ..Subtopology::default()
        };
        Self {
            process_id,
            topology: Topology {
                epoch: 0,
                subtopologies: vec![part],
            },
            standby: Vec::new(),
        }
    }

    /// The heartbeat of a member, with all its tasks.
    pub fn request(&self, member: &Member) -> HeartbeatRequest {
        let tasks = |partitions: &[i32]| {
            let ids = TaskIds {
                subtopology: SUBTOPOLOGY.to_owned(),
                partitions: partitions.to_vec(),
            };
            Some(Vec::from_iter((!partitions.is_empty()).then_some(ids)))
        };
        HeartbeatRequest {
            group_id: member.group.to_string(),
            member_id: member.id.to_string(),
            member_epoch: member.epoch,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            topology: (member.epoch == 0).then(|| self.topology.clone()),
            active_tasks: tasks(&member.owned),
            standby_tasks: tasks(&self.standby),
            warmup_tasks: tasks(&[]),
            process_id: Some(self.process_id.clone()),
            ..HeartbeatRequest::default()
        }
    }

    /// Sends a heartbeat. Returns the member's epoch, and its active tasks if the answer has them.
    pub async fn heartbeat(
        &mut self,
        connection: &Connection,
        request: &HeartbeatRequest,
    ) -> Result<(i32, Option<Vec<i32>>), ClientError> {
        let answer = connection.call(request, 1).await?;
        ClientError::check(
            answer.error_code,
            || "heartbeat".to_owned(),
            answer.error_message.as_deref(),
        )?;
        if let Some(standby) = &answer.standby_tasks {
            take_over(&mut self.standby, partitions(standby));
            check_owners(connection, &request.group_id).await?;
        }
        Ok((
            answer.member_epoch,
            answer.active_tasks.map(|it| partitions(&it).collect()),
        ))
    }
}

fn partitions(tasks: &[TaskIds]) -> impl Iterator<Item = i32> {
    tasks.iter().flat_map(|it| it.partitions.iter().copied())
}

/// Panics if a task is active on two members, or if a process has two copies of one.
async fn check_owners(connection: &Connection, group: &str) -> Result<(), ClientError> {
    let request = DescribeRequest {
        group_ids: vec![group.to_owned()],
        ..DescribeRequest::default()
    };
    let answer = connection.call(&request, 1).await?;
    let (mut active, mut copies) = (BTreeSet::new(), BTreeSet::new());
    for member in answer.groups.iter().flat_map(|it| &it.members) {
        let tasks = &member.assignment;
        for task in partitions(&tasks.active) {
            assert!(
                active.insert(task),
                "task {task} of {group} has two owners: {answer:?}"
            );
        }
        for task in partitions(&tasks.active).chain(partitions(&tasks.standby)) {
            assert!(
                copies.insert((&member.process_id, task)),
                "a process has task {task} of {group} twice: {answer:?}"
            );
        }
    }
    Ok(())
}
