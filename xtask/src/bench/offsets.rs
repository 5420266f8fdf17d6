//! Measures the time after SIGKILL until a broker serves the committed offsets of all groups again.

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::brokers::{Broker, Brokers};
use super::report::BrokerFigure;

/// Partitions of the topic, and groups that have an offset in each: a million offsets.
const OFFSETS: (u32, u32) = (1_000, 1_000);
/// Groups that commit concurrently.
const CONCURRENT_COMMITS: usize = 4;
/// How long loading may take.
const LOADING_TIMEOUT: Duration = Duration::from_secs(180);

/// Kills both brokers, starts them again, and measures the time from the first answer of any kind
/// until all groups are listed. The start of the process is measured elsewhere.
pub(super) fn loading(brokers: &Brokers, running: [Broker; 2]) -> Result<BrokerFigure> {
    let mut times_ms = [0.0; 2];
    for (broker, time_ms) in running.into_iter().zip(&mut times_ms) {
        let kind = broker.kind;
        println!("loading offsets, {kind:?}");
        commit(brokers, &broker).with_context(|| format!("offsets of {kind:?}"))?;
        broker.kill()?;
        let again = brokers.start(kind)?;
        let answered = Instant::now();
        while listed(brokers, &again) < OFFSETS.1 as usize {
            if answered.elapsed() > LOADING_TIMEOUT {
                bail!("{kind:?} does not list all groups");
            }
            thread::sleep(Duration::from_millis(5));
        }
        *time_ms = answered.elapsed().as_secs_f64() * 1e3;
        println!("  {time_ms:.0} ms");
        again.stop()?;
    }
    let [dlog, kafka] = times_ms;
    let count = OFFSETS.0 * OFFSETS.1;
    Ok(BrokerFigure {
        name: format!("{count} offsets served after SIGKILL, ms after the first response"),
        dlog,
        kafka,
    })
}

/// Every group commits an offset in every partition.
fn commit(brokers: &Brokers, broker: &Broker) -> Result<()> {
    brokers.create_topic_with(broker, "wide", OFFSETS.0, [])?;
    let next = AtomicU32::new(0);
    let work = || -> Result<()> {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= OFFSETS.1 {
                return Ok(());
            }
            let group = format!("wide-{number}");
            let place = ["--topic", "wide", "--to-latest", "--execute", "--json"];
            let arguments = [&["group", "reset-offsets", &group][..], &place].concat();
            brokers.dlog(broker, &arguments)?;
        }
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..CONCURRENT_COMMITS).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| {
            worker
                .join()
                .unwrap_or_else(|_| bail!("a worker of the load failed"))
        })
    })
}

/// Number of groups that the broker lists; 0 while it is still loading.
fn listed(brokers: &Brokers, broker: &Broker) -> usize {
    let output = brokers.dlog(broker, &["group", "list", "--json"]);
    output.map_or(0, |output| {
        let ours = output.lines().filter(|line| line.contains("\"wide-"));
        ours.count()
    })
}
