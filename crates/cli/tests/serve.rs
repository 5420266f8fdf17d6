//! `dlog serve` and `dlog config` as a user meets them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use rustix::process::Signal;

use crate::common::{Server, dlog};

/// The flags of its ports.
const PORTS: [&str; 3] = ["--kafka", "--http", "--grpc"];

/// `dlog serve` on free ports.
fn serve(data_dir: &Path) -> Command {
    let mut command = dlog();
    command.arg("serve").arg("--data-dir").arg(data_dir);
    command.args(PORTS.map(|flag| format!("{flag}=127.0.0.1:0")));
    command
}

/// The one line on standard error of a command that fails with this code.
fn refusal(mut command: Command, code: i32) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    let Output { stdout, stderr, .. } = output;
    assert!(stdout.is_empty());
    let stderr = String::from_utf8(stderr).unwrap();
    // JSON lines of the log may come before it.
    let mut lines = stderr.lines().filter(|line| !line.starts_with('{'));
    lines.next_back().unwrap_or_default().to_owned()
}

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nhost: here\r\nconnection: close\r\n\r\n"
    )
    .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn it_says_where_it_listens_and_stops_on_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    let (data_dir, pid_file) = (dir.path().join("data"), dir.path().join("pid"));
    for signal in [Signal::TERM, Signal::INT] {
        let mut command = serve(&data_dir);
        command.arg("--pid-file").arg(&pid_file);
        let server = Server::start(command);
        assert_eq!(
            server.field("data"),
            data_dir.canonicalize().unwrap().to_str().unwrap()
        );
        TcpStream::connect(server.field("kafka")).unwrap();
        assert!(get(server.field("http"), "/health/ready").starts_with("HTTP/1.1 200"));
        assert!(get(server.field("http"), "/metrics").contains("\ndlog_connections "));
        let pid = std::fs::read_to_string(&pid_file).unwrap();
        assert_eq!(pid, format!("{}\n", server.process.pid()));
        assert_eq!(server.stop(signal).code(), Some(0));
        assert!(!pid_file.exists());
    }
}

#[test]
fn health_asks_the_port_that_the_settings_name() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(serve(&dir.path().join("data")));
    let config = dir.path().join("dlog.toml");
    std::fs::write(&config, format!("http = \"{}\"\n", server.field("http"))).unwrap();
    let health = || {
        let mut command = dlog();
        command.arg("health").env("DLOG_CONFIG", &config);
        command
    };
    let output = health().output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(output.stdout, b"ready\n");

    let mut other = dlog();
    other.args(["health", "--http", server.field("kafka")]);
    let no_http = refusal(other, 1);
    assert!(no_http.contains(server.field("kafka")), "{no_http}");
    let mut off = health();
    off.env("DLOG_HTTP", "off");
    assert!(refusal(off, 1).contains("the HTTP port is off"));

    server.stop(Signal::TERM);
    assert!(refusal(health(), 1).starts_with("dlog: no response from http://127.0.0.1:"));
}

#[test]
fn it_warns_when_clients_elsewhere_would_be_sent_to_themselves() {
    for (kafka, advertised, is_warned) in [
        ("0.0.0.0:0", "", true),
        ("0.0.0.0:0", "PLAINTEXT://localhost:9092", true),
        ("0.0.0.0:0", "PLAINTEXT://0.0.0.0:9092", true),
        ("0.0.0.0:0", "PLAINTEXT://broker.example:9092", false),
        ("127.0.0.1:0", "", false),
        // A container: one listener for its neighbours, one for the machine that publishes its port.
        (
            "0.0.0.0:0,HOST://0.0.0.0:0",
            "PLAINTEXT://broker.example:9092,HOST://127.0.0.1:9092",
            false,
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let mut command = dlog();
        command.args(["serve", "--kafka", kafka, "--http", "off", "--data-dir"]);
        command.arg(dir.path().join("data"));
        if !advertised.is_empty() {
            command.args(["--advertised-listeners", advertised]);
        }
        Server::start_logging(command, &log).stop(Signal::TERM);
        let log = std::fs::read_to_string(&log).unwrap();
        let warning = log
            .lines()
            .find(|line| line.contains("clients on other machines"));
        assert_eq!(warning.is_some(), is_warned, "{kafka} {advertised}: {log}");
        if let Some(warning) = warning {
            assert!(
                warning.contains("set advertised.listeners to PLAINTEXT://HOST:"),
                "{warning}"
            );
        }
    }
}

#[test]
fn an_error_at_the_start_is_one_line() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("data");
    let server = Server::start(serve(&data_dir));

    let locked = refusal(serve(&data_dir), 1);
    assert!(
        locked.starts_with("dlog: ") && locked.contains("in use by another process"),
        "{locked}"
    );

    for flag in PORTS {
        let address = server.field(flag.trim_start_matches('-'));
        let mut command = dlog();
        command
            .arg("serve")
            .arg("--data-dir")
            .arg(dir.path().join("other"));
        let free = |port| if port == flag { address } else { "127.0.0.1:0" };
        command.args(PORTS.map(|port| format!("{port}={}", free(port))));
        let taken = refusal(command, 1);
        assert!(
            taken.contains(address) && taken.contains(&format!("another address with {flag}")),
            "{taken}"
        );
    }

    let file = dir.path().join("file");
    std::fs::write(&file, "").unwrap();
    let no_folder = refusal(serve(&file), 1);
    assert!(no_folder.contains(file.to_str().unwrap()), "{no_folder}");
    assert!(no_folder.contains("--data-dir"), "{no_folder}");

    server.stop(Signal::TERM);
    let mut command = serve(&data_dir);
    command.args(["--node-id", "7"]);
    let other_node = refusal(command, 1);
    assert!(other_node.contains("set node.id to 1"), "{other_node}");
}

