//! `cargo xtask bench`: measures this server and a real Kafka in the same run with the same
//! clients.
//!
//! [`records`] is the main comparison: writes and reads of records. [`mod@duties`] measures other work of a broker, with
//! [`compaction`] and [`offsets`] in modules of their own, and [`tls`] the cost of encryption; both take their records from [`load`].
//! [`mirror`] measures moves from Kafka, beside [`mirror_maker`], [`keys`] measures key lookups, and [`checks`] the cost of
//! validating and verifying batches.
//! [`brokers`] starts both brokers. [`machine`] describes the machine and keeps the page cache as full as after a long uptime.
//! [`report`] computes medians and saves the reports.

mod brokers;
mod checks;
mod compaction;
mod duties;
mod keys;
mod load;
mod machine;
mod mirror;
mod mirror_maker;
mod offsets;
mod records;
mod report;
mod tls;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use clap::builder::ArgPredicate;

use brokers::{Brokers, Kind, Programs};
use dlog_test_clients::kafka::{Distribution, ReleaseLine};
use dlog_test_clients::server;
use duties::{Measurement, wants};
use machine::Filler;
use records::RecordOptions;

/// The directory for results and temporary data, relative to the repository.
const DIRECTORY: &str = "target/bench";

/// Options of `cargo xtask bench`.
#[derive(Clone, Debug, Args)]
pub struct BenchOptions {
    /// Rounds; each result is a median over them. 2 by default in a comparison of builds.
    #[arg(
        long,
        default_value_t = 3,
        default_value_ifs([
            ("complete", "true".into(), "3"),
            ("against", ArgPredicate::IsPresent, "2"),
            ("against_dist", ArgPredicate::IsPresent, "2"),
        ]),
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    pub rounds: u32,
    /// Seconds of a round; 4 by default with --duties and --tls, and 3 in a comparison of builds.
    #[arg(
        long,
        default_value_t = 20,
        default_value_ifs([
            ("duties", "true".into(), "4"),
            ("tls", "true".into(), "4"),
            ("complete", "true".into(), "20"),
            ("against", ArgPredicate::IsPresent, "3"),
            ("against_dist", ArgPredicate::IsPresent, "3"),
        ]),
        value_parser = clap::value_parser!(u64).range(1..=60)
    )]
    pub seconds: u64,
    /// The dlog binary that serves, such as an old release; by default the client.
    #[arg(long, value_name = "PATH")]
    pub server: Option<PathBuf>,
    /// The dlog binary that sends the loads; by default one is built with the profile dist. Beside another build it is --server.
    #[arg(long, value_name = "PATH")]
    pub client: Option<PathBuf>,
    /// A setting of the dlog server; may be repeated. The build of --against does not get it.
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = setting)]
    pub settings: Vec<(String, String)>,
    #[command(flatten)]
    pub records: RecordOptions,
    /// Only measure the cost of a bare loop of sendfile, the baseline of fetches.
    #[arg(long)]
    pub baseline: bool,
    /// Measure transactions, rebalances, compaction and idle clients instead of records. Kafka's warm-up is short, so the ratios may
    /// flatter dlog.
    #[arg(long)]
    pub duties: bool,
    /// With --duties, only these measurements.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        requires = "duties",
        conflicts_with = "write"
    )]
    pub only: Vec<Measurement>,
    /// Measure both brokers with and without TLS and authentication. Kafka is not warmed up, so the ratios may flatter dlog.
    #[arg(long, conflicts_with = "duties")]
    pub tls: bool,
    /// Measure a mirror from Kafka, beside MirrorMaker 2.
    #[arg(long, conflicts_with_all = ["duties", "tls"])]
    pub mirror: bool,
    /// Measure key lookups in 1 GB and 10 GB, beside scans and NATS.
    #[arg(long, conflicts_with_all = ["duties", "tls", "mirror"])]
    pub keys: bool,
    /// Measure the cost of validating batches, verifying reads and confirming lookups, beside the build of --against and Kafka.
    #[arg(long, requires = "against", conflicts_with_all = ["duties", "tls", "mirror", "keys"])]
    pub checks: bool,
    /// Also save the report in target/bench, as records.md with performance.svg, or under the name of the mode, such as keys.md.
    #[arg(long)]
    pub write: bool,
}

