//! `cargo xtask share`: the Java share consumer (KIP-932) against the server.
//!
//! First single situations, each with its own topic and group. Then several consumers share a topic while records are sent, and
//! while the server and the consumers are killed (`run`); `judge` compares their recorded events with the sent records. *The same
//! seed gives the same kills and the same decisions of the consumers, but the processes do not always do the same between them.*

mod judge;
#[cfg(test)]
mod judge_tests;
mod run;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail, ensure};
use clap::Args;

use crate::eos::broker::Broker;
use crate::kafka::{Distribution, ReleaseLine, SHORT_RUN_FLAGS};
use crate::process::is_installed;
use crate::server;
use crate::steps::{Outcome, Steps};

/// The broker settings that give share groups the defaults of Apache Kafka.
pub(crate) const KAFKA_DEFAULTS: &[(&str, &str)] = &[
    ("dlog.share.auto.dead.letters.enable", "false"),
    ("dlog.share.isolation.level", "read_uncommitted"),
    ("dlog.share.retry.backoff.ms", "0"),
];

/// Options of `cargo xtask share`.
#[derive(Clone, Debug, Args)]
pub struct ShareOptions {
    /// How long the consumers are under load, in seconds.
    #[arg(long, default_value_t = 40)]
    pub seconds: u64,
    /// How often the server is killed.
    #[arg(long, default_value_t = 4)]
    pub kills: usize,
    /// Number of servers, as one cluster in which one node is killed at a time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: u8,
    /// How often a consumer is killed.
    #[arg(long, default_value_t = 5)]
    pub client_kills: usize,
    /// Seed of the kills and of the consumers' decisions; random by default.
    #[arg(long)]
    pub seed: Option<u64>,
    /// The load without the single situations.
    #[arg(long)]
    pub load_only: bool,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
    /// Fail when a toolchain is missing.
    #[arg(long)]
    pub all: bool,
}

impl ShareOptions {
    /// Options for a run that is short enough for every test run.
    pub fn quick(program: PathBuf, all: bool) -> Self {
        Self {
            seconds: 15,
            kills: 2,
            nodes: 1,
            client_kills: 2,
            seed: None,
            load_only: false,
            dlog: Some(program),
            all,
        }
    }
}

/// Runs both parts.
pub fn run(steps: &mut Steps, options: &ShareOptions) {
    step(steps, options.all, |root| {
        let program = match &options.dlog {
            Some(program) => program.clone(),
            None => server::build(root)?,
        };
        let bench = Bench::prepare(root, program, options.nodes)?;
        if !options.load_only {
            single_situations(&bench)?;
        }
        run::chaos(&bench, options)
    });
}

/// A step that needs Java.
fn step(steps: &mut Steps, all: bool, work: impl FnOnce(&Path) -> Result<()>) {
    let missing = ["java", "javac", "mvn"]
        .into_iter()
        .find(|program| !is_installed(program, "-version"));
    if let Some(program) = missing {
        let missing = format!("{program} is not installed");
        steps.record("share groups", |_| {
            Ok(if all {
                Outcome::Failed(missing)
            } else {
                Outcome::Skipped(missing)
            })
        });
        return;
    }
    steps.step("share groups", work);
}

/// Data that all parts need.
struct Bench {
    folder: PathBuf,
    program: PathBuf,
    nodes: u8,
    java: Vec<OsString>,
}

impl Bench {
    fn prepare(root: &Path, program: PathBuf, nodes: u8) -> Result<Self> {
        let distribution = Distribution::fetch(root, ReleaseLine::Newest)?;
        let folder = root.join("target/share");
        let sources = [
            root.join("tests/compat/java/src/Report.java"),
            root.join("tests/share/src"),
        ];
        let java =
            distribution.compile(&sources, &folder.join("classes"), &SHORT_RUN_FLAGS, "Main")?;
        Ok(Self {
            folder,
            program,
            nodes,
            java,
        })
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.java[0]);
        command.args(&self.java[1..]).args(arguments);
        command
    }

    /// Starts a server or a cluster on an empty folder, with lock durations that are short enough
    /// for a test.
    fn start(&self, name: &str) -> Result<Broker> {
        let short_locks = [("group.share.min.record.lock.duration.ms", "1000")];
        let settings = [&short_locks[..], KAFKA_DEFAULTS].concat();
        Broker::start_dlog(
            &self.program,
            self.nodes,
            &self.folder.join(name),
            &settings,
        )
    }
}

fn single_situations(bench: &Bench) -> Result<()> {
    let mut server = bench.start("steps")?;
    let output = bench
        .command(&["steps", &server.bootstrap(), "share-"])
        .output()?;
    server.must_run()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut failed = Vec::new();
    let mut passed = 0;
    for line in text.lines() {
        println!("{line}");
        let step: serde_json::Value = serde_json::from_str(line)?;
        if step["ok"] == true {
            passed += 1;
        } else {
            failed.push(step["step"].to_string());
        }
    }
    server.stop(&bench.program)?;
    if !failed.is_empty() {
        bail!(
            "{} of {} situations went wrong: {}",
            failed.len(),
            failed.len() + passed,
            failed.join(", ")
        );
    }
    ensure!(
        passed > 0,
        "nothing was tried: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
