use dlog_grpc::v1::{
    AlterTopicConfigsRequest, CreateTopicRequest, DeleteTopicRequest, GetClusterRequest,
    GetTopicRequest, ListTopicsRequest,
};
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_types::StatusExt as _;

use crate::common::Node;

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_created_changed_and_deleted() {
    let node = Node::start().await;
    let mut admin = node.admin().await;
    let create = CreateTopicRequest {
        name: "orders".to_owned(),
        partitions: 3,
        configs: [("retention.ms".to_owned(), "1000000".to_owned())].into(),
        ..CreateTopicRequest::default()
    };
    let created = admin
        .create_topic(create.clone())
        .await
        .unwrap()
        .into_inner();
    let topic = created.topic.unwrap();
    let address = node.broker.kafka_addrs()[0].1.to_string();
    assert_eq!(topic.partitions.len(), 3);
    assert!(
        topic
            .partitions
            .iter()
            .all(|it| it.leader_address == address)
    );

    let status = admin.create_topic(create).await.unwrap_err();
    assert_eq!(status.code(), Code::AlreadyExists);
    let details = status.get_error_details();
    assert_eq!(details.error_info().unwrap().reason, "TOPIC_ALREADY_EXISTS");

    let alter = AlterTopicConfigsRequest {
        topic: "orders".to_owned(),
        set: [("max.message.bytes".to_owned(), "5000".to_owned())].into(),
        reset: vec!["retention.ms".to_owned()],
    };
    admin.alter_topic_configs(alter).await.unwrap();
    let asked = GetTopicRequest {
        name: "orders".to_owned(),
    };
    let got = admin.get_topic(asked.clone()).await.unwrap().into_inner();
    let set: Vec<_> = got.configs.iter().filter(|config| config.is_set).collect();
    assert_eq!(set.len(), 1);
    assert_eq!(
        (set[0].name.as_str(), set[0].value.as_deref()),
        ("max.message.bytes", Some("5000"))
    );

    node.create("payments", 1, &[]).await;
    let mut names = Vec::new();
    let mut page = ListTopicsRequest {
        page_size: 1,
        ..ListTopicsRequest::default()
    };
    loop {
        let listed = admin.list_topics(page.clone()).await.unwrap().into_inner();
        names.extend(
            listed
                .topics
                .into_iter()
                .filter(|it| !it.internal)
                .map(|it| it.name),
        );
        page.page_token = listed.next_page_token;
        if page.page_token.is_empty() {
            break;
        }
    }
    assert_eq!(names, ["orders", "payments"]);

    let delete = DeleteTopicRequest {
        name: "orders".to_owned(),
    };
    admin.delete_topic(delete).await.unwrap();
    let status = admin.get_topic(asked).await.unwrap_err();
    assert_eq!(status.code(), Code::NotFound);
    assert_eq!(
        status.get_error_details().error_info().unwrap().metadata["topic"],
        "orders"
    );
    let cluster = admin
        .get_cluster(GetClusterRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(cluster.nodes[0].address, address);
}

#[tokio::test(flavor = "multi_thread")]
async fn reflection_lists_the_services_and_health_works() {
    let node = Node::start().await;
    let service = "distributedlog.v1.ProducerService";
    for service in ["", service] {
        let request = HealthCheckRequest {
            service: service.to_owned(),
        };
        let health = HealthClient::new(node.channel(0).await)
            .check(request)
            .await;
        assert_eq!(
            health.unwrap().into_inner().status(),
            ServingStatus::Serving
        );
    }
    let request = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let mut reflection = ServerReflectionClient::new(node.channel(0).await);
    let answers = reflection
        .server_reflection_info(tokio_stream::iter([request]))
        .await;
    let answer = answers
        .unwrap()
        .into_inner()
        .message()
        .await
        .unwrap()
        .unwrap();
    let Some(MessageResponse::ListServicesResponse(listed)) = answer.message_response else {
        panic!("{answer:?}");
    };
    let names: Vec<_> = listed
        .service
        .iter()
        .map(|service| service.name.as_str())
        .collect();
    for name in [
        service,
        "distributedlog.v1.ConsumerService",
        "distributedlog.v1.LookupService",
        "distributedlog.v1.QueueService",
        "distributedlog.v1.AdminService",
    ] {
        assert!(names.contains(&name), "{names:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_at_its_limit_can_still_check_the_health() {
    let node = Node::start_with_limit(Some(1)).await;
    let mut first = node.admin().await;
    first.get_cluster(GetClusterRequest {}).await.unwrap();
    let mut flood = Vec::new();
    for _ in 0..100 {
        flood.push(node.channel(0).await);
    }
    let mut health = HealthClient::new(node.channel(0).await);
    health.check(HealthCheckRequest::default()).await.unwrap();
    let mut second = node.admin().await;
    let refused = second.get_cluster(GetClusterRequest {}).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    first.get_cluster(GetClusterRequest {}).await.unwrap();

    drop((first, flood, health));
    let served = async { while second.get_cluster(GetClusterRequest {}).await.is_err() {} };
    tokio::time::timeout(crate::common::EVENT_TIMEOUT, served)
        .await
        .unwrap();
}
