//! Sources that change, lose records, or send damaged answers.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::thread;

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::process::must;
use dlog_system_tests::server::binary;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::protocol::{Decodable as _, Encodable as _};

use super::*;

#[test]
fn deletions_new_partitions_and_new_topics_are_followed() {
    let (source, target) = copied();
    source.run("topic alter t --partitions 2");
    source.run("topic create new --partitions 1");
    source.produce("new", "n");
    source.run("topic delete-records t:0 --before 1 --execute");
    target.await_records("t", &ABC[1..]);

    target.run("mirror pause old");
    target.await_status("paused");
    let source = source.restarted(|| ());
    for partition in ["0", "1"] {
        let arguments = ["produce", "t", "--partition", partition];
        for value in [b"d", b"e", b"f"] {
            source.0.run_with(&arguments, value).unwrap();
        }
    }
    source.run("topic delete-records t:0 --before 5 --execute");
    target.run("mirror resume old");
    target.await_records("t", &["0/5=f", "1/0=d", "1/1=e", "1/2=f"]);
    target.await_records("new", &["0/0=n"]);
    assert!(
        target
            .server
            .log()
            .unwrap()
            .contains("mirror_records_missed")
    );
    let missed = "deleted before their copy, among the offsets 3 to 5 of partition 0";
    target.await_checks("", &[missed]);
    target.run("mirror cutover old --source-is-lost --yes");
    target.restarted(|| ()).await_status(missed);
}

/// The only deleted offset that the copy lacks has the marker of one of three open transactions. One batch with `records`
/// follows it, and the source's log starts at the last of them.
fn assert_copies_past_a_deleted_marker(records: &[&str]) {
    let start = 3 + records.len();
    let (source, target) = (Node::start(), Node::start());
    source.run("topic create t --partitions 2");
    let mut connection = Connection::open(source.server.kafka).unwrap();
    let mut open = [("a", true), ("b", false), ("c", true)]
        .map(|(id, commits)| Transaction::new(Protocol::V1, id, "t", 1, commits));
    for transaction in &mut open {
        for step in [Step::Init, Step::Add, Step::First] {
            transaction.run(&mut connection, step).unwrap();
        }
    }
    target.run(&create_from(&source));
    retry("the open transactions", || {
        let copied = target.try_run("consume t --from beginning --uncommitted")?;
        anyhow::ensure!(copied.lines().count() == 3, "{copied}");
        Ok(())
    })
    .unwrap();

    let target = target.restarted(|| {
        open[1].run(&mut connection, Step::End).unwrap();
        let deletion = "topic delete-records t:0 --before 4 --execute";
        retry("the marker", || source.try_run(deletion)).unwrap();
        let produce = ["produce", "t", "--partition", "0"];
        let lines = records.join("\n") + "\n";
        source.0.run_with(&produce, lines.as_bytes()).unwrap();
        source.run(&format!(
            "topic delete-records t:0 --before {start} --execute"
        ));
    });
    target.await_status("the copy waits for the end of these transactions");

    open[0].run(&mut connection, Step::End).unwrap();
    open[2].run(&mut connection, Step::End).unwrap();
    target.await_records("t", &[format!("0/{start}=kept")]);
    target.run("mirror cutover old");
}

#[test]
fn open_transactions_may_outnumber_the_offsets_that_the_source_has_deleted() {
    assert_copies_past_a_deleted_marker(&["kept"]);
}

#[test]
fn open_transactions_may_outnumber_deleted_offsets_that_end_inside_a_batch() {
    assert_copies_past_a_deleted_marker(&["deleted", "kept"]);
}

#[test]
fn a_topic_that_the_source_creates_again_stops_and_keeps_its_records() {
    let (source, target) = copied();
    source.run("topic delete t");
    source.run("topic create t --partitions 1");
    source.produce("t", "u v w x y");
    source.run("topic delete-records t --before 4 --execute");
    target.await_status("created it again");
    assert_eq!(target.records("t"), ABC);
    target.refused("mirror cutover old", "t-0 has stopped");
    target.run("mirror restart t --yes");
    target.await_records("t", &["0/4=y"]);
}

