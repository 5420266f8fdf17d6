//! `dlog schema`.

use std::fs;

use dlog_system_tests::command::Cli;

use super::*;

/// Returns the exit code and all output.
pub(super) fn outcome(cli: Cli, arguments: &[&str]) -> (i32, String) {
    let output = cli.output(&[&["schema"], arguments].concat()).unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[test]
fn files_are_registered_checked_and_compared() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    let cli = Cli::new(server.kafka);
    let save = |name: &str, bytes: &[u8]| {
        fs::write(dir.path().join(name), bytes).unwrap();
        dir.path().join(name).display().to_string()
    };
    let avro = |fields| {
        record("A", fields)["schema"]
            .as_str()
            .unwrap()
            .replace(',', ",\r\n")
    };
    let utf16: Vec<u8> = format!("\u{feff}{}", avro(&["x"]))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let first = save("first.json", &utf16);
    let (good, bad) = (
        save("good.avsc", avro(&["x", "y?"]).as_bytes()),
        save("bad.avsc", avro(&["x", "z"]).as_bytes()),
    );
    let base = save("base.proto", b"syntax = \"proto3\";\r\nmessage Base {}\r\n");
    let user = save(
        "user.proto",
        b"syntax = \"proto3\"; import \"base.proto\"; message User { Base base = 1; }",
    );
    for (arguments, code, text) in [
        (&["check", "a/b", &first][..], 0, "compatible"),
        (&["register", "a/b", &first], 0, "a/b: version 1, id 1"),
        (&["check", "a/b", &bad], 7, "A.z"),
        (&["register", "a/b", &bad], 7, "A.z"),
        (&["check", "a/b", &user], 1, "base.proto"),
        (
            &["diff", "a/b", "latest", &good],
            0,
            "+      \"name\": \"y\",\n",
        ),
        (&["register", "a/b", &good], 0, "version 2, id 2"),
        (
            &["diff", "a/b"],
            0,
            "--- a/b version 1\n+++ a/b version 2\n",
        ),
        (
            &["level", "a/b", "--set", "full-transitive"],
            0,
            "FULL_TRANSITIVE",
        ),
        (&["level"], 0, "BACKWARD"),
        (&["register", "base", &base], 0, "id 3"),
        (
            &["register", "user", &user, "-r", "base.proto=base"],
            0,
            "id 4",
        ),
        (&["show", "--id", "4"], 0, "message User {"),
        (&["show", "none"], 3, "not found"),
        (&["delete", "a/b", "1"], 1, "--yes"),
        (
            &["delete", "a/b", "1", "--yes"],
            0,
            "deleted version 1 of a/b",
        ),
        (
            &["list", "a", "--versions", "--deleted"],
            0,
            "a/b      1        1   AVRO    deleted\n",
        ),
    ] {
        let (found, output) = outcome(cli, arguments);
        assert!(
            found == code && output.contains(text),
            "{arguments:?}: {found}: {output}"
        );
    }
}

#[test]
fn an_export_is_imported_with_its_ids_and_survives_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| Server::start(&dir.path().join(name)).unwrap());
    let (from, registry) = (Cli::new(old.kafka), Registry::of(&old));
    // More than one page of an export, and more than one fetch.
    let version = |id: i32| {
        let schema =
            json!({"type": "fixed", "name": format!("R{id}"), "size": 1, "doc": "x".repeat(9000)});
        json!({"subject": format!("s{id}"), "version": 1, "id": id, "schema": schema.to_string()})
    };
    let versions: Value = (1..=500).map(version).collect();
    from.run_with(&["schema", "import", "-"], versions.to_string().as_bytes())
        .unwrap();
    // The list of another registry lacks the ids of removed versions.
    registry.register("z", &record("Base", &[]));
    let user = json!({"schema": r#"["null","Base"]"#, "references": [{"name": "Base", "subject": "z", "version": 1}]});
    registry.register("a", &user);
    registry.done("PUT /config/a", &json!({"compatibility": "FULL"}));
    registry.done("DELETE /subjects/s1", NONE);
    assert_eq!(registry.register("gone", &record("Gone", &[])), 1_000_503);
    registry.done("DELETE /subjects/gone", NONE);
    registry.done("DELETE /subjects/gone?permanent=true", NONE);

    let export = from.run(&["schema", "export"]).unwrap();
    let import = |server: &Server| {
        Cli::new(server.kafka).run_with(&["schema", "import", "-"], export.as_bytes())
    };
    assert!(import(&new).unwrap().starts_with("imported 503 "));
    new.kill().unwrap();
    let new = Server::start(&dir.path().join("new")).unwrap();
    assert!(import(&new).unwrap().starts_with("imported 0 "));
    assert!(Cli::new(new.kafka).run(&["schema", "export"]).unwrap() == export);
    assert_eq!(
        Registry::of(&new).register("next", &record("Next", &[])),
        1_000_504
    );
}

#[test]
fn a_json_file_may_begin_with_a_comment() {
    let (dir, server, registry) = api::start();
    let path = dir.path().join("schema.json");
    for (subject, text, format) in [
        (
            "a",
            "/* Licence */ {\"type\":\"fixed\",\"name\":\"A\",\"size\":1}",
            Value::Null,
        ),
        ("b", "// Licence\n{\"type\":\"object\"}", json!("JSON")),
    ] {
        fs::write(&path, text).unwrap();
        let (cli, file) = (Cli::new(server.kafka), path.to_str().unwrap());
        cli.run(&["schema", "register", subject, file]).unwrap();
        assert_eq!(
            registry.get(&format!("/subjects/{subject}/versions/1"))["schemaType"],
            format
        );
        assert_eq!(
            cli.run(&["schema", "diff", subject, "1", file]).unwrap(),
            ""
        );
    }
}

#[test]
fn a_keyword_is_checked_at_the_broker_or_named_at_the_registration() {
    let (dir, server, registry) = api::start();
    let (cli, path) = (Cli::new(server.kafka), dir.path().join("schema.json"));
    let name = json!({"pattern": r"^[\p{L} ]{1,128}$"});
    registry.register(
        "t-value",
        &json!({"schemaType": "JSON", "schema": name.to_string()}),
    );
    cli.run(&[
        "topic",
        "create",
        "t",
        "--config",
        "dlog.schema.check=payload",
    ])
    .unwrap();
    let produce = |text| {
        cli.run_with(
            &["produce", "t"],
            format!("\0\0\0\0\x01\"{text}\"\n").as_bytes(),
        )
    };
    produce("Zoë Ng").unwrap();
    assert!(
        produce("123 !!")
            .unwrap_err()
            .to_string()
            .contains("does not match")
    );

    let meta = json!({"$ref": "http://json-schema.org/draft-07/schema#"});
    fs::write(
        &path,
        json!({"properties": {"a": meta, "b": {"format": "date"}}}).to_string(),
    )
    .unwrap();
    for command in ["check", "register"] {
        let (code, output) = outcome(cli, &[command, "s", path.to_str().unwrap()]);
        assert!(
            code == 0 && output.contains("meta-schema") && output.contains("line 1: format"),
            "{output}"
        );
    }
}
