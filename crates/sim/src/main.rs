//! `dlog-sim`: runs simulations, and repeats a failed one. `cargo xtask sim` builds and starts it.
//!
//! Each seed runs in its own process, so that the static state of an earlier run cannot affect it. The seed alone is then enough
//! to repeat a failure from a long search.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use clap::{Args, Parser};
use dlog_env::SplitMix;
use dlog_sim::{Kind, Options, Outcome, shown_ms, simulate};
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
    /// Number of seeds to try, one after the other.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Try new seeds for this number of minutes.
    #[arg(long)]
    minutes: Option<u64>,
    /// Number of machines: 1 server, a cluster of 3, or 4, where one machine joins and others leave. By default, the seed
    /// decides.
    #[arg(long, value_parser = machines)]
    nodes: Option<u8>,
    /// Simulated seconds in which clients work and faults happen.
    #[arg(long, default_value_t = 30)]
    work: u64,
    #[command(flatten)]
    kind: KindArguments,
    /// Write the operations and results of all clients to this file, as JSON lines. Only for a single seed.
    #[arg(long, conflicts_with_all = ["seeds", "minutes"])]
    history: Option<PathBuf>,
    /// Write everything that arrives on the network to this file, one line each. Only for a single seed.
    #[arg(long, conflicts_with_all = ["seeds", "minutes"])]
    trace: Option<PathBuf>,
    /// Put this fault into the server: a name of `dlog_storage::planted::Fault`.
    #[cfg(feature = "planted")]
    #[arg(long)]
    planted: Option<String>,
    /// Search for each planted fault in its range of seeds, and fail if one is not found. With --planted: only for that fault.
    #[cfg(feature = "planted")]
    #[arg(long, conflicts_with_all = ["seed", "seeds", "minutes", "nodes", "work", "secure", "lost_disks", "mirror", "tiered", "history", "trace"])]
    all_planted: bool,
}

#[derive(Args, Debug)]
#[group(multiple = false)]
struct KindArguments {
    /// Let clients log in with SCRAM, and give them ACLs and quotas.
    #[arg(long)]
    secure: bool,
    /// Let the servers copy to object storage. After the work all disks are lost, and a new cluster is recovered.
    #[arg(long)]
    lost_disks: bool,
    /// Let the clients work in another cluster first, whose topics a mirror moves here.
    #[arg(long)]
    mirror: bool,
    /// Let old records leave the disks. After the work comes an accident that could lose their only copy.
    #[arg(long)]
    tiered: bool,
}

impl KindArguments {
    /// The kind of the run, and the option that has chosen it.
    fn chosen(&self) -> (Kind, Option<&'static str>) {
        match self {
            Self { secure: true, .. } => (Kind::Secured, Some("--secure")),
            Self {
                lost_disks: true, ..
            } => (Kind::LostDisks, Some("--lost-disks")),
            Self { mirror: true, .. } => (Kind::Mirror, Some("--mirror")),
            Self { tiered: true, .. } => (Kind::Tiered, Some("--tiered")),
            _ => (Kind::Plain, None),
        }
    }
}

fn machines(given: &str) -> Result<u8, &'static str> {
    let number = given.parse().ok();
    number
        .filter(|number| [1, 3, 4].contains(number))
        .ok_or("it must be 1, 3 or 4")
}

/// The fault that the arguments name.
#[cfg(feature = "planted")]
fn named_fault(arguments: &Arguments) -> Result<Option<dlog_storage::planted::Fault>> {
    use dlog_storage::planted::Fault;
    let Some(name) = &arguments.planted else {
        return Ok(None);
    };
    let fault = Fault::ALL
        .into_iter()
        .find(|fault| format!("{fault:?}") == *name);
    let unknown = || format!("{name} is not a fault; choose one of {:?}", Fault::ALL);
    fault.with_context(unknown).map(Some)
}

/// Searches for each planted fault, or only for the one that the arguments name, and prints the seed that finds it.
#[cfg(feature = "planted")]
fn find_planted(arguments: &Arguments) -> Result<ExitCode> {
    use dlog_sim::planted::{SEARCHES, find};
    let (simulator, only) = (std::env::current_exe()?, named_fault(arguments)?);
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
    let begun = Instant::now();
    let minutes = arguments.minutes.map(|m| Duration::from_secs(m * 60));
    for tried in 0.. {
        let is_over = match minutes {
            Some(minutes) => begun.elapsed() >= minutes,
            None => tried >= arguments.seeds,
        };
        if is_over {
            println!("{tried} seeds without a failure");
            break;
        }
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--seed", &(first + tried).to_string()]);
        command.args(["--work", &arguments.work.to_string()]);
        command.args(arguments.kind.chosen().1);
        if let Some(nodes) = arguments.nodes {
            command.args(["--nodes", &nodes.to_string()]);
        }
        #[cfg(feature = "planted")]
        if let Some(fault) = &arguments.planted {
            command.args(["--planted", fault]);
        }
        let status = command.stdin(Stdio::null()).status();
        if !status.context("cannot start a simulation")?.success() {
            println!("a failure after {} seeds", tried + 1);
            return Ok(ExitCode::FAILURE);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The number of machines for a seed. Most seeds use clusters, because more can fail there.
fn nodes_of(seed: u64) -> u8 {
    match SplitMix(!seed).below(4) {
        0 => 1,
        1 => 3,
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
    let (kind, option) = arguments.kind.chosen();
    let repeat = format!(
        "repeat it: cargo xtask sim --seed {seed} --nodes {nodes} --work {}{}",
        arguments.work,
        option.map(|it| format!(" {it}")).unwrap_or_default()
    );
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
    if let Some(fault) = named_fault(arguments)? {
        dlog_storage::planted::plant(fault);
    }
    let work_ms = arguments.work * 1000;
    let outcome = simulate(Options {
        kind,
        seed,
        nodes,
        work_ms,
    });
    let outcome = outcome.context(repeat.clone())?;
    println!("seed {seed}, {nodes} nodes: {outcome}");
    write(arguments, &outcome)?;
    if outcome.failure.is_none() {
        return Ok(ExitCode::SUCCESS);
    }
    for fault in &outcome.faults {
        println!("  {fault}");
    }
    println!("{repeat}");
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
