//! Retention by time waits for the records that a share group has not finished.

use dlog_env::Env;
use dlog_storage::record::BatchBuilder;

use super::next;
use crate::common::nodes::Nodes;
use crate::common::{self, now_ms};
use crate::copies::TOPIC;
use crate::share_groups::{ACCEPT, Member, initialize};

const HOUR_MS: i64 = 3_600_000;

#[tokio::test(flavor = "multi_thread")]
async fn expired_jobs_stay_until_they_are_finished_or_their_extension_ends() {
    let settings = &[
        ("log.retention.check.interval.ms", "10"),
        ("dlog.share.retention.extension.ms", "36000000"),
    ];
    let mut nodes = Nodes::start_with(Env::real(), settings).await;
    nodes.grow().await;
    // The leader learns the start offsets from another node.
    nodes.create_on("__share_group_state", &[1], &[]).await;
    let (mut leader, mut coordinator) = (nodes.client(0).await, nodes.client(1).await);
    let id = |topic| {
        nodes
            .node(0)
            .broker
            .state()
            .image()
            .topic(topic)
            .unwrap()
            .id
    };
    for (topic, hours, has_group) in [
        ("jobs", 2, true),
        ("abandoned", 12, true),
        ("plain", 2, false),
    ] {
        nodes.create_on(topic, &[0], &[]).await;
        let mut batch = BatchBuilder::new();
        let written_ms = now_ms() - hours * HOUR_MS;
        batch.push(written_ms, None, Some(b"v"), &[]).unwrap();
        assert_eq!(
            leader.produce(topic, 0, batch.build().unwrap()).await.error,
            0
        );
        if has_group {
            assert_eq!(initialize(&mut coordinator, id(topic), 0, 0).await, 0);
        }
    }
    let backlog = &nodes.node(0).broker.state().queue_backlog;
    let is_held = |topic| backlog.first_unfinished((id(topic), 0)).is_some();
    common::until("the offsets", || is_held("abandoned") && !is_held("plain")).await;

    let start = |topic| nodes.log(0, topic).unwrap().log_start_offset();
    for topic in ["jobs", "abandoned", "plain"] {
        leader.alter(TOPIC, topic, "retention.ms", "3600000").await;
    }
    common::until("retention", || {
        start("abandoned") == 1 && start("plain") == 1
    })
    .await;
    assert_eq!(start("jobs"), 0);
    let mut member = Member::join(nodes.node(0), "a", id("jobs")).await;
    assert_eq!(next(&mut member).await, [0]);
    assert_eq!(member.says(&[(0, 0, ACCEPT)]).await, 0);
    common::until("the deletion", || start("jobs") == 1).await;
}
