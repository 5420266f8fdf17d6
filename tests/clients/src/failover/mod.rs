//! `cargo xtask failover`: measures how long writes wait after a node has failed.
//!
//! A producer of Java and one of librdkafka, with their default settings, send to every partition of a topic all the time. In
//! each round a node is killed or cut off, and the time is measured until a record that was sent afterwards is acknowledged
//! (`measure`). Clients notice a dead process at once, but wait for a silent machine until a timeout. For those rounds the
//! timeouts are one second. The times of the `console` must agree with those of the clients.
//!
//! `sick` measures nodes that keep running with a fault, in this server and in Apache Kafka (`brokers`). `commits` measures
//! replicas that are only briefly slow, also in NATS (`nats`). Both use `producers`.
//!
//! librdkafka moves a partition only when the old broker's thread wakes up, which can add 0.8 s.

mod brokers;
mod commits;
mod console;
mod idle;
mod measure;
pub mod nats;
mod producers;
mod sick;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};

use crate::cluster::{Cluster, Setup};
use crate::eos::clients::{CHECK_INTERVAL, Clients, Role, Setting, now};
use crate::eos::programs::{Library, Programs};
use crate::network::{Loss, on_own_thread};
use crate::server;
use crate::steps::{Outcome, Steps};
use measure::Tail;

/// Options of `cargo xtask failover`.
#[derive(Clone, Debug, Args)]
pub struct FailoverOptions {
    /// Number of kills and of silences for each kind of node.
    #[arg(long, default_value_t = 10)]
    pub rounds: usize,
    /// Only this kind of failure; by default both, and then the faults of sick nodes.
    #[arg(long, value_enum)]
    blow: Option<Failure>,
    /// Also create this many idle partitions, and print their cost.
    #[arg(long, default_value_t = 0)]
    idle_partitions: usize,
    /// The value of dlog.commit while nodes are killed or stop responding.
    #[arg(long, default_value = "quorum", value_parser = ["quorum", "all"])]
    commit_rule: String,
    #[command(flatten)]
    commits: commits::CommitOptions,
    #[command(flatten)]
    sick: sick::SickOptions,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

const NODES: usize = 3;
/// Partitions of the topic, except with `--commits`.
const PARTITIONS: usize = 6;
/// Prefix of all names. Each run has its own cluster.
const PREFIX: &str = "failover";
const TOPIC: &str = "failover-in";
const LIBRARIES: [Library; 2] = [Library::Java, Library::Confluent];
/// Interval between two records to the same partition, which is the resolution of the measurement.
const SEND_INTERVAL: &str = "every.ms=5";
/// Request timeouts for rounds with silent machines. Before a client looks for the new leader, it tries to connect to the old one
/// again.
const SHORT_TIMEOUTS: [&str; 2] = ["request.timeout.ms=1000", "socket.timeout.ms=1000"];
const QUICK_CONNECTION: &str = "socket.connection.setup.timeout.ms=1000";
/// Timeout for writes, and for the recovery of the cluster.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// The failure of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Failure {
    /// SIGKILL.
    Killed,
    /// All packets to and from it are lost.
    Silent,
}

/// The node that fails. It leads a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Victim {
    /// It is not the controller.
    Leader,
    /// It is the controller, too.
    Controller,
}

