//! `cargo xtask dataset`: sends a real data set through real clients while the server gets
//! SIGKILLs.
//!
//! Half of the rows go through kcat, half through confluent-kafka, both idempotent, each into a
//! topic of six partitions on a server with its default settings, which is killed and started again
//! while they write (`load`). Then the Java client and `dlog consume` read everything (`read`), and
//! `verify` compares it with the sent and the acknowledged rows. *A row is a record whose key is
//! its number. Every kind of fault has a name.*

mod load;
mod read;
mod rows;
pub mod server;
mod verify;
#[cfg(test)]
mod verify_tests;

use std::ffi::OsString;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use crate::compat::clients::{self, Client, Prepared};
use crate::process::is_installed;
use crate::server as program;
use crate::steps::{Outcome, Steps};
use load::Load;
use read::Reader;
use rows::Rows;
use server::Server;
use verify::{Expected, Findings, Verdict};

const PARTITIONS: usize = 6;
/// A rate in records per second that every machine reaches. The timeouts of loads and readers
/// follow from it.
const MIN_RATE: usize = 10_000;
/// Part of these timeouts for starting programs and for the time while the server is down.
const BOUND_BASE: Duration = Duration::from_secs(300);

/// Options of `cargo xtask dataset`.
#[derive(Clone, Debug, Args)]
pub struct DatasetOptions {
    /// Number of rows, from the first on; all by default.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1000..))]
    pub rows: Option<u32>,
    /// How often the server is killed during the load of each client.
    #[arg(long, default_value_t = 6)]
    pub kills: usize,
    /// Seed of the kills; random by default.
    #[arg(long)]
    pub seed: Option<u64>,
    /// Leave out the loads without kills, which only measure speed.
    #[arg(long)]
    pub only_kills: bool,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
    /// Fail when a toolchain is missing.
    #[arg(long)]
    pub all: bool,
}

impl DatasetOptions {
    /// Options for a run that is short enough for every test run.
    pub fn quick(program: PathBuf, all: bool) -> Self {
        Self {
            rows: Some(200_000),
            kills: 4,
            seed: None,
            only_kills: true,
            dlog: Some(program),
            all,
        }
    }
}

/// Runs everything as one step.
pub fn run(steps: &mut Steps, options: &DatasetOptions) {
    steps.record("data set", |root| match Tools::prepare(root)? {
        Ok(tools) => whole(root, &tools, options).map(|()| Outcome::Passed),
        Err(missing) if options.all => Ok(Outcome::Failed(missing)),
        Err(missing) => Ok(Outcome::Skipped(missing)),
    });
}

/// The installed clients and tools.
struct Tools {
    kcat_version: String,
    confluent_version: String,
    java_version: String,
    python: PathBuf,
    java: Vec<OsString>,
}

impl Tools {
    /// Installs the clients. The inner error names a missing toolchain.
    fn prepare(root: &Path) -> Result<Result<Self, String>> {
        if !is_installed("npm", "--version") {
            return Ok(Err("npm is not installed".to_owned()));
        }
        let mut ready = Vec::new();
        for client in [Client::Kcat, Client::Confluent, Client::Java4] {
            match clients::prepare(root, client)? {
                Prepared::Program { version, command } => ready.push((version, command)),
                Prepared::Missing(missing) => return Ok(Err(missing)),
                Prepared::Tools { .. } => bail!("{} is a client, not a tool", client.name()),
            }
        }
        let [kcat, confluent, mut java]: [_; 3] = ready.try_into().expect("one for each client");
        // The reader runs long enough for the optimising compiler.
        java.1.retain(|word| {
            !crate::kafka::SHORT_RUN_FLAGS
                .iter()
                .any(|flag| word == flag)
        });
        let (confluent_version, mut python) = confluent;
        ensure!(!python.is_empty(), "an empty command");
        Ok(Ok(Self {
            kcat_version: kcat.0,
            confluent_version,
            java_version: java.0,
            python: python.remove(0).into(),
            java: java.1,
        }))
    }
}

