//! `cargo xtask bench --checks --against PATH`: the cost of validating batches, verifying reads and confirming lookups.
//!
//! The current build, an older one and Kafka take turns with the same client. The records are varied JSON events.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result};
use dlog_test_clients::retry;
use dlog_test_clients::usage::{cpu_seconds, kib};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::brokers::{Broker, Brokers, Kind, Programs};
use super::report::{self, median, number};
use super::{BenchOptions, machine};

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// About 150 MB.
const EVENTS: u64 = 500_000;

/// How often an uncompressed load sends the events. It is much faster than the others, and would be too short to measure.
const UNCOMPRESSED_PASSES: usize = 6;

const LOOKUP_KEYS: u64 = 500_000;

/// A running broker and the means to control it.
struct Contender {
    brokers: Brokers,
    broker: Broker,
}

impl Contender {
    fn start(directory: &Path, programs: Programs, kind: Kind, nodes: usize) -> Result<Self> {
        fs::create_dir_all(directory)?;
        let brokers = Brokers::new(directory, programs)?
            .with(&[("log.segment.delete.delay.ms", "1000")])
            .of_nodes(nodes);
        let broker = brokers.start(kind)?;
        Ok(Self { brokers, broker })
    }

    fn run(&self, command: &str) -> Result<String> {
        let words: Vec<_> = command.split(' ').collect();
        self.brokers.dlog(&self.broker, &words)
    }

    /// The CPU seconds that the broker needs for a command, and the command's output.
    fn cpu_of(&self, command: &str) -> Result<(f64, String)> {
        let before = self.broker.sum(cpu_seconds)?;
        let output = self.run(command)?;
        Ok((self.broker.sum(cpu_seconds)? - before, output))
    }

    /// Runs `measure` while the topic `t` exists.
    fn with_topic<T>(&self, settings: &[&str], measure: impl FnOnce() -> Result<T>) -> Result<T> {
        let settings = settings.iter().copied();
        self.brokers
            .create_topic_with(&self.broker, "t", 6, settings)?;
        let measured = measure()?;
        self.brokers.delete_topic(&self.broker, "t")?;
        Ok(measured)
    }

    /// CPU seconds per GB of events, before compression.
    fn produce(&self, events: &Path, codec: &str) -> Result<f64> {
        let passes = if codec == "none" {
            UNCOMPRESSED_PASSES
        } else {
            1
        };
        let files = format!(" {}", events.display()).repeat(passes);
        let gb = fs::metadata(events)?.len() as f64 * passes as f64 / 1e9;
        let (cpu, _) = self.cpu_of(&format!("produce t -z {codec} --batch-bytes 65536{files}"))?;
        Ok(cpu / gb)
    }

    /// CPU seconds per GB that is produced at 50 MB/s and read at once.
    fn follow(&self, seconds: u64) -> Result<f64> {
        self.cpu_per_gb(&format!(
            "bench e2e t --json --record-bytes 1000 --batch-records 64 --rate 50000 --seconds {seconds}"
        ))
    }

    /// CPU seconds per GB of a backlog that is not in the page cache.
    fn read_cold(&self, events: &Path) -> Result<f64> {
        self.produce(events, "none")?;
        machine::settle()?;
        self.brokers.evict(self.broker.kind, "t")?;
        self.cpu_per_gb("bench fetch t --json")
    }

    fn cpu_per_gb(&self, bench: &str) -> Result<f64> {
        let (cpu, report) = self.cpu_of(bench)?;
        Ok(cpu * 1e9 / field(&report, "/bytes")?)
    }

    /// Peak resident memory in MiB, while 64 connections send batches that expand to 250 MB.
    fn expand(&self, directory: &Path, seconds: u64) -> Result<f64> {
        let zeros = directory.join("zeros");
        fs::write(&zeros, vec![0; 1_000_000])?;
        self.run(&format!(
            "bench produce t -z zstd --value-file {} --batch-records 250 --connections 64 --in-flight 1 --timeout 300 --seconds {seconds}",
            zeros.display()
        ))?;
        self.broker.sum(|pid| {
            Ok(kib(
                &fs::read_to_string(format!("/proc/{pid}/status"))?,
                "VmHWM:",
            )? / 1024.0)
        })
    }

    /// Fills an indexed topic, and waits until the index covers it.
    fn fill_index(&self, directory: &Path) -> Result<()> {
        let keyed = directory.join("keyed.txt");
        let lines = (0..LOOKUP_KEYS).map(|key| format!("{key}:{}\n", event(key)));
        fs::write(&keyed, lines.collect::<String>())?;
        let settings = ["dlog.key.index=true", "segment.bytes=4MB"];
        self.brokers
            .create_topic_with(&self.broker, "keys", 12, settings)?;
        self.run(&format!("produce keys -k : {}", keyed.display()))?;
        retry("the key index", || {
            let description = self.run("topic describe keys")?;
            anyhow::ensure!(
                description.contains("key index 100% built"),
                "{description}"
            );
            Ok(())
        })
    }

    /// The median latency of a lookup in ms.
    fn look_up(&self, seconds: u64) -> Result<f64> {
        let report = self.run(&format!(
            "bench get keys --keys {LOOKUP_KEYS} --seconds {seconds} --json"
        ))?;
        Ok(field(&report, "/latency_us/p50")? / 1e3)
    }

