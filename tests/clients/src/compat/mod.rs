//! `cargo xtask compat`: real clients, each at its newest version, against a broker.
//!
//! The clients' programs lie in `tests/compat`, one folder per language. Each does the same steps
//! and prints one JSON line per step; [`clients`] installs and starts them, `tools` does the same
//! with Kafka's console tools, `report` makes the table. The broker is ours, alone or as a cluster, the real Kafka
//! (which proves the programs), or one that runs already (`target`). With `--secure`, clients log in over TLS (`login`). On one node of
//! ours, they also read the gaps of restores (`gaps`).

pub mod clients;
pub(crate) mod follower;
mod gaps;
pub(crate) mod login;
mod report;
mod target;
mod tools;
mod tools_admin;
mod tools_cluster;
mod tools_more;

use std::path::Path;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use clap::{Args, ValueEnum};

use crate::steps::{Outcome, Steps};
use clients::{Client, Prepared};
use login::Environment;
use report::{ClientReport, Report, StepResult};
use target::Target;

/// Number of clients that run concurrently. Most of a run is waiting, mainly for rebalances.
const WORKERS: usize = 3;

/// The broker that is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Against {
    /// This repository's server.
    Dlog,
    /// The newest Apache Kafka.
    Kafka,
}

/// Options of `cargo xtask compat`.
#[derive(Clone, Debug, Args)]
pub struct CompatOptions {
    /// The broker to start.
    #[arg(long, value_enum, default_value = "dlog")]
    pub against: Against,
    /// Number of nodes, as one cluster in which every topic has a replica on each node.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: u8,
    /// Encrypt all connections, and authenticate clients.
    #[arg(long)]
    pub secure: bool,
    /// Use a broker that runs already, HOST:PORT, and start none.
    #[arg(long, conflicts_with_all = ["against", "secure"])]
    pub bootstrap: Option<String>,
    /// The server binary to use instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<std::path::PathBuf>,
    /// Run only these clients; may be repeated.
    #[arg(long)]
    pub only: Vec<String>,
    /// Fail when a client is skipped because its toolchain is missing.
    #[arg(long)]
    pub all: bool,
    /// Write the table into tests/compat/RESULTS.md and the keys into tests/compat/murmur2.json.
    #[arg(long)]
    pub write: bool,
}

/// Runs the matrix as one step per client.
pub fn run(steps: &mut Steps, options: &CompatOptions) {
    let named = |name: &str| {
        let nodes = match options.nodes {
            1 => String::new(),
            nodes => format!(", {nodes} nodes"),
        };
        let secured = if options.secure { ", secured" } else { "" };
        format!("{name}{nodes}{secured}")
    };
    let mut made = None;
    steps.record(&named("clients"), |root| {
        let report = matrix(root, options)?;
        report.save(root)?;
        println!("\n{}", report.table());
        made = Some(report);
        Ok(Outcome::Passed)
    });
    let Some(report) = made else { return };
    for client in &report.clients {
        steps.record(&named(&client.name), |_| Ok(client.outcome(options.all)));
    }
    if options.against == Against::Dlog
        && options.bootstrap.is_none()
        && options.nodes == 1
        && !options.secure
    {
        steps.step("clients at the gap of a restore", |root| {
            let program = options
                .dlog
                .clone()
                .map_or_else(|| crate::server::build(root), Ok)?;
            gaps::run(root, &program, &prepare(root, options)?)
        });
    }
    if options.write {
        steps.step("tests/compat/RESULTS.md", |root| {
            report.write_docs(root)?;
            clients::write_fixture(root)
        });
    }
}

fn prepare(root: &Path, options: &CompatOptions) -> Result<Vec<(Client, Prepared)>> {
    let prepared = choose(&options.only)?.into_iter().map(|client| {
        println!("preparing {}", client.name());
        Ok((client, clients::prepare(root, client)?))
    });
    prepared.collect()
}

fn matrix(root: &Path, options: &CompatOptions) -> Result<Report> {
    ensure!(
        !options.write || (options.nodes == 1 && !options.secure),
        "the table that --write makes is about one node without authentication"
    );
    let prepared = prepare(root, options)?;
    let mut target = Target::start(root, options)?;
    println!("running against {} on {}", target.name, target.bootstrap);
    let started = Instant::now();
    let mut reports = run_all(root, &target, &prepared);
    cross_read(root, &target, &prepared, &mut reports);
    for ((client, prepared), report) in prepared.iter().zip(&mut reports) {
        if let (Client::Tools4, Prepared::Tools { distribution }) = (client, prepared)
            && target.can_lose_a_node()
        {
            let more =
                tools_cluster::with_a_node_down(root, distribution, &mut target, client.name())?;
            report.steps.extend(more);
        }
    }
    println!("took {:.0} s", started.elapsed().as_secs_f64());
    target.stop()?;
    for ((client, prepared), report) in prepared.iter().zip(&mut reports) {
        if let Prepared::Tools { distribution } = prepared {
            let more = tools::dump_log(root, distribution, &target, client.name());
            report.steps.extend(more);
        }
    }
    Ok(Report {
        broker: target.name.clone(),
        clients: reports,
    })
}