/// How long a client's writes waited: for partitions that the failed node led, and for the others.
type Waits = BTreeMap<(Failure, Victim, &'static str), (Vec<Duration>, Vec<Duration>)>;

/// The values of a list option, or its default if none is given.
fn given_or<'a, T>(given: &'a [T], default: &'a [T]) -> &'a [T] {
    if given.is_empty() { default } else { given }
}

/// Runs it as one step, and prints the tables.
pub fn run(steps: &mut Steps, options: &FailoverOptions) {
    steps.record("failover", |root| {
        let dlog = match &options.dlog {
            Some(program) => program.clone(),
            None => server::build_for_distribution(root)?,
        };
        let programs = match Programs::prepare(root, dlog, &LIBRARIES)? {
            Ok(programs) => programs,
            Err(missing) => return Ok(Outcome::Failed(missing)),
        };
        println!("{}", programs.versions);
        let folder = root.join("target/compat/failover");
        if options.commits.commits {
            commits::run(&programs, &options.commits, root, &folder)?;
            return Ok(Outcome::Passed);
        }
        let selects_dead = options.blow.is_some() || options.idle_partitions > 0;
        let selects_sick = options.sick.selects();
        if selects_dead || !selects_sick {
            dead_nodes(&programs, options, &folder)?;
        }
        if selects_sick || !selects_dead {
            sick::run(&programs, &options.sick, &folder)?;
        }
        Ok(Outcome::Passed)
    });
}

/// Measures killed and silent nodes, and prints a table.
fn dead_nodes(programs: &Programs, options: &FailoverOptions, folder: &Path) -> Result<()> {
    let mut waits = Waits::new();
    let mut blows = vec![Failure::Killed, Failure::Silent];
    blows.retain(|blow| options.blow.is_none_or(|only| only == *blow));
    let outcome = blows.into_iter().try_for_each(|blow| {
        on_own_thread(|| rounds(programs, blow, options, folder, &mut waits))
            .with_context(|| format!("what it left is in {}", folder.display()))
    });
    // Prints the results also after an error.
    println!("\n{}", table(&waits));
    outcome
}

fn rounds(
    programs: &Programs,
    blow: Failure,
    options: &FailoverOptions,
    folder: &Path,
    waits: &mut Waits,
) -> Result<()> {
    if folder.exists() {
        std::fs::remove_dir_all(folder)?;
    }
    std::fs::create_dir_all(folder)?;
    let setup = Setup {
        settings: &[("dlog.commit", &options.commit_rule)],
        ..Setup::default()
    };
    let mut cluster = Cluster::start_apart(&programs.dlog, folder, NODES, setup)?;
    if blow == Failure::Silent && !cluster.network().can_lose() {
        return Ok(());
    }
    if options.idle_partitions > 0 {
        idle::add(&mut cluster, options.idle_partitions)?;
    }
    cluster.create_topic(TOPIC, PARTITIONS)?;
    let clients = Clients::new(Setting {
        programs,
        bootstrap: cluster.bootstrap(),
        secured: None,
        prefix: PREFIX.to_owned(),
        protocol: "default",
        given: vec![SEND_INTERVAL.to_owned()],
        folder: folder.to_owned(),
        seed: 0,
    });
    let mut bench = Bench { clients, cluster };
    for (library, quick) in LIBRARIES.into_iter().zip(SHORT_TIMEOUTS) {
        if blow == Failure::Silent {
            let given = [SEND_INTERVAL, quick, QUICK_CONNECTION];
            bench.clients.give(given.map(ToOwned::to_owned).into());
        }
        bench.clients.add(Role::Send(library), library.name())?;
    }
    for round in 0..options.rounds {
        for victim in [Victim::Leader, Victim::Controller] {
            let (found, shown) = bench.round(blow, victim)?;
            let mut line = format!("  round {}: {}", round + 1, name(blow, victim));
            for (library, (its, others)) in LIBRARIES.into_iter().zip(found) {
                let _ = write!(
                    line,
                    "; {} {} ms, others {} ms",
                    library.name(),
                    its.as_millis(),
                    others.as_millis()
                );
                let all = waits.entry((blow, victim, library.name())).or_default();
                all.0.push(its);
                all.1.push(others);
            }
            println!(
                "{line}; console: failure at {} ms, new leaders at {} ms",
                shown.began_ms, shown.new_leaders_ms
            );
        }
    }
    bench.clients.stop()?;
    bench.cluster.stop()
}

/// A cluster under load.
struct Bench<'a> {
    clients: Clients<'a>,
    cluster: Cluster,
}

