//! The findings that need attention, the most serious first.

use std::sync::Arc;

use dlog_metadata::MetadataImage;
use dlog_view::replica_counts::with_fewer_replicas;
use dlog_view::{OFFSETS_TOPIC, Snapshot, TopicSummary};
use serde::Serialize;

use super::groups::{GroupLag, SeenGroup};
use super::nodes::{Disk, NodeCondition, NodeContact, NodeRow, NodeState};
use crate::node::Node;

/// The topics that store the state of coordinators.
const STATE_TOPICS: [(&str, Service); 3] = [
    (OFFSETS_TOPIC, Service::Groups),
    ("__share_group_state", Service::Queues),
    ("__transaction_state", Service::Transactions),
];

/// A finding that needs attention. Where many topics have the same problem, one finding names the first and counts the others.
#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum Problem {
    /// No majority of the voters responds.
    NoController,
    /// Some coordinators cannot store their state, because partitions of their topic have no leader or too few in-sync replicas.
    Unavailable {
        service: Service,
        /// Number of these partitions. Each one serves an equal share of the clients.
        partitions: usize,
        /// Number of all partitions of the topic.
        total: usize,
    },
    /// Partitions accept and return no records.
    WithoutLeader(Affected),
    /// Partitions refuse records with `acks=all`.
    BelowMinimum(Affected),
    NodeDown {
        node: i32,
    },
    /// The node is `sick`, `degraded`, `recovering` or `demoted`.
    NodeCondition {
        node: i32,
        condition: NodeCondition,
    },
    /// The node runs, but does not report its metrics.
    NodeSilent {
        node: i32,
    },
    /// The node runs an older release that reports no metrics to the console.
    OlderRelease {
        node: i32,
    },
    Disk {
        node: i32,
        disk: Disk,
    },
    OfflineReplicas {
        node: i32,
        replicas: usize,
    },
    /// The node has unrepaired damage, or had a storage fault within a day.
    StorageFaults {
        node: i32,
        faults: Vec<String>,
    },
    /// Tiered partitions cannot trust their manifest, so their offloaded records cannot be read.
    Halted(Affected),
    /// Tiered partitions have offloaded records whose segments are missing or damaged.
    LostSegments(Affected),
    /// A mirror has stopped copying these partitions.
    MirrorStopped(Affected),
    UnderReplicated(Affected),
    /// Partitions have a lower replication factor than others of their topic.
    MissingReplicas(Affected),
    GroupBehind {
        group: Arc<str>,
        /// The topic with the oldest unread record.
        topic: Arc<str>,
        members: usize,
        lag: GroupLag,
    },
    /// A setting, an ACL or a quota does not have the effect that it suggests.
    Configuration {
        message: String,
    },
}

/// A feature that depends on coordinators.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum Service {
    Groups,
    Queues,
    Transactions,
}

/// Partitions with the same problem.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Affected {
    partitions: usize,
    topics: usize,
    /// The first of these topics.
    topic: Arc<str>,
}

/// All findings. The groups are in the order of their lag.
pub(super) fn find(
    snapshot: &Snapshot,
    image: &MetadataImage,
    nodes: &[NodeRow],
    topics: &[&TopicSummary],
    groups: &[SeenGroup<'_>],
) -> Vec<Problem> {
    let mut problems = Vec::from_iter(
        snapshot
            .controller
            .is_none()
            .then_some(Problem::NoController),
    );
    // A node that is down or sick is the usual cause of the problems of partitions.
    let (down, others): (Vec<_>, Vec<_>) = nodes
        .iter()
        .flat_map(of_node)
        .partition(|it| matches!(it, Problem::NodeDown { .. }));
    problems.extend(down);
    problems.extend(nodes.iter().filter_map(of_condition));
    problems.extend(unavailable(snapshot));
    problems.extend(affected(topics, |it| it.health.without_leader).map(Problem::WithoutLeader));
    problems.extend(affected(topics, |it| it.health.below_minimum).map(Problem::BelowMinimum));
    problems.extend(affected(topics, |it| it.health.with_losses).map(Problem::LostSegments));
    problems.extend(affected(topics, |it| it.health.halted).map(Problem::Halted));
    problems.extend(others);
    let stopped = |it: &TopicSummary| image.mirrored(it.topic.id).map_or(0, |it| it.stopped.len());
    problems.extend(affected(topics, stopped).map(Problem::MirrorStopped));
    problems
        .extend(affected(topics, |it| it.health.under_replicated).map(Problem::UnderReplicated));
    let with_fewer = |it: &TopicSummary| {
        if it.is_internal {
            0
        } else {
            with_fewer_replicas(&it.topic).count()
        }
    };
    problems.extend(affected(topics, with_fewer).map(Problem::MissingReplicas));
    problems.extend(
        groups
            .iter()
            .filter(|it| it.is_behind())
            .filter_map(of_group),
    );
    problems
}

/// The warnings about the configuration. They require DESCRIBE on the cluster.
pub(super) fn of_configuration(node: &dyn Node) -> impl Iterator<Item = Problem> + use<> {
    let warnings = node.configuration_warnings().into_iter();
    warnings.map(|message| Problem::Configuration { message })
}

/// Every caller gets these findings, because clients need no permission on the topics to depend on them.
fn unavailable(snapshot: &Snapshot) -> impl Iterator<Item = Problem> {
    STATE_TOPICS.into_iter().filter_map(|(name, service)| {
        let summary = snapshot.topic(name)?;
        let partitions = summary.health.unwritable;
        (partitions > 0).then(|| Problem::Unavailable {
            service,
            partitions,
            total: summary.topic.partitions.len(),
        })
    })
}

fn affected(topics: &[&TopicSummary], count: impl Fn(&TopicSummary) -> usize) -> Option<Affected> {
    let affected = || topics.iter().filter(|it| count(it) > 0);
    let first = affected().min_by_key(|it| it.is_internal)?;
    Some(Affected {
        partitions: affected().map(|it| count(it)).sum(),
        topics: affected().count(),
        topic: first.topic.name.clone(),
    })
}

fn of_condition(row: &NodeRow) -> Option<Problem> {
    Some(Problem::NodeCondition {
        node: row.id,
        condition: row.condition.clone()?,
    })
}

fn of_node(row: &NodeRow) -> Vec<Problem> {
    let node = row.id;
    match (row.state, row.contact) {
        (NodeState::Down, _) => vec![Problem::NodeDown { node }],
        (NodeState::Serving, NodeContact::Silent) => vec![Problem::NodeSilent { node }],
        (NodeState::Serving, NodeContact::OlderRelease) => vec![Problem::OlderRelease { node }],
        _ => {
            let disk = row.disk.filter(|disk| disk.is_filling_up);
            let disk = disk.map(|disk| Problem::Disk { node, disk });
            let offline = row.offline_replicas.filter(|replicas| *replicas > 0);
            let offline = offline.map(|replicas| Problem::OfflineReplicas { node, replicas });
            let faults = row.storage_faults.clone();
            let faults = (!faults.is_empty()).then_some(Problem::StorageFaults { node, faults });
            disk.into_iter().chain(offline).chain(faults).collect()
        }
    }
}

fn of_group(seen: &SeenGroup<'_>) -> Option<Problem> {
    Some(Problem::GroupBehind {
        group: seen.summary.group.id.clone(),
        topic: seen.topics.first()?.topic.clone(),
        members: seen.summary.group.members,
        lag: GroupLag::known(seen.lag?)?,
    })
}
