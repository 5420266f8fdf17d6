//! The step `link`: no request of a backup or a recovery times out, although the large ones take longer than the time limit.

use std::time::Instant;

use anyhow::{Result, ensure};

use super::Bench;
use super::proxy::{Mode, Proxy};
use super::site::{NodeStatus, Nodes, Site};
use super::stores::Store;

const TOPIC: &str = "narrow";
/// About so many records of 1 KiB are written. They take 45 s through the link.
const RECORDS: usize = 2_800;
/// Without a tail and an automatic backup, the records cross the link once in each direction.
const SETTINGS: [(&str, &str); 2] = [
    ("dlog.backup.interval.ms", "0"),
    ("dlog.remote.tail.ms", "600000"),
];

pub fn run(bench: &Bench<'_>) -> Result<()> {
    let store = Store::gofakes3(bench)?;
    let proxy = Proxy::start(store.address)?;
    proxy.set(Mode::Narrow);
    let options = store.options_through(proxy.address);
    let mut site = Site::start(bench, Nodes::One, store.url(), &options, &SETTINGS)?;
    site.cluster.create_topic(TOPIC, 1)?;
    site.run(&format!(
        "bench produce {TOPIC} --rate {RECORDS} --seconds 1"
    ))?;
    let read = format!("consume {TOPIC} --from beginning --template %o\\n");
    let before = site.run(&read)?;

    let begun = Instant::now();
    site.back_up("narrow")?;
    println!("  the backup took {:.0?}", begun.elapsed());
    no_timeouts(&site)?;
    site.cluster.lose()?;
    let begun = Instant::now();
    site.recover(Some("narrow"))?;
    println!("  the recovery took {:.0?}", begun.elapsed());
    ensure!(
        before.lines().count() >= RECORDS * 9 / 10 && site.run(&read)? == before,
        "records are missing"
    );
    no_timeouts(&site)
}

fn no_timeouts(site: &Site) -> Result<()> {
    let status = site.status()?;
    let failed: u64 = status.nodes.iter().map(NodeStatus::failed_requests).sum();
    let log = site.cluster.log(0)?;
    ensure!(
        failed == 0 && !log.contains("no response for"),
        "requests have timed out: {status:?}"
    );
    Ok(())
}
