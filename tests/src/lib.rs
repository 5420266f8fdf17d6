//! Shared helpers of the system tests: the real `dlog` binary as a process, and a Kafka client that
//! is written for testing and shares no code with the product's own client.
//!
//! * [`command`]: the commands that talk to a broker.
//! * [`log`]: the lines that a server logs.
//! * [`server`]: start, kill, restart `dlog serve` on a data folder.
//! * [`mount`]: a small file system that can be filled; [`faults`]: slow, frozen and full disks, and bad links.
//! * [`cluster`], [`network`]: several servers, each on its own host that can be cut off.
//! * [`wire`]: one connection, one request at a time, and the bytes themselves.
//! * [`produce`]: an idempotent producer that goes on through crashes, and reading a log back.
//! * [`transactions`]: a transactional producer that does the same.
//! * [`history`], a crate of its own: checks the recorded histories of clients, and names each
//!   anomaly.
//! * [`released`]: the stored data of earlier releases, and what clients see of it today.
//! * [`requests`]: one well-filled request of every API.
//!
//! Tests wait for conditions, not for fixed times, with a timeout after which the test fails.

pub mod command;
pub mod log;
pub mod produce;
pub mod released;
pub mod requests;
pub mod transactions;

pub use dlog_history as history;
pub use dlog_test_clients::{
    CONDITION_TIMEOUT, cluster, faults, mount, network, operator, process, retry, secured,
    securing, server, skip, tls, usage, users, wait_for, wire,
};

/// The seed of a randomised test: from `DLOG_SEED`, else from the operating system. Printed, so that
/// a failure can be repeated.
pub fn seed() -> u64 {
    let seed = match std::env::var("DLOG_SEED")
        .ok()
        .and_then(|seed| seed.parse().ok())
    {
        Some(seed) => seed,
        None => rand::random(),
    };
    println!("DLOG_SEED={seed}");
    seed
}