fn setting(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').context("NAME=VALUE is expected")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn find(program: &Path) -> Result<PathBuf> {
    let found = program.canonicalize();
    found.with_context(|| format!("cannot find {}", program.display()))
}

impl BenchOptions {
    /// Finds, builds or fetches the programs of a run.
    fn programs(&self, root: &Path) -> Result<Programs> {
        Ok(Programs {
            distribution: Some(Distribution::fetch(root, ReleaseLine::Newest)?),
            ..self.own_programs(root)?
        })
    }

    /// As [`Self::programs`], without Kafka.
    fn own_programs(&self, root: &Path) -> Result<Programs> {
        let client = match (&self.client, &self.server) {
            (Some(client), _) => find(client)?,
            (None, Some(server)) if self.records.has_other_build() => find(server)?,
            (None, _) => server::build_for_distribution(root)?,
        };
        Ok(Programs {
            server: find(self.server.as_ref().unwrap_or(&client))?,
            server_settings: self.settings.clone(),
            client,
            java: "java".into(),
            distribution: None,
        })
    }
}

/// Runs the chosen measurements; prints the tables.
///
/// # Errors
/// When a broker or a client fails.
pub fn run(root: &Path, options: &BenchOptions) -> Result<()> {
    let folder = root.join(DIRECTORY);
    fs::create_dir_all(&folder)?;
    if options.baseline {
        let baseline = machine::sendfile_baseline(&folder)?;
        println!("a bare loop of sendfile over loopback: {baseline:.2} CPU s/GiB");
        Ok(())
    } else if options.tls {
        tls::run(root, &folder, &options.programs(root)?, options)
    } else if options.mirror {
        mirror::run(root, &folder, options.programs(root)?, options)
    } else if options.keys {
        keys::run(root, &folder, &options.own_programs(root)?, options)
    } else if let (true, Some(old)) = (options.checks, &options.records.against) {
        checks::run(
            root,
            &folder,
            &options.programs(root)?,
            &find(old)?,
            options,
        )
    } else if options.duties {
        let brokers = Brokers::new(&folder, options.programs(root)?)?;
        duties(root, &folder, brokers, options)
    } else {
        records::run(root, &folder, options)
    }
}

/// Runs the measurements of `--duties`.
fn duties(root: &Path, folder: &Path, brokers: Brokers, options: &BenchOptions) -> Result<()> {
    let brokers = brokers.with(&duties::SETTINGS);
    println!("filling the page cache");
    let filler = Filler::create(folder)?;
    let running = [brokers.start(Kind::Dlog)?, brokers.start(Kind::Kafka)?];
    for broker in &running {
        println!("warming up {:?}", broker.kind);
        load::warm_up(&brokers, broker, Duration::from_secs(options.seconds * 2))?;
    }
    let (rounds, seconds) = (options.rounds, options.seconds);
    let mut figures = duties::run(&brokers, &running, &filler, options)?;
    if wants(&options.only, Measurement::Effect) {
        let time = Duration::from_secs(seconds);
        figures.extend(compaction::effect(&brokers, &running, rounds, time)?);
    }
    if wants(&options.only, Measurement::Offsets) {
        figures.push(offsets::loading(&brokers, running)?);
    } else {
        for broker in running {
            broker.stop()?;
        }
    }
    let about = [
        machine::describe(folder),
        format!(
            "dlog {} and Apache Kafka {} (1 GiB heap), default settings but `log.cleaner.backoff.ms=100`, side by side on the loopback address, {rounds} rounds of {seconds} s, medians",
            env!("CARGO_PKG_VERSION"),
            brokers.programs.kafka()?.version,
        ),
    ];
    let markdown = report::duties_markdown(&about, &figures)?;
    println!("\n{markdown}");
    if options.write {
        report::save(root, "duties.md", &markdown)?;
    }
    Ok(())
}