#[test]
fn flags_of_serve_without_serve_get_a_hint() {
    let said = |args: &[&str]| {
        let output = dlog().args(args).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    for flag in ["--data-dir", "--config"] {
        let tip = format!("dlog serve {flag} …");
        let text = said(&[flag, "x"]);
        assert!(text.contains(&tip), "{text}");
        let text = said(&[&format!("{flag}=x")]);
        assert!(text.contains(&tip), "{text}");
    }
    let text = said(&["--no-such", "x"]);
    assert!(!text.contains("dlog serve"), "{text}");
}

#[test]
fn client_list_shows_topics_and_software() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(serve(&dir.path().join("data")));
    let at = server.field("kafka");
    let mut producer = dlog()
        .args(["produce", "orders", "--rate", "20", "--bootstrap", at])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = producer.stdin.take().unwrap();
    lines.write_all(&b"line\n".repeat(10_000)).unwrap();
    let listed = || {
        let list = [
            "client",
            "list",
            "--topic",
            "orders",
            "--json",
            "--bootstrap",
            at,
        ];
        let output = dlog().args(list).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let first = output.stdout.split(|byte| *byte == b'\n').next().unwrap();
        serde_json::from_slice::<serde_json::Value>(first).ok()
    };
    // Until the first record is written it is about no topic, and none may be written for a second.
    let client = std::iter::repeat_with(listed)
        .take(60)
        .flatten()
        .find(|client| client["received_per_s"].as_f64() > Some(0.0))
        .unwrap();
    drop(lines);
    producer.kill().unwrap();
    producer.wait().unwrap();
    assert_eq!(client["topics"], serde_json::json!(["orders"]), "{client}");
    assert_eq!(client["software"][0], "dlog", "{client}");
}

#[test]
fn a_data_folder_is_no_log_to_dump() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = dlog();
    command.args(["log", "dump"]).arg(dir.path());
    let message = refusal(command, 1);
    assert!(message.contains("give a log's directory"), "{message}");
}

#[test]
fn a_wrong_setting_is_named_with_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("dlog.toml");
    std::fs::write(&config, "kafka = \"127.0.0.1:0\"\nnum.partition = 3\n").unwrap();
    let mut command = dlog();
    command.arg("serve").arg("--config").arg(&config);
    let expected = format!(
        "dlog: {}:2: unknown setting num.partition; did you mean num.partitions?",
        config.display()
    );
    assert_eq!(refusal(command, 2), expected);

    let mut command = dlog();
    command
        .args(["config", "print"])
        .env("DLOG_NUM_PARTITIONS", "none");
    assert!(refusal(command, 1).starts_with("dlog: DLOG_NUM_PARTITIONS: num.partitions = none: "));

    let mut command = serve(dir.path());
    command.args(["--num-partitions", "20000"]);
    assert_eq!(
        refusal(command, 1),
        "dlog: invalid setting num.partitions: 20000 is more than max.partitions.per.topic, 10000"
    );

    let mut command = dlog();
    command.args(["serve", "--num-partition", "3"]);
    refusal(command, 2);
}

