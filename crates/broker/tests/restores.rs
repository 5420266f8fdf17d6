//! Backups, the recovery of a lost cluster, and the restore of one topic.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dlog_backup::recovered_metadata::OFFSET_GAP;
use dlog_backup::recovery::{Recovery, Request};
use dlog_backup::topic::{self, Source};
use dlog_backup::verify::{self, Depth};
use dlog_backup::{Archive, NewBackup, clean, clusters};
use dlog_broker::backup::{RestoreRequest, StoreResult, StoreTask};
use dlog_broker::recover::RecoveryFolder;
use dlog_broker_cluster::Command;
use dlog_metadata::MetadataImage;
use dlog_metadata::restore::Restore;
use dlog_objects::{SimFaults, SimObjects, Store};
use dlog_remote::Periods;
use dlog_storage::record::BatchBuilder;
use dlog_storage::{AppendMode, ReadLimit};
use uuid::Uuid;

use crate::common::bucket::{Bucket, prepare, problems, records_of, restore, task, until_restored};
use crate::common::{Server, batch, builder, now_ms, until};
use crate::copies::{SEGMENTS, TOPIC, log_of, with_records, write};

/// The type of a broker in requests about settings.
pub const BROKER: i8 = 4;

pub fn request(source: Source, new_name: &str) -> RestoreRequest {
    RestoreRequest {
        topic: "t".to_owned(),
        source,
        new_name: new_name.to_owned(),
        until_ms: None,
        configs: Vec::new(),
    }
}

pub async fn backup(server: &Server, name: &str) {
    task(server, StoreTask::CreateBackup(name.to_owned()))
        .await
        .unwrap();
}

pub async fn delete_topic(server: &Server, name: &str) {
    let state = server.broker.state();
    let id = state.image().topic(name).unwrap().id;
    state
        .cluster
        .submit(Command::DeleteTopic { id })
        .await
        .unwrap();
}

/// Deletes the topic `t` without its last upload, as if its leader had lost the disk.
async fn delete_without_upload(server: &Server) {
    std::fs::remove_file(server.dir.path().join("data/t-0/partition.metadata")).unwrap();
    delete_topic(server, "t").await;
}

