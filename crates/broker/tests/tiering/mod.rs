//! Tiered storage, with servers of this process and a simulated store.

mod compacted;
mod deleted_restore;
mod guards;
mod reading;
mod recovery;
mod replicas;
mod settings;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::BytesMut;
use dlog_broker::backup::{MendRequest, StoreResult, StoreTask};
use dlog_broker_cluster::message::uploads::{Mend, Mended, TieredFigures};
use dlog_remote::{Manifest, object};
use dlog_storage::record::Batch;
use dlog_storage::{AppendMode, EndMarker, Log};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ApiKey, ListOffsetsRequest, ListOffsetsResponse};
use kafka_protocol::protocol::{Decodable as _, Encodable as _};
use uuid::Uuid;

use crate::common::bucket::{Bucket, problems, task};
use crate::common::{
    Client, Server, TEST_TIMEOUT, builder, fetch_request, now_ms, topic_name, until,
};
use crate::copies::{TOPIC, log_of, write};
use crate::restores::BROKER;

const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const PENDING_UPLOAD: i64 = -6;

pub fn bucket() -> Bucket {
    Bucket::new().with("log.retention.check.interval.ms", "20")
}

/// A server whose tiered topic `t` has the offloaded records 0 to 29, and the local ones 30 to 39.
async fn with_offloaded(bucket: &Bucket) -> (Server, Client) {
    let (server, mut client) = with_tiered(bucket).await;
    write(&mut client, "t", 0..30).await;
    offload(&server, "t").await;
    write(&mut client, "t", 30..40).await;
    (server, client)
}

/// A server with the empty tiered topic `t`.
async fn with_tiered(bucket: &Bucket) -> (Server, Client) {
    let server = bucket.start().await;
    let mut client = server.client().await;
    client.topic("t").await;
    client
        .alter(TOPIC, "t", "remote.storage.enable", "true")
        .await;
    (server, client)
}

/// Offloads all records of the first partition of a topic. Later ones stay on the disk.
pub async fn offload(server: &Server, topic: &str) {
    let (mut client, log) = (server.client().await, log_of(server, topic));
    let end = log.log_end_offset();
    client.alter(TOPIC, topic, "local.retention.ms", "1").await;
    let offloaded = async {
        while log.local_start_offset() < end {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let waited = tokio::time::timeout(TEST_TIMEOUT, offloaded).await;
    assert!(
        waited.is_ok(),
        "the local start is {} of {end}: {}",
        log.local_start_offset(),
        problems(server)
    );
    client.alter(TOPIC, topic, "local.retention.ms", "-2").await;
}

fn figures(server: &Server) -> TieredFigures {
    let state = server.broker.state();
    state.remote.status(state).tiered.unwrap_or_default()
}

async fn until_figures(server: &Server, what: &str, holds: impl Fn(TieredFigures) -> bool) {
    until(what, || holds(figures(server))).await;
}

/// One fetch of committed records.
async fn fetch(client: &mut Client, topic: &str, offset: i64) -> PartitionData {
    let request = fetch_request(topic, Uuid::nil(), 0, offset).with_isolation_level(1);
    let mut answer = client.call(12, &request).await;
    answer.responses.remove(0).partitions.remove(0)
}

/// The committed records from an offset on, as a client reads them: their offsets, and their values without leading zeros.
async fn read(client: &mut Client, topic: &str, mut offset: i64) -> Vec<(i64, String)> {
    let (mut found, began) = (Vec::new(), std::time::Instant::now());
    loop {
        let answer = fetch(client, topic, offset).await;
        assert!(
            began.elapsed() < TEST_TIMEOUT,
            "at offset {offset}: {answer:?}"
        );
        if ResponseError::try_from_code(answer.error_code)
            .is_some_and(|it| it.is_retriable() && it != ResponseError::CorruptMessage)
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        }
        assert_eq!(answer.error_code, 0, "at offset {offset}");
        if offset >= answer.last_stable_offset {
            return found;
        }
        offset = take_committed(answer, offset, &mut found);
    }
}

/// Returns the next offset.
fn take_committed(answer: PartitionData, mut offset: i64, found: &mut Vec<(i64, String)>) -> i64 {
    let (mut bytes, mut aborting) = (answer.records.unwrap_or_default(), BTreeSet::new());
    let mut aborted = answer.aborted_transactions.unwrap_or_default();
    while let Some(batch) = Batch::split_first(&mut bytes).unwrap() {
        batch.verify_crc().unwrap();
        let header = *batch.header();
        let begun = aborted.extract_if(.., |it| it.first_offset < header.next_offset());
        aborting.extend(begun.map(|it| it.producer_id.0));
        if header.is_control() {
            aborting.remove(&header.producer_id);
        } else if !(header.is_transactional() && aborting.contains(&header.producer_id)) {
            let records = batch.records().unwrap().map(Result::unwrap);
            found.extend(records.filter(|it| it.offset >= offset).map(|it| {
                let value = String::from_utf8(it.value.unwrap_or_default().to_vec()).unwrap();
                (it.offset, value.trim_start_matches('0').to_owned())
            }));
        }
        offset = offset.max(header.next_offset());
    }
    offset
}

/// The records of [`write`] whose numbers are their offsets.
fn numbered(offsets: Range<i64>) -> Vec<(i64, String)> {
    let value = |offset: i64| offset.to_string().trim_start_matches('0').to_owned();
    offsets.map(|offset| (offset, value(offset))).collect()
}

fn values(records: Vec<(i64, String)>) -> Vec<String> {
    records.into_iter().map(|(_, value)| value).collect()
}

/// The offset that ListOffsets returns for the first partition of `t`.
async fn listed(client: &mut Client, timestamp: i64) -> i64 {
    listed_with_epoch(client, timestamp).await.0
}

async fn listed_with_epoch(client: &mut Client, timestamp: i64) -> (i64, i32) {
    let partition = ListOffsetsPartition::default()
        .with_timestamp(timestamp)
        .with_current_leader_epoch(-1);
    let topic = ListOffsetsTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic]);
    // Version 11 has the layout of version 10.
    let mut body = BytesMut::new();
    request.encode(&mut body, 10).unwrap();
    let mut bytes = client.call_raw(ApiKey::ListOffsets, 11, 1, &body).await;
    let answer = ListOffsetsResponse::decode(&mut bytes, 10).unwrap();
    let answer = &answer.topics[0].partitions[0];
    assert_eq!(answer.error_code, 0, "{timestamp}");
    (answer.offset, answer.leader_epoch)
}

