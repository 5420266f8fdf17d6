//! Streams groups (KIP-1071) in a running server.

use std::time::Duration;

use dlog_broker::observe::admin::{Question, Reply};
use dlog_client::{Client, ClientConfig, CoordinatorKind};
use dlog_metadata::MetadataRecord;
use dlog_metadata::record::STREAMS_VERSION;
use dlog_protocol::newer::streams::{
    DescriptionUpdateRequest, HeartbeatRequest, HeartbeatResponse, InternalTopic, KeyValue,
    Subtopology, Topology, status,
};
use dlog_security::AccessMode;
use dlog_security::acl::{Operation, ResourceType};
use kafka_protocol::ResponseError;

use crate::common::bucket::ask;
use crate::common::metadata::allow_anonymous;
use crate::common::{Server, start};

const GROUP: &str = "app";

async fn connected() -> (Server, Client) {
    let server = start().await;
    let config = ClientConfig::new(server.address().to_string());
    (server, Client::connect(config).await.unwrap())
}

fn joining(sources: &[&str], changelog: InternalTopic) -> HeartbeatRequest {
    let part = Subtopology {
        id: "0".to_owned(),
        source_topics: sources.iter().map(|&it| it.to_owned()).collect(),
        changelogs: vec![changelog],
        ..Subtopology::default()
    };
    HeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology {
            epoch: 0,
            subtopologies: vec![part],
        }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("p".to_owned()),
        ..HeartbeatRequest::default()
    }
}

fn changelog(cleanup_policy: &str) -> InternalTopic {
    let configs = vec![KeyValue {
        key: "cleanup.policy".to_owned(),
        value: cleanup_policy.to_owned(),
    }];
    InternalTopic {
        name: "app-changelog".to_owned(),
        configs,
        ..InternalTopic::default()
    }
}

/// Repeats a heartbeat until its answer is the awaited one.
async fn until(
    client: &Client,
    request: &HeartbeatRequest,
    is_awaited: impl Fn(&HeartbeatResponse) -> bool,
) -> HeartbeatResponse {
    let repeat = async {
        loop {
            let coordinator = client
                .coordinator(CoordinatorKind::Group, GROUP)
                .await
                .unwrap();
            let response = coordinator.call(request, 1).await.unwrap();
            if is_awaited(&response) {
                return response;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), repeat)
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_gets_its_internal_topics_and_tasks() {
    let (server, client) = connected().await;
    client.create_topic("small", 1, 1, &[]).await.unwrap();
    client.create_topic("large", 2, 1, &[]).await.unwrap();
    let request = joining(&["small", "large"], changelog("compact"));
    until(&client, &request, |it| {
        it.active_tasks.as_ref().is_some_and(|it| !it.is_empty())
    })
    .await;
    let image = server.broker.state().image();
    let created = image.topic("app-changelog").unwrap();
    assert_eq!(
        (
            created.partitions.len(),
            &*created.configs["cleanup.policy"]
        ),
        (2, "compact")
    );
    let group = client.group(GROUP).await.unwrap();
    assert_eq!(
        (group.kind, &*group.state, &*group.assignor),
        ("streams", "Stable", "sticky")
    );
    assert_eq!(
        group.members[0].assigned,
        [
            ("large".to_owned(), vec![0, 1]),
            ("small".to_owned(), vec![0])
        ]
        .into()
    );
    assert_eq!(
        client.streams_tasks(GROUP).await.unwrap()["m"].active,
        ["0_0", "0_1"]
    );
    assert_eq!(
        client.groups(&[], &["streams".to_owned()]).await.unwrap()[0].group,
        GROUP
    );
    let update = DescriptionUpdateRequest {
        group_id: GROUP.to_owned(),
        ..Default::default()
    };
    assert_eq!(
        client.call(&update, 0).await.unwrap().error_code,
        ResponseError::UnsupportedVersion.code()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_learns_why_it_gets_no_tasks() {
    let (server, client) = connected().await;
    for source in ["__consumer_offsets", "a b"] {
        let refused = until(&client, &joining(&[source], changelog("compact")), |_| true).await;
        assert_eq!(
            refused.error_code,
            ResponseError::StreamsInvalidTopology.code()
        );
    }
    client.create_topic("lines", 1, 1, &[]).await.unwrap();
    let waiting = until(&client, &joining(&["lines"], changelog("none")), |it| {
        it.error_code == 0
    })
    .await;
    let missing = waiting.statuses.unwrap().pop().unwrap();
    assert_eq!(missing.code, status::MISSING_INTERNAL_TOPICS);
    assert!(
        missing.detail.contains("Creation failed: app-changelog")
            && missing.detail.contains("cleanup.policy"),
        "{missing:?}"
    );
    assert_eq!(client.group(GROUP).await.unwrap().state, "NotReady");
    let question = Question::Why {
        group: GROUP.into(),
    };
    let Reply::Why(found) = ask(&server, &question).await else {
        panic!("no explanation");
    };
    assert_eq!(
        Vec::from_iter(found.causes.iter().map(|it| &*it.kind)),
        ["not_ready"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_topics_need_the_right_to_create_them() {
    let (server, client) = connected().await;
    client.create_topic("lines", 1, 1, &[]).await.unwrap();
    let allow = |kind, name, operation| MetadataRecord::AclAdded {
        acl: allow_anonymous(kind, name, operation),
    };
    let rights = vec![
        allow(ResourceType::Group, GROUP, Operation::Read),
        allow(ResourceType::Topic, "*", Operation::Describe),
        MetadataRecord::AccessModeChanged {
            mode: AccessMode::On,
        },
    ];
    server.change_metadata(rights).await;
    let request = joining(&["lines"], changelog("compact"));
    let waiting = until(&client, &request, |it| it.error_code == 0).await;
    let detail = waiting.statuses.unwrap().pop().unwrap().detail;
    assert!(
        detail.contains("Unauthorized to CREATE on topics app-changelog"),
        "{detail}"
    );
    let exists = || {
        server
            .broker
            .state()
            .image()
            .topic("app-changelog")
            .is_some()
    };
    assert!(!exists());

    let create = allow(ResourceType::Topic, "app-changelog", Operation::Create);
    server.change_metadata(vec![create]).await;
    until(&client, &request, |_| exists()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_member_joins_while_a_node_has_an_older_release() {
    let (server, client) = connected().await;
    let request = joining(&["lines"], changelog("compact"));
    until(&client, &request, |it| it.error_code == 0).await;
    let older = MetadataRecord::BrokerRegistered {
        node_id: 9,
        endpoints: Vec::new(),
        rack: None,
        directory_id: None,
        epoch: 1 << 40,
        reads: STREAMS_VERSION - 1,
        run: None,
    };
    server.change_metadata(vec![older]).await;
    let refused = until(&client, &request, |_| true).await;
    assert_eq!(refused.error_code, ResponseError::UnsupportedVersion.code());
    assert!(
        refused
            .error_message
            .unwrap()
            .contains("newer release on node 9")
    );
}
