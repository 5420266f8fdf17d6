//! Lets the leaders search for the key of a query, instead of sending all records. A query does that if its topic has a key index.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use dlog_client::Client;
use dlog_client::key_lookup::{IndexState, KeyFilter, Searched, search_once};
use dlog_metadata::TopicImage;
use dlog_metadata::configs::topic::has_key_index;
use kafka_protocol::ResponseError;
use serde::Serialize;

use super::decoding::Decoder;
use super::filter::Matcher;
use super::lane::{KeyMatches, Order, Piece};
use super::query::RecordQuery;
use super::scan::Outcome;
use super::shown::Uncommitted;
use crate::api::error::{ApiError, Result};

/// The limit of records that a leader returns for a partition. Other filters may reject them.
const MAX_RECORDS: i32 = 500;

/// The state of the key index, for a query that could use it.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct KeyIndex {
    /// Whether the topic has `dlog.key.index`.
    is_enabled: bool,
    /// The part of the searched partitions that the index covers, from 0 to 100; null if that is not known.
    percent: Option<u8>,
}

/// The searches of one request.
pub(super) struct KeySearches {
    filter: KeyFilter,
    committed_only: bool,
    is_enabled: bool,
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
        let key = matcher.key().filter(|_| query.order != Order::Live)?;
        let key = match matcher.exact_key(true) {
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
        }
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
            Err(error) if error.response_error() == forbidden => Err(ApiError::of_read(&error)),
            Err(error) => Ok(Outcome::Unavailable(error.to_string())),
        });
        outcomes.collect()
    }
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
