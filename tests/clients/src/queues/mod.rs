//! `cargo xtask queues`: the queues of share groups, with real clients. Their programs are in `tests/queues`.

mod letters;

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use clap::Args;

use crate::kafka::{Distribution, ReleaseLine, SHORT_RUN_FLAGS};
use crate::server;
use crate::steps::Steps;

/// Options of `cargo xtask queues`.
#[derive(Clone, Debug, Args)]
pub struct QueuesOptions {
    /// Run only this step.
    #[arg(long, value_name = "STEP", value_parser = STEPS)]
    pub only: Option<String>,
    /// The server's program, instead of the one that cargo builds.
    #[arg(long, value_name = "PATH", env = "DLOG_BIN")]
    pub program: Option<PathBuf>,
}

const STEPS: [&str; 1] = ["kafka"];

/// Runs the chosen steps.
pub fn run(steps: &mut Steps, options: &QueuesOptions) {
    let is_wanted = |step: &&str| options.only.as_deref().is_none_or(|only| only == *step);
    for step in STEPS.into_iter().filter(is_wanted) {
        steps.step(&format!("queues: {step}"), |root| {
            letters::run(&Bench::prepare(root, step, options)?)
        });
    }
}

/// The programs and the folder of a step.
struct Bench {
    /// Empty when the step begins.
    folder: PathBuf,
    program: PathBuf,
    kafka: Distribution,
    java: Vec<OsString>,
}

impl Bench {
    fn prepare(root: &Path, step: &str, options: &QueuesOptions) -> Result<Self> {
        let program = options.program.clone();
        let program = program.map_or_else(|| server::build(root), Ok)?;
        let folder = root.join("target/queues").join(step);
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir_all(&folder)?;
        let kafka = Distribution::fetch(root, ReleaseLine::Newest)?;
        let sources = ["tests/share/src/Share.java", "tests/queues/java"];
        let sources = sources.map(|source| root.join(source));
        let classes = root.join("target/queues/classes");
        let java = kafka.compile(&sources, &classes, &SHORT_RUN_FLAGS, "QueuesMain")?;
        Ok(Self {
            folder,
            program,
            kafka,
            java,
        })
    }

    /// A mode of the Java program.
    fn java(&self, mode: &str, bootstrap: &str) -> Command {
        let mut command = Command::new(&self.java[0]);
        command.args(&self.java[1..]).args([mode, bootstrap]);
        command
    }
}
