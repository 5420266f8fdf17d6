//! Old records are deleted when they expire, also from partitions without new records.
#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

use crate::common;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use common::{Client, Server, batch, config, now_ms, topic_name};
use dlog_env::Env;
use dlog_storage::record::BatchBuilder;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

/// Asks for the earliest offset until it is the expected one.
async fn until_log_start_is(client: &mut Client, topic: &str, expected: i64) {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(0)
        .with_timestamp(-2);
    let asked = ListOffsetsTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_topics(vec![asked]);
    while client.call(5, &request).await.topics[0].partitions[0].offset != expected {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_expire_when_their_time_comes_and_after_a_change_of_settings() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    config.set("log.retention.check.interval.ms", "1");
    config.set("log.retention.ms", "3600000");
    // This test is about the next visit, not about a clock that is wrong.
    config.set("dlog.clock.jump.delay.ms", "0");
    let ahead_ms = Arc::new(AtomicI64::new(0));
    let set_by = ahead_ms.clone();
    let env = Env {
        clock: Arc::new(move || now_ms() + set_by.load(Ordering::Relaxed)),
        ..Env::real()
    };
    let server = Server::launch(env, config, dir).await;
    let mut client = server.client().await;
    for topic in ["idle", "busy", "kept"] {
        client.topic(topic).await;
        client.produce(topic, 0, batch(&["a", "b"])).await;
    }
    client.alter(2, "kept", "retention.ms", "-1").await;
    // Many runs of retention later both are still there.
    for _ in 0..50 {
        client.produce("busy", 0, batch(&["c"])).await;
        until_log_start_is(&mut client, "idle", 0).await;
    }
    until_log_start_is(&mut client, "busy", 0).await;
    ahead_ms.store(3_700_000, Ordering::Relaxed);
    until_log_start_is(&mut client, "idle", 2).await;
    until_log_start_is(&mut client, "busy", 52).await;
    until_log_start_is(&mut client, "kept", 0).await;
    client.alter(2, "kept", "retention.ms", "3600000").await;
    until_log_start_is(&mut client, "kept", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_a_batch_with_old_timestamps_is_not_appended_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    config.set("log.retention.check.interval.ms", "1");
    config.set("log.retention.ms", "1");
    let server = Server::launch(Env::real(), config, dir).await;
    let mut client = server.client().await;
    client.topic("backfill").await;
    let mut old = BatchBuilder::new().producer(1, 0, 0);
    let last_week_ms = now_ms() - 7 * 86_400_000;
    old.push(last_week_ms, None, Some(b"v"), &[]).unwrap();
    let old = old.build().unwrap();
    client.produce("backfill", 0, old.clone()).await;
    // The check that deletes the record also expires producers.
    until_log_start_is(&mut client, "backfill", 1).await;
    let retry = client.produce("backfill", 0, old).await;
    assert_eq!((retry.error, retry.offset), (0, 0));
}
