//! The state of the copies on all nodes, and of the restores.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::Purpose;
use dlog_broker_cluster::message::uploads::{NodeCopies, RemoteAnswer, RemoteRequest};
use dlog_broker_coordinators::CoordinatorState;
use dlog_remote::TailEnd;
use serde::{Deserialize, Serialize};

use super::ask_all;

/// Time limit for the answer of a node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of the copies of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiesStatus {
    /// The id of the cluster, which is its folder in the store.
    pub cluster_id: String,
    /// Whether the cluster refuses producers, and copies nothing.
    pub is_read_only: bool,
    /// The state of each node; `None` if it did not answer.
    pub nodes: Vec<(i32, Option<NodeCopies>)>,
    /// The topics that are being restored.
    pub restoring: Vec<RestoringTopic>,
    /// Whether restores continue without the records of damaged objects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_damage: bool,
    /// The restored topics whose retention by age is suspended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paused_retention: Vec<PausedRetention>,
}

/// A restored topic whose retention by age is suspended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PausedRetention {
    /// The name of the topic.
    pub name: String,
    /// The time at which retention resumes, in Unix ms.
    pub resumes_ms: i64,
}

/// A topic that is being restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoringTopic {
    /// Its name.
    pub name: String,
    /// The id of the cluster whose copies it gets.
    pub source_cluster: String,
    /// Its number of partitions.
    pub partitions: usize,
    /// Number of those that are not restored yet.
    pub waiting: usize,
    /// The number of nodes that must serve before the restore begins, if it has not begun.
    pub needs_nodes: Option<u16>,
}

pub(super) async fn status(state: &Arc<CoordinatorState>) -> CopiesStatus {
    let image = state.image();
    let answers = ask_all(
        state,
        Purpose::Figures,
        &RemoteRequest::Status,
        ANSWER_TIMEOUT,
    )
    .await;
    let nodes = answers.into_iter().map(|(node, answer)| match answer {
        Some(RemoteAnswer::Status(status)) => (node, Some(status)),
        _ => (node, None),
    });
    let restoring = image.restores().map(|(topic, restore)| RestoringTopic {
        name: topic.name.to_string(),
        source_cluster: restore.cluster.clone(),
        partitions: topic.partitions.len(),
        waiting: topic
            .partitions
            .iter()
            .filter(|one| one.is_restoring)
            .count(),
        needs_nodes: topic
            .partitions
            .iter()
            .any(|one| one.replicas.is_empty())
            .then_some(restore.nodes),
    });
    let paused_retention = image.topics().filter_map(|topic| {
        let resumes_ms = state.remote.retention_resumes_ms(&image, topic)?;
        let name = topic.name.to_string();
        Some(PausedRetention { name, resumes_ms })
    });
    CopiesStatus {
        skips_damage: state.settings().remote.dlog_remote_restore_skip_damaged,
        paused_retention: paused_retention.collect(),
        cluster_id: state.identity.cluster_id.clone(),
        is_read_only: state.settings().remote.dlog_read_only,
        nodes: nodes.collect(),
        restoring: restoring.collect(),
    }
}

/// The tail ends of each node; `None` if it did not answer.
pub(super) async fn tail_ends(state: &Arc<CoordinatorState>) -> Vec<(i32, Option<Vec<TailEnd>>)> {
    let answers = ask_all(
        state,
        Purpose::Checks,
        &RemoteRequest::TailEnds,
        ANSWER_TIMEOUT,
    )
    .await;
    let nodes = answers.into_iter().map(|(node, answer)| match answer {
        Some(RemoteAnswer::TailEnds(ends)) => (node, Some(ends)),
        _ => (node, None),
    });
    nodes.collect()
}
