//! The steps `lost` and `backup`: three nodes lose their disks under load, and a new cluster takes their addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::Bench;
use super::ledger::{Ledger, Records};
use super::load::{self, INPUTS, Load};
use super::proxy::{Mode, Proxy};
use super::site::{Nodes, Site};
use super::stores::Store;
use crate::eos::clients::now;
use crate::eos::programs::Library;
use crate::retry;

/// The promise of `docs/BACKUPS.md`: older records survive the loss of all disks.
const MAX_LOSS: Duration = Duration::from_secs(15);
/// The least offset of a record that was written after a recovery.
const OFFSET_GAP: i64 = 1_000_000_000;
/// Time under load between two events of a step.
const STRETCH: Duration = Duration::from_secs(3);
/// Time between two inputs of a partition. The transformers keep up with it on a busy machine.
const INTERVAL_MS: u32 = 200;
/// Number of backups under load. The cluster is recovered from the last one.
const BACKUPS: usize = 10;

/// The step `lost`.
pub fn newest_state(bench: &Bench<'_>) -> Result<()> {
    let store = Store::moto(bench)?;
    let proxy = Proxy::start(store.address)?;
    let mut site = Site::start(
        bench,
        Nodes::Three,
        store.url(),
        &store.options_through(proxy.address),
        &[],
    )?;
    let (mut writers, readers) = start_load(bench, &site)?;
    // The records up to here go into segments, and later ones into tails.
    site.back_up("early")?;
    writers.work_for(MAX_LOSS + STRETCH * rand::random_range(1..=4))?;
    change_leaders(&mut site, &mut writers)?;
    let lost_at = now();
    let ledger = lose(&mut site, writers)?;

    let begun = Instant::now();
    site.begin_recovery(None)?;
    proxy.set(Mode::WithoutTails);
    site.cluster.join()?;
    kill_during_restore(&mut site, &proxy)?;
    site.until_restored()?;
    println!(
        "  recovered in {:.1?}, with the kill of a node",
        begun.elapsed()
    );

    let records = load::read(&site.cluster)?;
    ledger.check_origins(&records)?;
    let first_loss = ledger.first_loss(&records).unwrap_or(lost_at);
    let loss = Duration::from_nanos(lost_at.saturating_sub(first_loss));
    println!(
        "  {} records are back; the oldest lost write was {loss:.1?} old; {} transactions are there in part",
        records.len(),
        ledger.partial(&records).len()
    );
    ensure!(loss <= MAX_LOSS, "more than the last {MAX_LOSS:?} are lost");
    go_on(bench, &site, readers, OFFSET_GAP)?;
    site.finish()
}

/// The step `backup`.
pub fn from_backup(bench: &Bench<'_>) -> Result<()> {
    let store = Store::gofakes3(bench)?;
    let mut site = Site::start(bench, Nodes::Three, store.url(), &store.options(), &[])?;
    let (mut writers, readers) = start_load(bench, &site)?;
    let (mut times, mut name) = (Vec::new(), String::new());
    for number in 0..BACKUPS {
        name = format!("under-load-{number}");
        let began = now();
        site.back_up(&name)?;
        times.push(began..now());
        writers.work_for(Duration::ZERO)?;
    }
    change_leaders(&mut site, &mut writers)?;
    site.run(&format!("backup verify {name}"))?;
    let ledger = lose(&mut site, writers)?;
    check_commits(&ledger, &times)?;

    site.recover(Some(&name))?;
    let records = load::read(&site.cluster)?;
    ledger.check_origins(&records)?;
    let partial = ledger.partial(&records);
    ensure!(
        partial.is_empty(),
        "transactions are there in part: {partial:?}"
    );
    let time = times.last().context("there is no backup")?;
    let first_loss = ledger
        .first_loss(&records)
        .context("the backup has later writes")?;
    ensure!(
        first_loss >= time.start,
        "the backup lacks a write from before its begin"
    );
    println!(
        "  {} records are back, and no transaction in part",
        records.len()
    );
    // The offsets of the groups agree with their outputs, so old inputs have one output, too.
    go_on(bench, &site, readers, 0)?;
    site.finish()
}

/// Starts writers and readers, and waits until all of them work.
fn start_load<'a>(bench: &Bench<'a>, site: &Site) -> Result<(Load<'a>, Load<'a>)> {
    load::create_topics(&site.cluster)?;
    let mut writers = Load::new(bench, &site.cluster, "old-writers", 0)?;
    writers.add_sender(INTERVAL_MS)?;
    writers.add_transformers()?;
    let mut readers = Load::new(bench, &site.cluster, "readers", 0)?;
    readers.add_listeners("kept")?;
    readers.add_watchers()?;
    readers.work_for(Duration::ZERO)?;
    writers.work_for(STRETCH)?;
    Ok((writers, readers))
}

