//! Secured servers while something goes wrong: certificates are replaced, users are removed, the server stops, and clients stop
//! within a handshake, speak another protocol, or try the port of the nodes.

mod runbooks;

use std::fs;
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::process::must;
use dlog_system_tests::produce::{
    create_topic, fetch_request, plain_batch, produce_request, produced_at, read_all,
};
use dlog_system_tests::secured::Secured;
use dlog_system_tests::server::{Server, ServerOptions, binary};
use dlog_system_tests::users::{self, Operation, PASSWORD, add_acls, allow};
use dlog_system_tests::wire::{Connection, encode};
use dlog_system_tests::{tls, wait_for};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, ApiKey, CreateAclsRequest};
use tempfile::TempDir;

const NAME: &str = "secured";
const NODES: usize = 3;
/// Commands log in with SCRAM, and the connections of these tests with PLAIN.
const MECHANISMS: (&str, &str) = ("sasl.enabled.mechanisms", "SCRAM-SHA-512,PLAIN");
/// The name that all nodes have.
const NODE_NAME: &str = "node.dlog.internal";

/// Three nodes with one topic. A node that a busy machine delays does not count as dead.
fn cluster(folder: &TempDir) -> (Cluster, Secured, Vec<SocketAddr>) {
    let settings = [
        MECHANISMS,
        ("broker.session.timeout.ms", "30000"),
        ("dlog.probe.interval.ms", "0"),
    ];
    let program = binary().unwrap();
    let cluster = Cluster::start_secured(&program, folder.path(), NODES, &settings).unwrap();
    cluster.create_topic(NAME, 1).unwrap();
    let secured = cluster.secured().unwrap().clone();
    let addresses = (0..NODES).map(|node| cluster.address(node)).collect();
    (cluster, secured, addresses)
}

/// The address of the leader of the topic.
fn leader(cluster: &Cluster) -> SocketAddr {
    let leader = cluster.partitions(NAME).unwrap()[0].leader;
    cluster.address(cluster.places().unwrap()[&leader])
}

/// A server with these listeners and a peer port.
struct Single {
    server: Server,
    secured: Secured,
    folder: TempDir,
}

impl Single {
    fn start(more_listeners: &str, settings: &[(&str, &str)]) -> Self {
        let folder = TempDir::new().unwrap();
        let hosts = ["127.0.0.1".to_owned()];
        let dir = folder.path().join("secured");
        let secured = Secured::create(&binary().unwrap(), &dir, &hosts).unwrap();
        let options = ServerOptions::new(folder.path().join("data"));
        let listeners = format!("127.0.0.1:0{more_listeners}");
        let options = secured.server(0, &listeners, options);
        let options = options.set("peer", "127.0.0.1:0");
        let options = [MECHANISMS]
            .iter()
            .chain(settings)
            .fold(options, |options, (name, value)| options.set(name, value));
        Self {
            server: options.start().unwrap(),
            secured,
            folder,
        }
    }

    /// The addresses in a field of the ready line.
    fn addresses(&self, field: &str) -> Vec<SocketAddr> {
        let all = self.server.field(field).unwrap().split(',');
        all.map(|address| address.parse().unwrap()).collect()
    }
}

/// Ends the threads of a test, also when it fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Writes until `stop`, and connects again after every few batches. Returns the values.
fn write(secured: &Secured, address: SocketAddr, stop: &AtomicBool) -> Vec<Vec<u8>> {
    const REQUESTS: usize = 5;
    let mut written = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let mut connection = secured.log_in(address).unwrap();
        for _ in 0..REQUESTS {
            let value = written.len().to_string().into_bytes();
            let batch = plain_batch(std::slice::from_ref(&value)).unwrap();
            let answer = connection.call(9, &produce_request(NAME, 0, batch, -1));
            let offset = produced_at(&answer.unwrap()).unwrap();
            assert_eq!(usize::try_from(offset).unwrap(), written.len());
            written.push(value);
        }
    }
    written
}

