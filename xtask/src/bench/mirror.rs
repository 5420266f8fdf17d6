//! `cargo xtask bench --mirror`: a mirror from one broker of Kafka to one node, beside MirrorMaker 2 between the same two.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dlog_test_clients::kafka::Distribution;
use dlog_test_clients::process::must;
use dlog_test_clients::retry;
use serde_json::Value;

use super::brokers::{Broker, Brokers, Kind, Programs};
use super::load::{self, Pace, Shape};
use super::report::{self, median, number};
use super::{BenchOptions, machine, mirror_maker};

/// Batches of 16 KiB, as Java's producer sends them.
const SHAPE: Shape = Shape {
    record_bytes: 1024,
    batch_records: 15,
};
/// The topic of first copies, and its least number of records.
const OLD: (&str, u64) = ("old", 3_000_000);
/// The topic of the steady load, and its records a second.
const STEADY: (&str, u32) = ("steady", 5_000);
/// Records a second beside the producer of another topic.
const NEIGHBOUR_RATE: u32 = 20_000;
/// The partitions of the two cut-overs.
const WIDTHS: [u32; 2] = [1_000, 10];
/// The time between two looks at a copy.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);
const COPY_TIMEOUT: Duration = Duration::from_secs(600);

/// Each figure, with its baseline.
const ROWS: [(&str, &str); 4] = [
    ("first copy, MB/s", "MirrorMaker 2"),
    ("lag p99 at 5 MB/s, ms", "MirrorMaker 2"),
    ("produce p99 of another topic at 20 MB/s, ms", "producers"),
    ("time without writes, 1,000 partitions, s", "10 partitions"),
];

struct Bench<'a> {
    brokers: Brokers,
    source: Broker,
    target: Broker,
    mirror_maker: Distribution,
    /// The command of `MirrorLag.java`.
    lag: Vec<OsString>,
    folder: &'a Path,
    time: Duration,
}

/// Measures all figures in each round, and prints their medians.
pub fn run(root: &Path, folder: &Path, programs: Programs, options: &BenchOptions) -> Result<()> {
    let bench = Bench::start(root, folder, programs, options)?;
    let records = bench.fill_source()?;
    let mut rounds = Vec::new();
    for round in 0..options.rounds {
        let (ours, theirs) = (bench.mirror(records)?, bench.mirror_maker(round, records)?);
        let [wide, narrow] = WIDTHS.map(|partitions| bench.time_without_writes(partitions));
        let figures = [
            [ours[0], theirs[0]],
            [ours[1], theirs[1]],
            bench.neighbours()?,
            [wide?, narrow?],
        ];
        println!("round {}: {figures:.1?}", round + 1);
        rounds.push(figures);
    }
    let mut text = format!(
        "- {}\n- from {} to {}; MirrorMaker {} with `{}`; medians of {} rounds\n\n\
         | | mirror | against | its figure | ratio |\n|---|---|---|---|---|\n",
        machine::describe(folder),
        bench.brokers.programs.describe(Kind::Kafka)?,
        bench.brokers.programs.describe(Kind::Dlog)?,
        bench.mirror_maker.version,
        mirror_maker::TUNING.join("` and `"),
        options.rounds
    );
    for (at, (name, against)) in ROWS.iter().enumerate() {
        let [ours, other] =
            [0, 1].map(|side| median(rounds.iter().map(|it| it[at][side])).unwrap_or(f64::NAN));
        let (ratio, ours, other) = (ours / other, number(ours), number(other));
        writeln!(
            text,
            "| {name} | {ours} | {against} | {other} | {ratio:.2} |"
        )?;
    }
    println!("\n{text}");
    if options.write {
        report::save(root, "mirror.md", &text)?;
    }
    Ok(())
}

