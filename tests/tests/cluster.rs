//! Three processes on their own hosts form a cluster, which survives the failure of any one of
//! them.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use dlog_storage::record::BatchBuilder;
use dlog_system_tests::cluster::{Cluster, Setup};
use dlog_system_tests::command::Cli;
use dlog_system_tests::network::Loss;
use dlog_system_tests::process::{Guarded, must};
use dlog_system_tests::produce::{fetch_request, now_ms, produce_request};
use dlog_system_tests::server::binary;
use dlog_system_tests::wait_for;
use dlog_system_tests::wire::Connection;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest, GroupId,
    InitProducerIdRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest, TopicName,
    TransactionalId,
};
use kafka_protocol::protocol::StrBytes;

const NODES: usize = 3;

/// Waits until another node is the controller, and the cluster takes changes again.
fn goes_on_without(cluster: &Cluster, gone: usize, topic: &str) {
    wait_for("another controller", || {
        let controller = cluster.controller().ok().flatten();
        controller.filter(|controller| *controller != gone)
    })
    .unwrap();
    wait_for("a topic", || cluster.create_topic(topic, 1).ok()).unwrap();
}

#[test]
fn the_controller_may_be_killed_paused_or_cut_off() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&binary().unwrap(), dir.path(), NODES).unwrap();
    let controller = |cluster: &Cluster| {
        wait_for("a controller", || cluster.controller().ok().flatten()).unwrap()
    };

    let gone = controller(&cluster);
    cluster.kill(gone).unwrap();
    // The metadata still contains the node that is down.
    for all in [["topic", "ls", "--sizes"], ["group", "ls", "--lag"]] {
        must(&mut cluster.command(&all)).unwrap();
    }
    goes_on_without(&cluster, gone, "after-a-kill");
    cluster.launch(gone).unwrap();
    cluster.until_serving().unwrap();

    let gone = controller(&cluster);
    cluster.pause(gone).unwrap();
    goes_on_without(&cluster, gone, "after-a-pause");
    cluster.resume(gone).unwrap();
    cluster.until_serving().unwrap();

    if cluster.network().can_lose() {
        let gone = controller(&cluster);
        let losses = [Loss::From(gone), Loss::To(gone)];
        cluster.network().lose(&losses).unwrap();
        goes_on_without(&cluster, gone, "after-a-cut");
        cluster.network().heal(&losses).unwrap();
        cluster.until_serving().unwrap();
    }
    // Topics that were created while a node was away get their third replica.
    cluster.until_whole().unwrap();
    cluster.stop().unwrap();
}

/// If a client sends a request to another node than the controller, the logs of both nodes have the
/// same request id.
#[test]
fn a_forwarded_request_keeps_its_id() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&binary().unwrap(), dir.path(), NODES).unwrap();
    for node in 0..NODES {
        let cli = Cli::new((cluster.network().address(node), 9092).into());
        cli.run(&["topic", "create", &format!("of-{node}")])
            .unwrap();
    }
    let lines = |event: &str| -> Vec<serde_json::Value> {
        let logs = (0..NODES).map(|node| cluster.log(node).unwrap());
        let logs: String = logs.collect();
        // The last line of each may be half written.
        let lines = logs
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        lines
            .filter(|line: &serde_json::Value| line["event"] == event)
            .collect()
    };
    let created = lines("topic_created");
    let forwarded = lines("request_forwarded");
    let create = forwarded
        .iter()
        .filter(|line| line["change"] == "create_topic");
    let mut found = 0;
    for line in create {
        let same = |other: &&serde_json::Value| other["request"] == line["request"];
        let at_the_client = created.iter().find(same).unwrap();
        assert_ne!(at_the_client["broker"], line["broker"]);
        found += 1;
    }
    // One, if the controller has moved in between.
    assert!(found >= 1, "{created:#?} {forwarded:#?}");
    cluster.stop().unwrap();
}

const TOPIC: &str = "read";
const NOT_COORDINATOR: i16 = 16;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// The coordinator of the group, according to one node.
fn coordinator(node: SocketAddr) -> Option<SocketAddr> {
    coordinator_of(node, 0, "group")
}

