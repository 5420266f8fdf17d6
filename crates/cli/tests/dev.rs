//! `dlog dev`: alone, with a command, and with the variables of Kafka's images.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use dlog_launch::process::{Guarded, ended, signal};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::common::{Server, dlog};

const JAAS: &str = r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="one" user_app="two";"#;

/// `dlog dev` with its temporary folder below `temporary`.
fn dev(temporary: &Path, arguments: &str) -> Command {
    let mut command = dlog();
    command.env("TMPDIR", temporary).arg("dev");
    command.args(arguments.split_whitespace());
    command
}

/// `dlog dev -- sh -c SCRIPT`. The script has the program as `$0`.
fn with_script(temporary: &Path, arguments: &str, script: &str) -> Command {
    let mut command = dev(temporary, arguments);
    command.args(["--", "sh", "-ec", script, env!("CARGO_BIN_EXE_dlog")]);
    command
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    text(&output.stdout)
}

fn entries(folder: &TempDir) -> usize {
    std::fs::read_dir(folder).unwrap().count()
}

/// Starts a command with pipes, and returns it with its first line.
fn first_line(mut command: Command) -> (Guarded, String) {
    // In a group of its own it is never in the foreground of a terminal.
    command
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = Guarded(command.spawn().unwrap());
    let mut line = String::new();
    let mut out = BufReader::new(child.stdout.as_mut().unwrap());
    out.read_line(&mut line).unwrap();
    (child, line)
}

#[test]
fn a_command_gets_the_topics_and_addresses_and_decides_the_exit_code() {
    let temporary = TempDir::new().unwrap();
    let script = r#"
        "$0" topic describe orders --json
        "$0" topic describe users
        "$0" topic create wide --replicas 3 --config min.insync.replicas=2
        echo hello | "$0" produce wide -b "$KAFKA_BOOTSTRAP_SERVERS"
        "$0" consume wide --group new --from beginning --count 1
        echo "$SCHEMA_REGISTRY_URL" "$(ulimit -Sn)"
        exit 42"#;
    let dev = with_script(
        temporary.path(),
        "--topic orders:6 --topic users:3:compact",
        script,
    );
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -Sn 256 && exec \"$@\"", "sh"]);
    limited
        .arg(dev.get_program())
        .args(dev.get_args())
        .env("TMPDIR", temporary.path());
    let output = limited.output().unwrap();
    let (out, log) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(42), "{out}{log}");
    let orders: serde_json::Value = serde_json::from_str(out.lines().next().unwrap()).unwrap();
    assert_eq!(
        orders["partitions"].as_array().unwrap().len(),
        6,
        "{orders}"
    );
    for part in ["compact", "hello\nhttp://127.0.0.1:", " 256\n"] {
        assert!(out.contains(part), "{part}: {out}");
    }
    assert_eq!(log.matches("not for production").count(), 1, "{log}");
    assert_eq!(entries(&temporary), 0);
}

#[test]
fn failures_have_the_exit_codes_of_a_shell_and_leave_no_folder() {
    let temporary = TempDir::new().unwrap();
    let path = temporary.path();
    for (mut command, code, reason) in [
        (
            dev(path, "-- no-such-program"),
            127,
            "cannot run no-such-program",
        ),
        (dev(path, "-- /"), 126, "cannot run /"),
        (with_script(path, "", "kill -KILL $$"), 137, ""),
        (dev(path, "--topic t:x -- true"), 2, "NAME[:PARTITIONS]"),
        (dev(path, "--topic t:1:no.such=1 -- true"), 1, "no.such"),
        (dev(path, "--peer 127.0.0.1:0 -- true"), 2, "one node"),
    ] {
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(text(&output.stderr).contains(reason), "{output:?}");
        assert_eq!(entries(&temporary), 0, "{command:?}");
    }
}

#[test]
fn signals_reach_the_command_which_can_still_use_the_broker() {
    let temporary = TempDir::new().unwrap();
    for (kind, name) in [
        (Signal::INT, "INT"),
        (Signal::TERM, "TERM"),
        (Signal::USR1, "USR1"),
    ] {
        let script = format!(
            r#"trap '"$0" topic create late && exit 9' {name}; echo; while :; do sleep 0.05; done"#
        );
        let (mut child, _) = first_line(with_script(temporary.path(), "", &script));
        signal(&child, kind).unwrap();
        assert_eq!(ended(&mut child).unwrap().code(), Some(9), "{name}");
    }
    assert_eq!(entries(&temporary), 0);
}

#[test]
fn a_hangup_stays_ignored_under_nohup_and_variables_can_be_ignored() {
    let temporary = TempDir::new().unwrap();
    let script = r#"kill -HUP $PPID $$; "$0" topic create later"#;
    let dev = with_script(temporary.path(), "--no-kafka-variables", script);
    let mut nohup = Command::new("nohup");
    nohup.arg(dev.get_program()).args(dev.get_args());
    nohup
        .env("TMPDIR", temporary.path())
        .env("KAFKA_COMPRESSION_TYPE", "none");
    succeeded(&nohup.output().unwrap());
}

