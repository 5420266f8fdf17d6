//! Copies in object storage: what a server writes and deletes there, whatever the store and the logs do.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dlog_backup::verify::{self, Depth};
use dlog_broker::backup::StoreTask;
use dlog_env::Env;
use dlog_objects::{Folder, Operation, SimFaults};
use dlog_storage::disk::SimDisk;
use dlog_storage::record::BatchBuilder;
use dlog_storage::{Format, Log, LogConfig};

use crate::common::bucket::{Bucket, problems, records_of, task};
use crate::common::{Client, Server, batch, now_ms, until};

/// The type of a topic in requests about settings.
pub const TOPIC: i8 = 2;

/// The beginning of the name of each segment of a first partition.
pub const SEGMENTS: &str = "/0/0000";

pub async fn write(client: &mut Client, topic: &str, numbers: std::ops::Range<u32>) {
    for number in numbers {
        assert_eq!(
            client
                .produce(topic, 0, batch(&[&format!("{number:0200}")]))
                .await
                .error,
            0
        );
    }
}

/// A server with 30 records in the topic `t`, which take several segments.
pub async fn with_records(bucket: &Bucket) -> (Server, Client) {
    let server = bucket.start().await;
    let mut client = server.client().await;
    client.topic("t").await;
    write(&mut client, "t", 0..30).await;
    bucket.until_copied(&server).await;
    (server, client)
}

