//! Creates the data of a release: three nodes of its program store all kinds of data. The first of them begins with the data
//! folder of an earlier release.
//!
//! ```sh
//! RELEASE=<commit> DLOG_BIN=<its program> cargo test -p dlog-system-tests --test all store_a_release -- --ignored
//! ```

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use dlog_test_clients::streams::messages as streams;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    GroupId, OffsetCommitRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, share_acknowledge_request, share_fetch_request,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::features::{self, Features};
use super::{
    BUFFERED, ClusterData, JOURNALED, KEEP_OLD, Release, STORE, buffered, interface, keys, queue,
};
use crate::cluster::until_whole;
use crate::network::Network;
use crate::operator::Operator;
use crate::process::must;
use crate::produce::{plain_batch, produce_request, produced_at, topic_name};
use crate::server::{Server, ServerOptions};
use crate::transactions::{Protocol, Step, Transaction};
use crate::users::{ADMIN, PASSWORD};
use crate::wait_for;
use crate::wire::Connection;

const NODES: usize = 3;

const SHARE_GROUP: &str = "workers";
const MEMBER: &str = "AAAAAAAAQACAAAAAAAAABw";

/// The time of most records.
const TIME_MS: i64 = 1_767_225_600_000;

/// Stores the data folders of three nodes of `program`, and what clients see of them. The first node begins with the data of the
/// release `before`; the others join it. `folder` has only [`JOURNALED`].
///
/// # Errors
/// When a step fails.
pub fn store(program: &Path, folder: &Path, before: &Release, release: &Release) -> Result<()> {
    let mut features = Features::start(program, folder)?;
    let sources = folder.display().to_string();
    before.unpack(folder)?;
    std::fs::rename(folder.join("data"), folder.join("node-0"))?;
    std::fs::write(folder.join("admin"), format!("{ADMIN}:{PASSWORD}"))?;
    let network = Network::loopback(NODES);
    let node = |place: usize| {
        let ip = network.address(place);
        let options = ServerOptions::of(program, folder.join(format!("node-{place}")))
            .set(
                "kafka",
                format!("PLAINTEXT://{ip}:9092,SASL_PLAINTEXT://{ip}:9094"),
            )
            .set("peer", format!("{ip}:9093"))
            .set("log.cleaner.backoff.ms", 50)
            .set("super.users", format!("User:{ADMIN}"))
            .set("dlog.admin.file", folder.join("admin").display())
            .set("dlog.remote.tail.ms", 1000)
            .set("dlog.backup.interval.ms", 0);
        let options = KEEP_OLD
            .iter()
            .chain(&features::settings(&sources))
            .fold(options, |options, (name, value)| options.set(name, value));
        match place {
            0 => options,
            _ => options.set("join", format!("{}:9093", network.address(0))),
        }
    };
    let bootstrap = (0..NODES).map(|place| format!("{}:9092", network.address(place)));
    let bootstrap = bootstrap.collect::<Vec<_>>().join(",");
    let cli = Cli { program, bootstrap };

    // With a store, compaction would wait for the copies.
    let first = node(0).start()?;
    write(&cli, first.kafka)?;
    first.stop()?;
    let node = |place| node(place).set("dlog.remote.url", folder.join(STORE).display());
    let mut nodes = vec![node(0).start()?];
    for place in 1..NODES {
        nodes.push(node(place).start()?);
    }
    cli.until_replicated()?;
    let admin = administrator(program, format!("{}:9094", network.address(0)), folder)?;
    features.go_on(&admin)?;
    write_schemas(&admin, folder)?;
    queue::start(&admin)?;
    keys::start(&admin, folder)?;
    write_access_and_copies(&cli, &admin)?;
    // Changes the leaders, so that there are several epochs.
    nodes.remove(0).stop()?;
    cli.produce("packed", &["-p", "0"], "while a node is away\n")?;
    nodes.insert(0, node(0).start()?);
    until_whole(program, &cli.bootstrap)?;
    cli.run(&["cluster", "elect"])?;
    until_whole(program, &cli.bootstrap)?;
    cli.produce("packed", &["-p", "0"], "after an election\n")?;
    features.go_on(&admin)?;

    let times = [0, TIME_MS, TIME_MS + 100_500, 4_000_000_000_000];
    let seen = ClusterData::now(nodes[0].kafka, &BTreeSet::from(times))?;
    interface::keep(program, &nodes[0], release)?;
    release.write("schemas.txt", &(admin.run("schema export")? + "\n"))?;
    for node in &nodes {
        node.terminate()?;
    }
    for node in nodes {
        let (status, log) = node.wait()?;
        ensure!(status.success(), "{log}");
    }
    features.stop()?;
    let records = buffered::crash_with_buffered_records(
        program,
        &folder.join(BUFFERED),
        folder,
        Server::kill,
    )?;
    release.write("buffered.json", &format!("{records}\n"))?;
    let names = (0..NODES).map(|place| format!("node-{place}"));
    let names: Vec<_> = names
        .chain([STORE, JOURNALED, BUFFERED, "source"].map(str::to_owned))
        .collect();
    release.keep(folder, &names, &seen)
}

