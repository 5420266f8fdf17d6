//! `cargo xtask streams`: Kafka Streams with `group.protocol=streams`. The files of each trial stay in `target/compat/streams`.
//!
//! The application, its inputs and the judge are those of `cargo xtask eos`.

mod answers;
mod application;
pub mod messages;
mod trials;

use std::fs;
use std::path::PathBuf;

use anyhow::anyhow;
use clap::{Args, ValueEnum};

use crate::eos::programs::Programs;
use crate::server;
use crate::steps::Steps;

/// Options of `cargo xtask streams`.
#[derive(Clone, Debug, Args)]
pub struct StreamsOptions {
    /// Only these trials.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub only: Vec<Trial>,
    /// The least duration of the trial with kills.
    #[arg(long, default_value_t = 90)]
    pub seconds: u64,
    /// The seed of the inputs and kills; random by default.
    #[arg(long)]
    pub seed: Option<u64>,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

/// A trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Trial {
    /// Apache Kafka and this server get the same unusual requests.
    Answers,
    /// Three instances with standby tasks run on three nodes, while both are killed.
    Kills,
    /// A classic application starts with the new protocol, and goes back. `kafka-streams-groups` then manages its group.
    Switch,
    /// An application moves here from Apache Kafka.
    Mirror,
}

/// Runs each trial as a step.
pub fn run(steps: &mut Steps, options: &StreamsOptions) {
    let is_wanted = |trial: &&Trial| options.only.is_empty() || options.only.contains(trial);
    for trial in Trial::value_variants().iter().filter(is_wanted) {
        let name = format!("{trial:?}").to_lowercase();
        steps.step(&format!("streams: {name}"), |root| {
            let dlog = options.dlog.as_deref();
            let dlog = dlog.map_or_else(|| server::build(root), |it| Ok(it.canonicalize()?))?;
            let programs =
                Programs::prepare(root, dlog, &[])?.map_err(|missing| anyhow!(missing))?;
            let folder = root.join("target/compat/streams").join(&name);
            if folder.exists() {
                fs::remove_dir_all(&folder)?;
            }
            fs::create_dir_all(&folder)?;
            let seed = options.seed.unwrap_or_else(rand::random);
            println!("  seed {seed}");
            match trial {
                Trial::Answers => answers::run(root, &programs, &folder),
                Trial::Kills => trials::kills(&programs, &folder, seed, options.seconds),
                Trial::Switch => trials::switch(&programs, &folder, seed),
                Trial::Mirror => trials::mirror(&programs, &folder, seed),
            }
        });
    }
}
