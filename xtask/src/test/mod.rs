//! `cargo xtask test`: the quick Rust tests and one real client. Options add the short runs of everything else, and the long runs.
//!
//! This file decides which tests run at the same time. `catalog` finds the Rust tests, `slow` sorts them, and `runner` runs them.
//! Each other short test is a `part`. `stages` compares the durations with their budgets.

mod catalog;
pub mod part;
mod pool;
mod runner;
mod slow;
pub mod stages;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use anyhow::Result;
use clap::{Args, FromArgMatches};
use dlog_test_clients::compat::clients::{self, Client, Prepared};
use dlog_test_clients::steps::{Outcome, Steps};
use dlog_test_clients::{
    backup, chaos, compat, containers, dataset, dev, eos, failover, grpc, kubernetes, mirror,
    queues, schemas, security, share, streams, survival, upgrade, verdicts,
};

use crate::{archive, instructions, lint, sim, systems, ui};
use part::Phase;
use slow::Suites;
use stages::timed;

/// Most Rust tests wait for processes that they have started, not for a processor.
const TESTS_PER_CORE: usize = 2;

/// Limit of the parts that run side by side. Each has servers and several JVMs in memory.
const MAX_PARTS: usize = 4;

const HINT: &str = "\
These tests did not run:
  cargo xtask test --rest   slow Rust tests, the other clients, short runs with kills, and the console in a browser
  cargo xtask test --long   everything, with upgrades, mirrors, backups, containers, Kubernetes and new seeds
  cargo xtask lint          format, lints, documents and dependencies";

/// Options of `cargo xtask test`.
#[derive(Clone, Debug, Default, Args)]
#[group(multiple = false)]
pub struct TestOptions {
    /// Run only the short tests that a run without options leaves out. A missing toolchain is a failure.
    #[arg(long)]
    pub rest: bool,
    /// Run the tests without options, and those of --rest.
    #[arg(long)]
    pub all: bool,
    /// Run those of --all, and the long ones. It takes hours, and needs root.
    #[arg(long)]
    pub long: bool,
}

/// Options of `cargo xtask ci`.
#[derive(Clone, Debug, Args)]
pub struct CiOptions {
    /// Leave out the tests that `cargo xtask test` runs without options.
    #[arg(long)]
    pub rest: bool,
}

/// Runs the chosen tests.
pub fn run(steps: &mut Steps, options: &TestOptions) {
    let mut suites = None;
    timed(steps, "build-tests", |steps| suites = build(steps));
    let Some(suites) = suites else { return };
    if !options.rest {
        timed(steps, "quick-tests", |steps| quick(steps, &suites));
    }
    if options.rest || options.all || options.long {
        rest(steps, &suites);
    } else {
        steps.set_hint(HINT);
    }
    if options.long {
        runner::run(steps, "long", &suites.long, cores());
        long(steps);
    }
}

/// Runs the short tests and the lint.
pub fn ci(steps: &mut Steps, options: &CiOptions) {
    let Some(suites) = build(steps) else {
        lint::run(steps);
        return;
    };
    if !options.rest {
        timed(steps, "quick-tests", |steps| quick(steps, &suites));
    }
    // The lint reuses the build scripts and macros in the target folder. It locks that folder, so no test of `rest` may build.
    pool::both(
        steps,
        |steps| rest(steps, &suites),
        |steps| {
            timed(steps, "lint", |steps| {
                part::run_phase(steps, Phase::Background, 1);
            });
        },
    );
}

/// Runs the quick Rust tests of the packages in these directories, and optionally their slow ones.
pub fn run_packages(steps: &mut Steps, directories: &BTreeSet<PathBuf>, includes_slow: bool) {
    let Some(suites) = build(steps) else { return };
    let mut tests = Vec::new();
    if includes_slow {
        tests.extend(suites.waiting.into_iter().chain(suites.computing));
    }
    tests.extend(suites.quick);
    tests.retain(|test| directories.contains(&test.folder));
    runner::run(steps, "affected", &tests, TESTS_PER_CORE * cores());
}

/// Runs the tests that start the program, with the code that systems other than Linux get.
pub fn run_portable(steps: &mut Steps) {
    let mut tests = Vec::new();
    steps.step("build with the portable code", |root| {
        tests = catalog::build(root, &["--test=all", "--features=dlog/portable"])?;
        Ok(())
    });
    let folders = ["tests", "crates/cli"].map(Path::new);
    tests.retain(|test| folders.contains(&&*test.folder));
    runner::run(steps, "portable", &tests, TESTS_PER_CORE * cores());
}