/// The source returns to an older copy of its folder, which is what an unclean election does to a partition.
#[test]
fn records_that_the_source_has_replaced_stop_the_partition() {
    let (source, target) = copied();
    let [data, older] = ["data", "older"].map(|it| source.folder.path().join(it));
    let source =
        source.restarted(|| _ = must(Command::new("cp").arg("-a").args([&data, &older])).unwrap());
    source.produce("t", "d");
    let copy = source.records("t");
    target.await_records("t", &copy);
    target.run("mirror pause old");
    let source = source.restarted(|| {
        std::fs::remove_dir_all(&data).unwrap();
        std::fs::rename(&older, &data).unwrap();
    });
    source.produce("t", "other");
    source.produce("t", "more");
    target.run("mirror resume old");
    target.await_status("other records than the copy at offset 3");
    assert_eq!(target.records("t"), copy);
}

/// The rate keeps the mirror from fetching during the election, so no error shows it.
#[test]
fn an_unclean_election_between_two_fetches_stops_the_partition() {
    let (dir, target) = (tempfile::tempdir().unwrap(), Node::start());
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), 3, &[]).unwrap();
    let settings = "-c unclean.leader.election.enable=true -c min.insync.replicas=1";
    let create = format!("topic create t --partitions 1 --replicas 2 {settings}");
    cluster.operator().run(&create).unwrap();
    let (partition, places) = (
        cluster.partitions("t").unwrap().remove(0),
        cluster.places().unwrap(),
    );
    let leader = places[&partition.leader];
    let follower = partition
        .replicas
        .iter()
        .map(|it| places[it])
        .find(|it| *it != leader)
        .unwrap();
    let third = cluster.address(3 - leader - follower);
    let source = Side::at(third);
    target.run(&format!("mirror create old --from {third} --rate 1000"));

    cluster.kill(follower).unwrap();
    cluster.until_others_lead().unwrap();
    source.produce("t", &"x".repeat(20_000));
    let copy = source.records("t");
    target.await_records("t", &copy);
    cluster.kill(leader).unwrap();
    cluster.launch(follower).unwrap();
    retry("the election", || source.try_produce("t", "other")).unwrap();
    source.produce("t", "more");
    target.await_status("other records than the copy at offset 0");
    assert_eq!(target.records("t"), copy);
}

/// Writes without idempotence, because compaction keeps the last batch of each idempotent producer.
fn write_keyed(node: &Node, line: &str) {
    let arguments = ["produce", "t", "--acks", "1", "--key-separator", ":"];
    node.0.run_with(&arguments, line.as_bytes()).unwrap();
}

/// A node whose compacted topic `t` has one record.
fn compacting_source() -> Node {
    let source = Node::start_with(|it| it.set("log.cleaner.backoff.ms", 100));
    let settings = "-c cleanup.policy=compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0";
    source.run(&format!("topic create t --partitions 1 {settings}"));
    write_keyed(&source, "first:1");
    source
}

/// Writes to a [`compacting_source`] until it has a hole after its first record.
fn make_hole(source: &Node) {
    let mut written = 1;
    let has_holes = || {
        write_keyed(source, &format!("same:{written}"));
        written += 1;
        (source.records("t").len() + 3 < written).then_some(())
    };
    wait_for("compaction", has_holes).unwrap();
    source.run("topic alter t -c min.compaction.lag.ms=3600000");
}

/// Followers take the start of an epoch from its first batch, and tell a former leader to truncate its log there.
#[test]
fn a_new_leader_begins_its_epoch_with_a_batch_although_the_source_has_a_hole() {
    let (source, dir) = (compacting_source(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), 3, &[]).unwrap();
    let target = Side::at(cluster.address(0));
    target.run(&create_from(&source));
    target.await_records("t", &["0/0=1"]);
    target.run("mirror pause old");
    let leader = cluster.places().unwrap()[&cluster.partitions("t").unwrap()[0].leader];
    cluster.kill(leader).unwrap();
    cluster.until_others_lead().unwrap();
    make_hole(&source);

    let survivor = (leader + 1) % 3;
    let target = Side::at(cluster.address(survivor));
    retry("the resumption", || target.try_run("mirror resume old")).unwrap();
    let is_copied = || (target.records("t").len() > 1).then_some(());
    wait_for("the copy", is_copied).unwrap();
    cluster.kill(survivor).unwrap();

    let mut dump = Command::new(binary().unwrap());
    dump.args(["log", "dump", "--json"]);
    let batches = must(dump.arg(cluster.data_dir(survivor).join("t-0"))).unwrap();
    let second: Value = serde_json::from_str(batches.lines().nth(1).unwrap()).unwrap();
    assert!(second["leader_epoch"].as_i64() > Some(0), "{batches}");
    assert_eq!(second["base_offset"], 1, "{batches}");
}

