use dlog_grpc::v1::lookup_service_client::LookupServiceClient;
use dlog_grpc::v1::{GetRequest, GetResponse, OutgoingRecord, ProduceRequest};
use tonic::Code;

use crate::common::{MESSAGE_LIMIT, Node, keyed, value_size};

fn offsets(response: &GetResponse) -> Vec<i64> {
    let records = response.records.iter();
    records
        .map(|it| it.record.as_ref().unwrap().offset)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn get_returns_the_latest_record_or_pages_of_the_history() {
    let node = Node::start().await;
    node.create("t", 1, &[("dlog.key.index", "true")]).await;
    let tombstone = OutgoingRecord {
        value: None,
        ..keyed("a", "")
    };
    let records = vec![keyed("a", "1"), keyed("b", "2"), keyed("a", "3"), tombstone];
    let request = ProduceRequest {
        topic: "t".into(),
        records,
    };
    node.producer(0).await.produce(request).await.unwrap();
    let mut service = LookupServiceClient::new(node.channel(0).await);
    let mut get = async |request| service.get(request).await.map(|it| it.into_inner());
    let of = |key: &'static str| GetRequest {
        topic: "t".into(),
        key: Some(key.into()),
        ..GetRequest::default()
    };

    for (key, found, deleted) in [("a", &[3][..], true), ("b", &[1], false), ("", &[], false)] {
        let response = get(of(key)).await.unwrap();
        assert_eq!(
            (&offsets(&response)[..], response.deleted, response.complete),
            (found, deleted, true)
        );
        assert!(response.indexed_percent.is_some());
    }
    let early = get(GetRequest {
        at_ms: Some(1),
        ..of("a")
    })
    .await
    .unwrap();
    assert!(early.records.is_empty() && early.complete);

    let history = GetRequest {
        history: true,
        max_records: 2,
        ..of("a")
    };
    let first = get(history.clone()).await.unwrap();
    assert_eq!((offsets(&first), first.complete), (vec![0, 2], false));
    assert_eq!(first.unsearched[0].from_offset, Some(3));
    let cursor = first.cursor;
    let second = get(GetRequest {
        cursor: cursor.clone(),
        ..history
    })
    .await
    .unwrap();
    assert_eq!(
        (offsets(&second), second.complete, second.deleted),
        (vec![3], true, true)
    );

    for (request, code) in [
        (
            GetRequest {
                key: None,
                ..of("a")
            },
            Code::InvalidArgument,
        ),
        (
            GetRequest {
                max_records: -1,
                ..of("a")
            },
            Code::InvalidArgument,
        ),
        (GetRequest { cursor, ..of("b") }, Code::InvalidArgument),
        (
            GetRequest {
                topic: "other".into(),
                ..of("a")
            },
            Code::NotFound,
        ),
    ] {
        assert_eq!(get(request).await.unwrap_err().code(), code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_ends_before_the_message_limit_and_reports_oversized_records() {
    let node = Node::start().await;
    node.create("t", 1, &[]).await;
    let written = [900 << 10, 3600 << 10, 5 << 20, 1];
    node.write_zeros("t", &written).await;
    let mut service = LookupServiceClient::new(node.channel(0).await);
    let mut request = GetRequest {
        topic: "t".into(),
        key: Some("k".into()),
        history: true,
        max_message_bytes: MESSAGE_LIMIT,
        ..GetRequest::default()
    };
    let mut sizes = Vec::new();
    loop {
        let page = service.get(request.clone()).await.unwrap().into_inner();
        let records = page.records.iter().flat_map(|it| &it.record);
        sizes.extend(records.map(value_size));
        if page.cursor.is_empty() {
            break assert!(page.complete);
        }
        request.cursor = page.cursor;
    }
    assert_eq!(sizes, [Some(written[0]), Some(written[1]), None, Some(1)]);
}
