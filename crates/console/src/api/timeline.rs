//! The records of a topic by time, estimated from the time indexes and the headers of batches.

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

/// A record counts at the highest timestamp up to its offset. Markers of transactions count as records.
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
}

/// Estimates the number of offsets in each time bucket. For up to 0.6 s, a node decompresses batches that cross a bucket
/// boundary, if they contain at most 4 MiB per bucket. The records of other batches are spread evenly over the batch's time
/// range. A node handles two requests at a time. Requires DESCRIBE on the topic.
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
    let oldest_ms = ends
        .iter()
        .filter_map(|it| it.as_ref()?.since_ms)
        .fold(until_ms.saturating_sub(MIN_DEFAULT_SPAN_MS), i64::min);
    let from_ms = query.from_ms.map_or(oldest_ms.max(0), |it| it.0);
    let (step_ms, mut times_ms) = edges(from_ms, until_ms, buckets)?;
    if query.from_ms.is_none() {
        // The time of the oldest record is that of the last one in its batch.
        times_ms[0] = i64::MIN;
    }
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
    }
}
