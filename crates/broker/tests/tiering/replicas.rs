//! Followers of tiered partitions.

use dlog_objects::Operation;
use dlog_remote::PartitionCopy;

use super::*;
use crate::common::batch;
use crate::common::nodes::Nodes;

const SETTINGS: &[(&str, &str)] = &[
    ("dlog.remote.url", "s3://bucket"),
    ("dlog.remote.tail.ms", "100"),
    ("dlog.remote.copy.buffer.bytes", "4096"),
    ("dlog.backup.interval.ms", "0"),
    ("log.retention.check.interval.ms", "20"),
    ("min.insync.replicas", "1"),
];

const TIERED_AND_UNCLEAN: &[(&str, &str)] = &[
    ("remote.storage.enable", "true"),
    ("unclean.leader.election.enable", "true"),
];

pub(super) async fn start(bucket: &Bucket, count: usize) -> Nodes {
    let mut nodes = Nodes::start_with(bucket.env(), SETTINGS).await;
    for _ in 1..count {
        nodes.grow_in(bucket.env()).await;
    }
    nodes
}

/// Three nodes. The first leads `t`, and the second follows.
pub(super) async fn with_follower(bucket: &Bucket) -> Nodes {
    let nodes = start(bucket, 3).await;
    nodes.create_on("t", &[0, 1], TIERED_AND_UNCLEAN).await;
    nodes
}

fn local_start(nodes: &Nodes, at: usize) -> i64 {
    nodes
        .log(at, "t")
        .map_or(-1, |log| log.local_start_offset())
}

