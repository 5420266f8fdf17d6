//! Tasks and their roles.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_protocol::newer::streams::{HeartbeatRequest, TaskIds, TaskLists};

/// The id of a subtopology, and a partition of its inputs.
pub(super) type Task = (Arc<str>, i32);

/// The way in which a member runs a task. No member gets warm-up tasks, as with Kafka's assignor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It processes the records.
    Active,
    /// It keeps a copy of the state.
    Standby,
}

pub(super) type Tasks = BTreeMap<Task, Role>;

pub(super) fn each_task(ids: &[TaskIds]) -> impl Iterator<Item = Task> {
    ids.iter().flat_map(|ids| {
        let subtopology: Arc<str> = ids.subtopology.as_str().into();
        ids.partitions
            .iter()
            .map(move |&partition| (subtopology.clone(), partition))
    })
}

/// A task that both lists have is active.
pub(super) fn from_lists(active: &[TaskIds], standby: &[TaskIds]) -> Tasks {
    let standby = each_task(standby).map(|task| (task, Role::Standby));
    let active = each_task(active).map(|task| (task, Role::Active));
    let mut tasks = Tasks::new();
    tasks.extend(standby);
    tasks.extend(active);
    tasks
}

/// The tasks that a member says it runs; `None` if they have not changed.
pub(super) fn reported(request: &HeartbeatRequest) -> Option<Tasks> {
    Some(from_lists(
        request.active_tasks.as_ref()?,
        request.standby_tasks.as_ref()?,
    ))
}

/// The tasks with this role, by subtopology.
pub(super) fn ids(tasks: &Tasks, role: Role) -> Vec<TaskIds> {
    let mut ids: Vec<TaskIds> = Vec::new();
    for ((subtopology, partition), _) in tasks.iter().filter(|(_, of)| **of == role) {
        match ids.last_mut() {
            Some(last) if last.subtopology == **subtopology => last.partitions.push(*partition),
            _ => ids.push(TaskIds {
                subtopology: subtopology.to_string(),
                partitions: vec![*partition],
            }),
        }
    }
    ids
}

pub(super) fn lists(tasks: &Tasks) -> TaskLists {
    TaskLists {
        active: ids(tasks, Role::Active),
        standby: ids(tasks, Role::Standby),
        warmup: Vec::new(),
    }
}
