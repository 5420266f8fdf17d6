//! `cargo xtask containers`: runs a release archive as users start it, on a real engine.
//!
//! * `compose`: `docker compose up` in the unpacked archive. Clients on the host and in containers write and read while brokers
//!   are killed, cut off, restarted and replaced (`load`); at the end, each acknowledged record must be there exactly once.
//! * `service`: the archive installed on a machine with systemd, with the commands of docs/DEPLOYMENT.md.
//!
//! The engine is Debian's, in namespaces of its own (`engine`); Compose and Buildx are compiled from their Go modules, and the
//! images are built from Debian's packages (`images`). *Debian has no package of Grafana, so that service is left out.*

mod compose;
pub(crate) mod engine;
pub(crate) mod images;
mod load;
mod manual;
mod service;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;

use crate::compat::clients::{self, Client, Prepared};
use crate::process::is_installed;
use crate::server;
use crate::steps::{Outcome, Steps};
use engine::Engine;

/// Required programs, with the packages that contain them.
const REQUIRED_PROGRAMS: [(&str, &str); 5] = [
    ("dockerd", "docker.io"),
    ("docker", "docker.io"),
    ("iptables", "iptables"),
    ("debootstrap", "debootstrap"),
    ("go", "golang"),
];

/// Options of `cargo xtask containers`.
#[derive(Clone, Debug, Args)]
pub struct ContainersOptions {
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

/// Runs it as one step. `archive` makes the release archive of a program.
pub fn run(
    steps: &mut Steps,
    options: &ContainersOptions,
    archive: impl FnOnce(&Path, &Path) -> Result<PathBuf>,
) {
    steps.record("containers", |root| {
        if let Some(missing) = missing(root)? {
            return Ok(Outcome::Skipped(missing));
        }
        let dlog = options.dlog.clone();
        let dlog = dlog.map_or_else(|| server::build_for_load(root), Ok)?;
        let archive = archive(root, &dlog)?;
        let folder = root.join("target/containers");
        let engine = Engine::start(&folder)?;
        images::debian(&engine, &folder)?;
        images::download_prometheus(&folder)?;
        service::run(&engine, &folder, &archive, &root.join("docs/DEPLOYMENT.md"))?;
        // A thread of its own, because it moves to the host of the containers for good.
        std::thread::scope(|threads| {
            let run = threads.spawn(|| compose::run(&engine, &folder, &archive, &dlog));
            run.join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        drop(engine);
        // Removes images, containers and volumes. Files that take long to create stay.
        fs::remove_dir_all(folder.join("engine"))?;
        Ok(Outcome::Passed)
    });
}

/// The reason why no engine can run here, if there is one.
pub(crate) fn missing(root: &Path) -> Result<Option<String>> {
    let version = |program| match program {
        "go" => "version",
        _ => "--version",
    };
    let mut needed = REQUIRED_PROGRAMS.iter();
    if let Some((program, package)) = needed.find(|(name, _)| !is_installed(name, version(name))) {
        return Ok(Some(format!("there is no {program}: install {package}")));
    }
    if !rustix::process::geteuid().is_root() {
        return Ok(Some("only root may start an engine".to_owned()));
    }
    Ok(match clients::prepare(root, Client::Kcat)? {
        Prepared::Missing(missing) => Some(missing),
        _ => None,
    })
}
