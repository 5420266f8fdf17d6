//! The stored data of earlier releases is complete, and settings, scripts and clients for those
//! releases work.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use dlog_storage::record::BatchBuilder;
use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::command::Cli;
use dlog_system_tests::operator::Operator;
use dlog_system_tests::process::must;
use dlog_system_tests::produce::{now_ms, produce_request, produced_at};
use dlog_system_tests::released::features::{Features, MIRRORED, TYPED};
use dlog_system_tests::released::{
    BUFFERED, ClusterData, JOURNALED, Release, STORE, buffered, interface, keep_all, keys, queue,
    write,
};
use dlog_system_tests::server::{Server, ServerOptions, binary};
use dlog_system_tests::transactions::{Protocol, Step, Transaction};
use dlog_system_tests::wire::Connection;
use dlog_system_tests::{retry, users, wait_for};

use crate::lost_copies::until_restored;
use crate::{journal, tiered};

const NAME: &str = "5f4a715";

/// A server on the data of 5f4a715.
fn upgraded() -> (tempfile::TempDir, Server, ClusterData) {
    let release = Release::named(NAME);
    let folder = tempfile::tempdir().unwrap();
    release.unpack(folder.path()).unwrap();
    let mut options = ServerOptions::new(folder.path().join("data"));
    for (name, value) in keep_all() {
        options = options.set(name, value);
    }
    let mut seen = release.seen().unwrap();
    for time in ["1767225700500", "1767226199000"] {
        // That release did not find end markers of transactions.
        let marker = vec![(0, 3, None)];
        seen.times.insert(format!("txn@{time}"), marker);
    }
    (folder, options.start().unwrap(), seen)
}

/// What clients see now, with lookups for the same times as then.
fn now(server: &Server, then: &ClusterData) -> ClusterData {
    ClusterData::now(server.kafka, &then.looked_up()).unwrap()
}

#[test]
fn clients_see_all_that_5f4a715_stored() {
    let (_folder, server, then) = upgraded();
    assert_eq!(then.differences(&now(&server, &then)), [""; 0]);
}

/// A server must start with all defaults of that release given explicitly, because scripts and
/// files contain them.
#[test]
fn settings_commands_and_metrics_of_5f4a715_work() {
    let release = Release::named(NAME);
    let folder = tempfile::tempdir().unwrap();
    let mut options = ServerOptions::new(folder.path().join("data"));
    for line in release.text("settings.txt").unwrap().lines() {
        let (name, value) = line.split_once('=').unwrap();
        options = options.args([format!("--{}={value}", name.replace('.', "-"))]);
    }
    let server = options.start().unwrap();
    let fields = server.ready.split(' ').map(|word| word.split('=').next());
    let fields: Vec<_> = fields.flatten().collect();
    assert_eq!(fields, ["ready", "kafka", "http", "data", "node"]);

    let cli = Cli::new(server.kafka);
    cli.run(&["topic", "create", "t", "-p", "2"]).unwrap();
    cli.run_with(&["produce", "t", "--timestamp=-5"], b"x\n")
        .unwrap();

    let mut connection = Connection::open(server.kafka).unwrap();
    let mut transaction = Transaction::new(Protocol::V2, "open", "t", 0, true);
    for step in [Step::Init, Step::First] {
        transaction.run(&mut connection, step).unwrap();
    }
    let shown = server.metrics("/metrics").unwrap();
    let has = |name: &&str| {
        let mut lines = shown.lines();
        lines.any(|line| line.split(['{', ' ']).next() == Some(name))
    };
    let names = release.text("metrics.txt").unwrap();
    let gone: Vec<&str> = names.lines().filter(|name| !has(name)).collect();
    assert_eq!(gone, [""; 0]);
}