#[test]
fn a_compacted_topic_keeps_its_offsets_through_two_mirrors() {
    let source = compacting_source();
    let (middle, target) = (Node::start(), Node::start());
    // Compaction leaves an empty batch of this idempotent producer.
    let idempotent = ["produce", "t", "--key-separator", ":"];
    source.0.run_with(&idempotent, b"same:0").unwrap();
    make_hole(&source);
    middle.run(&create_from(&source));
    target.run(&create_from(&middle));
    let is_copied = || (target.records("t") == source.records("t")).then_some(());
    wait_for("the copy", is_copied).unwrap();
    let target = target.restarted(|| ());
    assert_eq!(target.records("t"), source.records("t"));
}

#[test]
fn a_slow_copy_of_a_compacted_topic_is_refused_also_if_its_retention_was_raised_meanwhile() {
    let (source, target) = (Node::start(), Node::start());
    source.run("topic create t --partitions 1 -c cleanup.policy=compact -c delete.retention.ms=1");
    let write = || {
        source
            .0
            .run_with(&["produce", "t", "-k", ":"], b"key:value")
            .unwrap()
    };
    write();
    target.run(&create_from(&source));
    target.await_records("t", &["0/0=value"]);
    target.run("mirror pause old");
    let is_overdue = || {
        let checked = target.try_run("mirror cutover old --dry-run");
        let text = format!("{checked:?}");
        anyhow::ensure!(text.contains("t is behind for longer than"), "{text}");
        Ok(())
    };
    // The shortest retention that counts is as long as one wait.
    let wait = || retry("the retention to pass", is_overdue);
    wait().or_else(|_| wait()).unwrap();
    write();
    source.run("topic alter t -c delete.retention.ms=86400000");
    target.run("mirror resume old");
    target.await_status("it may still contain deleted keys");
    target.refused("mirror cutover old", "dlog mirror restart t");
    target.run("mirror restart t --yes");
    retry("the checks", || {
        target.try_run("mirror cutover old --dry-run")
    })
    .unwrap();
}

#[test]
fn a_batch_that_exceeds_a_segment_refuses_the_cut_over_and_names_the_way_out() {
    let (source, target) = (Node::start(), Node::start());
    source.run("topic create t --partitions 1 -c max.message.bytes=3000000");
    source.produce("t", &"x".repeat(2_000_000));
    source.run("topic alter t -c segment.bytes=1048576");
    target.run(&create_from(&source));
    target.await_status("raise segment.bytes at the source");
    target.refused("mirror cutover old --dry-run", "t-0 does not advance");
}

/// Changes a frame, which begins with its length.
type Change = fn(&mut Vec<u8>);

/// Passes the answers of a broker on.
fn relay(mut broker: &TcpStream, mut client: &TcpStream, change: Change) -> io::Result<()> {
    loop {
        let mut frame = vec![0; 4];
        broker.read_exact(&mut frame)?;
        let length = u32::from_be_bytes(*frame.first_chunk().unwrap());
        broker.take(length.into()).read_to_end(&mut frame)?;
        change(&mut frame);
        client.write_all(&frame)?;
    }
}

/// Starts a source that clients reach through a proxy, which changes its answers.
fn behind_proxy(change: Change) -> Node {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = format!("PLAINTEXT://{}", proxy.local_addr().unwrap());
    let source = Node::start_with(|it| it.set("advertised.listeners", advertised));
    let address = source.server.kafka;
    thread::spawn(move || -> io::Result<()> {
        loop {
            let (client, broker) = (proxy.accept()?.0, TcpStream::connect(address)?);
            let (mut from, mut to) = (client.try_clone()?, broker.try_clone()?);
            thread::spawn(move || io::copy(&mut from, &mut to));
            thread::spawn(move || relay(&broker, &client, change));
        }
    });
    source
}

