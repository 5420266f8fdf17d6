//! The routes of one node.

use dlog_system_tests::command::Cli;

use super::*;

pub(super) fn start() -> (tempfile::TempDir, Server, Registry) {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let registry = Registry::of(&server);
    (dir, server, registry)
}

#[test]
fn only_a_change_creates_the_topic() {
    let (_dir, server, registry) = start();
    assert_eq!(registry.get("/subjects"), json!([]));
    assert_eq!(
        registry.get("/config"),
        json!({"compatibilityLevel": "BACKWARD"})
    );
    registry.refused("GET /schemas/ids/1", NONE, 40403);
    registry.refused("POST /subjects/a/versions", &json!({"schema": "{"}), 42201);
    let cli = Cli::new(server.kafka);
    assert!(!cli.run(&["topic", "list"]).unwrap().contains("_schemas"));
    assert_eq!(registry.register("a", &record("A", &[])), 1);
    let topic = cli.run(&["topic", "describe", "_schemas"]).unwrap();
    assert!(
        ["required", "compact", "always"]
            .iter()
            .all(|it| topic.contains(it)),
        "{topic}"
    );
    assert_eq!(cli.records_of("_schemas").unwrap(), 1);
    assert_eq!(server.metric("dlog_registry_ids").unwrap(), 1.0);
    assert!(
        server
            .log()
            .unwrap()
            .contains("registered version 1 of a with the id 1")
    );
    // A new topic is a new registry.
    cli.run(&RELEASE).unwrap();
    cli.run(&["topic", "delete", "_schemas"]).unwrap();
    registry.refused("GET /schemas/ids/1", NONE, 40403);
    assert_eq!(registry.register("b", &record("B", &[])), 1);
}

/// Ends the registry's ownership of its topic.
const RELEASE: [&str; 5] = [
    "topic",
    "alter",
    "_schemas",
    "--reset",
    "dlog.append.condition",
];

#[test]
fn no_client_can_make_the_registry_reuse_an_id() {
    let (_dir, server, registry) = start();
    let cli = Cli::new(server.kafka);
    assert_eq!(registry.register("a", &record("A", &[])), 1);
    for line in [
        "topic delete _schemas",
        "topic alter _schemas --partitions 2",
        "topic alter _schemas --config cleanup.policy=delete",
        "topic alter _schemas --config retention.ms=1",
        "topic alter _schemas --reset cleanup.policy",
        "topic alter _schemas --reset cleanup.policy --reset dlog.append.condition",
    ] {
        let error = cli.run(&Vec::from_iter(line.split(' '))).unwrap_err();
        assert!(
            error.to_string().contains(&RELEASE.join(" ")),
            "{line}: {error}"
        );
    }
    let tombstone = json!({
        "key": r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#,
        "value": null,
    });
    let produce = [
        "produce",
        "_schemas",
        "--input",
        "json",
        "--header",
        "dlog-expected-offset=1",
    ];
    let error = cli
        .run_with(&produce, tombstone.to_string().as_bytes())
        .unwrap_err();
    assert!(error.to_string().contains("written directly"), "{error}");
    cli.run(&[
        "topic",
        "delete-records",
        "_schemas",
        "--before",
        "end",
        "--execute",
    ])
    .unwrap_err();
    // The topic has its own cleanup policy, so the cluster's defaults do not apply.
    cli.run(&[
        "config",
        "set",
        "log.cleanup.policy=delete",
        "log.retention.ms=1",
    ])
    .unwrap();
    let topic = cli.run(&["topic", "describe", "_schemas"]).unwrap();
    assert!(topic.contains("compact"), "{topic}");
    cli.run(&[
        "topic",
        "alter",
        "_schemas",
        "--config",
        "segment.ms=86400000",
    ])
    .unwrap();
    assert_eq!(registry.register("b", &record("B", &[])), 2);

    // Releasing the topic can be undone.
    cli.run(&RELEASE).unwrap();
    registry.refused("POST /subjects/c/versions", &record("C", &[]), 42205);
    cli.run(&["schema", "adopt", "--yes"]).unwrap();
    cli.run(&["topic", "delete", "_schemas"]).unwrap_err();
    assert_eq!(registry.register("c", &record("C", &[])), 3);
}

