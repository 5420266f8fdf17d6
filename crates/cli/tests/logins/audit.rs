//! The lines of the audit log for requests of the REST API.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, TopicName,
    TransactionalId,
};
use serde_json::{Value, json};

use super::console::{Node, password, three_nodes, until};
use super::*;

/// Routes that change nothing, in spite of their method.
const READING: [&str; 10] = [
    "POST /mirror/cutover/plan",
    "POST /topics/{topic}/records/{partition}/{offset}/decoded",
    "POST /topics/{topic}/trim/plan",
    "POST /topics/{topic}/redrive/plan",
    "POST /topics/{topic}/records/query",
    "POST /topics/{topic}/records/lookup",
    "POST /group/offsets/plan",
    "POST /acls/check",
    // `GET /signed-on` writes the line of a sign-on.
    "POST /sign-on",
    "PUT /sign-on",
];

/// Sends changes as the administrator, and finds the routes without a line.
struct Auditor<'a> {
    /// The first one gets the requests.
    nodes: Vec<&'a Node>,
    session: String,
    /// The changing routes of `openapi.json` that have not written a line yet.
    silent: BTreeSet<String>,
}

impl<'a> Auditor<'a> {
    async fn new(node: &'a Node) -> Self {
        let description = node.read("/openapi.json").await;
        let mut silent = BTreeSet::new();
        for (path, methods) in description["paths"].as_object().unwrap() {
            let methods = methods.as_object().unwrap().keys();
            let changing = methods.filter(|method| *method != "get");
            silent.extend(changing.map(|method| format!("{} {path}", method.to_uppercase())));
        }
        silent.retain(|route| !READING.contains(&&**route));
        Self {
            nodes: vec![node],
            session: String::new(),
            silent,
        }
    }

    /// The number of lines in the audit logs that name the administrator.
    fn lines(&self) -> usize {
        let is_of_admin = |line: &String| line.contains("\"audit\"") && line.contains("User:admin");
        let lines = self.nodes.iter().flat_map(|node| node.lines());
        lines.filter(is_of_admin).count()
    }

    /// Sends a request about the topic `orders` or the node 2. It must succeed.
    async fn change(&mut self, request: &str, body: Value) {
        let before = self.lines();
        let filled = request.replace("{topic}", "orders").replace("{node}", "2");
        let answer = self.nodes[0].call(&filled, &self.session, &body).await;
        assert!([200, 204].contains(&answer.status), "{request}: {answer:?}");
        if let Some(cookie) = answer.cookie {
            self.session = cookie;
        }
        if self.lines() > before {
            self.silent.remove(request.split('?').next().unwrap());
        }
    }

    async fn change_topics_and_groups(&mut self) {
        let node = self.nodes[0];
        let new = json!({ "name": "orders", "partitions": 1, "replicas": 1 });
        self.change("POST /topics", new).await;
        let grow = json!({ "partitions": { "expected": 1, "total": 2 } });
        self.change("PATCH /topics/{topic}", grow).await;
        let headers = json!([{ "key": "dead-letter-topic", "value": "orders" }]);
        let records = json!([{ "value": "one", "partition": 0, "headers": headers }]);
        self.change(
            "POST /topics/{topic}/records",
            json!({ "records": records }),
        )
        .await;
        let letters = json!([{ "partition": 0, "offset": 0 }]);
        let redrive = json!({ "dead_letters": letters, "ignores_history": true });
        self.change("POST /topics/{topic}/redrive", redrive).await;
        let id = &node.read("/topics/orders").await["id"];
        let plan = json!({ "id": id, "cuts": [{ "partition": 0, "from": "0", "to": "1" }] });
        self.change("POST /topics/{topic}/trim", plan).await;

        let admin = kafka(node.server.field("kafka"), ADMIN).await;
        let offsets = [(("orders".to_owned(), 0), 0)].into();
        admin.set_offsets("g", &offsets).await.unwrap();
        let moves = json!([{ "topic": "orders", "partition": 0, "from": "0", "to": "1" }]);
        self.change("POST /group/offsets?id=g", json!({ "moves": moves }))
            .await;
        let group = node.read("/group?id=g").await;
        let delete = format!(
            "DELETE /group?id=g&version={}",
            group["version"].as_str().unwrap()
        );
        self.change(&delete, Value::Null).await;

        let start_ms = begin_transaction(&admin, "t").await.to_string();
        let abort = json!({ "coordinated": { "id": "t", "start_ms": start_ms } });
        self.change("POST /transaction/abort", abort).await;
    }

    async fn change_access(&mut self) {
        let user = json!({ "user": "ann", "password": "pencil" });
        self.change("PUT /users", user).await;
        self.change("DELETE /users?user=ann", Value::Null).await;
        let fields = [
            ("principal", "User:ann"),
            ("host", "*"),
            ("permission", "ALLOW"),
            ("operation", "READ"),
            ("resource_type", "TOPIC"),
            ("pattern_type", "LITERAL"),
            ("name", "orders"),
        ];
        self.change("POST /acls", Value::from_iter(fields)).await;
        let query = fields
            .map(|(name, value)| format!("{name}={value}"))
            .join("&");
        self.change(&format!("DELETE /acls?{query}"), Value::Null)
            .await;
        let quota = json!({ "user": "ann", "producer_byte_rate": 5000 });
        self.change("PUT /quotas", quota).await;
        let quota = json!({ "user": "ann", "consumer_byte_rate": 5000 });
        self.change("PATCH /quotas", quota).await;
        let setting = json!({ "name": "log.retention.ms", "value": "9d" });
        self.change("PATCH /settings", setting).await;
    }

