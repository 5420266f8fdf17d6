//! The request that browses, searches and tails a topic.

use std::collections::BTreeSet;

use axum::Json;
use axum::http::StatusCode;
use dlog_client::Quota;
use dlog_client::partitioner::partition_for_key;
use dlog_metadata::TopicImage;
use dlog_security::acl::{Operation, Resource};
use serde::{Deserialize, Serialize};

use super::cursor::{Cursor, MAX_PARTITIONS, Range, offsets_in};
use super::decoding::{Decoder, PastedSchemas};
use super::filter::{Filter, Matcher};
use super::indexed::{KeyIndex, KeySearches};
use super::lane::{Gap, GapReason, Order};
use super::learn_leaders;
use super::likely::likely_partitions;
use super::reading::Reading;
use super::scan::Scan;
use super::shown::Record;
use crate::api::caller::Caller;
use crate::api::error::{ApiError, Result};
use crate::api::wire::{Body, InPath, Long, check_count};

/// Limit of records in an answer.
const MAX_RECORDS: usize = 500;

/// A query. To continue it, send it again with the `cursor` of its last response.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) struct RecordQuery {
    #[serde(default)]
    pub(super) order: Order,
    /// At most 1,000. Defaults to the first 1,000, and those that are likely to contain the key in `filters`.
    partitions: Option<Vec<i32>>,
    /// Searches for a key in all partitions at once. By default, the partitions that clients choose for the key are read first.
    #[serde(default)]
    any_partition: bool,
    /// Scans the topic although it has a key index, so that a text key also matches all keys that have a schema.
    #[serde(default)]
    pub(super) ignores_key_index: bool,
    /// The first offset in each partition. A live tail begins at the end without this and `from_ms`.
    pub(super) from_offset: Option<Long>,
    /// The offset after the last one in each partition.
    pub(super) until_offset: Option<Long>,
    /// Only records of this time or later, Unix ms.
    pub(super) from_ms: Option<Long>,
    /// Only records before this time, Unix ms. Timestamps can be out of order, so each partition is still read to its end. With
    /// the order `newest`, more than 20,000 offsets that follow this time are read after all others.
    pub(super) until_ms: Option<Long>,
    /// A record must match all filters. The limit is 16 filters, with 16 names in all JSON paths together.
    #[serde(default)]
    filters: Vec<Filter>,
    schemas: Option<PastedSchemas>,
    /// Leaves out the records of aborted and open transactions.
    #[serde(default)]
    pub(super) committed_only: bool,
    /// Number of records, from 1 to 500.
    limit: Option<usize>,
    cursor: Option<String>,
}

/// A part of the result. It may have no records although the query is not finished.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) struct RecordAnswer {
    records: Vec<Record>,
    /// The offsets that this response covers.
    read: Vec<ReadRange>,
    gaps: Vec<Gap>,
    /// Null when the query is finished.
    cursor: Option<String>,
    /// Number of offsets that the whole query covers.
    total: Long,
    /// Number of offsets that remain. In a live tail: how far it is behind.
    remaining: Long,
    /// The time up to which all partitions were read.
    reached_ms: Option<Long>,
    /// The partition that Java's partitioner selects for the key, if the likely partitions are read first.
    key_partition: Option<i32>,
    /// Partitions of the topic that the query leaves out.
    other_partitions: usize,
    /// Null unless the query compares the bytes of one key. Text is also compared with decoded keys if the topic has a key schema.
    key_index: Option<KeyIndex>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct ReadRange {
    partition: i32,
    from: Long,
    /// The offset after the last one.
    to: Long,
}

/// Reads records. A request returns after 500 records, 1 MiB of results, 32 MiB of reading or 500 ms. A node runs four queries at
/// a time; others wait for 1 s and then receive 429. Requires READ on the topic.
#[cfg_attr(test, utoipa::path(post, path = "/topics/{topic}/records/query", params(("topic" = String, Path)),
    request_body = RecordQuery, responses((status = 200, body = RecordAnswer))))]
