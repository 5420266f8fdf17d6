//! `cargo xtask upgrade`: upgrades three nodes of a release to the current version one by one, and back, under the load of real
//! clients.
//!
//! Clients of Java and librdkafka write, read and run transactions as in [`chaos`](crate::chaos); `dlog produce` and `dlog consume
//! --group` of both versions take part (`own`). The program of each node is replaced with an operator's commands (`roll`), as in
//! docs/UPGRADING.md. At the end the same judges as in `chaos` look for records that are lost, duplicated or reordered, for offsets
//! of groups that went back, and for replicas that differ. If the release has logins and object storage, the nodes use both
//! (`secured`). The same holds for tiered topics, mirrors and schemas ([`features`]). Before the downgrade, the cluster commits by
//! quorum for a while (`commit_rule`). The downgrade begins with a degraded node in a mixed cluster (`verdict`). Before all that,
//! the last release opens the data directory of a single current node that was killed with records in its write buffer,
//! and one with key indexes (`key_index`).

mod commit_rule;
pub mod features;
mod key_index;
mod own;
pub(crate) mod release;
mod roll;
mod secured;
mod verdict;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;

use crate::chaos::run::{LIBRARIES, Load, run_on};
use crate::cluster::Cluster;
use crate::eos::programs::Programs;
use crate::server::{self, Server};
use crate::steps::{Outcome, Steps};
use crate::survival::buffered::crash_and_read;
use features::Features;
use roll::Versions;

/// The commit of the last release.
pub const LAST_RELEASE: &str = "e5d09b35";

/// Options of `cargo xtask upgrade`.
#[derive(Clone, Debug, Args)]
pub struct UpgradeOptions {
    /// The commit of the release to start from. Its program is built once, in target/upgrade.
    #[arg(long, default_value = LAST_RELEASE)]
    pub from: String,
    /// The finished program of that release, which then is not built.
    #[arg(long)]
    pub program: Option<PathBuf>,
    /// How often all nodes go to the current version and back.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub rounds: u16,
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=7))]
    pub nodes: u8,
    /// Seed of the clients' random choices; random by default.
    #[arg(long)]
    pub seed: Option<u64>,
    /// The current program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
    /// Fail when a toolchain is missing.
    #[arg(long)]
    pub all: bool,
}

/// Runs it as one step.
pub fn run(steps: &mut Steps, options: &UpgradeOptions) {
    steps.record("upgrade", |root| {
        let versions = Versions {
            old: match &options.program {
                Some(program) => program.clone(),
                None => release::build(root, &options.from)?,
            },
            new: match &options.dlog {
                Some(program) => program.clone(),
                None => server::build(root)?,
            },
        };
        // Releases without a journal refuse such a folder.
        if options.from == LAST_RELEASE {
            go_back_after_kill(&versions).context("on the way back after a kill")?;
            key_index::go_back_and_forth(&versions).context("with a key index")?;
        }
        let programs = match Programs::prepare(root, versions.new.clone(), &LIBRARIES)? {
            Ok(programs) => programs,
            Err(missing) if options.all => return Ok(Outcome::Failed(missing)),
            Err(missing) => return Ok(Outcome::Skipped(missing)),
        };
        println!("{}", programs.versions);
        one_run(root, &programs, &versions, options).map(|()| Outcome::Passed)
    });
}

/// The node is alone, because replicas would hide a loss.
fn go_back_after_kill(versions: &Versions) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    crash_and_read(
        &versions.new,
        &versions.old,
        &data,
        folder.path(),
        Server::kill,
    )
}

fn one_run(
    root: &Path,
    programs: &Programs,
    versions: &Versions,
    options: &UpgradeOptions,
) -> Result<()> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let nodes = usize::from(options.nodes);
    println!("seed {seed}, {nodes} nodes of release {}", options.from);
    let folder = root.join("target/compat/upgrade");
    let load = Load {
        seed,
        folder: &folder,
        plain: false,
    };
    let is_secured = secured::is_known_to(&versions.old)?;
    let start = |folder: &Path| match is_secured {
        true => secured::start(&versions.old, folder, nodes),
        false => Cluster::start_here(&versions.old, folder, nodes, &[]),
    };
    let summary = run_on(programs, &load, start, |run| {
        let mut own = own::Ledger::new(run.cluster())?;
        let mut checks = is_secured.then(|| secured::Checks::new(&folder, versions));
        let features =
            features::are_known_to(&versions.old)?.then(|| Features::start(&versions.old, &folder));
        let mut features = features.transpose()?;
        let mut check = |cluster: &Cluster| {
            if let Some(features) = &mut features {
                features.go_on(&cluster.operator())?;
            }
            checks.as_mut().map_or(Ok(()), |it| it.go_on(cluster))
        };
        check(run.cluster())?;
        for _ in 0..options.rounds {
            for (program, way) in [
                (&versions.new, "on the way forward"),
                (&versions.old, "on the way back"),
            ] {
                let after_each =
                    |cluster: &Cluster| own.go_on(cluster).and_then(|()| check(cluster));
                roll::all(run, versions, program, after_each).context(way)?;
                if *program == versions.new {
                    let lacks_quorum = options.from != LAST_RELEASE;
                    if lacks_quorum {
                        commit_rule::switch_and_return(run, versions)
                            .context("with quorum commit")?;
                    }
                    verdict::store_and_go_back(run, &versions.old, lacks_quorum)
                        .context("with a verdict")?;
                }
            }
        }
        Ok(())
    });
    let summary =
        summary.with_context(|| format!("what the run left is in {}", folder.display()))?;
    println!("  {summary}");
    Ok(())
}
