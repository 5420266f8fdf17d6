//! The settings of tiered topics, and their checks.

use dlog_remote::SegmentName;

use super::*;
use crate::common::start;

const ON: (&str, &str) = ("remote.storage.enable", "true");

async fn assert_refused(
    client: &mut Client,
    topic: &str,
    settings: &[(&str, &str)],
    way_out: &str,
) {
    let (code, message) = client.try_alter(TOPIC, topic, settings).await.unwrap_err();
    assert_eq!(code, ResponseError::InvalidConfig.code(), "{message}");
    assert!(message.contains(way_out), "{settings:?}: {message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_do_not_fit_are_refused_in_both_orders() {
    let (_server, mut client) = with_tiered(&bucket()).await;
    let refused: [(&[_], _); 6] = [
        (&[("cleanup.policy", "compact")], "cleanup.policy=delete"),
        (
            &[("cleanup.policy", "compact,delete")],
            "cleanup.policy=delete",
        ),
        (
            &[("dlog.remote.copy", "false")],
            "remove dlog.remote.copy=false",
        ),
        (
            &[("retention.ms", "5"), ("local.retention.ms", "6")],
            "lower the first",
        ),
        (
            &[("retention.bytes", "5"), ("local.retention.bytes", "-1")],
            "lower the first",
        ),
        (
            &[
                ("remote.log.copy.disable", "true"),
                ("local.retention.ms", "6"),
            ],
            "set it to -2",
        ),
    ];
    for (at, (settings, way_out)) in refused.into_iter().enumerate() {
        assert_refused(&mut client, "t", settings, way_out).await;
        let other = format!("other-{at}");
        client.topic(&other).await;
        assert_eq!(client.try_alter(TOPIC, &other, settings).await, Ok(()));
        assert_refused(&mut client, &other, &[ON], way_out).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tiering_needs_a_store() {
    let server = start().await;
    let mut client = server.client().await;
    client.topic("t").await;
    assert_refused(&mut client, "t", &[ON], "set dlog.remote.url").await;
    assert_eq!(server.broker.state().image().tiering().store_id(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn tiering_needs_one_store_for_all_nodes() {
    let mut nodes = replicas::start(&bucket(), 1).await;
    nodes.grow_in(bucket().env()).await;
    let mut client = nodes.client(0).await;
    client.topic("t").await;
    assert_refused(&mut client, "t", &[ON], &format!("ode {}", nodes.id(1))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_tiering_off_deletes_the_offloaded_records_only_when_asked() {
    let bucket = bucket();
    let (server, mut client) = with_offloaded(&bucket).await;
    let off = ("remote.storage.enable", "false");
    assert_refused(
        &mut client,
        "t",
        &[off],
        "remote.log.delete.on.disable=true",
    )
    .await;
    client
        .alter(TOPIC, "t", "remote.log.copy.disable", "true")
        .await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));

    let deleting = [off, ("remote.log.delete.on.disable", "true")];
    assert_eq!(client.try_alter(TOPIC, "t", &deleting).await, Ok(()));
    until("the log start", || {
        log_of(&server, "t").log_start_offset() == 30
    })
    .await;
    write(&mut client, "t", 40..50).await;
    bucket.until_copied(&server).await;
    let recovered = bucket.lose_and_recover(server, None).await;
    assert_eq!(
        read(&mut recovered.client().await, "t", 30).await,
        numbered(30..50)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn tiering_begins_on_records_that_were_copied_before() {
    let bucket = bucket();
    let (server, mut client) = crate::copies::with_records(&bucket).await;
    client.alter(TOPIC, "t", ON.0, ON.1).await;
    offload(&server, "t").await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..30));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_topic_keeps_its_retention_when_the_default_becomes_compaction() {
    let bucket = bucket();
    let (server, mut client) = with_offloaded(&bucket).await;
    client
        .alter(BROKER, "", "log.cleanup.policy", "compact")
        .await;
    client.alter(TOPIC, "t", "retention.ms", "1").await;
    let log = log_of(&server, "t");
    until("retention", || log.log_start_offset() == 40).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_of_an_unfinished_first_copy_do_not_halt_a_topic_that_becomes_tiered() {
    let bucket = bucket();
    let server = bucket.start().await;
    let mut client = server.client().await;
    let id = client.topic("t").await;
    until_led(&server).await;
    let name = SegmentName {
        base_offset: 0,
        change: Uuid::new_v4(),
    };
    let orphan = bucket.archive(&server).names.segment((id, 0).into(), name);
    bucket.objects.tamper(&orphan, Some("unlisted".into()));

    client.alter(TOPIC, "t", ON.0, ON.1).await;
    write(&mut client, "t", 0..30).await;
    offload(&server, "t").await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..30));
}

#[tokio::test(flavor = "multi_thread")]
async fn records_with_a_future_timestamp_or_none_are_offloaded_by_age() {
    for timestamp_ms in [now_ms() + 1_800_000, -1] {
        let (server, mut client) = with_tiered(&bucket()).await;
        let mut batch = dlog_storage::record::BatchBuilder::new();
        batch.push(timestamp_ms, None, Some(b"odd"), &[]).unwrap();
        assert_eq!(
            client.produce("t", 0, batch.build().unwrap()).await.error,
            0
        );
        offload(&server, "t").await;
        assert_eq!(values(read(&mut client, "t", 0).await), ["odd"]);
    }
}
