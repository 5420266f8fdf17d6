//! One [search for a key](dlog_protocol::key_search) at each leader.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use dlog_protocol::key_search::{KEY_SEARCH_TAG, KeyFilter, KeySearch, SearchProgress};
use dlog_storage::record::Batch;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;

use crate::cluster::Client;
use crate::consumer::ConsumerConfig;
use crate::error::{ClientError, Result};
use crate::fetcher::{FetchAt, once};

/// The size limit of the records from one leader, in bytes. The last partition may exceed it.
const MAX_RESPONSE_BYTES: i32 = 4 << 20;

/// The size limit of the records of one partition, in bytes. The last record may exceed it.
const MAX_PARTITION_BYTES: i32 = 1 << 20;

/// The result of a search in one partition.
#[derive(Clone, Debug)]
pub struct Searched {
    /// One batch for each record, in the order of the search.
    pub batches: Vec<Batch>,
    /// How far the search has come.
    pub progress: SearchProgress,
    /// The log start offset.
    pub log_start: i64,
    /// The last stable offset when the search began.
    pub last_stable: i64,
    /// The high watermark when the search began.
    pub high_watermark: i64,
}

/// The result for one partition; `Ok(None)` if its leader does not support key lookups.
pub type SearchResult = Result<Option<Searched>, Arc<ClientError>>;

/// Asks all leaders at once to search these offsets of these partitions. The results have the same order.
pub async fn search_once(
    client: &Client,
    (topic, ranges): (&str, &[(i32, Range<i64>)]),
    (filter, committed_only): (&KeyFilter, bool),
    time_limit: Duration,
) -> Vec<SearchResult> {
    let config = ConsumerConfig {
        max_bytes: MAX_RESPONSE_BYTES,
        committed_only,
        ..ConsumerConfig::default()
    };
    let request_of = |places: &[usize]| {
        let ranges = places.iter().map(|at| &ranges[*at]);
        let search = KeySearch {
            filter: filter.clone(),
            end_offsets: ranges.clone().map(|(_, offsets)| offsets.end).collect(),
        };
        let field = search
            .encode()
            .map_err(|error| ClientError::Usage(error.to_string()))?;
        let wanted = ranges.map(|(partition, offsets)| FetchAt {
            partition: *partition,
            offset: offsets.start,
            max_bytes: MAX_PARTITION_BYTES,
        });
        let request = once::request(topic, Vec::from_iter(wanted).iter(), &config);
        Ok(request.with_unknown_tagged_field(KEY_SEARCH_TAG, field))
    };
    let partitions = Vec::from_iter(ranges.iter().map(|(partition, _)| *partition));
    let slots = client
        .fetch_from_leaders(topic, &partitions, &request_of, time_limit)
        .await;
    slots
        .into_iter()
        .map(|slot| Ok(read(topic, slot?)?))
        .collect()
}

fn read(topic: &str, slot: PartitionData) -> Result<Option<Searched>> {
    let partition = slot.partition_index;
    let what = || format!("search {topic}-{partition}");
    // A search has no such error, so the leader has taken the request for a plain fetch.
    if slot.error_code == ResponseError::OffsetOutOfRange.code() {
        return Ok(None);
    }
    let is_malformed = slot.error_code == ResponseError::InvalidRecord.code();
    let reason = is_malformed.then_some("a producer has written a batch that cannot be decoded");
    ClientError::check(slot.error_code, what, reason)?;
    let Some(field) = slot.unknown_tagged_fields.get(&KEY_SEARCH_TAG) else {
        return Ok(None);
    };
    let progress =
        SearchProgress::decode(field).map_err(|_| ClientError::Incomplete { what: what() })?;
    let (mut bytes, mut batches) = (slot.records.unwrap_or_default(), Vec::new());
    let unreadable = |source| ClientError::Record {
        topic: topic.to_owned(),
        partition,
        offset: progress.rest.start,
        source,
    };
    while let Some(batch) = Batch::split_first(&mut bytes).map_err(unreadable)? {
        batch.verify_crc().map_err(unreadable)?;
        batches.push(batch);
    }
    Ok(Some(Searched {
        batches,
        progress,
        log_start: slot.log_start_offset,
        last_stable: slot.last_stable_offset,
        high_watermark: slot.high_watermark,
    }))
}
