//! `cargo xtask security`: real clients against logins, ACLs and quotas.
//!
//! Each [`Scenario`] has a file. They share the clients' programs (`programs`), a load (`steady`) and a single server (`node`).
//! The files of a run stay in `target/compat/security`.

mod issuer;
mod limits;
mod logins;
mod migration;
mod neighbours;
mod node;
mod programs;
mod prometheus;
mod quotas;
mod rights;
mod steady;
mod tokens;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};

use crate::server;
use crate::steps::{Outcome, Steps};
use programs::Programs;

const TOKEN_RUN_S: u64 = 300;

/// Options of `cargo xtask security`.
#[derive(Clone, Debug, Args)]
pub struct SecurityOptions {
    /// Run only these steps.
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    pub only: Vec<Scenario>,
    /// How long the clients of the step `tokens` run.
    #[arg(long, default_value_t = TOKEN_RUN_S, value_parser = clap::value_parser!(u64).range(60..))]
    pub seconds: u64,
    /// Fail when a toolchain is missing.
    #[arg(long)]
    pub all: bool,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

/// A step of the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// PLAIN and client certificates.
    Logins,
    /// Transactions, share groups, Kafka Streams and gRPC with the least rights.
    Rights,
    /// Prometheus scrapes over TLS with a login.
    Prometheus,
    /// An open cluster is secured under load.
    Migration,
    /// Byte rates over a minute.
    Quotas,
    /// The answers for the quotas of time, partitions and connections.
    Limits,
    /// The same questions to Apache Kafka.
    KafkaLimits,
    /// Measures the latency of a client beside one that creates topics or connections in a loop.
    Neighbours,
    /// Logins that expire: tokens, and SCRAM with a limit.
    Tokens,
}

impl SecurityOptions {
    /// Options for a run that is part of all tests: the steps that do not depend on timing.
    pub fn quick(dlog: PathBuf, all: bool) -> Self {
        Self {
            only: vec![
                Scenario::Logins,
                Scenario::Rights,
                Scenario::Prometheus,
                Scenario::Limits,
            ],
            seconds: TOKEN_RUN_S,
            all,
            dlog: Some(dlog),
        }
    }
}

/// Runs each chosen scenario as a step.
pub fn run(steps: &mut Steps, options: &SecurityOptions) {
    let mut programs = None;
    steps.record("security: programs", |root| {
        let is_load = |it: &Scenario| matches!(it, Scenario::Quotas | Scenario::Neighbours);
        let dlog = match &options.dlog {
            Some(binary) => binary.clone(),
            None if options.only.is_empty() || options.only.iter().any(is_load) => {
                server::build_for_load(root)?
            }
            None => server::build(root)?,
        };
        match Programs::prepare(root, dlog)? {
            Ok(prepared) => programs = Some(prepared),
            Err(missing) => return Ok(unavailable(missing, options)),
        }
        Ok(Outcome::Passed)
    });
    let Some(programs) = programs else { return };
    let chosen = match options.only.as_slice() {
        [] => Scenario::value_variants(),
        only => only,
    };
    for &scenario in chosen {
        let name = format!("{scenario:?}").to_lowercase();
        steps.record(&format!("security: {name}"), |root| {
            let folder = root.join("target/compat/security").join(&name);
            run_in(&folder, scenario, &programs, options)
                .with_context(|| format!("the logs are in {}", folder.display()))
        });
    }
}

fn run_in(
    folder: &Path,
    scenario: Scenario,
    programs: &Programs,
    options: &SecurityOptions,
) -> Result<Outcome> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    fs::create_dir_all(folder)?;
    match scenario {
        Scenario::Logins => logins::run(programs, folder)?,
        Scenario::Rights => rights::run(programs, folder)?,
        Scenario::Prometheus => match crate::watch::prometheus::Programs::find(&programs.root)? {
            Some(found) => prometheus::run(&programs.dlog, &found, folder)?,
            None => return Ok(unavailable("there is no prometheus".to_owned(), options)),
        },
        Scenario::Migration => migration::run(programs, folder)?,
        Scenario::Quotas => quotas::run(programs, folder)?,
        Scenario::Limits => limits::run(programs, folder)?,
        Scenario::KafkaLimits => limits::run_on_kafka(programs, folder)?,
        Scenario::Neighbours => neighbours::run(programs, folder)?,
        Scenario::Tokens => tokens::run(programs, folder, Duration::from_secs(options.seconds))?,
    }
    Ok(Outcome::Passed)
}

fn unavailable(reason: String, options: &SecurityOptions) -> Outcome {
    match options.all {
        true => Outcome::Failed(reason),
        false => Outcome::Skipped(reason),
    }
}