#[test]
fn twenty_run_at_once() {
    let temporary = TempDir::new().unwrap();
    let script = r#"echo "$DLOG_BOOTSTRAP"; read -r line; echo "$line" | "$0" produce t; test "$("$0" consume t --from beginning)" = "$line""#;
    let start = || first_line(with_script(temporary.path(), "--topic t", script));
    let all: Vec<_> = std::thread::scope(|threads| {
        let starting: Vec<_> = (0..20).map(|_| threads.spawn(start)).collect();
        starting.into_iter().map(|it| it.join().unwrap()).collect()
    });
    let addresses: BTreeSet<_> = all.iter().map(|(_, address)| address).collect();
    assert_eq!((addresses.len(), entries(&temporary)), (20, 20));
    for (mut child, address) in all {
        child
            .stdin
            .take()
            .unwrap()
            .write_all(address.as_bytes())
            .unwrap();
        assert!(ended(&mut child).unwrap().success());
    }
    assert_eq!(entries(&temporary), 0);
}

#[test]
fn only_the_folder_of_a_killed_node_is_removed_by_the_next_one() {
    let temporary = TempDir::new().unwrap();
    let given = temporary.path().join("dlog-dev-mine");
    let keeps = format!("--data-dir {} --topic t", given.display());
    let mut write = with_script(temporary.path(), &keeps, r#"echo kept | "$0" produce t"#);
    succeeded(&write.output().unwrap());
    let start = || Server::start(dev(temporary.path(), "--kafka 127.0.0.1:0"));
    let (killed, running) = (start(), start());
    let folders = [&killed, &running].map(|server| Path::new(server.field("data")).to_owned());
    killed.stop(Signal::KILL);
    succeeded(&dev(temporary.path(), "-- true").output().unwrap());
    assert_eq!(folders.map(|folder| folder.exists()), [false, true]);
    assert!(running.stop(Signal::TERM).success());
    let mut read = with_script(
        temporary.path(),
        &keeps,
        r#""$0" consume t --from beginning"#,
    );
    assert_eq!(succeeded(&read.output().unwrap()), "kept\n");
    assert_eq!(entries(&temporary), 1);
}

fn with_logins(temporary: &Path) -> Command {
    let mut command = dev(temporary, "");
    command.envs([
        ("KAFKA_LISTENERS", "OUT://127.0.0.1:0,CONTROLLER://:9093"),
        ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "OUT:SASL_PLAINTEXT"),
        ("KAFKA_CFG_SASL_ENABLED_MECHANISMS", "PLAIN"),
        ("KAFKA_LISTENER_NAME_OUT_PLAIN_SASL_JAAS_CONFIG", JAAS),
        ("KAFKA_HEAP_OPTS", "-Xmx1g"),
        ("KAFKA_NUM_IO_THREADS", "8"),
    ]);
    command
}

fn creates_topic(server: &Server, user: &str, password: &str) -> bool {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let login = format!("sasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password={password}");
    writeln!(file, "security.protocol=SASL_PLAINTEXT\n{login}").unwrap();
    let mut command = dlog();
    command.args([
        "topic",
        "create",
        user,
        "-b",
        server.field("kafka"),
        "--command-config",
    ]);
    command.arg(file.path()).output().unwrap().status.success()
}

#[test]
fn the_users_of_a_jaas_line_log_in_and_only_an_authorizer_limits_them() {
    let temporary = TempDir::new().unwrap();
    let open = Server::start(with_logins(temporary.path()));
    assert!(!creates_topic(&open, "app", "one") && creates_topic(&open, "app", "two"));
    let log = open.process.log().unwrap();
    assert!(
        log.contains("KAFKA_HEAP_OPTS, KAFKA_NUM_IO_THREADS") && !log.contains("two"),
        "{log}"
    );

    let mut command = with_logins(temporary.path());
    command.env("KAFKA_SUPER_USERS", "User:admin;User:ANONYMOUS");
    command.env(
        "KAFKA_AUTHORIZER_CLASS_NAME",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    );
    let limited = Server::start(command);
    assert!(!creates_topic(&limited, "app", "two") && creates_topic(&limited, "admin", "one"));

    let mut command = with_logins(temporary.path());
    let output = command
        .env("KAFKA_SSL_KEYSTORE_LOCATION", "/a.jks")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
}