#[test]
fn certificates_are_replaced_while_clients_are_at_work() {
    let folder = TempDir::new().unwrap();
    let (mut cluster, secured, addresses) = cluster(&folder);
    let leader = leader(&cluster);
    let certificate = |node| tls::certificate(&secured.certificates(node).join("tls.crt")).unwrap();
    // Each connection must succeed, with the old certificate or the new one.
    let uses = |node: usize, certificate: &[u8]| {
        let connection = secured.connect(addresses[node]).unwrap();
        connection.certificate() == Some(certificate)
    };
    let until_used = |node: usize, certificate: &[u8]| {
        wait_for("the new certificate", || {
            uses(node, certificate).then_some(())
        })
        .unwrap();
    };
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let guard = Stop(&stop);
        let writer = scope.spawn(|| write(&secured, leader, &stop));
        let reader = scope.spawn(|| {
            let mut connection = secured.log_in(leader).unwrap();
            while !stop.load(Ordering::Relaxed) {
                read_all(&mut connection, NAME, 0).unwrap();
            }
            connection
        });
        for _ in 0..10 {
            secured.renew(&binary().unwrap()).unwrap();
            for node in 0..NODES {
                cluster.hang_up(node).unwrap();
            }
            for node in 0..NODES {
                until_used(node, &certificate(node));
            }
        }
        // The key arrives before its certificate, so the old files stay in use meanwhile.
        let (next, own) = (folder.path().join("next"), secured.certificates(0));
        let names = [&*addresses[0].ip().to_string(), NODE_NAME];
        tls::issue(&secured.dir, &next, &names).unwrap();
        let old = certificate(0);
        fs::rename(next.join("tls.key"), own.join("tls.key")).unwrap();
        cluster.hang_up(0).unwrap();
        wait_for("the refusal of a key without its certificate", || {
            let log = cluster.log(0).unwrap();
            log.contains("certificates_refused").then_some(())
        })
        .unwrap();
        assert!(uses(0, &old));
        fs::rename(next.join("tls.crt"), own.join("tls.crt")).unwrap();
        cluster.hang_up(0).unwrap();
        until_used(0, &certificate(0));
        assert!(!uses(0, &old));

        drop(guard);
        let written = writer.join().unwrap();
        // The connection has outlived all certificates.
        let found = read_all(&mut reader.join().unwrap(), NAME, 0).unwrap();
        assert!(found.iter().map(|(_, value)| value).eq(&written));
        println!("{} records", written.len());
    });
    // Its new connections to the other nodes, and theirs to it, use the new certificates.
    cluster.kill(0).unwrap();
    cluster.launch(0).unwrap();
    cluster.until_whole().unwrap();
}

#[test]
fn a_removed_user_loses_its_connections_to_all_nodes() {
    let folder = TempDir::new().unwrap();
    let (cluster, secured, addresses) = cluster(&folder);
    let mut admin = secured.log_in(addresses[0]).unwrap();
    users::create_by(&mut admin, ["ann"]).unwrap();
    let acl = allow("ann", Operation::Read, users::TOPIC, NAME);
    add_acls(&mut admin, vec![acl]).unwrap();
    // The other nodes know the user a moment later.
    let log_in = |address: &SocketAddr| {
        let connect = || {
            let mut connection = secured.connect(*address).unwrap();
            let is_known = connection.authenticate("ann", PASSWORD).is_ok();
            is_known.then_some(connection)
        };
        wait_for("the new user", connect).unwrap()
    };
    let mut connections: Vec<_> = addresses.iter().map(log_in).collect();
    // One of the connections waits for records.
    for connection in &mut connections {
        let poll = fetch_request(NAME, 0, 0, 1 << 20).with_max_wait_ms(600_000);
        connection.send(11, &poll).unwrap();
    }
    connections.extend(addresses.iter().map(log_in));
    must(&mut cluster.command(&["user", "remove", "ann"])).unwrap();
    let removed = std::time::Instant::now();
    for mut connection in connections {
        while connection.read_frame().unwrap().is_some() {}
    }
    println!("all connections ended within {:?}", removed.elapsed());
    admin.api_versions().unwrap();
}

