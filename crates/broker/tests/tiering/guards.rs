//! The store has the only copy of offloaded records: damage and its repair.

use dlog_backup::topic::Source;
use dlog_objects::SimFaults;
use dlog_remote::Release;

use super::*;
use crate::common::bucket::restore;
use crate::copies::SEGMENTS;
use crate::restores::{backup, copy_folder, delete_topic, request};

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_without_a_sound_manifest_halts_until_it_is_repaired() {
    for damage in [None, Some("damaged".into())] {
        let bucket = bucket().with("dlog.remote.delete.delay.ms", "1000");
        let (server, mut client) = with_tiered(&bucket).await;
        let log = log_of(&server, "t");
        for sequence in 0..10 {
            begin(&log, 1, sequence, "aborted");
            write(&mut client, "t", 1..2).await;
        }
        end(&log, 1, false);
        offload(&server, "t").await;
        write(&mut client, "t", 2..3).await;
        let (before, segments) = (read(&mut client, "t", 0).await, bucket.names(SEGMENTS));
        assert_eq!(before.len(), 11);

        bucket
            .objects
            .tamper(&manifest_name(&bucket, &server), damage);
        until_figures(&server, "the halt", |it| it.halted_partitions == 1).await;
        until("the way out", || {
            problems(&server).contains("dlog remote repair t")
        })
        .await;
        let refused = fetch(&mut client, "t", 0).await;
        assert_eq!(refused.error_code, ResponseError::KafkaStorageError.code());
        write(&mut client, "t", 3..4).await;
        assert_eq!(values(read(&mut client, "t", 21).await), ["2", "3"]);

        let (server, mut client) = restart(&bucket, server).await;
        until_figures(&server, "the halt", |it| it.halted_partitions == 1).await;
        assert_eq!(bucket.names(SEGMENTS)[..segments.len()], segments);
        let repaired = mend(&server, Mend::Repair).await;
        assert_eq!(
            repaired,
            Ok(Mended {
                is_rebuilt: true,
                ..Mended::default()
            })
        );
        assert_eq!(read(&mut client, "t", 0).await[..11], before);
        offload(&server, "t").await;
        assert_eq!(read(&mut client, "t", 0).await.len(), 12);
    }
}