impl Bench<'_> {
    /// Lets one node fail and recover. Returns for each client how long its writes waited: for partitions that the node led, and
    /// for the others. Also returns the times of the console.
    fn round(
        &mut self,
        blow: Failure,
        victim: Victim,
    ) -> Result<(Vec<(Duration, Duration)>, console::Shown)> {
        let (node, its, others) = self.until_ready_for(victim)?;
        let places = self.clients.places(|_| true);
        let tails = places
            .iter()
            .map(|place| Tail::at_the_end(&self.clients.history(*place)));
        let mut tails: Vec<_> = tails.collect::<Result<_>>()?;
        let losses = [Loss::From(node), Loss::To(node)];
        match blow {
            Failure::Killed => self.cluster.kill(node)?,
            Failure::Silent => self.cluster.network().lose(&losses)?,
        }
        let (struck, struck_at) = (now(), SystemTime::now());
        let found = self.until("writes to go on", |bench| {
            bench.attend()?;
            let mut all = Vec::new();
            for tail in &mut tails {
                tail.read()?;
                all.push(tail.wait(struck, &its).zip(tail.wait(struck, &others)));
            }
            Ok(all.into_iter().collect::<Option<Vec<_>>>())
        })?;
        let witness = (self.cluster.network().address((node + 1) % NODES), 9644).into();
        let first_write = found.iter().map(|it| it.0).min().unwrap_or_default();
        let shown = console::compare(witness, struck_at, first_write)?;
        match blow {
            Failure::Killed => self.cluster.launch(node)?,
            Failure::Silent => self.cluster.network().heal(&losses)?,
        }
        Ok((found, shown))
    }

    /// Waits until the cluster is whole, every node leads a partition and both clients are at work. Returns a node, the
    /// partitions that it leads, and the others.
    fn until_ready_for(&mut self, victim: Victim) -> Result<(usize, Vec<String>, Vec<String>)> {
        self.cluster.until_whole()?;
        let since = now();
        self.until("the producers to be at work", |bench| {
            bench.attend()?;
            for place in bench.clients.places(|_| true) {
                if !bench.clients.has_done(place, since)? {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })?;
        // This check comes last, because leaders still move to their preferred replicas.
        self.until("every node to lead a partition", |bench| {
            bench.attend()?;
            let (controller, places) = (bench.cluster.controller()?, bench.cluster.places()?);
            let partitions = bench.cluster.partitions(TOPIC)?;
            let leaders = partitions
                .iter()
                .map(|one| places.get(&one.leader).copied());
            let Some(leaders) = leaders.collect::<Option<Vec<_>>>() else {
                return Ok(None);
            };
            if (0..NODES).any(|node| !leaders.contains(&node)) {
                return Ok(None);
            }
            let wanted =
                |node: &usize| (Some(*node) == controller) == (victim == Victim::Controller);
            Ok((0..NODES).find(wanted).map(|node| {
                let logs = |its: bool| {
                    let leaders = leaders.iter().enumerate();
                    let logs = leaders.filter(|(_, leader)| (**leader == node) == its);
                    logs.map(|(partition, _)| format!("{TOPIC}-{partition}"))
                        .collect()
                };
                (node, logs(true), logs(false))
            }))
        })
    }

    fn attend(&mut self) -> Result<()> {
        self.cluster.must_run()?;
        self.clients.attend()
    }

    fn until<T>(
        &mut self,
        what: &str,
        mut value: impl FnMut(&mut Self) -> Result<Option<T>>,
    ) -> Result<T> {
        let begun = Instant::now();
        loop {
            if let Some(value) = value(self)? {
                return Ok(value);
            }
            if begun.elapsed() > RECOVERY_TIMEOUT {
                bail!("waited {RECOVERY_TIMEOUT:?} for {what}");
            }
            thread::sleep(CHECK_INTERVAL);
        }
    }
}

fn name(blow: Failure, victim: Victim) -> &'static str {
    match (blow, victim) {
        (Failure::Killed, Victim::Leader) => "leader killed",
        (Failure::Killed, Victim::Controller) => "leader and controller killed",
        (Failure::Silent, Victim::Leader) => "leader's machine silent",
        (Failure::Silent, Victim::Controller) => "leader's and controller's machine silent",
    }
}

/// Median and worst times in milliseconds, as a table in Markdown.
fn table(waits: &Waits) -> String {
    let mut text = "| what happens | client | rounds | median, ms | worst, ms | other partitions: median, ms | worst, ms |\n\
        |---|---|---|---|---|---|---|\n"
        .to_owned();
    for ((blow, victim, client), (its, others)) in waits {
        let (median, worst) = median_and_worst(its);
        let (other_median, other_worst) = median_and_worst(others);
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "| {} | {client} | {} | {median} | {worst} | {other_median} | {other_worst} |",
            name(*blow, *victim),
            its.len()
        );
    }
    text
}

/// Median and maximum in milliseconds. For an even count, the median is the higher of the two
/// middle values.
fn median_and_worst(times: &[Duration]) -> (u128, u128) {
    let mut times: Vec<_> = times.iter().map(Duration::as_millis).collect();
    times.sort_unstable();
    let median = times.get(times.len() / 2).copied().unwrap_or_default();
    (median, times.last().copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_median_and_worst() {
        let ms = |all: &[u64]| {
            all.iter()
                .copied()
                .map(Duration::from_millis)
                .collect::<Vec<_>>()
        };
        let waits = Waits::from([(
            (Failure::Killed, Victim::Leader, "java"),
            (ms(&[90, 10, 30]), ms(&[4, 2])),
        )]);
        let line = "| leader killed | java | 3 | 30 | 90 | 4 | 4 |\n";
        assert!(table(&waits).ends_with(line), "{}", table(&waits));
    }
}
