//! Topics that were compacted, and become tiered. Their copies in the store have records that the disk has lost.

use dlog_storage::record::BatchBuilder;

use super::*;
use crate::common::batch;
use crate::restores::backup;

async fn with_topic() -> (Bucket, Server, Client) {
    let bucket = bucket().with("log.cleaner.backoff.ms", "10");
    let server = bucket.start().await;
    let mut client = server.client().await;
    client.topic("t").await;
    (bucket, server, client)
}

/// Writes a record, and returns its offset.
async fn put(client: &mut Client, key: &str, value: Option<&str>) -> i64 {
    let (mut batch, value) = (BatchBuilder::new(), value.map(str::as_bytes));
    batch
        .push(now_ms(), Some(key.as_bytes()), value, &[])
        .unwrap();
    client.produce("t", 0, batch.build().unwrap()).await.offset
}

/// Writes a record that ends a remote segment. It also keeps the log from shrinking to half of its copy, which is replaced then.
async fn put_large(client: &mut Client) {
    put(
        client,
        &Uuid::new_v4().to_string(),
        Some(&("0".repeat(100_000) + "kept")),
    )
    .await;
}

/// Copies the log, compacts it until a condition holds, and makes its topic tiered.
async fn compact_and_tier(server: &Server, is_compacted: impl Fn(&Log) -> bool) {
    let (mut client, log) = (server.client().await, log_of(server, "t"));
    backup(server, "in-segments").await;
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("delete.retention.ms", "0"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    assert_eq!(client.try_alter(TOPIC, "t", &compacted).await, Ok(()));
    let began = std::time::Instant::now();
    while !is_compacted(&log) {
        assert!(began.elapsed() < TEST_TIMEOUT, "no compaction");
        client.produce("t", 0, batch(&["kept"])).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let tiered = [
        ("cleanup.policy", "delete"),
        ("remote.storage.enable", "true"),
    ];
    assert_eq!(client.try_alter(TOPIC, "t", &tiered).await, Ok(()));
}

async fn assert_offloads_only_kept_records(server: &Server) {
    offload(server, "t").await;
    let mut found = values(read(&mut server.client().await, "t", 0).await);
    found.dedup();
    assert_eq!(found, ["kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_records_do_not_return_from_the_store() {
    let (_bucket, server, mut client) = with_topic().await;
    let log = log_of(&server, "t");
    (0..10).for_each(|sequence| begin(&log, 1, sequence, "aborted"));
    end(&log, 1, false);
    // Compaction keeps the last batch of a producer, and its transaction with it.
    begin(&log, 1, 10, "kept");
    end(&log, 1, true);
    put_large(&mut client).await;
    compact_and_tier(&server, |log| {
        log.aborted_transactions(0, 10).unwrap().is_empty()
    })
    .await;
    assert_offloads_only_kept_records(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_key_does_not_return_when_the_segment_of_its_tombstone_is_copied_again() {
    let (bucket, server, mut client) = with_topic().await;
    put(&mut client, "gone", Some("deleted")).await;
    put_large(&mut client).await;
    let tombstone = put(&mut client, "gone", None).await;
    put_large(&mut client).await;
    compact_and_tier(&server, |log| log.deleted_before() > tombstone).await;

    let manifest = until_manifest(&bucket, &server, |it| it.released_end() > tombstone).await;
    let name = manifest
        .released_from(tombstone)
        .next()
        .unwrap()
        .segment
        .name;
    let id = server.broker.state().image().topic("t").unwrap().id;
    let object = bucket.archive(&server).names.segment((id, 0).into(), name);
    bucket.objects.tamper(&object, None);
    assert_offloads_only_kept_records(&server).await;
}
