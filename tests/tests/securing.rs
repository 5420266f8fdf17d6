//! An open cluster becomes one with TLS, logins and ACLs while a client writes, as `docs/RUNBOOKS.md` describes it.

use std::io::Write;
use std::process::Stdio;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::ensure;
use dlog_system_tests::operator::Operator;
use dlog_system_tests::process::Guarded;
use dlog_system_tests::retry;
use dlog_system_tests::securing::{LONG_SESSION, NODES, Securing, Stage};
use dlog_system_tests::server::binary;
use dlog_system_tests::users::PASSWORD;

const TOPIC: &str = "numbers";
/// The session timeout of a test that waits for it.
const SHORT_SESSION: Duration = Duration::from_secs(6);
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// A client that writes numbers, from a first one on, until it is stopped.
struct Writer {
    child: Guarded,
    lines: JoinHandle<usize>,
    running: mpsc::Sender<()>,
}

impl Writer {
    fn start(client: &Operator, first: usize) -> Self {
        let mut child = client.command(&format!("produce {TOPIC} --acks all"));
        let mut child = Guarded(child.stdin(Stdio::piped()).spawn().unwrap());
        let mut input = child.stdin.take().unwrap();
        let (running, stopped) = mpsc::channel();
        let lines = thread::spawn(move || {
            let mut next = first;
            while writeln!(input, "{next}").is_ok() {
                next += 1;
                if stopped.recv_timeout(WRITE_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            next
        });
        Self {
            child,
            lines,
            running,
        }
    }

    /// Ends the input. Returns the number after the last one.
    fn stop(mut self) -> usize {
        drop(self.running);
        let next = self.lines.join().unwrap();
        assert!(self.child.wait().unwrap().success(), "a write failed");
        next
    }

    /// Ends the input, and checks that the topic has each number once.
    fn verify(self, reader: &Operator) {
        let end = self.stop();
        let read = reader.numbers(TOPIC).unwrap();
        assert!(read.iter().copied().eq(0..end), "{} of {end}", read.len());
    }
}

/// A client with the administrator's settings, and the login of another user.
fn client_of(cluster: &Securing, user: &str) -> Operator {
    let secured = &cluster.secured;
    let settings = std::fs::read_to_string(secured.for_java())
        .unwrap()
        .replace(&format!("\"{}\"", secured.user), &format!("\"{user}\""))
        .replace(&secured.password, PASSWORD);
    let file = secured.dir.join(format!("{user}.properties"));
    std::fs::write(&file, settings).unwrap();
    Operator {
        login: Some(file),
        ..cluster.admin.clone()
    }
}

/// A node also restarts in the middle of each step.
#[test]
fn an_open_cluster_is_secured_under_load() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Securing::start(&binary().unwrap(), folder.path(), LONG_SESSION).unwrap();
    cluster.anonymous.create_topic(TOPIC, NODES).unwrap();
    let writer = Writer::start(&cluster.anonymous, 0);

    // Step 2.
    for node in [0, 1, 0, 2] {
        cluster.restart(node, Stage::Migrate).unwrap();
    }
    cluster.until_peers_use_tls().unwrap();

    // Step 3.
    cluster.reload(0, Stage::Admin).unwrap();
    cluster.restart(1, Stage::Migrate).unwrap();
    cluster.require_tls().unwrap();

    // Step 4.
    cluster.watch(&["writer"]).unwrap();
    let writer = Writer::start(&client_of(&cluster, "writer"), writer.stop());
    cluster.restart(2, Stage::Admin).unwrap();
    cluster
        .grant_denied("writer", &[format!("write topic {TOPIC}")])
        .unwrap();

    // Step 5 restarts all nodes.
    cluster.enforce().unwrap();
    writer.verify(&cluster.admin);
}

#[test]
fn tls_too_early_cuts_off_one_node_and_can_be_reversed() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Securing::start(&binary().unwrap(), folder.path(), SHORT_SESSION).unwrap();
    let client = cluster.anonymous.clone();
    client.create_topic(TOPIC, NODES).unwrap();
    client.create_topic("meanwhile", 1).unwrap();
    let writer = Writer::start(&client, 0);

    // Node 0 requires TLS while the others have no certificates.
    cluster.restart(0, Stage::Migrate).unwrap();
    cluster.reload(0, Stage::Tls).unwrap();
    retry("a line with the solution", || {
        let log = cluster.log(0)?;
        let mut refusals = log.lines().filter(|line| line.contains("peer_refused"));
        ensure!(
            refusals.any(|line| line.contains("peer.security=migrate")),
            "{log}"
        );
        Ok(())
    })
    .unwrap();
    let others = client.at(client.bootstrap.split_once(',').unwrap().1);
    // This write succeeds only after the others have removed node 0 from the in-sync replicas.
    others.produce("meanwhile", "1").unwrap();
    cluster.reload(0, Stage::Migrate).unwrap();
    cluster.until_whole().unwrap();

    // All nodes require TLS, and go back to step 2.
    for node in 1..NODES {
        cluster.restart(node, Stage::Migrate).unwrap();
    }
    cluster.until_peers_use_tls().unwrap();
    for stage in [Stage::Tls, Stage::Migrate] {
        for node in 0..NODES {
            cluster.reload(node, stage).unwrap();
        }
    }

    // A node without certificates takes part again, and the metric shows it.
    cluster.restart(2, Stage::Open).unwrap();
    retry("a connection without TLS", || {
        ensure!(cluster.plaintext_connections()? > 0.0);
        Ok(())
    })
    .unwrap();
    writer.verify(&client);
}
