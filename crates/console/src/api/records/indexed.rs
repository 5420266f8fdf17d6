//! Lets the leaders search for the key of a query, instead of sending all records. A query does that if its topic has a key index.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use dlog_client::key_lookup::{IndexState, KeyFilter, Searched, search_once};
use dlog_client::{Client, FetchAt};
use dlog_metadata::TopicImage;
use dlog_metadata::configs::topic::has_key_index;
use dlog_metadata::schemas_topic;
use dlog_schemas::{Frame, Part, SchemaName};
use dlog_storage::record::{Batch, RecordRef};
use kafka_protocol::ResponseError;
use serde::Serialize;

use super::cursor::Cursor;
use super::decoding::Decoder;
use super::filter::Matcher;
use super::lane::{KeyMatches, Order, Piece};
use super::query::RecordQuery;
use super::reading::Reading;
use super::scan::Outcome;
use super::shown::Uncommitted;
use super::{MAX_BATCH_BYTES, unpacking};
use crate::api::error::{ApiError, Result};

/// The limit of records that a leader returns for a partition. Other filters may reject them.
const MAX_RECORDS: i32 = 500;

/// The extent of the sample that shows whether keys have a schema. The last offsets may be transaction markers.
const SAMPLED_PARTITIONS: usize = 4;
const SAMPLED_OFFSETS: i64 = 8;
const SAMPLE_BYTES: i32 = 16 << 10;

/// A query for a text key scans up to this many offsets instead of using the index, if keys may have a schema.
const MAX_SCANNED_OFFSETS: i64 = 50_000;

/// The state of the key index, for a query that could use it.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct KeyIndex {
    /// Whether the topic has `dlog.key.index`.
    is_enabled: bool,
    /// The part of the searched partitions that the index covers, from 0 to 100; null if that is not known.
    percent: Option<u8>,
    /// Whether this response may lack records whose key has a schema, because the index contains only the bytes of keys. Repeat
    /// the query with `ignores_key_index` to find them.
    may_skip_encoded_keys: bool,
}

/// The searches of one request.
pub(super) struct KeySearches {
    filter: KeyFilter,
    committed_only: bool,
    is_enabled: bool,
    /// Whether the key also matches the JSON of a decoded key.
    is_text: bool,
    /// Whether the registry may decode some keys to the text.
    may_have_schemas: bool,
    /// Set when the rest of the request must fetch the records.
    needs_fetches: bool,
    /// The size of each partition that has responded, and of its unindexed part.
    sizes: BTreeMap<i32, (i64, Option<i64>)>,
}

impl KeySearches {
    /// `None` if the query cannot use a key index.
    pub(super) async fn of(
        query: &RecordQuery,
        matcher: &Matcher,
        topic: &TopicImage,
        decoder: &mut Decoder,
    ) -> Option<Self> {
        let is_enabled = has_key_index(&topic.configs);
        let key = matcher
            .key()
            .filter(|_| query.order != Order::Live && !query.ignores_key_index)?;
        let hex = matcher.exact_key(true);
        let key = match hex {
            Some(hex) => hex,
            None if decoder.has_key_schema(is_enabled).await => return None,
            None => key,
        };
        Some(Self {
            filter: KeyFilter {
                key: Bytes::copy_from_slice(key),
                is_newest_first: query.order == Order::Newest,
                max_timestamp_ms: i64::MAX,
                max_records: MAX_RECORDS,
            },
            committed_only: query.committed_only,
            is_enabled,
            is_text: hex.is_none(),
            may_have_schemas: false,
            needs_fetches: false,
            sizes: BTreeMap::new(),
        })
    }

    /// Whether the next round searches instead of fetching.
    pub(super) fn is_usable(&self) -> bool {
        self.is_enabled && !self.needs_fetches
    }

    pub(super) fn state(&self) -> KeyIndex {
        KeyIndex {
            is_enabled: self.is_enabled,
            percent: IndexState::of(self.sizes.values().copied()).and_then(IndexState::percent),
            may_skip_encoded_keys: self.may_have_schemas && !self.sizes.is_empty(),
        }
    }

