//! `cargo xtask chaos`: a cluster with failures, and real clients that should not notice.
//!
//! Nodes are killed, paused, cut off and made sick according to a seed (`plan`), while clients of Java and librdkafka with their default
//! settings write, read and run transactions (`run`). After the last failure the run is judged: no acknowledged record is lost,
//! duplicated, reordered or invented, and transactions are atomic (`dlog-history`); the replicas are identical below the high
//! watermark ([`replicas`](crate::replicas)). *The same seed gives the same failures at the same times, but the processes do not
//! always react in the same way.* One node also has a faulty disk (`damage`).

mod damage;
mod plan;
pub(crate) mod run;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;

use crate::eos::programs::Programs;
use crate::network::on_own_thread;
use crate::server;
use crate::steps::{Outcome, Steps};

/// Options of `cargo xtask chaos`.
#[derive(Clone, Debug, Args)]
pub struct ChaosOptions {
    /// How long nodes fail, counted from when all clients are at work.
    #[arg(long, default_value_t = 5.0)]
    pub minutes: f64,
    /// Seed of the failures; random by default.
    #[arg(long)]
    pub seed: Option<u64>,
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: u8,
    /// Only producers and readers, without groups and transactions.
    #[arg(long)]
    pub plain: bool,
    /// With TLS on all connections, and clients that log in.
    #[arg(long)]
    pub secure: bool,
    /// Sets dlog.commit=all, as in an upgraded cluster.
    #[arg(long)]
    pub commit_all: bool,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
    /// Fail when a toolchain is missing.
    #[arg(long)]
    pub all: bool,
}

impl ChaosOptions {
    /// A run that is short enough for every test run.
    pub fn quick(program: PathBuf, all: bool) -> Self {
        Self {
            minutes: 0.75,
            seed: None,
            nodes: 3,
            plain: false,
            // Both kinds of connections and both commit rules take their turns.
            secure: rand::random(),
            commit_all: rand::random_ratio(1, 3),
            dlog: Some(program),
            all,
        }
    }

    fn span(&self) -> Duration {
        Duration::from_secs_f64(self.minutes.clamp(0.0, 10_000.0) * 60.0)
    }
}

/// Runs it as one step.
pub fn run(steps: &mut Steps, options: &ChaosOptions) {
    steps.record("chaos", |root| {
        let dlog = match &options.dlog {
            Some(program) => program.clone(),
            None => server::build(root)?,
        };
        let programs = match Programs::prepare(root, dlog, &run::LIBRARIES)? {
            Ok(programs) => programs,
            Err(missing) if options.all => return Ok(Outcome::Failed(missing)),
            Err(missing) => return Ok(Outcome::Skipped(missing)),
        };
        println!("{}", programs.versions);
        one_run(root, &programs, options).map(|()| Outcome::Passed)
    });
}

fn one_run(root: &std::path::Path, programs: &Programs, options: &ChaosOptions) -> Result<()> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let connections = match options.secure {
        true => "with TLS and logins",
        false => "in plain text",
    };
    println!("seed {seed}, {connections}");
    let folder = root.join("target/compat/chaos");
    match on_own_thread(|| run::run(programs, options, seed, &folder)) {
        Ok(summary) => {
            println!("  {summary}");
            Ok(())
        }
        Err(error) => {
            println!("  what it left is in {}", folder.display());
            bail!(
                "{error:#} (again: cargo xtask chaos --seed {seed} --minutes {} --nodes {}{}{}{})",
                options.minutes,
                options.nodes,
                if options.plain { " --plain" } else { "" },
                if options.secure { " --secure" } else { "" },
                if options.commit_all {
                    " --commit-all"
                } else {
                    ""
                }
            )
        }
    }
}