/// Loses the node, and asserts that the recovered one has the same records in the topic `t`.
async fn assert_recovery_keeps_records(bucket: &Bucket, server: Server) {
    let before = records_of(&server, "t");
    let recovered = bucket.lose_and_recover(server, None).await;
    assert_eq!(records_of(&recovered, "t"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_aborts_open_transactions_and_uses_no_offset_or_id_again() {
    let bucket = Bucket::new();
    let (server, mut client) = with_records(&bucket).await;
    client.alter(TOPIC, "t", "max.message.bytes", "77777").await;
    let open = builder(&["open"])
        .producer(5, 0, 0)
        .transactional(true)
        .build()
        .unwrap();
    log_of(&server, "t")
        .append_batches(
            open,
            AppendMode::Leader {
                leader_epoch: 0,
                log_append_time: None,
            },
        )
        .unwrap();
    // A backup has only committed records.
    log_of(&server, "t").flush().unwrap();
    backup(&server, "b").await;
    write(&mut client, "t", 31..50).await;
    backup(&server, "later").await;

    let recovered = bucket.lose_and_recover(server, Some("b")).await;
    let (log, image) = (log_of(&recovered, "t"), recovered.broker.state().image());
    let end = 50 + i64::from(OFFSET_GAP);
    assert_eq!(
        (records_of(&recovered, "t").len(), log.last_stable_offset()),
        (31, end)
    );
    assert_eq!(
        log.aborted_transactions(0, end).unwrap()[0].first_offset,
        30
    );
    assert_eq!(
        image.topic("t").unwrap().configs["max.message.bytes"],
        "77777"
    );
    assert!(
        image.next_producer_id() >= 1_000_000
            && image.topic("t").unwrap().partitions[0].leader_epoch > 100_000
    );
    assert_eq!(
        recovered
            .client()
            .await
            .produce("t", 0, batch(&["new"]))
            .await
            .offset,
        end
    );
    // kafkajs does not get past an answer that has only the empty batch.
    let fetched = recovered.client().await.fetch("t", 0, 45).await;
    let first = dlog_storage::record::BatchHeader::parse(&fetched).unwrap();
    assert_eq!(first.base_offset, end);
    // A consumer that had read the lost records sees no truncation, and finds the next batch.
    assert_eq!(log.end_offset_for_epoch(0), Some((0, end)));
    assert!(
        log.read_range(45, 1, ReadLimit::Stable)
            .unwrap()
            .base_offset
            < end
    );

    bucket.until_copied(&recovered).await;
    assert_recovery_keeps_records(&bucket, recovered).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_node_refuses_clients_until_the_mark_is_deleted() {
    let bucket = Bucket::new();
    let (old, mut client) = with_records(&bucket).await;
    let archive = bucket.archive(&old);
    let living = Recovery::prepare(archive.clone(), Default::default(), now_ms()).await;
    assert!(living.unwrap_err().to_string().contains("may be alive"));
    let _new = bucket.begin_recovery(archive.clone(), None).await;
    assert!(client.is_closed_by_server().await);
    assert!(
        prepare(archive.clone(), None)
            .await
            .unwrap_err()
            .to_string()
            .contains("was recovered already")
    );

    old.broker.shutdown().await.unwrap();
    let Server { broker, dir } = old;
    drop(broker);
    let refused = RecoveryFolder::open(&bucket.env(), &bucket.config(dir.path())).map(drop);
    assert!(
        refused
            .unwrap_err()
            .to_string()
            .contains("needs an empty data directory")
    );
    let old = bucket.start_in(bucket.env(), dir).await;
    assert!(old.client().await.is_closed_by_server().await);
    bucket.objects.tamper(&archive.names.recovered(), None);
    until("the node to serve", || {
        !old.broker.state().remote.is_superseded()
    })
    .await;
    write(&mut old.client().await, "t", 30..31).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_lost_during_its_restore_is_recovered_again() {
    let bucket = Bucket::new();
    let (old, _) = with_records(&bucket).await;
    let (archive, segment) = (bucket.archive(&old), bucket.names(SEGMENTS).remove(0));
    drop(old);
    let bytes = bucket.objects.objects().remove(&segment);
    bucket.objects.tamper(&segment, None);
    let stuck = bucket.begin_recovery(archive, None).await;
    let archive = bucket.archive(&stuck);
    until("its metadata", || {
        !bucket.names(&archive.names.all_metadata()).is_empty()
    })
    .await;
    let old = Archive::new(archive.store.clone(), segment.split('/').next().unwrap()).unwrap();
    let needed = clusters::deletable(&old, i64::MAX, true).await;
    assert!(
        needed
            .unwrap_err()
            .to_string()
            .contains("no backup with all its records")
    );
    let refused = task(&stuck, StoreTask::CreateBackup("b".to_owned())).await;
    assert!(refused.unwrap_err().contains("still being recovered"));
    drop(stuck);
    bucket.objects.tamper(&segment, bytes);
    let recovered = bucket.begin_recovery(archive, None).await;
    until_restored(&recovered).await;
    assert_eq!(records_of(&recovered, "t").len(), 30);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_or_truncated_segment_is_found_and_stops_its_restore() {
    for is_truncated in [false, true] {
        let bucket = Bucket::new();
        let (server, _) = with_records(&bucket).await;
        backup(&server, "b").await;
        let (archive, segment) = (bucket.archive(&server), bucket.names(SEGMENTS).remove(1));
        drop(server);
        let mut bytes = bucket.objects.objects()[&segment].to_vec();
        match is_truncated {
            true => bytes.truncate(100),
            false => bytes[100] ^= 1,
        }
        bucket.objects.tamper(&segment, Some(bytes.into()));
        for (depth, count) in [
            (Depth::Quick, usize::from(is_truncated)),
            (Depth::Checksums, 1),
        ] {
            assert_eq!(
                verify::cluster(&archive, depth, |_, _| ())
                    .await
                    .unwrap()
                    .problems
                    .len(),
                count
            );
            assert_eq!(
                verify::backup(&archive, "b", depth, |_, _| ())
                    .await
                    .unwrap()
                    .problems
                    .len(),
                count
            );
        }
        assert_eq!(
            prepare(archive.clone(), None).await.unwrap().damaged.len(),
            usize::from(is_truncated)
        );

        let server = bucket.begin_recovery(archive, None).await;
        until("the problem", || problems(&server).contains(&segment)).await;
        let state = server.broker.state();
        let unclean = Command::Elect {
            election: dlog_broker_cluster::moves::Election::Unclean,
            partitions: None,
        };
        state.cluster.submit(unclean).await.unwrap();
        assert_eq!(state.image().topic("t").unwrap().partitions[0].leader, None);
        let grow = Command::AddPartitions {
            topic: "t".to_owned(),
            total: 2,
            assignments: None,
        };
        assert!(
            state
                .cluster
                .submit(grow)
                .await
                .unwrap_err()
                .message
                .contains("is being restored")
        );
        server
            .client()
            .await
            .alter(BROKER, "", "dlog.remote.restore.skip.damaged", "true")
            .await;
        until_restored(&server).await;
        let records = records_of(&server, "t");
        assert!(
            records.len() < 30 && (records[0].offset, records.last().unwrap().offset) == (0, 29)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_segments_have_the_tails_that_were_deleted_after_the_plan_of_a_restore() {
    let bucket = Bucket::new();
    let (server, mut client) = with_records(&bucket).await;
    backup(&server, "flushed").await;
    write(&mut client, "t", 30..31).await;
    bucket.until_copied(&server).await;
    delete_without_upload(&server).await;
    let (archive, image) = (bucket.archive(&server), server.broker.state().image());
    let found = topic::find(&archive, &image, "t", &Source::Newest).await;
    let mut copy = found.unwrap().partitions.remove(0);
    let mut tail = copy.pieces.pop().unwrap();
    let bytes = archive.read_bytes(&tail.object, tail.bytes.clone()).await;
    client
        .alter(BROKER, "", "dlog.remote.copy.max.age.ms", "100")
        .await;
    let is_gone = || {
        !bucket
            .names("/tails/")
            .iter()
            .any(|it| **it == *tail.object)
    };
    until("the tail to go", is_gone).await;

    let read = archive.read_from_segments(copy.id, &tail).await;
    assert_eq!(read.unwrap(), Some(bytes.unwrap()));
    tail.crc32c ^= 1;
    assert_eq!(
        archive.read_from_segments(copy.id, &tail).await.unwrap(),
        None
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_takes_over_a_restore_whose_tail_was_deleted_before_it_began() {
    let bucket = Bucket::new();
    let (server, mut client) = with_records(&bucket).await;
    backup(&server, "flushed").await;
    for number in 30..32 {
        write(&mut client, "t", number..number + 1).await;
        bucket.until_copied(&server).await;
    }
    let before = records_of(&server, "t");
    delete_without_upload(&server).await;
    let (archive, state, id) = (
        bucket.archive(&server),
        server.broker.state(),
        Uuid::new_v4(),
    );
    let found = topic::find(&archive, &state.image(), "t", &Source::Newest)
        .await
        .unwrap();
    let tail = found.partitions[0].pieces.last().unwrap().object.clone();
    let plan = topic::write_plan(&archive, id, found.partitions, now_ms()).await;
    client
        .alter(BROKER, "", "dlog.remote.copy.max.age.ms", "100")
        .await;
    until("the deletion of the tail", || {
        bucket.names(&tail).is_empty()
    })
    .await;

    let restore = Restore {
        url: archive.store.url().to_owned(),
        cluster: state.identity.cluster_id.clone(),
        backup: plan.unwrap(),
        topic: found.id,
        until_ms: None,
        leaves_gap: true,
        replicas: None,
        // The restore waits for a second node, so it is unfinished when the cluster is lost.
        nodes: 2,
        planned: None,
    };
    let begin = serde_json::json!({"begin": {"id": id, "topic": found.facts, "leader_epoch": 1, "restore": restore}});
    let begin = Command::Restore(serde_json::from_value(begin).unwrap());
    state.cluster.submit(begin).await.unwrap();
    bucket.until_copied(&server).await;

    let plan = prepare(archive, None).await.unwrap();
    assert_eq!(plan.lacking_partitions(), 0, "{:?}", plan.damaged);
    let recovered = bucket.lose_and_recover(server, None).await;
    assert_eq!(records_of(&recovered, "t"), before);
}

/// A cluster without restores whose `dlog.remote.delete.delay.ms` is one second.
struct HastyOwner {
    now_ms: i64,
}

impl clean::Owner for HastyOwner {
    async fn newest_metadata(&self) -> dlog_backup::Result<(Arc<MetadataImage>, u64)> {
        Ok(Default::default())
    }

    fn periods(&self) -> Periods {
        Periods {
            tail_ms: 100,
            max_age_ms: 100,
            delete_delay_ms: 1_000,
        }
    }

    fn now_ms(&self) -> i64 {
        self.now_ms
    }

    fn new_id(&self) -> Uuid {
        Uuid::new_v4()
    }
}

#[tokio::test]
async fn a_plan_outlasts_the_wait_for_a_controller_even_with_a_short_delete_delay() {
    let store = Store::new("s3://bucket", SimObjects::new(1, Arc::new(|| 0)));
    let archive = Archive::new(store, "AAAAAAAAQACAAAAAAAAABw").unwrap();
    let plan = topic::write_plan(&archive, Uuid::new_v4(), Vec::new(), 0)
        .await
        .unwrap();
    for (now_ms, stays) in [(60_000, true), (3_600_000, false)] {
        clean::backups(&archive, &HastyOwner { now_ms })
            .await
            .unwrap();
        assert_eq!(
            archive.read_backup(&plan).await.is_ok(),
            stays,
            "{now_ms} ms"
        );
    }
}

/// A copy of the bucket, as it is at `at_ms`. Its requests take up to 20 ms.
fn aged_copy(bucket: &Bucket, at_ms: i64, seed: u64) -> Store {
    let time_ms = Arc::new(AtomicI64::new(now_ms()));
    let clock = time_ms.clone();
    let objects = SimObjects::new(seed, Arc::new(move || clock.load(Relaxed)));
    for (name, bytes) in bucket.objects.objects() {
        objects.tamper(&name, Some(bytes));
    }
    time_ms.store(at_ms, Relaxed);
    objects.set_faults(SimFaults {
        latency_ms: 10,
        ..SimFaults::default()
    });
    Store::new("s3://bucket", objects)
}

/// Runs the controller's cleaning for a topic that was deleted long ago.
async fn clean_expired(archive: &Archive, id: Uuid, now_ms: i64) {
    let (owner, mut noticed) = (HastyOwner { now_ms }, [(id, 0)].into());
    clean::backups(archive, &owner).await.unwrap();
    clean::topics(archive, &owner, &mut noticed).await.unwrap();
}

#[tokio::test]
async fn a_restore_of_an_expiring_topic_is_refused_or_keeps_its_segments() {
    let bucket = Bucket::new();
    let (server, _) = with_records(&bucket).await;
    backup(&server, "expired").await;
    let state = server.broker.state();
    let (cluster, id) = (
        &state.identity.cluster_id,
        state.image().topic("t").unwrap().id,
    );
    server.broker.shutdown().await.unwrap();

    tokio::time::pause();
    let at_ms = now_ms() + 3_600_000;
    for source in [Source::Deleted, Source::Backup("expired".to_owned())] {
        let mut outcomes = BTreeSet::new();
        for after_ms in (0..600).step_by(5) {
            let archive = Archive::new(aged_copy(&bucket, at_ms, after_ms), cluster).unwrap();
            let cleaning = async {
                tokio::time::sleep(Duration::from_millis(300)).await;
                clean_expired(&archive, id, at_ms).await;
            };
            let planning = async {
                tokio::time::sleep(Duration::from_millis(after_ms)).await;
                let found = topic::find(&archive, &MetadataImage::default(), "t", &source).await?;
                let plan =
                    topic::write_plan(&archive, Uuid::new_v4(), found.partitions.clone(), at_ms);
                plan.await.map(|_| found.partitions)
            };
            let ((), planned) = tokio::join!(cleaning, planning);
            outcomes.insert(planned.is_ok());
            let missing = verify::incomplete(&archive, &planned.unwrap_or_default()).await;
            assert_eq!(missing.unwrap(), [], "{source:?} after {after_ms} ms");

            // The topic is deleted when the plan has expired.
            clean_expired(&archive, id, at_ms + 3_600_000).await;
            let left = archive.store.list(&archive.names.topic(id)).await;
            assert!(left.unwrap().is_empty());
        }
        assert_eq!(outcomes, [false, true].into(), "{source:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_comes_back_after_its_tails_are_gone_and_not_after_the_delay() {
    let bucket = Bucket::new();
    let (server, mut client) = with_records(&bucket).await;
    client.alter(TOPIC, "t", "max.message.bytes", "77777").await;
    backup(&server, "flushed").await;
    write(&mut client, "t", 30..33).await;
    bucket.until_copied(&server).await;
    let (before, tails) = (records_of(&server, "t"), bucket.names("/tails/"));
    let old_id = server
        .broker
        .state()
        .image()
        .topic("t")
        .unwrap()
        .id
        .simple()
        .to_string();
    delete_topic(&server, "t").await;
    client
        .alter(BROKER, "", "dlog.remote.copy.max.age.ms", "100")
        .await;
    until("the tails to go", || {
        tails.iter().all(|tail| bucket.names(tail).is_empty())
    })
    .await;

    client.topic("t").await;
    assert!(
        restore(&server, request(Source::Newest, "t"))
            .await
            .unwrap_err()
            .contains("--as")
    );
    restore(&server, request(Source::Newest, "old"))
        .await
        .unwrap();
    assert_eq!(records_of(&server, "old"), before);
    assert_eq!(
        server.broker.state().image().topic("old").unwrap().configs["max.message.bytes"],
        "77777"
    );
    assert_eq!(client.produce("old", 0, batch(&["new"])).await.offset, 33);

    let hasty = bucket.clone().with("dlog.remote.delete.delay.ms", "1000");
    server
        .broker
        .reload(&hasty.config(server.dir.path()).settings)
        .unwrap();
    until("topic, backup and plan to go", || {
        bucket.names(&old_id).is_empty() && bucket.names("/backups/").is_empty()
    })
    .await;
    assert!(
        restore(&server, request(Source::Newest, "again"))
            .await
            .unwrap_err()
            .contains("no records")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_restored_from_a_backup_or_up_to_a_time() {
    let bucket = Bucket::new();
    let (server, mut client) = with_records(&bucket).await;
    backup(&server, "b").await;
    let later_ms = now_ms() + 60_000;
    for timestamp_ms in [later_ms, later_ms + 1, later_ms] {
        let mut builder = BatchBuilder::new();
        builder
            .push(timestamp_ms, None, Some(b"later"), &[])
            .unwrap();
        assert_eq!(
            client.produce("t", 0, builder.build().unwrap()).await.error,
            0
        );
    }
    bucket.until_copied(&server).await;
    let before = records_of(&server, "t");
    restore(
        &server,
        RestoreRequest {
            until_ms: Some(later_ms),
            ..request(Source::Newest, "until")
        },
    )
    .await
    .unwrap();
    assert_eq!(records_of(&server, "until"), before[..31]);

    delete_topic(&server, "t").await;
    for (source, cause) in [
        (Source::Backup("other".to_owned()), "has no backup other"),
        (Source::Lost, "no lost records"),
    ] {
        assert!(
            restore(&server, request(source, "t"))
                .await
                .unwrap_err()
                .contains(cause)
        );
    }
    restore(&server, request(Source::Backup("b".to_owned()), "t"))
        .await
        .unwrap();
    assert_eq!(records_of(&server, "t"), before[..30]);
    assert!(client.produce("t", 0, batch(&["new"])).await.offset >= OFFSET_GAP.into());
    bucket.until_copied(&server).await;
    for (source, name, count) in [
        (Source::Newest, "deleted", 33),
        (Source::Existing, "existing", 31),
    ] {
        restore(&server, request(source, name)).await.unwrap();
        assert_eq!(records_of(&server, name).len(), count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_expired_after_the_last_tail_may_lack_its_segments() {
    let bucket = Bucket::new();
    let (server, _) = with_records(&bucket).await;
    backup(&server, "b").await;
    let archive = bucket.archive(&server);
    server.broker.shutdown().await.unwrap();
    let (original, image) = archive.read_backup("b").await.unwrap();
    let mut partitions = archive.read_partitions(&original).await.unwrap();
    let piece = partitions.iter_mut().find_map(|it| it.pieces.first_mut());
    let object = &mut piece.unwrap().object;
    *object = format!("{object}0").into();
    let expires_ms = original.expires_ms.unwrap();
    let incomplete = NewBackup {
        id: Uuid::from_u128(1),
        name: "incomplete".to_owned(),
        kind: original.kind,
        created_ms: original.created_ms,
        expires_ms: Some(expires_ms),
        is_atomic: false,
        lacking_partitions: 0,
    };
    let written = archive.write_backup(incomplete, &image, partitions).await;
    written.unwrap();
    for (now_ms, count) in [(expires_ms - 1, 1), (expires_ms, 0)] {
        let verified = verify::cluster_at(&archive, &[], Some(now_ms), Depth::Quick, |_, _| ());
        let problems = verified.await.unwrap().problems;
        assert_eq!(problems.len(), count, "{problems:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_manifest_is_named_by_a_verification_and_by_the_plan() {
    let bucket = Bucket::new();
    let (server, _) = with_records(&bucket).await;
    let archive = bucket.archive(&server);
    server.broker.shutdown().await.unwrap();
    assert_eq!(prepare(archive.clone(), None).await.unwrap().losses, []);
    bucket.objects.tamper(&bucket.names("manifest")[0], None);
    let verified = verify::cluster(&archive, Depth::Quick, |_, _| ())
        .await
        .unwrap();
    assert!(verified.problems[0].contains("would end t-0 at offset 0"));
    assert_eq!(prepare(archive, None).await.unwrap().losses.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_not_called_complete_while_a_leader_cannot_open_its_log() {
    let bucket = Bucket::new();
    let (server, _) = with_records(&bucket).await;
    let archive = bucket.archive(&server);
    let Server { broker, dir } = server;
    broker.shutdown().await.unwrap();
    drop(broker);
    let other_topic = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ\n";
    std::fs::write(dir.path().join("data/t-0/partition.metadata"), other_topic).unwrap();

    let old_tails = bucket.names("/tails/");
    let _server = bucket.start_in(bucket.env(), dir).await;
    until("a new tail", || {
        let tails = bucket.names("/tails/");
        tails.iter().any(|name| !old_tails.contains(name))
    })
    .await;
    let recovery = prepare(archive, None).await.unwrap();
    assert_eq!(recovery.complete_until_ms, None);
}

pub fn copy_folder(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp")
        .arg("-aT")
        .args([from, to])
        .status();
    assert!(copied.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_that_a_restored_data_folder_lacks_can_be_restored() {
    for has_later_epoch in [false, true] {
        let bucket = Bucket::new();
        let (server, _) = with_records(&bucket).await;
        server.broker.shutdown().await.unwrap();
        let (Server { broker, dir }, older) = (server, tempfile::tempdir().unwrap());
        drop(broker);
        copy_folder(dir.path(), older.path());
        let server = bucket.start_in(bucket.env(), dir).await;
        if has_later_epoch {
            let state = server.broker.state();
            let partition = state.partitions.partition("t", 0).unwrap();
            state
                .cluster
                .submit(Command::RaiseLeaderEpoch {
                    partition: partition.key(),
                    above: 6,
                })
                .await
                .unwrap();
            until("the epoch", || partition.leader_epoch() == 7).await;
        }
        write(&mut server.client().await, "t", 30..60).await;
        backup(&server, "in-segments").await;
        let lost = records_of(&server, "t").split_off(30);
        server.broker.shutdown().await.unwrap();

        // The log gets other records at these offsets before it is compared with the store.
        bucket.set_faults(SimFaults {
            refused_percent: 100,
            ..SimFaults::default()
        });
        let server = bucket.start_in(bucket.env(), older).await;
        write(&mut server.client().await, "t", 100..140).await;
        bucket.set_faults(SimFaults::default());
        bucket.until_copied(&server).await;
        restore(&server, request(Source::Lost, "lost"))
            .await
            .unwrap();
        assert!(records_of(&server, "lost").ends_with(&lost));
        assert_recovery_keeps_records(&bucket, server).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_backup_outlives_its_store() {
    let bucket = Bucket::new();
    let (server, mut client) = with_records(&bucket).await;
    backup(&server, "first").await;
    assert!(
        task(&server, StoreTask::CreateBackup("first".to_owned()))
            .await
            .unwrap_err()
            .contains("already")
    );
    write(&mut client, "t", 30..60).await;
    backup(&server, "second").await;
    let (near, far) = (bucket.archive(&server), Bucket::new());
    let elsewhere = Archive {
        store: Store::new("s3://far", far.backend.clone()),
        ..near.clone()
    };
    for name in ["first", "second", "second"] {
        near.copy_backup(name, &elsewhere, |_, _| ()).await.unwrap();
    }
    let verified = verify::cluster(&elsewhere, Depth::Quick, |_, _| ()).await;
    assert_eq!(verified.unwrap().problems, [""; 0]);
    let back = elsewhere.copy_backup("first", &near, |_, _| ()).await;
    assert!(back.unwrap_err().to_string().contains("would delete"));
    let beside = Recovery::prepare(elsewhere.clone(), Request::default(), now_ms()).await;
    assert!(beside.unwrap_err().to_string().contains("cannot stop it"));
    let segments = far.names(SEGMENTS).len();
    elsewhere.delete_backup("second").await.unwrap();
    assert!(far.names(SEGMENTS).len() < segments);
    assert_eq!(
        records_of(&far.lose_and_recover(server, None).await, "t").len(),
        30
    );

    bucket.objects.tamper(&near.names.complete("first"), None);
    assert!(
        prepare(near.clone(), Some("first"))
            .await
            .unwrap_err()
            .to_string()
            .contains("incomplete")
    );
    assert_eq!(near.list_backups().await.unwrap().unusable[0].0, "first");
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_automatic_and_clusters_share_a_store() {
    let bucket = Bucket::new().with("dlog.backup.interval.ms", "1000");
    let ((one, _), (other, _)) = (with_records(&bucket).await, with_records(&bucket).await);
    let (archive, shown) = (bucket.archive(&one), |ms: i64| ms.to_string());
    let completed = || {
        bucket
            .names(&archive.names.backups())
            .iter()
            .filter(|name| name.ends_with("complete"))
            .count()
    };
    until("two backups", || completed() >= 2).await;

    let empty = Store::new("s3://empty", SimObjects::new(1, Arc::new(now_ms)));
    assert!(
        clusters::choose(&empty, None, shown)
            .await
            .unwrap_err()
            .to_string()
            .contains("has no cluster")
    );
    let several = clusters::choose(&archive.store, None, shown)
        .await
        .unwrap_err()
        .to_string();
    assert!(several.contains("--cluster ID") && several.contains(archive.names.cluster()));
    assert!(
        clusters::deletable(&archive, now_ms(), true)
            .await
            .unwrap_err()
            .to_string()
            .contains("has just written")
    );
    one.broker.shutdown().await.unwrap();
    let only_copy = clusters::deletable(&archive, now_ms() + 120_000, true).await;
    assert!(
        only_copy
            .unwrap_err()
            .to_string()
            .contains("--without-successor")
    );
    clusters::delete(
        &archive,
        clusters::deletable(&archive, now_ms() + 120_000, false)
            .await
            .unwrap(),
    )
    .await
    .unwrap();
    assert_eq!(
        clusters::choose(&archive.store, None, shown)
            .await
            .unwrap()
            .names,
        bucket.archive(&other).names
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_producer_writes_to_a_restored_topic_from_its_first_sequence() {
    let bucket = Bucket::new();
    let (server, mut client) = with_records(&bucket).await;
    let first = |value| builder(&[value]).producer(5, 0, 0).build().unwrap();
    client.produce("t", 0, first("old")).await;
    backup(&server, "b").await;
    let source = Source::Backup("b".to_owned());
    restore(&server, request(source, "again")).await.unwrap();
    assert_eq!(records_of(&server, "again"), records_of(&server, "t"));
    assert_eq!(client.produce("again", 0, first("new")).await.offset, 31);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_cluster_with_the_id_of_a_lost_one_leaves_its_copies_alone() {
    let bucket = Bucket::new();
    let (lost, _) = with_records(&bucket).await;
    let (archive, before) = (bucket.archive(&lost), records_of(&lost, "t"));
    lost.broker.shutdown().await.unwrap();
    let names = bucket.names(archive.names.cluster());

    let dir = tempfile::tempdir().unwrap();
    let mut config = bucket.config(dir.path());
    config.set("cluster.id", archive.names.cluster());
    let empty = Server::launch(bucket.env(), config, dir).await;
    until("the problem", || problems(&empty).contains("dlog recover")).await;
    empty.broker.shutdown().await.unwrap();
    assert_eq!(bucket.names(archive.names.cluster()), names);
    let recovered = bucket.lose_and_recover(empty, None).await;
    assert_eq!(records_of(&recovered, "t"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_tail_is_named_by_a_verification_and_by_the_plans() {
    let bucket = Bucket::new().with("dlog.remote.copy.buffer.bytes", "1000000");
    let (server, mut client) = with_records(&bucket).await;
    let earlier = bucket.names("/tails/");
    write(&mut client, "t", 30..31).await;
    bucket.until_copied(&server).await;
    let mut middle = bucket.names("/tails/");
    middle.retain(|name| !earlier.contains(name));
    write(&mut client, "t", 31..32).await;
    bucket.until_copied(&server).await;
    middle
        .iter()
        .for_each(|name| bucket.objects.tamper(name, None));

    let archive = bucket.archive(&server);
    let verified = verify::cluster(&archive, Depth::Quick, |_, _| ()).await;
    assert!(verified.unwrap().problems[0].contains("would end t-0 at offset 30"));
    assert_eq!(
        prepare(archive.clone(), None).await.unwrap().losses[0].end,
        30
    );
    let image = server.broker.state().image();
    let found = topic::find(&archive, &image, "t", &Source::Existing).await;
    assert_eq!(found.unwrap().with_gaps, [0]);

    // The leader still has the records, and uploads them for the restore.
    restore(&server, request(Source::Existing, "again"))
        .await
        .unwrap();
    assert_eq!(records_of(&server, "again").len(), 32);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_counts_the_partitions_whose_segments_the_store_has_lost() {
    let bucket = Bucket::new();
    let (server, _) = with_records(&bucket).await;
    let lacking =
        async |name: &str| match task(&server, StoreTask::CreateBackup(name.to_owned())).await {
            Ok(StoreResult::Created(backup)) => backup.lacking_partitions,
            other => panic!("{other:?}"),
        };
    assert_eq!(lacking("whole").await, 0);
    bucket.objects.tamper(&bucket.names(SEGMENTS)[0], None);
    assert_eq!(lacking("damaged").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_without_records_names_the_cause() {
    let bucket = Bucket::new();
    let (server, mut client) = with_records(&bucket).await;
    let refusal = async |source| {
        restore(&server, request(source, "again"))
            .await
            .unwrap_err()
    };
    assert!(refusal(Source::Deleted).await.contains("without --deleted"));
    client.alter(TOPIC, "t", "dlog.remote.copy", "false").await;
    backup(&server, "b").await;
    let source = Source::Backup("b".to_owned());
    assert!(refusal(source).await.contains("dlog.remote.copy=false"));
}
