//! Groups without a configured dead-letter topic: the automatic topic, discarding, and the default backoff.

use std::time::{Duration, Instant};

use dlog_metadata::MetadataRecord;
use dlog_metadata::record::KEPT_JOBS_VERSION;
use dlog_security::AccessMode;
use dlog_security::acl::{Operation, ResourceType};
use dlog_storage::record::{BatchBuilder, Compression};
use kafka_protocol::ResponseError;

use super::{DELAY, DISCARD, NOTHING, Queue, about, next, records, take};
use crate::common::metadata::allow_anonymous;
use crate::common::{self, batch, fetch_request, now_ms, start_with};
use crate::copies::TOPIC;
use crate::share_groups::{GROUP, REJECT, RELEASE, initialize};

const AUTOMATIC: &str = "dlq.jobs.auto";

async fn reject_first(queue: &Queue, member: &'static str) {
    let mut member = queue.member(member).await;
    assert_eq!(next(&mut member).await, [0]);
    assert_eq!(member.says(&[(0, 0, REJECT)]).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_job_waits_a_second_and_then_is_kept_as_a_copy() {
    let server = start_with(|config| {
        config.set("errors.deadletterqueue.topic.name.prefix", "dead-");
        config.set("log.retention.bytes", "1000000");
    });
    let mut queue = Queue::with_defaults(server.await).await;
    let limit = ("share.delivery.count.limit", "2");
    queue.configure(&[limit, DELAY]).await.unwrap();
    queue.produce_due(&[('a', Some("soon".into()))]).await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0], "despite the invalid delay");
    let released = Instant::now();
    assert_eq!(member.says(&[(0, 0, RELEASE)]).await, 0);
    assert_eq!(next(&mut member).await, [0]);
    assert!(released.elapsed() >= Duration::from_millis(999));
    assert_eq!(member.says(&[(0, 0, RELEASE)]).await, 0);

    let letter = &queue.letters_in(AUTOMATIC, 1).await[0];
    let job = &records(queue.client.fetch("jobs", 0, 0).await)[0];
    assert_eq!(
        (&letter.key, &letter.value, &letter.headers[..1]),
        (&job.key, &job.value, &job.headers[..])
    );
    assert_eq!(about(letter, "topic.id"), queue.topic.to_string());
    let image = queue.server.broker.state().image();
    let configs = &image.topic(AUTOMATIC).unwrap().configs;
    assert_eq!(
        [&configs["retention.ms"], &configs["retention.bytes"]],
        ["-1"; 2]
    );
    queue
        .until_metric("dlog_queue_dead_lettered_records_total{group=\"workers\"} 1")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backoff_settings_of_kafka_replace_those_of_dlog() {
    let mut queue = Queue::with_defaults(common::start().await).await;
    // The default backoff exceeds this maximum.
    let no_pause = ("dlog.share.retry.backoff.max.ms", "0");
    let fixed = ("share.release.backoff.mode", "fixed");
    let pause = ("share.release.backoff.ms", "600000");
    queue.configure(&[no_pause, fixed, pause]).await.unwrap();
    queue.produce("a").await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0]);
    assert_eq!(member.says(&[(0, 0, RELEASE)]).await, 0);
    assert_eq!(take(&mut member, 0).await, NOTHING);
    queue.configure(&[(fixed.0, "OFF")]).await.unwrap();
    assert_eq!(take(&mut member, 0).await, [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_discards_counts_its_failed_jobs() {
    let mut queue = Queue::start(&[DISCARD]).await;
    queue.produce("a").await;
    reject_first(&queue, "a").await;
    queue
        .until_metric("dlog_queue_discarded_records_total{group=\"workers\"} 1")
        .await;
    assert!(
        queue
            .server
            .broker
            .state()
            .image()
            .topic(AUTOMATIC)
            .is_none()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topic_needs_no_acl_and_only_readers_of_its_source_can_read_it() {
    let mut queue = Queue::start(&[]).await;
    queue.produce("a").await;
    let read = |topic| allow_anonymous(ResourceType::Topic, topic, Operation::Read);
    let group = allow_anonymous(ResourceType::Group, GROUP, Operation::Read);
    let acls = [group, read("jobs")].map(|acl| MetadataRecord::AclAdded { acl });
    let enforced = MetadataRecord::AccessModeChanged {
        mode: AccessMode::On,
    };
    let records = acls.into_iter().chain([enforced]).collect();
    queue.server.change_metadata(records).await;
    reject_first(&queue, "a").await;
    queue.until_metric("dlog_queue_letters_total 1").await;

    let acl = read(AUTOMATIC);
    let added = vec![MetadataRecord::AclAdded { acl }];
    queue.server.change_metadata(added).await;
    assert!(queue.letters_in(AUTOMATIC, 1).await[0].value.is_some());
    let removed = vec![MetadataRecord::AclRemoved { acl: read("jobs") }];
    queue.server.change_metadata(removed).await;
    let request = fetch_request(AUTOMATIC, uuid::Uuid::nil(), 0, 0);
    assert_eq!(
        queue.client.call(12, &request).await.responses[0].partitions[0].error_code,
        ResponseError::TopicAuthorizationFailed.code()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_copy_is_written_while_an_older_node_would_ignore_the_acls_of_the_source() {
    let mut queue = Queue::start(&[]).await;
    queue.produce("a").await;
    let older = MetadataRecord::BrokerRegistered {
        node_id: 9,
        endpoints: Vec::new(),
        rack: None,
        directory_id: None,
        epoch: 9,
        reads: KEPT_JOBS_VERSION - 1,
        run: None,
    };
    let watched = MetadataRecord::AccessModeChanged {
        mode: AccessMode::Watch,
    };
    queue.client.topic(AUTOMATIC).await;
    queue.server.change_metadata(vec![older, watched]).await;
    reject_first(&queue, "a").await;
    assert_eq!(queue.letters_in(AUTOMATIC, 1).await[0].value, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_a_client_has_created_keeps_the_jobs_unless_it_opts_out() {
    let mut queue = Queue::start(&[]).await;
    queue.client.topic(AUTOMATIC).await;
    let image = queue.server.broker.state().image();
    assert_eq!(
        image.topic(AUTOMATIC).unwrap().configs["retention.ms"],
        "-1"
    );
    let enable = "errors.deadletterqueue.group.enable";
    queue.client.alter(TOPIC, AUTOMATIC, enable, "false").await;
    queue.produce("a").await;
    reject_first(&queue, "a").await;
    queue
        .until_metric("dlog_queue_failing_letters{group=\"workers\"} 1")
        .await;

    // No member returns after the restart.
    let mut queue = queue.restart().await;
    queue.client.alter(TOPIC, AUTOMATIC, enable, "true").await;
    assert!(queue.letters_in(AUTOMATIC, 1).await[0].value.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_source_has_its_topic_whatever_its_name_and_the_size_of_its_jobs() {
    let mut queue = Queue::start(&[]).await;
    let (mut large, value) = (BatchBuilder::new(), vec![0; 3 << 20]);
    large = large.compression(Compression::Zstd, None);
    large.push(now_ms(), None, Some(&value), &[]).unwrap();
    queue
        .client
        .produce("jobs", 0, large.build().unwrap())
        .await;
    reject_first(&queue, "a").await;
    assert_eq!(
        queue.letters_in(AUTOMATIC, 1).await[0].value,
        Some(value.into())
    );

    let long = "x".repeat(249);
    queue.topic = queue.client.topic(&long).await;
    assert_eq!(initialize(&mut queue.client, queue.topic, 0, 0).await, 0);
    queue.client.produce(&long, 0, batch(&["b"])).await;
    reject_first(&queue, "b").await;
    let by_id = format!("dlq.{}.auto-id", queue.topic);
    assert_eq!(queue.letters_in(&by_id, 1).await[0].value, Some("b".into()));
}