#[test]
fn producers_of_5f4a715_go_on() {
    let (_folder, server, then) = upgraded();
    let mut connection = Connection::open(server.kafka).unwrap();
    // Producer 25 has written 0 to 7, one record a batch.
    let mut write = |sequence: i32| {
        let mut batch = BatchBuilder::new().producer(25, 0, sequence);
        let value = sequence.to_string();
        batch
            .push(now_ms(), None, Some(value.as_bytes()), &[])
            .unwrap();
        let request = produce_request("idem", 0, batch.build().unwrap(), -1);
        produced_at(&connection.call(9, &request).unwrap()).map_err(|error| error.0)
    };
    assert_eq!(write(7), Ok(7), "a retry finds the record");
    assert_eq!(write(9), Err(45), "a sequence number is missing");
    assert_eq!(write(8), Ok(8));

    let offsets = &then.records["read_committed codecs-0"];
    let mut transaction = Transaction::new(Protocol::V2, "commit", "codecs", 1, true);
    for step in Step::of(Protocol::V2) {
        transaction.run(&mut connection, step).unwrap();
    }
    // The transaction that was open when the data was stored is older than its timeout.
    let ended = wait_for("the transactions to end", || {
        let now = now(&server, &then);
        let ended = now.marks["read_committed txn-0"].1 > 8;
        (ended && now.records["read_committed codecs-0"].len() > offsets.len()).then_some(now)
    });
    let ended = ended.unwrap();
    assert_eq!(ended.transactions["commit"].0, 5, "the producer id stays");
    let committed = |seen: &ClusterData| seen.records["read_committed txn-0"].clone();
    assert_eq!(
        committed(&ended),
        committed(&then),
        "the open one was aborted"
    );
}

/// Clients see what three nodes stored, and the nodes go on as one cluster.
#[test]
fn clients_see_all_that_three_nodes_of_7db9643_stored() {
    let release = Release::named("7db9643");
    let folder = tempfile::tempdir().unwrap();
    release.unpack(folder.path()).unwrap();
    let program = binary().unwrap();
    let mut cluster = Cluster::start_here(&program, folder.path(), 3, &keep_all()).unwrap();
    let mut then = release.seen().unwrap();
    // That release did not find end markers of transactions.
    let marker = vec![(0, 3, None)];
    then.times.insert("txn@1767225700500".to_owned(), marker);
    // This group had only an offset of the open transaction, which is aborted at the start.
    then.groups.remove("begun");
    // Each replica was compacted on its own, and the records that clients saw are those of node 1.
    wait_for("node 1 to lead the compacted topic", || {
        must(&mut cluster.command(&["cluster", "elect"])).ok()?;
        (cluster.partitions("compacted").ok()?[0].leader == 1).then_some(())
    })
    .unwrap();
    let address = SocketAddr::new(cluster.network().address(0).into(), 9092);
    let now = ClusterData::now(address, &then.looked_up()).unwrap();
    assert_eq!(then.differences(&now), [""; 0]);
    must(&mut cluster.command(&["cluster", "verify"])).unwrap();
    cluster.create_topic("new", 3).unwrap();
    cluster.until_whole().unwrap();
    cluster.stop().unwrap();
}

/// The data folders and the store of a release, and what clients saw of them.
fn unpacked(name: &str) -> (tempfile::TempDir, Release, ClusterData) {
    let (release, folder) = (Release::named(name), tempfile::tempdir().unwrap());
    release.unpack(folder.path()).unwrap();
    let mut then = release.seen().unwrap();
    // This group had only an offset of the open transaction, which is aborted at the start.
    then.groups.remove("begun");
    (folder, release, then)
}

/// Starts three nodes on the data and the store of a release, and checks that clients see the same as then.
fn start_and_compare(folder: &Path, then: &ClusterData) -> (Cluster, ClusterData) {
    let [sources, store] = [folder, &folder.join(STORE)].map(|path| path.display().to_string());
    let settings = [
        &keep_all()[..],
        &tiered::QUICK,
        &[("dlog.remote.url", &*store), ("dlog.mirror.dir", &*sources)],
    ]
    .concat();
    let cluster = Cluster::start_here(&binary().unwrap(), folder, 3, &settings).unwrap();
    // Each replica was compacted on its own, and the records that clients saw are those of node 1.
    let now = retry("a read while node 1 leads the compacted topic", || {
        must(&mut cluster.command(&["cluster", "elect"]))?;
        let now = ClusterData::now(cluster.address(0), &then.looked_up())?;
        let (_, _, leader, ..) = now.topics["compacted"].partitions[0];
        anyhow::ensure!(leader == 1, "node {leader} leads it");
        Ok(now)
    })
    .unwrap();
    assert_eq!(then.differences(&now), [""; 0]);
    (cluster, now)
}