    fn stop(self) -> Result<()> {
        let kind = self.broker.kind;
        self.broker.stop()?;
        self.brokers.delete_data(kind)
    }
}

fn field(report: &str, pointer: &str) -> Result<f64> {
    let report: Value = serde_json::from_str(report)?;
    let value = report.pointer(pointer).and_then(Value::as_f64);
    value.with_context(|| format!("{report} lacks {pointer}"))
}

/// A JSON event of about 300 bytes.
fn event(number: u64) -> String {
    const KINDS: [&str; 4] = ["placed", "paid", "shipped", "returned"];
    const CITIES: [&str; 5] = ["Lisbon", "Oslo", "Nairobi", "Osaka", "Montevideo"];
    let hash = Sha256::digest(number.to_le_bytes());
    let random = |at: usize| {
        hash[at..at + 8]
            .iter()
            .fold(0, |all, &byte| all << 8 | usize::from(byte))
    };
    let (a, b, c) = (random(0), random(8), random(16));
    format!(
        r#"{{"id":"{a:016x}{b:016x}","type":"order.{}","sequence":{number},"customer":{{"id":{},"city":"{}","newsletter":{}}},"items":[{{"sku":"SKU-{}","quantity":{},"cents":{}}}],"currency":"EUR","source":"checkout-service","trace":"{c:016x}","time":{}}}"#,
        KINDS[a % 4],
        b % 1_000_000,
        CITIES[c % 5],
        a % 3 == 0,
        c % 20_000,
        b % 5 + 1,
        a % 100_000,
        1_800_000_000_000 + number * 7,
    )
}

/// Measures the contenders in turn, after a round of warm-up, and returns the row of their medians.
fn row(
    name: &str,
    contenders: &[Contender],
    rounds: u32,
    measure: impl Fn(&Contender) -> Result<f64>,
) -> Result<String> {
    let mut samples = vec![Vec::new(); contenders.len()];
    for _ in 0..=rounds {
        for (contender, samples) in contenders.iter().zip(&mut samples) {
            machine::settle()?;
            samples.push(measure(contender)?);
        }
    }
    let mut text = format!("| {name} |");
    for column in 0..3 {
        let measured = samples.get(column).into_iter().flatten().skip(1).copied();
        write!(
            text,
            " {} |",
            median(measured).map(number).unwrap_or_default()
        )?;
    }
    println!("{text}  {samples:.2?}");
    Ok(text + "\n")
}

/// Runs the measurements, and prints the table.
pub fn run(
    root: &Path,
    directory: &Path,
    programs: &Programs,
    old: &Path,
    options: &BenchOptions,
) -> Result<()> {
    let (rounds, seconds) = (options.rounds, options.seconds);
    let directory = tempfile::tempdir_in(directory)?;
    let directory = directory.path();
    let events = directory.join("events.json");
    let mut file = BufWriter::new(File::create(&events)?);
    (0..EVENTS).try_for_each(|number| writeln!(file, "{}", event(number)))?;
    file.flush()?;
    let old = Programs {
        server: old.to_owned(),
        server_settings: Vec::new(),
        ..programs.clone()
    };
    let start = |name: &str, programs: &Programs, kind, nodes| {
        Contender::start(&directory.join(name), programs.clone(), kind, nodes)
    };
    let mut table = format!(
        "- {}\n- Medians of {rounds} rounds\n\n| | {} | {} | {} |\n|---|---|---|---|\n",
        machine::describe(directory),
        programs.describe(Kind::Dlog)?,
        old.describe(Kind::Dlog)?,
        programs.describe(Kind::Kafka)?,
    );

    let nodes = [
        start("new", programs, Kind::Dlog, 1)?,
        start("old", &old, Kind::Dlog, 1)?,
        start("kafka", programs, Kind::Kafka, 1)?,
    ];
    for codec in CODECS {
        table += &row(
            &format!("produce, {codec}: CPU s/GB"),
            &nodes,
            rounds,
            |it| it.with_topic(&[], || it.produce(&events, codec)),
        )?;
    }
    table += &row(
        "produce and consume at the log end: CPU s/GB",
        &nodes,
        rounds,
        |it| it.with_topic(&[], || it.follow(seconds)),
    )?;
    table += &row("consume a cold backlog: CPU s/GB", &nodes, rounds, |it| {
        it.with_topic(&[], || it.read_cold(&events))
    })?;
    nodes.into_iter().try_for_each(Contender::stop)?;

    // The peak of a process never falls, so this needs a new one.
    let node = [start("new", programs, Kind::Dlog, 1)?];
    table += &row(
        "64 connections with expanding batches: peak MiB",
        &node,
        1,
        |it| it.with_topic(&[], || it.expand(directory, seconds)),
    )?;
    node.into_iter().try_for_each(Contender::stop)?;

    let clusters = [
        start("new", programs, Kind::Dlog, 3)?,
        start("old", &old, Kind::Dlog, 3)?,
    ];
    clusters
        .iter()
        .try_for_each(|it| it.fill_index(directory))?;
    table += &row(
        "indexed lookup on three nodes: p50 ms",
        &clusters,
        rounds,
        |it| it.look_up(seconds),
    )?;
    clusters.into_iter().try_for_each(Contender::stop)?;

    println!("\n{table}");
    if options.write {
        report::save(root, "checks.md", &table)?;
    }
    Ok(())
}
