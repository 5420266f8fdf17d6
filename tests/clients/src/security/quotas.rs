//! Java, librdkafka and franz-go write and read as fast as their quotas allow, all at once, beside a client without a quota.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::node::Node;
use super::programs::{Library, Programs, SCRAM, login};
use super::steady::{Load, Progress, Steady};

const PRODUCER_BYTE_RATE: f64 = 100_000.0;
/// Below the producer's rate, so that the consumer always has records to fetch.
const CONSUMER_BYTE_RATE: f64 = 50_000.0;
const TOLERANCE: f64 = 0.1;
const MEASURED: Duration = Duration::from_secs(60);
const UNPACED: Load = Load {
    first: 0,
    interval_ms: 0,
    size_bytes: 2_000,
};
/// Records that each member reads before the measurement. They use up the bytes that it has saved during its start.
const WARM_UP_RECORDS: usize = 300;
/// Writes that give the latency of the idle server.
const IDLE_WRITES: usize = 50;
/// Allowed rise of the median latency without a quota. A throttled write waits about 600 ms.
const MAX_LATENCY_RISE_MS: u64 = 50;

pub(super) fn run(programs: &Programs, folder: &Path) -> Result<()> {
    let node = Node::start(&programs.dlog, folder, &[])?;
    let start = |library, user: &str, load| {
        node.admin.add_user(user)?;
        node.admit(user, user)?;
        let program = programs.command(library, &login(&node.secured, user, SCRAM));
        Steady::start(program, &node.admin.bootstrap, user, load, folder)
    };
    let free = start(Library::Franz, "no-quota", Load::LIGHT)?;
    let idle = free.until("the first writes", |now| now.acked.len() >= IDLE_WRITES)?;
    let mut limited = Vec::new();
    for library in [Library::Java, Library::Librdkafka, Library::Franz] {
        let user = library.name();
        node.admin.run(&format!(
            "quota set --user {user} producer_byte_rate={PRODUCER_BYTE_RATE} consumer_byte_rate={CONSUMER_BYTE_RATE}"
        ))?;
        limited.push(start(library, user, UNPACED)?);
    }
    for client in &limited {
        client.until("the warm-up", |now| now.read.len() >= WARM_UP_RECORDS)?;
    }
    let unmeasured = free.progress()?.latencies_ms.len();
    check_rates(&limited)?;
    check_latency(&idle, &free.stop()?, unmeasured)?;
    limited.into_iter().try_for_each(check_reports)?;
    node.server.stop()
}

fn check_rates(clients: &[Steady]) -> Result<()> {
    let sample = || {
        clients
            .iter()
            .map(Steady::progress)
            .collect::<Result<Vec<_>>>()
    };
    let (begun, first) = (Instant::now(), sample()?);
    thread::sleep(MEASURED);
    let (seconds, last) = (begun.elapsed().as_secs_f64(), sample()?);
    let mut is_within = true;
    for ((client, first), last) in clients.iter().zip(first).zip(last) {
        for (verb, records, quota) in [
            (
                "writes",
                last.acked.len() - first.acked.len(),
                PRODUCER_BYTE_RATE,
            ),
            (
                "reads",
                last.read.len() - first.read.len(),
                CONSUMER_BYTE_RATE,
            ),
        ] {
            let rate = (records * UNPACED.size_bytes) as f64 / seconds;
            println!(
                "{} {verb} {rate:.0} of {quota} bytes a second",
                client.topic
            );
            is_within &= (rate / quota - 1.0).abs() <= TOLERANCE;
        }
    }
    ensure!(is_within, "a rate is not within a tenth of its quota");
    Ok(())
}

/// Checks the client without a quota. The first `unmeasured` writes of `all` came before the measurement.
fn check_latency(idle: &Progress, all: &Progress, unmeasured: usize) -> Result<()> {
    let idle_ms = median(&idle.latencies_ms)?;
    let busy_ms = median(&all.latencies_ms[unmeasured..])?;
    println!("without a quota: median latency {idle_ms} ms alone, {busy_ms} ms beside the others");
    ensure!(
        busy_ms <= idle_ms + MAX_LATENCY_RISE_MS,
        "the client without a quota became slower"
    );
    ensure!(
        all.max_produce_throttle_ms + all.max_fetch_throttle_ms == 0,
        "the client without a quota was throttled"
    );
    Ok(())
}

/// Stops a client with a quota. It must have seen throttle times, and no rebalance after its first one.
fn check_reports(client: Steady) -> Result<()> {
    let name = client.topic.clone();
    let all = client.stop()?;
    let (produce_ms, fetch_ms) = (all.max_produce_throttle_ms, all.max_fetch_throttle_ms);
    println!(
        "{name}: throttle times up to {produce_ms} ms (produce) and {fetch_ms} ms (fetch); slowest write {} ms",
        all.max_latency_ms()
    );
    ensure!(
        produce_ms > 0 && fetch_ms > 0,
        "{name} lacks a throttle time"
    );
    ensure!(
        all.assignments == 1,
        "{name} saw {} rebalances",
        all.assignments
    );
    Ok(())
}

fn median(values: &[u64]) -> Result<u64> {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    sorted
        .get(sorted.len() / 2)
        .copied()
        .context("no write was acknowledged")
}
