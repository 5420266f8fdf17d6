//! Real programs in tests: this repository's server, Apache Kafka, and the clients in Java, Python, Go and JavaScript,
//! whose sources are in `tests/compat`, `tests/share` and `tests/queues`.
//!
//! * [`process`], [`server`], [`kafka`]: starting, killing and stopping programs. All other tests use these, too.
//! * [`cluster`], [`network`]: several servers, each on its own host that can be cut off; [`replicas`]: compares the replicas
//!   of partitions.
//! * [`secured`]: certificates and an administrator; [`operator`]: commands for users and ACLs; [`securing`]: the steps from an
//!   open cluster to a secured one.
//! * [`mount`]: a small file system that can be filled; [`faults`]: slow, frozen and full disks, and bad links.
//! * [`compat`]: every client does the same steps, against this server or Apache Kafka.
//! * [`dataset`]: a real data set through real clients, while the server is killed.
//! * [`eos`]: transactions of real clients, with kills of server and clients.
//! * [`chaos`]: a cluster with failures, and real clients that should not notice.
//! * [`backup`]: copies, backups and recoveries, with real clients and test stores.
//! * [`upgrade`]: three nodes of a release go to the current version one by one, and back, under load.
//! * [`mirror`]: clusters of Apache Kafka move here, with their clients.
//! * [`failover`]: how long writes wait after a node has failed or become sick.
//! * [`verdicts`]: healthy nodes get no verdict, also under full load.
//! * [`survival`]: one node under a memory limit, and through power losses on ext4 and XFS.
//! * [`examples`]: the programs of the manual in four languages; [`python`]: virtual environments.
//! * [`grpc`]: the examples of gRPC clients, in Python and Go, while a node is killed.
//! * [`permissions`]: which rights each request needs, tried against this server and Apache Kafka.
//! * [`security`]: real clients against logins, ACLs and quotas.
//! * [`schemas`]: real clients of the schema registry read each other's records.
//! * [`wire`]: a connection that sends single requests; [`users`]: logins and ACLs for it; [`tls`]: its encryption.
//! * [`share`]: the Java share consumer, with kills; [`queues`]: dead letters, order per key, and the speed of queues.
//! * [`watch`]: metrics, dashboards and alerts, with a real Prometheus.
//! * [`containers`]: `docker compose up`, and clients on the host and in containers.
//! * [`dev`]: the ways of docs/TESTING.md: the image for development, the wheel, and the library.
//! * [`kubernetes`]: the Helm chart, on a real kubelet; [`conda`]: programs from conda-forge.
//! * [`steps`]: the steps of a run, and the summary at its end.
//!
//! `cargo xtask compat|dataset|eos|chaos|backup|upgrade|mirror|failover|verdicts|survival|grpc|permissions|security|schemas|share|queues|watch|containers|dev|kubernetes` start
//! them. The judges decide only from recorded histories, and have their own tests.

pub mod backup;
pub mod chaos;
pub mod cluster;
pub mod compat;
pub mod conda;
pub mod containers;
pub mod dataset;
pub mod dev;
pub mod eos;
pub mod examples;
pub mod failover;
pub mod faults;
pub mod grpc;
pub mod kafka;
pub mod kubernetes;
pub mod lock;
pub mod manual;
pub mod mirror;
pub mod mount;
pub mod network;
pub mod operator;
pub mod permissions;
pub mod process;
pub mod python;
pub mod queues;
pub mod replicas;
pub mod schemas;
pub mod secured;
pub mod securing;
pub mod security;
pub mod server;
pub mod share;
pub mod steps;
pub mod streams;
pub mod survival;
pub mod tls;
pub mod upgrade;
pub mod usage;
pub mod users;
pub mod verdicts;
pub mod watch;
pub mod wire;

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
pub use dlog_launch::{CONDITION_TIMEOUT, wait_for};

/// Reports that a test cannot run on this machine. With `DLOG_TEST_ALL` set, that is a failure.
///
/// # Panics
/// With `DLOG_TEST_ALL` set.
pub fn skip(test: &str, why: &str) {
    assert!(
        std::env::var_os("DLOG_TEST_ALL").is_none(),
        "{test} must run, but {why}"
    );
    // Not `eprintln`, because the test harness captures its output.
    let _ = std::io::stderr().write_all(format!("SKIPPED {test}: {why}\n").as_bytes());
}

/// Repeats `attempt` until it succeeds. The pauses are long enough for attempts that start a process.
///
/// # Errors
/// The last error, after [`CONDITION_TIMEOUT`].
pub fn retry<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let begin = Instant::now();
    loop {
        let result = attempt();
        if result.is_ok() || begin.elapsed() > CONDITION_TIMEOUT {
            return result.with_context(|| format!("waited {CONDITION_TIMEOUT:?} for {what}"));
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}