fn coordinator_of(node: SocketAddr, kind: i8, key: &str) -> Option<SocketAddr> {
    let asked = FindCoordinatorRequest::default()
        .with_key_type(kind)
        .with_key(text(key));
    let found = Connection::open(node).ok()?.call(3, &asked).ok()?;
    let at = format!("{}:{}", &*found.host, found.port);
    (found.error_code == 0).then(|| at.parse().unwrap())
}

fn commit(coordinator: SocketAddr, offset: i64) -> Option<()> {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(text(TOPIC)))
        .with_partitions(vec![partition]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(GroupId(text("group")))
        .with_topics(vec![topic]);
    let done = Connection::open(coordinator).ok()?.call(7, &commit).ok()?;
    (done.topics[0].partitions[0].error_code == 0).then_some(())
}

/// Starts nodes that answer each request after a pause. By default, a node that catches up slowly closes its connections instead.
fn start_without_verdicts(folder: &Path) -> Cluster {
    let setup = Setup {
        settings: &[("dlog.degraded.auto", "false")],
        ..Setup::default()
    };
    Cluster::start_apart(&binary().unwrap(), folder, NODES, setup).unwrap()
}

/// A consumer that got an old offset would process records again.
#[test]
fn a_coordinator_that_was_paused_does_not_tell_old_offsets() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start_without_verdicts(dir.path());
    wait_for("a topic", || cluster.create_topic(TOPIC, 1).ok()).unwrap();
    let nodes: Vec<SocketAddr> = cluster
        .bootstrap()
        .split(',')
        .map(|node| node.parse().unwrap())
        .collect();
    let old = wait_for("a coordinator", || coordinator(nodes[0])).unwrap();
    wait_for("a commit", || commit(old, 10)).unwrap();

    let mut asking = Connection::open(old).unwrap();
    let paused = nodes.iter().position(|node| *node == old).unwrap();
    cluster.pause(paused).unwrap();
    wait_for("a commit elsewhere", || {
        let next = coordinator(nodes[(paused + 1) % NODES]);
        next.filter(|next| *next != old)
            .and_then(|next| commit(next, 20))
    })
    .unwrap();

    let topic = OffsetFetchRequestTopic::default()
        .with_name(TopicName(text(TOPIC)))
        .with_partition_indexes(vec![0]);
    let fetch = OffsetFetchRequest::default()
        .with_group_id(GroupId(text("group")))
        .with_topics(Some(vec![topic]));
    // The request waits at the suspended node, so the node handles it before it learns of the new
    // coordinator.
    let id = asking.send(7, &fetch).unwrap();
    cluster.resume(paused).unwrap();
    let response = asking.receive::<OffsetFetchRequest>(7, id).unwrap();
    let topic = response.topics.first();
    let offset = topic.map(|topic| topic.partitions[0].committed_offset);
    let is_refused = response.error_code == NOT_COORDINATOR;
    assert!(is_refused || offset == Some(20), "{response:?}");
    cluster.until_whole().unwrap();
    cluster.stop().unwrap();
}

/// Begins a transaction of a new producer in all partitions. Returns the request that commits it.
fn begin_transaction(coordinator: SocketAddr) -> Option<EndTxnRequest> {
    let (mut connection, id) = (
        Connection::open(coordinator).ok()?,
        TransactionalId(text("writer")),
    );
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_transaction_timeout_ms(600_000);
    let producer = connection
        .call(4, &init)
        .ok()
        .filter(|it| it.error_code == 0)?;
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(TopicName(text(TOPIC)))
        .with_partitions(vec![0, 1, 2]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id.clone())
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    let added = connection.call(3, &add).ok()?.results_by_topic_v3_and_below;
    let end = EndTxnRequest::default()
        .with_transactional_id(id)
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch);
    (added[0].results_by_partition[0].partition_error_code == 0).then(|| end.with_committed(true))
}