fn find(frame: &[u8], text: &[u8]) -> Option<usize> {
    frame.windows(text.len()).position(|it| it == text)
}

#[test]
fn damaged_batches_and_oversized_answers_are_refused() {
    let damage: Change = |frame| _ = find(frame, b"poison").map(|at| frame[at] ^= 1);
    let oversize: Change = |frame| _ = find(frame, b"poison").map(|_| frame[0] = 0x7f);
    // The base offset lies 67 bytes before the value of the first record, outside of the checksum.
    let shift: Change = |frame| _ = find(frame, b"poison").map(|at| frame[at - 64] ^= 1);
    for (change, reason) in [
        (damage, "damaged batch"),
        (oversize, "invalid response"),
        (shift, "begins after the high watermark"),
    ] {
        let (source, target) = (behind_proxy(change), Node::start());
        source.run("topic create t --partitions 1");
        source.produce("t", "a b c");
        target.run(&create_from(&source));
        target.await_records("t", &ABC);
        source.produce("t", "poison");
        target.await_status(reason);
        assert_eq!(target.records("t"), ABC);
    }
}

/// Removes the batches with the word `poison` from an answer to the mirror, as Kafka's compaction does with a last batch.
fn remove_poison(frame: &mut Vec<u8>) {
    const HEADER_BYTES: usize = 9;
    if find(frame, b"poison").is_none() {
        return;
    }
    let mut body = bytes::Bytes::from(frame.split_off(HEADER_BYTES));
    let mut answer = FetchResponse::decode(&mut body, 13).unwrap();
    for it in answer
        .responses
        .iter_mut()
        .flat_map(|it| &mut it.partitions)
    {
        it.records
            .take_if(|records| find(records, b"poison").is_some());
    }
    answer.encode(frame, 13).unwrap();
    let length = u32::try_from(frame.len() - 4).unwrap();
    frame[..4].copy_from_slice(&length.to_be_bytes());
}

#[test]
fn a_last_offset_without_a_batch_is_skipped_only_in_a_compacted_topic() {
    let (source, target) = (behind_proxy(remove_poison), Node::start());
    source.run("topic create t --partitions 1 -c cleanup.policy=compact");
    source.run("topic create plain --partitions 1");
    let write =
        |node: &Node, line: &[u8]| node.0.run_with(&["produce", "t", "-k", ":"], line).unwrap();
    write(&source, b"1:a");
    target.run(&create_from(&source));
    target.await_records("t", &ABC[..1]);
    write(&source, b"2:poison");
    source.commit("g", "t", 2);
    source.produce("plain", "poison");
    target.await_offset("g", 2);
    target.await_status("the source sends no batch for the offsets 0 to 1");
    target.refused("mirror cutover old --dry-run", "plain-0 does not advance");

    // A new leader compares its last offset with the source.
    let target = target.restarted(|| ());
    retry("the cut-over", || {
        target.try_run("mirror cutover old --topics t")
    })
    .unwrap();
    write(&target, b"3:c");
    assert_eq!(target.records("t"), ["0/0=a", "0/2=c"]);
}

#[test]
fn a_recovered_cluster_pauses_its_mirror_and_continues_without_a_gap() {
    let (source, store) = (Node::start(), tempfile::tempdir().unwrap());
    let url = store.path().display().to_string();
    let lost = Node::start_with(|it| it.set("dlog.remote.url", &url));
    source.run("topic create t --partitions 1");
    source.produce("t", "a b c");
    lost.run(&create_from(&source));
    lost.await_records("t", &ABC);
    lost.run("backup create b");
    lost.server.kill().unwrap();
    source.produce("t", "d");

    let recovered = Node::start_with(|it| it.recovering(&[&url, "--yes", "--old-cluster-is-gone"]));
    recovered.await_status("paused");
    recovered.await_records("t", &ABC);
    recovered.run("mirror resume old");
    recovered.await_records("t", &source.records("t"));
}
