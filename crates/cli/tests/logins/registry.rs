//! The rights that each route of the schema registry needs.

use Operation::{Alter, AlterConfigs, Create, Delete, Describe, Read, Write};
use ResourceType::{Cluster, Topic};
use serde_json::{Value, json};

use super::console::{Node, password, three_nodes, until};
use super::*;

type Right = (Operation, ResourceType, &'static str);

const CLUSTER: &str = "kafka-cluster";

/// Each user has one of these rights, and the name `uN` of its place.
const RIGHTS: [Right; 10] = [
    (Describe, Topic, "other"),
    (Describe, Topic, "t"),
    (Write, Topic, "t"),
    (AlterConfigs, Topic, "t"),
    (Delete, Topic, "t"),
    (Read, Topic, "_schemas"),
    (Create, Topic, "_schemas"),
    (AlterConfigs, Topic, "_schemas"),
    (Delete, Topic, "_schemas"),
    (Alter, Cluster, CLUSTER),
];

/// Each route, with the right that it needs. `{s}` is a subject of the topic `t`.
const ROUTES: [(&str, Option<Right>); 45] = [
    ("GET /schemas/ids/1", Some((Describe, Topic, "t"))),
    ("GET /schemas/ids/1/schema", Some((Describe, Topic, "t"))),
    ("GET /schemas/ids/1/subjects", Some((Describe, Topic, "t"))),
    ("GET /schemas/ids/1/versions", Some((Describe, Topic, "t"))),
    (
        "GET /schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d",
        Some((Describe, Topic, "t")),
    ),
    ("GET /subjects/{s}/versions", Some((Describe, Topic, "t"))),
    ("GET /subjects/{s}/versions/1", Some((Describe, Topic, "t"))),
    (
        "GET /subjects/{s}/versions/1/schema",
        Some((Describe, Topic, "t")),
    ),
    (
        "GET /subjects/{s}/versions/1/referencedby",
        Some((Describe, Topic, "t")),
    ),
    ("GET /subjects/{s}/metadata", Some((Describe, Topic, "t"))),
    ("GET /config/{s}", Some((Describe, Topic, "t"))),
    ("GET /mode/{s}", Some((Describe, Topic, "t"))),
    ("POST /subjects/{s}", Some((Describe, Topic, "t"))),
    (
        "POST /compatibility/subjects/{s}/versions",
        Some((Describe, Topic, "t")),
    ),
    (
        "POST /compatibility/subjects/{s}/versions/1",
        Some((Describe, Topic, "t")),
    ),
    (
        "GET /dlog/subjects/{s}/topics",
        Some((Describe, Topic, "t")),
    ),
    (
        "GET /dlog/subjects/{s}/versions/1",
        Some((Describe, Topic, "t")),
    ),
    (
        "GET /dlog/topics/other/value/1",
        Some((Describe, Topic, "t")),
    ),
    ("GET /schemas/ids/2", None),
    ("GET /subjects/shared/versions/1", None),
    ("GET /config", None),
    ("GET /mode", None),
    ("GET /contexts", None),
    ("GET /dlog/adopt", Some((Alter, Cluster, CLUSTER))),
    ("GET /dlog/export", Some((Read, Topic, "_schemas"))),
    ("POST /subjects/{s}/versions", Some((Write, Topic, "t"))),
    ("POST /subjects/t-New/versions", Some((Write, Topic, "t"))),
    (
        "POST /subjects/shared/versions",
        Some((Create, Topic, "_schemas")),
    ),
    ("PUT /config/{s}", Some((AlterConfigs, Topic, "t"))),
    ("DELETE /config/{s}", Some((AlterConfigs, Topic, "t"))),
    ("PUT /mode/{s}", Some((AlterConfigs, Topic, "t"))),
    ("DELETE /mode/{s}", Some((AlterConfigs, Topic, "t"))),
    (
        "PUT /config/shared",
        Some((AlterConfigs, Topic, "_schemas")),
    ),
    ("PUT /mode/shared", Some((AlterConfigs, Topic, "_schemas"))),
    ("PUT /config", Some((Alter, Cluster, CLUSTER))),
    ("DELETE /config", Some((Alter, Cluster, CLUSTER))),
    ("PUT /config/:.team:", Some((Alter, Cluster, CLUSTER))),
    ("PUT /mode", Some((Alter, Cluster, CLUSTER))),
    ("DELETE /mode", Some((Alter, Cluster, CLUSTER))),
    ("POST /dlog/import", Some((Alter, Cluster, CLUSTER))),
    ("POST /dlog/adopt", Some((Alter, Cluster, CLUSTER))),
    (
        "DELETE /subjects/{s}/versions/1",
        Some((Delete, Topic, "t")),
    ),
    ("DELETE /subjects/{s}", Some((Delete, Topic, "t"))),
    (
        "DELETE /subjects/shared/versions/1",
        Some((Delete, Topic, "_schemas")),
    ),
    ("DELETE /subjects/shared", Some((Delete, Topic, "_schemas"))),
];

const SUBJECTS: [&str; 3] = ["t-value", "t-shop.Order", ":.team:t-key"];

fn grants((operation, kind, name): Right, needed: Right) -> bool {
    let includes = needed.0 == Describe && [Read, Write, Delete].contains(&operation);
    (kind, name) == (needed.1, needed.2) && (operation == needed.0 || includes)
}

async fn call(node: &Node, user: &str, request: &str, body: &Value) -> (u16, Value) {
    let login = password(if user == ADMIN.0 {
        ADMIN
    } else {
        (user, "pencil")
    });
    let answer = node.call_below("/registry", request, &login, body).await;
    (answer.status, answer.json)
}

async fn start(dir: &Path) -> (Node, Client) {
    write_secrets(dir, &["127.0.0.1"]);
    let node = Node::start(dir, serve(dir, "data", "127.0.0.1"));
    let admin = kafka(node.server.field("kafka"), ADMIN).await;
    for (place, (operation, kind, name)) in RIGHTS.into_iter().enumerate() {
        add_user(&admin, (&format!("u{place}"), "pencil")).await;
        allow(&admin, &format!("u{place}"), operation, (kind, name)).await;
    }
    admin.create_topic("t", 1, 1, &[]).await.unwrap();
    (node, admin)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_route_needs_exactly_its_right() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = start(dir.path()).await;
    let body = json!({"schema": "\"string\"", "mode": "READWRITE"});
    for subject in SUBJECTS {
        assert_eq!(
            call(
                &node,
                ADMIN.0,
                &format!("POST /subjects/{subject}/versions"),
                &body
            )
            .await
            .0,
            200
        );
    }
    call(
        &node,
        ADMIN.0,
        "POST /subjects/shared/versions",
        &json!({"schema": "\"int\""}),
    )
    .await;
    assert_eq!(
        call(&node, "u0", "GET /subjects", &Value::Null).await.1,
        json!(["shared"])
    );
    assert_eq!(
        call(&node, "u0", "GET /schemas", &Value::Null)
            .await
            .1
            .as_array()
            .unwrap()
            .len(),
        1
    );
    let (_, overview) = call(&node, "u0", "GET /dlog/subjects", &Value::Null).await;
    assert_eq!(overview["total"], 1);
    let stealing = json!({"schema": "\"long\"", "references": [{"name": "x", "subject": "t-value", "version": 1}]});
    assert_eq!(
        call(&node, "u6", "POST /subjects/copy/versions", &stealing)
            .await
            .0,
        403
    );
    assert_eq!(
        call(&node, "u3", "PUT /mode/t-key", &json!({"mode": "IMPORT"}))
            .await
            .0,
        403
    );
    for (route, needed) in ROUTES {
        let body = match route {
            "POST /dlog/import" => &json!([]),
            _ if route.starts_with("PUT /config") => &json!({"compatibility": "NONE"}),
            _ if route.starts_with('P') => &body,
            _ => &Value::Null,
        };
        for request in BTreeSet::from(SUBJECTS.map(|subject| route.replace("{s}", subject))) {
            assert_eq!(
                node.call_below("/registry", &request, "", body)
                    .await
                    .status,
                401,
                "{request}"
            );
            for (place, right) in RIGHTS.into_iter().enumerate() {
                let (status, answer) = call(&node, &format!("u{place}"), &request, body).await;
                let is_allowed = needed.is_none_or(|needed| grants(right, needed));
                let is_expected = if is_allowed {
                    [200, 404, 409].contains(&status)
                } else {
                    status == 403
                };
                assert!(is_expected, "{request} with {right:?}: {answer}");
            }
        }
    }
    node.until_logged(&["schemas_changed", "User:u4", "version 1 of t-value"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_uses_only_schemas_that_the_caller_may_read() {
    let dir = tempfile::tempdir().unwrap();
    let (node, admin) = start(dir.path()).await;
    admin.create_topic("other", 1, 1, &[]).await.unwrap();
    for (user, operation) in [("u0", Read), ("u0", Write), ("u1", Read), ("u1", Write)] {
        allow(&admin, user, operation, (Topic, "other")).await;
    }
    call(
        &node,
        ADMIN.0,
        "POST /subjects/t-value/versions",
        &json!({"schema": "\"int\""}),
    )
    .await;
    let post = async |user, path: &str, body| {
        let request = format!("POST /topics/other/{path}");
        node.call(&request, &password((user, "pencil")), body).await
    };
    let (new, all) = (
        json!({"records": [{"value": "7", "value_schema": {"subject": "t-value"}}]}),
        json!({}),
    );
    assert_eq!(post("u0", "records", &new).await.status, 403);
    assert_eq!(post("u1", "records", &new).await.status, 200);
    let value =
        async |user| post(user, "records/query", &all).await.json["records"][0]["value"].clone();
    assert_eq!(value("u1").await["decoded"]["text"], "7");
    let hidden = value("u0").await;
    assert!(
        hidden["decoded"].is_null() && hidden["problem"].as_str().unwrap().contains("DESCRIBE")
    );
    assert_eq!(post("u0", "records/0/0/decoded", &all).await.status, 400);
}

async fn write_directly(client: Client, offset: Option<i64>) -> Result<(), ClientError> {
    let mut producer =
        dlog_client::Producer::new(client, "_schemas", dlog_client::ProducerConfig::default())
            .await?;
    let record = dlog_client::Outgoing {
        key: Some(br#"{"keytype":"NOOP","magic":0}"#),
        ..dlog_client::Outgoing::default()
    };
    match offset {
        Some(offset) => producer.append_at(offset, &[record]).await.map(drop),
        None => producer.send(record).await.and(producer.flush().await),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_topic_needs_read_and_an_owned_one_needs_alter_on_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (node, admin) = start(dir.path()).await;
    add_user(&admin, BILLING).await;
    allow(&admin, BILLING.0, Operation::All, (Topic, "*")).await;
    let billing = kafka(node.server.field("kafka"), BILLING).await;
    billing.create_topic("_schemas", 1, 1, &[]).await.unwrap();
    write_directly(billing.clone(), None).await.unwrap();
    let status = async |user| call(&node, user, "GET /subjects", &Value::Null).await.0;
    assert_eq!([status("u1").await, status("u5").await], [403, 200]);

    let adopted = as_admin(dir.path(), &node.server, &["schema", "adopt", "--yes"]);
    assert!(adopted.starts_with("adopted"), "{adopted}");
    assert_eq!(status("u1").await, 200);
    let (topic, off) = (
        dlog_client::ConfigResource::Topic("_schemas"),
        [("dlog.append.condition".to_owned(), None)],
    );
    for result in [
        write_directly(billing.clone(), Some(1)).await,
        billing.change_settings(topic, &off).await,
        billing.add_partitions("_schemas", 2).await,
        billing.delete_topic("_schemas").await,
    ] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains("access to the topic is denied"), "{error}");
    }
    let error = write_directly(admin.clone(), Some(1)).await.unwrap_err();
    assert!(error.to_string().contains("written directly"), "{error}");
    admin.change_settings(topic, &off).await.unwrap();
    admin.delete_topic("_schemas").await.unwrap();
}

/// Two of the nodes do not lead `_schemas`, and the listener of its leader would ask them for a login.
#[tokio::test(flavor = "multi_thread")]
async fn each_node_of_a_secured_cluster_accepts_changes() {
    let dir = tempfile::tempdir().unwrap();
    let command = three_nodes(dir.path());
    let nodes = [0, 1, 2].map(|at| Node::start(dir.path(), command(at)));
    for (node, (id, schema)) in nodes.iter().zip([(1, "int"), (2, "long"), (3, "double")]) {
        let body = json!({"schema": format!("\"{schema}\"")});
        let answer = until("a login", async || {
            let (status, answer) = call(node, ADMIN.0, "POST /subjects/a/versions", &body).await;
            (status != 401).then_some(answer)
        });
        assert_eq!(answer.await, json!({"id": id}));
    }
}
