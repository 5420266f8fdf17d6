//! `cargo xtask queues`: the queues of share groups, with real clients. Their programs are in `tests/queues`.
//!
//! * `letters`: the same questions about dead letters to Apache Kafka and to this server.
//! * `order`: `workers` of three clients on three nodes, with kills. `judge` checks their `history`.
//! * `slow`: slow and crashing jobs, with six kinds of workers. `close`: workers that close after one poll.
//! * `targets`: the speed, traffic and memory of queues, as ratios.
//! * `peers`: plain queues beside Kafka's share groups and the quorum queues of `rabbitmq`.

mod close;
mod figures;
mod history;
mod judge;
mod letters;
mod order;
mod peers;
mod rabbitmq;
mod slow;
mod targets;
mod workers;

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use clap::Args;

use crate::kafka::{Distribution, ReleaseLine, SHORT_RUN_FLAGS};
use crate::process::{Guarded, must};
use crate::server::{self, Server, ServerOptions};
use crate::steps::{Outcome, Steps};
use workers::Client;

/// Options of `cargo xtask queues`.
#[derive(Clone, Debug, Args)]
pub struct QueuesOptions {
    /// Run only this step.
    #[arg(long, value_name = "STEP", value_parser = STEPS)]
    pub only: Option<String>,
    /// Run only this part of the step, such as `poison` for `slow`.
    #[arg(long, value_name = "PART", requires = "only")]
    pub part: Option<String>,
    /// The server's program, instead of the one that cargo builds.
    #[arg(long, value_name = "PATH", env = "DLOG_BIN")]
    pub program: Option<PathBuf>,
    /// The program that `targets` compares with, instead of the last release.
    #[arg(long, value_name = "PATH")]
    pub baseline: Option<PathBuf>,
    /// Seed of the records and the kills of `order`; random by default.
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
}

const STEPS: [&str; 5] = ["kafka", "order", "slow", "targets", "peers"];

/// Names and values of settings.
type Settings = &'static [(&'static str, &'static str)];

/// Settings of a broker on which members get their partitions soon after they join.
const QUICK_JOINS: Settings = &[
    ("group.share.min.heartbeat.interval.ms", "1000"),
    ("group.share.heartbeat.interval.ms", "1000"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("offsets.topic.num.partitions", "3"),
];

/// Runs the chosen steps.
pub fn run(steps: &mut Steps, options: &QueuesOptions) {
    let seed = options.seed.unwrap_or_else(rand::random);
    let mut step = |step: &str, part: &str, work: &dyn Fn(&Bench) -> Result<Outcome>| {
        if options.only.as_deref().is_none_or(|only| only == step)
            && options.part.as_deref().is_none_or(|only| only == part)
        {
            let name = format!("{step} {part}");
            let name = name.trim_end();
            steps.record(&format!("queues: {name}"), |root| {
                work(&Bench::prepare(root, &name.replace(' ', "-"), options)?)
            });
        }
    };
    let passed = |()| Outcome::Passed;
    step("kafka", "", &|bench| letters::run(bench).map(passed));
    step("order", "control", &|bench| {
        order::control(bench, seed).map(passed)
    });
    for client in Client::ALL {
        step("order", client.name(), &|bench| {
            order::run(bench, client, seed).map(passed)
        });
    }
    step("slow", "close", &|bench| close::run(bench).map(passed));
    for (name, load) in slow::Load::ALL {
        step("slow", name, &|bench| {
            slow::run(bench, load, seed).map(passed)
        });
    }
    step("targets", "workers", &|bench| {
        targets::workers(bench).map(passed)
    });
    step("targets", "plain", &|bench| {
        targets::plain(bench, options.baseline.as_deref()).map(passed)
    });
    step("targets", "bytes", &|bench| {
        targets::bytes(bench).map(passed)
    });
    step("targets", "memory", &|bench| {
        targets::memory(bench).map(passed)
    });
    step("peers", "", &peers::run);
}

/// The programs and the folder of a step.
struct Bench {
    root: PathBuf,
    /// Empty when the step begins.
    folder: PathBuf,
    program: PathBuf,
    kafka: Distribution,
    java: Vec<OsString>,
    go: PathBuf,
}

impl Bench {
    fn prepare(root: &Path, name: &str, options: &QueuesOptions) -> Result<Self> {
        let program = options.program.clone();
        let build = match options.only.as_deref() {
            Some("kafka" | "order" | "slow") => server::build,
            _ => server::build_release,
        };
        let program = program.map_or_else(|| build(root), Ok)?;
        let folder = root.join("target/queues").join(name);
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir_all(&folder)?;
        let kafka = Distribution::fetch(root, ReleaseLine::Newest)?;
        let sources = ["tests/share/src/Share.java", "tests/queues/java"];
        let sources = sources.map(|source| root.join(source));
        let classes = root.join("target/queues/classes");
        let java = kafka.compile(&sources, &classes, &SHORT_RUN_FLAGS, "QueuesMain")?;
        let go = root.join("target/queues/go");
        let mut build = Command::new("go");
        build.args(["build", "-mod=readonly", "-o"]).arg(&go);
        must(build.current_dir(root.join("tests/queues/go")))?;
        Ok(Self {
            root: root.to_owned(),
            folder,
            program,
            kafka,
            java,
            go,
        })
    }

    /// A mode of the Java program.
    fn java(&self, mode: &str, bootstrap: &str) -> Command {
        let mut command = Command::new(&self.java[0]);
        command.args(&self.java[1..]).args([mode, bootstrap]);
        command
    }

    /// A mode of the Go program.
    fn go(&self, mode: &str, address: &str) -> Command {
        let mut command = Command::new(&self.go);
        command.args([mode, address]);
        command
    }

    /// Options for one node of `program`, in the folder `name`.
    fn node(&self, program: &Path, name: &str) -> ServerOptions {
        let options = ServerOptions::of(program, self.folder.join(name));
        let set = |options: ServerOptions, (name, value): &(&str, &str)| options.set(name, value);
        QUICK_JOINS.iter().fold(options, set)
    }

    /// Starts one node of the program under test.
    fn start_node(&self) -> Result<Server> {
        self.node(&self.program, "node").start()
    }

    /// Gives groups these settings, and lets them begin at the first record.
    fn configure(&self, bootstrap: &str, groups: &[&str], settings: &[(&str, &str)]) -> Result<()> {
        let mut command = self.java("set", bootstrap);
        command.arg(groups.join(","));
        command.args(["share.auto.offset.reset", "earliest"]);
        must(command.args(settings.iter().flat_map(|(name, value)| [name, value])))?;
        Ok(())
    }
}

/// Starts a program that ends when its standard input ends. So it cannot outlive this process.
fn spawn(command: &mut Command, output: impl Into<Stdio>) -> Result<Guarded> {
    let child = command.stdin(Stdio::piped()).stdout(output).spawn();
    Ok(Guarded(child.with_context(|| {
        format!("cannot start {}", command.get_program().display())
    })?))
}
