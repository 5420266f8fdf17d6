//! The load of the measurements: options, records, batches and connections.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use clap::Args;
use dlog_cli_common::connection::{now_ms, parse_acks, parse_compression};
use dlog_cli_common::times::whole_seconds;
use dlog_cli_common::units::bytes_in;
use dlog_client::{Client, ClientError, Connection, EncodedRequest};
use dlog_storage::record::{BatchBuilder, Compression};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

/// How long a topic that does not exist may take to be created by the broker.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);
/// The last version of Produce that identifies topics by name.
pub(super) const PRODUCE_VERSION: i16 = 12;
const MAX_VALUE_BYTES: u64 = 64 << 20;

#[derive(Args, Clone, Debug)]
pub(super) struct LoadArgs {
    /// Topic; created if it is missing and the broker creates topics automatically.
    pub topic: String,
    /// Size of each value, in bytes.
    #[arg(long, default_value_t = 1024, value_parser = bytes_in::<u32>(0..=64 << 20))]
    pub record_bytes: u32,
    /// Each value is the content of this file, such as a record with a schema from dlog consume --format raw.
    #[arg(long, value_name = "FILE", value_parser = read_value, conflicts_with = "record_bytes")]
    pub value_file: Option<Bytes>,
    /// Records in a batch.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub batch_records: u32,
    /// Records per second, over all connections; as many as possible by default (e2e: 1000). With a rate, latency
    /// counts from when a batch was due, so that a stall is not hidden (coordinated omission).
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub rate: Option<u64>,
    /// Give the records random keys from a set of this size. Batches are then built individually.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub keys: Option<u64>,
    /// Connections; at least one for each broker that leads a partition.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub connections: u32,
    /// Requests in flight on each connection.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub in_flight: u32,
    /// Required acknowledgements: 0 (none), 1 (the leader) or all (the in-sync replicas).
    #[arg(long, default_value = "all", allow_hyphen_values = true, value_parser = parse_acks)]
    pub acks: i16,
    /// Codec: none, gzip, snappy, lz4 or zstd.
    #[arg(short = 'z', long, default_value = "none", value_parser = parse_compression)]
    pub compression: Compression,
    /// Seconds that are measured.
    #[arg(long, default_value_t = 10, value_parser = whole_seconds)]
    pub seconds: u64,
    /// Seconds of warm-up with the same load, which are not measured.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=1_000_000))]
    pub warmup: u64,
}

fn read_value(path: &str) -> Result<Bytes, String> {
    let mut value = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(MAX_VALUE_BYTES + 1).read_to_end(&mut value));
    match read.map_err(|error| error.to_string())? as u64 {
        ..=MAX_VALUE_BYTES => Ok(value.into()),
        _ => Err(format!("it has more than {MAX_VALUE_BYTES} bytes")),
    }
}

impl LoadArgs {
    pub(super) fn value_bytes(&self) -> u64 {
        let of_file = self.value_file.as_ref().map(|value| value.len() as u64);
        of_file.unwrap_or(self.record_bytes.into())
    }

    pub(super) fn length(&self) -> Duration {
        Duration::from_secs(self.warmup + self.seconds)
    }

    /// Converts records per second to batches per second.
    pub(super) fn batch_rate(&self, records: u64) -> f64 {
        records as f64 / f64::from(self.batch_records)
    }

    /// A batch; every record has this key.
    pub(super) fn batch(&self, key: Option<&[u8]>, values: &[Vec<u8>]) -> Result<Bytes> {
        let mut builder = BatchBuilder::new().compression(self.compression, None);
        let now_ms = now_ms();
        for value in values {
            builder.push(now_ms, key, Some(value), &[])?;
        }
        Ok(builder.build()?)
    }

    /// Batch `number` of a load with keys; the same keys in every run.
    pub(super) fn keyed_batch(&self, keys: u64, number: u64, values: &[Vec<u8>]) -> Result<Bytes> {
        let mut builder = BatchBuilder::new().compression(self.compression, None);
        let now_ms = now_ms();
        let first = number.wrapping_mul(values.len() as u64);
        for (place, value) in values.iter().enumerate() {
            let key = mixed(first.wrapping_add(place as u64)) % keys;
            builder.push(
                now_ms,
                Some(format!("{key:012}").as_bytes()),
                Some(value),
                &[],
            )?;
        }
        Ok(builder.build()?)
    }

