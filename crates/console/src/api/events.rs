//! The events of the cluster, and its last failover. Both cover only the topics that the caller sees.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use dlog_metadata::PartitionImage;
use dlog_view::events::{Event, Failover, Kind};
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::moves::partitions;
use super::nodes::PageQuery;
use super::wire::{Long, Page, Params};

/// Limit of events in an answer.
const MAX_ROWS: usize = 500;

/// Limit of topics in a row.
const MAX_LISTED_TOPICS: usize = 3;

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct EventList {
    /// The newest first.
    events: Vec<EventRow>,
    page: Page,
}

/// One change, or similar changes that followed each other closely.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct EventRow {
    /// Such as `node_fenced` or `leaders_left`. Kinds that begin with `gap_` stand for missing events.
    #[cfg_attr(test, schema(value_type = String))]
    kind: Kind,
    /// The index of its first entry in the metadata log.
    entry: Long,
    /// The node that the event concerns.
    node: Option<i32>,
    /// The controller that has observed it, if that is known.
    controller: Option<i32>,
    /// The name of the changed setting.
    setting: Option<String>,
    /// The three topics with the most changes.
    topics: Vec<Arc<str>>,
    topic_count: usize,
    /// Number of changes in all topics. Most kinds count partitions.
    count: usize,
    first_ms: Long,
    last_ms: Long,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct FailoverQuery {
    /// Defaults to any node.
    node: Option<i32>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct LastFailover {
    /// Null if the events contain no failover.
    failover: Option<FailoverSteps>,
    /// The partitions on each node now.
    nodes: Vec<NodePartitions>,
    without_leader: usize,
}

/// The times of a failover, Unix ms. A step is null until it has happened.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct FailoverSteps {
    node: i32,
    /// The kind of the first event: `node_stopping`, `node_ended`, `node_silent` or `node_fenced`.
    #[cfg_attr(test, schema(value_type = String))]
    cause: Kind,
    began_ms: Long,
    fenced_ms: Option<Long>,
    /// The controller that has fenced the node, if that is known.
    controller: Option<i32>,
    /// When the last of its partitions got a new leader.
    new_leaders_ms: Option<Long>,
    /// Number of partitions that received a new leader.
    moved: usize,
    /// Null also for a node that was paused or cut off.
    started_ms: Option<Long>,
    serves_ms: Option<Long>,
    /// When all its replicas were in sync again.
    in_sync_ms: Option<Long>,
    leads_ms: Option<Long>,
    removed_ms: Option<Long>,
}

#[derive(Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct NodePartitions {
    node: i32,
    replicas: usize,
    in_sync: usize,
    leads: usize,
    /// Those of `leads` whose preferred leader is the node of the failover.
    new_leads: usize,
}

/// The events that the caller sees, the oldest first.
pub(super) async fn seen(caller: &Caller) -> Vec<Event> {
    let (mut events, sees_cluster) = (caller.node().events().await, caller.sees_cluster());
    let mut known = BTreeMap::new();
    events.retain_mut(|event| {
        event.topics.retain(|topic, _| {
            *known
                .entry(topic.clone())
                .or_insert_with(|| caller.sees_topic(topic))
        });
        let is_hidden = (event.kind.is_of_topics() && event.topics.is_empty())
            || (event.kind.is_of_cluster() && !sees_cluster);
        !is_hidden
    });
    events
}

/// Lists the last 2,000 changes of the cluster, 500 at a time. Similar changes within 5 s are merged. Nodes keep events in memory
/// and fill gaps from each other. Events about settings and access require DESCRIBE on the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/events", params(PageQuery), responses((status = 200, body = EventList))))]
pub(super) async fn list(caller: Caller, Params(query): Params<PageQuery>) -> Json<EventList> {
    let mut events = seen(&caller).await;
    events.reverse();
    let (events, page) = Page::cut(events, query.after, query.limit, MAX_ROWS);
    Json(EventList {
        events: events.into_iter().map(row).collect(),
        page,
    })
}

