//! `cargo xtask`: everything that is automated, in Rust.
//!
//! One module per command; those that run clients are in `tests/clients`. [`steps`] runs the steps of a command, prints their
//! progress, and ends with a summary. If a step fails, the other steps still run, and then the command fails.

mod archive;
mod bench;
mod check;
mod checkers;
mod deny;
mod docs;
mod doctests;
mod features;
mod instructions;
mod lint;
mod restricted_names;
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

/// Tests, checks and benchmarks for dlog. `cargo xtask COMMAND --help` describes a command in detail.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs the quick Rust tests and one real client. Options add the other tests.
    ///
    /// Each Rust test runs in its own process, with a timeout of 20 minutes. Two tests run per core, unless `RUST_TEST_THREADS`
    /// sets a lower total. Durations are written to target/test-times. Without options, the real client is skipped if Python is
    /// missing.
    Test(test::TestOptions),
    /// Lints and tests the crates that a change touches, and their dependants.
    Check(check::CheckOptions),
    /// Checks formatting, clippy, documentation, Python files, workflows, the Helm chart and dependencies.
    Lint,
    /// Regenerates the reference pages, the gRPC code, the REST API description, and the Helm chart's alerts and dashboards.
    Docs(docs::DocsOptions),
    /// Checks, tests and builds the console's front end.
    Web,
    /// Runs the console in Chromium against real nodes.
    ///
    /// It covers both colour schemes, accessibility (axe-core), each cause of consumer lag with librdkafka and Java clients, a
    /// cluster with 10,000 partitions and 1,000 groups, single sign-on (Keycloak), and the REST API (Schemathesis).
    Ui(ui::UiOptions),
    /// Runs real Kafka clients against dlog or Apache Kafka.
    ///
    /// These clients and kafka-go also read across the offset gaps that a restore leaves.
    Compat(compat::CompatOptions),
    /// Measures dlog and Apache Kafka in the same run, with the same clients.
    Bench(Box<bench::BenchOptions>),
    /// Counts the instructions of produce, replicated produce and fetch with callgrind.
    ///
    /// It fails if a count exceeds the baseline in xtask/instructions.json by 15%. The baseline applies to the release profile on
    /// an otherwise idle x86-64 machine.
    Instructions(instructions::InstructionsOptions),
    /// Sends three million rows of a real data set through real clients while the server is killed, and reads them back.
    Dataset(dataset::DatasetOptions),
    /// Checks exactly-once semantics with real transactional clients, while the server and the clients are killed.
    Eos(eos::EosOptions),
    /// Kills, pauses and isolates the nodes of a cluster under real clients, and checks the recorded history.
    ///
    /// The files of one node are corrupted after each kill. When run as root, it also injects the disk and network faults in
    /// tests/clients/src/faults.
    Chaos(chaos::ChaosOptions),
    /// Tests backups, disaster recovery and tiered storage with real clients.
    ///
    /// Three nodes lose their disks, and are recovered from emulated object storage, MinIO and SeaweedFS. The last two require
    /// micromamba, and run in a network namespace. Other steps cover a slow link, slow or failing object storage, a kill in each
    /// phase, expired credentials, thousands of partitions, and the cost of uploads. Tiered topics are tested with kills, small
    /// disks and an outage.
    Backup(backup::BackupOptions),
    /// Performs a rolling upgrade of three nodes from the last release, and a downgrade, under real clients.
    ///
    /// The cluster uses authentication, object storage, a tiered topic, a mirror and schemas, and includes a degraded node. The
    /// old release must also open the data directory of a node that was killed with records in its write buffer.
    Upgrade(upgrade::UpgradeOptions),
    /// Migrates Apache Kafka clusters and their clients to dlog, while brokers on both sides are killed.
    ///
    /// It covers three secured brokers with transactional clients, Kafka 2.8 with old batch formats, reused producer ids, the
    /// loss of the source cluster, and the topic of another schema registry.
    Mirror(mirror::MirrorOptions),
    /// Measures how long writes pause when a node is killed, stops responding or becomes unhealthy.
    ///
    /// The faults of unhealthy nodes require root.
    Failover(failover::FailoverOptions),
    /// Checks that healthy nodes are never marked as degraded.
    ///
    /// It covers a rolling restart under full load, a stall of all disks, and a network delay of 30 ms. It requires root and 10
    /// GiB of free space.
    Verdicts(verdicts::VerdictsOptions),
    /// Runs one node under a memory limit, and through power losses on ext4 and XFS.
    ///
    /// The node loses power with records in its write buffer. It must also serve 10,000 busy partitions in 256 MiB, before and
    /// after a kill. The suite requires root and 4 GiB of free space.
    Survival(survival::SurvivalOptions),
    /// Runs the client examples of the manual against an unsecured and a secured node.
    Examples(examples::ExamplesOptions),
    /// Runs the Python and Go gRPC examples against three nodes, and kills one node.
    Grpc(grpc::GrpcOptions),
    /// Sends every version of every request with and without the permissions that it requires.
    Permissions(permissions::PermissionsOptions),
    /// Tests authentication, ACLs and quotas with real clients, and secures a cluster under load.
    ///
    /// The step `kafka-limits` compares quota responses with Apache Kafka's. The step `neighbours` measures latency while another
    /// client sends requests in a tight loop.
    Security(security::SecurityOptions),
    /// Runs real schema registry clients against three secured nodes.
    ///
    /// Six clients read each other's records. The suite also covers permissions and broker-side schema validation.
    Schemas(schemas::SchemasOptions),
    /// Runs Java share consumers (KIP-932), while the server and the consumers are killed.
    Share(share::ShareOptions),
    /// Tests and measures queues with real clients.
    ///
    /// The step `kafka` compares dead letters with Apache Kafka's. `order` checks per-key ordering with Java, franz-go and
    /// librdkafka, while workers and nodes are killed. `slow` runs slow and crashing jobs, also over gRPC and with `--exec`.
    /// `targets` checks the performance targets. `peers` compares plain queues with Kafka, and with RabbitMQ if Debian's rabbitmq-server is installed.
    Queues(queues::QueuesOptions),
    /// Runs Kafka Streams with `group.protocol=streams`.
    ///
    /// It kills nodes and instances, switches the group protocol, runs kafka-streams-groups, migrates from Apache Kafka with a
    /// mirror, and compares the responses to unusual requests with Kafka's.
    Streams(streams::StreamsOptions),
    /// Scrapes three nodes with a real Prometheus. Every dashboard panel must show data, and alerts must fire and clear.
    Watch(watch::WatchOptions),
    /// Runs the deterministic simulation of servers, clients and faults.
    #[command(disable_help_flag = true)]
    Sim(sim::SimOptions),
    /// Builds a release archive, installs it into an empty directory, and tests it.
    Archive(archive::ArchiveOptions),
    /// Runs both Compose files and the service on a real Docker engine, while brokers fail. It requires root.
    Containers(containers::ContainersOptions),
    /// Tests the setups in docs/TESTING.md.
    ///
    /// The trial `start` compares the startup time of `dlog dev` with Kafka's. `image` uses Compose and Testcontainers in four
    /// languages, and requires root. `wheel` tests the Python package, and `library` builds against the crate from a Git URL.
    Dev(dev::DevOptions),
    /// Tests the code for other operating systems and processors.
    ///
    /// The trial `portable` runs the system tests with the portable code. `macos` runs cargo check for macOS. `arm` builds for
    /// Linux on Arm, and runs .ci/smoke in qemu-user. The last two require micromamba.
    Systems(systems::SystemsOptions),
    /// Installs the Helm chart on a real Kubernetes, and changes, scales and breaks the cluster under load.
    ///
    /// The kubelet runs in its own Linux namespaces. The suite requires root and micromamba, and reports missing Debian packages.
    /// `--only idle` keeps an empty Kubernetes running for an hour.
    Kubernetes(kubernetes::KubernetesOptions),
    /// Runs Apache Kafka in the foreground.
    Kafka(kafka::KafkaOptions),
    /// Checks licences, banned and duplicate crates and their sources against deny.toml.
    Deny,
    /// Runs everything that must pass before a change is merged: test --all, and lint.
    Ci(test::CiOptions),
    /// Prints the last duration of each CI stage, and warns about exceeded budgets.
    ///
    /// A stage that has not run is shown as `-`. The stages waiting-tests and computing-tests are classes in
    /// xtask/slow-tests.txt.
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