/// The commands of the release's program.
struct Cli<'a> {
    program: &'a Path,
    bootstrap: String,
}

impl Cli<'_> {
    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(self.program);
        command
            .args(words)
            .args(["--json", "--bootstrap", &self.bootstrap]);
        command
    }

    fn run(&self, words: &[&str]) -> Result<String> {
        must(&mut self.command(words))
    }

    fn produce(&self, topic: &str, options: &[&str], lines: &str) -> Result<()> {
        let mut command = self.command(&["produce", topic]);
        let command = command.args(options).stdin(Stdio::piped());
        let mut child = command.stdout(Stdio::null()).spawn()?;
        let mut input = child.stdin.take().context("the pipe was asked for")?;
        input.write_all(lines.as_bytes())?;
        drop(input);
        ensure!(child.wait()?.success(), "dlog produce {topic} failed");
        Ok(())
    }

    /// Waits until each partition has a replica on each node.
    fn until_replicated(&self) -> Result<()> {
        wait_for("three replicas of all partitions", || {
            let text = self.run(&["cluster", "status"]).ok()?;
            let status: serde_json::Value = serde_json::from_str(&text).ok()?;
            let has_all = |node: &serde_json::Value| {
                node["replicas"] == status["partitions"] && node["in_sync"] == node["replicas"]
            };
            let nodes = status["nodes"].as_array()?;
            (nodes.len() == NODES && nodes.iter().all(has_all)).then_some(())
        })?;
        until_whole(self.program, &self.bootstrap).map(drop)
    }
}

/// Returns an operator that logs in as the super user at `bootstrap`.
fn administrator(program: &Path, bootstrap: String, folder: &Path) -> Result<Operator> {
    let login = folder.join("admin.conf");
    let text = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.username={ADMIN}\nsasl.password={PASSWORD}\n"
    );
    std::fs::write(&login, text)?;
    Ok(Operator {
        program: program.to_owned(),
        bootstrap,
        login: Some(login),
    })
}

