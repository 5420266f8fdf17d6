//! Topics that were compacted, and become tiered. Their copies in the store have records that the disk has lost.

use dlog_backup::recovery::{Recovery, Request};
use dlog_broker::recover::RecoveryFolder;
use dlog_objects::SimFaults;
use dlog_storage::record::BatchBuilder;

use super::*;
use crate::common::batch;
use crate::common::bucket::{records_of, until_restored};
use crate::restores::backup;

const TIERED: &[(&str, &str)] = &[
    ("cleanup.policy", "delete"),
    ("remote.storage.enable", "true"),
];
const NOT_TIERED: &[(&str, &str)] = &[
    ("remote.storage.enable", "false"),
    ("remote.log.delete.on.disable", "true"),
];

async fn set(server: &Server, settings: &[(&str, &str)]) {
    assert_eq!(
        server.client().await.try_alter(TOPIC, "t", settings).await,
        Ok(())
    );
}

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
    compact(server, is_compacted).await;
    set(server, TIERED).await;
}

async fn compact(server: &Server, is_compacted: impl Fn(&Log) -> bool) {
    let (mut client, log) = (server.client().await, log_of(server, "t"));
    backup(server, &Uuid::new_v4().to_string()).await;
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
}

async fn assert_offloads_only_kept_records(server: &Server) {
    let start = log_of(server, "t").log_start_offset();
    offload(server, "t").await;
    let mut found = values(read(&mut server.client().await, "t", start).await);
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

    lose_segment(&bucket, &server, tombstone).await;
    assert_offloads_only_kept_records(&server).await;
}

/// Deletes the object with an offset, once that is released.
async fn lose_segment(bucket: &Bucket, server: &Server, offset: i64) {
    let manifest = until_manifest(bucket, server, |it| it.released_end() > offset).await;
    let name = manifest.released_from(offset).next().unwrap().segment.name;
    let id = server.broker.state().image().topic("t").unwrap().id;
    let object = bucket.archive(server).names.segment((id, 0).into(), name);
    bucket.objects.tamper(&object, None);
}

/// Writes a lasting key and a hot one, and compacts them. The log then has about 100 kB, and its copy 160 kB.
async fn shrink(server: &Server) {
    let (mut client, log) = (server.client().await, log_of(server, "t"));
    let first = put(&mut client, "lasting", Some("kept")).await;
    for _ in 0..6 {
        put(&mut client, "hot", Some(&("0".repeat(10_000) + "erased"))).await;
    }
    put(&mut client, "hot", Some("kept")).await;
    put_large(&mut client).await;
    compact(server, |_| log.size_from(first).unwrap() < 110_000).await;
}

/// A limit between the sizes of [`shrink`].
const LIMIT: (&str, &str) = ("retention.bytes", "130000");

#[tokio::test(flavor = "multi_thread")]
async fn tiering_keeps_the_live_keys_and_brings_no_erased_value_back() {
    for (was_tiered, start) in [(false, 0), (true, 0), (false, 1)] {
        let (bucket, server, mut client) = with_topic().await;
        if was_tiered {
            set(&server, TIERED).await;
            put(&mut client, "hot", Some("erased")).await;
            backup(&server, "released").await;
            until_manifest(&bucket, &server, Manifest::has_released).await;
            set(&server, NOT_TIERED).await;
        }
        put(&mut client, "first", Some("kept")).await;
        shrink(&server).await;
        set(&server, &[("cleanup.policy", "compact,delete")]).await;
        client.delete_before("t", start).await;
        set(&server, &[TIERED, &[LIMIT]].concat()).await;
        assert_offloads_only_kept_records(&server).await;
        assert!(figures(&server).offloaded_bytes < 130_000);
        assert_eq!(log_of(&server, "t").log_start_offset(), start);
    }
}

