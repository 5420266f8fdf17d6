//! One whole record, as a file.

use std::time::Duration;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use dlog_client::{ConsumerConfig, FetchAt, FetchResult, Quota};
use dlog_schemas::Budget;
use dlog_storage::record::{Batch, RecordError, RecordRef};
use kafka_protocol::ResponseError;
use serde::Deserialize;
use tokio::time::Instant;

use super::decoding::{Decoder, Decoding, Lazy, PastedSchemas, bytes_of};
use super::reading::is;
use super::shown::json_line;
use super::{MAX_BATCH_BYTES, Place, learn_leaders, unpacking};
use crate::api::caller::Caller;
use crate::api::error::{ApiError, Result};
use crate::api::wire::{Body, InPath, Params};

/// Time limit of the leader.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(in crate::api) struct DownloadQuery {
    /// Defaults to the value.
    part: Option<Part>,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) enum Part {
    Key,
    #[default]
    Value,
    /// The whole record, as a line of `dlog consume --json`.
    Record,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) struct DecodedDownload {
    schemas: Option<PastedSchemas>,
}

/// The content of a download. It keeps its place until the last byte has left.
struct File {
    content: Vec<u8>,
    _place: Place,
}

impl AsRef<[u8]> for File {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

/// Downloads a record of at most 32 MiB. A node serves two downloads at a time. Requires READ on the topic.
#[cfg_attr(test, utoipa::path(get, path = "/topics/{topic}/records/{partition}/{offset}",
    params(("topic" = String, Path), ("partition" = i32, Path), ("offset" = i64, Path), DownloadQuery),
    responses((status = 200, content_type = "application/octet-stream"))))]
pub(in crate::api) async fn download(
    caller: Caller,
    InPath(at): InPath<(String, i32, i64)>,
    Params(query): Params<DownloadQuery>,
) -> Result<Response> {
    send(&caller, at, query.part.unwrap_or_default(), None).await
}

/// Downloads a key or a value as JSON, or a record as a line of `dlog consume --json --decode`. Requires READ on the topic.
#[cfg_attr(test, utoipa::path(post, path = "/topics/{topic}/records/{partition}/{offset}/decoded",
    params(("topic" = String, Path), ("partition" = i32, Path), ("offset" = i64, Path), DownloadQuery),
    request_body = DecodedDownload, responses((status = 200, content_type = "application/octet-stream"))))]
pub(in crate::api) async fn decoded(
    caller: Caller,
    InPath(at): InPath<(String, i32, i64)>,
    Params(query): Params<DownloadQuery>,
    Body(body): Body<DecodedDownload>,
) -> Result<Response> {
    let schemas = body.schemas.unwrap_or_default();
    send(&caller, at, query.part.unwrap_or_default(), Some(schemas)).await
}

/// Without `schemas`, nothing is decoded.
async fn send(
    caller: &Caller,
    (name, partition, offset): (String, i32, i64),
    part: Part,
    schemas: Option<PastedSchemas>,
) -> Result<Response> {
    let limits = &caller.api.reading;
    let place = limits.enter(&limits.downloads).await?;
    let began = Instant::now();
    let batch = fetch_batch(caller, &name, partition, offset).await?;
    limits.count(batch.bytes().len(), began);
    let ending = match (part, schemas.is_some()) {
        (Part::Key, false) => "key",
        (Part::Key, true) => "key.json",
        (Part::Value, false) => "value",
        (Part::Value, true) => "value.json",
        (Part::Record, _) => "json",
    };
    // The name of a topic that exists has only letters, digits, and `._-`.
    let file_name = format!("{name}-{partition}-{offset}.{ending}");
    let decoder = match schemas {
        Some(schemas) => Some(Decoder::new(caller, &name, schemas, &place).await?),
        None => None,
    };
    let read = move |record: &RecordRef<'_>| content((&name, partition), record, part, decoder);
    let content = unpacking(&place, move || with_record(&batch, offset, read)).await?;
    let content = content.map_err(ApiError::invalid)?.ok_or_else(missing)??;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{file_name}\""),
        ),
    ];
    Ok((
        headers,
        Bytes::from_owner(File {
            content,
            _place: place,
        }),
    )
        .into_response())
}