#[test]
fn requests_that_wait_behind_the_removal_of_their_user_are_not_executed() {
    let node = Single::start("", &[]);
    let mut admin = node.secured.log_in(node.server.kafka).unwrap();
    users::create_by(&mut admin, ["ann"]).unwrap();
    let alter = allow("ann", Operation::Alter, users::CLUSTER, "kafka-cluster");
    add_acls(&mut admin, vec![alter]).unwrap();
    let mut ann = node.secured.connect(node.server.kafka).unwrap();
    ann.authenticate("ann", PASSWORD).unwrap();
    // Each request waits for a flush, and the next one is in the receive buffer by then.
    let deletion = ScramCredentialDeletion::default()
        .with_name("ann".into())
        .with_mechanism(1);
    let removal = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
    let mut frames = encode(ApiKey::AlterUserScramCredentials, 0, 0, &removal).unwrap();
    for id in 1..=1000 {
        let acl = allow("ann", Operation::Read, users::TOPIC, &id.to_string());
        let request = CreateAclsRequest::default().with_creations(vec![acl]);
        frames.extend(encode(ApiKey::CreateAcls, 3, id, &request).unwrap());
    }
    ann.write_raw(&frames).unwrap();
    let answers = std::iter::from_fn(|| ann.read_frame().ok()?).count();
    assert!(answers < 500, "{answers}");
}

#[test]
fn the_last_answer_arrives_whole_when_the_server_stops() {
    // More than the buffers of all sockets on the way.
    const BATCHES: usize = 24;
    // The server does not wait for clients that leave their end open.
    let timeout = ("shutdown.timeout.ms", "5000");
    let node = Single::start(",SASL_PLAINTEXT://127.0.0.1:0", &[timeout]);
    let [secured, plain] = node.addresses("kafka")[..] else {
        panic!("{}", node.server.ready);
    };
    let mut encrypted = node.secured.log_in(secured).unwrap();
    create_topic(&mut encrypted, NAME, 1, &[]).unwrap();
    let batch = plain_batch(&vec![vec![b'x'; 1000]; 1000]).unwrap();
    for _ in 0..BATCHES {
        let answer = encrypted.call(9, &produce_request(NAME, 0, batch.clone(), -1));
        produced_at(&answer.unwrap()).unwrap();
    }
    let (user, password) = (&node.secured.user, &node.secured.password);
    let mut connections = [
        encrypted,
        Connection::log_in(plain, user, password).unwrap(),
    ];
    for connection in &mut connections {
        let fetch = fetch_request(NAME, 0, 0, 48 << 20);
        connection.send(11, &fetch).unwrap();
        connection.stream().peek(&mut [0]).unwrap();
    }
    node.server.terminate().unwrap();
    for connection in &mut connections {
        let answer = connection.read_frame().unwrap().unwrap();
        assert!(answer.len() > BATCHES * batch.len());
        assert!(connection.read_frame().unwrap().is_none());
    }
    let (status, log) = node.server.wait().unwrap();
    assert!(status.success() && !log.contains("stop_cut_short"), "{log}");
}

#[test]
fn a_handshake_that_stops_ends_and_delays_nobody() {
    let node = Single::start("", &[]);
    let (clients, peers) = (node.addresses("kafka")[0], node.addresses("peer")[0]);
    let sockets = node.server.open_sockets().unwrap();
    let client = tls::client(&node.secured.authority(), None).unwrap();
    let nodes = tls::client(
        &node.secured.authority(),
        Some(&node.secured.certificates(0)),
    );
    let nodes = nodes.unwrap();
    let mut stopped = Vec::new();
    for (address, config) in [(clients, &client), (peers, &nodes)] {
        let begun = (0..).map_while(|len| tls::begin(address, config, len).unwrap());
        stopped.extend(begun);
    }
    println!("{} connections", stopped.len());
    assert!(stopped.len() > 500);
    node.secured.log_in(clients).unwrap();
    Connection::connect_tls(peers, nodes)
        .unwrap()
        .api_versions()
        .unwrap();
    // The newest ones have not ended yet, so they could have delayed others.
    assert!(node.server.open_sockets().unwrap() > sockets + 50);
    for mut stream in stopped {
        // The server may reset the connection.
        let _ = stream.read_to_end(&mut Vec::new());
    }
    wait_for("the end of all connections", || {
        (node.server.open_sockets().ok()? <= sockets).then_some(())
    })
    .unwrap();
}