/// Adds schemas of the other formats, a reference, a context, a level and a deleted subject.
fn write_schemas(admin: &Operator, folder: &Path) -> Result<()> {
    let order = r#"syntax = "proto3"; import "money.proto"; message Order { Money price = 1; }"#;
    for (arguments, file, text) in [
        (
            "money",
            "money.proto",
            r#"syntax = "proto3"; message Money { int64 cents = 1; }"#,
        ),
        ("-r money.proto=money:1 order", "order.proto", order),
        (
            ":.shop:cart",
            "cart.json",
            r#"{"type": "object", "properties": {"items": {"type": "integer"}}}"#,
        ),
        ("hidden", "hidden.avsc", r#""long""#),
    ] {
        std::fs::write(folder.join(file), text)?;
        must(
            admin
                .command(&format!("schema register {arguments} {file}"))
                .current_dir(folder),
        )?;
    }
    admin.run("schema level order --set FULL_TRANSITIVE")?;
    admin.run("schema delete hidden --yes").map(drop)
}

/// Adds users, ACLs, quotas, a topic with the gap of a restore, and a backup. Later records are only in tails.
fn write_access_and_copies(cli: &Cli<'_>, admin: &Operator) -> Result<()> {
    admin.add_user("billing")?;
    admin.add_user("svc:ns:app")?;
    cli.run(&["topic", "create", "restored", "--config", "retention.ms=-1"])?;
    cli.produce("restored", &[], "before\nthe gap\n")?;
    for command in [
        // This mode denies nothing, so clients without a login read the data.
        "acl mode watch --yes",
        "acl add --allow billing --consumer --topic packed --group billing",
        "acl add --deny svc:ns:app --operation write --topic pa --prefixed --host 192.0.2.1",
        "quota set producer_byte_rate=1MB consumer_byte_rate=2MB --user billing",
        "quota set producer_byte_rate=3MB --client-id reports",
        "acl add --allow Group:finance --operation read --topic payments",
        "acl add --deny Group:interns --operation read --topic payments --host 192.0.2.0/24",
        "quota set request_percentage=50 controller_mutation_rate=5 --user billing",
        "quota set connection_creation_rate=20 --ip 192.0.2.1",
        "backup create first",
        "topic delete restored",
        "topic restore restored --backup first",
    ] {
        admin.run(command)?;
    }
    cli.until_replicated()?;
    admin.run("backup create last").map(drop)
}

/// Writes all kinds of data to a single node.
fn write(cli: &Cli<'_>, address: SocketAddr) -> Result<()> {
    let time = TIME_MS.to_string();
    let lines = |from: usize, to: usize| -> String {
        let line = |number| format!("k{}:value {number} {}\n", number % 7, "x".repeat(40));
        (from..to).map(line).collect()
    };
    let create = |topic: &str, partitions: &str, settings: &[&str]| {
        let settings = settings.iter().flat_map(|setting| ["--config", setting]);
        let words = ["topic", "create", topic, "--partitions", partitions];
        let words: Vec<_> = words.into_iter().chain(settings).collect();
        cli.run(&words)
    };

    create("packed", "5", &["retention.ms=-1", "dlog.flush=always"])?;
    for (partition, codec) in ["none", "gzip", "snappy", "lz4", "zstd"].iter().enumerate() {
        let partition = partition.to_string();
        let options = [
            "-p",
            &partition,
            "-z",
            codec,
            "--timestamp",
            &time,
            "-H",
            "a=b",
            "-k",
            ":",
        ];
        cli.produce("packed", &options, &lines(0, 12))?;
    }

    create(
        "latest",
        "1",
        &[
            "cleanup.policy=compact",
            "segment.ms=1",
            "min.cleanable.dirty.ratio=0.01",
            "delete.retention.ms=3600000",
        ],
    )?;
    let keyed = ["-k", ":", "--null-marker", "NULL"];
    for turn in 0..4 {
        cli.produce("latest", &keyed, &lines(turn * 10, turn * 10 + 10))?;
        cli.produce("latest", &keyed, "k1:NULL\ngone:NULL\n")?;
    }
    wait_for("compaction", || {
        let text = cli
            .run(&["consume", "latest", "--from", "beginning"])
            .ok()?;
        (text.lines().count() < 20).then_some(())
    })?;

    create("cut", "1", &["retention.ms=-1"])?;
    cli.produce("cut", &[], &lines(0, 30))?;
    cli.run(&[
        "topic",
        "delete-records",
        "cut",
        "--before",
        "15",
        "--execute",
    ])?;

    create("removed", "2", &[])?;
    cli.produce("removed", &[], &lines(0, 5))?;
    cli.run(&["topic", "delete", "removed"])?;

    cli.run(&[
        "consume",
        "packed",
        "--group",
        "readers",
        "--from",
        "beginning",
        "--count",
        "20",
    ])?;
    cli.run(&["config", "set", "log.retention.ms=-1"])?;
    let mut connection = Connection::open(address)?;
    transactions(&mut connection, create)?;
    commit(&mut connection, "plain", "packed", 7)?;
    streams::create_group(&mut connection, "word-count", "packed")?;
    commit(&mut connection, "word-count", "packed", 3)?;
    share(&mut connection)
}

/// A transaction that was committed, one that was aborted, and one that is open, with the records and group offsets of each.
fn transactions(
    connection: &mut Connection,
    create: impl Fn(&str, &str, &[&str]) -> Result<String>,
) -> Result<()> {
    create("payments", "2", &["retention.ms=-1"])?;
    let all = [
        ("paid", Protocol::V1, true),
        ("refused", Protocol::V2, false),
        ("begun", Protocol::V2, true),
    ];
    for (id, protocol, is_committed) in all {
        let mut transaction = Transaction::new(protocol, id, "payments", 1, is_committed);
        let steps = Step::of(protocol).into_iter();
        for step in steps.filter(|step| id != "begun" || *step != Step::End) {
            transaction.run(connection, step)?;
        }
    }
    Ok(())
}

/// Commits an offset without being a member of the group.
fn commit(connection: &mut Connection, group: &str, topic: &str, offset: i64) -> Result<()> {
    let partition = OffsetCommitRequestPartition::default()
        .with_committed_offset(offset)
        .with_committed_metadata(Some(StrBytes::from_static_str("a note")));
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    let answer = connection.call(8, &request)?;
    let code = answer.topics[0].partitions[0].error_code;
    ensure!(code == 0, "OffsetCommit: error {code}");
    Ok(())
}

/// A member of a share group takes records, acknowledges one, and leaves.
fn share(connection: &mut Connection) -> Result<()> {
    let heartbeat = |epoch: i32| {
        ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str(SHARE_GROUP)))
            .with_member_id(StrBytes::from_static_str(MEMBER))
            .with_member_epoch(epoch)
            .with_subscribed_topic_names(Some(vec![topic_name("cut")]))
    };
    let mut epoch = 0;
    let topic = wait_for("an assignment of the share group", || {
        let answer = connection.call(1, &heartbeat(epoch)).ok()?;
        epoch = answer.member_epoch;
        Some(answer.assignment?.topic_partitions.first()?.topic_id)
    })?;
    // The group begins at the end that the partition has at the group's first fetch.
    let mut session = 0;
    take(connection, topic, &mut session)?;
    let batch = plain_batch(&[b"job 1".to_vec(), b"job 2".to_vec()])?;
    produced_at(&connection.call(9, &produce_request("cut", 0, batch, -1))?)?;
    let taken = wait_for("records of the share group", || {
        take(connection, topic, &mut session).ok()?
    })?;
    accept(connection, topic, session, taken)?;
    let left = connection.call(1, &heartbeat(-1))?;
    ensure!(
        left.error_code == 0,
        "ShareGroupHeartbeat: error {}",
        left.error_code
    );
    Ok(())
}

