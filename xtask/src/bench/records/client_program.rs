//! Drives a program with real producers and consumers: `tests/compat/java/bench/ProductionClients.java` or
//! `tests/compat/python/bench_clients.py`.
//!
//! One Java virtual machine serves all rounds of all contenders, so that its compiler does not disturb each of them. Each round has
//! new producers and groups. The Java clients warm up for at most 15 s before the first round. All others warm up for 2 s.
//!
//! Latency runs from the time at which a record was due until a consumer receives it. A rate counts uncompressed bytes, and the time
//! until both groups have read the last record.

use anyhow::{Context, Result};

use super::catalog::Library;
use super::client::Output;
use super::figures::Measure;
use super::libraries::Dialogue;
use super::meter::Traffic;
use crate::bench::brokers::Broker;

/// Time that the clients run before the first round at a rate, while the virtual machine compiles them.
const FIRST_WARM_UP_SECONDS: u64 = 15;
/// Time that the clients run before a later round, while they connect to the leaders.
const WARM_UP_SECONDS: u64 = 2;

/// The clients that a program starts. All records have 200 bytes.
#[derive(Clone, Copy)]
pub enum Scenario {
    /// Java only: [`Self::Everyday`] with lz4, and with SCRAM over TLS. The producers are idempotent, and wait while a group lags
    /// by 200,000 records.
    Production,
    /// Two producers send records with 50,000 keys, and two groups with one member each read them. All use default settings.
    Everyday,
    /// librdkafka only: a producer sends one record at a time to partition 0, and a consumer reads the first `assigned` partitions.
    Sequential { assigned: u32 },
}

/// The running program.
pub struct ClientProgram {
    dialogue: Dialogue,
    library: Library,
    /// The rates of the rounds so far.
    warm_rates: Vec<Option<u32>>,
}

impl ClientProgram {
    pub fn new(dialogue: Dialogue, library: Library) -> Self {
        Self {
            dialogue,
            library,
            warm_rates: Vec::new(),
        }
    }

    /// Starts the producers and the consumers.
    pub fn open(&mut self, scenario: Scenario, broker: &Broker, topic: &str) -> Result<()> {
        let address = &broker.address;
        let command = match scenario {
            Scenario::Production => {
                let login = broker.login.as_ref().context("the broker has no TLS")?;
                format!("production\t{address}\t{topic}\t{}", login.display())
            }
            Scenario::Everyday => format!("everyday\t{address}\t{topic}"),
            Scenario::Sequential { assigned } => {
                format!("sequential\t{address}\t{topic}\t{assigned}")
            }
        };
        self.dialogue.ask(&command).map(drop)
    }

    /// Runs the open clients before a round. `cap_seconds` can shorten the first warm-up to the length of a later one.
    pub fn warm_up(&mut self, rate: Option<u32>, cap_seconds: u64) -> Result<()> {
        let mut seconds = WARM_UP_SECONDS;
        if matches!(self.library, Library::Java) && !self.warm_rates.contains(&rate) {
            self.warm_rates.push(rate);
            seconds = cap_seconds.clamp(WARM_UP_SECONDS, FIRST_WARM_UP_SECONDS);
        }
        self.run(rate, seconds).map(drop)
    }

    /// Sends `rate` records a second, or as many as possible. The time counts until each group has all records.
    pub fn run(&mut self, rate: Option<u32>, seconds: u64) -> Result<Traffic> {
        let command = format!("run\t{}\t{seconds}", rate.unwrap_or(0));
        traffic(&self.dialogue.ask(&command)?, rate)
    }

    /// Closes the producers and the consumers.
    pub fn close(&mut self) -> Result<()> {
        self.dialogue.ask("close").map(drop)
    }
}

fn traffic(answer: &str, rate: Option<u32>) -> Result<Traffic> {
    let output: Output =
        serde_json::from_str(answer).with_context(|| format!("the clients printed {answer}"))?;
    let per_second = output.records as f64 / output.seconds;
    let mut traffic = Traffic::from(output);
    traffic.figures.insert(Measure::RecordsPerS, per_second);
    if let Some(rate) = rate {
        let percent = (per_second / f64::from(rate)).min(1.0) * 100.0;
        traffic.figures.insert(Measure::ReachedPercent, percent);
    }
    Ok(traffic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_that_finish_late_lower_the_rate_reached() {
        let answer = r#"{"records": 4000, "bytes": 800000, "seconds": 8.0, "latency_us": {"p50": 1000, "p99": 2000, "p99_9": 3000}}"#;
        let figures = traffic(answer, Some(1000)).unwrap().figures;
        assert_eq!(figures[&Measure::ReachedPercent], 50.0);
        assert_eq!(figures[&Measure::P999Ms], 3.0);
    }
}