#[test]
fn silent_strangers_at_the_peer_port_make_room_for_a_node() {
    let node = Single::start("", &[]);
    let port = node.addresses("peer")[0];
    let own = node.secured.certificates(0);
    let config = tls::client(&node.secured.authority(), Some(&own)).unwrap();
    let mut earlier = Connection::connect_tls(port, config.clone()).unwrap();
    earlier.api_versions().unwrap();
    let sockets = node.server.open_sockets().unwrap();
    let silent: Vec<_> = (0..1500)
        .map(|_| tls::begin(port, &config, 0).unwrap())
        .collect();
    let mut later = Connection::connect_tls(port, config).unwrap();
    later.api_versions().unwrap();
    earlier.api_versions().unwrap();
    // Long before the time for their handshakes is over, the oldest ones have ended and the newest ones have not.
    let left = wait_for("the end of the oldest connections", || {
        let left = node.server.open_sockets().ok()?.saturating_sub(sockets);
        (left < 1100).then_some(left)
    });
    let newest = silent[1499].as_ref().unwrap();
    newest.set_nonblocking(true).unwrap();
    assert!(newest.peek(&mut [0]).is_err() && left.unwrap() > 900);
}

#[test]
fn the_log_tells_clients_with_another_protocol_what_to_set() {
    let node = Single::start(",SASL_PLAINTEXT://127.0.0.1:0", &[]);
    let [secured, plain] = node.addresses("kafka")[..] else {
        panic!("{}", node.server.ready);
    };
    Connection::open(secured).unwrap_err();
    node.secured.connect(plain).unwrap_err();
    for (protocol, other, at) in [
        ("SASL_SSL", "SASL_PLAINTEXT", plain),
        ("SASL_PLAINTEXT", "SASL_SSL", secured),
    ] {
        let port = at.port();
        let solution = format!(
            "set security.protocol={protocol} in the client, or use {other} at port {port}"
        );
        wait_for(&solution, || {
            let log = node.server.log().unwrap();
            log.contains(&solution).then_some(())
        })
        .unwrap_or_else(|error| panic!("{error}:\n{}", node.server.log().unwrap()));
    }
}

#[test]
fn only_nodes_learn_anything_at_the_peer_port() {
    let node = Single::start("", &[]);
    let port = node.addresses("peer")[0];
    let secured = &node.secured;
    let folder = |name: &str| node.folder.path().join(name);
    tls::issue(&secured.dir, &folder("client"), &["client"]).unwrap();
    let hosts = ["127.0.0.1".to_owned()];
    let other = Secured::create(&binary().unwrap(), &folder("other"), &hosts).unwrap();
    let ask = |identity: Option<&Path>| {
        let config = tls::client(&secured.authority(), identity).unwrap();
        Connection::connect_tls(port, config)?.api_versions()
    };
    assert!(!ask(Some(&secured.certificates(0))).unwrap().is_empty());
    for (name, identity) in [
        ("a client of the cluster", Some(folder("client"))),
        ("a node of another cluster", Some(other.certificates(0))),
        ("no certificate", None),
    ] {
        assert!(ask(identity.as_deref()).is_err(), "{name}");
    }
    Connection::open(port).unwrap_err();
    wait_for("the reasons in the log", || {
        let log = node.server.log().unwrap();
        let counts = ["peer_refused", "was issued by"].map(|text| log.matches(text).count());
        (counts == [4, 2]).then_some(())
    })
    .unwrap();
}