fn choose(only: &[String]) -> Result<Vec<Client>> {
    if let Some(unknown) = only
        .iter()
        .find(|name| !Client::ALL.iter().any(|client| client.name() == **name))
    {
        let names: Vec<_> = Client::ALL.iter().map(|client| client.name()).collect();
        bail!(
            "no client is called {unknown}; there are {}",
            names.join(", ")
        );
    }
    let wanted = |client: &Client| only.is_empty() || only.iter().any(|name| name == client.name());
    Ok(Client::ALL.into_iter().filter(wanted).collect())
}

/// Runs the clients, a few at a time; the reports keep the clients' order.
fn run_all(root: &Path, target: &Target, prepared: &[(Client, Prepared)]) -> Vec<ClientReport> {
    let mut queue: Vec<_> = prepared.iter().enumerate().collect();
    // The slowest clients begin first, so that the run does not wait for them alone at the end.
    queue.sort_by_key(|(_, (_, prepared))| !matches!(prepared, Prepared::Tools { .. }));
    let next = Mutex::new(queue.into_iter());
    let done = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..WORKERS.min(prepared.len()) {
            scope.spawn(|| {
                loop {
                    let taken = next.lock().expect("no worker panics holding it").next();
                    let Some((at, (client, prepared))) = taken else {
                        break;
                    };
                    let report = run_one(root, target, *client, prepared);
                    println!("{}", report.summary());
                    done.lock()
                        .expect("no worker panics holding it")
                        .push((at, report));
                }
            });
        }
    });
    let mut done = done.into_inner().expect("no worker panicked");
    done.sort_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, report)| report).collect()
}

fn run_one(root: &Path, target: &Target, client: Client, prepared: &Prepared) -> ClientReport {
    let started = Instant::now();
    let mut report = ClientReport::new(client.name(), prepared.version());
    match prepared {
        Prepared::Missing(reason) => report.skipped = Some(reason.clone()),
        Prepared::Program { command, .. } => {
            let prefix = target.prefix(client);
            let run = |mode: &str, log: &str, environment: &Environment| {
                let arguments = [mode, &target.bootstrap, &prefix];
                clients::run_program(root, log, command, &arguments, environment)
            };
            report.steps = run("run", client.name(), &target.environment(client));
            if let Some(secured) = &target.secured {
                let steps = login::steps(secured, |step, environment| {
                    run("login", &format!("{}-{step}", client.name()), environment)
                });
                report.steps.extend(steps);
            }
        }
        Prepared::Tools { distribution } => {
            report.steps = tools::run(root, distribution, target, client.name());
        }
    }
    report.seconds = started.elapsed().as_secs_f64();
    report
}

/// The Java client and confluent-kafka read and compare the records of all clients.
fn cross_read(
    root: &Path,
    target: &Target,
    prepared: &[(Client, Prepared)],
    reports: &mut [ClientReport],
) {
    for reader in [Client::Java4, Client::Confluent] {
        let Some((_, Prepared::Program { command, .. })) =
            prepared.iter().find(|(client, _)| *client == reader)
        else {
            continue;
        };
        let writers: Vec<(usize, String)> = prepared
            .iter()
            .enumerate()
            .filter(|(at, (client, _))| client.writes_data_set() && reports[*at].wrote_all())
            .map(|(at, (client, _))| (at, target.prefix(*client)))
            .collect();
        let mut arguments = vec!["verify", target.bootstrap.as_str()];
        arguments.extend(writers.iter().map(|(_, prefix)| prefix.as_str()));
        let log = format!("read-by-{}", reader.name());
        let environment = target.environment(reader);
        let found = clients::run_program(root, &log, command, &arguments, &environment);
        for (at, prefix) in &writers {
            let result = found.iter().find(|result| result.step == *prefix);
            let (ok, detail) = match result {
                Some(result) => (result.ok, result.detail.clone()),
                None => (
                    Some(false),
                    "the reader ended before it came to it".to_owned(),
                ),
            };
            reports[*at].steps.push(StepResult {
                step: log.clone(),
                ok,
                detail,
            });
        }
    }
}
