//! The commands and the console's API decode and encode records.

use dlog_system_tests::command::Cli;
use dlog_system_tests::wait_for;

use super::*;

const AVRO: &str = r#"{"type":"record","name":"Order","fields":[{"name":"n","type":"long"},{"name":"item","type":"string"},
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":30,"scale":2}},
    {"name":"at","type":{"type":"long","logicalType":"timestamp-micros"}}]}"#;

const ORDER: &str = r#"{"n":9007199254740993,"item":"tea","price":"12345678901234567890.10","at":"2026-12-17T06:00:00.000001Z"}"#;

struct Node {
    _dir: tempfile::TempDir,
    server: Server,
    cli: Cli,
    registry: Registry,
    console: Registry,
}

/// Starts a node with the subjects `orders-key` and `orders-value`, whose ids are 1 and 2.
fn start() -> Node {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let (cli, registry) = (Cli::new(server.kafka), Registry::of(&server));
    cli.run(&["topic", "create", "orders", "--partitions", "1"])
        .unwrap();
    registry.register("orders-key", &json!({"schema": "\"string\""}));
    registry.register("orders-value", &json!({"schema": AVRO}));
    let console = Registry(registry.0, "/api/v1");
    Node {
        _dir: dir,
        server,
        cli,
        registry,
        console,
    }
}

impl Node {
    fn produce(&self, topic: &str, flags: &[&str], input: &str) -> Result<String> {
        self.cli
            .run_with(&[&["produce", topic], flags].concat(), input.as_bytes())
    }

    fn consume(&self, topic: &str, flags: &[&str]) -> Result<String> {
        self.cli.run(
            &[
                &["consume", topic, "--from", "beginning", "--decode"],
                flags,
            ]
            .concat(),
        )
    }

    fn post(&self, path: &str, body: &Value) -> (u16, Value) {
        let (request, body) = (format!("POST /topics/{path}"), body.to_string());
        self.console
            .send(&request, "content-type: application/json\r\n", &body)
            .unwrap()
    }

    #[track_caller]
    fn query(&self, topic: &str, mut query: Value) -> Vec<Value> {
        query["order"] = "oldest".into();
        let (status, answer) = self.post(&format!("{topic}/records/query"), &query);
        assert_eq!(status, 200, "{answer}");
        answer["records"].as_array().unwrap().clone()
    }
}

