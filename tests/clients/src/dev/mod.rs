//! `cargo xtask dev`: the ways of docs/TESTING.md, as the developer of an application takes them.

mod compose;
mod image;
mod library;
mod start;
mod testcontainers;
mod wheel;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;

use crate::server;
use crate::steps::{Outcome, Steps};

/// Options of `cargo xtask dev`.
#[derive(Clone, Debug, Args)]
pub struct DevOptions {
    /// Run only this trial.
    #[arg(long, value_parser = TRIALS)]
    pub only: Option<String>,
    /// The program for `start` and `image`, instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

const TRIALS: [&str; 4] = ["start", "image", "wheel", "library"];

/// Runs each trial as a step.
pub fn run(steps: &mut Steps, options: &DevOptions) {
    let is_wanted = |trial: &&str| options.only.as_deref().is_none_or(|only| only == *trial);
    for trial in TRIALS.into_iter().filter(is_wanted) {
        steps.record(&format!("dev: {trial}"), |root| {
            let program = || {
                options
                    .dlog
                    .clone()
                    .map_or_else(|| server::build_for_load(root), Ok)
            };
            match trial {
                "image" => return image::run(root, &program()?),
                "start" => start::run(root, &program()?)?,
                "wheel" => wheel::run(root)?,
                _ => library::run(root)?,
            }
            Ok(Outcome::Passed)
        });
    }
}

/// The first block of code in the manual that has this language, and contains `mark`.
fn example(root: &Path, language: &str, mark: &str) -> Result<String> {
    let manual = std::fs::read_to_string(root.join("docs/TESTING.md"))?;
    let fence = format!("{language}\n");
    let mut blocks = manual
        .split("```")
        .filter_map(|block| block.strip_prefix(&fence));
    let found = blocks.find(|block| block.contains(mark));
    let found = found.with_context(|| format!("docs/TESTING.md has no example with {mark}"))?;
    Ok(found.to_owned())
}
