//! The records of a topic by time, estimated from the time indexes and from samples of the records.

use std::time::Duration;

use axum::Json;
use dlog_metadata::TopicImage;
use dlog_view::answers::{Ahead, Position};
use dlog_view::questions::MAX_LOOKUPS;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::caller::{Caller, ends_of};
use super::error::{ApiError, Result};
use super::wire::{InPath, Long, Params, check_count};

/// Limit of requests in progress on a node.
pub(super) const MAX_REQUESTS: usize = 2;

/// How long a further request waits before it is refused.
const MAX_WAIT: Duration = Duration::from_secs(1);

const MAX_BUCKETS: usize = 240;
const DEFAULT_BUCKETS: usize = 120;

/// The range of a topic without older records.
const MIN_DEFAULT_SPAN_MS: i64 = 60_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct DensityQuery {
    /// Unix ms. Defaults to the time of the oldest record.
    from_ms: Option<Long>,
    /// Unix ms. Defaults to now.
    until_ms: Option<Long>,
    /// From 1 to 240. Defaults to 120.
    buckets: Option<usize>,
    /// Such as `0,4,8`. Each partition costs `buckets` + 1 lookups, and the limit is 4,096. Defaults to all partitions, or an
    /// even sample if they exceed the limit.
    partitions: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Density {
    from_ms: Long,
    until_ms: Long,
    /// The length of a bucket. The last one may be shorter.
    step_ms: Long,
    /// The number of all partitions of the topic.
    partition_count: usize,
    /// Whether compaction may have left offsets without records.
    is_compacted: bool,
    partitions: Vec<PartitionDensity>,
}

/// Each offset counts at the timestamp of its record. Markers of transactions count as records.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct PartitionDensity {
    partition: i32,
    leader: Option<i32>,
    /// The offsets in each bucket; null if the leader has not responded in time.
    counts: Option<Vec<f64>>,
    /// The offsets before the range.
    before: Option<Long>,
    /// The offsets after the range.
    after: Option<Long>,
    /// The offsets that are only in object storage. They count at about the highest timestamp up to their segment.
    offloaded: Option<Long>,
}

/// Estimates the number of offsets in each time bucket. Each leader starts from its time index, and corrects it with up to
/// 16 MiB of samples for up to 1.2 s, because timestamps can be out of order. A node handles two requests at a time.
/// Requires DESCRIBE on the topic.
#[cfg_attr(test, utoipa::path(get, path = "/topics/{topic}/density", tag = "density", params(("topic" = String, Path), DensityQuery), responses((status = 200, body = Density))))]
pub(super) async fn read(
    caller: Caller,
    InPath(name): InPath<String>,
    Params(query): Params<DensityQuery>,
) -> Result<Json<Density>> {
    let topic = caller.topic(&name)?;
    let buckets = query
        .buckets
        .unwrap_or(DEFAULT_BUCKETS)
        .clamp(1, MAX_BUCKETS);
    let partitions = chosen(
        &topic,
        query.partitions.as_deref(),
        MAX_LOOKUPS / (buckets + 1),
    )?;
    let place = timeout(MAX_WAIT, caller.api.densities.acquire()).await;
    let _place = place
        .map_err(|_| ApiError::busy("this node is busy counting records for other requests"))?;
    let positions: Vec<_> = partitions
        .iter()
        .map(|at| Position {
            wants_time: query.from_ms.is_none(),
            ..ends_of(&topic, *at)
        })
        .collect();
    let (now_ms, ends) = (caller.node().now_ms(), caller.ahead(&positions).await);
    let until_ms = query.until_ms.map_or(now_ms, |it| it.0);
    let from_ms = match query.from_ms {
        Some(from_ms) => from_ms.0,
        None => {
            let firsts = ends.iter().filter_map(|it| it.as_ref()?.since_ms);
            let first_ms = firsts.fold(until_ms.saturating_sub(MIN_DEFAULT_SPAN_MS), i64::min);
            let steps = (MAX_LOOKUPS / partitions.len().max(1)).min(DEFAULT_BUCKETS);
            let times_ms = earlier_times(first_ms.max(0), until_ms, steps);
            let found = caller.node().offsets_at(&topic, &partitions, &times_ms);
            oldest_time(&times_ms, found.await.values())
        }
    };
    let (step_ms, times_ms) = edges(from_ms, until_ms, buckets)?;
    let found = caller
        .node()
        .offsets_at(&topic, &partitions, &times_ms)
        .await;
    let rows = partitions
        .iter()
        .zip(ends)
        .map(|(at, ends)| row(&topic, *at, found.get(at).map(Vec::as_slice), ends));
    Ok(Json(Density {
        from_ms: Long(from_ms),
        until_ms: Long(until_ms),
        step_ms: Long(step_ms),
        partition_count: topic.partitions.len(),
        is_compacted: caller.node().has_policy(&topic, "compact"),
        partitions: rows.collect(),
    }))
}

