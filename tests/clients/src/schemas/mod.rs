//! `cargo xtask schemas`: real clients of the schema registry, on three nodes with TLS, logins and ACLs.
//!
//! `programs` installs the clients, `job` defines their input and output, and `shop` is the cluster with its users. Each other
//! file is a step. The nodes' logs stay in `target/compat/schemas/run`.

mod checks;
mod commands;
mod exchange;
mod job;
mod programs;
mod rights;
mod shop;

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;

use crate::server;
use crate::steps::{Outcome, Steps};
use programs::Programs;
use shop::Shop;

/// Options of `cargo xtask schemas`.
#[derive(Clone, Debug, Args)]
pub struct SchemasOptions {
    /// Fail when a toolchain is missing.
    #[arg(long)]
    pub all: bool,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

/// Installs the clients ahead of a run.
///
/// # Errors
/// When a toolchain is missing, or an installation fails.
pub fn install(root: &Path) -> Result<()> {
    Programs::prepare(root).map(drop)
}

/// Installs the clients, and runs all steps on one cluster.
pub fn run(steps: &mut Steps, options: &SchemasOptions) {
    let mut shop = None;
    steps.record("schemas: start", |root| {
        match programs::missing_tool() {
            Some(missing) if options.all => return Ok(Outcome::Failed(missing)),
            Some(missing) => return Ok(Outcome::Skipped(missing)),
            None => {}
        }
        let dlog = options
            .dlog
            .clone()
            .map_or_else(|| server::build(root), Ok)?;
        let folder = root.join("target/compat/schemas/run");
        shop = Some(Shop::start(&dlog, &folder, Programs::prepare(root)?)?);
        Ok(Outcome::Passed)
    });
    let Some(mut shop) = shop else { return };
    steps.step("schemas: exchange", |_| exchange::run(&shop));
    steps.step("schemas: rights", |_| rights::run(&shop));
    steps.step("schemas: checks", |_| checks::run(&shop));
    steps.step("schemas: commands", |_| commands::run(&shop));
    steps.step("schemas: stop", |_| shop.cluster.stop());
}
