//! Order per key, backoff, delays and the window.

use std::time::{Duration, Instant};

use dlog_broker::observe::admin::{Question, Reply};
use dlog_objects::SimFaults;
use dlog_storage::AppendMode;
use dlog_storage::record::{BatchBuilder, Compression, crc32c};
use kafka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest};

use super::{DELAY, DISCARD, NOTHING, ORDER, Queue, next, records, take};
use crate::common::bucket::ask;
use crate::common::{TEST_TIMEOUT, now_ms, start_with, topic_name};
use crate::copies::TOPIC;
use crate::share_groups::{ACCEPT, GROUP, REJECT, RELEASE, transaction};

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_record_of_each_key_is_delivered_and_sent() {
    let mut queue = Queue::start(&[ORDER, DISCARD]).await;
    queue.produce("aab--ab").await;
    let mut member = queue.member("a").await;
    let sent = records(member.fetch(500, &[]).await.records.unwrap());
    let all = records(queue.client.fetch("jobs", 0, 0).await);
    assert_eq!(sent, [0, 2, 3, 4].map(|at| all[at].clone()));

    assert_eq!(member.says(&[(0, 0, RELEASE), (2, 2, REJECT)]).await, 0);
    assert_eq!(take(&mut member, 0).await, [0, 6]);
    assert_eq!(member.says(&[(0, 0, ACCEPT), (3, 4, ACCEPT)]).await, 0);
    assert_eq!(take(&mut member, 0).await, [1]);

    let queue = queue.restart().await;
    assert_eq!(take(&mut queue.member("b").await, 0).await, [1, 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_gets_only_its_share_of_the_keys() {
    let mut queue = Queue::start(&[ORDER]).await;
    let (mut a, mut b) = (queue.member("a").await, queue.member("b").await);
    assert_eq!(
        (take(&mut a, 0).await, take(&mut b, 0).await),
        (vec![], vec![])
    );
    queue.produce("abcdefabcdef").await;
    assert_eq!(
        (next(&mut a).await, next(&mut b).await),
        (vec![0, 1, 2], vec![3, 4, 5])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_record_stops_no_later_ones_and_a_hot_key_fills_the_window() {
    let mut queue = Queue::start(&[("share.partition.max.record.locks", "100")]).await;
    let mut member = queue.member("a").await;
    queue.produce("h").await;
    assert_eq!(next(&mut member).await, [0]);
    for first in (1..300).step_by(50) {
        queue.produce(&"x".repeat(50)).await;
        assert_eq!(take(&mut member, 0).await.len(), 50);
        assert_eq!(member.says(&[(first, first + 49, ACCEPT)]).await, 0);
    }

    // The member keeps its lock through a change of the settings.
    queue
        .configure(&[ORDER, ("dlog.share.window.records", "3")])
        .await
        .unwrap();
    queue.produce("hhz").await;
    assert_eq!(take(&mut member, 0).await, NOTHING);
    queue
        .until_metric("dlog_queue_full_windows{group=\"workers\"} 1")
        .await;
    assert_eq!(member.says(&[(0, 0, ACCEPT)]).await, 0);
    assert_eq!(take(&mut member, 0).await, [301, 303]);

    queue.client.delete_before("jobs", 303).await;
    assert_eq!(take(&mut member, 0).await, NOTHING);
    queue
        .until_metric("dlog_queue_deleted_records_total 1")
        .await;
    assert_eq!(
        member.says(&[(301, 301, ACCEPT), (303, 303, ACCEPT)]).await,
        0
    );
    queue.until_metric("dlog_queue_cache_bytes 0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backoff_doubles_and_survives_a_restart() {
    let mut queue = Queue::start(&[("dlog.share.retry.backoff.ms", "150")]).await;
    queue.produce("a").await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0]);
    for pause_ms in [150, 300] {
        let released = Instant::now();
        assert_eq!(member.says(&[(0, 0, RELEASE)]).await, 0);
        assert_eq!(next(&mut member).await, [0]);
        assert!(released.elapsed() >= Duration::from_millis(pause_ms - 1));
    }
    queue
        .configure(&[("dlog.share.retry.backoff.ms", "600000")])
        .await
        .unwrap();
    // An orderly close has no backoff.
    member.acknowledge(-1, &[]).await;
    let mut member = queue.member("b").await;
    assert_eq!(next(&mut member).await, [0]);
    drop(member);
    let mut member = queue.member("c").await;
    assert_eq!(take(&mut member, 200).await, NOTHING);
    queue
        .until_metric("dlog_queue_not_due_records{group=\"workers\"} 1")
        .await;

    let mut queue = queue.restart().await;
    let mut member = queue.member("d").await;
    assert_eq!(take(&mut member, 200).await, NOTHING);
    queue
        .configure(&[("dlog.share.retry.backoff.ms", "0")])
        .await
        .unwrap();
    assert_eq!(next(&mut member).await, [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delay_blocks_its_key_and_a_wrong_one_stops_nothing() {
    let mut queue = Queue::start(&[ORDER, DELAY]).await;
    let (due_ms, hour_ms) = (now_ms() + 400, now_ms() + 3_600_000);
    let due = |text: &dyn ToString| Some(text.to_string());
    let records = [
        ('a', due(&hour_ms)),
        ('a', None),
        ('b', due(&"soon")),
        ('c', due(&i64::MAX)),
    ];
    queue.produce_due(&records).await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [2, 3]);
    queue.produce_due(&[('d', due(&due_ms))]).await;
    assert_eq!(next(&mut member).await, [4]);
    assert!(now_ms() >= due_ms);
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_and_aborted_records_are_not_delivered() {
    let mut queue = Queue::start(&[ORDER, ("share.isolation.level", "read_committed")]).await;
    transaction(&queue.server, 7, 0, "aborted", false);
    transaction(&queue.server, 7, 1, "committed", true);
    queue.produce("a").await;
    assert_eq!(next(&mut queue.member("a").await).await, [2, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_batch_is_delivered_alone() {
    let mut queue = Queue::start(&[ORDER]).await;
    queue.produce("a").await;
    let mut builder = BatchBuilder::new().compression(Compression::Gzip, None);
    (0..2).for_each(|_| builder.push(now_ms(), None, Some(b"x"), &[]).unwrap());
    let mut damaged = builder.build().unwrap().to_vec();
    damaged[61..].fill(0xff);
    let crc = crc32c(&damaged[21..]);
    damaged[17..21].copy_from_slice(&crc.to_be_bytes());
    // Produce rejects such a batch, but earlier releases have stored it.
    let partitions = &queue.server.broker.state().partitions;
    let partition = partitions.partition("jobs", 0).unwrap();
    let mode = AppendMode::Leader {
        leader_epoch: partition.leader_epoch(),
        log_append_time: None,
    };
    let log = partition.log().unwrap();
    log.append_batches(damaged.into(), mode).unwrap();
    queue.produce("b").await;
    let mut member = queue.member("a").await;
    for (first, last) in [(0, 0), (1, 2), (3, 3)] {
        assert_eq!(next(&mut member).await, Vec::from_iter(first..=last));
        assert_eq!(take(&mut member, 0).await, NOTHING);
        assert_eq!(member.says(&[(first, last, REJECT)]).await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_have_left_the_cache_are_decoded_again() {
    let server = start_with(|config| config.set("dlog.share.cache.bytes", "1048576")).await;
    let mut queue = Queue::on(server, &[ORDER]).await;
    let keys = String::from_iter(('\u{100}'..).take(400));
    for _ in 0..12 {
        queue.produce(&keys).await;
    }
    let (mut member, mut finished) = (queue.member("a").await, std::collections::BTreeSet::new());
    while finished.len() < 4_800 {
        let got = next(&mut member).await;
        assert!(
            got.iter()
                .all(|at| *at < 400 || finished.contains(&(at - 400)))
        );
        assert_eq!(
            member
                .says(&Vec::from_iter(got.iter().map(|at| (*at, *at, ACCEPT))))
                .await,
            0
        );
        finished.extend(got);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offloaded_records_keep_their_place() {
    let mut queue = Queue::on(crate::tiering::bucket().start().await, &[ORDER]).await;
    queue
        .client
        .alter(TOPIC, "jobs", "remote.storage.enable", "true")
        .await;
    queue.produce("a").await;
    crate::tiering::offload(&queue.server, "jobs").await;
    queue.produce("ab").await;
    let (mut member, mut got) = (queue.member("a").await, Vec::new());
    while !got.contains(&2) {
        got.extend(next(&mut member).await);
    }
    assert_eq!(got, [0, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_store_is_named_as_the_cause_until_it_answers_again() {
    let bucket = crate::tiering::bucket();
    let mut queue = Queue::on(bucket.start().await, &[ORDER]).await;
    let join = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(GROUP.into()))
        .with_member_id("a".into())
        .with_subscribed_topic_names(Some(vec![topic_name("jobs")]));
    let earliest = ("share.auto.offset.reset", "earliest");
    queue.configure(&[earliest]).await.unwrap();
    let client = &mut queue.client;
    assert_eq!(client.call(1, &join).await.error_code, 0);
    client
        .alter(TOPIC, "jobs", "remote.storage.enable", "true")
        .await;
    queue.produce("a").await;
    crate::tiering::offload(&queue.server, "jobs").await;
    bucket.set_faults(SimFaults {
        refused_percent: 100,
        ..SimFaults::default()
    });
    let question = Question::Why {
        group: GROUP.into(),
    };
    let began = Instant::now();
    let unreadable = async || {
        assert!(began.elapsed() < TEST_TIMEOUT);
        let mut member = queue.member("a").await;
        member.send(100, 500, &[]).await;
        member.client.receive_frame().await.unwrap();
        match ask(&queue.server, &question).await {
            Reply::Why(found) => found.causes.into_iter().find(|it| it.kind == "unreadable"),
            other => panic!("{other:?}"),
        }
    };
    let cause = loop {
        if let Some(cause) = unreadable().await {
            break cause;
        }
    };
    assert_eq!(
        cause.detail,
        "The last read of offset 0 of jobs-0 has failed."
    );

    bucket.set_faults(SimFaults::default());
    while unreadable().await.is_some() {}
}
