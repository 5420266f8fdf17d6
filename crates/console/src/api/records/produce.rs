//! Writes records.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use bytes::Bytes;
use dlog_client::partitioner::Partitioner;
use dlog_client::{Client, ClientError, Outgoing, Producer, ProducerConfig, Quota};
use dlog_schemas::Part;
use dlog_storage::record::Header;
use serde::{Deserialize, Serialize};

use super::encoding::{ChosenSchema, Encoder, bytes_of};
use super::holders::{self, Holders};
use crate::api::caller::{Caller, Changer};
use crate::api::error::{ApiError, Result};
use crate::api::wire::{Body, InPath, Long, check_count, check_name};

/// Limit of records in a request.
const MAX_RECORDS: usize = 100;

/// Size limit of the keys, values and headers of a request.
const MAX_BYTES: usize = 1 << 20;

/// Time limit for writing the records, with all retries.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) struct NewRecords {
    /// At most 100 records and 1 MiB in total.
    records: Vec<NewRecord>,
    partitioner: Option<KeyHash>,
    /// Fails with status 404 instead of creating a missing topic.
    #[serde(default)]
    must_exist: bool,
}

/// The partitioner hash of Java, librdkafka or Sarama. By default `murmur2` is used, but a tombstone for a compacted topic goes
/// to the partitions that contain its key. The search for them takes at most 10 s and requires READ.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum KeyHash {
    Murmur2,
    Crc32,
    Fnv1a,
}

impl From<KeyHash> for Partitioner {
    fn from(hash: KeyHash) -> Self {
        match hash {
            KeyHash::Murmur2 => Self::Murmur2,
            KeyHash::Crc32 => Self::Crc32,
            KeyHash::Fnv1a => Self::Fnv1a,
        }
    }
}

/// Key and value are text, hex, or null.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct NewRecord {
    key: Option<String>,
    key_hex: Option<String>,
    key_schema: Option<ChosenSchema>,
    value: Option<String>,
    value_hex: Option<String>,
    value_schema: Option<ChosenSchema>,
    #[serde(default)]
    headers: Vec<NewHeader>,
    /// By default, the key determines the partition.
    partition: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct NewHeader {
    key: String,
    value: Option<String>,
    value_hex: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) struct Produced {
    batches: Vec<ProducedBatch>,
    /// Set if a tombstone may not have deleted its key.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// Records with consecutive offsets.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct ProducedBatch {
    partition: i32,
    /// The offset of the first record.
    offset: Long,
    records: usize,
}

#[derive(Clone)]
struct Ready {
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<Header>,
    partition: Option<i32>,
}

/// Produces records with `acks=all`. A missing topic is created if automatic topic creation is enabled, unless
/// `must_exist` is set. Requires WRITE on the topic.
#[cfg_attr(test, utoipa::path(post, path = "/topics/{topic}/records", params(("topic" = String, Path)),
    request_body = NewRecords, responses((status = 200, body = Produced))))]
pub(in crate::api) async fn produce(
    caller: Changer,
    InPath(name): InPath<String>,
    Body(new): Body<NewRecords>,
) -> Result<Json<Produced>> {
    check_name("the name", &name)?;
    check_count("records", new.records.len(), MAX_RECORDS)?;
    caller.check_quota(Quota::Produce)?;
    let mut records = to_bytes(&caller, &name, new.records).await?;
    check_count(
        "bytes of records",
        records.iter().map(Ready::bytes).sum(),
        MAX_BYTES,
    )?;
    if records.is_empty() {
        return Err(ApiError::invalid("the request has no records"));
    }
    let (partitioner, warning) = match new.partitioner {
        None => (
            Partitioner::Murmur2,
            place_tombstones(&caller, &name, &mut records).await?,
        ),
        Some(hash) => (hash.into(), None),
    };
    if new.must_exist {
        caller.topic(&name)?;
    }
    let delivered = caller
        .change(|client| send(client, &name, partitioner, &records))
        .await;
    caller.log_records(&name, records.len(), &delivered);
    let batches = delivered?.into_iter().map(|batch| ProducedBatch {
        partition: batch.partition,
        offset: Long(batch.base_offset),
        records: batch.records,
    });
    let batches = batches.collect();
    Ok(Json(Produced { batches, warning }))
}