#[test]
fn a_subject_evolves_at_its_level() {
    let (_dir, _server, registry) = start();
    let (first, second) = (record("A", &["x"]), record("A", &["x", "y?"]));
    assert_eq!(
        registry.done("POST /subjects/a%2Fb/versions", &first),
        json!({"id": 1})
    );
    assert_eq!(registry.register("a%2Fb", &second), 2);
    assert_eq!(
        (
            registry.register("a%2Fb", &first),
            registry.register("other", &first)
        ),
        (1, 1)
    );
    let third = record("A", &["x", "y"]);
    registry.refused("GET /config/a%2Fb?defaultToGlobal=False", NONE, 40408);
    let level = json!({"compatibility": "BACKWARD_TRANSITIVE"});
    assert_eq!(registry.done("PUT /config/a%2Fb", &level), level);
    let message = registry.refused("POST /subjects/a%2Fb/versions", &third, 409);
    assert!(
        message.contains("A.y") && message.contains("version 1"),
        "{message}"
    );
    let check = |version| {
        registry.done(
            &format!("POST /compatibility/subjects/a%2Fb/versions{version}"),
            &third,
        )
    };
    assert_eq!(
        ["", "/1", "/latest"].map(|it| check(it)["is_compatible"] == true),
        [false, false, true]
    );
    registry.done("DELETE /config/a%2Fb", NONE);
    assert_eq!(registry.register("a%2Fb", &third), 3);

    let version = json!({"subject": "a/b", "version": 2, "id": 2, "schema": second["schema"]});
    assert_eq!(registry.get("/subjects/a%2Fb/versions/2"), version);
    let spaced = json!({"schema": second["schema"].as_str().unwrap().replace(',', ",\r\n "), "references": null});
    assert_eq!(
        registry.done("POST /subjects/a%2Fb?normalize=False", &spaced),
        version
    );
    assert_eq!(registry.get("/schemas/ids/2"), second);
    assert_eq!(
        registry.get("/schemas/ids/1/subjects"),
        json!(["a/b", "other"])
    );
    assert_eq!(registry.get("/subjects?subjectPrefix=ot"), json!(["other"]));
    assert_eq!(
        registry.get("/schemas?latestOnly=True&offset=0&limit=1")[0]["id"],
        3
    );
    let (_, new) = registry
        .send(
            "GET /schemas/ids/2",
            "confluent-accept-unknown-properties: true\r\n",
            "",
        )
        .unwrap();
    assert_eq!(
        registry.get(&format!("/schemas/guids/{}", new["guid"].as_str().unwrap())),
        second
    );
    registry.refused("GET /subjects/a%2Fb/versions/4", NONE, 40402);
    registry.refused("GET /subjects/a%2Fb/versions/0", NONE, 42202);
    registry.refused("GET /subjects/none/versions/1", NONE, 40401);
    registry.refused("GET /associations/resources/-/t", NONE, 404);
    registry.refused("PUT /subjects", NONE, 405);
}

#[test]
fn a_deletion_is_soft_first_and_spares_references() {
    let (_dir, _server, registry) = start();
    registry.register("base", &record("Base", &[]));
    let user = json!({
        "schema": r#"{"type":"record","name":"U","fields":[{"name":"b","type":"Base"}]}"#,
        "references": [{"name": "Base", "subject": "base", "version": 1}],
    });
    assert_eq!(registry.register("user", &user), 2);
    assert_eq!(
        registry.get("/subjects/base/versions/1/referencedby"),
        json!([2])
    );
    registry.refused("DELETE /subjects/base", NONE, 42206);
    registry.refused("DELETE /subjects/user?permanent=true", NONE, 40405);
    registry.refused(
        "DELETE /subjects/user/versions/1?permanent=true",
        NONE,
        40407,
    );
    assert_eq!(registry.done("DELETE /subjects/user", NONE), json!([1]));
    registry.refused("DELETE /subjects/user", NONE, 40404);
    assert_eq!(
        registry.done("DELETE /subjects/base/versions/latest", NONE),
        1
    );
    assert_eq!(
        (registry.get("/subjects"), registry.get("/schemas/ids/2")),
        (json!([]), user.clone())
    );
    registry.refused("POST /subjects/other/versions", &user, 42201);
    registry.refused("DELETE /subjects/base?permanent=true", NONE, 42206);
    registry.done("DELETE /subjects/user?permanent=true", NONE);
    registry.refused("GET /schemas/ids/2", NONE, 40403);
    assert_eq!(registry.register("user", &record("Other", &[])), 3);
}

