//! Handles a fetch that [searches for a key](dlog_protocol::key_search).
//!
//! It needs the permission of a fetch. The bytes that it reads count toward the client's quota, as if the client had scanned them.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use dlog_broker_context::Context;
use dlog_broker_context::handlers::Handling;
use dlog_broker_context::reply::Outcome;
use dlog_broker_hosting::keys::search::{self, Budget, PartitionSearch, Query, Searched, Searches};
use dlog_broker_hosting::reads::request::Request;
use dlog_broker_hosting::reads::wanted::{TopicKey, Wanted};
use dlog_protocol::RawRequest;
use dlog_protocol::key_search::{KEY_SEARCH_TAG, KeySearch};
use dlog_security::acl::Operation;
use dlog_storage::ReadLimit;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};

use super::encode;

/// `field` is the content of the request's tagged field.
pub(super) fn handle<'a>(
    ctx: &'a Context,
    raw: &'a RawRequest,
    request: Request,
    field: Bytes,
) -> Handling<'a> {
    Box::pin(async move {
        let Some(searches) = begin(ctx, &request, &field) else {
            ctx.open();
            return Ok(Outcome::Ready(encode::error(
                raw,
                ResponseError::InvalidRequest,
            )?));
        };
        let budget = Budget {
            read_bytes: ctx.fetch_allowance().unwrap_or(0) as u64,
            response_bytes: usize::try_from(request.max_bytes).unwrap_or(0).max(1),
        };
        let (searches, thread_time) = search::run(&ctx.state.host, searches, budget).await;
        ctx.connection.meter.time.add(thread_time);
        let image = ctx.state.image();
        let results: Vec<_> = searches.into_iter().map(|it| it?.finish(&image)).collect();
        let mut read_bytes = 0;
        for searched in results.iter().flatten() {
            let sent_bytes: usize = searched.matches.iter().map(|it| it.batch.len()).sum();
            ctx.connection.topics.note(&searched.topic);
            searched.topic.metrics.bytes_out.inc_by(sent_bytes as u64);
            read_bytes += sent_bytes.max(searched.progress.read_bytes as usize);
        }
        let response = FetchResponse::default()
            .with_throttle_time_ms(ctx.charge_fetched(read_bytes))
            .with_responses(topics(&request.wanted, results));
        Ok(raw.reply(&response)?.into())
    })
}

/// Checks the caller's permissions, and fixes the offsets to search. Returns `None` for an invalid request.
fn begin(ctx: &Context, request: &Request, field: &Bytes) -> Option<Searches> {
    let KeySearch {
        filter,
        end_offsets,
    } = KeySearch::decode(field).ok()?;
    let is_valid = (request.replica_id, request.session_epoch) == (-1, -1)
        && filter.max_records > 0
        && end_offsets.len() == request.wanted.len()
        && !end_offsets.is_empty();
    if !is_valid {
        return None;
    }
    let mut query = Query::new(filter.key);
    query.is_newest_first = filter.is_newest_first;
    query.includes_aborted = request.up_to != ReadLimit::Stable;
    query.max_timestamp_ms = filter.max_timestamp_ms;
    query.max_records = filter.max_records as usize;
    let (query, rights) = (Arc::new(query), ctx.rights());
    let (mut searches, mut end_offsets) = (Vec::new(), end_offsets.into_iter());
    for partitions in request.wanted.chunk_by(|a, b| a.topic == b.topic) {
        let allowed = rights.check_topic(Operation::Read, partitions[0].topic.as_ref());
        for (wanted, end) in partitions.iter().zip(&mut end_offsets) {
            searches.push(match &allowed {
                Ok(()) => PartitionSearch::new(&ctx.state, &query, wanted, end),
                Err(denied) => Err(denied.code),
            });
        }
    }
    Some(searches)
}

fn topics(
    wanted: &[Wanted],
    results: Vec<Result<Searched, ResponseError>>,
) -> Vec<FetchableTopicResponse> {
    let mut results = results.into_iter();
    let topics = wanted
        .chunk_by(|a, b| a.topic == b.topic)
        .map(|partitions| {
            let topic = match &partitions[0].topic {
                TopicKey::Name(name) => FetchableTopicResponse::default().with_topic(name.clone()),
                TopicKey::Id(id) => FetchableTopicResponse::default().with_topic_id(*id),
            };
            let partitions = partitions.iter().zip(&mut results).map(|(wanted, result)| {
                let failed = |error: ResponseError| {
                    PartitionData::default()
                        .with_error_code(error.code())
                        .with_high_watermark(-1)
                };
                result
                    .and_then(|it| partition(&it))
                    .unwrap_or_else(failed)
                    .with_partition_index(wanted.index)
            });
            topic.with_partitions(partitions.collect())
        });
    topics.collect()
}

fn partition(searched: &Searched) -> Result<PartitionData, ResponseError> {
    let progress = searched
        .progress
        .encode()
        .map_err(|_| ResponseError::UnknownServerError)?;
    let mut records = BytesMut::new();
    searched
        .matches
        .iter()
        .for_each(|it| records.extend_from_slice(&it.batch));
    Ok(PartitionData::default()
        .with_high_watermark(searched.high_watermark)
        .with_last_stable_offset(searched.last_stable)
        .with_log_start_offset(searched.log_start)
        .with_records(Some(records.freeze()))
        .with_unknown_tagged_field(KEY_SEARCH_TAG, progress))
}
