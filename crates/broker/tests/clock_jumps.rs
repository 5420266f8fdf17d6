//! The clock of the machine jumps ahead by 30 days: nothing is deleted by the new time until it is accepted, not even by a server
//! that was started meanwhile. Records that expire by the time before the jump are deleted as always.
#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

use crate::common;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use common::{Client, batch, builder, config, now_ms, text, topic_name, until};
use dlog_broker::Broker;
use dlog_env::Env;
use dlog_storage::Log;
use dlog_storage::record::BatchBuilder;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    GroupId, InitProducerIdRequest, ListTransactionsRequest, OffsetCommitRequest,
    OffsetFetchRequest, ProducerId, TransactionalId,
};

const DAY_MS: i64 = 24 * 3_600_000;
const DELAY: &str = "dlog.clock.jump.delay.ms";

/// A server whose clock is as far ahead as `ahead_ms` says at any time.
async fn start(dir: &Path, ahead_ms: &Arc<AtomicI64>) -> Broker {
    let mut config = config(dir);
    for (name, value) in [
        ("log.retention.check.interval.ms", "1"),
        ("log.cleaner.backoff.ms", "1"),
        ("offsets.retention.check.interval.ms", "1"),
        (
            "transaction.remove.expired.transaction.cleanup.interval.ms",
            "1",
        ),
    ] {
        config.set(name, value);
    }
    let set_by = ahead_ms.clone();
    let env = Env {
        clock: Arc::new(move || now_ms() + set_by.load(Ordering::Relaxed)),
        ..Env::real()
    };
    common::launch_broker(env, config).await
}

fn log(broker: &Broker, topic: &str) -> Arc<Log> {
    let topic = broker.state().partitions.topic(topic).unwrap();
    topic.partition(0).unwrap().log().unwrap().clone()
}

/// Commits offset 7 of `records`.
async fn commit(client: &mut Client, group: &str) {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(7);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name("records"))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    let answer = client.call(3, &request).await;
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
}

async fn committed(client: &mut Client, group: &str) -> i64 {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_name("records"))
        .with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(Some(vec![topic]));
    let answer = client.call(5, &request).await;
    answer.topics[0].partitions[0].committed_offset
}

async fn transactional_ids(client: &mut Client) -> usize {
    let answer = client.call(0, &ListTransactionsRequest::default()).await;
    answer.transaction_states.len()
}

/// Seals the segment of the compacted topic, and waits until it was compacted.
async fn compact(broker: &Broker, client: &mut Client) {
    let log = log(broker, "keys");
    let end = log.log_end_offset();
    for number in 0..2 {
        let mut builder = BatchBuilder::new();
        let key = format!("filler-{end}-{number}");
        let value = vec![7; 700_000];
        builder
            .push(now_ms(), Some(key.as_bytes()), Some(&value), &[])
            .unwrap();
        let produced = client.produce("keys", 0, builder.build().unwrap()).await;
        assert_eq!(produced.error, 0);
    }
    until("a compaction", || log.compacted_before() > end).await;
}

/// Whether the tombstone at offset 0 of `keys` is there.
fn has_tombstone(broker: &Broker) -> bool {
    let log = log(broker, "keys");
    let first = log.read(0).unwrap().next().unwrap().unwrap();
    first.offset == 0 && first.value.is_none()
}

/// Creates one of everything that is deleted by age.
async fn fill(broker: &Broker, client: &mut Client) {
    client.topic("records").await;
    client.produce("records", 0, batch(&["a", "b"])).await;
    client.topic("producers").await;
    let idempotent = builder(&["a"]).producer(1_234, 0, 0).build().unwrap();
    client.alter(2, "producers", "retention.ms", "-1").await;
    client.produce("producers", 0, idempotent).await;
    commit(client, "idle").await;
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text("id"))))
        .with_transaction_timeout_ms(60_000)
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1);
    assert_eq!(client.call(4, &init).await.error_code, 0);
    client.topic("keys").await;
    for (name, value) in [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0"),
    ] {
        client.alter(2, "keys", name, value).await;
    }
    let mut tombstone = BatchBuilder::new();
    tombstone.push(now_ms(), Some(b"gone"), None, &[]).unwrap();
    client.produce("keys", 0, tombstone.build().unwrap()).await;
    compact(broker, client).await;
}

/// Checks that nothing was deleted by the new time, after everything that deletes has run again.
async fn assert_all_is_kept(broker: &Broker, client: &mut Client) {
    // This is too old by any clock.
    client.topic("short").await;
    client.alter(2, "short", "retention.ms", "1").await;
    client.produce("short", 0, batch(&["a"])).await;
    let short = log(broker, "short");
    let end = short.log_end_offset();
    until("normal expiry", || short.log_start_offset() == end).await;
    // Offsets and ids are looked for each millisecond meanwhile.
    compact(broker, client).await;

    assert_eq!(log(broker, "records").log_start_offset(), 0, "records");
    assert_eq!(log(broker, "producers").producer_count(), 1, "producer ids");
    assert_eq!(committed(client, "idle").await, 7, "offsets");
    assert_eq!(transactional_ids(client).await, 1, "transactional ids");
    assert!(has_tombstone(broker), "tombstones");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_deletes_nothing_before_it_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let ahead_ms = Arc::default();
    let broker = start(dir.path(), &ahead_ms).await;
    let mut client = Client::connect(broker.kafka_addrs()[0].1).await;
    fill(&broker, &mut client).await;
    ahead_ms.store(30 * DAY_MS, Ordering::Relaxed);
    assert_all_is_kept(&broker, &mut client).await;

    // Only the file in the data folder tells the next server that the time was another one.
    broker.shutdown().await.unwrap();
    drop((broker, client));
    let broker = start(dir.path(), &ahead_ms).await;
    let mut client = Client::connect(broker.kafka_addrs()[0].1).await;
    assert_all_is_kept(&broker, &mut client).await;

    client.alter(4, "", DELAY, "0").await;
    let records = log(&broker, "records");
    until("records to expire", || records.log_start_offset() == 2).await;
    let producers = log(&broker, "producers");
    until("producer ids to expire", || producers.producer_count() == 0).await;
    while committed(&mut client, "idle").await != -1 || transactional_ids(&mut client).await > 0 {
        tokio::task::yield_now().await;
    }
    compact(&broker, &mut client).await;
    assert!(!has_tombstone(&broker));
    broker.shutdown().await.unwrap();
}