/// The erased record has 18 bytes. The delete horizon of the tombstone adds three bytes to each of the six other records.
#[tokio::test(flavor = "multi_thread")]
async fn an_erased_value_does_not_return_if_compaction_leaves_the_size_unchanged() {
    for start in [0, 1] {
        let (_bucket, server, mut client) = with_topic().await;
        put(&mut client, "first", Some("kept")).await;
        let (mut batch, time_ms) = (BatchBuilder::new(), now_ms());
        let kept = ["a", "b", "c", "d", "e"].map(|key| (key, Some("kept")));
        for (key, value) in [("hot", Some("00erased")), ("hot", None)]
            .into_iter()
            .chain(kept)
        {
            let (key, value) = (Some(key.as_bytes()), value.map(str::as_bytes));
            batch.push(time_ms, key, value, &[]).unwrap();
        }
        client.produce("t", 0, batch.build().unwrap()).await;
        backup(&server, "uncompacted").await;
        let log = log_of(&server, "t");
        let (end, size_bytes) = (log.log_end_offset(), log.size_bytes());
        let compacted = [
            ("cleanup.policy", "compact,delete"),
            ("segment.ms", "1"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        set(&server, &compacted).await;
        let began = std::time::Instant::now();
        while log.read(1).unwrap().next().unwrap().unwrap().offset == 1 {
            assert!(began.elapsed() < TEST_TIMEOUT, "no compaction");
            put(&mut client, &Uuid::new_v4().to_string(), Some("kept")).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(log.size_between(0, end).unwrap(), size_bytes);

        client.delete_before("t", start).await;
        set(&server, TIERED).await;
        offload(&server, "t").await;
        assert_eq!(read(&mut client, "t", 1).await[0].0, 2);
    }
}

/// The copy that a new leader makes of a log that another replica has compacted up to offset 2. `append` writes from offset 1 on.
async fn copy_of_inherited_log(append: impl AsyncFnOnce(&mut Client, &Log)) -> Manifest {
    let (bucket, server, mut client) = with_topic().await;
    put(&mut client, "copied", Some("kept")).await;
    backup(&server, "before").await;
    bucket.set_faults(SimFaults {
        refused_percent: 100,
        ..SimFaults::default()
    });
    let log = log_of(&server, "t");
    append(&mut client, &log).await;
    // A follower records this when it fetches from a compacted log.
    log.copy_compacted(2, 0).unwrap();
    let end = log.log_end_offset();
    drop(log);
    let dir = stop(server).await;
    bucket.set_faults(SimFaults::default());
    let server = bucket.start_in(bucket.env(), dir).await;
    backup(&server, "after").await;
    until_manifest(&bucket, &server, |it| it.remote_end() == end).await
}

/// A partial copy could lack both a compacted value and the record that replaced it.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_copies_records_that_another_replica_has_compacted_in_one_change() {
    let manifest = copy_of_inherited_log(async |client, _| {
        put(client, "waiting", Some("kept")).await;
        put(client, "later", Some("kept")).await;
    })
    .await;
    assert_eq!(manifest.origin.compacted_before, 2);
    assert_eq!(manifest.segments().len(), 1);
}

/// A backup that ends before the marker aborts the transaction, and would lack the values that it has replaced.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_counts_as_compacted_up_to_the_markers_of_compacted_transactions() {
    let manifest = copy_of_inherited_log(async |client, log| {
        begin(log, 1, 0, "replacement");
        put(client, "later", Some("kept")).await;
        end(log, 1, true);
    })
    .await;
    assert_eq!(manifest.origin.compacted_before, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_compaction_replaces_the_copy_once() {
    let (bucket, server, mut client) = with_topic().await;
    shrink(&server).await;
    set(&server, &[("cleanup.policy", "delete"), LIMIT]).await;
    backup(&server, "replaced").await;
    let replaced = until_manifest(&bucket, &server, |_| true).await;
    assert!(replaced.size_bytes() < 130_000);

    // The next leader finds its log start inside the first segment.
    client.delete_before("t", 1).await;
    let (server, _) = restart(&bucket, server).await;
    set(&server, TIERED).await;
    assert_offloads_only_kept_records(&server).await;
    let released = until_manifest(&bucket, &server, |_| true).await;
    assert_eq!(released.segments(), replaced.segments());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limit_of_the_size_takes_no_live_key_from_a_recovered_topic() {
    for keeps_records in [false, true] {
        let (bucket, server, _) = with_topic().await;
        shrink(&server).await;
        set(&server, &[("cleanup.policy", "compact,delete"), LIMIT]).await;
        backup(&server, "b").await;
        let request = Request {
            backup: Some("b".to_owned()),
            nodes: 1,
            old_cluster_is_gone: true,
            keeps_records,
            ..Request::default()
        };
        let plan = Recovery::prepare(bucket.archive(&server), request, now_ms());
        drop(server);
        let (bucket, dir) = (
            bucket.with("log.cleaner.enable", "false"),
            tempfile::tempdir().unwrap(),
        );
        let folder = RecoveryFolder::open(&bucket.env(), &bucket.config(dir.path())).unwrap();
        folder.found(plan.await.unwrap(), now_ms()).await.unwrap();
        let server = bucket.start_in(bucket.env(), dir).await;
        until_restored(&server).await;
        let log = log_of(&server, "t");
        log.apply_retention(now_ms()).unwrap();
        assert_eq!(records_of(&server, "t")[0].offset, 0);
        assert_eq!(log.config().retention_bytes.is_none(), keeps_records);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_segment_keeps_its_aborts_through_a_pause_of_tiering_and_a_new_upload() {
    for pause in [("cleanup.policy", "compact"), ("dlog.remote.copy", "false")] {
        let (bucket, server, _) = with_topic().await;
        let log = log_of(&server, "t");
        set(&server, TIERED).await;
        // Each backup ends a segment. The second transaction keeps the marker of the first from being released.
        (0..3).for_each(|sequence| begin(&log, 1, sequence, "aborted"));
        backup(&server, "first").await;
        (0..4).for_each(|sequence| begin(&log, 2, sequence, "kept"));
        end(&log, 1, false);
        backup(&server, "open").await;
        until_manifest(&bucket, &server, |it| it.released_end() == 3).await;

        set(&server, NOT_TIERED).await;
        set(&server, &[pause]).await;
        let is_paused = |it: &Manifest| {
            it.origin
                .topic
                .configs
                .get(pause.0)
                .is_some_and(|it| it == pause.1)
        };
        until_manifest(&bucket, &server, is_paused).await;
        end(&log, 2, true);
        set(
            &server,
            &[TIERED, &[("dlog.remote.copy", "true"), ("segment.ms", "1")]].concat(),
        )
        .await;
        until_manifest(&bucket, &server, |it| !is_paused(it)).await;
        put(&mut server.client().await, "last", Some("kept")).await;
        until_manifest(&bucket, &server, |it| it.released_end() > 3).await;
        lose_segment(&bucket, &server, 0).await;
        assert_offloads_only_kept_records(&server).await;
    }
}
