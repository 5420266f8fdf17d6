//! `cargo xtask backup`: tests copies, backups and recoveries with real processes, real clients and test stores.
//!
//! Each step starts its own store (`stores`) and its own nodes (`site`) on loopback addresses. `load` runs the clients of
//! [`eos`](crate::eos), and `ledger` compares their histories with the recovered topics. `proxy` disturbs a store.

mod access;
mod crashes;
mod ledger;
mod link;
mod load;
mod many;
mod providers;
mod proxy;
mod recovery;
mod servers;
mod site;
mod slow;
mod stores;
mod targets;
mod tiered;
mod tiered_targets;
mod tiered_tools;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};

use crate::eos::programs::{Library, Programs};
use crate::server;
use crate::steps::{Outcome, Steps};

/// Options of `cargo xtask backup`.
#[derive(Clone, Debug, Args)]
pub struct BackupOptions {
    /// Run only these steps.
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    pub only: Vec<Scenario>,
    /// The group protocol of the clients that support both.
    #[arg(long, default_value = "classic", value_parser = ["classic", "consumer"])]
    pub protocol: String,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

/// A step of the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// A cluster is lost under load, and recovered from its newest copies.
    Lost,
    /// A cluster is recovered from a backup that was made under load.
    Backup,
    /// Recoveries through the clients of Azure and GCS, and the refusal of unfit stores.
    Stores,
    /// Checks, recoveries and a drill with MinIO and SeaweedFS. It needs micromamba, and the right to create network namespaces.
    Servers,
    /// A backup and a recovery through a link of 64 KiB a second.
    Link,
    /// A store that is slow, fails or is silent.
    Slow,
    /// SIGKILL in each step of a copy, a backup, a restore and a recovery.
    Crashes,
    /// Keys that expire, and the recovery of a cluster with logins and ACLs.
    Access,
    /// 5,000 idle partitions, and 1,000 that move to one node at once.
    Many,
    /// Measures uploads, requests, memory and the time of a recovery.
    Targets,
    /// Leaders of tiered topics are killed while they release, delete and serve.
    Tiered,
    /// Kafka's tools describe and read a tiered topic.
    TieredTools,
    /// A tiered topic that is larger than the disks is recovered and restored. It needs root.
    TieredLarge,
    /// The store of a tiered topic stops for ten minutes.
    TieredOutage,
    /// Measures the reading and the recovery of offloaded records.
    TieredTargets,
}

impl Scenario {
    /// The reason why this machine cannot run the step.
    fn missing(self) -> Option<&'static str> {
        match self {
            Self::Servers => servers::missing(),
            Self::TieredLarge => {
                (!crate::mount::is_root()).then_some("mounting a tmpfs needs root")
            }
            _ => None,
        }
    }
}

/// The programs and the folder of a step.
struct Bench<'a> {
    root: &'a Path,
    programs: &'a Programs,
    protocol: &'static str,
    folder: PathBuf,
}

/// Runs each chosen scenario as a step.
pub fn run(steps: &mut Steps, options: &BackupOptions) {
    let mut programs = None;
    steps.record("backup: programs", |root| {
        let dlog = options.dlog.clone();
        let dlog = dlog.map_or_else(|| server::build_for_load(root), Ok)?;
        match Programs::prepare(root, dlog, &Library::ALL)? {
            Ok(prepared) => programs = Some(prepared),
            Err(missing) => return Ok(Outcome::Failed(missing)),
        }
        Ok(Outcome::Passed)
    });
    let Some(programs) = programs else { return };
    let is_chosen =
        |scenario: &&Scenario| options.only.is_empty() || options.only.contains(scenario);
    for scenario in Scenario::value_variants().iter().filter(is_chosen) {
        let value = scenario.to_possible_value().unwrap_or_default();
        let name = value.get_name().to_owned();
        steps.record(&format!("backup: {name}"), |root| {
            if let Some(missing) = scenario.missing() {
                return Ok(Outcome::Skipped(missing.to_owned()));
            }
            let bench = Bench {
                root,
                programs: &programs,
                protocol: match options.protocol.as_str() {
                    "consumer" => "consumer",
                    _ => "classic",
                },
                folder: root.join("target/compat/backup").join(&name),
            };
            bench.run(*scenario).map(|()| Outcome::Passed)
        });
    }
}

impl Bench<'_> {
    /// Runs a scenario in an empty folder, which stays after a failure.
    fn run(&self, scenario: Scenario) -> Result<()> {
        if self.folder.exists() {
            fs::remove_dir_all(&self.folder)?;
        }
        fs::create_dir_all(&self.folder)?;
        let result = match scenario {
            Scenario::Lost => recovery::newest_state(self),
            Scenario::Backup => recovery::from_backup(self),
            Scenario::Stores => providers::run(self),
            Scenario::Servers => servers::run(self),
            Scenario::Link => link::run(self),
            Scenario::Slow => slow::run(self),
            Scenario::Crashes => crashes::run(self),
            Scenario::Access => access::run(self),
            Scenario::Many => many::run(self),
            Scenario::Targets => targets::run(self),
            Scenario::Tiered => tiered::kills(self),
            Scenario::TieredTools => tiered_tools::run(self),
            Scenario::TieredLarge => tiered::larger_than_disks(self),
            Scenario::TieredOutage => tiered::outage(self),
            Scenario::TieredTargets => tiered_targets::run(self),
        };
        result.with_context(|| format!("see {}", self.folder.display()))?;
        Ok(fs::remove_dir_all(&self.folder)?)
    }
}