fn row(event: Event) -> EventRow {
    let mut topics: Vec<_> = event.topics.iter().collect();
    topics.sort_by_key(|(name, count)| (name.starts_with("__"), Reverse(**count)));
    EventRow {
        kind: event.kind,
        entry: event.entries.0.into(),
        node: event.node,
        controller: event.controller,
        topics: topics
            .iter()
            .take(MAX_LISTED_TOPICS)
            .map(|it| it.0.clone())
            .collect(),
        topic_count: topics.len(),
        count: event.count(),
        first_ms: Long(event.times_ms.0),
        last_ms: Long(event.times_ms.1),
        setting: event.setting,
    }
}

/// Shows the last time that a node stopped or was fenced.
#[cfg_attr(test, utoipa::path(get, path = "/failover", params(FailoverQuery), responses((status = 200, body = LastFailover))))]
pub(super) async fn failover(
    caller: Caller,
    Params(query): Params<FailoverQuery>,
) -> Json<LastFailover> {
    let events = seen(&caller).await;
    let failover = Failover::last(&events, query.node);
    let (snapshot, image, topics) = (
        caller.node().snapshot().await,
        caller.node().image(),
        caller.topics(),
    );
    // Without a majority the metadata still call a node active whose process has ended.
    let has_ended = |node| {
        snapshot.controller.is_none()
            && snapshot
                .nodes
                .iter()
                .any(|it| it.broker.node_id == node && !it.is_there)
    };
    let serving: BTreeSet<_> = image
        .brokers()
        .map(|it| it.node_id)
        .filter(|node| image.is_active(*node) && !has_ended(*node))
        .collect();
    let nodes = image.brokers().map(|it| {
        (
            it.node_id,
            NodePartitions {
                node: it.node_id,
                ..NodePartitions::default()
            },
        )
    });
    let (mut nodes, mut without_leader) = (BTreeMap::from_iter(nodes), 0);
    for (topic, index, now) in partitions(&topics) {
        let isr = caller.node().reported_isr(topic, index, now);
        let leader = now.leader.filter(|node| serving.contains(node));
        let is_new = failover
            .as_ref()
            .is_some_and(|it| has_taken_over(it, now, leader));
        without_leader += usize::from(leader.is_none());
        for node in &now.replicas {
            let Some(counts) = nodes.get_mut(node) else {
                continue;
            };
            counts.replicas += 1;
            counts.in_sync += usize::from(isr.in_sync.contains(node));
            counts.leads += usize::from(leader == Some(*node));
            counts.new_leads += usize::from(leader == Some(*node) && is_new);
        }
    }
    let is_in_sync = |node| nodes.get(&node).is_some_and(|it| it.in_sync == it.replicas);
    let failover = failover.map(|it| steps(&it, is_in_sync(it.node)));
    Json(LastFailover {
        failover,
        nodes: nodes.into_values().collect(),
        without_leader,
    })
}

/// Whether another node leads a partition that the node of the failover would lead.
fn has_taken_over(failover: &Failover<'_>, now: &PartitionImage, leader: Option<i32>) -> bool {
    let node = failover.node;
    let is_preferred = now.replicas.first() == Some(&node) && !now.adding.contains(&node);
    is_preferred && leader != Some(node) && !failover.new_leaders.is_empty()
}

fn steps(failover: &Failover<'_>, is_in_sync: bool) -> FailoverSteps {
    let first = |event: Option<&Event>| event.map(|it| Long(it.times_ms.0));
    let last = |event: Option<&Event>| event.map(|it| Long(it.times_ms.1));
    FailoverSteps {
        node: failover.node,
        cause: failover.began.kind,
        began_ms: Long(failover.began.times_ms.0),
        fenced_ms: first(failover.fenced),
        controller: failover.fenced.and_then(|it| it.controller),
        new_leaders_ms: last(failover.new_leaders.last().copied()),
        moved: failover.new_leaders.iter().map(|it| it.count()).sum(),
        started_ms: first(failover.started),
        serves_ms: first(failover.serves),
        in_sync_ms: last(failover.in_sync.or(failover.serves)).filter(|_| is_in_sync),
        leads_ms: first(failover.leads),
        removed_ms: first(failover.removed),
    }
}
