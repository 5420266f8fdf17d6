//! Dead letters.

use dlog_storage::record::Record;

use super::{COPY, DELAY, DISCARD, NOTHING, ORDER, Queue, TARGET, about, next, records, take};
use crate::common::{self, now_ms, start_with};
use crate::copies::TOPIC;
use crate::share_groups::{ACCEPT, REJECT, RELEASE, initialize, transaction};

const FAILING: &str = "dlog_queue_failing_letters{group=\"workers\"} 1";

fn facts(letter: &Record) -> [String; 6] {
    [
        "topic",
        "partition",
        "offset",
        "group",
        "delivery.count",
        "message",
    ]
    .map(|name| about(letter, name))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejection_and_the_delivery_limit_give_letters() {
    let mut queue = Queue::start(&[TARGET, ("share.delivery.count.limit", "2")]).await;
    queue.create_target(TARGET.1).await;
    queue.produce("ab").await;
    // The marker at offset 3 reaches the limit, too.
    transaction(&queue.server, 7, 0, "c", true);
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0, 1, 2, 3]);
    assert_eq!(
        member
            .says(&[(0, 0, REJECT), (1, 1, ACCEPT), (2, 3, RELEASE)])
            .await,
        0
    );
    assert_eq!(next(&mut member).await, [2, 3]);
    assert_eq!(member.says(&[(2, 3, RELEASE)]).await, 0);
    queue
        .until_metric("dlog_queue_unfinished_records{group=\"workers\"} 0")
        .await;
    let letters = queue.letters(2).await;
    assert_eq!(
        Vec::from_iter(letters.iter().map(facts)),
        [
            [
                "jobs",
                "0",
                "0",
                "workers",
                "1",
                "Offset rejected by client."
            ],
            [
                "jobs",
                "0",
                "2",
                "workers",
                "2",
                "Offset delivery count exceeded the threshold."
            ],
        ]
    );
    assert!(
        letters
            .iter()
            .all(|it| (&it.key, &it.value, it.headers.len()) == (&None, &None, 8))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_letter_has_a_copy_if_its_topic_takes_it() {
    let mut queue = Queue::start(&[TARGET, COPY, DELAY]).await;
    queue.create_target(TARGET.1).await;
    let distant = (now_ms() + 2 * 86_400_000).to_string();
    queue
        .produce_due(&[('a', Some("soon".into())), ('b', Some(distant))])
        .await;
    let mut member = queue.member("a").await;
    assert_eq!(take(&mut member, 0).await, NOTHING);
    let originals = records(queue.client.fetch("jobs", 0, 0).await);
    for (letter, original) in queue.letters(2).await.iter().zip(&originals) {
        assert_eq!(
            (&letter.key, &letter.value),
            (&original.key, &original.value)
        );
        assert_eq!(
            (&letter.headers[..1], letter.headers.len()),
            (&original.headers[..], 9)
        );
        assert!(about(letter, "message").contains("delay header"));
    }

    queue
        .client
        .alter(TOPIC, TARGET.1, "max.message.bytes", "500")
        .await;
    queue.produce("c").await;
    assert_eq!(next(&mut member).await, [2]);
    assert_eq!(member.says(&[(2, 2, REJECT)]).await, 0);
    assert_eq!(queue.letters(3).await[2].value, None);
    queue
        .until_metric("dlog_queue_letters_without_copy_total 1")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_letter_waits_for_its_topic_through_a_restart_without_members() {
    let mut queue = Queue::start(&[TARGET, COPY, ORDER]).await;
    queue.produce("aab").await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0, 2]);
    assert_eq!(member.says(&[(0, 0, REJECT), (2, 2, ACCEPT)]).await, 0);
    queue.until_metric(FAILING).await;
    assert_eq!(
        take(&mut member, 0).await,
        NOTHING,
        "the key waits for the letter"
    );

    let mut queue = queue.restart().await;
    queue.until_metric(FAILING).await;
    queue.create_target(TARGET.1).await;
    assert_eq!(queue.letters(1).await[0].key.as_deref(), Some(&b"a"[..]));
    assert_eq!(next(&mut queue.member("b").await).await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_letter_repeats_no_other_and_clearing_the_topic_gives_it_up() {
    let mut queue = Queue::start(&[TARGET, COPY, DISCARD]).await;
    queue.create_target(TARGET.1).await;
    queue
        .client
        .alter(TOPIC, TARGET.1, "cleanup.policy", "compact")
        .await;
    queue.produce("ab-").await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0, 1, 2]);
    assert_eq!(member.says(&[(0, 2, REJECT)]).await, 0);
    queue.until_metric(FAILING).await;
    queue.configure(&[(TARGET.0, "")]).await.unwrap();
    queue
        .until_metric("dlog_queue_letters_given_up_total 1")
        .await;
    let letters = queue.letters(2).await;
    assert_eq!(
        Vec::from_iter(letters.iter().map(|it| it.value.is_some())),
        [true, true]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_of_the_group_ends_its_waiting_letters() {
    let mut queue = Queue::start(&[TARGET]).await;
    queue.produce("a").await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0]);
    member.acknowledge(-1, &[(0, 0, REJECT)]).await;
    queue.until_metric(FAILING).await;
    assert_eq!(initialize(&mut queue.client, queue.topic, 1, 0).await, 0);
    common::until("the end of the letter", || {
        !queue.metrics().contains(FAILING)
    })
    .await;
    assert_eq!(next(&mut queue.member("b").await).await, [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_topic_is_created_if_the_cluster_allows_that() {
    let server =
        start_with(|config| config.set("errors.deadletterqueue.auto.create.topics.enable", "true"));
    let mut queue = Queue::on(server.await, &[TARGET]).await;
    queue.produce("a").await;
    let mut member = queue.member("a").await;
    assert_eq!(next(&mut member).await, [0]);
    assert_eq!(member.says(&[(0, 0, REJECT)]).await, 0);
    assert_eq!(queue.letters(1).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_gets_no_letter_in_a_topic_that_it_has_passed() {
    // One group stands in for two: it reads each topic, and sends the letters to the other one.
    let mut queue = Queue::start(&[TARGET, COPY]).await;
    queue.create_target(TARGET.1).await;
    queue.create_target("dlq.other").await;
    queue.produce("a").await;
    for (topic, target, letters) in [
        ("jobs", TARGET.1, 1),
        (TARGET.1, "dlq.other", 2),
        ("dlq.other", TARGET.1, 2),
        (TARGET.1, TARGET.1, 2),
    ] {
        queue.configure(&[(TARGET.0, target)]).await.unwrap();
        queue.topic = queue.client.topic(topic).await;
        assert_eq!(initialize(&mut queue.client, queue.topic, 1, 0).await, 0);
        let mut member = queue.member(topic).await;
        assert_eq!(next(&mut member).await, [0]);
        assert_eq!(member.says(&[(0, 0, REJECT)]).await, 0);
        queue
            .until_metric("dlog_queue_unfinished_records{group=\"workers\"} 0")
            .await;
        queue
            .until_metric(&format!("dlog_queue_letters_total {letters}"))
            .await;
        member.acknowledge(-1, &[]).await;
    }
    assert_eq!(queue.letters(1).await.len(), 1);
}
