//! `cargo xtask mirror`: clusters of Apache Kafka move here, with real clients.
//!
//! `load` follows docs/MIGRATION.md with two secured clusters, and `access` has its steps for users. The other trials use the
//! single brokers of `pair`. The files of each trial stay in `target/compat/mirror`.

mod access;
mod formats;
mod load;
mod lost;
pub(crate) mod pair;
mod producers;
mod records;
mod registry;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use crate::eos::programs::{Library, Programs};
use crate::operator::Operator;
use crate::steps::{Outcome, Steps};
use crate::{retry, server};

/// Options of `cargo xtask mirror`.
#[derive(Clone, Debug, Args)]
pub struct MirrorOptions {
    /// Only these trials.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub only: Vec<Trial>,
    /// Fail when a toolchain is missing.
    #[arg(long)]
    pub all: bool,
    /// The server binary to use instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

/// A trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Trial {
    /// Kafka 2.8 has batches of the formats before 0.11.
    Formats,
    /// New producers get ids of the source, and an old one writes a late record.
    Producers,
    /// Another registry has written `_schemas`.
    Registry,
    /// The source is killed with open transactions.
    Lost,
    /// Three brokers move under load, with classic groups. Streams keeps its state directory.
    Classic,
    /// The same with the newer group protocol. Streams restores its state from the copies.
    Consumer,
}

/// Runs each trial as a step.
pub fn run(steps: &mut Steps, options: &MirrorOptions) {
    let mut programs = None;
    steps.record("mirror: clients", |root| {
        let dlog = options.dlog.as_deref();
        let dlog = dlog.map_or_else(|| server::build(root), |it| Ok(it.canonicalize()?))?;
        Ok(match Programs::prepare(root, dlog, &Library::ALL)? {
            Ok(prepared) => {
                programs = Some(prepared);
                Outcome::Passed
            }
            Err(missing) if options.all => Outcome::Failed(missing),
            Err(missing) => Outcome::Skipped(missing),
        })
    });
    let Some(programs) = programs else { return };
    for trial in Trial::value_variants() {
        if options.only.is_empty() || options.only.contains(trial) {
            let name = format!("{trial:?}").to_lowercase();
            steps.step(&format!("mirror: {name}"), |root| {
                let folder = root.join("target/compat/mirror").join(&name);
                run_trial(*trial, root, &programs, &folder)
            });
        }
    }
}

fn run_trial(trial: Trial, root: &Path, programs: &Programs, folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    fs::create_dir_all(folder)?;
    match trial {
        Trial::Formats => formats::run(root, programs, folder),
        Trial::Producers => producers::run(programs, folder),
        Trial::Registry => registry::run(programs, folder),
        Trial::Lost => lost::run(root, programs, folder),
        Trial::Classic => load::run(programs, folder, "classic"),
        Trial::Consumer => load::run(programs, folder, "consumer"),
    }
}

/// Waits until the status of the mirrors has this text.
fn until_status(target: &Operator, text: &str) -> Result<()> {
    retry(text, || {
        let status = target.run("mirror status")?;
        ensure!(status.contains(text), "{status}");
        Ok(())
    })
}
