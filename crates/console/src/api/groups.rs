//! The list of groups. A group's lag covers only the topics that the caller sees.

use std::cmp::{Ordering, Reverse};
use std::sync::Arc;

use axum::Json;
use dlog_view::figures::Lag;
use dlog_view::why::BEHIND_AFTER_MS;
use dlog_view::{Contact, GroupSummary, OFFSETS_TOPIC, Snapshot, TopicLag};
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::wire::{Long, Page, Params, name_filter};

/// Limit of groups in an answer.
const MAX_ROWS: usize = 200;

/// Limit of topics in a row.
const MAX_LISTED_TOPICS: usize = 3;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct GroupQuery {
    /// Only names that contain this text.
    filter: Option<String>,
    /// Only groups with offsets in this topic.
    topic: Option<String>,
    sort: Option<GroupOrder>,
    /// Reverses the order.
    reverse: Option<bool>,
    /// Number of rows to skip.
    after: Option<usize>,
    /// Number of rows, at most 200.
    limit: Option<usize>,
}

/// Names and states sort in ascending order, and all other columns in descending order. `lag` is the lag in time.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum GroupOrder {
    #[default]
    Lag,
    Records,
    Name,
    State,
    Members,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct GroupList {
    groups: Vec<GroupRow>,
    page: Page,
    /// Number of groups in the whole list that are behind.
    behind: usize,
    /// Nodes whose groups the list lacks, completely or in part.
    missing_nodes: Vec<i32>,
}

/// A summary of a group.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct GroupRow {
    id: Arc<str>,
    /// `classic`, `consumer`, `share` or `streams`.
    kind: String,
    state: String,
    members: usize,
    /// Null while it is unknown.
    lag: Option<GroupLag>,
    /// The topics that it has offsets in. The one with the oldest unread record is first.
    topics: Vec<Arc<str>>,
    /// Number of all such topics.
    topic_count: usize,
    /// The time of this row, if the coordinator has not responded since.
    old_since_ms: Option<Long>,
}

/// The lag of a group.
#[derive(Clone, Copy, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct GroupLag {
    /// Unread records. Deleted ones do not count.
    records: Long,
    /// The part of `records` whose backoff or delay has not ended.
    not_due: Long,
    /// Age of the oldest other unread record, by its timestamp or the end of its delay. Null without such a record or timestamp.
    age_ms: Option<Long>,
    /// Whether that age is a minute or more.
    is_behind: bool,
    /// Partitions that these numbers leave out, because their leader has not responded.
    unknown_partitions: usize,
    /// Partitions with records that these numbers leave out, because the group has no offset there.
    uncommitted_partitions: usize,
}

impl GroupLag {
    /// `None` if the lag of all partitions is unknown.
    pub(super) fn known(lag: Lag) -> Option<Self> {
        (lag.known_partitions > 0 || lag.unknown_partitions == 0).then(|| Self {
            records: Long(lag.records),
            not_due: Long(lag.not_due),
            age_ms: lag.age_ms.map(Long),
            is_behind: is_behind(lag),
            unknown_partitions: lag.unknown_partitions,
            uncommitted_partitions: lag.uncommitted_partitions,
        })
    }
}

fn is_behind(lag: Lag) -> bool {
    lag.age_ms.is_some_and(|age_ms| age_ms >= BEHIND_AFTER_MS)
}

/// A group, with the topics that a caller sees of it.
pub(super) struct SeenGroup<'a> {
    pub(super) summary: &'a GroupSummary,
    /// The topic with the oldest unread record is first.
    pub(super) topics: Vec<&'a TopicLag>,
    /// The sum over these topics.
    pub(super) lag: Option<Lag>,
}

impl SeenGroup<'_> {
    pub(super) fn is_behind(&self) -> bool {
        self.lag.is_some_and(is_behind)
    }

    /// Whether the group may be behind although its known lag is not.
    pub(super) fn is_unmeasured(&self) -> bool {
        let is_partial = |lag: Lag| lag.unknown_partitions + lag.uncommitted_partitions > 0;
        !self.is_behind()
            && (self.summary.old_since_ms.is_some() || self.lag.is_none_or(is_partial))
    }

    pub(super) fn row(&self) -> GroupRow {
        let (group, topics) = (&self.summary.group, self.topics.iter());
        GroupRow {
            id: group.id.clone(),
            kind: group.kind.clone(),
            state: group.state.clone(),
            members: group.members,
            lag: self.lag.and_then(GroupLag::known),
            topics: topics
                .take(MAX_LISTED_TOPICS)
                .map(|it| it.topic.clone())
                .collect(),
            topic_count: self.topics.len(),
            old_since_ms: self.summary.old_since_ms.map(Long),
        }
    }
}

