//! The step `slow`: producers do not wait for a disturbed store, and the copies catch up afterwards.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::Bench;
use super::ledger::Ledger;
use super::load::{self, Load};
use super::proxy::{Mode, Proxy};
use super::site::{Nodes, OFTEN, Site};
use super::stores::Store;
use crate::cluster::Cluster;
use crate::eos::clients::now;

/// Time under load for each state of the store.
const STRETCH: Duration = Duration::from_secs(10);
const INTERVAL_MS: u32 = 50;
/// A write that waits for the slow store takes longer than this.
const MAX_P99: Duration = Duration::from_secs(2);

pub fn run(bench: &Bench<'_>) -> Result<()> {
    without_store(bench)?;
    let store = Store::moto(bench)?;
    let proxy = Proxy::start(store.address)?;
    let mut site = Site::start(
        bench,
        Nodes::Three,
        store.url(),
        &store.options_through(proxy.address),
        &OFTEN,
    )?;
    let mut sender = start_sender(bench, &site.cluster, "sender")?;
    let mut times = Vec::new();
    for mode in [
        Mode::Healthy,
        Mode::Slow,
        Mode::Failing,
        Mode::Lying,
        Mode::Silent,
    ] {
        proxy.set(mode);
        let began = now();
        sender.work_for(STRETCH)?;
        times.push((mode, began..now()));
        ensure!(
            proxy.requests() > 0,
            "the store got no request in the mode {mode:?}"
        );
        proxy.set(Mode::Healthy);
        let repaired = now();
        site.until_copied()?;
        println!(
            "  {mode:?}: the copies have caught up after {:.1?}",
            Duration::from_nanos(now() - repaired)
        );
    }
    sender.stop()?;
    let ledger = sender.ledger()?;
    for (mode, time) in &times {
        check_waits(&format!("{mode:?}"), &ledger, time)?;
    }
    site.run("remote verify")?;
    println!(
        "  all {} records are back after a recovery",
        site.lose_and_compare()?
    );
    site.finish()
}

fn without_store(bench: &Bench<'_>) -> Result<()> {
    let cluster = Cluster::start_here(&bench.programs.dlog, &bench.folder.join("plain"), 3, &[])?;
    let mut sender = start_sender(bench, &cluster, "plain-sender")?;
    let began = now();
    sender.work_for(STRETCH)?;
    let time = began..now();
    sender.stop()?;
    check_waits("No store", &sender.ledger()?, &time)
}

fn start_sender<'a>(bench: &Bench<'a>, cluster: &Cluster, name: &str) -> Result<Load<'a>> {
    load::create_topics(cluster)?;
    let mut sender = Load::new(bench, cluster, name, 0)?;
    sender.add_sender(INTERVAL_MS)?;
    sender.work_for(Duration::ZERO)?;
    Ok(sender)
}

/// Checks that all writes of a time were acknowledged soon, and prints their waits.
fn check_waits(name: &str, ledger: &Ledger, time: &Range<u64>) -> Result<()> {
    let writes = ledger
        .writes
        .iter()
        .filter(|write| time.contains(&write.began));
    let waits = writes.map(|write| Some(Duration::from_nanos(write.done? - write.began)));
    let mut waits = waits
        .collect::<Option<Vec<_>>>()
        .with_context(|| format!("{name}: a write has failed"))?;
    ensure!(!waits.is_empty(), "{name}: nothing was written");
    waits.sort_unstable();
    let [p50, p99] = [50, 99].map(|percent| waits[waits.len() * percent / 100]);
    println!(
        "  {name}: {} writes, p50 {p50:.1?}, p99 {p99:.1?}",
        waits.len()
    );
    ensure!(p99 <= MAX_P99, "{name}: the p99 is above {MAX_P99:?}");
    Ok(())
}
