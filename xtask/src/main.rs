//! `cargo xtask`: everything that is automated, in Rust.
//!
//! One module per command; those that run clients are in `tests/clients`. [`steps`] runs the steps of a command, prints their
//! progress, and ends with a summary. If a step fails, the other steps still run, and then the command fails.

mod api;
mod archive;
mod bench;
mod check;
mod checkers;
mod deny;
mod docs;
mod doctests;
mod features;
mod instructions;
mod layers;
mod lint;
mod sim;
mod systems;
mod test;
mod tokens;
mod ui;
mod web;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use dlog_test_clients::steps::{self, Steps};
use dlog_test_clients::{
    backup, chaos, compat, containers, dataset, dev, eos, examples, failover, grpc, kafka,
    kubernetes, mirror, permissions, queues, schemas, security, share, streams, survival, upgrade,
    verdicts, watch,
};

/// Automation of this repository.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs the quick Rust tests and one real client; with options, all other tests.
    Test(test::TestOptions),
    /// Lints and tests the crates that a change touches, and their dependants.
    Check(check::CheckOptions),
    /// Checks format, lints, documentation and dependencies.
    Lint,
    /// Compares the public APIs of the libraries with those of the last release. It is a part of lint.
    Api(api::ApiOptions),
    /// Updates the parts of the documents that are generated from the code.
    Docs(docs::DocsOptions),
    /// Checks, tests and builds the page of the console.
    Web,
    /// Runs the console in Chromium against real nodes.
    Ui(ui::UiOptions),
    /// Runs real Kafka clients against the server, or against a real Kafka.
    Compat(compat::CompatOptions),
    /// Measures the server and a real Kafka in the same run, with the same clients.
    Bench(Box<bench::BenchOptions>),
    /// Counts the instructions of produce and fetch with callgrind, and compares them with a baseline.
    Instructions(instructions::InstructionsOptions),
    /// Sends a real data set through real clients while the server is killed, and reads it back.
    Dataset(dataset::DatasetOptions),
    /// Runs transactions of real clients while the server and the clients are killed, and judges the outcome.
    Eos(eos::EosOptions),
    /// Runs a cluster whose nodes are killed, paused, cut off and made sick, with real clients, and judges the outcome.
    Chaos(chaos::ChaosOptions),
    /// Loses a cluster under the load of real clients, and recovers it from test stores.
    Backup(backup::BackupOptions),
    /// Brings three nodes of a release to the current version one by one, and back, with real clients, and judges the outcome.
    Upgrade(upgrade::UpgradeOptions),
    /// Moves clusters of Apache Kafka here with their clients, while brokers on both sides are killed.
    Mirror(mirror::MirrorOptions),
    /// Measures how long writes wait when a node is killed, falls silent or becomes sick.
    Failover(failover::FailoverOptions),
    /// Checks that no healthy node is degraded: under full load, during a stall of all disks, and at a distance.
    Verdicts(verdicts::VerdictsOptions),
    /// Runs one node under a memory limit, and through power losses on ext4 and XFS.
    Survival(survival::SurvivalOptions),
    /// Runs the programs of docs/CLIENTS.md against an open and a secured node.
    Examples(examples::ExamplesOptions),
    /// Runs the examples of gRPC clients against three nodes, and kills one.
    Grpc(grpc::GrpcOptions),
    /// Tries every request with and without the rights that it needs.
    Permissions(permissions::PermissionsOptions),
    /// Runs real clients against logins, ACLs and quotas, and secures a cluster under their load.
    Security(security::SecurityOptions),
    /// Runs real clients of the schema registry against three secured nodes.
    Schemas(schemas::SchemasOptions),
    /// Runs the Java share consumer, and kills it and the server meanwhile (KIP-932).
    Share(share::ShareOptions),
    /// Runs queues with real clients: dead letters beside Kafka's, order per key through kills, and measurements.
    Queues(queues::QueuesOptions),
    /// Runs Kafka Streams with `group.protocol=streams`: kills, a change of the protocol, a mirror, and Kafka's answers.
    Streams(streams::StreamsOptions),
    /// Lets a real Prometheus scrape three nodes: every panel of the dashboards must show data, and alerts must fire and clear.
    Watch(watch::WatchOptions),
    /// Runs whole servers with their clients in one thread, from seeds, while machines and networks fail.
    #[command(disable_help_flag = true)]
    Sim(sim::SimOptions),
    /// Makes a release archive, installs it into an empty folder, and tries it.
    Archive(archive::ArchiveOptions),
    /// Runs deploy/compose.yaml on a real engine, with clients in and outside of containers that fail.
    Containers(containers::ContainersOptions),
    /// Tries the ways of docs/TESTING.md: the start of `dlog dev` beside Kafka's, the image, the wheel and the library.
    Dev(dev::DevOptions),
    /// Runs the system tests with the portable code, compiles the program for macOS, and runs it on an emulated Arm processor.
    Systems(systems::SystemsOptions),
    /// Installs the Helm chart on a real Kubernetes, and changes, scales and breaks the cluster under load.
    Kubernetes(kubernetes::KubernetesOptions),
    /// Runs a real Kafka in the foreground.
    Kafka(kafka::KafkaOptions),
    /// Checks licences, banned and duplicate crates and their sources against deny.toml.
    Deny,
    /// Everything that must pass before a change is merged: test --all, and lint.
    Ci(test::CiOptions),
    /// Prints the last duration of each stage of CI, and warns about exceeded budgets.
    Stages,
    /// Installs the clients and the browser of test --rest ahead of a run.
    Install,
    /// Runs a part of the tests for another process of xtask.
    #[command(hide = true)]
    Part {
        #[arg(value_enum)]
        part: test::part::Part,
    },
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let root = match steps::workspace_root() {
        Ok(root) => root,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            return ExitCode::FAILURE;
        }
    };
    let mut steps = Steps::new(root);
    match arguments.command {
        Command::Test(options) => test::run(&mut steps, &options),
        Command::Check(options) => check::run(&mut steps, &options),
        Command::Lint => lint::run(&mut steps),
        Command::Api(options) => steps.step("public APIs", |root| api::run(root, &options)),
        Command::Docs(options) => steps.step("documents", |root| docs::write(root, &options)),
        Command::Web => web::run(&mut steps),
        Command::Ui(options) => ui::run(&mut steps, &options),
        Command::Compat(options) => compat::run(&mut steps, &options),
        Command::Bench(options) => steps.step("bench", |root| bench::run(root, &options)),
        Command::Instructions(options) => {
            steps.step("instructions", |root| instructions::run(root, &options));
        }
        Command::Dataset(options) => dataset::run(&mut steps, &options),
        Command::Eos(options) => eos::run(&mut steps, &options),
        Command::Chaos(options) => chaos::run(&mut steps, &options),
        Command::Backup(options) => backup::run(&mut steps, &options),
        Command::Upgrade(options) => upgrade::run(&mut steps, &options),
        Command::Mirror(options) => mirror::run(&mut steps, &options),
        Command::Failover(options) => failover::run(&mut steps, &options),
        Command::Verdicts(options) => verdicts::run(&mut steps, &options),
        Command::Survival(options) => survival::run(&mut steps, &options),
        Command::Examples(options) => examples::run(&mut steps, &options),
        Command::Grpc(options) => grpc::run(&mut steps, &options),
        Command::Permissions(options) => permissions::run(&mut steps, &options, docs::served),
        Command::Security(options) => security::run(&mut steps, &options),
        Command::Schemas(options) => schemas::run(&mut steps, &options),
        Command::Share(options) => share::run(&mut steps, &options),
        Command::Streams(options) => streams::run(&mut steps, &options),
        Command::Queues(options) => queues::run(&mut steps, &options),
        Command::Watch(options) => watch::run(&mut steps, &options),
        Command::Sim(options) => sim::run(&mut steps, &options),
        Command::Archive(options) => archive::run(&mut steps, &options),
        Command::Containers(options) => containers::run(&mut steps, &options, archive::make),
        Command::Dev(options) => dev::run(&mut steps, &options),
        Command::Systems(options) => systems::run(&mut steps, &options),
        Command::Kubernetes(options) => kubernetes::run(&mut steps, &options),
        Command::Kafka(options) => steps.step("kafka", |root| kafka::run(root, &options)),
        Command::Deny => deny::run(&mut steps),
        Command::Ci(options) => test::ci(&mut steps, &options),
        Command::Stages => {
            print!("{}", test::stages::report(steps.root()));
            return ExitCode::SUCCESS;
        }
        Command::Install => test::install(&mut steps),
        Command::Part { part } => match test::part::run_here(&mut steps, part) {
            Ok(()) => return ExitCode::SUCCESS,
            Err(error) => steps.step("report", |_| Err(error)),
        },
    }
    steps.finish()
}
