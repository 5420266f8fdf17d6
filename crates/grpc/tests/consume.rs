use std::time::Duration;

use dlog_grpc::v1::consumer_service_client::ConsumerServiceClient;
use dlog_grpc::v1::position::At;
use dlog_grpc::v1::subscribe_request::Request as RequestKind;
use dlog_grpc::v1::subscribe_response::Response as Answer;
use dlog_grpc::v1::{
    CommitOffsets, CommitRequest, Credits, Edge, FetchRequest, PartitionOffset, Position,
    ProduceRequest, Records, ReleasePartitions, Seek, SubscribeRequest, SubscribeResponse,
    SubscribeStart,
};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tonic_types::StatusExt as _;

use crate::common::{EVENT_TIMEOUT, MESSAGE_LIMIT, Node, value, value_size};

struct Subscription {
    requests: mpsc::Sender<SubscribeRequest>,
    answers: Streaming<SubscribeResponse>,
}

impl Subscription {
    async fn open(consumer: &mut ConsumerServiceClient<Channel>, start: SubscribeStart) -> Self {
        let (requests, out) = mpsc::channel(10);
        requests
            .send(request(RequestKind::Start(start)))
            .await
            .unwrap();
        let answers = consumer.subscribe(ReceiverStream::new(out)).await;
        Self {
            requests,
            answers: answers.unwrap().into_inner(),
        }
    }

    async fn say(&self, part: RequestKind) {
        self.requests.send(request(part)).await.unwrap();
    }

    async fn answer(&mut self) -> Result<Answer, Status> {
        let answer = timeout(EVENT_TIMEOUT, self.answers.message())
            .await
            .unwrap();
        Ok(answer?.unwrap().response.unwrap())
    }

    /// Reads answers until `wanted` returns a value for one, and returns it.
    async fn until<T>(&mut self, wanted: impl Fn(Answer) -> Option<T>) -> T {
        loop {
            if let Some(found) = wanted(self.answer().await.unwrap()) {
                return found;
            }
        }
    }

    async fn records(&mut self) -> Records {
        self.until(|answer| match answer {
            Answer::Records(records) if !records.records.is_empty() => Some(records),
            _ => None,
        })
        .await
    }
}

fn request(part: RequestKind) -> SubscribeRequest {
    SubscribeRequest {
        request: Some(part),
    }
}

fn from(edge: Edge) -> Option<Position> {
    Some(Position {
        at: Some(At::Edge(edge.into())),
    })
}

fn beginning(topic: &str) -> SubscribeStart {
    SubscribeStart {
        topics: vec![topic.to_owned()],
        from: from(Edge::Beginning),
        ..SubscribeStart::default()
    }
}

fn values(records: &Records) -> Vec<String> {
    let values = records.records.iter().map(|record| {
        let value = record.value.clone().unwrap_or_default();
        String::from_utf8(value.to_vec()).unwrap()
    });
    values.collect()
}

