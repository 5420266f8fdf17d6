//! The loads of `--duties` and `--tls`: each is one command of a client against one broker, and gives one [`Sample`].

use std::time::Duration;

use anyhow::{Context, Result};
use dlog_test_clients::usage::cpu_seconds;
use serde::Deserialize;

use super::brokers::{Broker, Brokers, Durability, Kind};

/// The measurements of one run of a load. Values that a load does not measure are `None`.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// Value bytes a second, in 10⁶.
    pub mb_per_s: Option<f64>,
    /// Records a second.
    pub records_per_s: Option<f64>,
    /// CPU seconds of the broker for each GiB.
    pub cpu_s_per_gib: Option<f64>,
    /// Latency that 1 of 100 exceeds, in µs.
    pub p99_us: Option<f64>,
}

/// A broker keeps up with a fixed rate if it reaches at least this part of it.
const MIN_RATE_SHARE: f64 = 0.95;

impl Sample {
    /// Without a fixed rate, latency depends only on the number of requests in flight.
    fn without_latency(self) -> Self {
        Self {
            p99_us: None,
            ..self
        }
    }

    /// With a fixed rate, throughput says nothing.
    fn without_throughput(self) -> Self {
        Self {
            mb_per_s: None,
            records_per_s: None,
            ..self
        }
    }
}

/// The output of `dlog bench --json`.
#[derive(Deserialize)]
struct BenchOutput {
    bytes: u64,
    records_per_s: f64,
    mb_per_s: f64,
    latency_us: Option<Latency>,
}

#[derive(Deserialize)]
struct Latency {
    p99: f64,
}

/// The sizes of records and batches.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Bytes of a value.
    pub record_bytes: u32,
    /// Records in a batch.
    pub batch_records: u32,
}

/// The rate of a load.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// As much as the broker accepts, to measure its throughput.
    Unlimited,
    /// This many records per second, to measure latency. A broker may fall behind: latency counts from when a record was due.
    BestEffort(u32),
}

/// Sends ready-made batches over four connections, with at most five in flight on each.
///
/// # Errors
/// When the command fails.
pub fn produce(
    brokers: &Brokers,
    broker: &Broker,
    topic: &str,
    shape: Shape,
    pace: Pace,
    time: Duration,
) -> Result<Sample> {
    let (record, batch) = (
        shape.record_bytes.to_string(),
        shape.batch_records.to_string(),
    );
    let seconds = time.as_secs().max(1).to_string();
    let mut arguments = vec!["bench", "produce", topic, "--json", "--connections", "4"];
    arguments.extend(["--record-bytes", &record, "--batch-records", &batch]);
    arguments.extend(["--seconds", &seconds]);
    let Pace::BestEffort(rate) = pace else {
        let sample = measured(brokers, broker, &arguments)?;
        return Ok(sample.without_latency());
    };
    let wanted = rate.to_string();
    arguments.extend(["--rate", &wanted]);
    let sample = measured(brokers, broker, &arguments)?;
    let reached = sample.records_per_s.unwrap_or_default();
    if reached < f64::from(rate) * MIN_RATE_SHARE {
        println!("    {topic}: the broker took {reached:.0} records a second of {rate}");
    }
    Ok(sample.without_throughput())
}

/// Reads a topic from its beginning to its end.
///
/// # Errors
/// When the command fails.
pub fn fetch(brokers: &Brokers, broker: &Broker, topic: &str) -> Result<Sample> {
    measured(brokers, broker, &["bench", "fetch", topic, "--json"])
}

/// Sends at a fixed rate while a consumer waits for each batch.
///
/// # Errors
/// When the command fails.
pub fn end_to_end(
    brokers: &Brokers,
    broker: &Broker,
    topic: &str,
    time: Duration,
) -> Result<Sample> {
    let seconds = time.as_secs().max(1).to_string();
    let mut arguments = vec!["bench", "e2e", topic, "--json", "--seconds", &seconds];
    arguments.extend([
        "--record-bytes",
        "1024",
        "--batch-records",
        "1",
        "--rate",
        "500",
    ]);
    measured(brokers, broker, &arguments)
}

fn measured(brokers: &Brokers, broker: &Broker, arguments: &[&str]) -> Result<Sample> {
    let before = broker.sum(cpu_seconds)?;
    let output = brokers.dlog(broker, arguments)?;
    let cpu = broker.sum(cpu_seconds)? - before;
    let output: BenchOutput = serde_json::from_str(&output)
        .with_context(|| format!("dlog {} printed {output}", arguments.join(" ")))?;
    let latency = output.latency_us;
    Ok(Sample {
        mb_per_s: Some(output.mb_per_s),
        records_per_s: Some(output.records_per_s),
        cpu_s_per_gib: Some(per_gib(cpu, output.bytes as f64)),
        p99_us: latency.as_ref().map(|l| l.p99),
    })
}

fn per_gib(cpu: f64, bytes: f64) -> f64 {
    cpu / (bytes / f64::from(1 << 30)).max(1e-9)
}

/// Warms a broker up, because Kafka's virtual machine compiles code that runs often.
///
/// # Errors
/// When a load fails.
pub fn warm_up(brokers: &Brokers, broker: &Broker, time: Duration) -> Result<()> {
    let shape = Shape {
        record_bytes: 1024,
        batch_records: 15,
    };
    for durability in [Durability::Os, Durability::Fsync] {
        brokers.create_topic(broker, "warm-up", durability)?;
        produce(brokers, broker, "warm-up", shape, Pace::Unlimited, time)?;
        fetch(brokers, broker, "warm-up")?;
        brokers.delete_topic(broker, "warm-up")?;
    }
    if broker.kind == Kind::Kafka {
        brokers.create_topic(broker, "warm-up", Durability::Os)?;
        end_to_end(brokers, broker, "warm-up", time)?;
        brokers.delete_topic(broker, "warm-up")?;
    }
    Ok(())
}
