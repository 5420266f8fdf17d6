//! The journal of a real server: wide requests, a kill, and files that have lost what was not synced, or more.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::produce::{create_topic, plain_batch, produce_request, read_all};
use dlog_system_tests::server::{Server, ServerOptions, binary};
use dlog_system_tests::wait_for;
use dlog_system_tests::wire::Connection;

const TOPIC: &str = "wide";
pub const PARTITIONS: i32 = 8;

/// A journal that is used from the first flush on, and whose files are quickly made.
const SETTINGS: [(&str, &str); 2] = [
    ("dlog.journal.min.flushes.per.second", "0"),
    ("dlog.journal.bytes", "16777216"),
];

fn start(data: &Path) -> Server {
    let with = |options: ServerOptions, (name, value)| options.set(name, value);
    SETTINGS
        .into_iter()
        .fold(ServerOptions::new(data), with)
        .start()
        .unwrap()
}

fn segment(data: &Path, partition: i32) -> PathBuf {
    data.join(format!("{TOPIC}-{partition}/00000000000000000000.log"))
}

/// Never extends the file: a killed server may not have written all its records to it.
fn shorten(path: &Path, len: u64) {
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.set_len(len.min(file.metadata().unwrap().len()))
        .unwrap();
}

fn value(round: usize) -> Vec<u8> {
    format!("round {round:05}").into_bytes()
}

/// Sends one request with a record for each of the first `partitions` partitions.
fn produce(connection: &mut Connection, partitions: i32, round: usize) {
    let mut request = produce_request(TOPIC, 0, plain_batch(&[value(round)]).unwrap(), -1);
    let data = &mut request.topic_data[0].partition_data;
    *data = (0..partitions)
        .map(|index| data[0].clone().with_index(index))
        .collect();
    let response = connection.call(9, &request).unwrap();
    let results = &response.responses[0].partition_responses;
    assert!(
        results.iter().all(|result| result.error_code == 0),
        "{results:?}"
    );
}

/// Kills a server after a request that only the journal has synced, and removes that request from the segments, as a power loss
/// may. Returns the number of records in each partition.
pub fn lose_power(data: &Path) -> usize {
    let server = start(data);
    let mut connection = Connection::open(server.kafka).unwrap();
    create_topic(&mut connection, TOPIC, PARTITIONS, &[]).unwrap();
    let entries = || server.metric("dlog_journal_entries_total").unwrap() as i32;
    let mut rounds = 0;
    wait_for("a request whose flushes are all journaled", || {
        let before = entries();
        produce(&mut connection, PARTITIONS, rounds);
        rounds += 1;
        (entries() == before + PARTITIONS).then_some(())
    })
    .unwrap();
    server.kill().unwrap();
    let batch_bytes = plain_batch(&[value(0)]).unwrap().len();
    for partition in 0..PARTITIONS {
        shorten(
            &segment(data, partition),
            ((rounds - 1) * batch_bytes) as u64,
        );
    }
    rounds
}

pub fn assert_has(address: SocketAddr, partition: i32, rounds: usize) {
    let found = read_all(&mut Connection::open(address).unwrap(), TOPIC, partition).unwrap();
    let expected: Vec<_> = (0..).zip((0..rounds).map(value)).collect();
    assert_eq!(found, expected, "partition {partition}");
}

/// Whether releases without a journal refuse the folder: they read at most 1 KiB of this file.
fn is_guarded(data: &Path) -> bool {
    fs::metadata(data.join("running")).is_ok_and(|file| file.len() > 1 << 10)
}

fn journal_files(data: &Path) -> Vec<String> {
    let files = fs::read_dir(data.join("journal")).unwrap();
    files
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .collect()
}

/// Runs `dlog log`. Returns whether it has succeeded, and all that it has printed.
fn log_command(args: &[&str], path: &Path) -> (bool, String) {
    let mut command = Command::new(binary().unwrap());
    let Output {
        status,
        stdout,
        stderr,
    } = command.arg("log").args(args).arg(path).output().unwrap();
    (
        status.success(),
        String::from_utf8([stdout, stderr].concat()).unwrap(),
    )
}

/// Asserts that the commands which only read find this many records in a log, and no damage.
fn assert_tools_read(log: &Path, records: usize) {
    let (is_sound, text) = log_command(&["dump", "--json"], log);
    assert!(is_sound && text.lines().count() == records, "{text}");
    let (is_sound, text) = log_command(&["verify"], log);
    assert!(
        is_sound && text.contains(&format!(", {records} records,")),
        "{text}"
    );
    let (is_sound, text) = log_command(&["salvage"], log);
    assert!(is_sound && text.contains("nothing is damaged"), "{text}");
}

