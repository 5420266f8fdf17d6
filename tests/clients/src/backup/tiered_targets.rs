//! The step `tiered-targets`: measures the reading and the recovery of offloaded records, with 30 ms added to each request.
//!
//! It prints ratios, and fails only if a measurement does. The store is gofakes3, which keeps its objects in memory.
//!
//! The proxy and the emulator run at the lowest priority, because real object storage takes no CPU time from a node.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::Bench;
use super::proxy::{Mode, Proxy};
use super::site::{Nodes, Site};
use super::stores::Store;
use super::targets::parallel_curl;
use crate::process::{Guarded, must};
use crate::{retry, usage};

const SETTINGS: [(&str, &str); 2] = [
    ("dlog.backup.interval.ms", "0"),
    ("log.retention.check.interval.ms", "500"),
];
const TIERED: &str = "--config remote.storage.enable=true";
/// The default of `dlog.remote.read.buffer.bytes`.
const BUDGET_MIB: f64 = 128.0;
/// Records of 1 KiB: 100 MiB a second.
const FILL: &str = "--rate 102400";
/// The load whose latency is measured.
const STEADY: &str = "--rate 2000 --batch-records 4 --seconds 8";
/// Number of rounds of a comparison. Its ratio is that of the medians.
const ROUNDS: usize = 5;

struct Stage {
    site: Site,
    proxy: Proxy,
    store: Store,
}

pub fn run(bench: &Bench<'_>) -> Result<()> {
    let stage = Stage::start(bench, Nodes::One)?;
    stage.reading()?;
    stage.outage()?;
    drop(stage);
    Stage::start(bench, Nodes::One)?.memory()?;
    let [offloaded, local] =
        [true, false].map(|is_tiered| Stage::start(bench, Nodes::Three)?.replacing(is_tiered));
    for (what, (offloaded, local)) in ["a new replica", "a recovery"]
        .iter()
        .zip(offloaded?.into_iter().zip(local?))
    {
        print_ratio(
            &format!("seconds for {what}, 90 % offloaded against nothing"),
            offloaded,
            local,
            "at most 0.25",
        );
    }
    Ok(())
}

fn print_ratio(what: &str, measured: f64, against: f64, aim: &str) {
    println!(
        "  {what}: {measured:.2} against {against:.2}, ratio {:.2}, aim {aim}",
        measured / against
    );
}

/// Measures two things in turns, and prints the ratio of their medians.
fn compare(
    what: &str,
    aim: &str,
    measured: impl Fn() -> Result<f64>,
    against: impl Fn() -> Result<f64>,
) -> Result<()> {
    let mut rounds = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        rounds[0].push(measured()?);
        rounds[1].push(against()?);
    }
    rounds
        .iter_mut()
        .for_each(|values| values.sort_by(f64::total_cmp));
    print_ratio(what, rounds[0][ROUNDS / 2], rounds[1][ROUNDS / 2], aim);
    println!("    rounds: {rounds:.1?}");
    Ok(())
}

impl Stage {
    fn start(bench: &Bench<'_>, nodes: Nodes) -> Result<Self> {
        let store = Store::gofakes3(bench)?;
        store.run_last()?;
        let proxy = Proxy::start(store.address)?;
        proxy.set(Mode::Distant);
        let site = Site::start(
            bench,
            nodes,
            store.url(),
            &store.options_through(proxy.address),
            &SETTINGS,
        )?;
        Ok(Self { site, proxy, store })
    }

    fn bench(&self, arguments: &str) -> Result<Value> {
        Ok(serde_json::from_str(
            &self.site.run(&format!("bench {arguments} --json"))?,
        )?)
    }

    fn p99_ms(&self, topic: &str) -> Result<f64> {
        let report = self.bench(&format!("produce {topic} {STEADY}"))?;
        Ok(report["latency_us"]["p99"]
            .as_f64()
            .context("there is no p99")?
            / 1e3)
    }

    /// Writes to a topic for some seconds.
    fn fill(&self, topic: &str, seconds: u32) -> Result<()> {
        self.bench(&format!("produce {topic} {FILL} --seconds {seconds}"))
            .map(drop)
    }

    /// Offloads the present records of a topic. Later ones stay on the disks.
    fn offload(&self, topic: &str) -> Result<()> {
        self.site.run(&format!(
            "topic alter {topic} {TIERED} --config local.retention.ms=1"
        ))?;
        self.site.until_offloaded([topic])?;
        self.site
            .run(&format!("topic alter {topic} --reset local.retention.ms"))
            .map(drop)
    }