impl<'a> Bench<'a> {
    fn start(
        root: &Path,
        folder: &'a Path,
        programs: Programs,
        options: &BenchOptions,
    ) -> Result<Self> {
        let jars = programs.kafka()?;
        let classes = root.join(format!("target/compat/java/bench-{}", jars.version));
        let sources = [root.join("tests/compat/java/bench")];
        let lag = jars.compile(&sources, &classes, &["-Xms256m", "-Xmx512m"], "MirrorLag")?;
        let brokers =
            Brokers::new(folder, programs)?.with(&[("log.segment.delete.delay.ms", "1000")]);
        Ok(Self {
            source: brokers.start(Kind::Kafka)?,
            target: brokers.start(Kind::Dlog)?,
            brokers,
            mirror_maker: Distribution::fetch_mirror_maker(root)?,
            lag,
            folder,
            time: Duration::from_secs(options.seconds),
        })
    }

    /// Writes the old records, and warms the source. Returns their number.
    fn fill_source(&self) -> Result<u64> {
        let (brokers, source) = (&self.brokers, &self.source);
        brokers.create_topic_with(source, OLD.0, 6, None)?;
        while self.end_of(source, OLD.0) < OLD.1 {
            let time = Duration::from_secs(1);
            load::produce(brokers, source, OLD.0, SHAPE, Pace::Unlimited, time)?;
        }
        load::fetch(brokers, source, OLD.0)?;
        Ok(self.end_of(source, OLD.0))
    }

    /// The sum of the high watermarks of a topic; 0 while it is not served.
    fn end_of(&self, broker: &Broker, topic: &str) -> u64 {
        let text = self
            .brokers
            .dlog(broker, &["topic", "describe", topic, "--json"]);
        let topic = text.ok().and_then(|text| text.parse::<Value>().ok());
        let partitions = topic.iter().filter_map(|it| it["partitions"].as_array());
        let ends = partitions.flatten().map(|it| it["next_offset"].as_u64());
        ends.flatten().sum()
    }

    /// Waits until the target has this many records of a topic. Returns the time, and the number that it has then.
    fn until_copied(&self, topic: &str, records: u64) -> Result<(Instant, u64)> {
        let begun = Instant::now();
        loop {
            let end = self.end_of(&self.target, topic);
            if end >= records {
                return Ok((Instant::now(), end));
            }
            ensure!(
                begun.elapsed() < COPY_TIMEOUT,
                "{topic} has only {end} records"
            );
            thread::sleep(LOOK_INTERVAL);
        }
    }

    /// Runs a command at the target. Spaces separate its arguments.
    fn command(&self, arguments: &str) -> Result<String> {
        self.brokers
            .dlog(&self.target, &Vec::from_iter(arguments.split(' ')))
    }

    fn create_mirror(&self, options: &str) -> Result<()> {
        machine::settle()?;
        let source = &self.source.address;
        self.command(&format!("mirror create bench --from {source} {options}"))
            .map(drop)
    }

    fn delete_mirror(&self, topics: &[&str]) -> Result<()> {
        self.delete_topics(&self.target, topics)?;
        self.command("mirror delete bench").map(drop)
    }

    fn delete_topics(&self, broker: &Broker, topics: &[&str]) -> Result<()> {
        let delete = |topic: &&str| self.brokers.delete_topic(broker, topic);
        topics.iter().try_for_each(delete)
    }

    /// Returns the throughput of a first copy, and the lag after it. Only the second half of the copy counts, because a JVM is warm then.
    fn copy_and_lag(&self, records: u64) -> Result<[f64; 2]> {
        let (middle, half) = self.until_copied(OLD.0, records / 2)?;
        let (end, _) = self.until_copied(OLD.0, records)?;
        let megabytes = (records - half) as f64 * f64::from(SHAPE.record_bytes) / 1e6;
        self.brokers.wait_until_served(&self.target, STEADY.0)?;
        machine::settle()?;
        let mut java = Command::new(&self.lag[0]);
        java.args(&self.lag[1..]);
        java.args([&self.source.address, &self.target.address, STEADY.0]);
        let seconds = self.time.as_secs();
        java.args([STEADY.1.into(), seconds, seconds].map(|number| number.to_string()));
        let lag = must(&mut java)?.parse()?;
        Ok([megabytes / (end - middle).as_secs_f64(), lag])
    }