pub fn log_of(server: &Server, topic: &str) -> Arc<Log> {
    let partition = server.broker.state().partitions.partition(topic, 0);
    partition.unwrap().log().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_larger_than_a_segment_and_messages_of_the_original_format_are_copied() {
    let (bucket, plain) = (Bucket::new(), crate::common::start().await);
    plain.client().await.topic("t").await;
    plain.broker.shutdown().await.unwrap();
    let Server { broker, dir } = plain;
    drop(broker);
    let original = Log::open(
        dir.path().join("data/t-0"),
        LogConfig {
            format: Format::V1,
            ..LogConfig::default()
        },
    )
    .unwrap();
    for number in 0..100 {
        original
            .append(None, Some(format!("{number:0100}").as_bytes()))
            .unwrap();
    }
    original.close().unwrap();

    let server = bucket.start_in(bucket.env(), dir).await;
    bucket.until_copied(&server).await;
    let mut client = server.client().await;
    for value in ["small", &"x".repeat(100_000), "small"] {
        assert_eq!(client.produce("t", 0, batch(&[value])).await.error, 0);
    }
    bucket.until_copied(&server).await;
    let before = records_of(&server, "t");
    assert_eq!(before.len(), 103);
    assert_eq!(
        records_of(&bucket.lose_and_recover(server, None).await, "t"),
        before
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_partition_needs_about_one_request_a_day() {
    let bucket = Bucket::new().with("num.partitions", "200");
    let server = bucket.start().await;
    let mut client = server.client().await;
    client.topic("t").await;
    for partition in 0..200 {
        client.produce("t", partition, batch(&["once"])).await;
    }
    task(&server, StoreTask::CreateBackup("flushed".to_owned()))
        .await
        .unwrap();
    server.broker.shutdown().await.unwrap();
    let Server { broker, dir } = server;
    drop(broker);

    // A day has a second, and the rounds of a partition are at least half a day apart.
    let (bucket, began) = (
        bucket.with("dlog.remote.delete.delay.ms", "8000"),
        std::time::Instant::now(),
    );
    let server = bucket.start_in(bucket.env(), dir).await;
    let state = server.broker.state();
    let requests = |kind| state.remote.status(state).counts.of(kind).requests;
    until("the start and three rounds", || {
        requests(Operation::Read) > 4 * 200
    })
    .await;
    assert!(began.elapsed().as_secs_f64() > 1.5, "{:?}", began.elapsed());
    // These are the two of the check.
    assert_eq!(requests(Operation::Replace), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_power_loss_takes_no_copied_record_from_the_log_or_from_a_folder() {
    for seed in 0..5 {
        let (disk, store_disk) = (SimDisk::new(), SimDisk::new());
        let mut bucket = Bucket::new().with("log.flush", "os");
        bucket.backend = Arc::new(Folder::on(Arc::new(store_disk.clone()), "/store".as_ref()));
        let on = |bucket: &Bucket, disk: &SimDisk, boot: &str| Env {
            disk: Arc::new(disk.clone()),
            boot: boot.into(),
            ..bucket.env()
        };
        let server = bucket
            .start_in(on(&bucket, &disk, "first"), tempfile::tempdir().unwrap())
            .await;
        let mut client = server.client().await;
        client.topic("t").await;
        write(&mut client, "t", 0..20).await;
        task(&server, StoreTask::CreateBackup("b".to_owned()))
            .await
            .unwrap();
        write(&mut client, "t", 20..30).await;
        bucket.until_copied(&server).await;
        write(&mut client, "t", 30..40).await;

        let (store_disk, disk) = (store_disk.power_loss(seed), disk.power_loss(seed));
        bucket.backend = Arc::new(Folder::on(Arc::new(store_disk), "/store".as_ref()));
        let Server { broker, dir } = server;
        drop(broker);
        let server = bucket.start_in(on(&bucket, &disk, "second"), dir).await;
        assert!(records_of(&server, "t").len() >= 30, "seed {seed}");
        write(&mut server.client().await, "t", 40..50).await;
        bucket.until_copied(&server).await;
        let archive = bucket.archive(&server);
        assert_eq!(
            verify::cluster(&archive, Depth::Checksums, |_, _| ())
                .await
                .unwrap()
                .problems,
            [""; 0]
        );
        let objects = archive.store.list("").await.unwrap();
        assert!(
            objects.iter().all(|object| !object.name.contains("lost-")),
            "seed {seed}"
        );
        let before = records_of(&server, "t");
        let (backup, expected) = if seed % 2 == 0 {
            (None, &before[..])
        } else {
            (Some("b"), &before[..20])
        };
        assert_eq!(
            records_of(&bucket.lose_and_recover(server, backup).await, "t"),
            expected
        );
    }
}

async fn put(client: &mut Client, key: u32, value: Option<&str>) {
    let mut builder = BatchBuilder::new();
    builder
        .push(
            now_ms(),
            Some(key.to_string().as_bytes()),
            value.map(str::as_bytes),
            &[],
        )
        .unwrap();
    assert_eq!(
        client
            .produce("table", 0, builder.build().unwrap())
            .await
            .error,
        0
    );
}

fn table(server: &Server) -> BTreeMap<Bytes, Bytes> {
    let newest: BTreeMap<_, _> = records_of(server, "table")
        .into_iter()
        .map(|one| (one.key.unwrap(), one.value))
        .collect();
    newest
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect()
}

async fn with_table(bucket: &Bucket) -> (Server, Client) {
    let bucket = bucket
        .clone()
        .with("log.cleaner.backoff.ms", "10")
        .with("log.cleaner.enable", "true");
    let server = bucket.start().await;
    let mut client = server.client().await;
    client.topic("table").await;
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "20"),
        ("delete.retention.ms", "0"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    for (name, value) in settings {
        client.alter(TOPIC, "table", name, value).await;
    }
    for key in 0..20 {
        put(&mut client, key, Some("first")).await;
    }
    bucket.until_copied(&server).await;
    (server, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_waits_for_the_segments() {
    let bucket = Bucket::new();
    let (server, mut client) = with_table(&bucket).await;
    let (log, archive) = (log_of(&server, "table"), bucket.archive(&server));
    let id = server
        .broker
        .state()
        .partitions
        .partition("table", 0)
        .unwrap()
        .key()
        .into();
    while log.compacted_before() < 100 {
        put(&mut client, 1, Some("next")).await;
        let holes_before = log.holes_before();
        assert!(holes_before <= archive.read_manifest(id).await.unwrap().remote_end());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_are_deleted_while_the_store_is_away_for_a_day_stay_deleted() {
    let bucket = Bucket::new()
        .with("dlog.remote.delete.delay.ms", "4000")
        .with("dlog.remote.copy.max.age.ms", "200");
    let (server, mut client) = with_table(&bucket).await;
    bucket.set_faults(SimFaults {
        refused_percent: 100,
        ..SimFaults::default()
    });
    for key in 0..10 {
        put(&mut client, key, None).await;
    }
    let log = log_of(&server, "table");
    while log.deleted_before() < 30 {
        put(&mut client, 99, Some("filler")).await;
    }
    assert!(problems(&server).contains("503"));

    // The copy of the whole log takes long, and more keys are deleted meanwhile.
    bucket.set_faults(SimFaults {
        latency_ms: 10,
        ..SimFaults::default()
    });
    for key in 10..15 {
        put(&mut client, key, None).await;
        for _ in 0..20 {
            put(&mut client, 99, Some("filler")).await;
        }
    }
    bucket.until_copied(&server).await;
    until("the end of the problems", || problems(&server).is_empty()).await;
    let before = table(&server);
    assert_eq!(before.len(), 6);
    assert_eq!(table(&bucket.lose_and_recover(server, None).await), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_of_an_idle_topic_stay_deleted() {
    let bucket = Bucket::new();
    let (server, mut client) = with_records(&bucket).await;
    client.produce("t", 0, batch(&["a", "b", "c"])).await;
    bucket.until_copied(&server).await;
    // The log then begins inside a batch.
    log_of(&server, "t").delete_records_before(31).unwrap();
    bucket.until_copied(&server).await;
    let recovered = bucket.lose_and_recover(server, None).await;
    assert_eq!(
        records_of(&recovered, "t")
            .iter()
            .map(|one| one.offset)
            .collect::<Vec<_>>(),
        [31, 32]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_and_tails_are_deleted_unless_the_store_refuses_or_the_clock_is_wrong() {
    let bucket = Bucket::new()
        .with("dlog.remote.delete.delay.ms", "1000")
        .with("dlog.remote.copy.max.age.ms", "100");
    bucket.set_faults(SimFaults {
        denies_deletion: true,
        ..SimFaults::default()
    });
    let (server, mut client) = with_records(&bucket).await;
    let state = server.broker.state().clone();
    until("all records to be in segments", || {
        bucket.names(SEGMENTS).len() >= 3
    })
    .await;
    let (segments, tails) = (bucket.names(SEGMENTS), bucket.names("/tails/"));
    log_of(&server, "t").delete_records_before(30).unwrap();
    until("a refused deletion", || {
        problems(&server).contains(SEGMENTS)
    })
    .await;
    write(&mut client, "t", 30..40).await;
    bucket.until_copied(&server).await;

    server.broker.shutdown().await.unwrap();
    let Server { broker, dir } = server;
    drop((broker, state));
    bucket.set_faults(SimFaults::default());
    let ahead = Arc::new(std::sync::atomic::AtomicI64::new(120_000));
    let error = ahead.clone();
    let clock = Arc::new(move || now_ms() + error.load(std::sync::atomic::Ordering::Relaxed));
    let server = bucket
        .start_in(
            Env {
                clock,
                ..bucket.env()
            },
            dir,
        )
        .await;
    let state = server.broker.state();
    until("ten checks", || {
        state
            .remote
            .status(state)
            .counts
            .of(Operation::Replace)
            .requests
            > 20
    })
    .await;
    assert!(
        problems(&server).contains("ahead of"),
        "{}",
        problems(&server)
    );
    let left = |names: &[String]| {
        names
            .iter()
            .filter(|name| !bucket.names(name).is_empty())
            .count()
    };
    assert_eq!(
        (left(&segments), left(&tails)),
        (segments.len(), tails.len())
    );

    ahead.store(0, std::sync::atomic::Ordering::Relaxed);
    until("the deletions", || left(&segments) + left(&tails) == 0).await;
    assert_eq!(
        records_of(&bucket.lose_and_recover(server, None).await, "t").len(),
        10
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_copied_to_a_store_that_ignores_conditions() {
    let bucket = Bucket::new();
    bucket.set_faults(SimFaults {
        ignores_conditions: true,
        ..SimFaults::default()
    });
    let server = bucket.start().await;
    let mut client = server.client().await;
    client.topic("t").await;
    write(&mut client, "t", 0..30).await;
    let state = server.broker.state();
    until("a lag", || state.remote.status(state).lag_ms > 500).await;
    assert!(problems(&server).contains("ignores conditional writes"));
    assert_eq!(bucket.names(&state.identity.cluster_id), [""; 0]);
    bucket.set_faults(SimFaults::default());
    bucket.until_copied(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_problem_of_a_failed_check_ends_with_the_outage() {
    let bucket = Bucket::new();
    let (server, _) = with_records(&bucket).await;
    bucket.set_faults(SimFaults {
        refused_percent: 100,
        ..SimFaults::default()
    });
    task(&server, StoreTask::Check).await.unwrap();
    assert!(problems(&server).contains("/checks/"));
    bucket.set_faults(SimFaults::default());
    until("the end of the problems", || problems(&server).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_whose_segment_or_manifest_is_damaged_is_copied_again() {
    for (part, bytes) in [
        (SEGMENTS, None),
        ("manifest", None),
        ("manifest", Some(Bytes::from("other"))),
    ] {
        let bucket = Bucket::new().with("dlog.remote.delete.delay.ms", "1000");
        let (server, _) = with_records(&bucket).await;
        let (name, archive) = (bucket.names(part).remove(0), bucket.archive(&server));
        let id = server
            .broker
            .state()
            .partitions
            .partition("t", 0)
            .unwrap()
            .key()
            .into();
        let first = async || {
            Some(
                archive
                    .read_manifest(id)
                    .await
                    .ok()?
                    .segments()
                    .first()?
                    .name,
            )
        };
        let before = first().await;
        bucket.objects.tamper(&name, bytes);
        while first().await.is_none_or(|now| Some(now) == before) {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        bucket.until_copied(&server).await;
        assert_eq!(
            records_of(&bucket.lose_and_recover(server, None).await, "t").len(),
            30
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_left_out_loses_its_copies_and_gets_them_again() {
    let bucket = Bucket::new();
    let (server, mut client) = with_records(&bucket).await;
    let state = server.broker.state().clone();
    client.alter(TOPIC, "t", "dlog.remote.copy", "false").await;
    until("garbage", || {
        let status = state.remote.status(&state);
        status.size_bytes == 0 && status.garbage_bytes > 0
    })
    .await;
    write(&mut client, "t", 30..40).await;
    task(&server, StoreTask::CreateBackup("without".to_owned()))
        .await
        .unwrap();
    assert_eq!(
        bucket
            .archive(&server)
            .find_backup("without")
            .await
            .unwrap()
            .unwrap()
            .size_bytes,
        0
    );
    client.alter(TOPIC, "t", "dlog.remote.copy", "true").await;
    bucket.until_copied(&server).await;
    assert_eq!(
        records_of(&bucket.lose_and_recover(server, None).await, "t").len(),
        40
    );
}

/// A tiered partition takes segments without a manifest for a loss, and each topic can become tiered.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_manifest_comes_before_the_first_segment() {
    let bucket = Bucket::new();
    let server = bucket.start().await;
    let mut client = server.client().await;
    client.topic("t").await;
    bucket.set_faults(SimFaults {
        latency_ms: 50,
        ..SimFaults::default()
    });
    client.produce("t", 0, batch(&[&"x".repeat(50_000)])).await;
    until("a segment", || !bucket.names(SEGMENTS).is_empty()).await;
    assert_eq!(bucket.names("manifest").len(), 1);
}
