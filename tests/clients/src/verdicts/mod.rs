//! `cargo xtask verdicts`: checks that equal, healthy nodes get no verdict.
//!
//! Three nodes run under a `load`. Each of them counts the verdicts that it sees, and the counts must stay 0.

mod load;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};

use crate::cluster::{Cluster, Setup};
use crate::faults::{self, Fault};
use crate::network::on_own_thread;
use crate::retry;
use crate::server::{self, value_in};
use crate::steps::Steps;

const NODES: usize = 3;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Lengths of the stalls of all disks, in seconds.
const STALLS_S: [u64; 3] = [2, 5, 20];
/// Time before and after each stall. It is longer than any sign needs.
const QUIET: Duration = Duration::from_secs(10);
/// The delay of a distant node's packets, in each direction.
const DISTANCE: Duration = Duration::from_millis(30);
/// Time for which each node is the distant one.
const DISTANT_FOR: Duration = Duration::from_secs(20);

/// Options of `cargo xtask verdicts`.
#[derive(Clone, Debug, Args)]
pub struct VerdictsOptions {
    /// Length of the full load.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    minutes: u64,
    /// Only this trial; all by default.
    #[arg(long, value_enum)]
    only: Option<Trial>,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    dlog: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Trial {
    /// All disks stall at the same time.
    Stall,
    /// Each node in turn is 30 ms away.
    Distance,
    /// Full load with compaction, a reader of a backlog and a rolling restart.
    Load,
}

/// Runs each trial as a step, with a new cluster.
pub fn run(steps: &mut Steps, options: &VerdictsOptions) {
    let trials = Trial::value_variants().iter().copied();
    for trial in trials.filter(|trial| options.only.is_none_or(|only| only == *trial)) {
        let name = format!("{trial:?}").to_lowercase();
        steps.step(&format!("no false verdict: {name}"), |root| {
            let dlog = options
                .dlog
                .clone()
                .map_or_else(|| server::build_for_load(root), Ok)?;
            let folder = root.join("target/compat/verdicts").join(&name);
            if folder.exists() {
                fs::remove_dir_all(&folder)?;
            }
            fs::create_dir_all(&folder)?;
            let length = Duration::from_secs(options.minutes * 60);
            on_own_thread(|| run_trial(trial, &dlog, &folder, length))
                .with_context(|| format!("the logs are in {}", folder.display()))?;
            Ok(fs::remove_dir_all(&folder)?)
        });
    }
}

fn run_trial(trial: Trial, dlog: &Path, folder: &Path, length: Duration) -> Result<()> {
    let commands: &[&str] = if trial == Trial::Load {
        &load::FULL
    } else {
        faults::prepare_all()?;
        &load::LIGHT
    };
    let setup = Setup {
        settings: &load::SETTINGS,
        ..Setup::default()
    };
    let mut cluster = Cluster::start_apart(dlog, folder, NODES, setup)?;
    let operator = cluster.operator();
    load::prepare(&operator)?;
    load::during(&operator, folder, commands, || match trial {
        Trial::Stall => stall_all_disks(&cluster),
        Trial::Distance => move_each_node_away(&cluster),
        Trial::Load => restart_halfway(&mut cluster, length),
    })?;
    cluster.until_whole()?;
    check(&cluster)?;
    cluster.stop()
}

fn stall_all_disks(cluster: &Cluster) -> Result<()> {
    for fault in [Fault::SyncsHang, Fault::WritesHang] {
        for seconds in STALLS_S {
            watch(cluster, QUIET)?;
            println!("  on all nodes, {fault} for {seconds} s");
            let faults = (0..NODES).map(|node| cluster.inject(node, fault));
            let _faults = faults.collect::<Result<Vec<_>>>()?;
            thread::sleep(Duration::from_secs(seconds));
        }
    }
    watch(cluster, QUIET)
}

fn move_each_node_away(cluster: &Cluster) -> Result<()> {
    for node in 0..NODES {
        println!("  node {node} is {DISTANCE:?} away");
        let _fault = cluster.inject(node, Fault::Distant(DISTANCE))?;
        watch(cluster, DISTANT_FOR)?;
    }
    Ok(())
}

fn restart_halfway(cluster: &mut Cluster, length: Duration) -> Result<()> {
    watch(cluster, length / 2)?;
    for node in 0..NODES {
        let question = format!("cluster safe-to-stop {}", cluster.id(node)?);
        retry(&question, || cluster.operator().run(&question))?;
        // A restart resets the node's count.
        check(cluster)?;
        cluster.terminate(node)?;
        cluster.launch(node)?;
        cluster.until_ready()?;
        let took = cluster.until_whole()?;
        println!("  node {node} has restarted, and was in sync after {took:.1?}");
    }
    watch(cluster, length / 2)?;
    let metrics = cluster.http(0, "/metrics")?;
    let counts_runs =
        |line: &str| line.starts_with("dlog_compaction_runs_total") && !line.ends_with(" 0");
    ensure!(metrics.lines().any(counts_runs), "no compaction has run");
    Ok(())
}

/// Repeats [`check`] for some time.
fn watch(cluster: &Cluster, time: Duration) -> Result<()> {
    let begun = Instant::now();
    while begun.elapsed() < time {
        thread::sleep(CHECK_INTERVAL);
        check(cluster)?;
    }
    Ok(())
}

/// Fails if a node has seen a verdict since its start.
fn check(cluster: &Cluster) -> Result<()> {
    for node in 0..NODES {
        let verdicts = value_in(&cluster.http(node, "/metrics")?, "dlog_node_verdicts_total")?;
        if verdicts > 0.0 {
            let log = cluster.log(node)?;
            let line = log.lines().rfind(|line| line.contains("node_degraded"));
            bail!(
                "node {node} has seen a verdict: {}",
                line.unwrap_or_default()
            );
        }
    }
    Ok(())
}
