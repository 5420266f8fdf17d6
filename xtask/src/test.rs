//! `cargo xtask test`: builds everything, runs unit, documentation, property and system tests, tries a release
//! archive, then the real clients that can run on this machine, some of them also against a cluster with logins, the permissions of all
//! requests, part of the real data set, short runs of transactions, share groups and a cluster with kills, the queries of the
//! dashboards, real clients with further logins and few rights, and the console in a browser.

use std::path::PathBuf;

use clap::Args;
use dlog_test_clients::chaos::{self, ChaosOptions};
use dlog_test_clients::compat::clients::{self, Client, Prepared};
use dlog_test_clients::compat::{self, Against, CompatOptions};
use dlog_test_clients::dataset::{self, DatasetOptions};
use dlog_test_clients::eos::{self, EosOptions};
use dlog_test_clients::grpc::{self, GrpcOptions};
use dlog_test_clients::permissions::{self, PermissionsOptions};
use dlog_test_clients::security::{self, SecurityOptions};
use dlog_test_clients::share::{self, ShareOptions};
use dlog_test_clients::steps::{Outcome, Steps, cargo};
use dlog_test_clients::watch::{self, WatchOptions};

use crate::archive::{self, ArchiveOptions};
use crate::docs;
use crate::ui::{self, UiOptions};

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

/// Options of `cargo xtask test`.
#[derive(Clone, Debug, Args)]
pub struct TestOptions {
    /// Fail when a client is skipped because its toolchain is missing.
    #[arg(long)]
    pub all: bool,
}

/// Runs all tests. The tests' own output stays visible.
pub fn run(steps: &mut Steps, options: &TestOptions) {
    // The system tests start the program, so this version must be built before. The tests are built in the same command: they
    // enable more features of some dependencies, and a separate build would compile these twice.
    steps.step("build", |root| {
        cargo(root, &["test", "--workspace", "--locked", "--no-run"], &[])
    });
    if steps.has_failed() {
        return;
    }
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
            &["test", "--workspace", "--locked", "--no-fail-fast"],
            &[("RUST_TEST_THREADS", &threads)],
        )
    });
    let dlog = Some(built_program(steps));
    archive::run(steps, &ArchiveOptions { dlog });
    let clients = CompatOptions {
        against: Against::Dlog,
        nodes: 1,
        secure: false,
        bootstrap: None,
        dlog: Some(built_program(steps)),
        only: Client::ALL
            .into_iter()
            .filter(|client| *client != SLOW_CLIENT)
            .map(|client| client.name().to_owned())
            .collect(),
        all: options.all,
        write: false,
    };
    compat::run(steps, &clients);
    let on_three_nodes = CompatOptions {
        nodes: 3,
        secure: true,
        only: CLUSTER_CLIENTS.map(str::to_owned).into(),
        ..clients
    };
    compat::run(steps, &on_three_nodes);
    dataset::run(
        steps,
        &DatasetOptions::quick(built_program(steps), options.all),
    );
    let quick = EosOptions::quick(built_program(steps), options.all);
    eos::run(steps, &quick);
    permissions::run(
        steps,
        &PermissionsOptions {
            against: permissions::Against::Dlog,
            dlog: Some(built_program(steps)),
            write: false,
        },
        docs::served,
    );
    let program = built_program(steps);
    share::run(steps, &ShareOptions::quick(program, options.all));
    grpc::run(
        steps,
        &GrpcOptions {
            lines: 50_000,
            all: options.all,
            dlog: Some(built_program(steps)),
        },
    );
    let program = built_program(steps);
    watch::run(steps, &WatchOptions::quick(program, options.all));
    let program = built_program(steps);
    security::run(steps, &SecurityOptions::quick(program, options.all));
    ui::run(steps, &UiOptions::quick(built_program(steps), options.all));
    let program = built_program(steps);
    chaos::run(steps, &ChaosOptions::quick(program, options.all));
}

/// The program that the first step built; building it again with optimisation would take longer than
/// the clients do.
fn built_program(steps: &Steps) -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
    target
        .unwrap_or_else(|| steps.root().join("target"))
        .join("debug/dlog")
}