async fn until_in_sync(nodes: &Nodes, count: usize) {
    let in_sync = |image: &dlog_metadata::MetadataImage| {
        image.topic("t").unwrap().partitions[0].isr.len() == count
    };
    nodes.until_metadata("the in-sync replicas", in_sync).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_offloads_after_its_leader_and_sends_readers_of_these_records_there() {
    let bucket = bucket();
    let mut nodes = with_follower(&bucket).await;
    let mut client = nodes.client(0).await;
    write(&mut client, "t", 0..30).await;
    offload(nodes.node(0), "t").await;
    write(&mut client, "t", 30..40).await;
    until("the follower's local start", || {
        local_start(&nodes, 1) == 30
    })
    .await;
    let mut at_follower = nodes.client(1).await;
    let refused = fetch(&mut at_follower, "t", 0).await;
    assert_eq!(
        refused.error_code,
        ResponseError::NotLeaderOrFollower.code()
    );

    nodes.kill(0);
    until("the new leader", || nodes.leads(1, "t")).await;
    assert_eq!(read(&mut at_follower, "t", 0).await, numbered(0..40));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_behind_the_local_start_copies_only_the_local_part_and_knows_the_producers() {
    let bucket = bucket();
    let mut nodes = with_follower(&bucket).await;
    let mut client = nodes.client(0).await;
    write(&mut client, "t", 0..5).await;
    let dir = nodes.kill(1);
    until_in_sync(&nodes, 1).await;
    let idempotent = builder(&["5"]).producer(7, 0, 0).build().unwrap();
    assert_eq!(client.produce("t", 0, idempotent.clone()).await.offset, 5);
    write(&mut client, "t", 6..30).await;
    offload(nodes.node(0), "t").await;
    write(&mut client, "t", 30..40).await;

    nodes.revive_in(bucket.env(), 1, dir).await;
    until_in_sync(&nodes, 2).await;
    let (log, state) = (
        nodes.log(1, "t").unwrap(),
        nodes.node(1).broker.state().clone(),
    );
    assert_eq!(
        (
            log.log_start_offset(),
            log.local_start_offset(),
            log.epoch_at(0)
        ),
        (0, 30, Some(0))
    );
    assert!(
        state
            .remote
            .status(&state)
            .counts
            .of(Operation::Read)
            .requests
            < 10
    );

    nodes.kill(0);
    until("the new leader", || nodes.leads(1, "t")).await;
    let mut client = nodes.client(1).await;
    assert_eq!(client.produce("t", 0, idempotent).await.offset, 5);
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_replica_that_wins_an_unclean_election_keeps_the_released_records() {
    let bucket = bucket();
    let mut nodes = with_follower(&bucket).await;
    let empty = nodes.kill(1);
    until_in_sync(&nodes, 1).await;
    write(&mut nodes.client(0).await, "t", 0..30).await;
    offload(nodes.node(0), "t").await;
    let old = nodes.kill(0);

    nodes.revive_in(bucket.env(), 1, empty).await;
    until("the new leader", || nodes.leads(1, "t")).await;
    let mut client = nodes.client(1).await;
    write(&mut client, "t", 30..40).await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));

    nodes.revive_in(bucket.env(), 0, old).await;
    until_in_sync(&nodes, 2).await;
    assert_eq!(
        (local_start(&nodes, 0), figures(nodes.node(1)).held_segments),
        (30, 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_of_a_topic_that_was_compacted_begins_before_removed_tombstones() {
    let bucket = bucket();
    let mut nodes = with_follower(&bucket).await;
    let empty = nodes.kill(1);
    until_in_sync(&nodes, 1).await;
    let mut client = nodes.client(0).await;
    write(&mut client, "t", 0..1).await;
    offload(nodes.node(0), "t").await;
    write(&mut client, "t", 1..5).await;
    // The restore of a topic that was compacted leaves such a log.
    nodes.log(0, "t").unwrap().copy_compacted(3, 3).unwrap();

    nodes.revive_in(bucket.env(), 1, empty).await;
    until_in_sync(&nodes, 2).await;
    let own = nodes.log(1, "t").unwrap();
    assert_eq!((own.log_start_offset(), own.local_start_offset()), (0, 1));
}

/// No append follows such a reset, so no flush reports the new end.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_begins_again_at_the_end_of_an_idle_leader_comes_into_sync() {
    const RATE: &str = "follower.replication.throttled.rate";
    // More than one answer to a fetch has room for.
    const RECORDS: i64 = 6;
    for limit in ["local.retention.ms", "retention.ms"] {
        let bucket = bucket();
        let mut nodes = with_follower(&bucket).await;
        let mut client = nodes.client(0).await;
        client.alter(BROKER, "", RATE, "1").await;
        let empty = nodes.kill(1);
        until_in_sync(&nodes, 1).await;
        for _ in 0..RECORDS {
            let large = batch(&[&"x".repeat(900_000)]);
            assert_eq!(client.produce("t", 0, large).await.error, 0);
        }
        nodes.revive_in(bucket.env(), 1, empty).await;
        let copied = || nodes.log(1, "t").map_or(0, |log| log.durable_end());
        until("the first answer", || copied() > 0).await;

        client.alter(TOPIC, "t", limit, "1").await;
        until("an empty disk", || local_start(&nodes, 0) == RECORDS).await;
        assert!(copied() < RECORDS);
        client.alter(BROKER, "", RATE, "1000000000").await;
        until_in_sync(&nodes, 2).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_follower_offloads_after_its_disk_has_refused_that() {
    let bucket = bucket();
    let nodes = with_follower(&bucket).await;
    let obstacle = nodes.node(1).dir.path().join("data/t-0/offloaded");
    std::fs::create_dir(&obstacle).unwrap();
    write(&mut nodes.client(0).await, "t", 0..30).await;
    offload(nodes.node(0), "t").await;
    // The follower writes this file, and cannot rename it.
    let attempt = obstacle.with_extension("tmp");
    until("the attempt", || attempt.exists()).await;
    assert_eq!(local_start(&nodes, 1), 0);

    std::fs::remove_dir(obstacle).unwrap();
    until("the next attempt", || local_start(&nodes, 1) == 30).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_winner_of_an_unclean_election_takes_all_records_from_the_store() {
    // The winner has the records before `own_end`. The last ones are only in tails.
    for (own_end, offloaded_end) in [(0, 30), (0, 0), (2, 0)] {
        let bucket = bucket();
        let mut nodes = with_follower(&bucket).await;
        let mut client = nodes.client(0).await;
        write(&mut client, "t", 0..own_end).await;
        let stale = nodes.kill(1);
        until_in_sync(&nodes, 1).await;
        write(&mut client, "t", own_end..offloaded_end).await;
        if offloaded_end > 0 {
            offload(nodes.node(0), "t").await;
        }
        let (first, end) = (own_end.max(offloaded_end), offloaded_end + 5);
        write(&mut client, "t", first..end).await;
        bucket.until_copied(nodes.node(0)).await;
        let old = nodes.kill(0);

        nodes.revive_in(bucket.env(), 1, stale).await;
        until("the new leader", || nodes.leads(1, "t")).await;
        let mut client = nodes.client(1).await;
        write(&mut client, "t", end..40).await;
        assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));
        nodes.revive_in(bucket.env(), 0, old).await;
        until_in_sync(&nodes, 2).await;
        assert!(bucket.names("/lost-").is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_winner_of_an_unclean_election_keeps_its_log_if_the_replacement_is_damaged() {
    // The log would begin again as an empty one, or after the released records.
    for released in [0_u32, 10] {
        let (bucket, released_end) = (bucket(), i64::from(released));
        let mut nodes = with_follower(&bucket).await;
        let mut client = nodes.client(0).await;
        if released > 0 {
            write(&mut client, "t", 0..released).await;
            offload(nodes.node(0), "t").await;
        }
        // The open transaction keeps the next segments from being released.
        begin(&nodes.log(0, "t").unwrap(), 1, 0, "open");
        write(&mut client, "t", released + 1..40).await;
        crate::restores::backup(nodes.node(0), "in-segments").await;
        let durable_end = || nodes.log(1, "t").unwrap().durable_end();
        until("the follower's records", || durable_end() == 40).await;
        let stale = nodes.kill(1);
        until_in_sync(&nodes, 1).await;
        write(&mut client, "t", 40..45).await;
        bucket.until_copied(nodes.node(0)).await;
        let mut manifest = until_manifest(&bucket, nodes.node(0), |it| it.remote_end() >= 40).await;
        let name = manifest_name(&bucket, nodes.node(0));
        let names = bucket.archive(nodes.node(0)).names;
        let id = nodes.node(0).broker.state().image().topic("t").unwrap().id;
        let _folder = nodes.kill(0);

        // As after a compaction: the copy lacks tombstones that the winner never got, so it cannot continue that log.
        manifest.origin.deleted_before = 41;
        let sealed = object::seal(Vec::new(), &manifest);
        bucket.objects.tamper(&name, Some(sealed.into()));
        let pieces = PartitionCopy::of_manifest(&names, (id, 0).into(), &manifest).pieces;
        let damaged = pieces.iter().find(|it| it.offsets.contains(&30)).unwrap();
        assert!(
            damaged.offsets.start > released_end,
            "an intact piece comes first"
        );
        let zeros = vec![0_u8; usize::try_from(damaged.object_bytes).unwrap()];
        bucket.objects.tamper(&damaged.object, Some(zeros.into()));

        nodes.revive_in(bucket.env(), 1, stale).await;
        until("the new leader", || nodes.leads(1, "t")).await;
        let log = nodes.log(1, "t").unwrap();
        assert_eq!(log.log_end_offset(), 40);
        until("the high watermark", || log.high_watermark() == 40).await;
        let offsets = log.read(released_end).unwrap().map(|it| it.unwrap().offset);
        assert_eq!(
            offsets.collect::<Vec<_>>(),
            Vec::from_iter(released_end..40)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_takes_all_records_from_the_store_after_the_loss_of_its_disk() {
    let bucket = bucket();
    let mut nodes = start(&bucket, 3).await;
    nodes.create_on("t", &[1], TIERED_AND_UNCLEAN).await;
    let mut client = nodes.client(1).await;
    write(&mut client, "t", 0..10).await;
    offload(nodes.node(1), "t").await;
    // The open transaction keeps the next segments from being released.
    begin(&nodes.log(1, "t").unwrap(), 1, 0, "open");
    write(&mut client, "t", 11..60).await;
    bucket.until_copied(nodes.node(1)).await;
    nodes.kill(1);

    nodes
        .revive_in(bucket.env(), 1, tempfile::tempdir().unwrap())
        .await;
    until("the leader", || nodes.leads(1, "t")).await;
    let log = nodes.log(1, "t").unwrap();
    // The last offset has the abort marker.
    assert_eq!((log.local_start_offset(), log.log_end_offset()), (10, 61));
    assert_eq!(
        read(&mut nodes.client(1).await, "t", 0).await,
        [numbered(0..10), numbered(11..60)].concat()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_that_only_the_leader_has_deleted_is_not_released() {
    let bucket = bucket();
    let mut nodes = with_follower(&bucket).await;
    let (mut client, log) = (nodes.client(0).await, nodes.log(0, "t").unwrap());
    write(&mut client, "t", 0..10).await;
    offload(nodes.node(0), "t").await;
    begin(&log, 1, 0, "open");
    write(&mut client, "t", 11..60).await;
    crate::restores::backup(nodes.node(0), "copied").await;

    // The follower stays in sync for a moment, and may lead next.
    let _folder = nodes.kill(1);
    log.delete_records_before(60).unwrap();
    let manifest = until_manifest(&bucket, nodes.node(0), |it| it.released_end() > 10).await;
    assert!(manifest.log_start() > 10, "{manifest:?}");
}
