//! `cargo xtask instructions`: counts the instructions of the produce and fetch paths with callgrind, and compares them with a
//! stored baseline. The count of a replicated request is the sum over three nodes.
//!
//! Unlike times, the counts hardly depend on other programs of the machine. They do depend on the compiler, the profile and the
//! processor's architecture, and they leave out the kernel.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use dlog_test_clients::cluster;
use dlog_test_clients::network::Network;
use dlog_test_clients::process::{is_installed, must};
use dlog_test_clients::server::{self, Launched, ServerOptions};
use serde::Deserialize;

use crate::docs::read;

const BASELINE: &str = "xtask/instructions.json";

/// A count may exceed its baseline by this factor. The order of threads makes that of narrow produce requests vary by an eighth.
const MAX_GROWTH: f64 = 1.15;

/// The lowest count of so many produce loads is used. The threads that flush add more or less work, depending on their timing.
const PRODUCE_RUNS: usize = 4;

/// The numbers of partitions of the topics. A request has one batch of 1 kB for each partition.
const WIDTHS: [usize; 2] = [1, 100];

/// Nodes of the cluster for replicated requests. Each has a replica of each partition.
const REPLICAS: usize = 3;

/// Batches in a replicated request. With few batches, the count would mostly be that of heartbeats and timers.
const REPLICATED_WIDTH: usize = 100;

/// Seconds of a produce load, for each node. The nodes share the cores, so a cluster needs longer for as many requests.
const PRODUCE_SECONDS_PER_NODE: usize = 2;

/// Instructions for each batch, by the name of the load.
type Counts = BTreeMap<String, u64>;

/// Options of `cargo xtask instructions`.
#[derive(Clone, Debug, Args)]
pub struct InstructionsOptions {
    /// The dlog program that serves; by default the client.
    #[arg(long, value_name = "PATH")]
    server: Option<PathBuf>,
    /// The dlog program that sends the loads; by default one is built with the profile release.
    #[arg(long, value_name = "PATH")]
    client: Option<PathBuf>,
    /// Store the counts as the new baseline.
    #[arg(long)]
    write: bool,
}

/// Counts, and prints the counts beside the baseline.
///
/// # Errors
/// When a count has grown too much, or a program fails.
pub fn run(root: &Path, options: &InstructionsOptions) -> Result<()> {
    ensure!(
        is_installed("valgrind", "--version"),
        "valgrind is not installed"
    );
    let client = match &options.client {
        Some(path) => path.clone(),
        None => server::build_release(root)?,
    };
    let program = options.server.as_ref().unwrap_or(&client);
    let folder = root.join("target/instructions");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    let start = |name, nodes| Profiled::start(program, &client, folder.join(name), nodes);
    let mut counts = start("single", 1)?.count_single()?;
    counts.insert(
        format!("replicated produce, {REPLICATED_WIDTH} in a request"),
        start("replicated", REPLICAS)?.count_replicated()?,
    );
    let path = root.join(BASELINE);
    if options.write {
        fs::write(&path, serde_json::to_string_pretty(&counts)? + "\n")?;
    }
    let baseline: Counts = serde_json::from_str(&read(&path)?).context(BASELINE)?;
    for (name, count) in &counts {
        let before = baseline.get(name).map_or("none".to_owned(), u64::to_string);
        println!("  {name}: {count} instructions for a batch, baseline {before}");
    }
    let grown = grown(&counts, &baseline);
    ensure!(
        grown.is_empty(),
        "above the baseline: {}. callgrind_annotate shows the profiles in target/instructions; --write accepts the counts",
        grown.join("; ")
    );
    Ok(())
}

/// The names of the counts that have grown too much. A count without a baseline is not checked.
fn grown<'a>(counts: &'a Counts, baseline: &Counts) -> Vec<&'a str> {
    let has_grown = |name, count: u64| {
        baseline
            .get(name)
            .is_some_and(|before| count as f64 > *before as f64 * MAX_GROWTH)
    };
    let grown = counts
        .iter()
        .filter(|(name, count)| has_grown(*name, **count));
    grown.map(|(name, _)| name.as_str()).collect()
}

/// Nodes that run in callgrind.
struct Profiled<'a> {
    nodes: Vec<Launched>,
    /// Reserves the addresses of the nodes.
    _network: Network,
    bootstrap: String,
    client: &'a Path,
    folder: PathBuf,
    /// Number of profiles of each node so far. Callgrind numbers their files from 1.
    profiles: usize,
}

