//! The steps `tiered`, `tiered-large` and `tiered-outage`: three nodes offload records to moto.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::Bench;
use super::crashes::{COPY_STEPS, reads_segment};
use super::load::{self, INPUTS, Load};
use super::proxy::{Filter, Mode, Proxy};
use super::site::{Nodes, OFTEN, Site};
use super::stores::Store;
use crate::mount::Mount;
use crate::process::Guarded;
use crate::retry;

/// The settings of nodes whose records leave the disks within seconds.
pub const QUICK: [(&str, &str); 3] = [
    OFTEN[0],
    OFTEN[1],
    ("log.retention.check.interval.ms", "200"),
];

/// The arguments that make a topic tiered. Segments end after a second, and stay for one more.
pub const TIERED: &str =
    "--config remote.storage.enable=true --config segment.ms=1000 --config local.retention.ms=1000";

const TOPIC: &str = "large";
const MIB: u64 = 1 << 20;

/// The requests at which a leader is killed. It reads the footers of segments just before it deletes their local records.
const RELEASE_STEPS: [(&str, Filter); 3] = [
    COPY_STEPS[0],
    ("a release", COPY_STEPS[1].1),
    ("the check before a deletion", reads_segment),
];

fn start(bench: &Bench<'_>, more: &[(&str, &str)]) -> Result<(Store, Proxy, Site)> {
    let store = Store::moto(bench)?;
    let proxy = Proxy::start(store.address)?;
    let (options, settings) = (
        store.options_through(proxy.address),
        [&QUICK, more].concat(),
    );
    let site = Site::start(bench, Nodes::Three, store.url(), &options, &settings)?;
    Ok((store, proxy, site))
}

/// The step `tiered`.
pub fn kills(bench: &Bench<'_>) -> Result<()> {
    let (_store, proxy, mut site) = start(bench, &[])?;
    load::create_topics(&site.cluster)?;
    for topic in load::topics() {
        site.run(&format!("topic alter {topic} {TIERED}"))?;
    }
    let mut writers = Load::new(bench, &site.cluster, "writers", 0)?;
    writers.add_sender(200)?;
    writers.add_transformers()?;
    for (step, filter) in RELEASE_STEPS.iter().chain(&RELEASE_STEPS) {
        writers.work_for(Duration::from_secs(2))?;
        // A leader gives its request up when the revived node takes the partition back.
        let node = retry(step, || site.kill_sender(proxy.trap(*filter), step))?;
        site.cluster.until_others_lead()?;
        site.revive(node)?;
    }
    writers.work_for(Duration::ZERO)?;
    writers.stop()?;
    let ledger = writers.ledger()?;
    site.until_offloaded(load::topics())?;

    // No node has the records in its memory, so readers cause the next download.
    for node in 0..site.cluster.size() {
        site.cluster.kill(node)?;
        site.revive(node)?;
    }
    let (trap, mut readers) = (
        proxy.trap(reads_segment),
        Load::new(bench, &site.cluster, "readers", 0)?,
    );
    readers.add_listeners("late")?;
    let node = site.kill_sender(trap, "the download for a reader")?;
    site.revive(node)?;
    let records = load::read(&site.cluster)?;
    ledger.check_origins(&records)?;
    ensure!(
        ledger.first_loss(&records).is_none(),
        "committed records are lost"
    );
    ensure!(
        ledger.partial(&records).is_empty(),
        "a transaction is there in part"
    );
    let inputs = records
        .iter()
        .filter(|(_, record)| record.log.starts_with(INPUTS));
    let inputs: BTreeSet<_> = inputs.map(|(value, _)| *value).collect();
    readers.until_read(&inputs)?;
    readers.stop()?;
    println!(
        "  all {} records are offloaded and read; Java, librdkafka and franz-go have read the {} inputs",
        records.len(),
        inputs.len()
    );
    site.lose_and_compare()?;
    site.finish()
}

/// The number of records in a topic, and their bytes.
fn fetched(site: &Site, topic: &str) -> Result<(u64, u64)> {
    let report: serde_json::Value =
        serde_json::from_str(&site.run(&format!("bench fetch {topic} --seconds 600 --json"))?)?;
    report["records"]
        .as_u64()
        .zip(report["bytes"].as_u64())
        .context("the report has no sums")
}