/// Data that all loads share.
struct Run<'a> {
    root: &'a Path,
    /// Folder with all files of a run.
    folder: PathBuf,
    tools: &'a Tools,
    program: PathBuf,
    rows: Rows,
}

/// The client that writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    Kcat,
    Confluent,
}

fn whole(root: &Path, tools: &Tools, options: &DatasetOptions) -> Result<()> {
    let rows = rows::fetch(root, &tools.python)?;
    let total = options
        .rows
        .map_or(rows.len(), |wanted| rows.len().min(wanted as usize));
    let sent = rows.bytes(0..total);
    println!(
        "{total} of {} rows, {:.1} MB as lines, SHA-256 {} ({})",
        rows.len(),
        megabytes(sent.len()),
        rows::sha256(sent),
        rows::SOURCE
    );
    let seed = options.seed.unwrap_or_else(rand::random);
    println!("seed {seed} (the same kills again: --seed {seed})");
    let program = match &options.dlog {
        Some(program) => program.clone(),
        None => program::build_for_load(root)?,
    };
    let run = Run {
        root,
        folder: root.join("target/compat/dataset"),
        tools,
        program,
        rows,
    };
    let mut server = Server::start(&run.program, &run.folder.join("data"), &[])?;
    let halves = [
        (Writer::Kcat, 0..total / 2),
        (Writer::Confluent, total / 2..total),
    ];
    for (writer, range) in &halves {
        if !options.only_kills {
            run.load(*writer, range, 0, seed, &mut server)?;
        }
        run.load(*writer, range, options.kills, seed, &mut server)?;
    }
    let data = server.data().to_owned();
    server.stop()?;
    println!("the server stopped in order; dlog log verify found nothing wrong");
    // After a failed run, the data stays for analysis.
    fs::remove_dir_all(data)?;
    Ok(())
}

