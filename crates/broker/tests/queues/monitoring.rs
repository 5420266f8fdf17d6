//! Metrics and warnings of a queue without members.

use dlog_broker::observe::admin::{Question, Reply};
use kafka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest};

use super::{DELAY, Queue, TARGET, next};
use crate::common::bucket::ask;
use crate::common::{now_ms, topic_name};
use crate::copies::TOPIC;
use crate::share_groups::{GROUP, initialize};

#[tokio::test(flavor = "multi_thread")]
async fn the_backlog_and_its_deletion_are_counted_without_members() {
    let mut queue = Queue::start(&[DELAY]).await;
    let later = Some((now_ms() + 3_600_000).to_string());
    queue.produce("ab").await;
    queue.produce_due(&[('c', later), ('d', None)]).await;
    let metric = |name, value| format!("dlog_queue_{name}{{group=\"workers\"}} {value}");
    queue.until_metric(&metric("not_due_records", 1)).await;
    queue.until_metric(&metric("ready_records", 3)).await;

    queue.client.delete_before("jobs", 2).await;
    queue.until_metric(&metric("lost_records_total", 2)).await;
    queue.until_metric(&metric("ready_records", 1)).await;

    // A member must not get the state that was loaded for the metrics before a reset.
    queue.produce("e").await;
    assert_eq!(initialize(&mut queue.client, queue.topic, 1, 4).await, 0);
    assert_eq!(next(&mut queue.member("a").await).await, [4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_dead_letter_topic_and_a_short_retention_cause_warnings() {
    let mut queue = Queue::start(&[DELAY, TARGET]).await;
    let join = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(GROUP.into()))
        .with_member_id("a".into())
        .with_subscribed_topic_names(Some(vec![topic_name("jobs")]));
    assert_eq!(queue.client.call(1, &join).await.error_code, 0);
    let warnings = async |queue: &Queue| {
        let group = GROUP.into();
        let Reply::Why(found) = ask(&queue.server, &Question::Why { group }).await else {
            panic!("no explanation");
        };
        Vec::from_iter(
            found
                .facts
                .into_iter()
                .filter(|it| it.starts_with("Warning")),
        )
    };
    let found = warnings(&queue).await;
    assert!(
        matches!(&found[..], [it] if it.contains("dlq.jobs does not exist")),
        "{found:?}"
    );
    queue.create_target(TARGET.1).await;
    assert_eq!(warnings(&queue).await, [""; 0]);
    queue
        .client
        .alter(TOPIC, "jobs", "retention.ms", "3600000")
        .await;
    assert_eq!(warnings(&queue).await, [""; 0], "retention waits");
    let eight_days = ("dlog.share.delay.max.ms", "691200000");
    queue.configure(&[eight_days]).await.unwrap();
    let found = warnings(&queue).await;
    assert!(
        matches!(&found[..], [it] if it.contains("retention.ms (3600000)")),
        "{found:?}"
    );
}
