//! Appends at an expected offset (`dlog.append.condition`).

use bytes::Bytes;
use dlog_storage::record::{BatchBuilder, Compression, Header, condition};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use uuid::Uuid;

use crate::common::nodes::Nodes;
use crate::common::slow_disk::{NO_VERDICTS, RECORDS, SlowDisk};
use crate::common::{Client, Produced, batch, now_ms, produce_request, records, start};

const SETTING: &str = "dlog.append.condition";
/// The type of resource in a request about settings.
const TOPIC: i8 = 2;

/// A batch whose first record has the header.
fn at(builder: BatchBuilder, expected: i64, values: &[&str]) -> Bytes {
    with(builder, condition::header("t", expected), values)
}

fn with(builder: BatchBuilder, header: Header, values: &[&str]) -> Bytes {
    let (mut builder, mut headers) = (builder, vec![header]);
    for value in values {
        let headers = std::mem::take(&mut headers);
        builder
            .push(now_ms(), None, Some(value.as_bytes()), &headers)
            .unwrap();
    }
    builder.build().unwrap()
}

/// The offset of the batch, or the message of its `INVALID_RECORD`.
async fn send(client: &mut Client, batch: Bytes) -> Result<i64, String> {
    let produced = client.produce("t", 0, batch).await;
    if produced.error == 0 {
        return Ok(produced.offset);
    }
    assert_eq!(produced.error, ResponseError::InvalidRecord.code());
    Err(produced.message.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_setting_decides_whether_the_header_is_rejected_optional_or_required() {
    let server = start().await;
    let client = &mut server.client().await;
    let plain = BatchBuilder::new;
    client.topic("t").await;
    let bare = |expected, value| with(plain(), condition::bare_header(expected), &[value]);
    let forwarded = |value| with(plain(), condition::header("other", 9), &[value]);
    let named = send(client, at(plain(), 0, &["x"])).await.unwrap_err();
    assert!(named.contains("has no dlog.append.condition"), "{named}");
    assert_eq!(send(client, bare(9, "ignored")).await, Ok(0));

    client.alter(TOPIC, "t", SETTING, "optional").await;
    assert_eq!(send(client, forwarded("without")).await, Ok(1));
    for wrong in [0, 1, 3, i64::MAX] {
        let message = format!("the batch expects offset {wrong}, but the log ends at 2");
        assert_eq!(
            send(client, at(plain(), wrong, &["x"])).await,
            Err(message.clone())
        );
        assert_eq!(send(client, bare(wrong, "x")).await, Err(message));
    }
    assert_eq!(send(client, at(plain(), 2, &["a", "b"])).await, Ok(2));

    client.alter(TOPIC, "t", SETTING, "required").await;
    let missing = send(client, batch(&["x"])).await.unwrap_err();
    assert!(
        missing.contains("needs the header dlog-expected-offset"),
        "{missing}"
    );
    assert_eq!(send(client, forwarded("x")).await, Err(missing));
    let malformed = send(client, at(plain(), -1, &["x"])).await.unwrap_err();
    assert!(malformed.contains("decimal number"), "{malformed}");
    let stored = records(client.fetch("t", 0, 0).await);
    let stored: Vec<_> = stored.iter().map(|(_, value)| value).collect();
    assert_eq!(stored, ["ignored", "without", "a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_batches_are_checked_also_if_the_topic_has_another_codec() {
    use Compression::{Gzip, Lz4, Snappy, Zstd};
    let server = start().await;
    let client = &mut server.client().await;
    client.topic("t").await;
    client.alter(TOPIC, "t", SETTING, "required").await;
    client.alter(TOPIC, "t", "compression.type", "lz4").await;
    for (codec, offset) in [Gzip, Snappy, Lz4, Zstd].into_iter().zip(0..) {
        let batch = at(BatchBuilder::new().compression(codec, None), offset, &["x"]);
        assert_eq!(send(client, batch.clone()).await, Ok(offset));
        assert!(send(client, batch).await.is_err());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_succeeds_and_a_producer_continues_after_a_refusal() {
    let mut server = start().await;
    let mut client = server.client().await;
    client.topic("t").await;
    client.alter(TOPIC, "t", SETTING, "required").await;
    let of = |epoch, sequence| BatchBuilder::new().producer(7, epoch, sequence);
    let first = at(of(0, 0), 0, &["first"]);
    assert_eq!(send(&mut client, first.clone()).await, Ok(0));
    assert_eq!(
        send(&mut client, at(BatchBuilder::new(), 1, &["other"])).await,
        Ok(1)
    );
    server = server.restart().await;
    let client = &mut server.client().await;
    assert_eq!(send(client, first).await, Ok(0));
    // franz-go uses the sequence number again. Java and librdkafka begin a new epoch.
    assert!(send(client, at(of(0, 1), 1, &["late"])).await.is_err());
    assert_eq!(send(client, at(of(0, 1), 2, &["again"])).await, Ok(2));
    assert!(send(client, at(of(0, 2), 2, &["late"])).await.is_err());
    assert_eq!(send(client, at(of(1, 0), 3, &["again"])).await, Ok(3));
}

/// Another replica could have the refused batch at that offset, and become the leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_not_refused_for_a_record_that_is_not_committed() {
    let follower = SlowDisk::default();
    let mut nodes = Nodes::start_with(SlowDisk::default().env(), &[NO_VERDICTS]).await;
    nodes.grow_in(follower.env()).await;
    nodes
        .create_on("t", &[0, 1], &[(SETTING, "required")])
        .await;
    let mut client = nodes.client(0).await;
    let mut error_of = async |value, acks, timeout_ms| {
        let request = produce_request(
            "t",
            Uuid::nil(),
            0,
            at(BatchBuilder::new(), 0, &[value]),
            acks,
        );
        let request: ProduceRequest = request.with_timeout_ms(timeout_ms);
        ResponseError::try_from_code(Produced::of(&client.call(9, &request).await).error)
    };
    follower.hold(RECORDS);
    let errors = [
        error_of("first", 1, 50).await,
        error_of("second", -1, 50).await,
    ];
    follower.release(RECORDS);
    assert_eq!(errors, [None, Some(ResponseError::RequestTimedOut)]);
    assert_eq!(
        error_of("second", -1, 30_000).await,
        Some(ResponseError::InvalidRecord)
    );
}