    fn mirror(&self, records: u64) -> Result<[f64; 2]> {
        self.brokers
            .create_topic_with(&self.source, STEADY.0, 6, None)?;
        self.create_mirror(&format!("--topics {},{}", OLD.0, STEADY.0))?;
        let figures = self.copy_and_lag(records)?;
        self.delete_mirror(&[OLD.0, STEADY.0])?;
        self.delete_topics(&self.source, &[STEADY.0])?;
        Ok(figures)
    }

    fn mirror_maker(&self, round: u32, records: u64) -> Result<[f64; 2]> {
        self.brokers
            .create_topic_with(&self.source, STEADY.0, 6, None)?;
        machine::settle()?;
        let (name, topics) = (format!("round{round}"), format!("{},{}", OLD.0, STEADY.0));
        let sides = [&*self.source.address, &self.target.address];
        let process = mirror_maker::start(&self.mirror_maker, self.folder, &name, sides, &topics)?;
        let figures = self.copy_and_lag(records)?;
        drop(process);
        self.delete_topics(&self.target, &[OLD.0, STEADY.0])?;
        self.delete_topics(&self.source, &[STEADY.0])?;
        Ok(figures)
    }

    /// Returns the p99 of a small producer in ms, beside a mirror and beside producers with the same rate.
    fn neighbours(&self) -> Result<[f64; 2]> {
        let (brokers, target) = (&self.brokers, &self.target);
        let produce = |topic, shape, rate, time| {
            load::produce(brokers, target, topic, shape, Pace::BestEffort(rate), time)
        };
        let probe = || {
            let shape = Shape {
                batch_records: 1,
                ..SHAPE
            };
            let p99_us = produce("small", shape, 500, self.time)?.p99_us;
            anyhow::Ok(p99_us.context("a load with a rate has a latency")? / 1e3)
        };
        brokers.create_topic_with(target, "small", 6, None)?;
        let rate = NEIGHBOUR_RATE * SHAPE.record_bytes;
        self.create_mirror(&format!("--topics {} --rate {rate}", OLD.0))?;
        self.until_copied(OLD.0, NEIGHBOUR_RATE.into())?;
        let beside_mirror = probe()?;
        self.delete_mirror(&[OLD.0])?;

        brokers.create_topic_with(target, "large", 6, None)?;
        machine::settle()?;
        let beside_producers = thread::scope(|scope| {
            let time = self.time + Duration::from_secs(2);
            let producers = scope.spawn(move || produce("large", SHAPE, NEIGHBOUR_RATE, time));
            self.until_copied("large", NEIGHBOUR_RATE.into())?;
            let p99 = probe();
            producers.join().ok().context("the producers panicked")??;
            p99
        })?;
        self.delete_topics(target, &["small", "large"])?;
        Ok([beside_mirror, beside_producers])
    }

    /// Returns the seconds from the last write at the source until the last partition has taken a write here.
    fn time_without_writes(&self, partitions: u32) -> Result<f64> {
        let (brokers, topic) = (&self.brokers, "wide");
        brokers.create_topic_with(&self.source, topic, partitions, None)?;
        self.create_mirror(&format!("--topics {topic}"))?;
        brokers.wait_until_served(&self.target, topic)?;
        let (pace, time) = (Pace::BestEffort(STEADY.1), Duration::from_secs(5));
        load::produce(brokers, &self.source, topic, SHAPE, pace, time)?;
        let stopped = Instant::now();
        self.command("mirror cutover bench")?;
        let record = self.folder.join("record");
        fs::write(&record, "new\n")?;
        let last = (partitions - 1).to_string();
        let write = [
            "produce",
            topic,
            "--partition",
            &last,
            &record.to_string_lossy(),
        ];
        retry("a write", || brokers.dlog(&self.target, &write))?;
        let seconds = stopped.elapsed().as_secs_f64();
        self.delete_mirror(&[topic])?;
        self.delete_topics(&self.source, &[topic])?;
        Ok(seconds)
    }
}
