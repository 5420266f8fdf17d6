//! `cargo xtask survival`: one node under a memory limit, and through power losses on real file systems. It needs root.

pub mod buffered;
mod memory;
mod power;

use std::path::{Path, PathBuf};

use clap::Args;

use crate::operator::Operator;
use crate::server::{self, Server};
use crate::steps::Steps;

/// Options of `cargo xtask survival`.
#[derive(Clone, Debug, Args)]
pub struct SurvivalOptions {
    /// Run only this trial.
    #[arg(long, value_parser = TRIALS)]
    pub only: Option<String>,
    /// The program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

const TRIALS: [&str; 3] = ["ext4", "xfs", "memory"];

/// Runs each trial as a step.
pub fn run(steps: &mut Steps, options: &SurvivalOptions) {
    let is_wanted = |trial: &&str| options.only.as_deref().is_none_or(|only| only == *trial);
    for trial in TRIALS.into_iter().filter(is_wanted) {
        steps.step(&format!("survival: {trial}"), |root| {
            let program = options
                .dlog
                .clone()
                .map_or_else(|| server::build_for_load(root), Ok)?;
            // The system's temporary folder may be in memory.
            let target = root.join("target");
            std::fs::create_dir_all(&target)?;
            let folder = tempfile::tempdir_in(target)?;
            match trial {
                "memory" => memory::run(&program, folder.path()),
                file_system => power::run(&program, folder.path(), file_system),
            }
        });
    }
}

fn operator(program: &Path, server: &Server) -> Operator {
    Operator {
        program: program.to_owned(),
        bootstrap: server.kafka.to_string(),
        login: None,
    }
}