pub(in crate::api) async fn query(
    caller: Caller,
    InPath(name): InPath<String>,
    Body(mut query): Body<RecordQuery>,
) -> Result<Json<RecordAnswer>> {
    let topic = caller.topic(&name)?;
    caller.require(Operation::Read, Resource::topic(&name))?;
    let matcher = query.matcher()?;
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let key = matcher
        .key()
        .filter(|_| query.partitions.is_none() && count > 1);
    let mut first = key
        .map(|key| likely_partitions(key, count))
        .unwrap_or_default();
    let partitions = query.choose(&topic, &first)?;
    let mut cursor = query.cursor(&topic, &partitions, caller.node().now_ms())?;
    caller.check_quota(Quota::Fetch)?;
    let place = caller
        .api
        .reading
        .enter(&caller.api.reading.queries)
        .await?;
    let schemas = query.schemas.take().unwrap_or_default();
    let mut decoder = Decoder::new(&caller, &name, schemas, &place).await?;
    let mut searches = KeySearches::of(&query, &matcher, &topic, &mut decoder).await;
    let is_indexed = searches.as_ref().is_some_and(KeySearches::is_usable);
    if query.any_partition || query.order == Order::Live || is_indexed {
        first.clear();
    }
    let key_partition = key
        .filter(|_| !first.is_empty())
        .map(|key| partition_for_key(key, count));
    let client = caller.client().await?;
    learn_leaders(&client, &topic).await?;
    let reading = Reading {
        caller: &caller,
        client: &client,
        topic: &topic,
        query: &query,
        place,
    };
    let found = reading
        .ranges(
            &cursor.unknown,
            query.cursor.as_ref().map(|_| cursor.began_ms),
        )
        .await;
    cursor.add(&found);
    if let Some(searches) = &mut searches {
        searches.check_for_schemas(&reading, &cursor).await?;
    }
    let later = cursor.postpone_all_but(&first);
    let limit = query.limit.unwrap_or(MAX_RECORDS).clamp(1, MAX_RECORDS);
    let scan = Scan::new(query.order, matcher, limit, &cursor.ranges).with_decoder(decoder);
    let scan = reading.run(scan, searches.as_mut()).await?;
    // After a failure, an answer may still be in flight.
    if cursor.unknown.is_empty()
        && scan
            .gaps
            .iter()
            .all(|gap| gap.reason != GapReason::Unavailable)
    {
        client.done();
    }
    Ok(Json(RecordAnswer {
        key_partition,
        key_index: searches.map(|it| it.state()),
        other_partitions: topic.partitions.len() - partitions.len(),
        ..answer(query.order, cursor, scan, later)
    }))
}

impl RecordQuery {
    fn matcher(&self) -> Result<Matcher> {
        if self.order == Order::Live && self.until_offset.is_some() {
            return Err(ApiError::invalid(
                "a live tail has no end: leave out until_offset",
            ));
        }
        Matcher::new(
            self.filters.clone(),
            self.from_ms.map(|it| it.0),
            self.until_ms.map(|it| it.0),
        )
    }

    /// The partitions to read. They include `likely`, unless the query names them.
    fn choose(&self, topic: &TopicImage, likely: &BTreeSet<i32>) -> Result<BTreeSet<i32>> {
        let count = topic.partitions.len();
        if let Some(named) = &self.partitions {
            check_count("partitions", named.len(), MAX_PARTITIONS)?;
            return match named.iter().find(|at| topic.partition(**at).is_none()) {
                Some(at) => Err(ApiError::invalid(format!(
                    "{} has {count} partitions, so partition {at} does not exist",
                    topic.name
                ))),
                None => Ok(named.iter().copied().collect()),
            };
        }
        let others = (0..).take(count).filter(|at| !likely.contains(at));
        Ok(likely
            .iter()
            .copied()
            .chain(others)
            .take(MAX_PARTITIONS)
            .collect())
    }

    /// The cursor of the request, or a new one. A live tail reads a new partition from its beginning.
    fn cursor(
        &self,
        topic: &TopicImage,
        partitions: &BTreeSet<i32>,
        now_ms: i64,
    ) -> Result<Cursor> {
        let Some(text) = &self.cursor else {
            return Ok(Cursor {
                topic: topic.id,
                began_ms: now_ms,
                has_failed: false,
                total: 0,
                unknown: partitions.iter().copied().collect(),
                ranges: Vec::new(),
                deferred: Vec::new(),
            });
        };
        let mut cursor = Cursor::decode(text)?;
        if cursor.topic != topic.id {
            let message = format!("{} was deleted and created again", topic.name);
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                "changed",
                message,
                "Restart the query.",
            ));
        }
        if self.order == Order::Live {
            let known: BTreeSet<i32> = cursor.partitions().collect();
            let new = partitions
                .difference(&known)
                .take(MAX_PARTITIONS - known.len());
            cursor
                .ranges
                .extend(new.map(|partition| Range::new(*partition, 0, 0)));
        }
        Ok(cursor)
    }
}

/// `later` has the ranges that the request has not scanned.
fn answer(order: Order, mut cursor: Cursor, scan: Scan, later: Vec<Range>) -> RecordAnswer {
    let rest = scan.rest();
    let reached_ms = if later.is_empty() && cursor.deferred.is_empty() {
        scan.reached_ms()
    } else {
        None
    };
    let read = cursor.ranges.iter().zip(&rest).filter_map(|(before, now)| {
        let (from, to) = match order {
            Order::Newest => (now.to, before.to),
            Order::Oldest | Order::Live => (before.from, now.from),
        };
        (from < to).then_some(ReadRange {
            partition: now.partition,
            from: Long(from),
            to: Long(to),
        })
    });
    let read = read.collect();
    let mut gaps = scan.gaps;
    cursor.has_failed |= gaps.iter().any(|gap| gap.reason == GapReason::Unavailable);
    let silent = |at: &i32| Gap::unavailable(*at, "its leader does not respond".to_owned());
    gaps.extend(cursor.unknown.iter().map(silent));
    cursor.ranges = rest;
    cursor.ranges.extend(later);
    if order != Order::Live {
        cursor.advance();
    }
    RecordAnswer {
        records: scan.records,
        read,
        gaps,
        total: Long(cursor.total),
        remaining: Long(offsets_in(&cursor.ranges).saturating_add(offsets_in(&cursor.deferred))),
        reached_ms: reached_ms.map(Long),
        cursor: cursor.partitions().next().map(|_| cursor.encode()),
        key_partition: None,
        other_partitions: 0,
        key_index: None,
    }
}