/// Kills a node and starts it again. So the readers know leader epochs that the store may lack.
fn change_leaders(site: &mut Site, writers: &mut Load<'_>) -> Result<()> {
    let node = rand::random_range(0..site.cluster.size());
    site.cluster.kill(node)?;
    site.cluster.until_others_lead()?;
    site.cluster.launch(node)?;
    site.cluster.until_ready()?;
    writers.work_for(Duration::ZERO)
}

/// Kills the nodes, and then the writers, which must not outlive their cluster.
fn lose(site: &mut Site, writers: Load<'_>) -> Result<Ledger> {
    site.cluster.lose()?;
    writers.kill()
}

/// Kills a node that has restored some of its records, and starts it again.
fn kill_during_restore(site: &mut Site, proxy: &Proxy) -> Result<()> {
    retry("all nodes to restore their segments", || {
        let status = site.status()?;
        let begun = status.nodes.iter().filter(|node| node.restored_bytes > 0);
        ensure!(
            begun.count() == site.cluster.size() && !status.restoring.is_empty(),
            "{status:?}"
        );
        Ok(())
    })?;
    let node = rand::random_range(0..site.cluster.size());
    println!("  killing node {node} during the restore");
    site.cluster.kill(node)?;
    proxy.set(Mode::Healthy);
    site.cluster.launch(node)?;
    site.cluster.until_ready()
}

/// Checks that all commits that began during the backups have succeeded.
fn check_commits(ledger: &Ledger, backups: &[Range<u64>]) -> Result<()> {
    let mut waits = Vec::new();
    let is_during_backup = |at: &u64| backups.iter().any(|backup| backup.contains(at));
    for write in &ledger.writes {
        if let Some(asked) = write.committing.filter(is_during_backup) {
            let done = write
                .done
                .with_context(|| format!("a commit failed during a backup: {write:?}"))?;
            waits.push(Duration::from_nanos(done - asked));
        }
    }
    let longest = waits
        .iter()
        .max()
        .context("no commit began during a backup")?;
    println!(
        "  {} commits began during {} backups; the longest took {longest:.1?}",
        waits.len(),
        backups.len()
    );
    Ok(())
}

/// Writes new inputs to the recovered cluster. The readers that kept running and new ones must get all of them. The restarted
/// transformers must write one output for each input from the offset `exact_from` on.
fn go_on(bench: &Bench<'_>, site: &Site, mut readers: Load<'_>, exact_from: i64) -> Result<()> {
    let mut sender = Load::new(bench, &site.cluster, "new-sender", 1)?;
    sender.add_sender(INTERVAL_MS)?;
    let mut transformers = Load::new(bench, &site.cluster, "new-transformers", 2)?;
    transformers.add_transformers()?;
    sender.work_for(STRETCH)?;
    transformers.work_for(STRETCH)?;
    sender.stop()?;
    let ledger = sender.ledger()?;
    let new: BTreeSet<_> = ledger
        .done_in(0..now())
        .flat_map(|write| write.values.clone())
        .collect();
    readers.until_read(&new)?;
    readers.stop()?;

    let records = retry("one output for each input", || {
        transformers.attend()?;
        let records = load::read(&site.cluster)?;
        check_outputs(&records, exact_from).map(|()| records)
    })?;
    transformers.stop()?;
    let is_after_gap = |value| {
        records
            .get(value)
            .is_some_and(|record| record.offset >= OFFSET_GAP)
    };
    ensure!(
        new.iter().all(is_after_gap),
        "a new input is missing, or lies before the gap"
    );

    let inputs = records
        .iter()
        .filter(|(_, record)| record.log.starts_with(INPUTS));
    let mut late = Load::new(bench, &site.cluster, "new-readers", 0)?;
    late.add_listeners("late")?;
    late.until_read(&inputs.map(|(value, _)| *value).collect())?;
    println!(
        "  running, restarted and new consumers have read all {} new inputs",
        new.len()
    );
    late.stop()
}

/// Checks that each library has exactly one output for each input from an offset on, and no others for those offsets.
fn check_outputs(records: &Records, from: i64) -> Result<()> {
    for topic in Library::ALL.map(load::outputs) {
        // Outputs minus inputs, by the key that names the input.
        let mut surplus = BTreeMap::<String, i32>::new();
        for (value, record) in records {
            let (name, partition) = record
                .log
                .rsplit_once('-')
                .context("a log without a partition")?;
            if name == INPUTS && record.offset >= from {
                *surplus
                    .entry(format!("{partition}:{}:{value}", record.offset))
                    .or_default() -= 1;
            } else if name == topic {
                let offset: i64 = record
                    .key
                    .split(':')
                    .nth(1)
                    .context("a key without an offset")?
                    .parse()?;
                *surplus.entry(record.key.clone()).or_default() += i32::from(offset >= from);
            }
        }
        surplus.retain(|_, count| *count != 0);
        ensure!(
            surplus.is_empty(),
            "{topic} differs for {} inputs, first {:?}",
            surplus.len(),
            surplus.first_key_value()
        );
    }
    Ok(())
}