    fn reading(&self) -> Result<()> {
        self.site.cluster.create_topic("old", 4)?;
        self.fill("old", 10)?;
        self.offload("old")?;
        let mut objects = self.store.objects()?;
        objects.retain(|url| url.contains("/topics/"));
        let megabytes = self.site.status()?.tiered(|it| it.offloaded_bytes) as f64 / 1e6;
        let download = || {
            let (mut curl, begun) = (parallel_curl(), Instant::now());
            for url in &objects {
                let url = url.replace(
                    &self.store.address.to_string(),
                    &self.proxy.address.to_string(),
                );
                curl.args([&url, "--output", "/dev/null"]);
            }
            must(&mut curl)?;
            Ok(megabytes / begun.elapsed().as_secs_f64())
        };
        let catch_up = || {
            self.bench("fetch old")?["mb_per_s"]
                .as_f64()
                .context("there is no rate")
        };
        compare(
            "MB/s of a catch-up against curl",
            "at least 0.8",
            catch_up,
            download,
        )?;

        self.site.cluster.create_topic("local", 4)?;
        self.fill("local", 10)?;
        self.site.cluster.create_topic("steady", 4)?;
        self.site.back_up("all-is-copied")?;
        let what =
            "ms for the p99 of produce, during a catch-up from the store against one from the disk";
        compare(
            what,
            "at most 1.2",
            || self.p99_while_reading("old"),
            || self.p99_while_reading("local"),
        )
    }

    fn p99_while_reading(&self, topic: &str) -> Result<f64> {
        let is_over = AtomicBool::new(false);
        let operator = self.site.cluster.operator();
        thread::scope(|scope| {
            let reader = scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    operator.run(&format!("bench fetch {topic}"))?;
                }
                anyhow::Ok(())
            });
            let p99 = self.p99_ms("steady");
            is_over.store(true, Ordering::Relaxed);
            reader.join().ok().context("the reader has panicked")??;
            p99
        })
    }

    fn outage(&self) -> Result<()> {
        self.site.run(&format!(
            "topic create tiered --partitions 4 {TIERED} --config local.retention.ms=1000"
        ))?;
        self.proxy.set(Mode::Silent);
        let what = "ms for the p99 of produce without the store, tiered against untiered";
        compare(
            what,
            "at most 1.1",
            || self.p99_ms("tiered"),
            || self.p99_ms("steady"),
        )
    }

    fn memory(mut self) -> Result<()> {
        self.site.cluster.create_topic("wide", 200)?;
        self.fill("wide", 10)?;
        self.offload("wide")?;
        // A new process has no free memory of the uploads.
        self.site.cluster.kill(0)?;
        self.site.revive(0)?;
        let pid = self.site.cluster.pid(0).context("the node is down")?;
        let (idle_mib, mut peak_mib) = (usage::anonymous_mib(pid)?, 0.0);
        let mut command = self
            .site
            .cluster
            .operator()
            .command("bench fetch wide --seconds 120");
        let mut reader = Guarded(command.stdout(Stdio::inherit()).spawn()?);
        while reader.try_wait()?.is_none() {
            peak_mib = usage::anonymous_mib(pid)?.max(peak_mib);
            thread::sleep(Duration::from_millis(10));
        }
        print_ratio(
            "MiB added by reading 200 partitions against the budget",
            peak_mib - idle_mib,
            BUDGET_MIB,
            "at most 1.5",
        );
        Ok(())
    }

    /// The seconds for which a topic of 2 GiB waits for a second replica, and for its recovery.
    fn replacing(mut self, is_tiered: bool) -> Result<[f64; 2]> {
        self.site
            .run("topic create moved --partitions 3 --replicas 1")?;
        self.fill("moved", 18)?;
        if is_tiered {
            self.offload("moved")?;
        }
        self.fill("moved", 2)?;
        self.site.back_up("all-is-copied")?;
        let begun = Instant::now();
        self.site.run("topic alter moved --replicas 2")?;
        retry("the new replicas", || {
            let partitions = self.site.described("moved")?;
            ensure!(
                partitions.iter().all(|it| it["in_sync"][1].is_number()),
                "{partitions:?}"
            );
            Ok(())
        })?;
        let replica = begun.elapsed().as_secs_f64();
        self.site.until_copied()?;
        self.site.cluster.lose()?;
        self.site.begin_recovery(None)?;
        let begun = Instant::now();
        self.site.cluster.join()?;
        self.site.until_restored()?;
        Ok([replica, begun.elapsed().as_secs_f64()])
    }
}
