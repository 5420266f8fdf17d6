//! The short tests that are no test functions, in parts.
//!
//! Each part runs in its own process, as `xtask part NAME`. Its output goes to `target/parts/NAME.log`, and is printed in one piece
//! at its end. Parts that run side by side use different folders and no fixed port, and lock the installations that they share.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use dlog_test_clients::chaos::{self, ChaosOptions};
use dlog_test_clients::compat::clients::Client;
use dlog_test_clients::compat::{self, Against, CompatOptions};
use dlog_test_clients::dataset::{self, DatasetOptions};
use dlog_test_clients::eos::{self, EosOptions};
use dlog_test_clients::examples::{self, ExamplesOptions};
use dlog_test_clients::grpc::{self, GrpcOptions};
use dlog_test_clients::kubernetes;
use dlog_test_clients::permissions::{self, PermissionsOptions};
use dlog_test_clients::schemas::{self, SchemasOptions};
use dlog_test_clients::security::{self, SecurityOptions};
use dlog_test_clients::server;
use dlog_test_clients::share::{self, ShareOptions};
use dlog_test_clients::steps::Steps;
use dlog_test_clients::watch::{self, WatchOptions};

use super::{catalog, pool};
use crate::archive::{self, ArchiveOptions};
use crate::ui::{self, UiOptions};
use crate::{docs, lint};

const FOLDER: &str = "target/parts";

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

/// The parts of a phase begin in this order, so the longer ones come first.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Part {
    FirstClient,
    DocTests,
    Clients,
    Schemas,
    Examples,
    Eos,
    Dataset,
    Security,
    Share,
    Grpc,
    Watch,
    Archive,
    Hook,
    Permissions,
    ClusterClients,
    Console,
    Chaos,
    Lint,
}

/// The time at which a part runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// In a run without options.
    Quick,
    /// In `--rest`, beside other tests.
    Shared,
    /// In `--rest`, after the other tests. These parts load a cluster, and depend on its timeouts.
    Alone,
    /// In `cargo xtask ci`, beside `--rest` and at the lowest priority.
    Background,
}

impl Part {
    fn phase(self) -> Phase {
        match self {
            Self::FirstClient | Self::DocTests => Phase::Quick,
            // `ClusterClients` also uses the folders of `Clients`.
            Self::ClusterClients | Self::Console | Self::Chaos => Phase::Alone,
            Self::Lint => Phase::Background,
            _ => Phase::Shared,
        }
    }

    fn name(self) -> String {
        let value = self.to_possible_value().expect("no variant is skipped");
        value.get_name().to_owned()
    }

    fn file(self, root: &Path, extension: &str) -> PathBuf {
        root.join(FOLDER)
            .join(self.name())
            .with_extension(extension)
    }
}

/// Runs the parts of a phase, `workers` at a time.
pub fn run_phase(steps: &mut Steps, phase: Phase, workers: usize) {
    let mut parts = Part::value_variants().to_vec();
    parts.retain(|part| part.phase() == phase);
    let root = steps.root();
    let finished = pool::map(&parts, workers, |part| {
        let mut own = Steps::new(root.to_owned());
        if let Err(error) = run_in_child(&mut own, *part) {
            own.step(&part.name(), |_| Err(error));
        }
        own
    });
    for own in finished {
        steps.append(own);
    }
}

fn run_in_child(steps: &mut Steps, part: Part) -> Result<()> {
    let (root, name) = (steps.root(), part.name());
    let (log, report) = (part.file(root, "log"), part.file(root, "json"));
    fs::create_dir_all(root.join(FOLDER))?;
    // The report of an earlier run must not count.
    fs::write(&report, "")?;
    let output = File::create(&log)?;
    let niceness = if part.phase() == Phase::Background {
        "19"
    } else {
        "0"
    };
    println!("--- {name} begins, and writes {}", log.display());
    let status = Command::new("nice")
        .args(["-n", niceness])
        .arg(std::env::current_exe()?)
        .args(["part", name.as_str()])
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .status()
        .context("cannot start nice")?;
    println!(
        "\n--- {name} has ended{}",
        String::from_utf8_lossy(&fs::read(&log)?)
    );
    ensure!(
        status.success(),
        "the part has crashed ({status}), see {}",
        log.display()
    );
    steps.load(&report)
}

/// Runs a part in this process, and saves its steps for the parent. A failed step is no error here.
pub fn run_here(steps: &mut Steps, part: Part) -> Result<()> {
    let program = server::binary_in(steps.root(), "debug");
    let (dlog, all) = (Some(program.clone()), true);
    match part {
        Part::FirstClient => {
            let options = CompatOptions {
                all: false,
                ..clients(program, &[FIRST_CLIENT.name()])
            };
            compat::run(steps, &options);
        }
        Part::DocTests => steps.step("tests in documentation", doc_tests),
        Part::Clients => {
            let mut others = Vec::from(Client::ALL.map(Client::name));
            others.retain(|name| ![FIRST_CLIENT.name(), SLOW_CLIENT.name()].contains(name));
            compat::run(steps, &clients(program, &others));
        }
        Part::Schemas => schemas::run(steps, &SchemasOptions { all, dlog }),
        Part::Examples => examples::run(steps, &ExamplesOptions { all, dlog }),
        Part::Eos => eos::run(steps, &EosOptions::quick(program, all)),
        Part::Dataset => dataset::run(steps, &DatasetOptions::quick(program, all)),
        Part::Security => security::run(steps, &SecurityOptions::quick(program, all)),
        Part::Share => share::run(steps, &ShareOptions::quick(program, all)),
        Part::Grpc => {
            let lines = 50_000;
            grpc::run(steps, &GrpcOptions { lines, all, dlog });
        }
        Part::Watch => watch::run(steps, &WatchOptions::quick(program, all)),
        Part::Archive => archive::run(steps, &ArchiveOptions { dlog }),
        Part::Hook => steps.record("hook of the chart", |root| {
            kubernetes::check_hook(root, &program)
        }),
        Part::Permissions => {
            let options = PermissionsOptions {
                against: permissions::Against::Dlog,
                dlog,
                write: false,
            };
            permissions::run(steps, &options, docs::served);
        }
        Part::ClusterClients => {
            let options = CompatOptions {
                nodes: 3,
                secure: true,
                ..clients(program, &CLUSTER_CLIENTS)
            };
            compat::run(steps, &options);
        }
        Part::Console => ui::run(steps, &UiOptions::quick(program, all)),
        Part::Chaos => chaos::run(steps, &ChaosOptions::quick(program, all)),
        Part::Lint => lint::run(steps),
    }
    steps.save(&part.file(steps.root(), "json"))
}

/// Runs the examples in documentation. Crates without any set `doctest = false`.
pub fn doc_tests(root: &Path) -> Result<()> {
    // `--doc` ignores that setting, and its smaller dependency graph makes Cargo compile the broker again. So this selects the
    // default targets, and filters by name: only the names of documentation tests contain a line number.
    let mut cargo = catalog::cargo_test(root, &["--no-fail-fast", "--quiet", "--", "(line"]);
    let status = cargo.status().context("cannot start cargo")?;
    ensure!(status.success(), "cargo test failed ({status})");
    Ok(())
}

/// The options for these clients against one node. A missing toolchain is a failure.
fn clients(program: PathBuf, names: &[&str]) -> CompatOptions {
    CompatOptions {
        against: Against::Dlog,
        nodes: 1,
        secure: false,
        bootstrap: None,
        dlog: Some(program),
        only: names.iter().copied().map(str::to_owned).collect(),
        all: true,
        write: false,
    }
}
