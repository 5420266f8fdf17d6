//! `dlog-sim`: runs simulations, and repeats a failed one. `cargo xtask sim` builds and starts it.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use clap::{Args, Parser, value_parser};
use dlog_env::SplitMix;
use dlog_sim::search::{self, MET};
use dlog_sim::{Feature, Features, Options, Outcome, shown_ms, simulate};
#[cfg(feature = "planted")]
use dlog_storage::planted::Fault;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// Limit of the real time of a simulation. A longer one hangs.
const RUN_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs whole servers with their clients, each run from one seed.
#[derive(Debug, Parser)]
struct Arguments {
    /// The first seed. By default, a new one that depends on the time.
    #[arg(long)]
    seed: Option<u64>,
    /// Number of consecutive seeds to try.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(1..))]
    seeds: u64,
    /// Try new seeds for this number of minutes. Overrides --seeds.
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    minutes: Option<u64>,
    /// Number of seeds that run at the same time. The default is the number of cores.
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Number of machines: 1 server, a cluster of 3 or 5, or 4, where one machine joins and others leave. By default, the seed
    /// decides.
    #[arg(long, value_parser = machines)]
    nodes: Option<u8>,
    /// Simulated seconds in which clients work and faults happen.
    #[arg(long, default_value_t = 30)]
    work: u64,
    #[command(flatten)]
    features: FeatureArguments,
    /// Write the operations and results of all clients to this file, as JSON lines. Only for a single seed.
    #[arg(long, conflicts_with_all = ["seeds", "minutes"])]
    history: Option<PathBuf>,
    /// Write everything that arrives on the network to this file, one line each. Only for a single seed.
    #[arg(long, conflicts_with_all = ["seeds", "minutes"])]
    trace: Option<PathBuf>,
    /// Print the features that have met on each topic, for the process that tries several seeds.
    #[arg(long, hide = true)]
    met: bool,
    /// Enable this deliberate bug in the server. crates/disk/src/planted.rs lists and describes the names.
    #[cfg(feature = "planted")]
    #[arg(long, value_parser = named_fault)]
    planted: Option<Fault>,
    /// Search for each planted fault in its range of seeds, and fail if one is not found. With --planted: only for that fault.
    #[cfg(feature = "planted")]
    #[arg(long, conflicts_with_all = ["seed", "seeds", "minutes", "jobs", "nodes", "work", "FeatureArguments", "history", "trace"])]
    all_planted: bool,
}

/// Without a preset, the seed draws the features. Presets can be combined.
#[derive(Args, Debug)]
struct FeatureArguments {
    /// Preset: journal, operations, transactions, groups, share-groups, conditions, compaction and recreation.
    #[arg(long)]
    plain: bool,
    /// Preset: the features of --plain, and secure.
    #[arg(long)]
    secure: bool,
    /// Preset: the features of --plain except conditions, and copies and recovery.
    #[arg(long)]
    lost_disks: bool,
    /// Preset: mirror, journal, transactions and compaction.
    #[arg(long)]
    mirror: bool,
    /// Preset: the features of --plain except conditions, and copies, tiering and accidents.
    #[arg(long)]
    tiered: bool,
    /// Preset: queues, journal and transactions.
    #[arg(long)]
    queues: bool,
    /// Add features, and those that they need.
    #[arg(long, value_name = "FEATURE", value_delimiter = ',')]
    with: Vec<Feature>,
    /// Leave out features, and those that need them. This overrides presets and --with.
    #[arg(
        long,
        value_name = "FEATURE",
        value_delimiter = ',',
        hide_possible_values = true
    )]
    without: Vec<Feature>,
}

impl FeatureArguments {
    /// The chosen presets, with their options.
    fn presets(&self) -> impl Iterator<Item = (&'static str, Features)> {
        use Feature::*;
        let (plain, uncounted) = (Features::plain(), Features::plain().without(&[Conditions]));
        let moving = Features::from_iter([Mirror, Journal, Transactions, Compaction]);
        let all = [
            (self.plain, "--plain", plain),
            (self.secure, "--secure", plain.with(&[Secure])),
            (self.lost_disks, "--lost-disks", uncounted.with(&[Recovery])),
            (self.mirror, "--mirror", moving),
            (self.tiered, "--tiered", uncounted.with(&[Accidents])),
            (
                self.queues,
                "--queues",
                Features::from_iter([Journal, Transactions, Queues]),
            ),
        ];
        all.into_iter()
            .filter_map(|(is_chosen, option, it)| is_chosen.then_some((option, it)))
    }

    fn of_seed(&self, seed: u64) -> Features {
        let chosen = match self.presets().next() {
            Some(_) => self.presets().flat_map(|(_, it)| it.iter()).collect(),
            None => Features::draw(seed),
        };
        chosen.with(&self.with).without(&self.without)
    }

    /// The options that make the same choice.
    fn options(&self) -> Vec<String> {
        let presets = self.presets().map(|(option, _)| option.to_owned());
        let with = self.with.iter().map(|it| format!("--with={it}"));
        let without = self.without.iter().map(|it| format!("--without={it}"));
        presets.chain(with).chain(without).collect()
    }
}

fn machines(given: &str) -> Result<u8, &'static str> {
    let number = given.parse().ok();
    number
        .filter(|number| [1, 3, 4, 5].contains(number))
        .ok_or("it must be 1, 3, 4 or 5")
}

#[cfg(feature = "planted")]
fn named_fault(name: &str) -> Result<Fault, String> {
    Fault::ALL
        .into_iter()
        .find(|fault| format!("{fault:?}") == name)
        .ok_or_else(|| format!("choose one of {:?}", Fault::ALL))
}