#[test]
fn serve_ignores_the_variables_and_warns_of_addresses() {
    let data = TempDir::new().unwrap();
    let mut command = dlog();
    command
        .args([
            "serve",
            "--kafka",
            "127.0.0.1:0",
            "--http",
            "off",
            "--data-dir",
        ])
        .arg(data.path());
    command.envs([
        ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://localhost:1"),
        ("KAFKA_NODE_ID", "5"),
        ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
    ]);
    let server = Server::start(command);
    let log = server.process.log().unwrap();
    assert!(
        log.contains("KAFKA_ADVERTISED_LISTENERS") && !log.contains("KAFKA_PORT"),
        "{log}"
    );
    assert_eq!(server.field("node"), "1");
}

#[test]
fn the_registry_answers_only_under_its_own_names() {
    let temporary = TempDir::new().unwrap();
    let server = Server::start(dev(
        temporary.path(),
        "--kafka 127.0.0.1:0 --console-hosts <local>",
    ));
    for (host, status) in [
        ("localhost", "200"),
        ("kafka:8081", "200"),
        ("example.com", "403"),
    ] {
        let mut stream = TcpStream::connect(server.field("registry")).unwrap();
        write!(
            stream,
            "GET /subjects HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n"
        )
        .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")),
            "{host}: {answer}"
        );
    }
}

/// Runs a script against a node with one unauthenticated listener and Kafka's authorizer.
fn with_authorizer(variable: (&str, &str), script: &str) -> Output {
    let temporary = TempDir::new().unwrap();
    let mut command = with_script(temporary.path(), "", script);
    command.envs([
        ("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.1:0"),
        (
            "KAFKA_AUTHORIZER_CLASS_NAME",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        variable,
    ]);
    command.output().unwrap()
}

#[test]
fn unauthenticated_clients_manage_acls_and_users_where_kafka_allows_it() {
    let manage = r#"
        "$0" topic create secret
        "$0" acl add --allow app --operation read --topic secret
        echo password | "$0" user add app --password-file /dev/stdin
        "$0" schema list
        "$0" topic describe secret || echo denied"#;
    let everyone = "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND";
    let out = succeeded(&with_authorizer((everyone, "true"), manage));
    assert!(out.ends_with("denied\n"), "{out}");
    let super_user = ("KAFKA_SUPER_USERS", "User:admin;User:ANONYMOUS");
    let out = succeeded(&with_authorizer(super_user, manage));
    assert!(out.contains("partition 0"), "{out}");
    let add = r#""$0" acl add --allow app --operation read --topic secret"#;
    assert!(!with_authorizer((everyone, "false"), add).status.success());
}

#[test]
fn a_command_reaches_a_node_that_has_the_variables_of_a_compose_file() {
    let temporary = TempDir::new().unwrap();
    let script = r#"
        echo hello | "$0" produce orders --partition 2 --timeout 20
        "$0" consume orders --from beginning
        "$0" topic delete orders 2>&1 || true"#;
    let mut command = with_script(temporary.path(), "", script);
    command.envs([
        ("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.1:0"),
        (
            "KAFKA_ADVERTISED_LISTENERS",
            "PLAINTEXT://kafka.invalid:9092",
        ),
        // The last name collides with the one before it.
        ("KAFKA_CREATE_TOPICS", "orders:3:2,a.b:1:1:compact,a_b:1:1"),
        ("KAFKA_CONNECTIONS_MAX_IDLE_MS", "-1"),
        ("KAFKA_DELETE_TOPIC_ENABLE", "false"),
    ]);
    let out = succeeded(&command.output().unwrap());
    assert!(out.starts_with("hello\n"), "{out}");
    assert!(out.contains("delete.topic.enable is false"), "{out}");
}

#[test]
fn a_listener_without_a_host_accepts_ipv4_and_ipv6() {
    let temporary = TempDir::new().unwrap();
    let mut command = dev(temporary.path(), "");
    command.env("KAFKA_LISTENERS", "PLAINTEXT://:0");
    let server = Server::start(command);
    let (_, port) = server.field("kafka").rsplit_once(':').unwrap();
    for host in ["127.0.0.1", "[::1]"] {
        let is_available = std::net::TcpListener::bind(format!("{host}:0")).is_ok();
        let connection = TcpStream::connect(format!("{host}:{port}"));
        assert_eq!(connection.is_ok(), is_available, "{host}");
    }
}

#[test]
fn a_node_serves_more_partitions_than_it_has_descriptors() {
    let temporary = TempDir::new().unwrap();
    let script = r#"
        seq 0 299 | sed 's/.*/{"value":"x","partition":&}/' | "$0" produce wide --input json --timeout 30
        "$0" consume wide --from beginning | wc -l"#;
    let dev = with_script(temporary.path(), "--topic wide:300", script);
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -n 256 && exec \"$@\"", "sh"]);
    limited.arg(dev.get_program()).args(dev.get_args());
    let output = limited.env("TMPDIR", temporary.path()).output().unwrap();
    assert_eq!(succeeded(&output).trim(), "300");
}