#[test]
fn a_leader_and_coordinator_that_was_paused_gives_a_transaction_only_retriable_errors() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start_without_verdicts(dir.path());
    wait_for("a topic", || cluster.create_topic(TOPIC, NODES).ok()).unwrap();
    let node = |at| SocketAddr::from((cluster.network().address(at), 9092));
    let nodes: Vec<_> = (0..NODES).map(node).collect();
    let coordinator = |at: usize| coordinator_of(nodes[at % NODES], 1, "writer");
    let old = wait_for("a transaction", || {
        coordinator(0).filter(|it| begin_transaction(*it).is_some())
    })
    .unwrap();

    let [mut ending, mut writing] = [old; 2].map(|old| Connection::open(old).unwrap());
    let paused = nodes.iter().position(|node| *node == old).unwrap();
    cluster.pause(paused).unwrap();
    let end = wait_for("a transaction elsewhere", || {
        begin_transaction(coordinator(paused + 1).filter(|next| *next != old)?)
    })
    .unwrap();
    let mut batch = BatchBuilder::new()
        .producer(end.producer_id.0, end.producer_epoch, 0)
        .transactional(true);
    batch.push(now_ms(), None, Some(b"valid"), &[]).unwrap();
    let mut produce = produce_request(TOPIC, 0, batch.build().unwrap(), 1)
        .with_transactional_id(Some(end.transactional_id.clone()));
    let partitions = &mut produce.topic_data[0].partition_data;
    *partitions = [0, 1, 2]
        .map(|index| partitions[0].clone().with_index(index))
        .into();
    let (produce_id, end_id) = (
        writing.send(9, &produce).unwrap(),
        ending.send(3, &end).unwrap(),
    );
    cluster.resume(paused).unwrap();

    let produced = writing.receive::<ProduceRequest>(9, produce_id).unwrap();
    let ended = ending.receive::<EndTxnRequest>(3, end_id).unwrap();
    let codes = produced.responses[0]
        .partition_responses
        .iter()
        .map(|it| it.error_code);
    let errors: Vec<_> = codes
        .chain([ended.error_code])
        .filter_map(ResponseError::try_from_code)
        .collect();
    assert!(errors.iter().all(ResponseError::is_retriable), "{errors:?}");
    cluster.until_whole().unwrap();
    cluster.stop().unwrap();
}

#[test]
fn a_leader_that_was_paused_does_not_reset_the_consumers_of_its_successor() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start_without_verdicts(dir.path());
    wait_for("a topic", || cluster.create_topic(TOPIC, 1).ok()).unwrap();
    let node = |at| SocketAddr::from((cluster.network().address(at), 9092));
    let nodes: Vec<_> = (0..NODES).map(node).collect();
    let write_at = |at: usize| {
        let mut batch = BatchBuilder::new();
        batch.push(now_ms(), None, Some(b"value"), &[]).unwrap();
        let request = produce_request(TOPIC, 0, batch.build().unwrap(), -1);
        let mut node = Connection::open(nodes[at % NODES]).ok()?;
        let id = node.send(9, &request).ok()?;
        let answer = node.receive::<ProduceRequest>(9, id).ok()?;
        let written = &answer.responses[0].partition_responses[0];
        (written.error_code == 0).then_some((at, written.base_offset + 1))
    };
    let (old, _) = wait_for("a leader", || (0..NODES).find_map(write_at)).unwrap();

    let mut reader = Connection::open(nodes[old]).unwrap();
    cluster.pause(old).unwrap();
    let (_, end) = wait_for("a successor", || (old + 1..old + NODES).find_map(write_at)).unwrap();
    let id = reader.send(4, &fetch_request(TOPIC, 0, end, 1)).unwrap();
    cluster.resume(old).unwrap();

    let answer = reader.receive::<FetchRequest>(4, id).unwrap();
    let error = ResponseError::try_from_code(answer.responses[0].partitions[0].error_code);
    assert_eq!(error, Some(ResponseError::NotLeaderOrFollower));
}