#[test]
fn flags_win_over_the_environment_and_that_over_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("dlog.toml");
    let text = "node.id = 1\nnum.partitions = 1\n[log]\nretention.ms = 1\n";
    std::fs::write(&config, text).unwrap();
    let mut command = dlog();
    command.env("DLOG_CONFIG", &config);
    command
        .env("DLOG_NUM_PARTITIONS", "2")
        .env("DLOG_LOG_RETENTION_MS", "2");
    command.args(["config", "print", "--json", "--log-retention-ms", "3"]);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let rows: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let row = |name: &str| {
        let mut rows = rows.as_array().unwrap().iter();
        rows.find(|row| row["name"] == name).unwrap()
    };
    assert_eq!(
        (&row("node.id")["value"], &row("node.id")["source"]),
        (&"1".into(), &format!("{}:1", config.display()).into(),)
    );
    assert_eq!(row("num.partitions")["source"], "DLOG_NUM_PARTITIONS");
    assert_eq!(row("num.partitions")["value"], "2");
    assert_eq!(row("log.retention.ms")["source"], "--log-retention-ms");
    assert_eq!(row("log.retention.ms")["value"], "3");
    assert_eq!(row("http")["source"], "default");
}

/// No shell expands it in a variable or a file.
#[test]
fn the_home_folder_is_expanded_unless_an_earlier_release_took_it_for_a_name() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().canonicalize().unwrap();
    let (home, here) = (dir.join("home"), dir.join("here"));
    std::fs::create_dir_all(&home).unwrap();
    std::fs::create_dir_all(here.join("~/data/t-0")).unwrap();
    let serve = || {
        let mut command = dlog();
        command.arg("serve").current_dir(&here).env("HOME", &home);
        command.args(PORTS.map(|flag| format!("{flag}=127.0.0.1:0")));
        command.env("DLOG_DATA_DIR", "~/data");
        command
    };
    let error = refusal(serve(), 2);
    let (old, new) = (here.join("~/data"), home.join("data"));
    let way_out = format!(
        "move that directory to {}, or set data.dir to {}",
        new.display(),
        old.display()
    );
    assert!(error.contains(&way_out), "{error}");
    assert!(!new.exists());
    std::fs::rename(&old, &new).unwrap();
    let server = Server::start(serve());
    assert_eq!(server.field("data"), new.to_str().unwrap());
}

#[test]
fn a_configuration_file_of_kafka_is_written_again() {
    let dir = tempfile::tempdir().unwrap();
    let (theirs, ours) = (
        dir.path().join("server.properties"),
        dir.path().join("dlog.toml"),
    );
    let logs = dir.path().join("kafka-logs");
    let text = format!(
        "broker.id=3\nlog.dirs={}\nlog.retention.hours=2\n",
        logs.display()
    );
    std::fs::write(&theirs, text).unwrap();
    let output = |command: &mut Command| command.output().unwrap();
    let refused = output(dlog().arg("serve").arg("--config").arg(&theirs));
    assert_eq!(refused.status.code(), Some(2));
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(said.contains("is a configuration file of Kafka"), "{said}");
    let printed = output(dlog().args(["config", "print", "--config"]).arg(&theirs));
    assert!(printed.status.success());
    assert_eq!(printed.stdout, refused.stdout);
    std::fs::write(&ours, &printed.stdout).unwrap();
    let shown = output(dlog().args(["config", "print", "--config"]).arg(&ours));
    let shown = String::from_utf8(shown.stdout).unwrap();
    for line in [
        "\"node.id\" = 3 #",
        "\"log.retention.ms\" = 7200000 #",
        "\n# \"data.dir\" =",
    ] {
        assert!(shown.contains(line), "{line}: {shown}");
    }
    assert!(!logs.exists());
}

/// The standard output of a command that succeeds, wrapped at 100 columns.
fn help_text(words: &str) -> String {
    let mut command = dlog();
    command.args(words.split(' ')).env("COLUMNS", "100");
    // The help shows the default data directory, and a long path would wrap.
    command.env("HOME", "/home/ada").env_remove("XDG_DATA_HOME");
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn short_help_fits_on_one_screen() {
    for command in ["serve", "dev", "doctor", "recover", "config print"] {
        let help = help_text(&format!("{command} -h"));
        assert!(help.lines().count() <= 32, "{help}");
        assert!(help.contains("--data-dir"), "{help}");
    }
    let help = help_text("serve -h");
    assert!(help.contains("--help lists them all"), "{help}");
}

#[test]
fn long_help_and_manual_pages_keep_all_settings() {
    let names = include_str!("../../../deploy/helm/dlog/files/settings.txt");
    for command in ["serve", "doctor", "recover", "config print"] {
        for words in [format!("{command} --help"), format!("man {command}")] {
            let help = help_text(&words);
            for name in names.lines() {
                // Each description ends with the variable.
                let variable = format!("DLOG_{}]", name.replace('.', "_").to_uppercase());
                assert!(help.contains(&variable), "{words}: {name}");
            }
        }
    }
}