async fn write(node: &Node, topic: &str, partition: i32, values: &[&str]) {
    let records = values.iter().map(|text| {
        let mut record = value(*text);
        record.partition = Some(partition);
        record
    });
    let request = ProduceRequest {
        topic: topic.to_owned(),
        records: records.collect(),
    };
    node.producer(0).await.produce(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_returns_the_requested_records() {
    let node = Node::start().await;
    node.create("t", 1, &[]).await;
    write(&node, "t", 0, &["a", "b", "c", "d"]).await;
    let mut consumer = node.consumer(1).await;
    let asked = FetchRequest {
        topic: "t".to_owned(),
        from: Some(Position {
            at: Some(At::Offset(1)),
        }),
        max_records: 2,
        ..FetchRequest::default()
    };
    let answer = consumer.fetch(asked.clone()).await.unwrap().into_inner();
    let records = answer.records.unwrap();
    assert_eq!(values(&records), ["b", "c"]);
    assert_eq!((records.next_offset, records.end_offset), (3, 4));

    let at_end = FetchRequest {
        from: from(Edge::End),
        ..asked.clone()
    };
    let records = consumer
        .fetch(at_end)
        .await
        .unwrap()
        .into_inner()
        .records
        .unwrap();
    assert_eq!((records.records.len(), records.next_offset), (0, 4));

    let behind = FetchRequest {
        from: Some(Position {
            at: Some(At::Offset(99)),
        }),
        ..asked.clone()
    };
    let status = consumer.fetch(behind).await.unwrap_err();
    assert_eq!(status.code(), Code::OutOfRange);
    let info = status.get_error_details();
    assert_eq!(info.error_info().unwrap().reason, "OFFSET_OUT_OF_RANGE");
    for wrong in [
        FetchRequest {
            from: None,
            ..asked.clone()
        },
        FetchRequest {
            from: from(Edge::Unspecified),
            ..asked.clone()
        },
        FetchRequest {
            max_bytes: -1,
            ..asked.clone()
        },
        FetchRequest {
            max_wait_ms: i32::MIN,
            ..asked.clone()
        },
        FetchRequest {
            isolation_level: 77,
            ..asked
        },
    ] {
        let status = consumer.fetch(wrong).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_that_ends_during_a_download_has_the_end_of_the_partition() {
    let store = tempfile::tempdir().unwrap();
    let url = format!("file://{}", store.path().display());
    let settings = [
        ("dlog.remote.url", url.as_str()),
        ("log.retention.check.interval.ms", "20"),
        ("remote.fetch.max.wait.ms", "1"),
        // Only the first download passes this limit.
        ("remote.log.manager.fetch.max.bytes.per.second", "1"),
    ];
    let node = Node::start_with(None, &settings).await;
    let tiered = [
        ("remote.storage.enable", "true"),
        ("local.retention.ms", "1"),
    ];
    node.create("t", 1, &tiered).await;
    let (client, mut consumer) = (node.kafka().await, node.consumer(0).await);
    let mut answers = Vec::new();
    for offset in 0..2 {
        write(&node, "t", 0, &[&"x".repeat(1000)]).await;
        let offloaded = async {
            while !client.may_be_offloaded("t", 0, offset).await {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(EVENT_TIMEOUT, offloaded).await.unwrap();
        let asked = FetchRequest {
            topic: "t".to_owned(),
            from: Some(Position {
                at: Some(At::Offset(offset)),
            }),
            ..FetchRequest::default()
        };
        let answer = consumer.fetch(asked).await.unwrap().into_inner();
        answers.push(answer.records.unwrap());
    }
    assert_eq!((answers[0].end_offset, answers[1].end_offset), (1, 2));
    assert!(answers.iter().any(|it| it.records.is_empty()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_obeys_credits_and_seeks() {
    let node = Node::start().await;
    node.create("t", 1, &[]).await;
    write(&node, "t", 0, &["a", "b", "c", "d"]).await;
    let mut consumer = node.consumer(0).await;
    let granted = |records, bytes| Credits { records, bytes };
    let start = SubscribeStart {
        credits: Some(granted(3, 1000)),
        ..beginning("t")
    };
    let mut subscription = Subscription::open(&mut consumer, start).await;
    let Answer::Assignment(assignment) = subscription.answer().await.unwrap() else {
        panic!("the first message is the assignment");
    };
    assert_eq!(assignment.partitions[0].partitions, [0]);
    let records = subscription.records().await;
    assert_eq!(
        (values(&records), records.next_offset),
        (vec!["a".into(), "b".into(), "c".into()], 3)
    );
    // No further records come, only heartbeats.
    assert!(matches!(
        subscription.answer().await.unwrap(),
        Answer::Heartbeat(_)
    ));
    subscription
        .say(RequestKind::Credits(granted(i64::MAX, i64::MAX)))
        .await;
    subscription
        .say(RequestKind::Credits(granted(i64::MAX, i64::MAX)))
        .await;
    assert_eq!(values(&subscription.records().await), ["d"]);

    let seek = Seek {
        topic: "t".to_owned(),
        partition: 0,
        to: Some(Position {
            at: Some(At::Offset(2)),
        }),
    };
    subscription.say(RequestKind::Seek(seek)).await;
    let seeked = |answer| match answer {
        Answer::Seeked(seeked) => Some(seeked.offset),
        _ => None,
    };
    assert_eq!(subscription.until(seeked).await, 2);
    assert_eq!(values(&subscription.records().await), ["c", "d"]);
    write(&node, "t", 0, &["e"]).await;
    assert_eq!(values(&subscription.records().await), ["e"]);

    // A failed seek does not end the stream.
    let elsewhere = Seek {
        topic: "t".to_owned(),
        partition: 7,
        to: from(Edge::Beginning),
    };
    subscription.say(RequestKind::Seek(elsewhere)).await;
    let failed = |answer| match answer {
        Answer::Seeked(seeked) => Some(seeked.error.unwrap().reason),
        _ => None,
    };
    assert_eq!(
        subscription.until(failed).await,
        "UNKNOWN_TOPIC_OR_PARTITION"
    );
    write(&node, "t", 0, &["f"]).await;
    assert_eq!(values(&subscription.records().await), ["f"]);

    subscription.say(RequestKind::Credits(granted(-1, 0))).await;
    let status = subscription.answer().await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_answers_stay_below_what_clients_accept() {
    let node = Node::start().await;
    node.create("large", 2, &[]).await;
    let text = "x".repeat(900_000);
    for partition in 0..2 {
        for _ in 0..8 {
            write(&node, "large", partition, &[&text]).await;
        }
    }
    // This client also accepts 4 MiB.
    let mut consumer = node.consumer(0).await;
    let mut subscription = Subscription::open(&mut consumer, beginning("large")).await;
    let mut read = 0;
    while read < 16 {
        read += subscription.records().await.records.len();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_share_a_topic_and_continue_at_committed_offsets() {
    let node = Node::start().await;
    node.create("shared", 2, &[]).await;
    for partition in 0..2 {
        write(&node, "shared", partition, &["a", "b"]).await;
    }
    let start = SubscribeStart {
        group: "g".to_owned(),
        ..beginning("shared")
    };
    let mut one = node.consumer(0).await;
    let mut one = Subscription::open(&mut one, start.clone()).await;
    let mut read = [0; 2];
    while read != [2, 2] {
        let records = one.records().await;
        read[records.partition as usize] = records.next_offset;
    }
    let offset = |partition, offset| PartitionOffset {
        topic: "shared".to_owned(),
        partition,
        offset,
    };
    let offsets = vec![offset(0, 2), offset(1, 1)];
    one.say(RequestKind::Commit(CommitOffsets { offsets }))
        .await;
    let committed = |answer| match answer {
        Answer::Committed(committed) => Some(committed.error),
        _ => None,
    };
    assert_eq!(one.until(committed).await, None);
    let below = vec![offset(0, -1)];
    for offsets in [Vec::new(), below] {
        one.say(RequestKind::Commit(CommitOffsets { offsets }))
            .await;
        let error = one.until(committed).await.unwrap();
        assert_eq!(error.reason, "INVALID_REQUEST");
    }

    let mut two = node.consumer(1).await;
    let mut two = Subscription::open(&mut two, start).await;
    let revoked = |answer| match answer {
        Answer::Revocation(revocation) => Some(revocation.partitions[0].partitions.clone()),
        _ => None,
    };
    let revoked = one.until(revoked).await;
    assert_eq!(revoked.len(), 1);
    one.say(RequestKind::Release(ReleasePartitions {})).await;
    let assigned = |answer| match answer {
        Answer::Assignment(assignment) => {
            let first = assignment.partitions.first()?;
            Some((
                first.partitions.clone(),
                assignment.member_id,
                assignment.member_epoch,
            ))
        }
        _ => None,
    };
    let (partitions, member_id, member_epoch) = two.until(assigned).await;
    assert_eq!(partitions, revoked);
    // From the committed offset on: partition 1 has a record left.
    if partitions == [1] {
        assert_eq!(values(&two.records().await), ["b"]);
    }
    write(&node, "shared", partitions[0], &["c"]).await;
    assert_eq!(values(&two.records().await), ["c"]);

    // A single call can commit as a member, but not without a member id while the group has members.
    let mut consumer = node.consumer(0).await;
    let mut commit = CommitRequest {
        group: "g".to_owned(),
        offsets: vec![offset(partitions[0], 3)],
        member_id,
        member_epoch,
    };
    consumer.commit(commit.clone()).await.unwrap();
    commit.member_id = String::new();
    let status = consumer.commit(commit).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");

    // A member that leaves is replaced at once.
    drop(one);
    let all = |answer| match answer {
        Answer::Assignment(assignment) => {
            (assignment.partitions.first()?.partitions.len() == 2).then_some(())
        }
        _ => None,
    };
    two.until(all).await;
}

/// A stream may break without the server noticing. Until it notices, there are two members with the same instance id.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_stream_broke_does_not_expel_its_successor() {
    let mut node = Node::start().await;
    node.create("taken", 1, &[]).await;
    let mut start = SubscribeStart {
        group: "heirs".to_owned(),
        ..beginning("taken")
    };
    let assigned = |answer| match answer {
        Answer::Assignment(assignment) => (!assignment.partitions.is_empty()).then_some(assignment),
        _ => None,
    };
    let (mut here, mut elsewhere) = (node.consumer(0).await, node.consumer(1).await);
    let mut broken = Subscription::open(&mut here, start.clone()).await;
    start.member_id = broken.until(assigned).await.member_id;

    // The old member notices with its next heartbeat, or...
    let mut second = Subscription::open(&mut here, start.clone()).await;
    start.member_id = second.until(assigned).await.member_id;
    let status = loop {
        if let Err(status) = broken.answer().await {
            break status;
        }
    };
    assert_eq!(status.code(), Code::Aborted, "{status}");

    // ...when it leaves, because its node stops.
    let mut third = Subscription::open(&mut elsewhere, start.clone()).await;
    third.until(assigned).await;
    node.ports.remove(0).shutdown().await;
    write(&node, "taken", 0, &["a"]).await;
    assert_eq!(values(&third.records().await), ["a"]);
    let offset = PartitionOffset {
        topic: "taken".to_owned(),
        partition: 0,
        offset: 1,
    };
    let offsets = vec![offset];
    third
        .say(RequestKind::Commit(CommitOffsets { offsets }))
        .await;
    let committed = |answer| match answer {
        Answer::Committed(committed) => Some(committed.error),
        _ => None,
    };
    assert_eq!(third.until(committed).await, None);

    // A client that never got the id of its successor becomes a new member.
    let mut fourth = Subscription::open(&mut elsewhere, start).await;
    fourth.answer().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_reports_oversized_records_and_continues() {
    let node = Node::start().await;
    node.create("t", 1, &[]).await;
    node.write_zeros("t", &[3000, 3000, 5 << 20, 5000, 1]).await;
    for (limit, fourth) in [(MESSAGE_LIMIT, Some(5000)), (4096, None)] {
        let consumer = node.consumer(0).await;
        let mut consumer = consumer.max_decoding_message_size(limit as usize);
        let start = SubscribeStart {
            max_message_bytes: limit,
            ..beginning("t")
        };
        let mut subscription = Subscription::open(&mut consumer, start).await;
        let mut sizes = Vec::new();
        while sizes.len() < 5 {
            sizes.extend(subscription.records().await.records.iter().map(value_size));
        }
        assert_eq!(sizes, [Some(3000), Some(3000), None, fourth, Some(1)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_omits_the_content_of_a_record_only_above_a_stated_limit() {
    let node = Node::start().await;
    node.create("t", 1, &[]).await;
    node.write_zeros("t", &[5 << 20]).await;
    let fetch = async |stated: i32, accepted: i32| {
        let request = FetchRequest {
            topic: "t".to_owned(),
            from: from(Edge::Beginning),
            max_wait_ms: 30_000,
            max_message_bytes: stated,
            ..FetchRequest::default()
        };
        let consumer = node.consumer(0).await;
        let mut consumer = consumer.max_decoding_message_size(accepted as usize);
        let response = consumer.fetch(request).await.map_err(|it| it.code())?;
        Ok(response.into_inner().records.unwrap().records.remove(0))
    };
    let reported = fetch(MESSAGE_LIMIT, MESSAGE_LIMIT).await.unwrap();
    let required = reported.oversized.unwrap().required_message_bytes as i32;
    for (stated, accepted, expected) in [
        (required, required, Ok(Some(5 << 20))),
        (required - 1, required, Ok(None)),
        (0, required, Ok(Some(5 << 20))),
        (0, MESSAGE_LIMIT, Err(Code::OutOfRange)),
        (4095, required, Err(Code::InvalidArgument)),
        (-1, required, Err(Code::InvalidArgument)),
    ] {
        let size = fetch(stated, accepted).await.map(|it| value_size(&it));
        assert_eq!(size, expected, "{stated}");
    }
}
