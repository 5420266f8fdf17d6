//! `cargo xtask instructions`: counts the instructions of the produce and fetch paths with callgrind, and compares them with a
//! stored baseline.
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
use dlog_test_clients::process::{is_installed, must};
use dlog_test_clients::server::{self, Server, ServerOptions};
use serde::Deserialize;

use crate::docs::read;

const BASELINE: &str = "xtask/instructions.json";

/// A count may exceed its baseline by this factor. The order of threads makes that of narrow produce requests vary by an eighth.
const MAX_GROWTH: f64 = 1.15;

/// The lowest count of so many produce loads is used. The threads that flush add more or less work, depending on their timing.
const PRODUCE_RUNS: usize = 4;

/// The numbers of partitions of the topics. A request has one batch of 1 kB for each partition.
const WIDTHS: [usize; 2] = [1, 100];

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
        None => server::build(root)?,
    };
    let program = options.server.as_ref().unwrap_or(&client);
    let counts =
        Profiled::start(program, &client, root.join("target/instructions"))?.count_all()?;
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

/// The names of the counts that have grown too much, or have no baseline.
fn grown<'a>(counts: &'a Counts, baseline: &Counts) -> Vec<&'a str> {
    let has_grown = |name, count: u64| {
        baseline
            .get(name)
            .is_none_or(|before| count as f64 > *before as f64 * MAX_GROWTH)
    };
    let grown = counts
        .iter()
        .filter(|(name, count)| has_grown(*name, **count));
    grown.map(|(name, _)| name.as_str()).collect()
}

/// A server that runs in callgrind.
struct Profiled<'a> {
    server: Server,
    client: &'a Path,
    folder: PathBuf,
    /// Number of profiles so far. Callgrind numbers their files from 1.
    profiles: usize,
}

impl<'a> Profiled<'a> {
    fn start(program: &Path, client: &'a Path, folder: PathBuf) -> Result<Self> {
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        let output = format!("--callgrind-out-file={}", folder.join("profile").display());
        let starter = ["valgrind", "--quiet", "--tool=callgrind", &output].map(OsString::from);
        let server = ServerOptions::of(program, folder.join("data"))
            .set("dlog.probe.interval.ms", 0)
            // Otherwise the speed of callgrind decides whether the journal is used.
            .set("dlog.journal.min.flushes.per.second", 0)
            .started_by(starter)
            .start()?;
        Ok(Self {
            server,
            client,
            folder,
            profiles: 0,
        })
    }

    fn count_all(mut self) -> Result<Counts> {
        let mut counts = Counts::new();
        for width in WIDTHS {
            let topic = format!("width-{width}");
            server::create_topic(self.client, &self.server.kafka.to_string(), &topic, width)?;
            let produce = format!(
                "produce {topic} --request-batches {width} --record-bytes 1000 --batch-records 1 --in-flight 1 --idempotent --seconds 2"
            );
            // Room for one batch of each partition, but not for two.
            let fetch = format!("fetch {topic} --partition-max-bytes 1500");
            // The first writes to a partition cost more than later ones.
            self.bench(&produce)?;
            let mut fewest = u64::MAX;
            for _ in 0..PRODUCE_RUNS {
                fewest = fewest.min(self.count(&produce)?);
            }
            counts.insert(format!("produce, {width} in a request"), fewest);
            counts.insert(format!("fetch, {width} in a request"), self.count(&fetch)?);
        }
        self.server.stop()?;
        fs::remove_dir_all(self.folder.join("data"))?;
        Ok(counts)
    }

    /// Runs `dlog bench` with the words of `line`. Returns the server's instructions for each record.
    fn count(&mut self, line: &str) -> Result<u64> {
        self.control("--zero")?;
        let records = self.bench(line)?;
        self.control("--dump")?;
        self.profiles += 1;
        let profile = read(&self.folder.join(format!("profile.{}", self.profiles)))?;
        let total = profile
            .lines()
            .find_map(|line| line.strip_prefix("totals:"));
        let total: u64 = total.context("the profile has no totals")?.trim().parse()?;
        total
            .checked_div(records)
            .context("the load has moved no records")
    }

    fn control(&self, order: &str) -> Result<()> {
        must(Command::new("callgrind_control").args([order, &self.server.pid().to_string()]))?;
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
        command.args(["--json", "--bootstrap", &self.server.kafka.to_string()]);
        Ok(serde_json::from_str::<Output>(&must(&mut command)?)?.records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_beyond_the_limit_and_a_missing_baseline_are_reported() {
        let counts = |counts: &[(&str, u64)]| -> Counts {
            let named = counts
                .iter()
                .map(|(name, count)| ((*name).to_owned(), *count));
            named.collect()
        };
        let baseline = counts(&[("less", 100), ("noise", 100), ("more", 100)]);
        let now = counts(&[("less", 50), ("noise", 114), ("more", 116), ("new", 1)]);
        assert_eq!(grown(&now, &baseline), ["more", "new"]);
    }
}
