//! The overview: the state of the cluster, its problems and its totals. It covers only what the caller sees.

use axum::Json;
use dlog_view::TopicSummary;
use dlog_view::answers::ToleratedFailures;
use serde::Serialize;

use super::caller::Caller;
use super::groups::{self, GroupOrder, GroupRow};
use super::nodes::{self, NodeRow, NodeState};
use super::problems::{self, Problem};
use super::topics::{self, MAX_LISTED_GROUPS, PartitionHealth, TopicOrder, TopicRow, Traffic};

/// Limit of problems in an answer.
const MAX_PROBLEMS: usize = 20;

/// Limit of nodes in an answer.
const MAX_NODES: usize = 20;

/// Number of the busiest topics.
const BUSIEST_TOPICS: usize = 8;

/// The state of the cluster. Counts and rates exclude internal topics.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Overview {
    /// Null while no majority of the voters responds. Topics and users cannot be changed then.
    controller: Option<i32>,
    node_count: usize,
    /// Nodes whose state is `down`.
    nodes_down: usize,
    /// Null without DESCRIBE on the cluster.
    tolerance: Option<Tolerance>,
    topic_count: usize,
    partition_count: usize,
    /// Internal topics, which `topic_count` excludes.
    internal_topic_count: usize,
    /// Partitions of internal topics, which `partition_count` excludes.
    internal_partition_count: usize,
    group_count: usize,
    /// 0 without DESCRIBE on the cluster.
    mirror_count: usize,
    /// Groups whose oldest unread record is a minute old or more.
    groups_behind: usize,
    /// Other groups whose lag is unknown, incomplete or stale.
    groups_unmeasured: usize,
    /// Whether the nodes have reported all groups.
    has_all_groups: bool,
    /// Includes internal topics.
    health: PartitionHealth,
    /// The first 20, the most serious first.
    problems: Vec<Problem>,
    problem_count: usize,
    /// Null while a leader has not reported its rates.
    traffic: Option<Traffic>,
    /// The 99th percentile of produce requests is at most this. Null without requests, or without DESCRIBE on the cluster.
    produce_p99_ms: Option<f64>,
    /// The group with the oldest unread record.
    highest_lag: Option<GroupRow>,
    busiest: Vec<TopicRow>,
    /// The first 20.
    nodes: Vec<NodeRow>,
}

/// The number of additional nodes that can fail at the same time. A degraded node counts as failed.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Tolerance {
    /// The number after which the whole cluster keeps serving, as `dlog cluster status` reports it.
    failures: usize,
    /// The number after which the metadata quorum still has a majority.
    quorum_failures: usize,
    /// A partition that tolerates fewer failures than the quorum, if the caller sees it.
    weakest_partition: Option<String>,
}

impl Tolerance {
    fn new(tolerated: &ToleratedFailures, caller: &Caller) -> Self {
        let is_visible = |name: &str| {
            name.rsplit_once('-')
                .is_some_and(|it| caller.sees_topic(it.0))
        };
        let weakest = tolerated.partitions.clone();
        let weakest = weakest.filter(|(spare, name)| *spare < tolerated.voters && is_visible(name));
        Self {
            failures: tolerated.total(),
            quorum_failures: tolerated.voters,
            weakest_partition: weakest.map(|(_, name)| name),
        }
    }
}

/// Shows the state of the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/overview", responses((status = 200, body = Overview))))]
pub(super) async fn read(caller: Caller) -> Json<Overview> {
    let snapshot = caller.node().snapshot().await;
    let seen = snapshot.topics.iter();
    let seen: Vec<_> = seen
        .filter(|it| caller.sees_topic(&it.topic.name))
        .collect();
    let mut of_users: Vec<_> = seen.iter().copied().filter(|it| !it.is_internal).collect();
    topics::sort(&mut of_users, TopicOrder::Traffic);
    let mut groups = groups::seen(&caller, &snapshot, None);
    groups::sort(&mut groups, GroupOrder::Lag);
    let nodes = nodes::rows(&caller, &snapshot, &seen);
    let image = caller.node().image();
    let mut problems = problems::find(&snapshot, &image, &nodes, &seen, &groups);
    if caller.sees_cluster() {
        problems.extend(problems::of_configuration(caller.node()));
    }
    let internal = || seen.iter().filter(|it| it.is_internal);
    let down = nodes.iter().filter(|it| it.state == NodeState::Down);
    let busiest = of_users.iter().take(BUSIEST_TOPICS);
    let p99_us = snapshot.produce_p99_us().filter(|_| caller.sees_cluster());
    let tolerated = snapshot
        .tolerated_failures
        .as_ref()
        .filter(|_| caller.sees_cluster());
    Json(Overview {
        controller: snapshot.controller,
        node_count: nodes.len(),
        nodes_down: down.count(),
        tolerance: tolerated.map(|it| Tolerance::new(it, &caller)),
        topic_count: of_users.len(),
        partition_count: of_users.iter().map(|it| it.topic.partitions.len()).sum(),
        internal_topic_count: internal().count(),
        internal_partition_count: internal().map(|it| it.topic.partitions.len()).sum(),
        group_count: groups.len(),
        mirror_count: image.mirrors().filter(|_| caller.sees_cluster()).count(),
        groups_behind: groups.iter().filter(|it| it.is_behind()).count(),
        groups_unmeasured: groups.iter().filter(|it| it.is_unmeasured()).count(),
        has_all_groups: groups::missing_nodes(&snapshot).is_empty(),
        health: seen
            .iter()
            .fold(PartitionHealth::default(), |sum, it| sum.plus(it.health)),
        problem_count: problems.len(),
        problems: problems.into_iter().take(MAX_PROBLEMS).collect(),
        traffic: total_traffic(&of_users),
        produce_p99_ms: p99_us.map(|us| us as f64 / 1000.0),
        highest_lag: groups.first().map(|it| it.row()),
        busiest: busiest
            .map(|it| topics::row(&caller, &snapshot, it, MAX_LISTED_GROUPS))
            .collect(),
        nodes: nodes.into_iter().take(MAX_NODES).collect(),
    })
}

fn total_traffic(topics: &[&TopicSummary]) -> Option<Traffic> {
    let none = dlog_view::Traffic::default();
    let sum = topics
        .iter()
        .try_fold(none, |sum, it| Some(sum.plus(it.traffic?)));
    sum.map(Traffic::from)
}
