//! A topic `_schemas` of another registry.

use dlog_system_tests::command::Cli;

use super::*;

/// Writes a version as Karapace does: the key begins with the subject, and the fields of the schema are sorted.
fn write_foreign(cli: Cli, subject: &str, id: i32) -> Result<String> {
    let key = format!(r#"{{"subject":"{subject}","version":1,"magic":1,"keytype":"SCHEMA"}}"#);
    let value = json!({"subject": subject, "version": 1, "id": id, "deleted": false, "schema": sorted(subject)});
    cli.run_with(
        &["produce", "_schemas", "-k", "\\t"],
        format!("{key}\t{value}\n").as_bytes(),
    )
}

fn sorted(name: &str) -> String {
    format!(r#"{{"fields":[{{"name":"x","type":"string"}}],"name":"{name}","type":"record"}}"#)
}

#[test]
fn another_registry_keeps_its_topic_until_the_adoption() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let (cli, registry) = (Cli::new(server.kafka), Registry::of(&server));
    cli.run(&["topic", "create", "_schemas", "--partitions", "1"])
        .unwrap();
    write_foreign(cli, "A", 4).unwrap();
    cli.run_with(&["produce", "_schemas", "-k", ":"], b"damaged:record\n")
        .unwrap();
    assert_eq!(registry.get("/schemas/ids/4")["schema"], sorted("A"));
    assert_eq!(
        server
            .metric("dlog_registry_skipped_records_total")
            .unwrap(),
        1.0
    );
    assert_eq!(registry.register("A", &record("A", &["x"])), 4);
    let message = registry.refused("POST /subjects/B/versions", &record("B", &[]), 42205);
    assert!(message.contains("dlog schema adopt"), "{message}");
    write_foreign(cli, "B", 4).unwrap();
    assert_eq!(registry.get("/subjects"), json!(["A", "B"]));

    let adopted = cli.json(&["schema", "adopt", "--yes", "--json"]).unwrap();
    assert_eq!(
        adopted,
        [json!({"subjects": 2, "versions": 2, "ids": 1, "disputed": [{"context": ".", "id": 4}]})]
    );
    let refusal = write_foreign(cli, "C", 5).unwrap_err().to_string();
    assert!(refusal.contains("built-in schema registry"), "{refusal}");
    assert_eq!(registry.register("D", &record("D", &[])), 5);
    assert_eq!(registry.get("/schemas/ids/4")["schema"], sorted("A"));
}

#[test]
fn the_first_change_takes_a_topic_that_never_had_records() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let (cli, registry) = (Cli::new(server.kafka), Registry::of(&server));
    cli.run(&["topic", "create", "_schemas", "--partitions", "2"])
        .unwrap();
    let message = registry.refused("POST /subjects/A/versions", &record("A", &[]), 42205);
    assert!(message.contains("2 partitions"), "{message}");
    cli.run(&["topic", "delete", "_schemas"]).unwrap();
    cli.run(&["topic", "create", "_schemas", "--partitions", "1"])
        .unwrap();
    assert_eq!(registry.register("A", &record("A", &[])), 1);
    write_foreign(cli, "B", 1).unwrap_err();
}

#[test]
fn the_first_change_repairs_a_topic_that_would_expire() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let (cli, registry) = (Cli::new(server.kafka), Registry::of(&server));
    cli.run(&[
        "topic",
        "create",
        "_schemas",
        "--partitions",
        "1",
        "--config",
        "dlog.append.condition=required",
    ])
    .unwrap();
    registry.done("PUT /config/a", &json!({"normalize": true}));
    assert_eq!(
        registry.get("/config/a"),
        json!({"normalize": true, "compatibilityLevel": "BACKWARD"})
    );
    assert!(
        cli.run(&["topic", "describe", "_schemas"])
            .unwrap()
            .contains("compact")
    );
}

#[test]
fn schemas_that_only_another_registry_accepts_are_imported_and_can_change() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let (cli, registry) = (Cli::new(server.kafka), Registry::of(&server));
    let avro = |more: &str| {
        format!(
            r#"{{"type":"record","name":"A","fields":[{{"name":"x","type":["null","int"],"default":"no"}}{more}]}}"#
        )
    };
    let renamed = json!([{"name": "other-name", "subject": "base", "version": 1}]);
    let list = json!([
        {"subject": "a", "version": 1, "id": 1, "schema": avro("")},
        {"subject": "odd", "version": 1, "id": 2, "schema": "{no schema"},
        {"subject": "base", "version": 1, "id": 3, "schemaType": "PROTOBUF", "schema": "syntax = 'proto3'; message Base { int32 n = 1; }"},
        {"subject": "t-value", "version": 1, "id": 4, "schemaType": "PROTOBUF", "references": renamed,
            "schema": "syntax = 'proto3'; import 'base.proto'; message T { Base base = 1; }"},
    ]);
    let imported = cli.run_with(&["schema", "import", "-"], list.to_string().as_bytes());
    assert!(imported.unwrap().starts_with("imported 4 "));
    assert_eq!(registry.get("/schemas/ids/2")["schema"], "{no schema");
    cli.run_with(&["produce", "t", "--schema"], br#"{"base": {"n": 1}}"#)
        .unwrap();

    let next = json!({"schema": avro(r#",{"name":"y","type":"int","default":0}"#)});
    registry.refused("POST /subjects/a/versions", &next, 42201);
    registry.done("PUT /config/a", &json!({"validateNewSchemas": false}));
    assert_eq!(registry.register("a", &next), 1_000_005);
}

#[test]
fn an_adoption_names_what_it_cannot_honour() {
    let (_dir, server, registry) = api::start();
    let cli = Cli::new(server.kafka);
    cli.run(&["topic", "create", "_schemas", "--partitions", "1"])
        .unwrap();
    let rules = json!({"domainRules": [{"name": "e", "type": "ENCRYPT"}]});
    let records = [
        (
            "CONFIG",
            "a",
            json!({"validateFields": true, "validateRules": false, "compatibilityPolicy": "LOGICAL"}),
        ),
        ("CONFIG", "b", json!({"alias": "a"})),
        (
            "CONFIG",
            ":.__GLOBAL:",
            json!({"compatibilityLevel": "FULL"}),
        ),
        ("MODE", "a", json!({"mode": "FORWARD"})),
        ("ASSOC", "a", json!({})),
        (
            "SCHEMA",
            "a",
            json!({"subject": "a", "version": 1, "id": 1, "schema": "{", "ruleSet": rules}),
        ),
    ];
    let lines = records.map(|(keytype, subject, value)| {
        format!(
            "{}\t{value}\n",
            json!({"keytype": keytype, "subject": subject, "version": 1})
        )
    });
    cli.run_with(
        &["produce", "_schemas", "-k", "\\t"],
        lines.concat().as_bytes(),
    )
    .unwrap();
    let expected = [
        "validateFields of 'a'",
        "compatibilityPolicy of 'a'",
        "FORWARD",
        "ASSOC",
        "encryption keys",
        "version 1 of 'a'",
    ];
    for flag in ["--dry-run", "--yes"] {
        write_foreign(cli, "A", 4).unwrap();
        let (code, output) = command::outcome(cli, &["adopt", flag]);
        assert!(
            code == 0 && expected.iter().all(|it| output.contains(it)),
            "{output}"
        );
        assert_eq!(
            output.matches("warning").count(),
            expected.len(),
            "{output}"
        );
    }
    assert_eq!(registry.get("/subjects/b/versions/1")["subject"], "a");
    assert_eq!(registry.get("/config")["compatibilityLevel"], "FULL");
}