/// The step `tiered-large`.
pub fn larger_than_disks(bench: &Bench<'_>) -> Result<()> {
    let disks = Mount::new("tiered-large", "256m")?.context("cannot mount a file system")?;
    let store = Store::moto(bench)?;
    let small = Bench {
        folder: disks.path.clone(),
        ..*bench
    };
    let settings = [&QUICK[..], &[("dlog.journal.bytes", "0")]].concat();
    let mut site = Site::start(
        &small,
        Nodes::Three,
        store.url(),
        &store.options(),
        &settings,
    )?;
    site.run(&format!("topic create {TOPIC} --partitions 3 {TIERED}"))?;
    while site.status()?.tiered(|it| it.offloaded_bytes) <= disks.bytes()? {
        site.run(&format!("bench produce {TOPIC} --rate 10000 --seconds 3"))?;
        site.until_offloaded([TOPIC])?;
    }
    let (before, old) = (fetched(&site, TOPIC)?, site.status()?.cluster_id);
    site.until_copied()?;
    site.cluster.lose()?;
    site.recover(None)?;
    let has_all = |site: &Site, topic| {
        let found = fetched(site, topic)?;
        // The gap of a recovery is one more batch in each partition.
        ensure!(
            (before.1..before.1 + MIB).contains(&found.1),
            "{topic} has {found:?} instead of {before:?}"
        );
        Ok(())
    };
    has_all(&site, TOPIC)?;
    site.run(&format!("topic restore {TOPIC} --until now --as restored"))?;
    retry("the end of the borrowing", || {
        let borrowed = site.status()?.tiered(|it| it.borrowed_bytes);
        ensure!(borrowed == 0, "{borrowed} bytes are borrowed");
        Ok(())
    })?;
    site.back_up("own")?;
    for line in site.run("backup list --json")?.lines() {
        let backup: serde_json::Value = serde_json::from_str(line)?;
        if let Some(name) = backup["name"]
            .as_str()
            .filter(|_| backup["borrows"] == true)
        {
            site.run(&format!("backup delete {name} --yes"))?;
        }
    }
    retry("the deletion of the old cluster", || {
        site.run(&format!("remote delete --cluster={old} --yes"))
    })?;
    has_all(&site, TOPIC)?;
    has_all(&site, "restored")?;
    println!(
        "  {} MiB were recovered and restored on disks with {} MiB",
        before.1 / MIB,
        disks.bytes()? / MIB
    );
    site.finish()
}

/// The size of the segments in a folder.
fn segment_bytes(folder: &Path) -> Result<u64> {
    let files = fs::read_dir(folder)?.flatten();
    let segments = files.filter(|file| file.path().extension().is_some_and(|it| it == "log"));
    // Retention may delete one meanwhile.
    Ok(segments
        .filter_map(|file| Some(file.metadata().ok()?.len()))
        .sum())
}

/// The step `tiered-outage`.
pub fn outage(bench: &Bench<'_>) -> Result<()> {
    const RETENTION_BYTES: u64 = 32 * MIB;
    /// The oldest segment, and the zeros that are written ahead.
    const SLACK_BYTES: u64 = 8 * MIB;
    let (_store, proxy, site) = start(bench, &[])?;
    site.run(&format!(
        "topic create {TOPIC} --partitions 1 {TIERED} --config retention.bytes={RETENTION_BYTES}"
    ))?;
    site.run(&format!("bench produce {TOPIC} --rate 2000 --seconds 5"))?;
    site.until_offloaded([TOPIC])?;

    proxy.set(Mode::Silent);
    let mut load = site
        .cluster
        .operator()
        .command(&format!("bench produce {TOPIC} --rate 500 --seconds 600"));
    let (mut producer, mut most_bytes) = (Guarded(load.stdout(Stdio::inherit()).spawn()?), 0);
    let status = loop {
        for node in 0..site.cluster.size() {
            most_bytes = most_bytes.max(segment_bytes(
                &site.cluster.data_dir(node).join(format!("{TOPIC}-0")),
            )?);
        }
        match producer.try_wait()? {
            Some(status) => break status,
            None => thread::sleep(Duration::from_secs(1)),
        }
    };
    ensure!(status.success(), "the load has failed ({status})");
    println!(
        "  a replica had at most {} MiB, with a retention of {} MiB",
        most_bytes / MIB,
        RETENTION_BYTES / MIB
    );
    ensure!(
        most_bytes <= RETENTION_BYTES + SLACK_BYTES,
        "that exceeds the retention"
    );
    ensure!(
        site.status()?.tiered(|it| it.overdue_bytes) > 0,
        "no overdue bytes are reported"
    );

    proxy.set(Mode::Healthy);
    site.until_copied()?;
    site.until_offloaded([TOPIC])?;
    let (_, bytes) = fetched(&site, TOPIC)?;
    ensure!(bytes >= RETENTION_BYTES, "only {bytes} bytes are left");
    site.finish()
}