/// In a compacted topic, replaces each tombstone by one for each partition that has its key. Returns a warning if one may miss its key.
async fn place_tombstones(
    caller: &Caller,
    name: &str,
    records: &mut Vec<Ready>,
) -> Result<Option<String>> {
    let keys = records
        .iter()
        .filter(|it| it.needs_search())
        .filter_map(|it| it.key.clone());
    let mut holders: Holders = keys.map(|key| (key, BTreeSet::new())).collect();
    let Some(topic) = caller.node().image().topic(name).cloned() else {
        return Ok(None);
    };
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    if holders.is_empty() || count == 1 || !caller.node().has_policy(&topic, "compact") {
        return Ok(None);
    }
    let failure = holders::search(caller, &topic, &mut holders).await?;
    let mut warning = failure
        .map(|reason| format!("a tombstone may have missed partitions with its key: {reason}"));
    for record in std::mem::take(records) {
        if let Some(key) = &record.key
            && let Some(partitions) = holders.get_mut(key)
        {
            if record.value.is_some() {
                partitions.insert(
                    record
                        .partition
                        .unwrap_or_else(|| Partitioner::Murmur2.partition(key, count)),
                );
            } else if partitions.is_empty() {
                warning.get_or_insert_with(|| {
                    "no partition has a value for the key of a tombstone".to_owned()
                });
            } else if record.needs_search() {
                records.extend(partitions.iter().map(|at| Ready {
                    partition: Some(*at),
                    ..record.clone()
                }));
                continue;
            }
        }
        records.push(record);
    }
    check_count(
        "bytes of records, with a tombstone for each partition of its key",
        records.iter().map(Ready::bytes).sum(),
        MAX_BYTES,
    )?;
    Ok(warning)
}

async fn send(
    client: Client,
    topic: &str,
    partitioner: Partitioner,
    records: &[Ready],
) -> dlog_client::Result<Vec<dlog_client::Delivered>> {
    let config = ProducerConfig {
        delivery_timeout: DELIVERY_TIMEOUT,
        // No batch leaves before all records were accepted.
        batch_bytes: usize::MAX,
        max_batch_bytes: usize::MAX,
        ..ProducerConfig::default()
    };
    let mut producer = Producer::new(client, topic, config).await?;
    producer.set_partitioner(partitioner);
    for record in records {
        let outgoing = Outgoing {
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &record.headers,
            timestamp_ms: producer.client().now_ms(),
            partition: record.partition,
        };
        producer.send(outgoing).await?;
    }
    match producer.flush().await {
        Ok(()) => Ok(producer.take_delivered()),
        // Each partition has its own batch, and only some may have failed.
        Err(error) if producer.failed_records() < records.len() as u64 => {
            Err(ClientError::Uncertain {
                what: format!(
                    "{} of {} records failed",
                    producer.failed_records(),
                    records.len()
                ),
                source: Box::new(error),
            })
        }
        Err(error) => Err(error),
    }
}

impl Ready {
    /// Whether it is a tombstone without a partition.
    fn needs_search(&self) -> bool {
        self.value.is_none() && self.partition.is_none()
    }

    fn bytes(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .flat_map(|it| [Some(&it.key), it.value.as_ref()]);
        let parts = headers.chain([self.key.as_ref(), self.value.as_ref()]);
        parts.flatten().map(Bytes::len).sum()
    }
}

async fn to_bytes(caller: &Caller, topic: &str, records: Vec<NewRecord>) -> Result<Vec<Ready>> {
    let mut encoder = Encoder::default();
    for record in &records {
        for (part, chosen) in [
            (Part::Key, &record.key_schema),
            (Part::Value, &record.value_schema),
        ] {
            if let Some(chosen) = chosen {
                encoder.load(caller, chosen, (topic, part)).await?;
            }
        }
    }
    let encoding = move || {
        records
            .into_iter()
            .map(|record| ready(record, &encoder))
            .collect()
    };
    let encoded = tokio::task::spawn_blocking(encoding).await;
    encoded
        .map_err(|error| ApiError::unavailable(format!("the records were not encoded: {error}")))?
}

fn ready(record: NewRecord, encoder: &Encoder) -> Result<Ready> {
    let headers = record.headers.into_iter().map(|header| {
        Ok(Header {
            key: header.key.into(),
            value: bytes_of("value", header.value, header.value_hex)?,
        })
    });
    Ok(Ready {
        headers: headers.collect::<Result<_>>()?,
        key: encoder.bytes(Part::Key, (record.key, record.key_hex), record.key_schema)?,
        value: encoder.bytes(
            Part::Value,
            (record.value, record.value_hex),
            record.value_schema,
        )?,
        partition: record.partition,
    })
}