#[test]
fn clients_see_all_that_three_nodes_of_84e6af41_stored_and_its_copies_go_on() {
    let (folder, _, then) = unpacked("84e6af41");
    let (mut cluster, now) = start_and_compare(folder.path(), &then);
    let operator = cluster.operator();
    assert_eq!(operator.run("user list --json").unwrap().lines().count(), 3);
    assert_eq!(operator.run("acl list --json").unwrap().lines().count(), 3);
    operator.run("backup create new").unwrap();
    retry("sound copies", || operator.run("remote verify")).unwrap();

    // Its segments have no index, and those of `original` were made of messages v1.
    for topic in ["original", "txn", "packed", "trimmed", "cut"] {
        tiered::offload(&operator, topic);
    }
    let offloaded = ClusterData::now(cluster.address(0), &then.looked_up()).unwrap();
    assert_eq!(
        (offloaded.records, offloaded.times),
        (now.records, now.times)
    );
    retry("sound copies", || operator.run("remote verify")).unwrap();
    cluster.stop().unwrap();
}

#[test]
fn the_tiered_topic_the_mirror_and_the_schemas_of_1ab28e9f_go_on() {
    continue_features("1ab28e9f", |_, _| ());
}

#[test]
fn the_queue_the_streams_group_and_all_earlier_features_of_a9d0fbaf_continue() {
    continue_features("a9d0fbaf", |operator, now| {
        assert_eq!(now.groups["word-count"].kind, "streams");
        queue::finish(operator).unwrap();
    });
}

#[test]
fn quorum_commit_the_key_index_and_all_earlier_features_of_e5d09b35_continue() {
    continue_features("e5d09b35", |operator, _| {
        keys::finish(operator).unwrap();
        queue::finish(operator).unwrap();
    });
}