/// The other nodes no longer contact a removed node, so it has to notice the removal itself.
#[test]
fn a_removed_node_stops_serving_and_can_join_again_with_an_empty_folder() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&binary().unwrap(), dir.path(), 4).unwrap();
    wait_for("a topic", || cluster.create_topic(TOPIC, 8).ok()).unwrap();
    let removed = 3;
    let address = cluster.network().address(removed);
    let places = cluster.places().unwrap();
    let (id, _) = places.iter().find(|(_, place)| **place == removed).unwrap();
    wait_for("the node to be removed", || {
        // The other nodes must be active. Exit code 3 means that the node is already removed.
        let removing = cluster.command(&["cluster", "remove", &id.to_string()]);
        let code = { removing }.status().unwrap().code();
        matches!(code, Some(0 | 3)).then_some(())
    })
    .unwrap();
    wait_for("the removed node to close its port", || {
        TcpStream::connect((address, 9092)).err()
    })
    .unwrap();

    cluster.kill(removed).unwrap();
    let log = cluster.refused(removed).unwrap();
    assert!(log.contains("an empty data directory"), "{log}");
    std::fs::remove_dir_all(cluster.data_dir(removed)).unwrap();
    cluster.launch(removed).unwrap();
    cluster.until_whole().unwrap();
    cluster.stop().unwrap();
}

#[test]
fn a_demoted_node_stays_in_sync_and_leads_again_after_undemote() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&binary().unwrap(), dir.path(), NODES).unwrap();
    cluster.create_topic(TOPIC, 1).unwrap();
    cluster.until_whole().unwrap();
    let first = |cluster: &Cluster| cluster.partitions(TOPIC).ok()?.pop();
    let node = wait_for("the topic", || first(&cluster)).unwrap().replicas[0];
    for (command, leads) in [("demote", false), ("undemote", true)] {
        must(&mut cluster.command(&["cluster", command, &node.to_string()])).unwrap();
        wait_for("another leader", || {
            first(&cluster).filter(|now| (now.leader == node) == leads)
        })
        .unwrap();
        cluster.until_whole().unwrap();
        let audited = format!("{command}d node {node}");
        wait_for("the audit line", || {
            (0..NODES).find(|at| cluster.log(*at).unwrap().contains(&audited))
        })
        .unwrap();
        let unknown = cluster.command(&["cluster", command, "9"]).output();
        assert_eq!(unknown.unwrap().status.code(), Some(3));
    }
    cluster.stop().unwrap();
}

/// After most nodes have failed, the remaining one knows only the old state, and says so.
#[test]
fn a_node_without_a_majority_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&binary().unwrap(), dir.path(), NODES).unwrap();
    cluster.until_serving().unwrap();
    let told = |cluster: &Cluster, arguments: &[&str]| {
        let told = cluster.command(arguments).output().unwrap();
        let text = String::from_utf8(told.stdout).unwrap();
        (told.status.code(), text)
    };
    wait_for("a majority", || {
        let (code, text) = told(&cluster, &["cluster", "status"]);
        (code == Some(0) && text.contains("\"has_majority\":true")).then_some(())
    })
    .unwrap();
    cluster.kill(1).unwrap();
    cluster.kill(2).unwrap();
    let (code, text) = told(&cluster, &["cluster", "status"]);
    assert!(
        code == Some(1) && text.contains("\"has_majority\":false"),
        "{text}"
    );
    assert!(text.contains("fenced"), "{text}");
    let (code, text) = told(&cluster, &["cluster", "safe-to-stop", "1"]);
    assert!(code == Some(1) && text.contains("no majority"), "{text}");
    let (code, _) = told(&cluster, &["cluster", "safe-to-stop", "9"]);
    assert_eq!(code, Some(3));
    cluster.launch(1).unwrap();
    cluster.launch(2).unwrap();
    cluster.until_serving().unwrap();
    cluster.stop().unwrap();
}

/// The file that holds a topic's records on a node.
fn records(cluster: &Cluster, node: usize) -> PathBuf {
    let folder = cluster.data_dir(node).join(format!("{TOPIC}-0"));
    folder.join("00000000000000000000.log")
}

