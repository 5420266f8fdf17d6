//! Measures the targets of queues on one node with fsync. Each target is a ratio of two figures of the same run.
//!
//! A ratio that the machine can decide is reported, and fails no step. The ratio of bytes must hold.

use std::path::Path;
use std::thread;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use serde::Deserialize;

use super::figures::{Load, Samples, load_average};
use super::workers::{Client, Task, Workers};
use super::{Bench, Settings};
use crate::server::{Server, create_topic};
use crate::upgrade::{LAST_RELEASE, release};
use crate::{retry, usage};

const MIN_WORKERS_RATIO: f64 = 30.0;
const MIN_PLAIN_RATIO: f64 = 0.95;
const MAX_BYTES_RATIO: f64 = 1.5;
const MAX_MEMORY_RATIO: f64 = 1.1;

const ORDER: Settings = &[("dlog.share.order", "key")];
const ROUNDS: usize = 3;
const WINDOW: Duration = Duration::from_secs(5);
/// Workers that empty a backlog as fast as they can.
const DRAINING_WORKERS: usize = 10;

/// A topic with one partition and 1,000 keys.
#[derive(Clone, Copy)]
struct Backlog<'a> {
    topic: &'a str,
    records: usize,
    value_bytes: usize,
}

/// The figures of a group that has emptied a backlog.
#[derive(Deserialize)]
struct Drained {
    records: f64,
    seconds: f64,
    /// Keys and values, uncompressed.
    record_bytes: f64,
    /// All answers of the server, with their framing.
    answer_bytes: f64,
    #[serde(skip)]
    cpu_seconds: f64,
    #[serde(skip)]
    peak_anonymous_mib: f64,
}

impl Backlog<'_> {
    fn fill(self, bench: &Bench, server: &Server) -> Result<()> {
        let bootstrap = server.kafka.to_string();
        create_topic(&bench.program, &bootstrap, self.topic, 1)?;
        let mut fill = bench.go("fill", &bootstrap);
        let sizes = [self.records, self.value_bytes].map(|size| size.to_string());
        Load::start(fill.arg(self.topic).args(sizes))?.finish()
    }

    fn drain(self, bench: &Bench, server: &Server, group: &str) -> Result<Drained> {
        let mut drain = bench.go("drain", &server.kafka.to_string());
        let counts = [DRAINING_WORKERS, self.records].map(|count| count.to_string());
        let cpu_before = usage::cpu_seconds(server.pid())?;
        let load = Load::start(drain.args([group, self.topic]).args(counts))?;
        let mut peak_anonymous_mib = 0.0;
        let line = load.line(|| {
            peak_anonymous_mib = usage::anonymous_mib(server.pid())?.max(peak_anonymous_mib);
            Ok(())
        })?;
        let cpu_seconds = usage::cpu_seconds(server.pid())? - cpu_before;
        load.finish()?;
        Ok(Drained {
            cpu_seconds,
            peak_anonymous_mib,
            ..serde_json::from_str(&line)?
        })
    }
}

impl Drained {
    fn rate(&self) -> f64 {
        self.records / self.seconds
    }

    fn cpu_us_per_record(&self) -> f64 {
        self.cpu_seconds * 1e6 / self.records
    }
}

/// 50 workers with order per key, against one member of a consumer group. Each record takes 20 ms.
pub(super) fn workers(bench: &Bench) -> Result<()> {
    let server = bench.start_node()?;
    let bootstrap = server.kafka.to_string();
    let backlog = Backlog {
        topic: "jobs",
        records: 300_000,
        value_bytes: 100,
    };
    backlog.fill(bench, &server)?;
    bench.configure(&bootstrap, &Client::ALL.map(Client::name), ORDER)?;
    let start = |command, group, threads| -> Result<Workers> {
        let task = Task {
            group,
            topic: backlog.topic,
            threads,
            work_ms: 20,
        };
        let mut workers = Workers::start(bench, command, task, 1)?;
        retry("each worker to get a record", || {
            let served = workers.count_served()?;
            ensure!(served == threads, "{served} have one");
            Ok(())
        })?;
        Ok(workers)
    };
    let mut member = start(bench.go("member", &bootstrap), "member", 1)?;
    let mut least_ratio = f64::INFINITY;
    for client in Client::ALL {
        let mut workers = start(client.command(bench, &bootstrap)?, client.name(), 50)?;
        let cpu_before = usage::cpu_seconds(server.pid())?;
        let mut times_us = vec![now_us()?];
        for _ in 0..ROUNDS {
            thread::sleep(WINDOW);
            times_us.push(now_us()?);
        }
        let cpu_share = (usage::cpu_seconds(server.pid())? - cpu_before)
            / (WINDOW.as_secs_f64() * ROUNDS as f64);
        let (many, one) = (
            rates(&mut workers, &times_us)?,
            rates(&mut member, &times_us)?,
        );
        let (ratio, cpu_us) = (
            many.median() / one.median(),
            cpu_share * 1e6 / many.median(),
        );
        println!(
            "{}: {many} records/s against {one:.1}, ratio {ratio:.1}; server CPU {cpu_us:.0} µs/record; load {}",
            client.name(),
            load_average()?
        );
        least_ratio = least_ratio.min(ratio);
    }
    drop(member);
    server.stop()?;
    report(least_ratio >= MIN_WORKERS_RATIO, MIN_WORKERS_RATIO);
    Ok(())
}