#[test]
fn a_start_replays_the_journal_and_an_orderly_stop_empties_it() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let rounds = lose_power(&data);
    assert!(is_guarded(&data));
    // Also a server without a journal of its own.
    let server = ServerOptions::new(&data)
        .set("dlog.journal.bytes", 0)
        .start()
        .unwrap();
    (0..PARTITIONS).for_each(|partition| assert_has(server.kafka, partition, rounds));
    assert_eq!(server.metric("dlog_journal_damaged").unwrap(), 0.0);
    assert_eq!(server.metric("dlog_journal_bytes").unwrap(), 0.0);
    server.stop().unwrap();

    let server = start(&data);
    let mut connection = Connection::open(server.kafka).unwrap();
    let mut records = rounds;
    wait_for("a live entry", || {
        produce(&mut connection, PARTITIONS, 0);
        records += 1;
        (server.metric("dlog_journal_live_bytes").unwrap() > 0.0).then_some(())
    })
    .unwrap();
    assert_tools_read(&data.join("wide-0"), records);
    let (has_replayed, text) = log_command(&["replay"], &data);
    assert!(
        !has_replayed && text.contains("in use by another process"),
        "{text}"
    );
    server.stop().unwrap();
    assert_eq!(journal_files(&data), ["state"]);
    assert!(!data.join("running").exists());
}

#[test]
fn a_lightly_used_server_has_no_journal() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let server = Server::start(&data).unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    create_topic(&mut connection, TOPIC, PARTITIONS, &[]).unwrap();
    (0..5).for_each(|round| produce(&mut connection, PARTITIONS, round));
    assert!(!data.join("journal").exists() && !is_guarded(&data));
}

#[test]
fn the_replay_command_prepares_a_folder_for_an_old_release() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let rounds = lose_power(&data);
    let link = folder.path().join("link");
    std::os::unix::fs::symlink(data.join("wide-0"), &link).unwrap();
    let before = fs::read(segment(&data, 0)).unwrap();
    assert_tools_read(&link, rounds);
    assert_tools_read(&segment(&data, 0), rounds);
    assert_eq!(fs::read(segment(&data, 0)).unwrap(), before);
    for wrong in [folder.path(), &data.join("journal"), &link] {
        let (has_replayed, text) = log_command(&["replay", "--accept-data-loss"], wrong);
        assert!(
            !has_replayed && text.contains("is not a data directory"),
            "{text}"
        );
    }
    let (has_replayed, text) = log_command(&["replay"], &data);
    assert!(
        has_replayed && text.contains("the journal is empty"),
        "{text}"
    );
    assert!(!is_guarded(&data) && data.join("running").exists());
    assert_eq!(journal_files(&data), ["state"]);
    let (is_sound, text) = log_command(&["verify"], &data);
    assert!(is_sound && !text.contains("journal"), "{text}");
    fs::remove_dir_all(data.join("journal")).unwrap();
    let server = start(&data);
    (0..PARTITIONS).for_each(|partition| assert_has(server.kafka, partition, rounds));
}

#[test]
fn a_missing_journal_is_reported_once_and_the_server_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let rounds = lose_power(&data);
    fs::remove_dir_all(data.join("journal")).unwrap();
    let (is_sound, text) = log_command(&["verify"], &data);
    assert!(
        !is_sound && text.contains("records may be missing"),
        "{text}"
    );
    for tool in ["replay", "repair-index"] {
        let (has_succeeded, text) = log_command(&[tool], &data);
        assert!(
            !has_succeeded && text.contains("the journal is damaged"),
            "{text}"
        );
    }
    let server = start(&data);
    assert_eq!(server.metric("dlog_journal_damaged").unwrap(), 1.0);
    assert!(server.log().unwrap().contains("records_may_be_missing"));
    let faults = r#"dlog_recent_disk_faults{cause="damaged_journal"} 1"#;
    assert!(server.metrics("/metrics").unwrap().contains(faults));
    let left = read_all(&mut Connection::open(server.kafka).unwrap(), TOPIC, 0)
        .unwrap()
        .len();
    assert!((1..rounds).contains(&left), "{left} of {rounds}");
    assert_has(server.kafka, 0, left);
    server.kill().unwrap();
    assert_eq!(start(&data).metric("dlog_journal_damaged").unwrap(), 0.0);
}

#[test]
fn offline_tools_give_up_records_only_when_asked_and_the_next_start_reports_it() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let rounds = lose_power(&data);
    let moved = folder.path().join("wide-0");
    fs::rename(data.join("wide-0"), &moved).unwrap();
    let (has_succeeded, text) = log_command(&["repair-index"], &moved);
    assert!(
        !has_succeeded && text.contains("its state is missing"),
        "{text}"
    );
    let (has_replayed, text) = log_command(&["replay"], &data);
    assert!(
        !has_replayed && text.contains("still has records"),
        "{text}"
    );
    fs::rename(&moved, data.join("wide-0")).unwrap();
    let server = start(&data);
    assert_has(server.kafka, 0, rounds);
    let mut connection = Connection::open(server.kafka).unwrap();
    wait_for("a live entry", || {
        produce(&mut connection, PARTITIONS, 0);
        (server.metric("dlog_journal_live_bytes").unwrap() > 0.0).then_some(())
    })
    .unwrap();
    server.kill().unwrap();

    fs::write(data.join("journal/state"), "damaged").unwrap();
    let (has_replayed, text) = log_command(&["replay", "--accept-data-loss"], &data);
    assert!(has_replayed && text.contains("discarded"), "{text}");
    let (has_succeeded, text) = log_command(&["repair-index"], &data);
    assert!(has_succeeded && is_guarded(&data), "{text}");
    let log = start(&data).log().unwrap();
    assert!(
        log.contains("an offline tool has discarded records"),
        "{log}"
    );
}

