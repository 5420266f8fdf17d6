//! The step `targets`: measures what copying costs on one node with default settings, and the time of a recovery.
//!
//! It prints figures, and fails only if a measurement does. The store is gofakes3, which keeps its objects in memory.

use std::fs;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::Bench;
use super::site::{Nodes, Site};
use super::stores::Store;
use crate::cluster::Cluster;
use crate::process::{Guarded, must};
use crate::usage;

const TOPIC: &str = "load";
/// Records of 1 KiB: 30 MiB a second into each of two partitions, 4 GiB in all.
const BUSY: (usize, &str) = (2, "--rate 61440 --seconds 68");
/// Half a MiB a second, spread over 1,000 partitions.
const SLOW: (usize, &str) = (1_000, "--rate 512 --batch-records 1 --seconds 60");
/// Without an automatic backup, only the measured work sends requests.
const SETTINGS: [(&str, &str); 1] = [("dlog.backup.interval.ms", "0")];
const GIB: f64 = (1u64 << 30) as f64;
const SECONDS_PER_MONTH: f64 = 30.0 * 86_400.0;
const DOLLARS_PER_WRITE: f64 = 5e-6;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

pub fn run(bench: &Bench<'_>) -> Result<()> {
    slow_partitions(bench)?;
    let folder = bench.folder.join("plain");
    let plain_mib = write(
        &Cluster::start_here(&bench.programs.dlog, &folder, 1, &[])?,
        BUSY,
    )?;
    fs::remove_dir_all(folder)?;

    let store = Store::gofakes3(bench)?;
    let mut site = Site::start(bench, Nodes::One, store.url(), &store.options(), &SETTINGS)?;
    let peak_mib = write(&site.cluster, BUSY)?;
    println!(
        "  busy partitions: at most {peak_mib:.0} MiB of memory, and {plain_mib:.0} MiB without a store"
    );
    print_costs(&site)?;
    site.cluster.lose()?;
    let download = download(bench, &store)?;
    let begun = Instant::now();
    site.recover(None)?;
    println!(
        "  recovery: {:.1?}; a plain parallel download: {download:.1?}",
        begun.elapsed()
    );
    Ok(())
}

fn slow_partitions(bench: &Bench<'_>) -> Result<()> {
    let store = Store::gofakes3(bench)?;
    let site = Site::start(bench, Nodes::One, store.url(), &store.options(), &SETTINGS)?;
    let tails = || {
        Ok::<_, anyhow::Error>(
            store
                .objects()?
                .iter()
                .filter(|url| url.contains("/tails/"))
                .count(),
        )
    };
    site.cluster.create_topic(TOPIC, SLOW.0)?;
    site.until_copied()?;
    let (before, begun) = (tails()?, Instant::now());
    write(&site.cluster, SLOW)?;
    let per_second = (tails()? - before) as f64 / begun.elapsed().as_secs_f64();
    println!(
        "  {} slow partitions: {:.1} tails a minute, ${:.2} a month",
        SLOW.0,
        per_second * 60.0,
        per_second * SECONDS_PER_MONTH * DOLLARS_PER_WRITE
    );
    site.until_copied()?;
    print_costs(&site)
}

/// Runs a load. Returns the most anonymous memory of the node, in MiB.
fn write(cluster: &Cluster, (partitions, load): (usize, &str)) -> Result<f64> {
    cluster.create_topic(TOPIC, partitions)?;
    let mut command = cluster
        .operator()
        .command(&format!("bench produce {TOPIC} {load}"));
    let mut producer = Guarded(command.stdout(Stdio::null()).spawn()?);
    let (pid, mut peak_mib) = (cluster.pid(0).context("the node is down")?, 0.0);
    loop {
        peak_mib = usage::anonymous_mib(pid)?.max(peak_mib);
        if let Some(status) = producer.try_wait()? {
            ensure!(status.success(), "the load has failed ({status})");
            return Ok(peak_mib);
        }
        thread::sleep(SAMPLE_INTERVAL);
    }
}

/// Prints all uploads and requests since the start of the node. A backup first moves the last records into segments.
fn print_costs(site: &Site) -> Result<()> {
    site.back_up("all-in-segments")?;
    let status = site.status()?;
    let node = status.nodes.first().context("there is no node")?;
    let (gib, requests) = (node.size_bytes as f64 / GIB, node.requests());
    println!(
        "    {gib:.2} GiB; {:.2} bytes uploaded for each; {requests} requests, {:.0} for each GiB",
        node.uploaded_bytes as f64 / node.size_bytes as f64,
        requests as f64 / gib
    );
    Ok(())
}

/// The time in which curl writes all objects to the disk, 16 at a time. It includes the flush, as that of a recovery does.
fn download(bench: &Bench<'_>, store: &Store) -> Result<Duration> {
    let folder = bench.folder.join("download");
    fs::create_dir_all(&folder)?;
    let (objects, begun) = (store.objects()?, Instant::now());
    let mut curl = parallel_curl();
    for (number, url) in objects.iter().enumerate() {
        curl.arg(url)
            .arg("--output")
            .arg(folder.join(number.to_string()));
    }
    must(&mut curl)?;
    must(Command::new("sync").arg("--file-system").arg(&folder))?;
    let time = begun.elapsed();
    fs::remove_dir_all(folder)?;
    Ok(time)
}

/// curl for 16 downloads at a time, without their URLs.
pub fn parallel_curl() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--fail", "--noproxy", "*"]);
    curl.args(["--parallel", "--parallel-immediate", "--parallel-max", "16"]);
    curl
}
