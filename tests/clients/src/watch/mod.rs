//! `cargo xtask watch`: checks metrics, dashboards and alerts against three live nodes and a real
//! Prometheus.
//!
//! First without a server: the alert rules pass the tests beside them, each alert has its text in `docs/ALERTS.md`, and the
//! dashboards are those that `deploy/grafana/make.py` generates. Then Prometheus scrapes a cluster: each metric is in `docs/METRICS.md`,
//! every query of every panel returns data (`dashboards`), and each alert fires and clears (`alerts`, `disks`).
//! The alerts about sick nodes have only the tests beside their rules.

mod alerts;
mod dashboards;
mod disks;
mod flushes;
pub(crate) mod prometheus;
mod texts;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::cluster::Cluster;
use crate::mount::Mount;
use crate::process::must;
use crate::server;
use crate::steps::{Outcome, Steps};
use alerts::Watch;
use flushes::Flushes;
use prometheus::{Programs, Prometheus};

/// Options of `cargo xtask watch`.
#[derive(Clone, Debug, Args)]
pub struct WatchOptions {
    /// Leave out the alerts on the live cluster. They take five minutes and need root, to mount a small file system.
    #[arg(long)]
    pub no_alerts: bool,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
    /// Fail when Prometheus is not available.
    #[arg(long)]
    pub all: bool,
}

impl WatchOptions {
    /// Options for a run that is part of all tests.
    pub fn quick(dlog: PathBuf, all: bool) -> Self {
        Self {
            no_alerts: true,
            dlog: Some(dlog),
            all,
        }
    }
}

/// The topics of the test: one with three replicas; one with a single replica, so that partitions lose their leader when a node
/// ends; one with a relaxed flush policy; and a compacted one.
const TOPICS: [(&str, &[&str]); 4] = [
    ("orders", &["--replicas", "3"]),
    (alerts::ALONE, &["--replicas", "1"]),
    (alerts::RELAXED, &["--config", "dlog.flush=os"]),
    ("prices", &["--config", "cleanup.policy=compact"]),
];

/// Runs all of it.
pub fn run(steps: &mut Steps, options: &WatchOptions) {
    steps.step("texts of alerts", texts::check);
    let mut programs = None;
    steps.record("alert rules", |root| match Programs::find(root)? {
        Some(found) => {
            found.test_rules(root)?;
            programs = Some(found);
            Ok(Outcome::Passed)
        }
        None if options.all => Ok(Outcome::Failed("there is no prometheus".to_owned())),
        None => Ok(Outcome::Skipped("there is no prometheus".to_owned())),
    });
    steps.record("dashboards are up to date", |root| {
        dashboards::check(root, options.all)
    });
    let Some(programs) = programs else { return };
    steps.step("watch a cluster", |root| watch(root, &programs, options));
}

fn watch(root: &Path, programs: &Programs, options: &WatchOptions) -> Result<()> {
    let dlog = match &options.dlog {
        Some(program) => program.clone(),
        None => server::build(root)?,
    };
    let folder = root.join("target/compat/watch");
    if folder.exists() {
        std::fs::remove_dir_all(&folder)?;
    }
    std::fs::create_dir_all(&folder)?;
    ask_dashboards(root, programs, &dlog, &folder.join("dashboards"))?;
    if options.no_alerts {
        return Ok(());
    }
    let disk = Mount::new("alerts", DISK)?;
    let disk = disk.context("alerts about disks need root: --no-alerts leaves all out")?;
    let flushes = Flushes::new(&dlog, &folder)?;
    // The nodes share each fault of the disk, but notice it at different times. Their verdicts would keep DlogNodeRelapses firing.
    let settings = [("dlog.degraded.auto", "false")];
    let mut cluster = start(&flushes.program, &disk.path, &settings)?;
    let prometheus = scrape(root, programs, &folder, &cluster)?;
    let watch = Watch(&prometheus);
    alerts::bring_about(&mut cluster, &watch)?;
    disks::bring_about(&mut cluster, &disk, &flushes, &watch)
}

/// The dashboards have a cluster of their own. It has a store, whose flushes would keep an alert from firing.
fn ask_dashboards(root: &Path, programs: &Programs, dlog: &Path, folder: &Path) -> Result<()> {
    let store = folder.join("store");
    std::fs::create_dir_all(&store)?;
    let url = format!("file://{}", store.display());
    let cluster = start(dlog, folder, &[("dlog.remote.url", &url)])?;
    let tiered = ["--config", "remote.storage.enable=true"];
    must(cluster.command(&["topic", "create", "tiered"]).args(tiered))?;
    let prometheus = scrape(root, programs, folder, &cluster)?;
    dashboards::ask_all(root, &prometheus)?;
    texts::check_metrics(root, &prometheus)
}

/// Three nodes, whose folders are in this one.
fn start(dlog: &Path, folder: &Path, settings: &[(&str, &str)]) -> Result<Cluster> {
    // The faults of disks aim at the files of one partition, and a journal would serve its flushes.
    let common = [
        ("dlog.probe.interval.ms", "500"),
        ("dlog.journal.bytes", "0"),
    ];
    let settings = [&common, settings].concat();
    Cluster::start_here(dlog, folder, 3, &settings)
}

/// Starts a Prometheus that scrapes the nodes, and creates traffic for it.
fn scrape(
    root: &Path,
    programs: &Programs,
    folder: &Path,
    cluster: &Cluster,
) -> Result<Prometheus> {
    let targets =
        (0..cluster.size()).map(|node| format!("{}:9644", cluster.network().address(node)));
    let prometheus = Prometheus::start(root, programs, folder, &targets.collect::<Vec<_>>())?;
    traffic(cluster)?;
    Ok(prometheus)
}

/// Creates all kinds of traffic, so that no panel is empty.
fn traffic(cluster: &Cluster) -> Result<()> {
    for (topic, options) in TOPICS {
        let create = ["topic", "create", topic, "--partitions", "3"];
        must(cluster.command(&create).args(options))?;
        produce(cluster, topic, &[])?;
        let consume = ["consume", topic, "--from", "beginning"];
        let read = must(&mut cluster.command(&consume))?;
        ensure!(read.lines().count() == RECORDS, "{topic}: {read}");
    }
    alerts::fall_behind(cluster)
}

const RECORDS: usize = 100;
/// The size of the disk that is filled: small, because it is memory.
const DISK: &str = "1g";

/// Sends some records, each with a key.
fn produce(cluster: &Cluster, topic: &str, options: &[&str]) -> Result<()> {
    let mut child = Command::new(cluster.program())
        .args([
            "produce",
            topic,
            "-k",
            ":",
            "--bootstrap",
            &cluster.bootstrap(),
        ])
        .args(options)
        .stdin(Stdio::piped())
        .spawn()
        .context("cannot start dlog produce")?;
    {
        use std::io::Write as _;
        let mut lines = child.stdin.take().context("the pipe was asked for")?;
        for number in 0..RECORDS {
            writeln!(lines, "key-{number}:value")?;
        }
    }
    let status = child.wait()?;
    ensure!(status.success(), "dlog produce {topic} failed ({status})");
    Ok(())
}
