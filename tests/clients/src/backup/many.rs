//! The step `many`: 5,000 idle partitions cost about a request a day each, and 1,000 that move at once are copied in time.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::Bench;
use super::site::{Nodes, Site};
use super::stores::Store;
use crate::operator::input;
use crate::process::must;
use crate::retry;

const TOPIC: &str = "many";
/// Number of records that are written at a time.
const RECORDS: usize = 25_000;
const IDLE_PARTITIONS: u64 = 5_000;
/// The partitions of the whole cluster. Each of its three nodes leads a third.
const MOVING_PARTITIONS: usize = 3_000;
/// The length of a day for the nodes, and the number of days that are counted.
const DAY: Duration = Duration::from_secs(20);
const DAYS: u32 = 3;
/// A read a day and a list a week, and room for the chance in their times.
const MAX_REQUESTS_PER_DAY: f64 = 1.5;

pub fn run(bench: &Bench<'_>) -> Result<()> {
    idle(bench)?;
    moving(bench)
}

/// Writes records with so many keys that nearly each partition gets one.
fn write(site: &Site) -> Result<()> {
    let lines: Vec<_> = (0..RECORDS).map(|key| format!("{key}:value")).collect();
    let mut command = (site.cluster.operator()).command(&format!("produce {TOPIC} -k :"));
    must(command.stdin(input(&lines.join("\n"))?)).map(drop)
}

fn idle(bench: &Bench<'_>) -> Result<()> {
    let store = Store::gofakes3(bench)?;
    let delay_ms = (8 * DAY).as_millis().to_string();
    let settings = [
        ("dlog.remote.delete.delay.ms", delay_ms.as_str()),
        ("dlog.backup.interval.ms", "0"),
    ];
    let site = Site::start(bench, Nodes::One, store.url(), &store.options(), &settings)?;
    site.cluster.create_topic(TOPIC, IDLE_PARTITIONS as usize)?;
    write(&site)?;
    site.back_up("all-in-segments")?;
    let requests = || Ok::<_, anyhow::Error>(site.status()?.nodes[0].requests());
    let before = requests()?;
    thread::sleep(DAY * DAYS);
    let per_day = (requests()? - before) as f64 / (IDLE_PARTITIONS * u64::from(DAYS)) as f64;
    println!("  {IDLE_PARTITIONS} idle partitions: {per_day:.2} requests a day each");
    ensure!(per_day <= MAX_REQUESTS_PER_DAY, "these are too many");
    Ok(())
}

fn moving(bench: &Bench<'_>) -> Result<()> {
    let store = Store::gofakes3(bench)?;
    let mut site = Site::start(bench, Nodes::Three, store.url(), &store.options(), &[])?;
    site.cluster.create_topic(TOPIC, MOVING_PARTITIONS)?;
    site.cluster.until_whole()?;
    write(&site)?;
    site.cluster.kill(0)?;
    site.cluster.until_others_lead()?;
    write(&site)?;

    // The node gets its partitions back as soon as it is in sync.
    site.revive(0)?;
    let places = site.cluster.places()?;
    retry("the partitions to move", || {
        let partitions = site.cluster.partitions(TOPIC)?.into_iter();
        let led = partitions
            .filter(|one| places.get(&one.leader) == Some(&0))
            .count();
        ensure!(led >= MOVING_PARTITIONS / 3, "the node leads {led}");
        Ok(())
    })?;
    write(&site)?;
    let written = Instant::now();
    site.until_copied()?;
    println!(
        "  {} partitions have moved to one node; their next records are in the store after {:.1?}",
        MOVING_PARTITIONS / 3,
        written.elapsed()
    );
    let operator = site.cluster.operator();
    let offsets = || {
        let lines = operator.run(&format!(
            "consume {TOPIC} --from beginning --template %p,%o\\n"
        ))?;
        let mut lines: Vec<_> = lines.lines().map(str::to_owned).collect();
        lines.sort_unstable();
        Ok::<_, anyhow::Error>(lines)
    };
    let before = offsets()?;
    ensure!(
        before.len() == 3 * RECORDS,
        "there are {} records",
        before.len()
    );
    site.cluster.lose()?;
    site.recover(None)?;
    ensure!(before == offsets()?, "the records differ");
    println!("  all {} records are back", before.len());
    Ok(())
}
