//! Traffic, latency and lag over the last hour or day. Sums cover only the topics that the caller sees.

use std::collections::BTreeSet;

use axum::Json;
use dlog_security::acl::{Operation, Resource};
use dlog_view::history::{GapReason, Span, Subject};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::caller::Caller;
use super::error::Result;
use super::wire::{Long, Params, check_name};

/// Limit of gaps in an answer.
const MAX_GAPS: usize = 20;

/// One hour in steps of 15 s, or 24 hours in steps of 5 min.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum HistorySpan {
    #[default]
    Hour,
    Day,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct TrafficQuery {
    /// Defaults to all topics except internal topics.
    topic: Option<String>,
    span: Option<HistorySpan>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct LatencyQuery {
    span: Option<HistorySpan>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct LagQuery {
    /// The group.
    id: String,
    span: Option<HistorySpan>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct History {
    step_ms: Long,
    /// The oldest first. They begin with the first recorded step.
    points: Vec<HistoryPoint>,
    /// The latest 20 periods for which a node's data is missing.
    gaps: Vec<HistoryGap>,
    /// Whether a node has more topics or groups than its history can hold, so that some may be missing.
    is_full: bool,
}

/// One step, with three significant digits. A five-minute step contains the mean traffic, and the highest latency and lag.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct HistoryPoint {
    at_ms: Long,
    /// Records received per second, the latency in ms, or the lag in ms.
    value: Option<f64>,
    /// Bytes received per second, or the lag in records.
    amount: Option<f64>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct HistoryGap {
    node: i32,
    reason: HistoryGapReason,
    from_ms: Long,
    until_ms: Long,
}

/// `started`: the node started at the end of the gap. `not_recorded`: the console was not open and no metrics were scraped, or
/// the node was paused. `silent`: it does not respond, or its release has no history.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum HistoryGapReason {
    Started,
    NotRecorded,
    Silent,
}

/// Shows the records and bytes that were received per second. Each node records its 500 busiest topics.
#[cfg_attr(test, utoipa::path(get, path = "/history/traffic", params(TrafficQuery), responses((status = 200, body = History))))]
pub(super) async fn traffic(
    caller: Caller,
    Params(query): Params<TrafficQuery>,
) -> Result<Json<History>> {
    let topics = match query.topic {
        Some(name) => Some(BTreeSet::from([caller.topic(&name)?.id])),
        None => seen_topics(&caller, false).await,
    };
    Ok(read(&caller, &Subject::Traffic(topics), query.span).await)
}

/// Shows the p99 produce latency of the slowest node, as the upper bound of a histogram bucket. Bucket bounds double. Requires
/// DESCRIBE on the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/history/latency", params(LatencyQuery), responses((status = 200, body = History))))]
pub(super) async fn latency(
    caller: Caller,
    Params(query): Params<LatencyQuery>,
) -> Result<Json<History>> {
    caller.require(Operation::Describe, Resource::CLUSTER)?;
    Ok(read(&caller, &Subject::Latency, query.span).await)
}

/// Shows the lag history of a group. Requires DESCRIBE on the group. Each node records the 1,500 group and topic pairs with the
/// highest lag, except for groups whose name exceeds 255 bytes.
#[cfg_attr(test, utoipa::path(get, path = "/group/history", params(LagQuery), responses((status = 200, body = History))))]
pub(super) async fn lag(caller: Caller, Params(query): Params<LagQuery>) -> Result<Json<History>> {
    check_name("the group", &query.id)?;
    caller.require(Operation::Describe, Resource::group(&query.id))?;
    let snapshot = caller.node().snapshot().await;
    let is_share = snapshot
        .groups
        .iter()
        .any(|it| *it.group.id == query.id && it.group.kind == "share");
    let subject = Subject::Lag {
        group: query.id,
        is_share,
        topics: seen_topics(&caller, true).await,
    };
    Ok(read(&caller, &subject, query.span).await)
}

/// `None` for a caller that sees each topic, also deleted ones.
async fn seen_topics(caller: &Caller, with_internal: bool) -> Option<BTreeSet<Uuid>> {
    let snapshot = caller.node().snapshot().await;
    let topics = snapshot
        .topics
        .iter()
        .filter(|it| with_internal || !it.is_internal);
    let seen = topics.filter(|it| caller.sees_topic(&it.topic.name));
    let sees_all = caller.sees_topic("*")
        && snapshot
            .topics
            .iter()
            .all(|it| caller.sees_topic(&it.topic.name));
    (!sees_all).then(|| seen.map(|it| it.topic.id).collect())
}

async fn read(caller: &Caller, subject: &Subject, span: Option<HistorySpan>) -> Json<History> {
    let span = match span.unwrap_or_default() {
        HistorySpan::Hour => Span::Hour,
        HistorySpan::Day => Span::Day,
    };
    let mut merged = caller.node().history(subject, span).await;
    merged.gaps.sort_by_key(|it| std::cmp::Reverse(it.until_ms));
    let points = merged
        .points
        .into_iter()
        .map(|(at_ms, [value, amount])| HistoryPoint {
            at_ms: Long(at_ms),
            value,
            amount,
        });
    let gaps = merged.gaps.iter().take(MAX_GAPS).map(|gap| HistoryGap {
        node: gap.node,
        reason: match gap.reason {
            GapReason::Started => HistoryGapReason::Started,
            GapReason::NotRecorded => HistoryGapReason::NotRecorded,
            GapReason::Silent => HistoryGapReason::Silent,
        },
        from_ms: Long(gap.from_ms),
        until_ms: Long(gap.until_ms),
    });
    Json(History {
        step_ms: Long(span.step_ms()),
        points: points.collect(),
        gaps: gaps.collect(),
        is_full: merged.is_full,
    })
}
