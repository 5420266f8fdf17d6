//! `cargo xtask bench --keys`: key lookups on one node, beside scans and the last message of a subject in NATS JetStream.
//!
//! Each record has 200 bytes and its own key. A tenth of the lookups are for keys that do not exist.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use dlog_test_clients::failover::nats;
use dlog_test_clients::operator::Operator;
use dlog_test_clients::process::{Guarded, must};
use dlog_test_clients::retry;
use dlog_test_clients::server::{Server, ServerOptions};
use dlog_test_clients::usage::{anonymous_mib, cpu_seconds};
use rustix::fs::{Advice, fadvise};
use serde_json::Value;
use tempfile::TempDir;

use super::brokers::Programs;
use super::report::{self, number};
use super::{BenchOptions, machine};

const RECORDS_PER_GB: u64 = 5_000_000;

/// The size of a value. Most keys have 7 or 8 bytes.
const VALUE_BYTES: usize = 192;

/// The latencies of lookups in ms, and the anonymous memory of the server afterwards in MiB.
struct Lookups {
    p50_ms: f64,
    p99_ms: f64,
    memory_mib: f64,
}

impl Lookups {
    fn new(report: &str, server: u32) -> Result<Self> {
        let report: Value = serde_json::from_str(report)?;
        let ms = |name: &str| {
            Ok::<_, anyhow::Error>(report["latency_us"][name].as_f64().context("no latency")? / 1e3)
        };
        Ok(Self {
            p50_ms: ms("p50")?,
            p99_ms: ms("p99")?,
            memory_mib: anonymous_mib(server)?,
        })
    }

    fn row(&self, name: &str) -> String {
        let [p50, p99, memory] = [self.p50_ms, self.p99_ms, self.memory_mib].map(number);
        format!("| {name} | {p50} | {p99} | {memory} |\n")
    }
}

/// A node with the topic `t`.
struct Node {
    server: Server,
    operator: Operator,
    records: u64,
    /// The CPU time of the server for producing and indexing, in seconds per GB.
    cpu_s_per_gb: f64,
    dir: TempDir,
}

impl Node {
    fn fill(folder: &Path, programs: &Programs, gb: u64, is_indexed: bool) -> Result<Self> {
        let dir = tempfile::tempdir_in(folder)?;
        let options =
            ServerOptions::of(&programs.server, dir.path().join("data")).log_dir(dir.path());
        let settings = programs.server_settings.iter();
        let server = settings
            .fold(options, |it, (name, value)| it.set(name, value))
            .start()?;
        let operator = Operator {
            program: programs.client.clone(),
            bootstrap: server.kafka.to_string(),
            login: None,
        };
        operator.run(&format!("topic create t --partitions 12 --config segment.bytes=128MB --config dlog.key.index={is_indexed}"))?;
        let (records, cpu_before) = (gb * RECORDS_PER_GB, cpu_seconds(server.pid())?);
        let mut seq = Command::new("seq");
        let line = format!("%.0f:{}", "v".repeat(VALUE_BYTES));
        seq.args(["--format", &line, "0", &(records - 1).to_string()]);
        let mut lines = Guarded(seq.stdout(Stdio::piped()).spawn()?);
        let mut producing = operator.command("produce t --key-separator :");
        must(producing.stdin(lines.stdout.take().context("the output is piped")?))?;
        retry("the key index", || {
            let (size, pending) = (
                server.metric("dlog_key_index_bytes")?,
                server.metric("dlog_key_index_pending_bytes")?,
            );
            ensure!(
                !is_indexed || (size >= 7.9 * records as f64 && pending == 0.0),
                "it has {size} bytes"
            );
            Ok(())
        })?;
        machine::settle()?;
        let cpu_s_per_gb = (cpu_seconds(server.pid())? - cpu_before) / gb as f64;
        Ok(Self {
            server,
            operator,
            records,
            cpu_s_per_gb,
            dir,
        })
    }

    fn look_up(&self, seconds: u64) -> Result<Lookups> {
        let keys = self.records * 10 / 9;
        let report = self.operator.run(&format!(
            "bench get t --keys {keys} --seconds {seconds} --json"
        ))?;
        Lookups::new(&report, self.server.pid())
    }

    fn files(&self) -> Result<Vec<PathBuf>> {
        let listed = must(
            Command::new("find")
                .arg(self.dir.path())
                .args(["-type", "f"]),
        )?;
        Ok(listed.lines().map(PathBuf::from).collect())
    }