fn report(is_met: bool, target: f64) {
    let verdict = if is_met { "met" } else { "MISSED" };
    println!("target {target}: {verdict}");
}

fn now_us() -> Result<u64> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_micros().try_into()?)
}

/// Confirmed records a second, between each two times.
fn rates(workers: &mut Workers, times_us: &[u64]) -> Result<Samples> {
    let mut confirmed = workers.deliveries()?;
    confirmed.retain(|delivery| delivery.is_confirmed);
    let mut rates = Samples::default();
    for window in times_us.windows(2) {
        let times_us = confirmed.iter().filter_map(|each| each.acknowledged_us);
        let inside = times_us.filter(|time_us| (window[0]..window[1]).contains(time_us));
        rates.push(inside.count() as f64 * 1e6 / (window[1] - window[0]) as f64);
    }
    Ok(rates)
}

/// A group without the settings of queues, against the same on an older program. The two take turns.
pub(super) fn plain(bench: &Bench, baseline: Option<&Path>) -> Result<()> {
    const TURNS: usize = 15;
    let baseline = baseline.map(Path::to_owned);
    let baseline = baseline.map_or_else(|| release::build(&bench.root, LAST_RELEASE), Ok)?;
    let backlog = Backlog {
        topic: "jobs",
        records: 1_000_000,
        value_bytes: 100,
    };
    let groups: Vec<_> = (0..TURNS).map(|turn| format!("turn-{turn}")).collect();
    let groups: Vec<_> = groups.iter().map(String::as_str).collect();
    let servers = [
        bench.start_node()?,
        bench.node(&baseline, "baseline").start()?,
    ];
    for server in &servers {
        backlog.fill(bench, server)?;
        bench.configure(&server.kafka.to_string(), &groups, &[])?;
    }
    let [mut rates, mut cpu_us] = <[[Samples; 2]; 2]>::default();
    let mut ratios = Samples::default();
    for (turn, group) in groups.iter().enumerate() {
        let mut pair = [0.0; 2];
        for side in [turn % 2, 1 - turn % 2] {
            let drained = backlog.drain(bench, &servers[side], group)?;
            pair[side] = drained.rate();
            rates[side].push(drained.rate());
            cpu_us[side].push(drained.cpu_us_per_record());
        }
        ratios.push(pair[0] / pair[1]);
    }
    for (side, name) in ["program", "baseline"].iter().enumerate() {
        println!(
            "{name}: {} records/s; server CPU {:.2} µs/record",
            rates[side], cpu_us[side]
        );
    }
    println!("ratio {ratios:.2}; load {}", load_average()?);
    servers.into_iter().try_for_each(Server::stop)?;
    report(ratios.median() >= MIN_PLAIN_RATIO, MIN_PLAIN_RATIO);
    Ok(())
}

/// The bytes of all answers with order per key, against the bytes of keys and values.
pub(super) fn bytes(bench: &Bench) -> Result<()> {
    let server = bench.start_node()?;
    let sizes = [("small", 100), ("large", 1024)];
    bench.configure(&server.kafka.to_string(), &sizes.map(|size| size.0), ORDER)?;
    let mut greatest_ratio = 0.0;
    for (name, value_bytes) in sizes {
        let backlog = Backlog {
            topic: name,
            records: 100_000,
            value_bytes,
        };
        backlog.fill(bench, &server)?;
        let drained = backlog.drain(bench, &server, name)?;
        let ratio = drained.answer_bytes / drained.record_bytes;
        println!(
            "values of {value_bytes} bytes: ratio {ratio:.2}; {:.0} records/s; server CPU {:.1} µs/record; load {}",
            drained.rate(),
            drained.cpu_us_per_record(),
            load_average()?
        );
        greatest_ratio = ratio.max(greatest_ratio);
    }
    server.stop()?;
    ensure!(
        greatest_ratio <= MAX_BYTES_RATIO,
        "a ratio is above {MAX_BYTES_RATIO}"
    );
    Ok(())
}

/// The peak of anonymous memory while a group with order per key empties a backlog, and one of ten times that size. Each
/// round has a new process.
pub(super) fn memory(bench: &Bench) -> Result<()> {
    let backlogs = [("short", 200_000), ("long", 2_000_000)].map(|(topic, records)| Backlog {
        topic,
        records,
        value_bytes: 256,
    });
    let groups: Vec<_> = (0..ROUNDS).map(|round| format!("round-{round}")).collect();
    let groups: Vec<_> = groups.iter().map(String::as_str).collect();
    let start = |backlog: Backlog| bench.node(&bench.program, backlog.topic).start();
    for backlog in backlogs {
        let server = start(backlog)?;
        backlog.fill(bench, &server)?;
        bench.configure(&server.kafka.to_string(), &groups, ORDER)?;
        server.stop()?;
    }
    let mut peaks_mib = <[Samples; 2]>::default();
    for group in groups {
        for (backlog, peaks_mib) in backlogs.into_iter().zip(&mut peaks_mib) {
            let server = start(backlog)?;
            peaks_mib.push(backlog.drain(bench, &server, group)?.peak_anonymous_mib);
            server.stop()?;
        }
    }
    let [short, long] = peaks_mib;
    let ratio = long.median() / short.median();
    println!(
        "{long:.1} MiB against {short:.1} MiB, ratio {ratio:.2}; load {}",
        load_average()?
    );
    report(ratio <= MAX_MEMORY_RATIO, MAX_MEMORY_RATIO);
    Ok(())
}
