use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use dlog_client::{Client, ClientConfig, Outgoing, Producer, ProducerConfig, Quota};
use dlog_grpc::v1::position::At;
use dlog_grpc::v1::{CreateTopicRequest, FetchRequest, Position, ProduceRequest};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::common::{Node, value};

/// A node with the topic `t`, and these quotas for each user.
async fn node_with(quotas: &[(&str, f64)]) -> Node {
    let node = Node::start().await;
    node.create("t", 1, &[]).await;
    let target = [("user".to_owned(), None)].into();
    let quotas = quotas
        .iter()
        .map(|(name, rate)| ((*name).to_owned(), Some(*rate)));
    let (client, quotas) = (node.kafka().await, quotas.collect());
    client.change_quotas(&target, &quotas).await.unwrap();
    node
}

fn assert_throttled(status: &Status, quota: &str, seconds: RangeInclusive<u64>) {
    assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
    assert!(status.message().contains(quota), "{status:?}");
    let info = status.get_details_error_info().unwrap();
    assert_eq!(info.reason, "THROTTLING_QUOTA_EXCEEDED");
    assert_eq!(info.metadata["quota"], quota);
    let delay = status
        .get_details_retry_info()
        .unwrap()
        .retry_delay
        .unwrap();
    assert!(seconds.contains(&delay.as_secs()), "{delay:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_call_reports_its_quota_and_has_no_effect() {
    let node = node_with(&[
        ("producer_byte_rate", 100.0),
        ("consumer_byte_rate", 100.0),
        ("controller_mutation_rate", 0.01),
    ])
    .await;
    let mut producer = node.producer(0).await;
    let produce = ProduceRequest {
        topic: "t".to_owned(),
        records: vec![value("x".repeat(10_000))],
    };
    producer.produce(produce.clone()).await.unwrap();
    let status = producer.produce(produce).await.unwrap_err();
    assert_throttled(&status, "producer_byte_rate", 2..=30);

    let fetch = FetchRequest {
        topic: "t".to_owned(),
        from: Some(Position {
            at: Some(At::Offset(0)),
        }),
        ..FetchRequest::default()
    };
    let fetched = node.consumer(0).await.fetch(fetch.clone()).await;
    assert_eq!(fetched.unwrap().into_inner().records.unwrap().end_offset, 1);
    // The second port learns of the debt only from the broker's response.
    for port in 0..2 {
        let fetched = node.consumer(port).await.fetch(fetch.clone()).await;
        assert_throttled(&fetched.unwrap_err(), "consumer_byte_rate", 2..=15);
    }

    node.create("a", 2, &[]).await;
    let create = CreateTopicRequest {
        name: "b".to_owned(),
        ..CreateTopicRequest::default()
    };
    let status = node.admin().await.create_topic(create).await.unwrap_err();
    assert_throttled(&status, "controller_mutation_rate", 100..=200);
}

async fn write(producer: &mut Producer, bytes: usize) -> dlog_client::Result<()> {
    let value = vec![0; bytes];
    let record = Outgoing {
        value: Some(&value),
        ..Outgoing::default()
    };
    producer.send(record).await?;
    producer.flush().await
}

/// Streams use this producer, with time limits that are too long for a test.
#[tokio::test(flavor = "multi_thread")]
async fn the_producer_of_a_stream_waits_for_a_pause_and_reports_the_quota_if_it_gives_up() {
    let node = node_with(&[("producer_byte_rate", 1_000.0)]).await;
    let config = ClientConfig {
        timeout: Duration::from_secs(3),
        ..ClientConfig::new(node.broker.kafka_addrs()[0].1.to_string())
    };
    let client = Client::connect(config).await.unwrap();
    let producer = async |delivery_s| {
        let config = ProducerConfig {
            delivery_timeout: Duration::from_secs(delivery_s),
            ..ProducerConfig::default()
        };
        Producer::new(client.clone(), "t", config).await.unwrap()
    };
    let (mut patient, mut impatient) = (producer(60).await, producer(2).await);
    let began = Instant::now();
    write(&mut patient, 4_500).await.unwrap();
    // After a timeout, a new connection would have delivered this one sooner.
    write(&mut patient, 30_000).await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(4_400));
    let error = write(&mut impatient, 10).await.unwrap_err();
    assert_eq!(
        error.throttle().map(|it| it.quota),
        Some(Quota::Produce),
        "{error}"
    );
}