impl<'a> Profiled<'a> {
    fn start(program: &Path, client: &'a Path, folder: PathBuf, count: usize) -> Result<Self> {
        let network = Network::loopback(count);
        let addresses = |port: u16| -> Vec<_> {
            (0..count)
                .map(|node| format!("{}:{port}", network.address(node)))
                .collect()
        };
        let (kafka, peers) = (addresses(9092), addresses(9093));
        let mut nodes = Vec::new();
        for node in 0..count {
            let output = format!("--callgrind-out-file={}/profile-{node}", folder.display());
            let starter = ["valgrind", "--quiet", "--tool=callgrind", &output].map(OsString::from);
            let mut options = ServerOptions::of(program, folder.join(format!("data/{node}")))
                .set("kafka", &kafka[node])
                .set("dlog.probe.interval.ms", 0)
                // Otherwise the speed of callgrind decides whether the journal is used.
                .set("dlog.journal.min.flushes.per.second", 0);
            if count > 1 {
                options = options
                    .set("peer", &peers[node])
                    .set("join", peers.join(","))
                    // Nodes in callgrind are slow, but must keep their partitions.
                    .set("broker.session.timeout.ms", 60_000)
                    .set("replica.lag.time.max.ms", 60_000)
                    .set("dlog.degraded.auto", false);
            }
            nodes.push(options.started_by(starter).launch()?);
        }
        for node in &mut nodes {
            node.ready()?;
        }
        Ok(Self {
            nodes,
            _network: network,
            bootstrap: kafka.join(","),
            client,
            folder,
            profiles: 0,
        })
    }

    fn count_single(mut self) -> Result<Counts> {
        let mut counts = Counts::new();
        for width in WIDTHS {
            let topic = format!("width-{width}");
            server::create_topic(self.client, &self.bootstrap, &topic, width)?;
            let produce = self.count_produce(&topic, width)?;
            counts.insert(format!("produce, {width} in a request"), produce);
            // Room for one batch of each partition, but not for two.
            let fetch = self.count(&format!("fetch {topic} --partition-max-bytes 1500"))?;
            counts.insert(format!("fetch, {width} in a request"), fetch);
        }
        self.remove()?;
        Ok(counts)
    }

    fn count_replicated(mut self) -> Result<u64> {
        // Each node leads the partitions of one request.
        let (topic, partitions) = ("replicated", REPLICATED_WIDTH * REPLICAS);
        cluster::until_whole(self.client, &self.bootstrap)?;
        server::create_topic(self.client, &self.bootstrap, topic, partitions)?;
        cluster::until_whole(self.client, &self.bootstrap)?;
        let count = self.count_produce(topic, REPLICATED_WIDTH)?;
        self.remove()?;
        Ok(count)
    }

    /// Kills the nodes, and deletes their data. The profiles stay.
    fn remove(self) -> Result<()> {
        drop(self.nodes);
        Ok(fs::remove_dir_all(self.folder.join("data"))?)
    }

    fn count_produce(&mut self, topic: &str, width: usize) -> Result<u64> {
        let seconds = PRODUCE_SECONDS_PER_NODE * self.nodes.len();
        let produce = format!(
            "produce {topic} --request-batches {width} --record-bytes 1000 --batch-records 1 --in-flight 1 --idempotent --seconds {seconds}"
        );
        // The first writes to a partition cost more than later ones.
        self.bench(&produce)?;
        let mut fewest = u64::MAX;
        for _ in 0..PRODUCE_RUNS {
            fewest = fewest.min(self.count(&produce)?);
        }
        Ok(fewest)
    }

    /// Runs `dlog bench` with the words of `line`. Returns the instructions of all nodes for each record.
    fn count(&mut self, line: &str) -> Result<u64> {
        self.control("--zero")?;
        let records = self.bench(line)?;
        self.control("--dump")?;
        self.profiles += 1;
        let mut sum = 0;
        for node in 0..self.nodes.len() {
            let name = format!("profile-{node}.{}", self.profiles);
            let profile = read(&self.folder.join(name))?;
            let total = profile
                .lines()
                .find_map(|line| line.strip_prefix("totals:"));
            sum += total
                .context("the profile has no totals")?
                .trim()
                .parse::<u64>()?;
        }
        sum.checked_div(records)
            .context("the load has moved no records")
    }

    fn control(&self, order: &str) -> Result<()> {
        let pids = self.nodes.iter().map(|node| node.pid().to_string());
        must(Command::new("callgrind_control").arg(order).args(pids))?;
        Ok(())
    }

    /// Runs `dlog bench`, and returns the number of records.
    fn bench(&self, line: &str) -> Result<u64> {
        #[derive(Deserialize)]
        struct Output {
            records: u64,
        }
        let mut command = Command::new(self.client);
        command.arg("bench").args(line.split_whitespace());
        command.args(["--json", "--bootstrap", &self.bootstrap]);
        Ok(serde_json::from_str::<Output>(&must(&mut command)?)?.records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_growth_beyond_the_limit_is_reported() {
        let counts = |counts: &[(&str, u64)]| -> Counts {
            let named = counts
                .iter()
                .map(|(name, count)| ((*name).to_owned(), *count));
            named.collect()
        };
        let baseline = counts(&[("less", 100), ("noise", 100), ("more", 100)]);
        let now = counts(&[("less", 50), ("noise", 114), ("more", 116), ("new", 1)]);
        assert_eq!(grown(&now, &baseline), ["more"]);
    }
}