    /// Values that compress to about half, as text does.
    pub(super) fn values(&self) -> Vec<Vec<u8>> {
        if let Some(value) = &self.value_file {
            return vec![value.to_vec(); self.batch_records as usize];
        }
        // Xorshift: the same values in every run.
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        let mut letter = || {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            b'a' + (state >> 33) as u8 % 16
        };
        let value = |_| (0..self.record_bytes).map(|_| letter()).collect();
        (0..self.batch_records).map(value).collect()
    }

    pub(super) fn request(&self, partition: i32, batch: Bytes) -> ProduceRequest {
        self.wide_request([(partition, batch)])
    }

    /// A request with a batch for each of several partitions.
    pub(super) fn wide_request(
        &self,
        batches: impl IntoIterator<Item = (i32, Bytes)>,
    ) -> ProduceRequest {
        let data = batches.into_iter().map(|(partition, batch)| {
            PartitionProduceData::default()
                .with_index(partition)
                .with_records(Some(batch))
        });
        let topic = TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_string(self.topic.clone())))
            .with_partition_data(data.collect());
        ProduceRequest::default()
            .with_transactional_id(None)
            .with_acks(self.acks)
            .with_timeout_ms(30_000)
            .with_topic_data(vec![topic])
    }
}

/// Spreads numbers evenly (the finaliser of splitmix64).
fn mixed(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// A connection and the partitions that its broker leads.
pub(super) struct Lane {
    pub connection: Arc<Connection>,
    pub partitions: Arc<Vec<i32>>,
}

/// Opens the connections of a load: each to the leader of the partitions that it takes.
pub(super) async fn lanes(client: &Client, load: &LoadArgs) -> Result<Vec<Lane>> {
    lanes_of_first(client, load, usize::MAX).await
}

/// As [`lanes`], for the first `count` partitions of the topic.
pub(super) async fn lanes_of_first(
    client: &Client,
    load: &LoadArgs,
    count: usize,
) -> Result<Vec<Lane>> {
    let topic = client
        .await_topic(&load.topic, true, CREATION_TIMEOUT)
        .await?;
    let partitions = topic.partitions.iter().take(count);
    let partitions: Vec<_> = partitions.map(|partition| partition.index).collect();
    let leaders: Vec<_> = by_leader(client, &load.topic, &partitions)
        .await?
        .into_iter()
        .map(|(address, led)| (address, Arc::new(led)))
        .collect();
    let count = (load.connections as usize).max(leaders.len());
    let mut lanes = Vec::with_capacity(count);
    for (address, partitions) in leaders.iter().cycle().take(count) {
        let connection = client.connect_to(address).await?;
        lanes.push(Lane {
            connection: Arc::new(connection),
            partitions: partitions.clone(),
        });
    }
    Ok(lanes)
}

/// Groups partitions by the address of their leader, according to the client's metadata.
pub(super) async fn by_leader(
    client: &Client,
    topic: &str,
    partitions: &[i32],
) -> Result<BTreeMap<String, Vec<i32>>, ClientError> {
    let mut leaders: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for &partition in partitions {
        let leader = client.leader(topic, partition).await?;
        let led = leaders.entry(leader.address().to_owned()).or_default();
        led.push(partition);
    }
    Ok(leaders)
}

/// Sends a batch, and waits for its acknowledgement unless acks is 0.
pub(super) async fn send(
    connection: &Connection,
    acks: i16,
    request: &EncodedRequest<ProduceRequest>,
) -> Result<()> {
    if acks == 0 {
        connection.send_prepared(request).await?;
        return Ok(());
    }
    let answer: ProduceResponse = connection.call_prepared(request).await?;
    let slot = answer
        .responses
        .first()
        .and_then(|topic| topic.partition_responses.first())
        .context("the response contains no partition")?;
    let what = || format!("produce to partition {}", slot.index);
    ClientError::check(slot.error_code, what, slot.error_message.as_deref())?;
    Ok(())
}