/// The offset of the first record that the member gets, if there is one.
fn take(connection: &mut Connection, topic: Uuid, session: &mut i32) -> Result<Option<i64>> {
    let topic = share_fetch_request::FetchTopic::default()
        .with_topic_id(topic)
        .with_partitions(vec![Default::default()]);
    let request = ShareFetchRequest::default()
        .with_group_id(Some(GroupId(StrBytes::from_static_str(SHARE_GROUP))))
        .with_member_id(Some(StrBytes::from_static_str(MEMBER)))
        .with_share_session_epoch(*session)
        .with_max_wait_ms(100)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_max_records(5)
        .with_batch_size(5)
        .with_topics(vec![topic]);
    let answer = connection.call(1, &request)?;
    let code = answer.error_code;
    ensure!(code == 0, "ShareFetch: error {code}");
    *session += 1;
    let topic = answer.responses.first();
    let partition = topic.and_then(|topic| topic.partitions.first());
    let acquired = partition.and_then(|partition| partition.acquired_records.first());
    Ok(acquired.map(|records| records.first_offset))
}

/// Acknowledges a record as processed.
fn accept(connection: &mut Connection, topic: Uuid, session: i32, offset: i64) -> Result<()> {
    let batch = share_acknowledge_request::AcknowledgementBatch::default()
        .with_first_offset(offset)
        .with_last_offset(offset)
        .with_acknowledge_types(vec![1]);
    let partition = share_acknowledge_request::AcknowledgePartition::default()
        .with_acknowledgement_batches(vec![batch]);
    let topic = share_acknowledge_request::AcknowledgeTopic::default()
        .with_topic_id(topic)
        .with_partitions(vec![partition]);
    let request = ShareAcknowledgeRequest::default()
        .with_group_id(Some(GroupId(StrBytes::from_static_str(SHARE_GROUP))))
        .with_member_id(Some(StrBytes::from_static_str(MEMBER)))
        .with_share_session_epoch(session)
        .with_topics(vec![topic]);
    let code = connection.call(1, &request)?.error_code;
    ensure!(code == 0, "ShareAcknowledge: error {code}");
    Ok(())
}
