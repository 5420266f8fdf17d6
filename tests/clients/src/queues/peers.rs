//! Measures a plain queue on one node of this server, of Apache Kafka and of RabbitMQ. The servers take turns.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use serde::Deserialize;

use super::figures::{Load, Samples, load_average};
use super::rabbitmq::RabbitMq;
use super::{Bench, QUICK_JOINS, Settings};
use crate::kafka::{BrokerOptions, KafkaBroker};
use crate::server::create_topic;
use crate::steps::Outcome;
use crate::usage;

/// The name of the queue, and of its topic and group.
const QUEUE: &str = "jobs";
const WORKERS: u32 = 10;
const VALUE_BYTES: u32 = 1024;
/// The loads in records a second, each with its warm-up. 0 is the highest rate.
const LOADS: [(u32, Duration); 2] = [
    (0, Duration::from_secs(60)),
    (1000, Duration::from_secs(15)),
];
const ROUNDS: usize = 5;
const WINDOW: Duration = Duration::from_secs(3);

/// A running server.
struct Peer {
    name: &'static str,
    /// The mode of the Go program.
    mode: &'static str,
    address: SocketAddr,
    pid: u32,
}

/// The output of the Go program.
#[derive(Deserialize)]
struct Flow {
    records: f64,
    seconds: f64,
    p50_ms: f64,
    p99_ms: f64,
}

#[derive(Default)]
struct Row {
    rate: Samples,
    p50_ms: Samples,
    p99_ms: Samples,
    cpu_us: Samples,
    memory_mib: Samples,
}

pub(super) fn run(bench: &Bench) -> Result<Outcome> {
    let Some(version) = RabbitMq::version() else {
        let missing = "Debian's rabbitmq-server is not installed";
        return Ok(Outcome::Skipped(missing.to_owned()));
    };
    println!("Kafka {}, RabbitMQ {version}", bench.kafka.version);
    let dlog = bench.start_node()?;
    let synced = start_kafka(
        bench,
        "kafka-fsync",
        &[("log.flush.interval.messages", "1")],
    )?;
    let rabbit = RabbitMq::start(&bench.folder.join("rabbitmq"))?;
    let unsynced = start_kafka(bench, "kafka", &[])?;
    let peers = [
        Peer::of_kafka_protocol(bench, "dlog", dlog.kafka, dlog.pid())?,
        Peer::of_kafka_protocol(bench, "Kafka with fsync", synced.address, synced.pid())?,
        Peer {
            name: "RabbitMQ",
            mode: "flow-rabbitmq",
            address: rabbit.address,
            pid: rabbit.pid(),
        },
        Peer::of_kafka_protocol(
            bench,
            "Kafka without fsync",
            unsynced.address,
            unsynced.pid(),
        )?,
    ];
    for (rate, warm_up) in LOADS {
        compare(bench, &peers, rate, warm_up)?;
    }
    dlog.stop()?;
    rabbit.stop()?;
    drop((synced, unsynced));
    // The servers have written gigabytes.
    std::fs::remove_dir_all(&bench.folder)?;
    Ok(Outcome::Passed)
}

fn start_kafka(bench: &Bench, name: &str, settings: Settings) -> Result<KafkaBroker> {
    let mut options = BrokerOptions::new(bench.folder.join(name));
    for (name, value) in QUICK_JOINS.iter().chain(settings) {
        options = options.with(name, value);
    }
    KafkaBroker::start(&bench.kafka, &options)
}

fn compare(bench: &Bench, peers: &[Peer], rate: u32, warm_up: Duration) -> Result<()> {
    let mut rows: Vec<_> = peers.iter().map(|_| Row::default()).collect();
    // The first peer is this server, which compiles no code at run time.
    for peer in &peers[1..] {
        peer.measure(bench, rate, warm_up, &mut Row::default())?;
    }
    for _ in 0..ROUNDS {
        for (peer, row) in peers.iter().zip(&mut rows) {
            peer.measure(bench, rate, WINDOW, row)?;
        }
    }
    match rate {
        0 => println!("\nAt the highest rate; load {}", load_average()?),
        _ => println!("\nAt {rate} records a second; load {}", load_average()?),
    }
    println!("| server | records/s | p50 ms | p99 ms | server CPU, µs/record | memory, MiB |");
    for (peer, row) in peers.iter().zip(rows) {
        println!(
            "| {} | {} | {:.1} | {:.1} | {:.1} | {:.0} |",
            peer.name,
            row.rate,
            row.p50_ms,
            row.p99_ms,
            row.cpu_us,
            row.memory_mib.median()
        );
    }
    Ok(())
}

impl Peer {
    /// Creates the topic and configures the group.
    fn of_kafka_protocol(
        bench: &Bench,
        name: &'static str,
        address: SocketAddr,
        pid: u32,
    ) -> Result<Self> {
        create_topic(&bench.program, &address.to_string(), QUEUE, 1)?;
        bench.configure(&address.to_string(), &[QUEUE], &[])?;
        Ok(Self {
            name,
            mode: "flow-kafka",
            address,
            pid,
        })
    }

    /// Runs a load, and adds its figures to `row`.
    fn measure(&self, bench: &Bench, rate: u32, window: Duration, row: &mut Row) -> Result<()> {
        let mut command = bench.go(self.mode, &self.address.to_string());
        let numbers = [WORKERS, VALUE_BYTES, rate].map(|number| number.to_string());
        command.arg(QUEUE).args(numbers);
        let load = Load::start(command.arg(window.as_millis().to_string()))?;
        load.line(|| Ok(()))?;
        let cpu_before = usage::cpu_seconds(self.pid)?;
        let flow: Flow = serde_json::from_str(&load.line(|| Ok(()))?)?;
        let cpu_seconds = usage::cpu_seconds(self.pid)? - cpu_before;
        row.rate.push(flow.records / flow.seconds);
        row.p50_ms.push(flow.p50_ms);
        row.p99_ms.push(flow.p99_ms);
        row.cpu_us.push(cpu_seconds * 1e6 / flow.records);
        row.memory_mib.push(usage::anonymous_mib(self.pid)?);
        load.finish()
    }
}