fn chosen(topic: &TopicImage, named: Option<&str>, limit: usize) -> Result<Vec<i32>> {
    let count = topic.partitions.len();
    let Some(named) = named else {
        let sampled = count.min(limit);
        return Ok((0..sampled)
            .map(|at| (at * count / sampled) as i32)
            .collect());
    };
    check_count("partitions", named.split(',').count(), limit)?;
    let partition = |text: &str| {
        let index = text
            .trim()
            .parse()
            .ok()
            .filter(|at| topic.partition(*at).is_some());
        index.ok_or_else(|| {
            ApiError::invalid(format!(
                "the topic {} has {count} partitions, so partition {text:?} does not exist",
                topic.name
            ))
        })
    };
    named.split(',').map(partition).collect()
}

/// At most `count` ascending times from 1970 to `last_ms`, and at least these two. Their ages at `until_ms` fall by a constant factor.
fn earlier_times(last_ms: i64, until_ms: i64, count: usize) -> Vec<i64> {
    let (least_age, steps) = (last_ms.abs_diff(until_ms).max(1) as f64, count.max(2) - 1);
    let factor = (until_ms as f64 / least_age).powf(1.0 / steps as f64);
    let time_at = |step: usize| {
        let age_ms = least_age * factor.powi(step as i32);
        until_ms.saturating_sub(age_ms as i64).clamp(0, last_ms)
    };
    let between = (1..steps).rev().map(time_at);
    [0].into_iter().chain(between).chain([last_ms]).collect()
}

/// The latest of the times that no record precedes. The first record of a partition need not be its oldest.
fn oldest_time<'a>(times_ms: &[i64], offsets: impl Iterator<Item = &'a Vec<i64>>) -> i64 {
    let empty_buckets = offsets.map(|it| it.windows(2).take_while(|it| it[0] == it[1]).count());
    let found = empty_buckets.min().and_then(|at| times_ms.get(at));
    found.or(times_ms.last()).copied().unwrap_or(0)
}

/// The length of a bucket, and the times at which the buckets begin and end.
fn edges(from_ms: i64, until_ms: i64, buckets: usize) -> Result<(i64, Vec<i64>)> {
    if from_ms < 0 || until_ms <= from_ms {
        return Err(ApiError::invalid(
            "the range must begin in 1970 or later, and before its end",
        ));
    }
    let step_ms = from_ms.abs_diff(until_ms).div_ceil(buckets as u64);
    let starts = (from_ms..until_ms).step_by(step_ms as usize);
    Ok((step_ms as i64, starts.chain([until_ms]).collect()))
}

fn row(
    topic: &TopicImage,
    partition: i32,
    offsets: Option<&[i64]>,
    ends: Option<Ahead>,
) -> PartitionDensity {
    let known = offsets.zip(ends);
    PartitionDensity {
        partition,
        leader: topic.partition(partition).and_then(|it| it.leader),
        counts: offsets.map(|it| {
            it.windows(2)
                .map(|pair| (pair[1] - pair[0]) as f64)
                .collect()
        }),
        before: known
            .and_then(|(offsets, ends)| Some(Long((offsets.first()? - ends.start).max(0)))),
        after: known.and_then(|(offsets, ends)| Some(Long((ends.end - offsets.last()?).max(0)))),
        offloaded: ends.map(|it| Long(it.local_start.map_or(0, |at| (at - it.start).max(0)))),
    }
}