    /// The lookups of a warm-up would touch only a part of a large index.
    fn load_index_into_page_cache(&self) -> Result<()> {
        let is_index = |path: &&PathBuf| path.extension().is_some_and(|it| it == "keys");
        for mut file in self
            .files()?
            .iter()
            .filter(is_index)
            .filter_map(|it| File::open(it).ok())
        {
            io::copy(&mut file, &mut io::sink())?;
        }
        Ok(())
    }

    fn evict_from_page_cache(&self) -> Result<()> {
        machine::settle()?;
        for file in self.files()?.iter().filter_map(|it| File::open(it).ok()) {
            fadvise(file, 0, None, Advice::DontNeed)?;
        }
        Ok(())
    }

    /// The time in which a command reads the whole topic, in ms.
    fn scan_ms(&self, command: &str) -> Result<f64> {
        let began = Instant::now();
        let printed = self.operator.run(command)?;
        ensure!(
            printed.trim().len() == VALUE_BYTES,
            "{command} printed {printed}"
        );
        Ok(began.elapsed().as_secs_f64() * 1e3)
    }
}

fn nats_lookups(root: &Path, folder: &Path, seconds: u64) -> Result<Lookups> {
    let (programs, dir) = (nats::build(root)?, tempfile::tempdir_in(folder)?);
    let mut command = Command::new(programs.join("nats-server"));
    command
        .args([
            "--jetstream",
            "--addr",
            "127.0.0.1",
            "--port",
            "-1",
            "--store_dir",
        ])
        .arg(dir.path());
    let server = Guarded(
        command
            .arg("--ports_file_dir")
            .arg(dir.path())
            .stderr(Stdio::null())
            .spawn()?,
    );
    let url = retry("the start of NATS", || {
        let ports = fs::read_to_string(
            dir.path()
                .join(format!("nats-server_{}.ports", server.id())),
        )?;
        let ports: Value = serde_json::from_str(&ports)?;
        Ok(ports["nats"][0].as_str().context("no address")?.to_owned())
    })?;
    let arguments = [url, RECORDS_PER_GB.to_string(), seconds.to_string()];
    Lookups::new(
        &must(Command::new(programs.join("nats-keys")).args(arguments))?,
        server.id(),
    )
}

pub(super) fn run(
    root: &Path,
    folder: &Path,
    programs: &Programs,
    options: &BenchOptions,
) -> Result<()> {
    let seconds = options.seconds;
    let mut cpu = [Vec::new(), Vec::new()];
    for is_indexed in (0..options.rounds).flat_map(|_| [false, true]) {
        cpu[usize::from(is_indexed)]
            .push(Node::fill(folder, programs, 1, is_indexed)?.cpu_s_per_gb);
    }
    let [off, on] = cpu.map(|it| number(report::median(it).unwrap_or_default()));

    let mut text = format!(
        "{}\n\n| Latest record of a key | p50, ms | p99, ms | Memory, MiB |\n|---|---|---|---|\n",
        machine::describe(folder)
    );
    text += &nats_lookups(root, folder, seconds)?.row("NATS, 1 GB");
    for gb in [1, 10] {
        let node = Node::fill(folder, programs, gb, true)?;
        node.load_index_into_page_cache()?;
        node.look_up(seconds)?;
        text += &node.look_up(seconds)?.row(&format!("{gb} GB"));
        if gb == 1 {
            continue;
        }
        let index_bytes = node.server.metric("dlog_key_index_bytes")?;
        let consumer_ms = node.scan_ms("consume t --from beginning --key 1")?;
        node.evict_from_page_cache()?;
        text += &node
            .look_up(1)?
            .row(&format!("{gb} GB, first second with a cold cache"));
        node.operator.run("topic alter t --reset dlog.key.index")?;
        retry("the removal of the index", || {
            ensure!(
                node.server.metric("dlog_key_index_bytes")? == 0.0,
                "it is in use"
            );
            Ok(())
        })?;
        let [cold_ms, warm_ms] = [node.scan_ms("get t 1")?, node.scan_ms("get t 1")?].map(number);
        writeln!(
            text,
            "\nWithout an index, a lookup in {gb} GB takes {warm_ms} ms, or {cold_ms} ms with a cold cache, and `dlog consume --key` {} ms.\n\
             The index has {}% of the size of the keys and values.",
            number(consumer_ms),
            number(index_bytes / gb as f64 / 1e7),
        )?;
    }
    writeln!(
        text,
        "Producing takes {on} CPU s/GB with the index, and {off} without."
    )?;
    println!("{text}");
    if options.write {
        report::save(root, "keys.md", &text)?;
    }
    Ok(())
}
