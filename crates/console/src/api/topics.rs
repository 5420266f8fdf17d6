//! The list of topics.

use std::sync::Arc;

use axum::Json;
use dlog_view::{Health, Snapshot, TopicSummary};
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::groups::GroupLag;
use super::wire::{Long, Page, Params, name_filter};

/// Limit of topics in an answer.
const MAX_ROWS: usize = 200;

/// Limit of groups in a row of the list.
pub(super) const MAX_LISTED_GROUPS: usize = 3;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct TopicQuery {
    /// Only names that contain this text.
    filter: Option<String>,
    /// Includes internal topics.
    internal: Option<bool>,
    sort: Option<TopicOrder>,
    /// Reverses the order.
    reverse: Option<bool>,
    /// Number of rows to skip.
    after: Option<usize>,
    /// Number of rows, at most 200.
    limit: Option<usize>,
}

/// Names sort in ascending order, and all other columns in descending order.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum TopicOrder {
    #[default]
    Name,
    Partitions,
    Traffic,
    Size,
    Problems,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct TopicList {
    topics: Vec<TopicRow>,
    page: Page,
}

/// A summary of a topic. A value is null while it is unknown.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct TopicRow {
    name: Arc<str>,
    is_internal: bool,
    /// The mirror that copies it, until its cut-over.
    mirror: Option<String>,
    partitions: usize,
    /// Replicas of its first partition.
    replicas: usize,
    health: PartitionHealth,
    /// Size of one copy of the partitions that have a leader.
    bytes: Option<Long>,
    /// The number of readable offsets. With compaction or transactions, it exceeds the number of records.
    offsets: Option<Long>,
    traffic: Option<Traffic>,
    /// The time of the size, if a leader has not responded since.
    old_since_ms: Option<Long>,
    /// The groups with offsets in it. The one with the oldest unread record is first.
    groups: Vec<Reader>,
    /// Number of all such groups.
    group_count: usize,
}

/// Numbers of partitions that need attention.
#[derive(Clone, Copy, Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct PartitionHealth {
    without_leader: usize,
    /// With fewer in-sync replicas than `acks=all` needs.
    below_minimum: usize,
    under_replicated: usize,
    moving: usize,
}

impl PartitionHealth {
    pub(super) fn plus(self, other: Health) -> Self {
        Self {
            without_leader: self.without_leader + other.without_leader,
            below_minimum: self.below_minimum + other.below_minimum,
            under_replicated: self.under_replicated + other.under_replicated,
            moving: self.moving + other.moving,
        }
    }
}

/// Rates, per second.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Traffic {
    records_in: f64,
    bytes_in: f64,
    bytes_out: f64,
}

impl From<dlog_view::Traffic> for Traffic {
    fn from(traffic: dlog_view::Traffic) -> Self {
        Self {
            records_in: traffic.records_in,
            bytes_in: traffic.bytes_in,
            bytes_out: traffic.bytes_out,
        }
    }
}

/// A group with offsets in a topic.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Reader {
    id: Arc<str>,
    members: usize,
    /// Its lag in this topic.
    lag: Option<GroupLag>,
}

/// Lists the topics.
#[cfg_attr(test, utoipa::path(get, path = "/topics", params(TopicQuery), responses((status = 200, body = TopicList))))]
pub(super) async fn list(caller: Caller, Params(query): Params<TopicQuery>) -> Json<TopicList> {
    let snapshot = caller.node().snapshot().await;
    let fits = name_filter(query.filter.as_deref());
    let is_listed = |it: &&TopicSummary| {
        (query.internal == Some(true) || !it.is_internal)
            && fits(&it.topic.name)
            && caller.sees_topic(&it.topic.name)
    };
    let mut topics: Vec<_> = snapshot.topics.iter().filter(is_listed).collect();
    sort(&mut topics, query.sort.unwrap_or_default());
    if query.reverse == Some(true) {
        topics.reverse();
    }
    let (topics, page) = Page::cut(topics, query.after, query.limit, MAX_ROWS);
    let rows = topics
        .iter()
        .map(|it| row(&caller, &snapshot, it, MAX_LISTED_GROUPS));
    Json(TopicList {
        topics: rows.collect(),
        page,
    })
}

/// Sorts topics that are in the order of their names. Equal topics keep that order.
pub(super) fn sort(topics: &mut [&TopicSummary], order: TopicOrder) {
    let rate = |it: &TopicSummary| it.traffic.map_or(-1.0, |traffic| traffic.records_in);
    let size = |it: &TopicSummary| it.size.map(|size| size.bytes);
    let problems = |it: &TopicSummary| {
        let health = it.health;
        (
            health.without_leader,
            health.below_minimum,
            health.under_replicated,
            health.moving,
        )
    };
    topics.sort_by(|one, other| match order {
        TopicOrder::Name => std::cmp::Ordering::Equal,
        TopicOrder::Partitions => other
            .topic
            .partitions
            .len()
            .cmp(&one.topic.partitions.len()),
        TopicOrder::Traffic => rate(other)
            .total_cmp(&rate(one))
            .then(size(other).cmp(&size(one))),
        TopicOrder::Size => size(other).cmp(&size(one)),
        TopicOrder::Problems => problems(other).cmp(&problems(one)),
    });
}

pub(super) fn row(
    caller: &Caller,
    snapshot: &Snapshot,
    summary: &TopicSummary,
    max_groups: usize,
) -> TopicRow {
    let topic = &summary.topic;
    let readers = snapshot.readers(&topic.name);
    let mut readers = readers.filter(|(group, _)| caller.sees_group(&group.group.id));
    let groups = readers
        .by_ref()
        .take(max_groups)
        .map(|(group, lag)| Reader {
            id: group.group.id.clone(),
            members: group.group.members,
            lag: GroupLag::known(lag),
        });
    let groups: Vec<_> = groups.collect();
    TopicRow {
        name: topic.name.clone(),
        is_internal: summary.is_internal,
        mirror: caller
            .node()
            .image()
            .mirrored(topic.id)
            .map(|it| it.mirror.clone()),
        partitions: topic.partitions.len(),
        replicas: topic
            .partitions
            .first()
            .map_or(0, |it| it.settled().count()),
        health: PartitionHealth::default().plus(summary.health),
        bytes: summary.size.map(|size| size.bytes.into()),
        offsets: summary.size.map(|size| size.offsets.into()),
        traffic: summary.traffic.map(Traffic::from),
        old_since_ms: summary.old_since_ms.map(Long),
        group_count: groups.len() + readers.count(),
        groups,
    }
}
