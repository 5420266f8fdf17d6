//! `cargo xtask test`: the Rust tests and one real client. Options add the short runs of everything else, and the long runs.

use std::path::PathBuf;

use clap::{Args, FromArgMatches};
use dlog_test_clients::chaos::{self, ChaosOptions};
use dlog_test_clients::compat::clients::{self, Client, Prepared};
use dlog_test_clients::compat::{self, Against, CompatOptions};
use dlog_test_clients::dataset::{self, DatasetOptions};
use dlog_test_clients::eos::{self, EosOptions};
use dlog_test_clients::examples::{self, ExamplesOptions};
use dlog_test_clients::grpc::{self, GrpcOptions};
use dlog_test_clients::permissions::{self, PermissionsOptions};
use dlog_test_clients::schemas::{self, SchemasOptions};
use dlog_test_clients::security::{self, SecurityOptions};
use dlog_test_clients::share::{self, ShareOptions};
use dlog_test_clients::steps::{Outcome, Steps, cargo};
use dlog_test_clients::watch::{self, WatchOptions};
use dlog_test_clients::{backup, containers, failover, kubernetes, mirror, upgrade};

use crate::archive::{self, ArchiveOptions};
use crate::ui::{self, UiOptions};
use crate::{docs, instructions, sim};

/// Clients that also log in to a cluster, because each has its own code for TLS, for logins, and to find the right node.
const CLUSTER_CLIENTS: [&str; 5] = [
    "java-4",
    "confluent-kafka",
    "kafka-python",
    "franz-go",
    "kafkajs",
];

/// Kafka's console tools start a JVM for each command. The tools of the older release take four minutes, so only `cargo xtask
/// compat` runs them.
const SLOW_CLIENT: Client = Client::Tools3;

/// The client of a run without options.
const FIRST_CLIENT: Client = Client::Confluent;

/// Ends a test program that hangs, so that the others run and the summary names the failure. The longest one takes a quarter of this.
const TIME_LIMIT: &str =
    r#"target.'cfg(target_os = "linux")'.runner = "timeout --foreground --verbose 20m""#;

const HINT: &str = "\
These tests did not run:
  cargo xtask test --rest   the other clients, short runs with kills, and the console in a browser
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

/// Runs the chosen tests. The tests' own output stays visible.
pub fn run(steps: &mut Steps, options: &TestOptions) {
    // The system tests start the program, so this version must be built before. The tests are built in the same command: they
    // enable more features of some dependencies, and a separate build would compile these twice.
    steps.step("build", |root| {
        cargo(root, &["test", "--workspace", "--locked", "--no-run"], &[])
    });
    if steps.has_failed() {
        return;
    }
    let runs_rest = options.rest || options.all || options.long;
    if !options.rest {
        rust_tests(steps);
        compat::run(steps, &clients(steps, &[FIRST_CLIENT], runs_rest));
    }
    if runs_rest {
        rest(steps);
    } else {
        steps.set_hint(HINT);
    }
    if options.long {
        long(steps);
    }
}

fn rust_tests(steps: &mut Steps) {
    // A test runs the commands of the README, which need kcat.
    steps.record("kcat", |root| {
        Ok(match clients::prepare(root, Client::Kcat)? {
            Prepared::Missing(missing) => Outcome::Skipped(missing),
            _ => Outcome::Passed,
        })
    });
    // Most system tests wait for processes that they have started, not for a processor.
    let threads = std::thread::available_parallelism().map_or(2, |cores| 2 * cores.get());
    let threads = threads.to_string();
    steps.step("tests", |root| {
        cargo(
            root,
            &[
                "test",
                "--workspace",
                "--locked",
                "--no-fail-fast",
                "--config",
                TIME_LIMIT,
            ],
            &[("RUST_TEST_THREADS", &threads)],
        )
    });
}

/// The options for these clients against one node. With `all`, a missing toolchain is a failure.
fn clients(steps: &Steps, chosen: &[Client], all: bool) -> CompatOptions {
    CompatOptions {
        against: Against::Dlog,
        nodes: 1,
        secure: false,
        bootstrap: None,
        dlog: Some(built_program(steps)),
        only: chosen
            .iter()
            .map(|client| client.name().to_owned())
            .collect(),
        all,
        write: false,
    }
}

/// The short runs of everything besides the Rust tests and the first client.
fn rest(steps: &mut Steps) {
    let built = built_program(steps);
    let (program, dlog) = (|| built.clone(), || Some(built.clone()));
    archive::run(steps, &ArchiveOptions { dlog: dlog() });
    let mut others = Vec::from(Client::ALL);
    others.retain(|client| ![FIRST_CLIENT, SLOW_CLIENT].contains(client));
    let on_one_node = clients(steps, &others, true);
    compat::run(steps, &on_one_node);
    let on_three_nodes = CompatOptions {
        nodes: 3,
        secure: true,
        only: CLUSTER_CLIENTS.map(str::to_owned).into(),
        ..on_one_node
    };
    compat::run(steps, &on_three_nodes);
    examples::run(
        steps,
        &ExamplesOptions {
            all: true,
            dlog: dlog(),
        },
    );
    dataset::run(steps, &DatasetOptions::quick(program(), true));
    eos::run(steps, &EosOptions::quick(program(), true));
    let of_requests = PermissionsOptions {
        against: permissions::Against::Dlog,
        dlog: dlog(),
        write: false,
    };
    permissions::run(steps, &of_requests, docs::served);
    share::run(steps, &ShareOptions::quick(program(), true));
    grpc::run(
        steps,
        &GrpcOptions {
            lines: 50_000,
            all: true,
            dlog: dlog(),
        },
    );
    steps.record("hook of the chart", |root| {
        kubernetes::check_hook(root, &built)
    });
    watch::run(steps, &WatchOptions::quick(program(), true));
    security::run(steps, &SecurityOptions::quick(program(), true));
    schemas::run(
        steps,
        &SchemasOptions {
            all: true,
            dlog: dlog(),
        },
    );
    ui::run(steps, &UiOptions::quick(program(), true));
    chaos::run(steps, &ChaosOptions::quick(program(), true));
}

/// The commands that take long, each as it runs alone.
fn long(steps: &mut Steps) {
    compat::run(steps, &parsed("--all"));
    dataset::run(steps, &parsed("--all"));
    eos::run(steps, &parsed("--all --nodes 3"));
    share::run(steps, &parsed("--all"));
    security::run(steps, &parsed("--all"));
    ui::run(steps, &parsed("--all"));
    chaos::run(steps, &parsed("--all"));
    upgrade::run(steps, &parsed("--all"));
    mirror::run(steps, &parsed("--all"));
    failover::run(steps, &parsed(""));
    steps.step("instructions", |root| instructions::run(root, &parsed("")));
    backup::run(steps, &parsed(""));
    containers::run(steps, &parsed(""), archive::make);
    kubernetes::run(steps, &parsed(""));
    for arguments in [
        "--minutes 20 --work 10",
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
fn parsed<T: Args + FromArgMatches>(arguments: &str) -> T {
    let command = T::augment_args(clap::Command::new("xtask").no_binary_name(true));
    let matches = command.get_matches_from(arguments.split_whitespace());
    T::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}

/// The program that the first step built; building it again with optimisation would take longer than
/// the clients do.
fn built_program(steps: &Steps) -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
    target
        .unwrap_or_else(|| steps.root().join("target"))
        .join("debug/dlog")
}
