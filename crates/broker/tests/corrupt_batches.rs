//! Fetches from a segment in which the disk has flipped a bit.

use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use dlog_storage::Log;
use kafka_protocol::ResponseError;
use uuid::Uuid;

use crate::common::nodes::Nodes;
use crate::common::slow_disk::NO_VERDICTS;
use crate::common::{Client, TEST_TIMEOUT, batch, fetch_request, records, until};

const TOPIC: &str = "t";
const RECORDS: usize = 8;

/// The offset of the corrupt batch.
const CORRUPT: usize = 3;

/// A byte of each field, as a position in the batch.
const FIELDS: [(&str, usize); 3] = [("base offset", 7), ("length", 10), ("value", 68)];

fn expected() -> Vec<(i64, String)> {
    Vec::from_iter((0..RECORDS as i64).map(|it| (it, format!("record-{it}"))))
}

/// Nodes of which the first leads a topic with one batch for each record.
async fn filled(replicas: &[usize]) -> Nodes {
    let mut nodes = Nodes::start_with(dlog_env::Env::real(), &[NO_VERDICTS]).await;
    for _ in 1..replicas.len() {
        nodes.grow().await;
    }
    let batch_bytes = batch(&["record-0"]).len();
    nodes.create_on(TOPIC, replicas, &[]).await;
    let mut client = nodes.client(0).await;
    for (_, value) in expected() {
        assert_eq!(client.produce(TOPIC, 0, batch(&[&value])).await.error, 0);
    }
    let log = nodes.log(0, TOPIC).unwrap();
    assert_eq!(log.size_bytes(), (RECORDS * batch_bytes) as u64);
    log.checkpoint().unwrap();
    until("the records to age", || !log.is_recent(RECORDS as i64 - 1)).await;
    nodes
}

fn segment(log: &Log) -> PathBuf {
    log.dir().join("00000000000000000000.log")
}

fn stored(log: &Log) -> Vec<u8> {
    let mut bytes = std::fs::read(segment(log)).unwrap();
    bytes.truncate(RECORDS * batch(&["record-0"]).len());
    bytes
}

fn flip(log: &Log, field: usize) {
    let bytes = stored(log);
    let position = bytes.len() / RECORDS * CORRUPT + field;
    let file = std::fs::File::options().write(true).open(segment(log));
    file.unwrap()
        .write_all_at(&[bytes[position] ^ 1], position as u64)
        .unwrap();
}

async fn fetch(client: &mut Client, offset: i64) -> Result<Vec<(i64, String)>, i16> {
    let request = fetch_request(TOPIC, Uuid::nil(), 0, offset);
    let mut response = client.call(12, &request).await;
    let partition = response.responses.remove(0).partitions.remove(0);
    match partition.error_code {
        0 => Ok(records(partition.records.unwrap_or_default())),
        error => Err(error),
    }
}

/// Reads all records as a consumer does, which retries at the current leader.
async fn consume(nodes: &Nodes) -> Vec<(i64, String)> {
    let mut consumed: Vec<(i64, String)> = Vec::new();
    while consumed.len() < RECORDS {
        let leader = (0..nodes.nodes.len()).find(|at| nodes.leads(*at, TOPIC));
        let mut client = nodes.client(leader.unwrap_or(0)).await;
        match fetch(&mut client, consumed.last().map_or(0, |it| it.0 + 1)).await {
            Ok(records) => consumed.extend(records),
            Err(error) => {
                assert_eq!(error, ResponseError::NotLeaderOrFollower.code());
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        }
    }
    consumed
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_continues_with_correct_records_after_a_corrupt_batch() {
    let cases = FIELDS.map(|(name, field)| async move {
        let nodes = filled(&[0, 1]).await;
        let log = nodes.log(0, TOPIC).unwrap();
        let sound = stored(&log);
        flip(&log, field);
        let consumed = tokio::time::timeout(TEST_TIMEOUT, consume(&nodes)).await;
        assert_eq!(consumed, Ok(expected()), "{name}");
        until("the repair", || stored(&log) == sound).await;
    });
    futures_util::future::join_all(cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_replica_serves_the_records_before_a_corrupt_batch_and_then_an_error() {
    let nodes = filled(&[0]).await;
    let (log, mut client) = (nodes.log(0, TOPIC).unwrap(), nodes.client(0).await);
    for (name, field) in FIELDS {
        flip(&log, field);
        let before = expected()[..CORRUPT].to_vec();
        assert_eq!(fetch(&mut client, 0).await, Ok(before), "{name}");
        let error = fetch(&mut client, CORRUPT as i64).await;
        assert_eq!(error, Err(ResponseError::CorruptMessage.code()), "{name}");
        let partitions = &nodes.node(0).broker.state().partitions;
        let partition = partitions.partition(TOPIC, 0).unwrap();
        until("the report", || partition.first_damage().is_some()).await;
        flip(&log, field);
    }
    assert_eq!(fetch(&mut client, 0).await, Ok(expected()));
}