/// An interrupted first upload leaves this state, too.
#[tokio::test(flavor = "multi_thread")]
async fn a_repair_ends_the_halt_of_a_partition_that_has_offloaded_nothing() {
    let bucket = bucket();
    let (server, mut client) = with_tiered(&bucket).await;
    write(&mut client, "t", 0..30).await;
    backup(&server, "in-segments").await;
    let (manifest, folder) = (manifest_name(&bucket, &server), stop(server).await);
    bucket.objects.tamper(&manifest, None);

    let server = bucket.start_in(bucket.env(), folder).await;
    until_figures(&server, "the halt", |it| it.halted_partitions == 1).await;
    let repaired = mend(&server, Mend::Repair).await.unwrap();
    assert_eq!((repaired.lost, repaired.held), (vec![], vec![]));
    offload(&server, "t").await;
    assert_eq!(
        read(&mut server.client().await, "t", 0).await,
        numbered(0..30)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_segment_stops_readers_until_it_is_back_or_forgotten() {
    let bucket = bucket().with("remote.fetch.max.wait.ms", "30000");
    let (server, _) = with_offloaded(&bucket).await;
    let name = bucket.names(SEGMENTS).remove(1);
    let bytes = bucket.objects.objects().remove(&name);
    bucket.objects.tamper(&name, None);
    let lost = mend(&server, Mend::Inspect).await.unwrap().lost.remove(0);
    let corrupt = ResponseError::CorruptMessage.code();
    let (server, mut client) = restart(&bucket, server).await;
    assert_eq!(
        fetch(&mut client, "t", lost.start).await.error_code,
        corrupt
    );
    until_figures(&server, "the loss", |it| it.lost_segments == 1).await;
    assert_eq!(
        read(&mut client, "t", lost.end).await,
        numbered(lost.end..40)
    );

    bucket.objects.tamper(&name, bytes);
    assert_eq!(mend(&server, Mend::Repair).await, Ok(Mended::default()));
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));

    bucket.objects.tamper(&name, None);
    let forgotten = mend(&server, Mend::ForgetLost(vec![lost.clone()])).await;
    assert_eq!(forgotten, Ok(Mended::default()));
    let rest = [numbered(0..lost.start), numbered(lost.end..40)].concat();
    assert_eq!(read(&mut client, "t", 0).await, rest);
    bucket.until_copied(&server).await;
    let recovered = bucket.lose_and_recover(server, None).await;
    assert_eq!(read(&mut recovered.client().await, "t", 0).await, rest);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_byte_in_a_segment_reaches_no_client() {
    let bucket = bucket().with("remote.fetch.max.wait.ms", "30000");
    let (server, mut client) = with_offloaded(&bucket).await;
    let name = bucket.names(SEGMENTS).remove(0);
    let mut bytes = bucket.objects.objects()[&name].to_vec();
    // No checksum of a batch covers its base offset.
    bytes[7] ^= 1;
    bucket.objects.tamper(&name, Some(bytes.into()));
    assert_eq!(
        fetch(&mut client, "t", 0).await.error_code,
        ResponseError::CorruptMessage.code()
    );
    let lost = mend(&server, Mend::Inspect).await.unwrap().lost;
    assert_eq!(lost[0].start, 0);
    mend(&server, Mend::ForgetLost(lost.clone())).await.unwrap();
    assert_eq!(read(&mut client, "t", 0).await, numbered(lost[0].end..40));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_segment_that_is_lost_before_its_records_leave_the_disk_is_copied_again() {
    let bucket = bucket();
    let (server, mut client) = with_offloaded(&bucket).await;
    let offloaded = bucket.names(SEGMENTS);
    write(&mut client, "t", 40..70).await;
    backup(&server, "in-segments").await;
    let mut later = bucket.names(SEGMENTS);
    later.retain(|name| !offloaded.contains(name));
    bucket.objects.tamper(&later[0], None);
    offload(&server, "t").await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..70));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_finds_changed_bytes_and_uploads_the_local_records_again() {
    let bucket = bucket();
    let (server, mut client) = with_offloaded(&bucket).await;
    backup(&server, "in-segments").await;
    let names = bucket.names(SEGMENTS);
    for name in [&names[0], &names[names.len() - 1]] {
        let mut bytes = bucket.objects.objects()[name].to_vec();
        bytes[100] ^= 1;
        bucket.objects.tamper(name, Some(bytes.into()));
    }
    assert_eq!(mend(&server, Mend::Repair).await, Ok(Mended::default()));
    offload(&server, "t").await;
    let lost = mend(&server, Mend::RepairWithChecksums).await.unwrap().lost;
    assert_eq!((lost.len(), lost[0].start), (1, 0));
    assert_eq!(
        read(&mut client, "t", lost[0].end).await,
        numbered(lost[0].end..40)
    );
}

/// Restarts a server with a manifest that a deposed leader has changed last.
async fn restart_after_deposed_leader(
    bucket: &Bucket,
    server: Server,
    change: impl FnOnce(&mut Manifest),
) -> Server {
    let (name, dir) = (manifest_name(bucket, &server), stop(server).await);
    let (mut manifest, _) = object::open::<Manifest>(&bucket.objects.objects()[&name]).unwrap();
    change(&mut manifest);
    bucket
        .objects
        .tamper(&name, Some(object::seal(Vec::new(), &manifest).into()));
    bucket.start_in(bucket.env(), dir).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_that_a_deposed_leader_has_deleted_is_released_with_its_outcome() {
    let bucket = bucket();
    let (server, mut client) = with_tiered(&bucket).await;
    begin(&log_of(&server, "t"), 1, 0, "aborted");
    write(&mut client, "t", 1..30).await;
    backup(&server, "in-segments").await;
    let server = restart_after_deposed_leader(&bucket, server, |manifest| {
        manifest.raise_log_start(manifest.segments()[0].end_offset, now_ms());
        let end = manifest.segments()[0].end_offset;
        manifest.release_next(Release::new(end, end, []));
    })
    .await;

    until_manifest(&bucket, &server, |it| {
        it.log_start() == 0 || problems(&server).contains("open transaction at offset 0")
    })
    .await;
    end(&log_of(&server, "t"), 1, false);
    offload(&server, "t").await;
    assert_eq!(
        read(&mut server.client().await, "t", 0).await,
        numbered(1..30)
    );
    let manifest = until_manifest(&bucket, &server, |it| it.log_start() == 0).await;
    assert_eq!(manifest.released().next().unwrap().release.decided_at, 31);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_retention_of_a_deposed_leader_takes_no_local_record() {
    let bucket = bucket();
    let (server, mut client) = with_offloaded(&bucket).await;
    write(&mut client, "t", 40..60).await;
    backup(&server, "in-segments").await;
    let server = restart_after_deposed_leader(&bucket, server, |manifest| {
        manifest.raise_log_start(50, now_ms());
    })
    .await;
    offload(&server, "t").await;
    assert_eq!(log_of(&server, "t").log_start_offset(), 30);
    assert_eq!(
        read(&mut server.client().await, "t", 30).await,
        numbered(30..60)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_its_store_reports_the_offloaded_records() {
    let (server, _) = with_offloaded(&bucket()).await;
    let none = bucket().with("dlog.remote.url", "");
    let server = none.start_in(none.env(), stop(server).await).await;
    until_figures(&server, "the halt", |it| it.halted_partitions == 1).await;
    assert!(problems(&server).contains("without their dlog.remote.url"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_store_at_the_same_url_gets_no_records_and_takes_none_from_the_disk() {
    let bucket = bucket();
    let (server, _) = with_offloaded(&bucket).await;
    let (dir, empty) = (stop(server).await, super::bucket());
    let server = empty.start_in(empty.env(), dir).await;
    server
        .client()
        .await
        .alter(TOPIC, "t", "local.retention.ms", "1")
        .await;
    until_figures(&server, "the halt", |it| {
        it.halted_partitions == 1 && it.overdue_bytes > 0
    })
    .await;
    assert!(mend(&server, Mend::Repair).await.is_err());
    assert_eq!(
        (
            log_of(&server, "t").local_start_offset(),
            empty.names(SEGMENTS).len()
        ),
        (30, 0)
    );

    let (_server, mut client) = restart(&bucket, server).await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));
}

/// Offloads some numbers, and then starts from an earlier copy of the disk, which gets other numbers at their offsets.
async fn roll_back(bucket: &Bucket, server: Server, lost: Range<u32>, new: Range<u32>) -> Server {
    let held = figures(&server).held_segments;
    let (dir, older) = (stop(server).await, tempfile::tempdir().unwrap());
    copy_folder(dir.path(), older.path());
    let server = bucket.start_in(bucket.env(), dir).await;
    write(&mut server.client().await, "t", lost).await;
    offload(&server, "t").await;
    stop(server).await;

    bucket.set_faults(SimFaults {
        refused_percent: 100,
        ..SimFaults::default()
    });
    let server = bucket.start_in(bucket.env(), older).await;
    write(&mut server.client().await, "t", new).await;
    bucket.set_faults(SimFaults::default());
    until_figures(&server, "held segments", |it| it.held_segments > held).await;
    offload(&server, "t").await;
    server
}

#[tokio::test(flavor = "multi_thread")]
async fn released_records_that_old_disks_contradict_are_held_until_each_was_offered() {
    let bucket = bucket();
    let (server, _) = with_offloaded(&bucket).await;
    let server = roll_back(&bucket, server, 200..230, 40..50).await;
    let server = roll_back(&bucket, server, 300..310, 50..60).await;
    let mut client = server.client().await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..60));

    for (name, lost) in [("second", 300..310), ("first", 200..230)] {
        restore(&server, request(Source::Lost, name)).await.unwrap();
        let start = log_of(&server, name).log_start_offset();
        assert!(
            values(read(&mut client, name, start).await).ends_with(&values(numbered(lost))),
            "{name}"
        );
        let held = mend(&server, Mend::Inspect).await.unwrap().held;
        mend(&server, Mend::ForgetHeld(held)).await.unwrap();
    }
    assert_eq!(figures(&server).held_segments, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_old_metadata_lack_stays_until_it_is_forgotten() {
    let bucket = bucket()
        .with("dlog.remote.delete.delay.ms", "1000")
        .with("dlog.remote.copy.max.age.ms", "100");
    let (server, _) = with_tiered(&bucket).await;
    let (dir, older) = (stop(server).await, tempfile::tempdir().unwrap());
    copy_folder(dir.path(), older.path());
    let server = bucket.start_in(bucket.env(), dir).await;
    let mut client = server.client().await;
    let id = client.topic("later").await;
    client
        .alter(TOPIC, "later", "remote.storage.enable", "true")
        .await;
    write(&mut client, "later", 0..30).await;
    offload(&server, "later").await;
    stop(server).await;

    let server = bucket.start_in(bucket.env(), older).await;
    let hint = format!("dlog remote forget {}", id.simple());
    until("the report", || problems(&server).contains(&hint)).await;
    let unknown = task(&server, StoreTask::UnknownTopic(id, true)).await;
    assert_eq!(
        unknown,
        Ok(StoreResult::UnknownTopic(
            "later".to_owned(),
            vec![(0, 0..30)]
        ))
    );
    until("the deletion", || bucket.names(SEGMENTS).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_objects_of_a_deleted_topic_are_deleted() {
    let bucket = bucket()
        .with("dlog.remote.delete.delay.ms", "1000")
        .with("dlog.remote.copy.max.age.ms", "100");
    let (server, _) = with_offloaded(&bucket).await;
    delete_topic(&server, "t").await;
    until("the deletion", || bucket.names(SEGMENTS).is_empty()).await;
    until("the metadata to forget it", || {
        server
            .broker
            .state()
            .image()
            .tiering()
            .unmarked()
            .next()
            .is_none()
    })
    .await;
}