/// Lists the groups. Each node measures the lag of up to 50,000 committed offsets for this list. Use `/group` for a group whose
/// lag is unknown.
#[cfg_attr(test, utoipa::path(get, path = "/groups", params(GroupQuery), responses((status = 200, body = GroupList))))]
pub(super) async fn list(caller: Caller, Params(query): Params<GroupQuery>) -> Json<GroupList> {
    let snapshot = caller.node().snapshot().await;
    let fits = name_filter(query.filter.as_deref());
    let mut groups = seen(&caller, &snapshot, query.topic.as_deref());
    groups.retain(|it| {
        fits(&it.summary.group.id) && (query.topic.is_none() || !it.topics.is_empty())
    });
    sort(&mut groups, query.sort.unwrap_or_default());
    if query.reverse == Some(true) {
        groups.reverse();
    }
    let behind = groups.iter().filter(|it| it.is_behind()).count();
    let (groups, page) = Page::cut(groups, query.after, query.limit, MAX_ROWS);
    Json(GroupList {
        groups: groups.iter().map(SeenGroup::row).collect(),
        page,
        behind,
        missing_nodes: missing_nodes(&snapshot),
    })
}

/// The groups that the caller sees, by name. With `only`, their lag covers only that topic.
pub(super) fn seen<'a>(
    caller: &Caller,
    snapshot: &'a Snapshot,
    only: Option<&str>,
) -> Vec<SeenGroup<'a>> {
    let counts =
        |it: &&TopicLag| only.is_none_or(|only| *only == *it.topic) && caller.sees_topic(&it.topic);
    let groups = snapshot
        .groups
        .iter()
        .filter(|it| caller.sees_group(&it.group.id));
    let groups = groups.map(|summary| {
        let mut topics: Vec<_> = summary.lag.iter().flatten().filter(counts).collect();
        topics.sort_by_key(|it| Reverse((it.lag.age_ms, it.lag.records)));
        let sum = topics
            .iter()
            .fold(Lag::default(), |sum, it| sum.plus(it.lag));
        // Members without a commit may have any lag.
        let is_known = summary.lag.is_some() && (summary.group.members == 0 || !topics.is_empty());
        SeenGroup {
            summary,
            topics,
            lag: is_known.then_some(sum),
        }
    });
    groups.collect()
}

/// Sorts groups that are in the order of their names. Equal groups keep that order.
pub(super) fn sort(groups: &mut [SeenGroup<'_>], order: GroupOrder) {
    let age = |it: &SeenGroup<'_>| it.lag.map(|lag| (lag.age_ms, lag.records));
    let records = |it: &SeenGroup<'_>| it.lag.map(|lag| lag.records);
    groups.sort_by(|one, other| match order {
        GroupOrder::Lag => age(other).cmp(&age(one)),
        GroupOrder::Records => records(other).cmp(&records(one)),
        GroupOrder::Name => Ordering::Equal,
        GroupOrder::State => one.summary.group.state.cmp(&other.summary.group.state),
        GroupOrder::Members => other.summary.group.members.cmp(&one.summary.group.members),
    });
}

/// The nodes that have never reported their groups, or have left some out. A node that is down counts while its groups have no new
/// coordinator.
pub(super) fn missing_nodes(snapshot: &Snapshot) -> Vec<i32> {
    let offline = snapshot
        .topic(OFFSETS_TOPIC)
        .filter(|it| it.health.without_leader > 0);
    let missing = snapshot.nodes.iter().filter(|node| match &node.reading {
        Some(reading) => {
            reading.figures.groups_left_out > 0 || node.contact == Contact::OlderRelease
        }
        None => {
            node.is_there || offline.is_some_and(|it| it.nodes.contains_key(&node.broker.node_id))
        }
    });
    missing.map(|node| node.broker.node_id).collect()
}