impl Run<'_> {
    /// Writes rows with one client, reads them with both readers, and checks their results.
    fn load(
        &self,
        writer: Writer,
        range: &Range<usize>,
        kills: usize,
        seed: u64,
        server: &mut Server,
    ) -> Result<()> {
        let (name, version) = match writer {
            Writer::Kcat => ("kcat", &self.tools.kcat_version),
            Writer::Confluent => ("confluent-kafka", &self.tools.confluent_version),
        };
        // Each client has other kills, from the same seed.
        let plan = load::plan(seed ^ range.start as u64, range, kills)?;
        let topic = format!("flights-{name}-{kills}-kills");
        server.create_topic(&topic, PARTITIONS)?;
        let told = self.folder.join(format!("{topic}.acknowledged"));
        let mut client = self.client(writer, &server.bootstrap(), &topic, &told, range.len());
        let log = self.folder.join(format!("{topic}.err"));
        let sent = (&self.rows, range.clone());
        let bound = bound(range.len());
        let load = load::run(&mut client, &log, sent, &plan, server, bound)
            .with_context(|| format!("{name}, seed {seed}"))?;
        println!("\n{name} {version}, rows {range:?}, {kills} kills");
        self.report_load(&load, range, &plan);
        let acknowledged = match writer {
            Writer::Kcat => None,
            Writer::Confluent => Some(verify::acknowledgements(&fs::read_to_string(&told)?)?),
        };
        if let Some(acknowledged) = &acknowledged {
            println!("  acknowledged one by one: {}", acknowledged.len());
        }
        let expected = Expected {
            rows: &self.rows,
            range: range.clone(),
            partitions: PARTITIONS,
            acknowledged: acknowledged.as_deref(),
        };
        self.read(&expected, &topic, server)
            .with_context(|| format!("{name}, {kills} kills, seed {seed}"))
    }

    /// The command of the client, which reads rows from its standard input.
    fn client(
        &self,
        writer: Writer,
        bootstrap: &str,
        topic: &str,
        told: &Path,
        rows: usize,
    ) -> Command {
        // librdkafka holds 100,000 records by default; which could be all records of a small load.
        let queue = (rows / 10).clamp(100, 100_000).to_string();
        match writer {
            Writer::Kcat => {
                let mut kcat = Command::new("kcat");
                // -E: without it, kcat ends when no broker can be reached, although its library
                // would continue.
                kcat.args(["-P", "-E", "-b", bootstrap, "-t", topic, "-K", "\\t"]);
                for setting in [
                    "enable.idempotence=true",
                    "acks=all",
                    // As in flights_load.py: no record times out while the server is down.
                    "message.timeout.ms=3600000",
                    "reconnect.backoff.max.ms=1000",
                    &format!("queue.buffering.max.messages={queue}"),
                ] {
                    kcat.args(["-X", setting]);
                }
                kcat
            }
            Writer::Confluent => {
                let mut python = Command::new(&self.tools.python);
                python
                    .arg(self.root.join("tests/compat/python/flights_load.py"))
                    .args([bootstrap, topic, &queue])
                    .arg(told)
                    .env("PYTHONDONTWRITEBYTECODE", "1");
                python
            }
        }
    }

    fn report_load(&self, load: &Load, range: &Range<usize>, plan: &[load::Kill]) {
        for (kill, away) in plan.iter().zip(&load.away) {
            println!(
                "  killed {:.1} ms behind row {}, ready again {:.0} ms later",
                kill.moment.as_secs_f64() * 1e3,
                kill.row,
                away.as_secs_f64() * 1e3
            );
        }
        let bytes = self.rows.bytes(range.clone()).len();
        println!("  written:      {}", rate(range.len(), bytes, load.took));
    }

    /// Reads a topic with both readers. Each must find the expected records, and both must agree.
    fn read(&self, expected: &Expected<'_>, topic: &str, server: &Server) -> Result<()> {
        let sent = rows::sha256(self.rows.bytes(expected.range.clone()));
        println!("  SHA-256 sent: {sent}");
        let java = self.read_with(Reader::Java(&self.tools.java), expected, topic, server)?;
        let dlog = self.read_with(Reader::Dlog(&self.program), expected, topic, server)?;
        must_be_empty(&java.compare(&dlog))?;
        for verdict in [&java, &dlog] {
            ensure!(verdict.digest == sent, "the digests differ");
        }
        println!(
            "  every row once, in order, unchanged; by partition {:?}",
            java.records
        );
        Ok(())
    }

    fn read_with(
        &self,
        reader: Reader<'_>,
        expected: &Expected<'_>,
        topic: &str,
        server: &Server,
    ) -> Result<Verdict> {
        let file = self.folder.join("read");
        let (read, took) = reader.read(
            &server.bootstrap(),
            topic,
            &file,
            bound(expected.range.len()),
        )?;
        let verdict = verify::verify(expected, &read);
        let records = verdict.records.iter().sum();
        let who = match reader {
            Reader::Java(_) => format!("{} {}", reader.name(), self.tools.java_version),
            Reader::Dlog(_) => reader.name().to_owned(),
        };
        println!("  {who}: {}", rate(records, read.len(), took));
        println!("    SHA-256:    {}", verdict.digest);
        must_be_empty(&verdict.findings).with_context(|| who)?;
        fs::remove_file(file)?;
        Ok(verdict)
    }
}

fn must_be_empty(findings: &Findings) -> Result<()> {
    for finding in &findings.kept {
        println!("    {finding}");
    }
    ensure!(findings.count == 0, "{} findings", findings.count);
    Ok(())
}

fn bound(records: usize) -> Duration {
    BOUND_BASE + Duration::from_secs((records / MIN_RATE) as u64)
}

fn megabytes(bytes: usize) -> f64 {
    bytes as f64 / 1e6
}

fn rate(records: usize, bytes: usize, took: Duration) -> String {
    let seconds = took.as_secs_f64();
    format!(
        "{records} records in {seconds:.1} s, {:.0} records/s, {:.1} MB/s",
        records as f64 / seconds,
        megabytes(bytes) / seconds
    )
}