    /// A key may name a schema of any subject, and only a scan finds all such keys. Falls back to fetches if a scan is short, or
    /// if the newest keys of the first partitions name a schema.
    pub(super) async fn check_for_schemas(
        &mut self,
        reading: &Reading<'_>,
        cursor: &Cursor,
    ) -> Result<()> {
        let has_registry = reading
            .caller
            .node()
            .image()
            .topic(schemas_topic::NAME)
            .is_some();
        if !(self.is_usable() && self.is_text && has_registry) {
            return Ok(());
        }
        if cursor.total <= MAX_SCANNED_OFFSETS {
            self.needs_fetches = true;
            return Ok(());
        }
        self.may_have_schemas = true;
        let sampled = (cursor.ranges)
            .iter()
            .filter(|it| it.len() > 0)
            .take(SAMPLED_PARTITIONS);
        let fetches = Vec::from_iter(sampled.map(|it| FetchAt {
            partition: it.partition,
            offset: it.from.max(it.to - SAMPLED_OFFSETS),
            max_bytes: SAMPLE_BYTES,
        }));
        let results = reading.fetch(&fetches, false).await;
        let mut batches = results.into_iter().flatten().flat_map(|it| it.batches);
        self.needs_fetches = unpacking(&reading.place, move || {
            batches.any(|it| has_key_with_schema(&it))
        })
        .await?;
        Ok(())
    }

    /// Searches these offsets of these partitions.
    pub(super) async fn round(
        &mut self,
        client: &Client,
        (topic, ranges): (&str, &[(i32, Range<i64>)]),
        time_limit: Duration,
    ) -> Result<Vec<Outcome>> {
        let filter = (&self.filter, self.committed_only);
        let results = search_once(client, (topic, ranges), filter, time_limit).await;
        let forbidden = Some(ResponseError::TopicAuthorizationFailed);
        let outcomes = results.into_iter().zip(ranges);
        let outcomes = outcomes.map(|(result, (partition, offsets))| match result {
            Ok(Some(searched)) if searched.high_watermark >= offsets.end => {
                let progress = &searched.progress;
                let sizes = (progress.log_bytes, progress.unindexed_bytes);
                self.sizes.insert(*partition, sizes);
                Ok(Outcome::Matches(matches(searched, self.committed_only)))
            }
            // The leader runs an earlier release, or its log is shorter than before. A fetch shows whether it was truncated.
            Ok(_) => {
                self.needs_fetches = true;
                Ok(Outcome::Loading)
            }
            // A scan skips a malformed batch, and reports it as a gap.
            Err(error) if error.response_error() == Some(ResponseError::InvalidRecord) => {
                self.needs_fetches = true;
                Ok(Outcome::Loading)
            }
            Err(error) if error.response_error() == forbidden => Err(ApiError::of_read(&error)),
            Err(error) => Ok(Outcome::Unavailable(error.to_string())),
        });
        outcomes.collect()
    }
}

fn has_key_with_schema(batch: &Batch) -> bool {
    let names_schema = |record: RecordRef<'_>| {
        let frame = record
            .key
            .and_then(|key| Frame::read(Part::Key, key, record.headers()));
        frame.is_some_and(|it| it.name != SchemaName::Id(0))
    };
    let Ok(mut reader) = batch.reader(MAX_BATCH_BYTES) else {
        return false;
    };
    let mut results = std::iter::from_fn(|| reader.next_record().ok()?.map(names_schema));
    !batch.header().is_control() && results.any(|has_schema| has_schema)
}

fn matches(searched: Searched, committed_only: bool) -> KeyMatches {
    let (progress, last_stable) = (searched.progress, searched.last_stable);
    let mut piece = Piece {
        batches: searched.batches,
        next: progress.rest.start,
        end: if committed_only {
            last_stable
        } else {
            searched.high_watermark
        },
        high_watermark: searched.high_watermark,
        uncommitted: BTreeMap::new(),
    };
    let undecided = piece.transactional().filter(|at| *at >= last_stable);
    let aborted = progress
        .aborted
        .iter()
        .map(|at| (*at, Uncommitted::Aborted));
    piece.uncommitted = aborted
        .chain(undecided.map(|at| (at, Uncommitted::Undecided)))
        .collect();
    KeyMatches {
        piece,
        rest: progress.rest,
        log_start: searched.log_start,
        reached_ms: progress.reached_ms,
        read_bytes: usize::try_from(progress.read_bytes).unwrap_or(0),
    }
}
