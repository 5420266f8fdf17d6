//! Several nodes are one cluster: they found it together, agree on the metadata, and continue without any one of them.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers of its documentation.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use common::nodes::Nodes;
use dlog_broker::cluster::PEER_LISTENER;
use dlog_broker::{Broker, ListenerConfig};
use dlog_broker_cluster::{Answer, Command, Registration};
use dlog_controller::elections::LostData;
use dlog_controller::{MetadataState, Start};
use dlog_env::Env;
use dlog_launch::addresses::free_port;
use dlog_metadata::BrokerLife;
use dlog_storage::LogEnv;
use dlog_storage::disk::{SimDisk, SimFault};
use futures_util::FutureExt as _;
use kafka_protocol::ResponseError;
use tempfile::TempDir;

use crate::common;

#[tokio::test(flavor = "multi_thread")]
async fn three_empty_nodes_found_one_cluster_and_a_topic_is_known_everywhere() {
    let nodes = Nodes::start(3).await;
    let identities = nodes
        .nodes
        .iter()
        .flatten()
        .map(|node| &node.broker.state().identity);
    let clusters: BTreeSet<_> = identities.clone().map(|one| &one.cluster_id).collect();
    let ids: BTreeSet<_> = identities.map(|one| one.node_id).collect();
    assert_eq!((clusters.len(), ids), (1, BTreeSet::from([1, 2, 3])));
    for at in 0..3 {
        let topic = format!("t{at}");
        nodes.client(at).await.topic(&topic).await;
        nodes
            .until_metadata("the topic", |image| image.topic(&topic).is_some())
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_change_of_voters_ends_with_three_voters() {
    for removes_leader in [false, true] {
        let nodes = Nodes::start(3).await;
        let controllers = [0, 1, 2].map(|at| &nodes.node(at).broker.state().cluster.controller);
        let has_three_voters = |state: &MetadataState| matches!(&state.membership.get_joint_config()[..], [voters] if voters.len() == 3);
        let mut leader = None;
        common::until("a leader of three voters", || {
            leader = controllers
                .iter()
                .find(|it| it.leads() && has_three_voters(&it.state()));
            leader.is_some()
        })
        .await;
        let leader = leader.unwrap();
        let (before, mut voters) = (leader.state(), leader.voters());
        let removed = voters
            .iter()
            .copied()
            .find(|it| (*it == leader.voter()) == removes_leader);
        voters.remove(&removed.unwrap());
        // The caller proposes the second step, so dropping the call interrupts the change.
        leader.change_voters(voters).now_or_never();
        common::until("the end of the joint configuration", || {
            let state = leader.state();
            state.membership.log_id() > before.membership.log_id() && has_three_voters(&state)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_may_end_and_come_back() {
    let mut nodes = Nodes::start(3).await;
    for at in 0..3 {
        let gone = nodes.node(at).broker.state().node_id();
        let dir = nodes.kill(at);
        nodes
            .until_metadata("the others to fence it", |image| !image.is_active(gone))
            .await;
        let topic = format!("without-{at}");
        nodes.client((at + 1) % 3).await.topic(&topic).await;
        nodes.revive(at, dir).await;
        nodes
            .until_metadata("it to serve again", |image| {
                image.is_active(gone) && image.topic(&topic).is_some()
            })
            .await;
    }
}

/// As when a network holds back what a process sent before it was killed.
#[tokio::test(flavor = "multi_thread")]
async fn a_registration_that_arrives_late_does_not_end_a_nodes_service() {
    let nodes = Nodes::start(3).await;
    let state = nodes.node(0).broker.state();
    let image = state.image();
    let known = image.broker(state.node_id()).unwrap();
    let late = Registration {
        cluster_id: state.identity.cluster_id.clone(),
        node_id: known.node_id,
        directory_id: state.identity.directory_id,
        endpoints: known.endpoints.clone(),
        rack: None,
        reads: known.reads,
        after: -1,
        lost: LostData::Nothing,
        runs: None,
        replaces: None,
        stopped_cleanly: true,
        lost_besides_metadata: None,
    };
    let cluster = &nodes.node(1).broker.state().cluster;
    let answer = cluster.submit(Command::Register(late)).await.unwrap();
    let epoch = known.epoch;
    assert_eq!(answer, Answer::RegisteredSince { epoch });
    assert!(cluster.image().is_active(known.node_id));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_that_was_fenced_before_it_led_serves_again() {
    let nodes = Nodes::start(3).await;
    let leads = |at: &usize| nodes.node(*at).broker.state().cluster.controller.leads();
    let mut controller = None;
    common::until("a controller", || {
        controller = (0..3).find(leads);
        controller.is_some()
    })
    .await;
    let state = nodes.node(controller.unwrap()).broker.state();
    let (node, before) = (state.node_id(), state.image());
    let epoch = before.broker(node).unwrap().epoch;
    // As the controller before it would have done.
    let fence = Command::ChangeLife {
        node,
        epoch,
        life: BrokerLife::Fenced,
    };
    state.cluster.submit(fence).await.unwrap();
    nodes
        .until_metadata("it to serve again", |image| image.is_active(node))
        .await;
}

/// The position of the node that is the controller, once it is another one than `before`.
async fn controller(nodes: &Nodes, before: Option<usize>) -> usize {
    let mut found = None;
    common::until("a controller", || {
        let running = nodes.nodes.iter().enumerate();
        let mut leading = running.filter(|(_, node)| {
            let broker = node.as_ref().map(|node| &node.broker);
            broker.is_some_and(|broker| broker.state().cluster.controller.leads())
        });
        found = leading.next().map(|(at, _)| at);
        found.is_some() && found != before
    })
    .await;
    found.unwrap()
}

/// With one thread, the removal cannot get the disk sizes of the other nodes during its first poll.
#[tokio::test]
async fn a_delayed_removal_does_not_affect_a_new_node_with_the_same_id() {
    let mut nodes = Nodes::start(3).await;
    let at = controller(&nodes, None).await;
    let (state, replaced) = (nodes.node(at).broker.state().clone(), (at + 1) % 3);
    let node = nodes.node(replaced).broker.state().node_id();
    let mut removal = Box::pin(state.cluster.submit(Command::Leave {
        node,
        directory_id: None,
        is_leaving: true,
    }));
    assert!(removal.as_mut().now_or_never().is_none());
    drop(nodes.kill(replaced));
    nodes.revive(replaced, tempfile::tempdir().unwrap()).await;
    let refusal = removal.await.unwrap_err();
    assert!(
        refusal.message.contains("new data directory"),
        "{refusal:?}"
    );
    assert!(!state.image().broker(node).unwrap().is_leaving);
}

/// Copies the directory of a running node. It repeats the copy if the node changes a file meanwhile.
async fn snapshot(directory: &Path) -> TempDir {
    let mut copy = None;
    common::until("an exact copy of the directory", || {
        let target = copy.insert(tempfile::tempdir().unwrap()).path();
        [("cp", "-aT"), ("diff", "-rq")]
            .iter()
            .all(|(program, options)| {
                let mut command = std::process::Command::new(program);
                let command = command.arg(options).args([directory, target]);
                command.status().unwrap().success()
            })
    })
    .await;
    copy.unwrap()
}

/// The node goes on after the copy, and its disk dies before it starts again. The controller that it meets was elected without it.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_a_nodes_last_run_is_noticed_under_a_new_controller() {
    let mut nodes = Nodes::start(3).await;
    let restored = controller(&nodes, None).await;
    let state = nodes.node(restored).broker.state().clone();
    let (node, directory) = (state.node_id(), state.identity.directory_id);
    let before = state.image().broker(node).unwrap().clone();
    let copy = snapshot(nodes.node(restored).dir.path()).await;
    state.cluster.controller.resign().await;
    drop(state);
    nodes
        .until_metadata("a new run id", |image| {
            image.broker(node).unwrap().run != before.run
        })
        .await;
    let renewed = nodes.node(restored).broker.state().image();
    let renewed = renewed.broker(node).unwrap();
    assert_eq!((renewed.epoch, renewed.life), (before.epoch, before.life));
    drop(nodes.kill(restored));
    let last = controller(&nodes, Some(restored)).await;
    let dir = nodes.kill(last);
    nodes.revive(last, dir).await;
    nodes.revive(restored, copy).await;
    let identity = &nodes.node(restored).broker.state().identity;
    assert_ne!(identity.directory_id, directory, "it joins again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_a_node_that_was_rejoining_is_detected_as_outdated() {
    let mut nodes = Nodes::start(3).await;
    let at = (controller(&nodes, None).await + 1) % 3;
    let directory_id = |nodes: &Nodes| nodes.node(at).broker.state().identity.directory_id;
    let before = directory_id(&nodes);
    let backup = snapshot(nodes.node(at).dir.path()).await;
    let current = nodes.kill(at);
    // Between its admission and its registration, a rejoining node has its identity in both files.
    for directory in [&backup, &current] {
        let data = nodes.config(at, directory.path()).data_dir;
        std::fs::copy(data.join("meta.properties"), data.join("rejoin.properties")).unwrap();
    }
    nodes.revive(at, current).await;
    assert_eq!(directory_id(&nodes), before, "this directory is current");
    drop(nodes.kill(at));
    nodes.revive(at, backup).await;
    assert_ne!(directory_id(&nodes), before, "it joins again");
}

/// The controller admits a node before it sends the metadata. The node's vote must not count if a backup from that time is restored.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_from_before_the_first_metadata_is_detected_as_outdated() {
    let mut nodes = Nodes::start(3).await;
    let at = (controller(&nodes, None).await + 1) % 3;
    let directory_id = |nodes: &Nodes| nodes.node(at).broker.state().identity.directory_id;
    for (has_raft_directory, has_join) in [(false, true), (false, false), (true, false)] {
        let before = directory_id(&nodes);
        let peers = nodes.config(at, nodes.node(at).dir.path()).data_dir;
        let peers = peers.join("peers");
        common::until("the node has recorded its peers", || peers.exists()).await;
        let backup = snapshot(nodes.node(at).dir.path()).await;
        let mut config = nodes.config(at, backup.path());
        let (data, raft) = (&config.data_dir, config.data_dir.join("raft"));
        std::fs::copy(data.join("meta.properties"), data.join("rejoin.properties")).unwrap();
        std::fs::remove_dir_all(&raft).unwrap();
        if has_raft_directory {
            let voter = nodes.node(at).broker.state().identity.voter();
            dlog_controller::open(&LogEnv::real(), &raft, voter, Start::First).unwrap();
        }
        if !has_join {
            config.join.clear();
        }
        let current = nodes.kill(at);
        nodes.revive(at, current).await;
        drop(nodes.kill(at));
        let restored = common::Server::launch(Env::real(), config, backup);
        let restored = tokio::time::timeout(Duration::from_secs(60), restored).await;
        nodes.nodes[at] = Some(restored.expect("the restored node serves"));
        assert_ne!(directory_id(&nodes), before, "it joins again");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn others_wait_for_the_next_controller_when_its_disk_fails() {
    let on = |disk: &SimDisk| Env {
        disk: Arc::new(disk.clone()),
        ..Env::real()
    };
    let disk = SimDisk::new();
    let mut nodes = Nodes::start_in(on(&disk)).await;
    nodes.grow().await;
    disk.set_fault(SimFault {
        sync_fails_after: Some(0),
        ..SimFault::default()
    });
    let (asked, controller) = (nodes.node(1), nodes.node(0));
    let (asked, controller) = (asked.broker.state().clone(), controller.broker.state());
    let image = controller.image();
    let broker = image.broker(controller.node_id()).unwrap();
    let failing = Command::ChangeLife {
        node: broker.node_id,
        epoch: broker.epoch,
        life: BrokerLife::Stopping,
    };
    let error = controller.cluster.submit(failing).await.unwrap_err();
    assert_eq!(error.code, ResponseError::KafkaStorageError);
    let mut client = nodes.client(1).await;
    let creating = tokio::spawn(async move { client.topic("t").await });
    let dir = nodes.kill(0);
    nodes.revive_in(on(&disk.process_kill()), 0, dir).await;
    creating.await.unwrap();
    assert!(asked.image().topic("t").is_some());
}

/// Otherwise it would accept clients of the cluster, and records that this cluster never sees.
#[tokio::test(flavor = "multi_thread")]
async fn a_data_folder_of_another_cluster_does_not_start_among_these_nodes() {
    let mut nodes = Nodes::start(3).await;
    let foreign = Nodes::start(1).await.kill(0);
    let _dir = nodes.kill(2);
    let config = nodes.config(2, foreign.path());
    common::until_free(&config).await;
    let error = loop {
        let error = Broker::start(config.clone()).await.err().unwrap();
        let error = error.to_string();
        // The earlier process releases it a little after its end.
        if !error.contains("in use by another process") {
            break error;
        }
    };
    assert!(error.contains("these nodes belong to cluster"), "{error}");
}

/// As in CLUSTERS.md: with `--peer 0.0.0.0:9093` a node learns its address from `--join`, each time it starts.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_listens_everywhere_keeps_its_address_when_it_starts_again() {
    let dir = tempfile::tempdir().unwrap();
    let bind = SocketAddr::from(([0; 4], free_port().unwrap()));
    let mut config = common::config(dir.path());
    config.peer = Some(ListenerConfig {
        name: PEER_LISTENER.to_owned(),
        bind,
        advertised_host: None,
        advertised_port: None,
    });
    config.join = vec![format!("127.0.0.1:{}", bind.port())];
    for _ in 0..3 {
        let broker = common::launch_broker(Env::real(), config.clone()).await;
        let image = broker.state().image();
        let own = image.broker(broker.state().node_id()).unwrap();
        assert_eq!(own.endpoint(PEER_LISTENER).unwrap().host, "127.0.0.1");
        broker.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fenced_node_names_a_listed_broker_as_the_controller() {
    let nodes = Nodes::start(2).await;
    let (state, mut client) = (nodes.node(1).broker.state(), nodes.client(1).await);
    let node = state.node_id();
    // The controller soon admits the node again.
    for _ in 0..100 {
        let epoch = state.image().broker(node).unwrap().epoch;
        let life = BrokerLife::Fenced;
        state
            .cluster
            .submit(Command::ChangeLife { node, epoch, life })
            .await
            .unwrap();
        let request = kafka_protocol::messages::MetadataRequest::default();
        let answer = client.call(12, &request).await;
        if let [only] = &answer.brokers[..] {
            return assert_eq!(answer.controller_id, only.node_id);
        }
    }
    panic!("the node was never left out");
}
