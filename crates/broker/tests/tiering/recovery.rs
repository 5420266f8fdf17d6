//! Recoveries, restores and backups of tiered topics.

use dlog_backup::topic::Source;
use dlog_backup::verify::{self, Depth};
use dlog_backup::{Archive, clusters};
use dlog_objects::Store;

use super::*;
use crate::common::bucket::restore;
use crate::restores::{backup, delete_topic, request};

const COPY_RATE: &str = "remote.log.manager.copy.max.bytes.per.second";

fn has_own_objects(manifest: &Manifest) -> bool {
    manifest.has_released() && manifest.released().all(|it| it.has_own_object())
}

async fn assert_is_sound(archive: &Archive) {
    let verified = verify::cluster(archive, Depth::Checksums, |_, _| ()).await;
    assert_eq!(verified.unwrap().problems, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_cluster_serves_borrowed_segments_and_then_needs_the_old_one_no_more() {
    let bucket = bucket();
    let (server, mut client) = with_tiered(&bucket).await;
    write(&mut client, "t", 0..38).await;
    offload(&server, "t").await;
    write(&mut client, "t", 38..40).await;
    bucket.until_copied(&server).await;
    let (first, later_ms) = (bucket.archive(&server), now_ms() + 3_600_000);

    // Only the first upload passes this limit. It has the local records.
    let slow = bucket.clone().with(COPY_RATE, "1");
    let second = slow.lose_and_recover(server, None).await;
    assert!(log_of(&second, "t").local_start_offset() >= 38);
    assert_eq!(
        read(&mut second.client().await, "t", 0).await,
        numbered(0..40)
    );
    until_figures(&second, "borrowed bytes", |it| it.borrowed_bytes > 0).await;
    let refused = clusters::deletable(&first, later_ms, false)
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("borrow"), "{refused}");

    // It is lost again while it borrows.
    let between = bucket.archive(&second);
    bucket.until_copied(&second).await;
    let third = slow.lose_and_recover(second, None).await;
    let mut client = third.client().await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));
    backup(&third, "borrowing").await;
    client.alter(BROKER, "", COPY_RATE, "1000000000").await;
    until_figures(&third, "own objects", |it| it.borrowed_bytes == 0).await;
    backup(&third, "own").await;
    let refused = clusters::deletable(&between, later_ms, true)
        .await
        .unwrap_err();
    assert!(
        refused.to_string().contains("dlog backup delete borrowing"),
        "{refused}"
    );
    task(&third, StoreTask::DeleteBackup("borrowing".to_owned()))
        .await
        .unwrap();
    for old in [between, first] {
        let objects = clusters::deletable(&old, later_ms, true).await.unwrap();
        clusters::delete(&old, objects).await.unwrap();
    }
    let (third, mut client) = restart(&bucket, third).await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));
    assert_is_sound(&bucket.archive(&third)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_borrowed_segment_brings_no_deleted_record_back() {
    let bucket = bucket();
    let (server, mut client) = with_tiered(&bucket).await;
    write(&mut client, "t", 0..5).await;
    offload(&server, "t").await;
    client.delete_before("t", 2).await;
    bucket.until_copied(&server).await;

    let recovered = bucket.lose_and_recover(server, None).await;
    let manifest = until_manifest(&bucket, &recovered, has_own_objects).await;
    assert_eq!(manifest.log_start(), 2);
    assert_eq!(
        read(&mut recovered.client().await, "t", 2).await,
        numbered(2..5)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_ends_after_a_backup_is_aborted_by_its_recovery() {
    let bucket = bucket();
    let (server, mut client) = with_offloaded(&bucket).await;
    let log = log_of(&server, "t");
    (0..10).for_each(|sequence| begin(&log, 1, sequence, "open"));
    backup(&server, "b").await;
    end(&log, 1, true);
    offload(&server, "t").await;
    assert_eq!(read(&mut client, "t", 0).await.len(), 50);

    let recovered = bucket.lose_and_recover(server, Some("b")).await;
    let mut client = recovered.client().await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));
    write(&mut client, "t", 40..41).await;
    offload(&recovered, "t").await;
    assert_eq!(
        values(read(&mut client, "t", 0).await),
        values(numbered(0..41))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_is_restored_without_a_disk_for_its_offloaded_records() {
    let bucket = bucket();
    let (server, mut client) = with_offloaded(&bucket).await;
    let log = log_of(&server, "t");
    for sequence in 0..10 {
        begin(&log, 1, sequence, "aborted");
    }
    end(&log, 1, false);
    offload(&server, "t").await;
    write(&mut client, "t", 51..55).await;
    backup(&server, "b").await;
    let before = read(&mut client, "t", 0).await;
    delete_topic(&server, "t").await;

    for (source, name) in [
        (Source::Deleted, "t"),
        (Source::Backup("b".to_owned()), "other"),
    ] {
        restore(&server, request(source, name)).await.unwrap();
        assert!(log_of(&server, name).local_start_offset() >= 51);
        assert_eq!(read(&mut client, name, 0).await, before);
    }
    assert_is_sound(&bucket.archive(&server)).await;
}

/// A tiered partition that has segments but no manifest halts.
#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_restore_leaves_no_segments_without_a_manifest() {
    let bucket = bucket();
    let (server, mut client) = with_offloaded(&bucket).await;
    write(&mut client, "t", 40..50).await;
    offload(&server, "t").await;
    backup(&server, "b").await;
    let first = &bucket.names("/0/00000000000000000000-")[0];
    let zeros = vec![0; bucket.objects.objects()[first].len()];
    bucket.objects.tamper(first, Some(zeros.into()));

    let has_object = |prefix: &str| {
        let image = server.broker.state().image();
        image.topic("other").is_some_and(|topic| {
            let name = format!("topics/{}/0/{prefix}", topic.id.simple());
            !bucket.names(&name).is_empty()
        })
    };
    let restoring = restore(&server, request(Source::Backup("b".to_owned()), "other"));
    tokio::select! {
        result = restoring => panic!("the restore ended despite a damaged segment: {result:?}"),
        () = until("a copied segment", || has_object("0")) => assert!(has_object("manifest")),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_backup_has_the_offloaded_records_and_stays_while_they_are_borrowed() {
    let (bucket, far) = (bucket(), bucket());
    let (server, _) = with_offloaded(&bucket).await;
    backup(&server, "b").await;
    let near = bucket.archive(&server);
    let elsewhere = Archive {
        store: Store::new("s3://far", far.backend.clone()),
        ..near.clone()
    };
    near.copy_backup("b", &elsewhere, |_, _| ()).await.unwrap();
    assert_is_sound(&elsewhere).await;
    let slow = far.clone().with(COPY_RATE, "1");
    let recovered = slow.lose_and_recover(server, None).await;
    let refused = elsewhere.delete_backup("b").await.unwrap_err();
    assert!(refused.to_string().contains("borrowed bytes"), "{refused}");
    let mut client = recovered.client().await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));

    client.alter(BROKER, "", COPY_RATE, "1000000000").await;
    until_manifest(&far, &recovered, has_own_objects).await;
    elsewhere.delete_backup("b").await.unwrap();
    let (_server, mut client) = restart(&far, recovered).await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));
}