#[test]
fn modes_and_contexts() {
    let (_dir, _server, registry) = start();
    let with_id =
        |id: i32, name| json!({"id": id, "version": 5, "schema": record(name, &[])["schema"]});
    registry.register("a", &record("A", &[]));
    assert_eq!(registry.register(":.team:a", &record("B", &[])), 1);
    assert_eq!(
        registry.get("/schemas/ids/1?subject=:.team:a"),
        record("B", &[])
    );
    assert_eq!(
        registry.get("/contexts/team/subjects/a/versions/1")["subject"],
        ":.team:a"
    );
    assert_eq!(registry.get("/contexts"), json!([".", ".team"]));
    registry.done("PUT /mode/:.team:", &json!({"mode": "READONLY"}));
    registry.refused("POST /subjects/:.team:b/versions", &record("C", &[]), 42205);
    assert_eq!(registry.register(":.team:a", &record("B", &[])), 1);

    registry.refused("POST /subjects/b/versions", &with_id(50, "C"), 42205);
    registry.refused("PUT /mode", &json!({"mode": "IMPORT"}), 42205);
    registry.done("PUT /mode?force=true", &json!({"mode": "IMPORT"}));
    registry.refused("POST /subjects/b/versions", &with_id(1, "C"), 42205);
    assert_eq!(registry.register("b", &with_id(50, "C")), 50);
    assert_eq!(registry.get("/subjects/b/versions"), json!([5]));
    registry.done("DELETE /mode", NONE);
    assert_eq!(registry.register("c", &record("D", &[])), 51);
}

#[test]
fn bad_input_is_refused_with_its_cause() {
    let (_dir, mut server, registry) = start();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let remote = json!({"$ref": format!("http://{}/a.json", listener.local_addr().unwrap())});
    let nested = |open: &str, close: &str| open.repeat(20_000) + &close.repeat(20_000);
    for (format, schema, code, cause) in [
        (
            "AVRO",
            "[\"null\",\r\n\"strnig\"]".to_owned(),
            42201,
            "line 2",
        ),
        (
            "PROTOBUF",
            "syntax = \"proto3\";\nmessage A { strnig a = 1; }".to_owned(),
            42201,
            "line 2",
        ),
        (
            "JSON",
            "{\n\"type\": \"strnig\"}".to_owned(),
            42201,
            "line 2",
        ),
        ("JSON", remote.to_string(), 42201, "a.json"),
        ("XML", "<a/>".to_owned(), 42201, "schemaType"),
        ("AVRO", nested("[", "]"), 42201, "line 1"),
        ("JSON", nested("{\"not\":", "}"), 42201, "line 1"),
        ("PROTOBUF", nested("message A {", "}"), 42201, "line 1"),
        ("AVRO", " ".repeat(1 << 20) + "\"int\"", 42209, "1048576"),
    ] {
        let message = registry.refused(
            "POST /subjects/a/versions",
            &json!({"schemaType": format, "schema": schema}),
            code,
        );
        assert!(message.contains(cause), "{format}: {message}");
    }
    listener.set_nonblocking(true).unwrap();
    listener.accept().unwrap_err();
    registry.refused("POST /subjects/a%0Ab/versions", &record("A", &[]), 42208);
    registry.refused("PUT /config", &json!({"compatibility": "SOME"}), 42203);
    let status = |headers, body| {
        registry
            .send("POST /subjects/a/versions", headers, body)
            .unwrap()
            .0
    };
    assert_eq!(
        (
            status("", "{"),
            status("content-type: text/plain\r\n", "{}")
        ),
        (400, 415)
    );
    assert_eq!(
        status("", "\u{feff}{\"schema\":\"\u{feff}\\\"int\\\"\"}"),
        200
    );
    server.must_run().unwrap();
}

#[test]
fn the_own_port_ignores_the_settings_of_the_console_and_serves_no_pages() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::new(dir.path()).set("registry", "127.0.0.1:0");
    let server = options.set("console.read.only", true).start().unwrap();
    let own = Registry(server.field("registry").unwrap().parse().unwrap(), "");
    let (below_console, schema) = (Registry::of(&server), record("A", &[]));
    let message = below_console.refused("POST /subjects/a/versions", &schema, 40301);
    assert!(message.contains("console.read.only"), "{message}");
    assert_eq!(
        (
            own.register("a", &schema),
            below_console.register("a", &schema)
        ),
        (1, 1)
    );
    let status =
        |registry: Registry, headers| registry.send("GET /subjects", headers, "").unwrap().0;
    let (proxied, foreign) = (
        "x-forwarded-for: 192.0.2.1\r\n",
        "origin: https://example.com\r\n",
    );
    assert_eq!(
        [status(own, proxied), status(below_console, proxied)],
        [200, 403]
    );
    assert_eq!(
        [status(own, foreign), status(below_console, foreign)],
        [403, 403]
    );
    own.refused("GET /metrics", NONE, 404);
}

#[test]
fn a_local_console_rejects_the_requests_of_an_unconfigured_nginx() {
    let (_dir, _server, Registry(address, _)) = start();
    for (path, status) in [
        ("/", "403"),
        ("/api/v1/topics", "403"),
        ("/registry/subjects", "403"),
        ("/metrics", "200"),
    ] {
        let mut stream = TcpStream::connect(address).unwrap();
        let request =
            format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert_eq!(&response[9..12], status, "{path}");
    }
}
