//! The last upload of a deleted topic, and the proof that its restore is complete.

use std::path::Path;

use dlog_backup::topic::Source;
use dlog_broker::backup::{StoreResult, StoreTask};
use dlog_broker::observe::admin::{Question, Reply};
use dlog_objects::SimFaults;
use uuid::Uuid;

use crate::common::bucket::{Bucket, ask, records_of, task, until_restored};
use crate::common::nodes::Nodes;
use crate::common::{Server, until};
use crate::copies::{log_of, with_records, write};
use crate::restores::{delete_topic, request};

fn set_outage(bucket: &Bucket, is_down: bool) {
    bucket.set_faults(SimFaults {
        refused_percent: if is_down { 100 } else { 0 },
        ..SimFaults::default()
    });
}

/// The directories of the topic `t`, under any name.
fn directories(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir.join("data")).unwrap().flatten();
    let names = entries.map(|it| it.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with("t-")).collect()
}

/// Restores the deleted topic as `again`, and returns whether that is proven complete.
async fn restore_deleted(server: &Server) -> bool {
    let restore = StoreTask::RestoreTopic(request(Source::Deleted, "again"));
    match task(server, restore).await.unwrap() {
        StoreResult::Restoring(begun) => begun.is_complete(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_outlasts_an_outage_and_a_crash_until_it_is_uploaded() {
    let bucket = Bucket::new().with("log.segment.delete.delay.ms", "0");
    let (server, mut client) = with_records(&bucket).await;
    set_outage(&bucket, true);
    write(&mut client, "t", 30..60).await;
    client.delete_before("t", 10).await;
    let before = records_of(&server, "t");
    delete_topic(&server, "t").await;
    until("the rename", || {
        directories(server.dir.path()).iter().all(|it| it != "t-0")
    })
    .await;

    let Server { broker, dir } = server;
    drop(broker);
    let server = bucket.start_in(bucket.env(), dir).await;
    set_outage(&bucket, false);
    assert!(restore_deleted(&server).await);
    until_restored(&server).await;
    assert_eq!(records_of(&server, "again"), before);
    until("the removal", || directories(server.dir.path()).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_was_down_at_the_deletion_uploads_the_records_of_its_journal() {
    const SETTINGS: &[(&str, &str)] = &[
        ("dlog.remote.url", "s3://bucket"),
        ("dlog.remote.tail.ms", "100"),
        ("dlog.backup.interval.ms", "0"),
        ("dlog.journal.min.flushes.per.second", "0"),
        ("log.segment.delete.delay.ms", "0"),
    ];
    let bucket = Bucket::new();
    let mut nodes = Nodes::start_with(bucket.env(), SETTINGS).await;
    for _ in 0..2 {
        nodes.grow_in(bucket.env()).await;
    }
    nodes.create_on("t", &[2], &[]).await;
    set_outage(&bucket, true);
    write(&mut nodes.client(2).await, "t", 0..100).await;
    let before = records_of(nodes.node(2), "t");
    let dir = nodes.kill(2);
    delete_topic(nodes.node(0), "t").await;
    set_outage(&bucket, false);
    nodes.revive_in(bucket.env(), 2, dir).await;

    assert!(restore_deleted(nodes.node(0)).await);
    let has_records = |at| {
        let log = nodes.log(at, "again");
        log.is_some_and(|it| it.high_watermark() == 100)
    };
    until("the restore", || (0..3).any(has_records)).await;
    let at = (0..3).find(|at| has_records(*at)).unwrap();
    assert_eq!(records_of(nodes.node(at), "again"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_outage_ends_the_wait_and_the_restore_is_not_called_complete() {
    let bucket = Bucket::new().with("log.segment.delete.delay.ms", "0");
    let bucket = bucket.with("dlog.remote.delete.delay.ms", "40000");
    let (server, mut client) = with_records(&bucket).await;
    set_outage(&bucket, true);
    write(&mut client, "t", 30..60).await;
    delete_topic(&server, "t").await;
    until("the removal", || directories(server.dir.path()).is_empty()).await;
    set_outage(&bucket, false);

    // The second request is what a client sends after the first response was lost.
    let question = Question::Store {
        id: Uuid::new_v4(),
        task: StoreTask::RestoreTopic(request(Source::Deleted, "again")),
    };
    let mut results = 0;
    while results < 2 {
        match ask(&server, &question).await {
            Reply::GoesOn => {}
            Reply::Store(result) => {
                assert!(matches!(*result, StoreResult::Restoring(it) if it.unproven == [0]));
                results += 1;
            }
            other => panic!("{other:?}"),
        }
    }
    until_restored(&server).await;
    assert!(log_of(&server, "again").log_end_offset() < 60);
}
