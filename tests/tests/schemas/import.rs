//! `dlog schema import` from another registry.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::{fs, thread};

use dlog_system_tests::command::Cli;

use super::api::start;
use super::command::outcome;
use super::*;

/// Changes the answers of this registry to those of another one.
type Imitation = fn(Registry, &str) -> (u16, Value);

/// Cuts each list after three entries. `GET /schemas` has only one context, and marks no deleted version.
fn with_short_pages(real: Registry, target: &str) -> (u16, Value) {
    let mut target = target.replace("limit=1000", "limit=3");
    if target.starts_with("/schemas?") {
        target += "&subjectPrefix=:.:";
    }
    let (status, mut body) = real.call(&format!("GET {target}"), NONE).unwrap();
    for entry in body
        .as_array_mut()
        .into_iter()
        .flatten()
        .filter_map(Value::as_object_mut)
    {
        entry.remove("deleted");
    }
    (status, body)
}

/// Has no pages, and no `GET /schemas`.
fn with_few_routes(real: Registry, target: &str) -> (u16, Value) {
    let target = target
        .replace("offset=", "unknown=")
        .replace("/schemas?", "/unknown?");
    real.call(&format!("GET {target}"), NONE).unwrap()
}

fn with_a_lost_version(real: Registry, target: &str) -> (u16, Value) {
    with_few_routes(real, &target.replace("/versions/2?", "/versions/9?"))
}

/// Runs the import against a server that needs the login `a:b`, and throttles its third request.
fn import_from(real: Registry, imitation: Imitation, cli: Cli, login: &str) -> (i32, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let serving = thread::spawn(move || {
        for (count, mut stream) in listener.incoming().flatten().enumerate() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let (status, body) = match head.first().and_then(|line| line.split(' ').nth(1)) {
                None => continue,
                Some("/stop") => return,
                _ if !head.iter().any(|line| line.ends_with("Basic YTpi")) => (401, Value::Null),
                _ if count == 2 => (429, Value::Null),
                Some(target) => imitation(real, target),
            };
            let answer = format!("HTTP/1.1 {status} -\r\nconnection: close\r\n\r\n{body}");
            // A failed command leaves requests behind.
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    let result = outcome(
        cli,
        &[
            "import",
            "--from",
            &format!("http://{address}/"),
            "--from-user",
            login,
        ],
    );
    Registry(address, "").call("GET /stop", NONE).unwrap_err();
    serving.join().unwrap();
    result
}

fn fill(registry: Registry) {
    registry.done("PUT /config", &json!({"compatibility": "NONE"}));
    for subject in ["a%2Fb", "gone", "z", ":.shop:z"] {
        for field in ["a", "b", "c", "d"] {
            registry.register(subject, &record("Base", &[field]));
        }
    }
    let references = json!([{"name": "Base", "subject": "z", "version": 4}]);
    registry.register("b", &json!({"schema": r#"["Base"]"#, "references": references, "metadata": {"sensitive": ["a"]}}));
    registry.done("DELETE /subjects/gone", NONE);
    registry.done("DELETE /subjects/:.shop:z/versions/2", NONE);
    registry.done("PUT /config/:.shop:", &json!({"compatibility": "FULL"}));
    registry.done(
        "PUT /config/z",
        &json!({"compatibility": "FORWARD", "normalize": true}),
    );
}

#[test]
fn an_import_from_a_url_has_all_pages_contexts_deleted_versions_and_settings() {
    let (_dir, old, real) = start();
    fill(real);
    let exported = |server: &Server| {
        let mut entries = Cli::new(server.kafka).json(&["schema", "export"]).unwrap();
        entries.retain(|entry| entry.get("lastId").is_none());
        entries
    };
    for imitation in [with_few_routes, with_short_pages] {
        let (_dir, new, _) = start();
        let (code, output) = import_from(real, imitation, Cli::new(new.kafka), "a:b");
        assert_eq!(code, 0, "{output}");
        assert_eq!(exported(&new), exported(&old));
        let (_, output) = import_from(real, imitation, Cli::new(new.kafka), "a:b");
        assert!(output.starts_with("imported 0 "), "{output}");
        // Only `GET /schemas` names aliases.
        real.done(
            "PUT /config/short",
            &json!({"alias": "z", "compatibility": "NONE"}),
        );
    }
    let (_dir, new, _) = start();
    for (login, cause) in [("a:wrong", "--from-user"), ("a:b", "lists version 2")] {
        let (code, output) = import_from(real, with_a_lost_version, Cli::new(new.kafka), login);
        assert!(code == 1 && output.contains(cause), "{output}");
    }
    assert!(exported(&new).is_empty());
}

#[test]
fn a_file_that_looks_cut_gets_a_warning() {
    let (dir, server, _) = start();
    let (cli, path) = (Cli::new(server.kafka), dir.path().join("list.json"));
    let looks_cut = |text: &str| {
        fs::write(&path, text).unwrap();
        let (code, output) = outcome(cli, &["import", path.to_str().unwrap()]);
        assert_eq!(code, 0, "{output}");
        output.contains("looks truncated")
    };
    let version = |number| json!({"subject": "a", "version": number, "id": 1, "schema": "\"int\""});
    let list = |count| Value::from_iter((1..=count).map(version)).to_string();
    assert!(looks_cut(&list(1000)) && !looks_cut(&list(3)));
    let export = cli.run(&["schema", "export"]).unwrap();
    assert!(looks_cut(export.lines().next().unwrap()) && !looks_cut(&export));
}

#[test]
fn a_wrong_url_is_refused_with_the_way_out() {
    let (_dir, server, registry) = start();
    let http = registry.0;
    for (url, advice) in [
        (
            format!("http://{http}/registry/contexts/.shop"),
            "remove /contexts/NAME",
        ),
        (
            format!("http://{http}/registry/contexts/shop/"),
            "remove /contexts/NAME",
        ),
        (format!("https://{http}/registry"), "try http://"),
    ] {
        let (code, output) = outcome(Cli::new(server.kafka), &["import", "--from", &url]);
        assert!(code == 1 && output.contains(advice), "{url}: {output}");
    }
}

#[test]
fn a_port_with_another_protocol_gets_advice() {
    let (_dir, server, _) = start();
    let tls_alert = "\x15\x03\x03\x00\x02\x02\x32";
    for (answer, advice) in [(tls_alert, "try https://"), ("", "the registry's port")] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let serving = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            stream.write_all(answer.as_bytes()).unwrap();
        });
        let (code, output) = outcome(Cli::new(server.kafka), &["import", "--from", &url]);
        assert!(code == 1 && output.contains(advice), "{output}");
        serving.join().unwrap();
    }
}

#[test]
fn a_source_without_subjects_gets_a_warning() {
    let (_dir, server, registry) = start();
    let url = format!("http://{}/registry", registry.0);
    let warns = || {
        let (code, output) = outcome(Cli::new(server.kafka), &["import", "--from", &url]);
        assert_eq!(code, 0, "{output}");
        output.contains("lists no subject")
    };
    assert!(warns());
    registry.register(":.shop:a", &record("A", &[]));
    assert!(!warns());
}