/// Runs a command that reads a topic, while a producer writes to it without a pause.
fn ends_beside_a_producer(cluster: &Cluster, command: &[&str]) {
    let load = ["bench", "produce", TOPIC, "--seconds", "600"];
    let small = [
        "--record-bytes",
        "10",
        "--batch-records",
        "1",
        "--in-flight",
        "50",
    ];
    let start = |words: &[&str]| {
        let mut command = cluster.command(words);
        Guarded(command.stdout(Stdio::null()).spawn().unwrap())
    };
    let _producer = start(&[&load[..], &small].concat());
    let end = || cluster.partitions(TOPIC).ok()?.first()?.next_offset;
    let before = wait_for("the end of the topic", end).unwrap();
    wait_for("the producer", || (end()? > before).then_some(())).unwrap();
    let mut reader = start(command);
    wait_for("the command to end", || reader.try_wait().unwrap()).unwrap();
}

/// A disk may return wrong bytes, and a folder may vanish. Other nodes have the same records.
#[test]
fn damaged_and_lost_replicas_are_copied_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&binary().unwrap(), dir.path(), NODES).unwrap();
    wait_for("a topic", || cluster.create_topic(TOPIC, 1).ok()).unwrap();
    let values: Vec<_> = (0..1_000).map(|n| format!("value {n}")).collect();
    let mut producing = cluster.command(&["produce", TOPIC]);
    producing.stdin(Stdio::piped()).stdout(Stdio::null());
    let mut producing = producing.spawn().unwrap();
    let mut input = producing.stdin.take().unwrap();
    input.write_all(values.join("\n").as_bytes()).unwrap();
    drop(input);
    assert!(producing.wait().unwrap().success());
    cluster.until_whole().unwrap();

    let verify = |cluster: &Cluster| {
        let verified = cluster.command(&["cluster", "verify", TOPIC]).output();
        let verified = verified.unwrap();
        let told = String::from_utf8(verified.stdout).unwrap();
        (verified.status.code(), told)
    };
    // A replica that was found damaged leaves the in-sync replicas a moment later.
    let is_sound = |cluster: &Cluster| {
        wait_for("all replicas to have the same", || {
            let (code, told) = verify(cluster);
            assert!(!told.contains("\"damaged\":true"), "{told}");
            (code == Some(0)).then_some(())
        })
        .unwrap();
    };
    is_sound(&cluster);
    // Slower than records are written.
    let slow = ["cluster", "verify", TOPIC, "--bytes-per-second", "1000"];
    ends_beside_a_producer(&cluster, &slow);
    let places = cluster.places().unwrap();
    let leader = places[&cluster.partitions(TOPIC).unwrap()[0].leader];
    for damaged in [(leader + 1) % NODES, leader] {
        let path = records(&cluster, damaged);
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        let damaged_file = file.metadata().unwrap().ino();
        file.write_all_at(b"?", 5_000).unwrap();
        let (code, told) = verify(&cluster);
        let node = places.iter().find(|(_, place)| **place == damaged).unwrap();
        assert_eq!(code, Some(1), "{told}");
        assert!(told.contains(&format!("\"node\":{}", node.0)), "{told}");
        // A log that is only cut at the damage would not be enough, because opening a log does not check flushed data again.
        wait_for("another file", || {
            let now = std::fs::metadata(&path).ok()?.ino();
            (now != damaged_file).then_some(())
        })
        .unwrap();
        cluster.until_whole().unwrap();
        is_sound(&cluster);
    }

    let lost = (leader + 1) % NODES;
    let path = records(&cluster, lost);
    let folder = path.parent().unwrap();
    let breaks: [&dyn Fn(); 2] = [
        &|| std::fs::remove_dir_all(folder).unwrap(),
        // The folder no longer has the id of its topic.
        &|| drop(File::create(folder.join("partition.metadata")).unwrap()),
    ];
    for breaks in breaks {
        cluster.kill(lost).unwrap();
        breaks();
        cluster.launch(lost).unwrap();
        cluster.until_whole().unwrap();
        assert!(path.exists());
        is_sound(&cluster);
    }
    cluster.stop().unwrap();
}