#[test]
fn a_shortened_segment_is_offline_and_holds_its_entries_until_they_are_salvaged() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let rounds = lose_power(&data);
    shorten(&segment(&data, 0), 0);
    let (is_sound, text) = log_command(&["verify"], &data);
    assert!(!is_sound && text.contains("do not fit"), "{text}");
    let server = start(&data);
    assert_eq!(server.metric("dlog_offline_partitions").unwrap(), 1.0);
    assert_eq!(server.metric("dlog_journal_held_files").unwrap(), 1.0);
    assert_has(server.kafka, 1, rounds);
    server.stop().unwrap();
    assert!(is_guarded(&data));
    let (has_replayed, text) = log_command(&["replay"], &data);
    assert!(!has_replayed && text.contains("not replayed"), "{text}");

    let partition = data.join("wide-0");
    let (has_succeeded, text) = log_command(&["salvage", "--skip"], &partition);
    assert!(has_succeeded && text.contains("reports a loss"), "{text}");
    assert_eq!(journal_files(&data), ["state"]);
    let mut files = fs::read_dir(&partition)
        .unwrap()
        .map(|file| file.unwrap().path());
    let file = files.find(|path| path.extension().is_some_and(|end| end == "salvage"));
    let (_, records) = log_command(&["salvage"], &file.unwrap());
    assert!(
        records.contains(&format!("round {:05}", rounds - 1)),
        "{records}"
    );
    let server = start(&data);
    assert_eq!(server.metric("dlog_offline_partitions").unwrap(), 0.0);
    assert!(
        server
            .log()
            .unwrap()
            .contains("an offline tool has discarded records")
    );
}

#[test]
fn a_leader_that_has_lost_its_journal_gets_the_records_from_its_followers() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), folder.path(), 3, &SETTINGS).unwrap();
    cluster.create_topic(TOPIC, 1).unwrap();
    cluster.until_whole().unwrap();
    let leader = |cluster: &Cluster| {
        let place = || {
            let leader = cluster.partitions(TOPIC).ok()?.first()?.leader;
            cluster.places().ok()?.get(&leader).copied()
        };
        wait_for("a leader", place).unwrap()
    };
    let first = leader(&cluster);
    let data = cluster.data_dir(first).to_path_buf();
    let mut connection = Connection::open(cluster.address(first)).unwrap();
    let mut rounds = 0;
    wait_for("a journal", || {
        produce(&mut connection, 1, rounds);
        rounds += 1;
        (rounds > 20 && is_guarded(&data)).then_some(())
    })
    .unwrap();
    // All nodes end at once, so the node that loses records is still the leader in the metadata.
    (0..3).for_each(|node| cluster.kill(node).unwrap());
    fs::remove_dir_all(data.join("journal")).unwrap();
    shorten(&segment(&data, 0), 0);
    (0..3).for_each(|node| cluster.launch(node).unwrap());
    cluster.until_ready().unwrap();
    cluster.until_whole().unwrap();
    assert!(
        cluster
            .log(first)
            .unwrap()
            .contains("the journal is damaged")
    );
    let has_all = || {
        let mut connection = Connection::open(cluster.address(leader(&cluster))).ok()?;
        (read_all(&mut connection, TOPIC, 0).ok()?.len() == rounds).then_some(())
    };
    wait_for("all records", has_all).unwrap();
    cluster.stop().unwrap();
    let batch_bytes = plain_batch(&[value(0)]).unwrap().len();
    assert_eq!(
        fs::read(segment(&data, 0)).unwrap().len(),
        rounds * batch_bytes
    );
}

#[test]
fn buffered_records_are_served_and_survive_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let server = start(&data);
    let mut connection = Connection::open(server.kafka).unwrap();
    create_topic(&mut connection, TOPIC, 1, &[]).unwrap();
    let mut rounds = 0;
    wait_for("a fetch that ends in the write buffer", || {
        produce(&mut connection, 1, rounds);
        rounds += 1;
        assert_has(server.kafka, 0, rounds);
        (server.metric("dlog_write_buffer_bytes").unwrap() > 0.0).then_some(())
    })
    .unwrap();
    server.kill().unwrap();
    assert_tools_read(&data.join(format!("{TOPIC}-0")), rounds);
    assert_has(start(&data).kafka, 0, rounds);
}
