//! The settings of queues, and the rights for dead letters.

use dlog_metadata::{ConfigResource, MetadataRecord};
use dlog_security::AccessMode;
use dlog_security::acl::{Operation, ResourceType};
use kafka_protocol::ResponseError;

use super::{COPY, Queue, TARGET, about, next};
use crate::common::metadata::allow_anonymous;
use crate::share_groups::{GROUP, REJECT};

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_setting_is_refused_with_its_range() {
    let mut queue = Queue::start(&[]).await;
    for (setting, expected) in [
        (("dlog.share.order", "partition"), "none, key"),
        (("dlog.share.window.records", "0"), "from 1 to 100000"),
        (("dlog.share.window.records", "100001"), "from 1 to 100000"),
        (
            ("dlog.share.retry.backoff.ms", "5s"),
            "from 0 to 31622400000",
        ),
        (("dlog.share.retry.backoff.ms", "900001"), "0 to 900000"),
        (("share.release.backoff.mode", "linear"), "OFF, FIXED"),
        (("dlog.share.delay.max.ms", "-1"), "from 0 to"),
        ((TARGET.0, "letters"), "must begin with 'dlq.'"),
        ((TARGET.0, "dlq.a b"), "Topic name is invalid"),
        (
            ("dlog.share.dead.letters.author", "::1 User:admin"),
            "Unknown group config",
        ),
    ] {
        let (code, message) = queue.configure(&[setting]).await.unwrap_err();
        assert_eq!(code, ResponseError::InvalidConfig.code(), "{setting:?}");
        assert!(message.contains(expected), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn letters_need_the_rights_of_their_author() {
    let mut queue = Queue::start(&[]).await;
    queue.create_target("dlq.closed").await;
    queue.produce("ab").await;
    let read_jobs = allow_anonymous(ResourceType::Topic, "jobs", Operation::Read);
    let acls = [
        allow_anonymous(ResourceType::Group, GROUP, Operation::All),
        allow_anonymous(ResourceType::Topic, TARGET.1, Operation::All),
        read_jobs.clone(),
    ];
    let added = acls.map(|acl| MetadataRecord::AclAdded { acl });
    let enforced = MetadataRecord::AccessModeChanged {
        mode: AccessMode::On,
    };
    queue
        .server
        .change_metadata(added.into_iter().chain([enforced]).collect())
        .await;
    let denied = queue
        .configure(&[(TARGET.0, "dlq.closed")])
        .await
        .unwrap_err();
    assert_eq!(denied.0, ResponseError::TopicAuthorizationFailed.code());

    queue.configure(&[TARGET, COPY]).await.unwrap();
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0, 1]);
    assert_eq!(member.says(&[(0, 1, REJECT)]).await, 0);
    // The letters wait for their topic, and meanwhile the author loses the right to read their records.
    queue
        .server
        .change_metadata(vec![MetadataRecord::AclRemoved { acl: read_jobs }])
        .await;
    queue.create_target(TARGET.1).await;
    let letters = queue.letters(2).await;
    assert!(
        letters
            .iter()
            .all(|it| (&it.key, &it.value, it.headers.len()) == (&None, &None, 8))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_an_older_release_stored_is_inactive_until_it_is_set_again() {
    let mut queue = Queue::start(&[]).await;
    let stored = MetadataRecord::ConfigChanged {
        resource: ConfigResource::Group(GROUP.to_owned()),
        name: TARGET.0.to_owned(),
        value: Some(TARGET.1.to_owned()),
    };
    queue.server.change_metadata(vec![stored]).await;
    queue.create_target(TARGET.1).await;
    queue.produce("ab").await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0, 1]);
    assert_eq!(member.says(&[(0, 0, REJECT)]).await, 0);
    queue.letters_in("dlq.jobs.auto", 1).await;
    queue
        .until_metric("dlog_queue_unfinished_records{group=\"workers\"} 1")
        .await;
    queue.configure(&[TARGET]).await.unwrap();
    assert_eq!(member.says(&[(1, 1, REJECT)]).await, 0);
    assert_eq!(about(&queue.letters(1).await[0], "offset"), "1");
}