/// Installs the larger programs that `--rest` needs. A test installs its own if they are missing.
pub fn install(steps: &mut Steps) {
    for client in Client::ALL {
        steps.record(client.name(), |root| install_client(root, client));
    }
    steps.step("clients of the registry", schemas::install);
    steps.step("gRPC examples", grpc::install);
    steps.step("browser", |_| ui::install());
}

fn install_client(root: &Path, client: Client) -> Result<Outcome> {
    Ok(match clients::prepare(root, client)? {
        Prepared::Missing(missing) => Outcome::Skipped(missing),
        _ => Outcome::Passed,
    })
}

/// Builds the program and the Rust tests. Meanwhile it installs kcat and librdkafka, which two system tests use.
fn build(steps: &mut Steps) -> Option<Suites> {
    let mut suites = None;
    let compile = |root: &Path| -> Result<()> {
        suites = Some(slow::split(
            catalog::build(root, &["--tests"])?,
            slow::LIST,
        )?);
        Ok(())
    };
    pool::both(
        steps,
        |steps| steps.step("build", compile),
        |steps| steps.record("install kcat", |root| install_client(root, Client::Kcat)),
    );
    suites
}

/// The tests of a run without options.
fn quick(steps: &mut Steps, suites: &Suites) {
    pool::both(
        steps,
        |steps| runner::run(steps, "quick", &suites.quick, TESTS_PER_CORE * cores()),
        |steps| part::run_phase(steps, Phase::Quick, 1),
    );
}

/// The other short tests. Those that only compute get half of the cores, and all cores when the shared parts have ended. They end
/// before the parts that need a quiet machine.
fn rest(steps: &mut Steps, suites: &Suites) {
    let other_cores = Mutex::new(());
    let reservation = other_cores.lock();
    let wait_for_core = |worker: usize| {
        if worker >= cores().div_ceil(2) {
            drop(other_cores.lock());
        }
    };
    pool::both(
        steps,
        |steps| {
            timed(steps, "waiting-tests", |steps| {
                runner::run(steps, "waiting", &suites.waiting, TESTS_PER_CORE * cores());
            });
            timed(steps, "shared-parts", |steps| {
                part::run_phase(steps, Phase::Shared, cores().min(MAX_PARTS));
            });
            drop(reservation);
        },
        |steps| {
            timed(steps, "computing-tests", |steps| {
                runner::run_staggered(
                    steps,
                    "computing",
                    &suites.computing,
                    cores(),
                    wait_for_core,
                );
            });
        },
    );
    timed(steps, "exclusive-parts", |steps| {
        part::run_phase(steps, Phase::Alone, 1);
    });
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// The commands that take long, each as it runs alone.
fn long(steps: &mut Steps) {
    compat::run(steps, &parsed("--all"));
    dataset::run(steps, &parsed("--all"));
    eos::run(steps, &parsed("--all --nodes 3"));
    share::run(steps, &parsed("--all"));
    queues::run(steps, &parsed(""));
    streams::run(steps, &parsed(""));
    security::run(steps, &parsed("--all"));
    ui::run(steps, &parsed("--all"));
    chaos::run(steps, &parsed("--all"));
    upgrade::run(steps, &parsed("--all"));
    mirror::run(steps, &parsed("--all"));
    failover::run(steps, &parsed(""));
    verdicts::run(steps, &parsed(""));
    survival::run(steps, &parsed(""));
    steps.step("instructions", |root| instructions::run(root, &parsed("")));
    backup::run(steps, &parsed(""));
    containers::run(steps, &parsed(""), archive::make);
    kubernetes::run(steps, &parsed(""));
    dev::run(steps, &parsed(""));
    systems::run(steps, &parsed(""));
    for arguments in [
        "--minutes 20",
        "--minutes 10 --plain",
        "--minutes 10 --lost-disks --work 5",
        "--minutes 10 --tiered --work 5",
        "--minutes 5 --mirror --work 5",
        "--all-planted",
    ] {
        sim::run(steps, &parsed(arguments));
    }
}

/// The options of a command with these arguments.
pub(crate) fn parsed<T: Args + FromArgMatches>(arguments: &str) -> T {
    let command = T::augment_args(clap::Command::new("xtask").no_binary_name(true));
    let matches = command.get_matches_from(arguments.split_whitespace());
    T::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}
