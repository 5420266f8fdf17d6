//! Commands tell users what they did implicitly, what they wait for, and what to type instead.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::command::Cli;
use dlog_system_tests::server::{Server, ServerOptions, binary};
use dlog_system_tests::{retry, users};

fn stderr(cli: &Cli, line: &str) -> String {
    cli.outcome(line).unwrap().1
}

/// The arguments of the last command in a message. The command ends at a backtick, or with the message.
fn suggested(message: &str) -> &str {
    let (_, command) = message.rsplit_once("dlog ").expect(message);
    command.split(['`', '\n']).next().unwrap()
}

#[test]
fn a_suggested_command_removes_the_cause_of_its_message() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    let cli = Cli::new(server.kafka);
    let input = dir.path().join("input");
    std::fs::write(&input, "a\n").unwrap();
    cli.run(&["topic", "create", "t", "plain"]).unwrap();
    stderr(&cli, "topic create kept -c dlog.deletion.protection=true");
    let dead_letters = "group config g --set errors.deadletterqueue.topic.name";
    for line in [
        &format!("produce t --expect-offset 0 {}", input.display()),
        &format!("{dead_letters}=dlq.missing"),
        "topic delete kept",
        // The topic has a record by now, which a new share group would skip.
        "consume t --share-group s --count 0",
    ] {
        let message = stderr(&cli, line);
        let (code, error) = cli.outcome(suggested(&message)).unwrap();
        assert_eq!(code, 0, "{message}{error}");
        assert_eq!(cli.outcome(line).unwrap(), (0, String::new()), "{message}");
    }
}

#[test]
fn acl_list_suggests_a_mode_only_to_a_user_who_may_set_it() {
    let dir = tempfile::tempdir().unwrap();
    let open = Server::start(&dir.path().join("open")).unwrap();
    let message = stderr(&Cli::new(open.kafka), "acl list");
    assert!(
        message.contains("set super.users") && !message.contains("acl mode"),
        "{message}"
    );

    let options = ServerOptions::new(dir.path().join("secured"));
    let options = users::with_logins(options, dir.path()).unwrap();
    let secured = options.start().unwrap();
    let login = dir.path().join("admin.properties");
    let (user, password) = (users::ADMIN, users::PASSWORD);
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password={password}\n"
    );
    std::fs::write(&login, properties).unwrap();
    let as_admin = |line: &str| {
        let line = format!("{line} --command-config {}", login.display());
        Cli::new(secured.kafka).outcome(&line).unwrap()
    };
    assert_eq!(as_admin("acl mode off --yes").0, 0);
    let (_, message) = as_admin("acl list");
    assert_eq!(as_admin(&format!("{} --yes", suggested(&message))).0, 0);
    assert_eq!(as_admin("acl list"), (0, String::new()));
}

/// The only in-sync replica of two topics is lost.
#[test]
fn an_unclean_election_without_a_topic_covers_all_offline_partitions() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), 3, &[]).unwrap();
    let cli = Cli::new(cluster.address(0));
    let elect = "cluster elect --unclean";
    assert_eq!(cli.outcome(elect).unwrap(), (0, String::new()));
    let (stale, lost) = (cluster.id(1).unwrap(), cluster.id(2).unwrap());
    let operator = cluster.operator().at(&cluster.address(0).to_string());
    operator
        .run("topic create a b -r 2 -c min.insync.replicas=1")
        .unwrap();
    let await_partitions = |text: &str| {
        let check = || {
            let described = operator.run("topic describe a b")?;
            anyhow::ensure!(described.matches(text).count() == 2, "{described}");
            Ok(())
        };
        retry(text, check).unwrap();
    };
    for topic in ["a", "b"] {
        operator
            .run(&format!("topic move {topic} --to {lost},{stale}"))
            .unwrap();
    }
    await_partitions(&format!("replicas [{lost}, {stale}]"));
    cluster.until_whole().unwrap();
    cluster.terminate(1).unwrap();
    await_partitions(&format!("in sync [{lost}]"));
    for topic in ["a", "b"] {
        retry("a write", || operator.produce(topic, "1")).unwrap();
    }
    cluster.kill(2).unwrap();
    cluster.launch(1).unwrap();
    await_partitions("leader none");

    let (code, output) = cli.on_terminal(elect, "n").unwrap();
    assert!(
        code == 1 && output.contains("partitions of a, b?"),
        "{output}"
    );
    retry("the election", || operator.run(elect)).unwrap();
    await_partitions(&format!("leader {stale}"));
}

#[test]
fn commands_report_a_created_topic_and_suggest_settings_that_work() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    let cli = Cli::new(server.kafka);
    let created = "dlog: created topic t with 1 partition\n";
    assert_eq!(stderr(&cli, "produce t /dev/null"), created);
    assert_eq!(stderr(&cli, "produce t /dev/null"), "");

    for (command, wrong, right) in [
        ("topic create u -c", "retention=1d", "retention.ms=1d"),
        (
            "topic alter t -c",
            "log.retention.hours=6",
            "retention.ms=6h",
        ),
        ("config set", "log.retention.hours=6", "log.retention.ms=6h"),
    ] {
        let error = stderr(&cli, &format!("{command} {wrong}"));
        assert!(error.contains(&format!("mean {right}?")), "{error}");
        assert_eq!(stderr(&cli, &format!("{command} {right}")), "");
    }
}

#[test]
fn the_version_command_prints_the_same_as_the_flag() {
    let [command, flag] = ["version", "--version"].map(|argument| {
        let output = Command::new(binary().unwrap()).arg(argument).output();
        output.unwrap().stdout
    });
    assert!(command.starts_with(b"dlog 0.") && command == flag);
}

/// The node advertises a port that accepts connections and never responds.
#[test]
fn produce_gives_up_on_an_unreachable_leader_after_its_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = format!("PLAINTEXT://{}", silent.local_addr().unwrap());
    let options = ServerOptions::new(dir.path().join("data"));
    let options = options.set("advertised.listeners", advertised);
    let server = options.start().unwrap();
    let input = dir.path().join("input");
    std::fs::write(&input, "a\n").unwrap();
    let arguments = ["produce", "t", "--acks", "1", "--timeout", "2"];
    let mut command = Cli::new(server.kafka).command(&arguments).unwrap();
    let mut producer = dlog_system_tests::process::Guarded(command.arg(input).spawn().unwrap());
    // This wait ends long before the default delivery timeout.
    let status = dlog_system_tests::process::ended(&mut producer).unwrap();
    assert_eq!(status.code(), Some(5));
}

#[test]
fn consume_on_a_terminal_says_how_to_read_existing_records() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    let cli = Cli::new(server.kafka);
    cli.run_with(&["produce", "t"], b"old\n").unwrap();
    // `script` runs the command on a pseudo-terminal.
    let consume = format!("exec \"$DLOG\" consume t --count 1 -b {}", server.kafka);
    let mut command = Command::new("script");
    command.args(["-qec", &consume, "/dev/null"]);
    command.env("DLOG", binary().unwrap());
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut consumer = dlog_system_tests::process::Guarded(command.spawn().unwrap());
    let mut lines = BufReader::new(consumer.stdout.take().unwrap()).lines();
    let (sender, first) = std::sync::mpsc::channel();
    std::thread::spawn(move || lines.try_for_each(|line| sender.send(line.unwrap())));
    let hint = dlog_system_tests::wait_for("the hint", || first.try_recv().ok()).unwrap();
    assert!(hint.contains("add --from beginning"), "{hint}");
    cli.run_with(&["produce", "t"], b"new\n").unwrap();
    assert_eq!(first.recv().unwrap().trim(), "new");
}