    async fn change_mirror(&mut self, dir: &Path) {
        let mut open = dlog();
        open.args(["serve", "--kafka=127.0.0.1:0", "--http=off", "--data-dir"]);
        open.arg(dir.join("source"));
        let (source, server) = (Server::start(open), &self.nodes[0].server);
        let from = source.field("kafka");
        printed(dlog().args(["topic", "create", "copied", "--bootstrap", from]));
        as_admin(dir, server, &["mirror", "create", "old", "--from", from]);
        self.change(
            "POST /mirror/pause",
            json!({ "name": "old", "is_paused": true }),
        )
        .await;
        as_admin(dir, server, &["topic", "delete", "copied"]);
        as_admin(dir, server, &["mirror", "delete", "old"]);
    }

    /// Node 3 is down, so a move to it does not end, and neither does the removal of the node that the replica leaves.
    async fn change_nodes(&mut self) {
        let node = self.nodes[0];
        let moving = |from, to| json!({ "topic": "orders", "partition": 0, "expected": [from], "replicas": [to] });
        self.change("POST /moves", moving(1, 2)).await;
        until("the end of the move", async || {
            (node.read("/moves").await["moves"] == json!([])).then_some(())
        })
        .await;
        self.change("POST /moves", moving(2, 3)).await;
        let replicas = &node.read("/nodes/2/removal").await["replicas"];
        self.change(
            "POST /nodes/{node}/removal",
            json!({ "replicas": replicas }),
        )
        .await;
        self.change("DELETE /nodes/{node}/removal", Value::Null)
            .await;
    }
}

/// Begins a transaction on a cluster of one node. Returns its start.
async fn begin_transaction(admin: &Client, id: &'static str) -> i64 {
    let find = FindCoordinatorRequest::default()
        .with_key_type(1)
        .with_key(id.into());
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(id.into())))
        .with_transaction_timeout_ms(600_000);
    let producer = until("a producer id", async || {
        admin.call(&find, 3).await.unwrap();
        Some(admin.call(&init, 4).await.unwrap()).filter(|answer| answer.error_code == 0)
    })
    .await;
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(TopicName("orders".into()))
        .with_partitions(vec![1]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(TransactionalId(id.into()))
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    admin.call(&add, 3).await.unwrap();
    admin.transaction(id).await.unwrap().start_ms
}

#[tokio::test(flavor = "multi_thread")]
async fn each_changing_route_writes_a_line_with_its_user() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let nodes = three_nodes(dir);
    let start = |at| {
        let mut command = nodes(at);
        command.args([
            "--default-replication-factor=1",
            "--offsets-topic-num-partitions=1",
            "--transaction-state-log-num-partitions=1",
        ]);
        Node::start(dir, command)
    };
    let first = start(0);
    let mut auditor = Auditor::new(&first).await;
    let form = json!({ "user": ADMIN.0, "password": ADMIN.1 });
    auditor.change("POST /session", form).await;
    auditor.change_topics_and_groups().await;
    auditor.change_access().await;
    auditor.change_mirror(dir).await;
    auditor.change("POST /moves/rebalance", json!({})).await;

    let [second, third] = [1, 2].map(start);
    auditor.nodes.push(&second);
    first.until_three_vote(dir, 3).await;
    third.server.stop(Signal::KILL);
    auditor.change_nodes().await;

    let topic = first.read("/topics/orders").await;
    let delete = format!(
        "DELETE /topics/{{topic}}?id={}",
        topic["id"].as_str().unwrap()
    );
    auditor.change(&delete, Value::Null).await;
    auditor.change("DELETE /session", Value::Null).await;
    assert_eq!(auditor.silent, BTreeSet::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_logins_and_refused_requests_have_lines() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &["127.0.0.1"]);
    let mut command = serve(dir, "data", "127.0.0.1");
    command.arg("--console-read-only=true");
    let node = Node::start(dir, command);
    add_user(&kafka(node.server.field("kafka"), ADMIN).await, BILLING).await;

    let (admin, billing) = (password(ADMIN), password(BILLING));
    for (request, header, texts) in [
        (
            "GET /topics/secret",
            &*billing,
            ["\"denied\"", "User:billing", "secret"],
        ),
        (
            "GET /settings",
            &billing,
            ["\"denied\"", "User:billing", "DESCRIBE_CONFIGS"],
        ),
        (
            "DELETE /users?user=x",
            &admin,
            ["read_only", "User:admin", "DELETE /api/v1/users\""],
        ),
        (
            "GET /topics",
            "",
            ["no_login", "User:ANONYMOUS", "GET /api/v1/topics"],
        ),
        (
            "GET /nodes",
            "origin: null",
            ["no_access", "127.0.0.1", "GET /api/v1/nodes"],
        ),
    ] {
        let answer = node.call(request, header, &Value::Null).await;
        assert!([401, 403].contains(&answer.status), "{request}: {answer:?}");
        node.until_logged(&[&["\"audit\""], &texts[..]].concat())
            .await;
    }
    for user in ["billing", "line\nbreak"] {
        let form = json!({ "user": user, "password": "wrong" });
        assert_eq!(node.send_form(&form).await, None);
    }
    let failed = node
        .lines()
        .into_iter()
        .filter(|line| line.contains("login_failed"));
    assert_eq!(failed.count(), 2);

    let printed = as_admin(dir, &node.server, &["acl", "denied"]);
    assert!(printed.contains("secret"), "{printed}");
}