/// Searches for each planted fault, or only for the one that the arguments name, and prints the seed that finds it.
#[cfg(feature = "planted")]
fn find_planted(arguments: &Arguments) -> Result<ExitCode> {
    use dlog_sim::planted::{SEARCHES, find};
    let (simulator, only) = (std::env::current_exe()?, arguments.planted);
    let mut code = ExitCode::SUCCESS;
    for search @ (fault, _, seeds) in SEARCHES {
        if only.is_some_and(|only| only != *fault) {
            continue;
        }
        match find(&simulator, search) {
            Ok((seed, failure)) => println!("{fault:?}: seed {seed} of {seeds:?}: {failure:.120}"),
            Err(error) => {
                println!("{fault:?}: FAILED: {error:#}");
                code = ExitCode::FAILURE;
            }
        }
    }
    Ok(code)
}

/// Prints the simulated time in log lines.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, line: &mut Writer<'_>) -> std::fmt::Result {
        write!(line, "{} ms", shown_ms())
    }
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    #[cfg(feature = "planted")]
    if arguments.all_planted {
        return find_planted(&arguments);
    }
    let first = match arguments.seed {
        Some(seed) => seed,
        None => UNIX_EPOCH.elapsed()?.as_secs() << 16,
    };
    if arguments.seeds == 1 && arguments.minutes.is_none() {
        return run(&arguments, first);
    }
    let (begun, simulator) = (Instant::now(), std::env::current_exe()?);
    let seeds = (first..=u64::MAX).take_while(|seed| match arguments.minutes {
        Some(minutes) => begun.elapsed().as_secs() / 60 < minutes,
        None => seed - first < arguments.seeds,
    });
    let jobs = arguments
        .jobs
        .map_or_else(thread::available_parallelism, Ok)?;
    let report = search::run(seeds, jobs.get(), |seed| {
        let mut command = Command::new(&simulator);
        command.arg("--met").args(options_of(&arguments, seed));
        command
    })?;
    println!("{report}");
    Ok(ExitCode::from(u8::from(!report.is_success())))
}

/// The options that determine the run of one seed.
fn options_of(arguments: &Arguments, seed: u64) -> Vec<String> {
    let mut options = vec![
        format!("--seed={seed}"),
        format!("--work={}", arguments.work),
    ];
    options.extend(arguments.nodes.map(|nodes| format!("--nodes={nodes}")));
    options.extend(arguments.features.options());
    #[cfg(feature = "planted")]
    options.extend(
        arguments
            .planted
            .map(|fault| format!("--planted={fault:?}")),
    );
    options
}

/// The number of machines for a seed. Most seeds use clusters, because more can fail there.
fn nodes_of(seed: u64) -> u8 {
    let mut random = SplitMix(!seed);
    match random.below(4) {
        0 => 1,
        1 => 3,
        2 if random.chance(60) => 5,
        _ => 4,
    }
}

/// Runs one seed in this process.
fn run(arguments: &Arguments, seed: u64) -> Result<ExitCode> {
    // Servers log only if RUST_LOG is set: because of the faults, their warnings would fill the output.
    let filter = EnvFilter::builder().with_default_directive(LevelFilter::OFF.into());
    tracing_subscriber::fmt()
        .with_env_filter(filter.from_env_lossy())
        .with_writer(std::io::stderr)
        .with_timer(SimulatedTime)
        .init();
    let nodes = arguments.nodes.unwrap_or_else(|| nodes_of(seed));
    let features = arguments.features.of_seed(seed);
    let repeat = format!(
        "repeat it: cargo xtask sim {}",
        options_of(arguments, seed).join(" ")
    );
    for removed in arguments
        .features
        .with
        .iter()
        .filter(|it| !features.has(**it))
    {
        eprintln!("warning: --without removes {removed} from this run");
    }
    let hint = repeat.clone();
    thread::spawn(move || {
        thread::sleep(RUN_TIMEOUT);
        println!(
            "seed {seed} hangs: it did not end within {} s\n{hint}",
            RUN_TIMEOUT.as_secs()
        );
        std::process::exit(1);
    });
    #[cfg(feature = "planted")]
    if let Some(fault) = arguments.planted {
        dlog_storage::planted::plant(fault);
    }
    let work_ms = arguments.work * 1000;
    let outcome = simulate(Options {
        features,
        seed,
        nodes,
        work_ms,
    });
    let outcome = outcome.context(repeat.clone())?;
    println!("seed {seed}, {nodes} nodes: {outcome}");
    write(arguments, &outcome)?;
    if arguments.met {
        let topics: Vec<_> = outcome.met.iter().map(Features::to_string).collect();
        println!("{MET} {}", topics.join(" "));
    }
    if outcome.failure.is_none() {
        return Ok(ExitCode::SUCCESS);
    }
    for fault in &outcome.faults {
        println!("  {fault}");
    }
    println!("features: {features}\n{repeat}");
    Ok(ExitCode::FAILURE)
}

fn write(arguments: &Arguments, outcome: &Outcome) -> Result<()> {
    let create = |path: &PathBuf| {
        let file = File::create(path).with_context(|| format!("cannot write {}", path.display()));
        file.map(BufWriter::new)
    };
    if let Some(path) = &arguments.history {
        dlog_history::write_lines(&outcome.events, create(path)?)?;
    }
    if let Some(path) = &arguments.trace {
        let mut file = create(path)?;
        for arrived in &outcome.trace {
            writeln!(file, "{arrived:?}")?;
        }
    }
    Ok(())
}