/// Waits until the stored manifest of `t` fulfils a condition, and returns it.
async fn until_manifest(
    bucket: &Bucket,
    server: &Server,
    holds: impl Fn(&Manifest) -> bool,
) -> Manifest {
    let name = manifest_name(bucket, server);
    let mut found = None;
    until("the manifest", || {
        let bytes = bucket.objects.objects().remove(&name);
        found = bytes.map(|bytes| object::open::<Manifest>(&bytes).unwrap().0);
        found.as_ref().is_some_and(&holds)
    })
    .await;
    found.unwrap()
}

fn manifest_name(bucket: &Bucket, server: &Server) -> String {
    let id = server.broker.state().image().topic("t").unwrap().id;
    bucket.archive(server).names.manifest((id, 0).into())
}

/// Appends a batch of a transaction.
fn begin(log: &Log, producer: i64, sequence: i32, value: &str) {
    let batch = builder(&[&format!("{value:0>500}")])
        .producer(producer, 0, sequence)
        .transactional(true);
    let mode = AppendMode::Leader {
        leader_epoch: 0,
        log_append_time: None,
    };
    log.append_batches(batch.build().unwrap(), mode).unwrap();
    log.flush().unwrap();
}

fn end(log: &Log, producer_id: i64, committed: bool) {
    let marker = EndMarker {
        producer_id,
        producer_epoch: 0,
        committed,
        coordinator_epoch: 0,
        timestamp_ms: now_ms(),
        strict_epoch: false,
    };
    log.append_end_marker(marker, 0).unwrap();
    log.flush().unwrap();
}

async fn mend(server: &Server, task_of_partition: Mend) -> Result<Mended, String> {
    let request = MendRequest {
        topic: "t".to_owned(),
        partition: None,
        task: task_of_partition,
    };
    match task(server, StoreTask::Mend(request)).await? {
        StoreResult::Mended(mut results) => results.remove(0).1,
        other => panic!("{other:?}"),
    }
}

/// Waits until the leader of `t` has looked for its manifest.
async fn until_led(server: &Server) {
    let began = std::time::Instant::now();
    while let Err(reason) = mend(server, Mend::Inspect).await {
        assert!(began.elapsed() < TEST_TIMEOUT, "{reason}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Stops a server, and returns its folder.
async fn stop(server: Server) -> tempfile::TempDir {
    server.broker.shutdown().await.unwrap();
    server.dir
}

async fn restart(bucket: &Bucket, server: Server) -> (Server, Client) {
    let server = bucket.start_in(bucket.env(), stop(server).await).await;
    let client = server.client().await;
    (server, client)
}
