//! Slow, closing and crashing workers.

use std::time::Duration;

use kafka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest};

use super::{NOTHING, ORDER, Queue, TARGET, about, next, take};
use crate::common::{self, start_with, topic_name};
use crate::share_groups::{ACCEPT, GROUP, Member, RELEASE};

fn heartbeat(epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(GROUP.into()))
        .with_member_id("a".into())
        .with_member_epoch(epoch)
        .with_subscribed_topic_names(Some(vec![topic_name("jobs")]))
}

async fn accept(member: &mut Member, offsets: &[i64]) {
    let kinds = Vec::from_iter(offsets.iter().map(|it| (*it, *it, ACCEPT)));
    assert_eq!(member.says(&kinds).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_worker_gets_one_record_and_more_only_after_it_has_finished_some() {
    for settings in [&[ORDER][..], &[]] {
        let mut queue = Queue::with_only(common::start().await, settings).await;
        let keys = String::from_iter(('\u{100}'..).take(300));
        queue.produce(&keys).await;
        let mut member = queue.member("a").await;
        assert_eq!(next(&mut member).await, [0]);
        // This fetch ends long before its timeout, so that the member can acknowledge.
        assert_eq!(take(&mut member, 600_000).await, NOTHING);
        accept(&mut member, &[0]).await;
        let (mut finished, mut largest) = (1, 1);
        while finished < 300 {
            let got = next(&mut member).await;
            assert!(got.len() <= finished + 1);
            accept(&mut member, &got).await;
            (finished, largest) = (finished + got.len(), largest.max(got.len()));
        }
        assert!(largest > 2, "the fetches did not grow");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_whose_lock_has_expired_starts_again_with_one_record() {
    let server = start_with(|it| it.set("group.share.min.record.lock.duration.ms", "1000")).await;
    let mut queue = Queue::with_only(server, &[("share.record.lock.duration.ms", "2000")]).await;
    queue.produce(&"x".repeat(500)).await;
    let mut member = queue.member("a").await;
    let held = loop {
        let got = next(&mut member).await;
        if got.len() > 1 {
            break got;
        }
        accept(&mut member, &got).await;
    };
    let counter = |name, count| format!("dlog_queue_{name}_total{{group=\"workers\"}} {count}");
    queue
        .until_metric(&counter("expired_locks", held.len()))
        .await;
    queue
        .until_metric(&format!(
            "dlog_queue_ready_records{{group=\"workers\"}} {}",
            500 - held[0]
        ))
        .await;
    assert_eq!(next(&mut member).await, held[..1]);
    queue.until_metric(&counter("redeliveries", 1)).await;
}

/// librdkafka sends both at once, on different connections.
#[tokio::test(flavor = "multi_thread")]
async fn acknowledgements_count_after_the_leaving_heartbeat() {
    let mut queue = Queue::start(&[("share.auto.offset.reset", "earliest")]).await;
    assert_eq!(queue.client.call(1, &heartbeat(0)).await.error_code, 0);
    queue.produce("ab").await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0, 1]);
    assert_eq!(queue.client.call(1, &heartbeat(-1)).await.error_code, 0);
    let closed = member.acknowledge(-1, &[(0, 0, ACCEPT)]).await;
    assert_eq!(closed.responses[0].partitions[0].error_code, 0);
    assert_eq!(next(&mut queue.member("b").await).await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_is_not_idle_while_it_holds_records() {
    let server = start_with(|it| it.set("connections.max.idle.ms", "2000")).await;
    let mut queue = Queue::on(server, &[]).await;
    queue.produce("a").await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0]);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(queue.server.client().await.is_closed_by_server().await);
    accept(&mut member, &[0]).await;
    assert!(member.client.is_closed_by_server().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_makes_a_dead_letter_only_of_a_record_that_was_held_alone() {
    let mut queue = Queue::start(&[TARGET, ("share.delivery.count.limit", "2")]).await;
    queue.create_target(TARGET.1).await;
    queue.produce("abc").await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0, 1, 2]);
    assert_eq!(member.says(&[(0, 2, RELEASE)]).await, 0);
    assert_eq!(next(&mut member).await, [0, 1, 2]);
    drop(member);
    queue
        .until_metric("dlog_queue_ready_records{group=\"workers\"} 3")
        .await;
    queue.produce("d").await;

    let mut member = queue.member("b").await;
    assert_eq!(next(&mut member).await, [0]);
    assert_eq!(take(&mut member, 0).await, NOTHING);
    accept(&mut member, &[0]).await;
    assert_eq!(next(&mut member).await, [1]);
    drop(member);
    assert_eq!(about(&queue.letters(1).await[0], "offset"), "1");
    let mut member = queue.member("c").await;
    for offset in [2, 3] {
        assert_eq!(next(&mut member).await, [offset]);
        accept(&mut member, &[offset]).await;
    }
    assert_eq!(queue.letters(1).await.len(), 1);
}