#[test]
fn the_commands_encode_and_decode_each_format_exactly() {
    let node = start();
    let money = json!({"schemaType": "PROTOBUF", "schema": "syntax = 'proto3'; message Money { int64 cents = 1; }"});
    node.registry.register(":.team:money", &money);
    let proto = "syntax = 'proto3'; import 'm'; message First {} message Bill { Money sum = 1; }";
    let references = json!([{"name": "m", "subject": "money", "version": 1}]);
    node.registry.register(
        ":.team:bills-value",
        &json!({"schemaType": "PROTOBUF", "schema": proto, "references": references}),
    );
    node.registry.register(
        "notes-value",
        &json!({"schemaType": "JSON", "schema": r#"{"required":["z"]}"#}),
    );
    for (topic, flags, json) in [
        ("orders", &["--schema"][..], ORDER),
        (
            "bills",
            &["--schema", ":.team:bills-value:1", "--message", "Bill"],
            r#"{"sum":{"cents":"9007199254740993"}}"#,
        ),
        (
            "notes",
            &["--schema", "notes-value:latest"],
            r#"{"z":1.10,"a":9007199254740993}"#,
        ),
    ] {
        node.produce(topic, flags, &format!("\u{feff}{json}\r\n\r\n"))
            .unwrap();
        assert_eq!(node.consume(topic, &[]).unwrap(), format!("{json}\n"));

        // A line has the bytes for a plain copy, and the JSON for a new encoding.
        let line = node.consume(topic, &["--json"]).unwrap();
        assert!(
            line.contains(&format!(r#""value_decoded":{json},"value_schema_id":"#)),
            "{line}"
        );
        node.produce(topic, &["--input", "json"], &line).unwrap();
        let others = format!("{line}{{\"value\":{json}}}\n{}", json!({"value": json}));
        node.produce(topic, &[flags, &["--input", "json"]].concat(), &others)
            .unwrap();
        let all = node.consume(topic, &[]).unwrap();
        assert_eq!(all, format!("{json}\n").repeat(2 + others.lines().count()));
    }
}

#[test]
fn values_may_span_lines_or_form_a_list() {
    let node = start();
    let pretty = ORDER.replace(',', ",\r\n  ");
    node.produce("orders", &["--schema"], &format!("{pretty}\n{pretty}"))
        .unwrap();
    node.produce("orders", &["--schema"], &format!("[\n{pretty},{ORDER}\n]"))
        .unwrap();
    assert_eq!(
        node.consume("orders", &[]).unwrap(),
        format!("{ORDER}\n").repeat(4)
    );

    node.registry.register(
        "lists-value",
        &json!({"schema": r#"{"type":"array","items":"int"}"#}),
    );
    node.produce("lists", &["--schema"], "[1, 2]\n[]\n")
        .unwrap();
    assert_eq!(node.consume("lists", &[]).unwrap(), "[1,2]\n[]\n");
}

#[test]
fn the_commands_name_what_does_not_fit() {
    let node = start();
    let wrong = ORDER.replace("\"tea\"", "5");
    let flags = ["--schema", "--key-schema", "-k", "|"];
    let error = node
        .produce("orders", &flags, &format!("\"k\"|{ORDER}\n\"l\"|{wrong}\n"))
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("line 2 of standard input") && error.contains("Order.item"),
        "{error}"
    );
    let error = node
        .produce(
            "orders",
            &["--schema", "--input", "whole"],
            &wrong.replace(',', ",\n"),
        )
        .unwrap_err()
        .to_string();
    assert!(error.contains("line 2: Order.item"), "{error}");
    // Readers of the topic would take the id 2 of this context for that of `orders-value`.
    for name in ["A", "B"] {
        node.registry
            .register(&format!(":.team:{name}"), &record(name, &[]));
    }
    let error = node
        .produce("orders", &["--schema", ":.team:B"], "{}")
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("resolve the id 2 to a schema in the context ."),
        "{error}"
    );
    let missing = node.cli.output(&["produce", "other", "--schema"]).unwrap();
    assert_eq!(missing.status.code(), Some(3));

    // Text, two binary numbers, and a tombstone are no failures.
    node.produce(
        "orders",
        &["--input", "hex"],
        "6b 68\n0000019b2c000000 0000000000000005\n6b -\n",
    )
    .unwrap();
    assert_eq!(
        node.consume("orders", &["--key", "k", "--null-marker", "-"])
            .unwrap(),
        format!("{ORDER}\nh\n-\n")
    );
    node.produce(
        "orders",
        &["--input", "hex"],
        "000000000202\n000000006300\n",
    )
    .unwrap();
    let output = node
        .cli
        .output(&["consume", "orders", "-o", "beginning", "--decode", "--json"])
        .unwrap();
    let (lines, notes) = (
        String::from_utf8(output.stdout).unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    );
    assert_eq!((output.status.code(), lines.lines().count()), (Some(1), 6));
    for text in [
        "offset 4 of orders/0 is not decoded: it does not fit the schema 2: Order.item",
        "has no schema 99",
        "cannot be decoded: 2",
    ] {
        assert!(notes.contains(text), "{notes}");
    }
}

#[test]
fn the_console_searches_and_downloads_decoded_records() {
    let node = start();
    let new = |key: &str, value: &str| {
        let schema = |subject: &str| json!({"subject": subject});
        json!({"records": [{"key": key, "key_schema": schema("orders-key"), "value": value, "value_schema": schema("orders-value")}]})
    };
    let long = ORDER
        .replace("tea", &"x".repeat(5000))
        .replace("993", "992");
    for (key, value) in [("\"a\"", ORDER), ("\"b\"", &long)] {
        assert_eq!(node.post("orders/records", &new(key, value)).0, 200);
    }
    let (status, error) = node.post(
        "orders/records",
        &new("\"c\"", &ORDER.replace("\"tea\"", "\n5")),
    );
    assert!(
        status == 400
            && error["message"]
                .as_str()
                .unwrap()
                .contains("line 2: Order.item"),
        "{error}"
    );
    node.produce("orders", &["--input", "hex"], "000000000202\n")
        .unwrap();

    let all = node.query("orders", json!({}));
    let expected = json!({"format": "avro", "schema_id": 2, "is_pasted": false, "text": ORDER, "bytes": ORDER.len(), "is_cut": false});
    assert_eq!(all[0]["value"]["decoded"], expected);
    assert_eq!(all[1]["value"]["decoded"]["is_cut"], true);
    assert!(
        all[2]["value"]["problem"]
            .as_str()
            .unwrap()
            .contains("Order.item")
    );
    for (filter, offset) in [
        (
            json!({"field": "json", "name": "n", "test": "is", "text": "9007199254740993"}),
            "0",
        ),
        (
            json!({"field": "value", "test": "has", "text": "740992"}),
            "1",
        ),
        (json!({"field": "key", "test": "is", "text": "b"}), "1"),
        (
            json!({"field": "value", "test": "is", "text": "000000000202", "is_hex": true}),
            "2",
        ),
    ] {
        let found = node.query("orders", json!({"filters": [filter]}));
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| &it["offset"])),
            [offset],
            "{filter}"
        );
    }
    let download = |path: &str| node.post(&format!("orders/records/0/{path}"), &json!({}));
    assert_eq!(
        download("1/decoded").1,
        serde_json::from_str::<Value>(&long).unwrap()
    );
    assert_eq!(download("2/decoded").0, 400);
    let line = node.consume("orders", &["--json", "--count", "1"]).unwrap();
    assert_eq!(
        download("0/decoded?part=record").1,
        serde_json::from_str::<Value>(&line).unwrap()
    );
}

#[test]
fn a_header_names_a_schema_and_a_pasted_one_wins() {
    let node = start();
    let (_, key) = node
        .registry
        .send(
            "GET /schemas/ids/1",
            "confluent-accept-unknown-properties: true\r\n",
            "",
        )
        .unwrap();
    let header = json!({"key": "__value_schema_id", "value_hex": format!("01{}", key["guid"].as_str().unwrap().replace('-', ""))});
    let line = json!({"value_hex": "0261", "headers": [header]});
    node.produce("other", &["--input", "json"], &line.to_string())
        .unwrap();
    assert_eq!(node.consume("other", &[]).unwrap(), "\"a\"\n");

    let shown = |text: &str| {
        node.query("other", json!({"schemas": {"value": {"text": text}}}))[0]["value"]["decoded"]
            .clone()
    };
    assert_eq!(
        [
            &shown("\"bytes\"")["text"],
            &shown("\"bytes\"")["is_pasted"]
        ],
        [&json!("\"YQ==\""), &json!(true)]
    );
    assert_eq!(shown("\"double\"")["text"], "\"a\"");
    let (status, error) = node.post(
        "other/records/query",
        &json!({"schemas": {"key": {"text": "\n{\"type\": \"x\"}"}}}),
    );
    assert!(
        status == 400 && error["message"].as_str().unwrap().starts_with("line 2: "),
        "{error}"
    );
}

#[test]
fn a_key_with_a_schema_is_looked_up_by_its_json() {
    let node = start();
    node.cli
        .run(&[
            "topic",
            "alter",
            "orders",
            "--config",
            "dlog.key.index=true",
        ])
        .unwrap();
    let record = json!({"key": "\"a\"", "key_schema": {"subject": "orders-key"}, "value": ORDER, "value_schema": {"subject": "orders-value"}});
    assert_eq!(
        node.post("orders/records", &json!({"records": [record]})).0,
        200
    );
    let printed = node
        .cli
        .run(&["get", "orders", "\"a\"", "--key-schema", "--decode"]);
    assert_eq!(printed.unwrap(), format!("{ORDER}\n"));
    let request = json!({"key": "\"a\"", "key_schema": {"subject": "orders-key"}, "decode": true});
    let (_, found) = node.post("orders/records/lookup", &request);
    assert_eq!(
        found["records"][0]["value_decoded"]["item"], "tea",
        "{found}"
    );
    node.registry
        .register("orders-key", &json!({"schema": r#"["string","null"]"#}));
    let output = node
        .cli
        .output(&["get", "orders", "\"a\"", "--key-schema"])
        .unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("--key-schema orders-key:VERSION"));
    // The index has only the encoded key.
    let filter = json!({"filters": [{"field": "key", "test": "is", "text": "a"}]});
    assert_eq!(node.query("orders", filter.clone()).len(), 1);
    // Its schema may also belong to the subject of another topic.
    node.cli
        .run(&[
            "topic",
            "create",
            "other",
            "--config",
            "dlog.key.index=true",
        ])
        .unwrap();
    assert_eq!(
        node.post("other/records", &json!({"records": [record]})).0,
        200
    );
    assert_eq!(node.query("other", filter).len(), 1);
}

#[test]
fn tiny_records_with_huge_json_take_little_work() {
    let node = start();
    node.registry.register(
        "nulls-value",
        &json!({"schema": r#"{"type":"array","items":"null"}"#}),
    );
    node.produce(
        "nulls",
        &["--input", "hex"],
        &"000000000380897a00\n".repeat(20_000),
    )
    .unwrap();
    let search = json!({"filters": [{"field": "value", "test": "has", "text": "x"}]});
    let (_, found) = node.post("nulls/records/query", &search);
    assert_eq!(
        [&found["records"], &found["gaps"][0]["reason"]],
        [&json!([]), &json!("undecoded")]
    );
    let shown = node.query("nulls", json!({"limit": 100}));
    assert!(
        shown[99]["value"]["problem"]
            .as_str()
            .unwrap()
            .contains("of its batch are too large")
    );
    assert!(node.server.peak_resident_bytes().unwrap() < 500 << 20);
}

#[test]
fn the_records_of_coordinators_are_decoded() {
    let node = start();
    node.produce("orders", &[], "one\n").unwrap();
    node.cli
        .run(&[
            "consume",
            "orders",
            "-g",
            "billing",
            "-o",
            "beginning",
            "-n",
            "1",
        ])
        .unwrap();
    let mut connection = dlog_system_tests::wire::Connection::connect(node.server.kafka).unwrap();
    wait_for("a producer id", || {
        use kafka_protocol::messages::{
            FindCoordinatorRequest, InitProducerIdRequest, TransactionalId,
        };
        let find = FindCoordinatorRequest::default()
            .with_key("pay".into())
            .with_key_type(1);
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId("pay".into())));
        connection.call(1, &find).unwrap();
        (connection
            .call(1, &init.with_transaction_timeout_ms(7000))
            .unwrap()
            .error_code
            == 0)
            .then_some(())
    })
    .unwrap();

    let lines = node.consume("__consumer_offsets", &["--json"]).unwrap();
    let records = dlog_system_tests::command::json_lines(&lines).unwrap();
    for record in &records {
        assert_eq!(record["key_decoded"]["group"], "billing", "{record}");
        assert!(
            record["value_decoded"].is_object() || record.get("value") == Some(NONE),
            "{record}"
        );
    }
    let commit = records
        .iter()
        .rfind(|it| it["key_decoded"]["type"] == "offset")
        .unwrap();
    assert_eq!(
        [
            &commit["key_decoded"]["topic"],
            &commit["value_decoded"]["offset"]
        ],
        [&json!("orders"), &json!(1)]
    );
    let filter = json!({"field": "json", "name": "timeout_ms", "test": "is", "text": "7000"});
    let found = node.query("__transaction_state", json!({"filters": [filter]}));
    assert_eq!(
        found[0]["key"]["decoded"]["text"],
        r#"{"transactional_id":"pay","type":"transaction"}"#
    );
}

#[test]
fn subjects_are_listed_with_the_topics_that_use_them() {
    let node = start();
    node.cli.run(&["topic", "create", "bills"]).unwrap();
    node.registry.register("base", &record("Base", &[]));
    let user = json!({"schema": r#"["null","Base"]"#, "references": [{"name": "Base", "subject": "base", "version": 1}]});
    node.registry.register("bills-shop.Bill", &user);
    node.registry.register("missing-value", &user);
    assert_eq!(
        node.registry.get("/dlog/subjects/base/topics"),
        json!([{"topic": "bills", "subject": "bills-shop.Bill"}])
    );
    let row = json!({"subject": "orders-value", "schemaType": "AVRO", "version": 1, "id": 2, "versions": 1,
        "compatibilityLevel": "BACKWARD", "topic": "orders"});
    for query in ["topic=orders&offset=1", "search=ORD&offset=1&limit=5"] {
        let page = node.registry.get(&format!("/dlog/subjects?{query}"));
        assert_eq!(
            page,
            json!({"total": 2, "subjects": [row], "owner": "this"})
        );
    }
}