/// Starts the nodes of a release, calls `check`, and continues their tiered topic, their mirror and their schemas.
fn continue_features(name: &str, check: impl FnOnce(&Operator, &ClusterData)) {
    let (folder, release, then) = unpacked(name);
    let mut features = Features::start(&binary().unwrap(), folder.path()).unwrap();
    let (mut cluster, now) = start_and_compare(folder.path(), &then);
    let operator = cluster.operator();
    check(&operator, &now);
    let schemas = operator.run("schema export").unwrap();
    for line in release.text("schemas.txt").unwrap().lines() {
        assert!(schemas.contains(line), "{line} is not in {schemas}");
    }
    for (topic, reason) in [(TYPED, "schema"), (MIRRORED, "mirror ")] {
        let refusal = operator.produce(topic, "text").unwrap_err().to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
    // The time since the release counts as a jump of the clock, which delays offloading.
    operator
        .run("config set dlog.clock.jump.delay.ms=0")
        .unwrap();
    features.go_on(&operator).unwrap();
    operator.run("mirror cutover old").unwrap();
    operator.produce(MIRRORED, "4").unwrap();
    assert_eq!(operator.numbers(MIRRORED).unwrap(), [1, 2, 3, 4]);
    retry("sound copies", || operator.run("remote verify")).unwrap();
    cluster.stop().unwrap();
}

#[test]
fn the_live_journal_of_1ab28e9f_is_replayed() {
    replay_journal("1ab28e9f");
}

#[test]
fn the_live_journal_of_a9d0fbaf_is_replayed() {
    replay_journal("a9d0fbaf");
}

#[test]
fn the_live_journal_of_e5d09b35_is_replayed() {
    replay_journal("e5d09b35");
}

#[test]
fn the_buffered_records_of_a9d0fbaf_are_served() {
    serve_buffered_records("a9d0fbaf");
}

#[test]
fn the_buffered_records_of_e5d09b35_are_served() {
    serve_buffered_records("e5d09b35");
}

fn serve_buffered_records(name: &str) {
    let (folder, release, _) = unpacked(name);
    let (data, records) = (
        folder.path().join(BUFFERED),
        release.json("buffered.json").unwrap(),
    );
    buffered::check_records(&binary().unwrap(), &data, folder.path(), records).unwrap();
}

fn replay_journal(name: &str) {
    let (folder, release, _) = unpacked(name);
    let options = ServerOptions::new(folder.path().join(JOURNALED));
    let server = options.set("log.retention.ms", -1).start().unwrap();
    assert!(server.log().unwrap().contains("journal_replayed"));
    let records = release.json("journaled.json").unwrap();
    for partition in 0..journal::PARTITIONS {
        journal::assert_has(server.kafka, partition, records);
    }
}

#[test]
fn the_store_of_84e6af41_is_recovered_and_its_interface_stays() {
    recover_and_compare("84e6af41");
}

#[test]
fn the_store_of_1ab28e9f_is_recovered_and_its_interface_stays() {
    recover_and_compare("1ab28e9f");
}

#[test]
fn the_store_of_a9d0fbaf_is_recovered_and_its_interface_stays() {
    recover_and_compare("a9d0fbaf");
}

#[test]
fn the_store_of_e5d09b35_is_recovered_and_its_interface_stays() {
    recover_and_compare("e5d09b35");
}

/// The newest state has no loss, and all records. The recovered cluster has all names of that release, and its users log in.
fn recover_and_compare(name: &str) {
    let (folder, release, mut then) = unpacked(name);
    let store = folder.path().join(STORE).display().to_string();
    let program = binary().unwrap();
    must(Command::new(&program).args(["remote", "verify", "--url", &store])).unwrap();
    let words = [&*store, "--yes", "--old-cluster-is-gone", "--keep-records"];
    let options = ServerOptions::of(&program, folder.path().join("new")).recovering(&words);
    let options = keep_all()
        .into_iter()
        .fold(options, |options, (name, value)| options.set(name, value));
    let server = options.start().unwrap();
    until_restored(&server);
    let seen = now(&server, &then);
    // The copies of a compacted topic keep values that its log has replaced.
    then.records
        .retain(|name, _| !name.contains("compacted") && !name.contains(" __"));
    for (name, records) in &then.records {
        assert_eq!(seen.records.get(name), Some(records), "{name}");
    }
    let missing = || interface::missing(&program, &server, &release).unwrap();
    // Some metrics appear with their first measurement.
    Cli::new(server.kafka).run(&["schema", "list"]).unwrap();
    let complete = wait_for("all names", || missing().is_empty().then_some(()));
    assert!(complete.is_ok(), "{:#?}", missing());
    server.stop().unwrap();

    let options = ServerOptions::new(folder.path().join("new"))
        .set("kafka", "SASL_PLAINTEXT://127.0.0.1:0")
        .set("sasl.enabled.mechanisms", "PLAIN");
    let server = options.start().unwrap();
    users::log_in(server.kafka, "svc:ns:app").unwrap();
}

#[test]
#[ignore = "writes tests/released/$RELEASE with the program $DLOG_BIN"]
fn store_a_release() {
    let name = std::env::var("RELEASE").unwrap();
    let before = Release::named("5f4a715");
    let (release, folder) = (Release::named(&name), tempfile::tempdir().unwrap());
    let records = journal::lose_power(&folder.path().join(JOURNALED));
    // After a power loss the machine has another boot id.
    let running = folder.path().join(JOURNALED).join("running");
    let mut mark = std::fs::read(&running).unwrap();
    mark[..8].fill(b'0');
    std::fs::write(running, mark).unwrap();
    write::store(&binary().unwrap(), folder.path(), &before, &release).unwrap();
    release
        .write("journaled.json", &format!("{records}\n"))
        .unwrap();
}

#[test]
fn the_command_the_metric_and_the_header_name_version_and_commit() {
    let said = must(Command::new(binary().unwrap()).arg("--version")).unwrap();
    let name = said.strip_prefix("dlog ").unwrap();
    let (version, commit) = name.split_once('+').unwrap_or((name, "unknown"));
    assert_eq!(version, env!("CARGO_PKG_VERSION"));
    if Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../.git")
        .exists()
    {
        must(Command::new("git").args(["cat-file", "commit", commit])).unwrap();
    }
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(&folder.path().join("data")).unwrap();
    let metric = format!("dlog_build_info{{version=\"{version}\",commit=\"{commit}\"}}");
    assert_eq!(server.metric(&metric).unwrap(), 1.0);
    let answer = server.metrics("/api/v1/nodes").unwrap();
    assert!(
        answer.contains(&format!("dlog-release: {name}\r\n")),
        "{answer}"
    );
}
