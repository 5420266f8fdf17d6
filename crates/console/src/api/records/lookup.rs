//! The request for the records of one key.

use axum::Json;
use dlog_client::Quota;
use dlog_client::key_lookup::{Found, IndexState, KeyLookup, KeyQuery, PageLimits, Unsearched};
use dlog_schemas::{Budget, Part};
use dlog_security::acl::{Operation, Resource};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::decoding::{Decoder, Lazy, PastedSchemas};
use super::encoding::{ChosenSchema, Encoder};
use super::shown::json_line;
use super::{learn_leaders, unpacking};
use crate::api::caller::Caller;
use crate::api::error::{ApiError, Result};
use crate::api::wire::{Body, InPath, Long};

/// A lookup. While its response has a `cursor`, send it again with that cursor.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) struct KeyLookupRequest {
    /// The key as text, or as JSON with `key_schema`. Either this or `key_hex` is required.
    key: Option<String>,
    key_hex: Option<String>,
    key_schema: Option<ChosenSchema>,
    /// Returns all records of the key, oldest first, instead of the latest one.
    #[serde(default)]
    history: bool,
    /// Ignores records with a later timestamp, Unix ms.
    at_ms: Option<Long>,
    /// Defaults to all partitions.
    #[serde(default)]
    partitions: Vec<i32>,
    /// Adds the JSON of keys and values that have a schema, as `dlog get --json --decode` does.
    #[serde(default)]
    decode: bool,
    /// Implies `decode`.
    schemas: Option<PastedSchemas>,
    /// Number of records in a page of the history. The default and the limit is 1,000.
    limit: Option<usize>,
    cursor: Option<String>,
}

/// The result, or a page of it. A key has no record if no page has one and `is_complete` is set.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) struct KeyLookupResponse {
    /// Whole records, as `dlog get --json` prints them.
    #[cfg_attr(test, schema(value_type = Vec<Object>))]
    records: Vec<Box<RawValue>>,
    /// Whether the lookup is finished and has searched all partitions.
    is_complete: bool,
    /// Whether the lookup is finished and the latest record is a tombstone.
    is_deleted: bool,
    /// Null when the lookup is finished.
    cursor: Option<String>,
    unsearched: Vec<UnsearchedOffsets>,
    /// Whether retention or DeleteRecords may have removed older records of the key.
    may_be_trimmed: bool,
    /// Whether compaction may have removed older records of the key.
    may_be_compacted: bool,
    /// The part of the records that the key index covers, from 0 to 100; null without a key index.
    indexed_percent: Option<u8>,
}

/// Offsets of one partition that a lookup has not searched.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct UnsearchedOffsets {
    partition: i32,
    /// The first offset; null for the whole partition.
    from: Option<Long>,
    /// The offset after the last one; null for the whole partition.
    to: Option<Long>,
    /// The reason why the search has failed; null if the next page continues with these offsets.
    error: Option<String>,
}

impl From<Unsearched> for UnsearchedOffsets {
    fn from(unsearched: Unsearched) -> Self {
        let offsets = unsearched.offsets.as_ref();
        Self {
            partition: unsearched.partition,
            from: offsets.map(|it| Long(it.start)),
            to: offsets.map(|it| Long(it.end)),
            error: unsearched.failure,
        }
    }
}

/// Returns the latest committed record of a key, or a page of its history. A request returns after 1,000 records, 1 MiB of them or
/// 5 s. A node runs 16 lookups at a time; others wait for 1 s and then receive 429. Requires READ on the topic.
#[cfg_attr(test, utoipa::path(post, path = "/topics/{topic}/records/lookup", params(("topic" = String, Path)),
    request_body = KeyLookupRequest, responses((status = 200, body = KeyLookupResponse))))]
pub(in crate::api) async fn lookup(
    caller: Caller,
    InPath(name): InPath<String>,
    Body(request): Body<KeyLookupRequest>,
) -> Result<Json<KeyLookupResponse>> {
    let topic = caller.topic(&name)?;
    caller.require(Operation::Read, Resource::topic(&name))?;
    caller.check_quota(Quota::Fetch)?;
    let place = caller.api.reading.enter_lookup().await?;
    let mut encoder = Encoder::default();
    let given = (request.key, request.key_hex);
    let key = match request.key_schema {
        Some(chosen) => {
            encoder.load(&caller, &chosen, (&name, Part::Key)).await?;
            unpacking(&place, move || {
                encoder.bytes(Part::Key, given, Some(chosen))
            })
            .await??
        }
        None => encoder.bytes(Part::Key, given, None)?,
    };
    let query = KeyQuery {
        key: key.ok_or_else(|| ApiError::invalid("the request needs key or key_hex"))?,
        is_history: request.history,
        at_ms: request.at_ms.map(|it| it.0),
    };
    let decoder = match request
        .schemas
        .or(request.decode.then(PastedSchemas::default))
    {
        Some(schemas) => Decoder::new(&caller, &name, schemas, &place).await?,
        None => Decoder::default(),
    };

    let (client, failed) = (caller.client().await?, |error| ApiError::of_read(&error));
    learn_leaders(&client, &topic).await?;
    let topic = client.topic(&name).await.map_err(failed)?;
    let mut lookup = KeyLookup::new(&topic, &request.partitions, query).map_err(failed)?;
    if let Some(cursor) = &request.cursor {
        lookup.resume(cursor).map_err(failed)?;
    }
    let limits = PageLimits::for_api(request.limit.unwrap_or(0));
    let page = lookup.next_page(&client, limits).await.map_err(failed)?;
    // After a failure, a response may still be in flight.
    if !lookup.has_met_failure() {
        client.done();
    }
    Ok(Json(KeyLookupResponse {
        is_complete: lookup.is_complete(),
        is_deleted: lookup.is_deleted(),
        cursor: lookup.cursor(),
        unsearched: lookup.unsearched().into_iter().map(From::from).collect(),
        may_be_trimmed: lookup.removals().by_deletion,
        may_be_compacted: lookup.removals().by_compaction,
        indexed_percent: lookup.index().and_then(IndexState::percent),
        records: unpacking(&place, move || to_json(&name, &page, decoder)).await??,
    }))
}

fn to_json(topic: &str, page: &[Found], mut decoder: Decoder) -> Result<Vec<Box<RawValue>>> {
    let mut records = Vec::with_capacity(page.len());
    for found in page {
        // The leader sends the batch uncompressed, so it is already in memory.
        let section = found.batch.section(usize::MAX);
        let section = section.map_err(ApiError::unavailable)?;
        let mut budget = Budget::for_batch(section.bytes().len());
        for record in section.refs() {
            let record = record.map_err(ApiError::unavailable)?;
            let mut lazy = Lazy::new(&record, &mut decoder, &mut budget);
            let line = json_line(topic, found.partition, &mut lazy)?;
            records.push(serde_json::from_slice(&line).map_err(ApiError::unavailable)?);
        }
    }
    decoder.check_available()?;
    Ok(records)
}
