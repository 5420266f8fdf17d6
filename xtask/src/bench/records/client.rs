//! Runs `dlog bench` against one broker, and turns its output into figures.

use anyhow::{Context, Result};
use serde::Deserialize;

use super::catalog::Requests;
use super::figures::{Figures, Measure};
use super::meter::Traffic;
use crate::bench::brokers::{Broker, Brokers};

/// Kafka with `flush.messages=1` needs minutes for the requests that are in flight on a thousand connections.
const TIMEOUT_SECONDS: u32 = 300;

/// The output of `dlog bench --json`, and of the client programs.
#[derive(Deserialize)]
pub struct Output {
    pub records: u64,
    pub bytes: u64,
    pub seconds: f64,
    /// Only with a fixed rate.
    missed_records: Option<u64>,
    latency_us: Option<Latency>,
}

#[derive(Deserialize)]
struct Latency {
    p50: f64,
    p99: f64,
    p99_9: f64,
}

impl From<Output> for Traffic {
    fn from(output: Output) -> Self {
        let mut figures =
            Figures::from([(Measure::MbPerS, output.bytes as f64 / 1e6 / output.seconds)]);
        if let Some(missed) = output.missed_records {
            let reached = output.records as f64 / (output.records + missed) as f64;
            figures.insert(Measure::ReachedPercent, reached * 100.0);
        }
        if let Some(latency) = output.latency_us {
            figures.extend([
                (Measure::P50Ms, latency.p50 / 1e3),
                (Measure::P99Ms, latency.p99 / 1e3),
                (Measure::P999Ms, latency.p99_9 / 1e3),
            ]);
        }
        Self {
            records: output.records,
            bytes: output.bytes,
            figures,
        }
    }
}

/// `dlog bench` with the address of a broker.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    pub brokers: &'a Brokers,
    pub broker: &'a Broker,
}

impl Client<'_> {
    /// Runs `dlog bench` with the words of `line`.
    pub fn run(self, line: &str) -> Result<Output> {
        let line = format!("bench {line} --json --timeout {TIMEOUT_SECONDS}");
        let words: Vec<_> = line.split_whitespace().collect();
        let text = self.brokers.dlog(self.broker, &words)?;
        serde_json::from_str(&text).with_context(|| format!("dlog {line} printed {text}"))
    }

    pub fn produce(self, topic: &str, requests: Requests, seconds: u64) -> Result<Output> {
        self.run(&self.produce_line(topic, requests, seconds))
    }

    /// The arguments of `dlog bench` that send these requests.
    pub fn produce_line(self, topic: &str, requests: Requests, seconds: u64) -> String {
        let Requests {
            record_bytes,
            batch_records,
            request_batches,
            in_flight,
            ..
        } = requests;
        // Each leader gets the same number of connections.
        let connections =
            (requests.connections as usize).next_multiple_of(self.broker.pids().len());
        let mut line = format!(
            "produce {topic} --seconds {seconds} --record-bytes {record_bytes} --batch-records {batch_records} \
             --request-batches {request_batches} --connections {connections} --in-flight {in_flight}"
        );
        if let Some(per_second) = requests.per_second {
            line += &format!(" --rate {}", per_second * request_batches * batch_records);
        }
        if requests.is_idempotent {
            line += " --idempotent";
        }
        line
    }

    /// Writes at least `bytes` to a topic.
    pub fn fill(self, topic: &str, bytes: u64) -> Result<()> {
        let mut written = 0;
        while written < bytes {
            written += self.produce(topic, Requests::of(1, 64), 1)?.bytes;
        }
        Ok(())
    }
}
