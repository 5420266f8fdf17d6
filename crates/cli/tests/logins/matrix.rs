//! Each gRPC method and each HTTP path: without a login, with a wrong password, without rights, with rights to another name, with
//! each right missing in turn, and with exactly the rights in `docs/GRPC.md`.

use dlog_grpc::v1::lookup_service_client::LookupServiceClient;
use dlog_grpc::v1::queue_service_client::QueueServiceClient;
use dlog_grpc::v1::{
    AlterTopicConfigsRequest, CommitRequest, DeleteTopicRequest, FetchRequest, GetRequest,
    GetTopicRequest, PartitionOffset, ProduceAtRequest, ProduceStreamRecords, ReceiveRequest,
    ReceiveStart, receive_request, receive_response,
};
use prost::Message as _;
use tokio_stream::StreamExt as _;

use super::*;
use Operation::{AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
use ResourceType::{Cluster, Group, Topic};

type Right = (Operation, ResourceType);

const METHODS: [(&str, &[Right]); 14] = [
    ("CreateTopic", &[(Create, Topic)]),
    ("DeleteTopic", &[(Delete, Topic)]),
    ("ListTopics", &[(Describe, Topic)]),
    ("GetTopic", &[(Describe, Topic), (DescribeConfigs, Topic)]),
    ("AlterTopicConfigs", &[(AlterConfigs, Topic)]),
    ("GetCluster", &[]),
    ("Fetch", &[(Read, Topic)]),
    ("Get", &[(Read, Topic)]),
    ("Subscribe", &[(Read, Topic), (Read, Group)]),
    ("Commit", &[(Read, Topic), (Read, Group)]),
    ("Receive", &[(Read, Topic), (Read, Group)]),
    ("Produce", &[(Write, Topic)]),
    ("ProduceAt", &[(Write, Topic)]),
    ("ProduceStream", &[(Write, Topic)]),
];

/// Calls a method for the topic and the group with this name.
pub async fn outcome(channel: &Channel, method: &str, login: Option<&str>, name: &str) -> Code {
    let (channel, name) = (channel.clone(), name.to_owned());
    let call = async {
        match method {
            "Fetch" | "Subscribe" | "Commit" => consume(channel, method, login, name).await,
            "Get" => look_up(channel, login, name).await,
            "Receive" => receive(channel, login, name).await,
            "Produce" | "ProduceAt" | "ProduceStream" => write(channel, method, login, name).await,
            _ => administer(channel, method, login, name).await,
        }
    };
    let result = timeout(EVENT_TIMEOUT, call).await.expect(method);
    result
        .inspect_err(|status| println!("{method}: {status}"))
        .err()
        .map_or(Code::Ok, |status| status.code())
}

async fn administer(
    channel: Channel,
    method: &str,
    login: Option<&str>,
    name: String,
) -> Result<(), Status> {
    let mut service = AdminServiceClient::new(channel);
    match method {
        "CreateTopic" => {
            let request = CreateTopicRequest {
                name,
                ..Default::default()
            };
            service.create_topic(with_header(login, request)).await?;
        }
        "DeleteTopic" => {
            let request = with_header(login, DeleteTopicRequest { name });
            service.delete_topic(request).await?;
        }
        "ListTopics" => {
            let request = with_header(login, ListTopicsRequest::default());
            let topics = service.list_topics(request).await?.into_inner().topics;
            if !topics.iter().any(|topic| topic.name == name) {
                return Err(Status::permission_denied("the topic is left out"));
            }
        }
        "GetTopic" => {
            let request = with_header(login, GetTopicRequest { name });
            service.get_topic(request).await?;
        }
        "AlterTopicConfigs" => {
            let request = AlterTopicConfigsRequest {
                topic: name,
                reset: vec!["retention.ms".to_owned()],
                ..Default::default()
            };
            service
                .alter_topic_configs(with_header(login, request))
                .await?;
        }
        "GetCluster" => {
            let request = with_header(login, GetClusterRequest {});
            service.get_cluster(request).await?;
        }
        _ => panic!("{method} has no call"),
    }
    Ok(())
}

async fn consume(
    channel: Channel,
    method: &str,
    login: Option<&str>,
    topic: String,
) -> Result<(), Status> {
    let mut service = ConsumerServiceClient::new(channel);
    let at = Some(At::Edge(Edge::Beginning.into()));
    let (from, group) = (Some(Position { at }), topic.clone());
    match method {
        "Fetch" => {
            let request = FetchRequest {
                topic,
                from,
                ..Default::default()
            };
            service.fetch(with_header(login, request)).await?;
        }
        "Commit" => {
            let offsets = vec![PartitionOffset {
                topic,
                partition: 0,
                offset: 1,
            }];
            let request = CommitRequest {
                group,
                offsets,
                ..Default::default()
            };
            service.commit(with_header(login, request)).await?;
        }
        _ => {
            let start = SubscribeStart {
                topics: vec![topic],
                group,
                from,
                ..Default::default()
            };
            let request = Some(Subscribed::Start(start));
            let requests =
                tokio_stream::once(SubscribeRequest { request }).chain(tokio_stream::pending());
            let mut stream = service.subscribe(with_header(login, requests)).await?;
            while !matches!(next(stream.get_mut()).await?, Answer::Records(_)) {}
        }
    }
    Ok(())
}

async fn look_up(channel: Channel, login: Option<&str>, topic: String) -> Result<(), Status> {
    let request = GetRequest {
        topic,
        key: Some("key".into()),
        ..Default::default()
    };
    let mut service = LookupServiceClient::new(channel);
    let response = service.get(with_header(login, request)).await?;
    assert!(response.get_ref().complete);
    Ok(())
}

async fn receive(channel: Channel, login: Option<&str>, topic: String) -> Result<(), Status> {
    let start = ReceiveStart {
        topics: vec![topic.clone()],
        group: topic,
        max_jobs: 1,
        ..Default::default()
    };
    let request = Some(receive_request::Request::Start(start));
    let requests = tokio_stream::once(ReceiveRequest { request }).chain(tokio_stream::pending());
    let mut service = QueueServiceClient::new(channel);
    let mut stream = service.receive(with_header(login, requests)).await?;
    while let Some(message) = stream.get_mut().message().await? {
        if matches!(message.response, Some(receive_response::Response::Job(_))) {
            return Ok(());
        }
    }
    Err(Status::aborted("the stream has ended"))
}

async fn write(
    channel: Channel,
    method: &str,
    login: Option<&str>,
    topic: String,
) -> Result<(), Status> {
    let mut service = ProducerServiceClient::new(channel);
    let records = vec![OutgoingRecord {
        value: Some("one".into()),
        ..Default::default()
    }];
    if method == "Produce" {
        let request = with_header(login, ProduceRequest { topic, records });
        return service.produce(request).await.map(drop);
    }
    if method == "ProduceAt" {
        let request = ProduceAtRequest {
            topic,
            expected_offset: 1,
            records,
        };
        return service
            .produce_at(with_header(login, request))
            .await
            .map(drop);
    }
    let start = Produced::Start(ProduceStreamStart {
        topic,
        ..Default::default()
    });
    let requests = [start, Produced::Records(ProduceStreamRecords { records })];
    let requests = requests.map(|request| ProduceStreamRequest {
        request: Some(request),
    });
    let mut stream = service
        .produce_stream(with_header(login, tokio_stream::iter(requests)))
        .await?;
    loop {
        let answer = stream.get_mut().message().await?.unwrap();
        if let Some(written) = answer.acknowledgements.first() {
            let Some(error) = &written.results[0].error else {
                return Ok(());
            };
            assert_eq!(error.reason, "TOPIC_AUTHORIZATION_FAILED");
            return Err(Status::permission_denied(&error.message));
        }
    }
}

#[test]
fn each_method_has_a_row() {
    let files = prost_types::FileDescriptorSet::decode(dlog_grpc::v1::DESCRIPTORS).unwrap();
    let services = files.file.iter().flat_map(|file| &file.service);
    let methods = services.flat_map(|service| &service.method);
    let served: BTreeSet<_> = methods.map(|method| method.name()).collect();
    assert_eq!(served, METHODS.map(|(name, _)| name).into());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_method_needs_exactly_its_rights() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &["127.0.0.1"]);
    let server = Server::start(serve(dir, "data", "127.0.0.1"));
    let admin = kafka(server.field("kafka"), ADMIN).await;
    let channel = channel(dir, &server).await;
    for (method, rights) in METHODS {
        for login in [None, Some(basic((ADMIN.0, "wrong")))] {
            let code = outcome(&channel, method, login.as_deref(), "any").await;
            assert_eq!(code, Code::Unauthenticated, "{method}");
        }
        // Each subset of the rights. The user has the others for another name, and a weaker right in place of each.
        for (subset, has_others) in
            (0..1_u32 << rights.len()).flat_map(|subset| [(subset, false), (subset, true)])
        {
            let name = format!("{method}-{subset}-{has_others}");
            if method != "CreateTopic" {
                create(&channel, &name, 1).await;
                produce(&channel, ADMIN, &name).await.unwrap();
            }
            if method == "ProduceAt" {
                let set = [(
                    "dlog.append.condition".to_owned(),
                    Some("required".to_owned()),
                )];
                let topic = dlog_client::ConfigResource::Topic(&name);
                admin.change_settings(topic, &set).await.unwrap();
            }
            if method == "Receive" {
                let start = [((name.clone(), 0), 0)].into();
                admin.set_share_offsets(&name, &start).await.unwrap();
            }
            add_user(&admin, (&name, "pencil")).await;
            for (at, &(operation, kind)) in rights.iter().enumerate() {
                if subset & 1 << at != 0 {
                    allow(&admin, &name, operation, (kind, &name)).await;
                } else if has_others {
                    allow(&admin, &name, operation, (kind, "another")).await;
                    if matches!(operation, Read | Write | Delete) {
                        allow(&admin, &name, Describe, (kind, &name)).await;
                    }
                }
            }
            let expected = match subset.count_ones() as usize == rights.len() {
                true => Code::Ok,
                false => Code::PermissionDenied,
            };
            let login = basic((&name, "pencil"));
            assert_eq!(
                outcome(&channel, method, Some(&login), &name).await,
                expected,
                "{name}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_path_but_those_of_the_health_needs_describe_on_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &["127.0.0.1"]);
    let server = Server::start(serve(dir, "data", "127.0.0.1"));
    let (admin, https) = (kafka(server.field("kafka"), ADMIN).await, encrypted(dir));
    for user in ["none", "other", "exact"] {
        add_user(&admin, (user, "pencil")).await;
    }
    allow(&admin, "other", Describe, (Topic, "*")).await;
    allow(&admin, "exact", Describe, (Cluster, "kafka-cluster")).await;
    // This page links the paths that need no argument.
    let (_, index) = get(&https, &server, "/help", Some(&basic(ADMIN))).await;
    let linked = index
        .split("href=\"")
        .skip(1)
        .filter_map(|rest| rest.split('"').next());
    let paths: Vec<_> = linked
        // The files of the console have no data of the cluster, and the registry has rights of its own.
        .filter(|path| !["/", "/api/v1/openapi.json", "/registry/subjects"].contains(path))
        .chain(["/help", "/cluster/safe-to-stop?node=1", "/unknown"])
        .collect();
    assert!(paths.len() >= 7, "{paths:?}");
    for path in paths {
        for (login, refusal) in [
            (None, Some(401)),
            (Some(("exact", "wrong")), Some(401)),
            (Some(("none", "pencil")), Some(403)),
            (Some(("other", "pencil")), Some(403)),
            (Some(("exact", "pencil")), None),
        ] {
            let (status, _) = get(&https, &server, path, login.map(basic).as_deref()).await;
            match refusal.filter(|_| !path.starts_with("/health/")) {
                Some(refusal) => assert_eq!(status, refusal, "{path} {login:?}"),
                None => assert!([200, 404, 409].contains(&status), "{path}: {status}"),
            }
        }
    }
}