fn content(
    (topic, partition): (&str, i32),
    record: &RecordRef<'_>,
    part: Part,
    decoder: Option<Decoder>,
) -> Result<Vec<u8>> {
    let (decodes, mut decoder) = (decoder.is_some(), decoder.unwrap_or_default());
    let mut budget = Budget::unlimited();
    let part = match part {
        Part::Key => dlog_schemas::Part::Key,
        Part::Value => dlog_schemas::Part::Value,
        Part::Record => {
            let line = json_line(
                topic,
                partition,
                &mut Lazy::new(record, &mut decoder, &mut budget),
            );
            return decoder.check_available().and(line);
        }
    };
    let null = || ApiError::not_found("this part of the record is null", "Use part=record.");
    let bytes = bytes_of(part, record).ok_or_else(null)?;
    let reason = match decoder.decode(part, record, &mut budget) {
        _ if !decodes => return Ok(bytes.to_vec()),
        Decoding::Registered(decoded) | Decoding::Pasted(decoded) => {
            return Ok(decoded.json.into());
        }
        Decoding::Failed(reason) => reason,
        Decoding::Plain => "it contains no schema id".to_owned(),
    };
    decoder.check_available()?;
    Err(ApiError::invalid(format!(
        "the {} cannot be decoded: {reason}",
        part.name()
    )))
}

fn missing() -> ApiError {
    ApiError::not_found(
        "there is no record at this offset",
        "It may have been deleted or compacted.",
    )
}

async fn fetch_batch(caller: &Caller, name: &str, partition: i32, offset: i64) -> Result<Batch> {
    let topic = caller.topic(name)?;
    caller.check_quota(Quota::Fetch)?;
    let client = caller.client().await?;
    learn_leaders(&client, &topic).await?;
    // The first batch comes whole, whatever the limit is.
    let wanted = [FetchAt {
        partition,
        offset,
        max_bytes: 1,
    }];
    let (config, deadline) = (ConsumerConfig::default(), Instant::now() + FETCH_TIMEOUT);
    let mut fetched = loop {
        let results = client
            .fetch_once(name, &wanted, &config, FETCH_TIMEOUT)
            .await;
        let is_inside = |result: &FetchResult| !is(result, ResponseError::OffsetOutOfRange);
        let fetched = results.into_iter().find(is_inside).ok_or_else(missing)?;
        let fetched = fetched.map_err(|error| ApiError::of_read(&error))?;
        if !fetched.has_moved()
            && let Some(throttled) = client.current_throttle()
        {
            return Err(ApiError::of_read(&throttled));
        }
        if fetched.has_moved() || !client.may_be_offloaded(name, partition, offset).await {
            break fetched;
        }
        if Instant::now() >= deadline {
            return Err(ApiError::unavailable("the object store is slow: try again"));
        }
    };
    client.done();
    let batch = fetched.batches.pop_front();
    batch
        .filter(|batch| !batch.header().is_control())
        .ok_or_else(missing)
}

fn with_record<T>(
    batch: &Batch,
    offset: i64,
    read: impl FnOnce(&RecordRef<'_>) -> T,
) -> Result<Option<T>, RecordError> {
    let mut reader = batch.reader(MAX_BATCH_BYTES)?;
    let size_bytes = reader.validate()?;
    if size_bytes > MAX_BATCH_BYTES {
        let bytes = size_bytes as u64;
        return Err(RecordError::TooLarge { bytes });
    }
    reader.skip_before(offset)?;
    let found = reader.next_record()?.filter(|it| it.offset == offset);
    Ok(found.map(|record| read(&record)))
}
