//! Measures a broker's start, its memory when idle, and its recovery after SIGKILL.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use dlog_test_clients::usage::anonymous_mib;

use super::catalog::Contender;
use super::client::Client;
use super::figures::{Figures, Measure};
use crate::bench::brokers::Brokers;

const TOPIC: &str = "large";

/// Time that a broker idles before its memory is read.
const IDLE: Duration = Duration::from_secs(5);

/// Starts a broker that has no data yet, and kills it with a log of at least `log_gib`.
pub fn measure(brokers: &Brokers, contender: Contender, log_gib: u64) -> Result<Figures> {
    let kind = contender.kind();
    let broker = brokers.start(kind)?;
    thread::sleep(IDLE);
    let mut figures = Figures::from([
        (Measure::StartUpMs, broker.start_up.as_secs_f64() * 1e3),
        (Measure::IdleMemoryMib, broker.sum(anonymous_mib)?),
    ]);
    if log_gib == 0 {
        return Ok(figures);
    }
    brokers.create_topic(&broker, TOPIC, contender.durability())?;
    let client = Client {
        brokers,
        broker: &broker,
    };
    client.fill(TOPIC, log_gib << 30)?;
    figures.insert(Measure::LogGib, log_gib as f64);
    broker.kill()?;
    let began = Instant::now();
    let again = brokers.start(kind)?;
    brokers.wait_until_served(&again, TOPIC)?;
    figures.insert(Measure::RecoveryMs, began.elapsed().as_secs_f64() * 1e3);
    again.kill()?;
    brokers.delete_data(kind)?;
    Ok(figures)
}
