//! Measures the latency of writes while replicas are briefly slow: with both commit rules, in Apache Kafka, and in NATS.
//!
//! Each trial has a new cluster. One partition gets 100 records per second, each in its own request. The trial measures a healthy
//! cluster first, so that each ratio comes from one run. For dlog and Kafka it also checks that no acknowledged record is lost.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use rustix::process::{Pid, Signal, kill_process};

use super::brokers::{Brokers, System};
use super::measure::{Latencies, Tail, let_pass};
use super::nats::{self, Nats};
use super::producers::Producers;
use super::{LIBRARIES, NODES, given_or};
use crate::cluster::{Cluster, Setup};
use crate::eos::clients::now;
use crate::eos::programs::Programs;
use crate::faults::{self, Fault, SyncDelays, Target};
use crate::network::{Loss, Network, on_own_thread};
use crate::retry;

const WARM_UP: Duration = Duration::from_secs(5);
/// Kafka's JVMs keep the cores busy for longer.
const KAFKA_WARM_UP: Duration = Duration::from_secs(60);
/// A pause or a stall begins once in this time.
const PERIOD: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(400);
const SLOW_SYNC_PERCENT: u8 = 2;
const SLOW_SYNC: Duration = Duration::from_millis(20);
/// Half of the round trip to a distant follower.
const DISTANCE: Duration = Duration::from_millis(15);
/// Time for the last records of a span to be acknowledged and delivered.
const DRAIN: Duration = Duration::from_secs(1);
const HEADER: &str = "| situation | system | client | healthy p50 | p50 | healthy p99 | p99 | longest \
    | to the consumer: healthy p99 | p99 |\n|---|---|---|---|---|---|---|---|---|---|";

// Not a doc comment, which clap would show as the description of the command.
#[derive(Clone, Debug, Args)]
pub(super) struct CommitOptions {
    /// Only measure the latency of writes while replicas are briefly slow. It requires root and Go.
    #[arg(long)]
    pub(super) commits: bool,
    /// With --commits, only these situations, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', requires = "commits")]
    situation: Vec<Situation>,
    /// With --commits, only these systems.
    #[arg(long, value_enum, value_delimiter = ',', requires = "commits")]
    subject: Vec<Subject>,
    /// With --commits, the length of each situation. The healthy cluster is measured for half as long.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(4..=100))]
    situation_seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Situation {
    /// A follower pauses for 0.4 s every 2 s.
    PausingFollower,
    /// The leader's syncs stall for 0.4 s every 2 s.
    StallingLeader,
    /// 2% of each node's syncs take 20 ms longer.
    SlowSyncs,
    /// The round trip to a follower takes 30 ms.
    DistantFollower,
    /// A follower's host stops responding.
    UnreachableFollower,
    /// All nodes of dlog restart, one after the other.
    RollingRestart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Subject {
    /// dlog with dlog.commit=quorum.
    Quorum,
    /// dlog with dlog.commit=all.
    All,
    /// Apache Kafka. It does not sync writes, so it skips the situations with slow syncs.
    Kafka,
    /// NATS JetStream with `sync_interval: always`.
    Nats,
}

impl Subject {
    fn takes_part_in(self, situation: Situation) -> bool {
        match situation {
            Situation::RollingRestart => matches!(self, Self::Quorum | Self::All),
            Situation::StallingLeader | Situation::SlowSyncs => self != Self::Kafka,
            _ => true,
        }
    }
}

/// Runs the selected trials, and prints a table.
pub(super) fn run(
    programs: &Programs,
    options: &CommitOptions,
    root: &Path,
    directory: &Path,
) -> Result<()> {
    faults::prepare_all()?;
    let subjects = given_or(&options.subject, Subject::value_variants());
    let has_nats = subjects.contains(&Subject::Nats);
    let nats = has_nats.then(|| nats::build(root)).transpose()?;
    println!("\nAll times are in ms.\n\n{HEADER}");
    for &situation in given_or(&options.situation, Situation::value_variants()) {
        for &subject in subjects.iter().filter(|it| it.takes_part_in(situation)) {
            let trial = Trial {
                situation,
                subject,
                length: Duration::from_secs(options.situation_seconds),
                directory: directory.join(format!("{situation:?}-{subject:?}").to_lowercase()),
            };
            if trial.directory.exists() {
                fs::remove_dir_all(&trial.directory)?;
            }
            fs::create_dir_all(&trial.directory)?;
            on_own_thread(
                || match nats.as_ref().filter(|_| subject == Subject::Nats) {
                    Some(built) => trial.run_nats(built),
                    None => trial.run_kafka_clients(programs),
                },
            )
            .with_context(|| format!("see {}", trial.directory.display()))?;
            fs::remove_dir_all(&trial.directory)?;
        }
    }
    Ok(())
}

/// The running servers of a trial, by their places.
struct Hosts<'a> {
    network: &'a Network,
    pids: Vec<u32>,
    leader: usize,
    /// The follower that has the fault.
    follower: usize,
    syncs: &'a SyncDelays,
}

struct Trial {
    situation: Situation,
    subject: Subject,
    length: Duration,
    directory: PathBuf,
}

impl Trial {
    fn run_kafka_clients(&self, programs: &Programs) -> Result<()> {
        let syncs = SyncDelays::new(&programs.dlog, &self.directory)?;
        let mut brokers = if self.subject == Subject::Kafka {
            Brokers::start(System::Kafka, programs, &self.directory, None)?
        } else {
            let rule = format!("{:?}", self.subject).to_lowercase();
            let setup = Setup {
                settings: &[("dlog.commit", &rule)],
                ..Setup::default()
            };
            Brokers::Dlog(
                Cluster::start_apart(&syncs.program, &self.directory, NODES, setup)?.into(),
            )
        };
        let controller = retry("a controller", || brokers.controller())?;
        let (leader, follower) = ((controller + 1) % NODES, (controller + 2) % NODES);
        let leaders = [leader];
        retry("the topic", || brokers.create_topic(&leaders))?;
        retry("its leaders", || brokers.check_topic(&leaders))?;
        let mut producers = Producers::start(programs, brokers.bootstrap(), 1, &self.directory)?;
        let mut consumer = producers.add_consumer()?;
        let healthy = self.stay_healthy();
        brokers.check_topic(&leaders)?;
        let faulty = match &mut brokers {
            Brokers::Dlog(cluster) if self.situation == Situation::RollingRestart => roll(cluster)?,
            brokers => self.suffer(&Hosts {
                network: brokers.network(),
                pids: brokers.pids(),
                leader,
                follower,
                syncs: &syncs,
            })?,
        };
        producers.until_all_partitions_acknowledge()?;
        thread::sleep(DRAIN);
        brokers.must_run()?;
        producers.stop_and_check()?;
        consumer.read()?;
        for (library, tail) in LIBRARIES.iter().zip(&mut producers.tails) {
            tail.read()?;
            self.print(library.name(), tail, &consumer, [&healthy, &faulty]);
        }
        Ok(())
    }

    fn run_nats(&self, built: &Path) -> Result<()> {
        let syncs = SyncDelays::new(&built.join("nats-server"), &self.directory)?;
        let (client, history) = (
            built.join("nats-client"),
            self.directory.join("history.jsonl"),
        );
        let nats = Nats::start(&syncs.program, &client, &self.directory, &history)?;
        let mut tail = Tail::at_the_end(&history)?;
        let healthy = self.stay_healthy();
        let faulty = self.suffer(&Hosts {
            network: &nats.network,
            pids: nats.pids(),
            leader: nats.leader,
            follower: (nats.leader + 1) % NODES,
            syncs: &syncs,
        })?;
        thread::sleep(DRAIN);
        tail.read()?;
        self.print("nats.go", &tail, &tail, [&healthy, &faulty]);
        Ok(())
    }

    /// Returns the span in which the healthy cluster is measured.
    fn stay_healthy(&self) -> Range<u64> {
        let is_kafka = self.subject == Subject::Kafka;
        thread::sleep(if is_kafka { KAFKA_WARM_UP } else { WARM_UP });
        let span = let_pass(self.length / 2);
        thread::sleep(DRAIN);
        span
    }

    /// Injects the fault of the situation, and returns its span.
    fn suffer(&self, hosts: &Hosts<'_>) -> Result<Range<u64>> {
        let (network, host) = (hosts.network, hosts.follower);
        let pid = hosts.pids[host];
        match self.situation {
            Situation::PausingFollower => self.repeat(|| {
                let pid = Pid::from_raw(pid.try_into()?).context("no process")?;
                kill_process(pid, Signal::STOP)?;
                thread::sleep(PAUSE);
                Ok(kill_process(pid, Signal::CONT)?)
            }),
            Situation::StallingLeader => {
                self.repeat(|| hosts.syncs.stall(hosts.pids[hosts.leader], PAUSE))
            }
            Situation::SlowSyncs => {
                for pid in &hosts.pids {
                    hosts.syncs.delay_some(*pid, SLOW_SYNC_PERCENT, SLOW_SYNC)?;
                }
                Ok(let_pass(self.length))
            }
            Situation::DistantFollower => {
                let target = Target {
                    pid,
                    network,
                    host,
                    disk: None,
                    kafka_logs: None,
                };
                let _fault = target.inject(Fault::Distant(DISTANCE))?;
                Ok(let_pass(self.length))
            }
            Situation::UnreachableFollower => {
                let (losses, start) = ([Loss::From(host), Loss::To(host)], now());
                network.lose(&losses)?;
                let span = start..let_pass(self.length).end;
                network.heal(&losses)?;
                Ok(span)
            }
            Situation::RollingRestart => bail!("only dlog restarts"),
        }
    }

    /// Calls `begin` once in each period, and returns the span of all periods.
    fn repeat(&self, begin: impl Fn() -> Result<()>) -> Result<Range<u64>> {
        let start = now();
        for _ in 0..self.length.as_secs() / PERIOD.as_secs() {
            let begun = Instant::now();
            begin()?;
            thread::sleep(PERIOD.saturating_sub(begun.elapsed()));
        }
        Ok(start..now())
    }

    /// Prints one line of the table. The spans are those of the healthy cluster and of the situation.
    fn print(&self, client: &str, producer: &Tail, consumer: &Tail, spans: [&Range<u64>; 2]) {
        let acknowledged = spans.map(|span| producer.latencies(span));
        let delivered = spans.map(|span| producer.latencies_to(consumer, span));
        let cell = |(times, percent): (&Latencies, usize)| match times.percentile(percent) {
            Some(time) => format!("{:.1}", time.as_secs_f64() * 1e3),
            None => "no response".to_owned(),
        };
        let [healthy, faulty] = &acknowledged;
        let cells = [
            (healthy, 50),
            (faulty, 50),
            (healthy, 99),
            (faulty, 99),
            (faulty, 100),
            (&delivered[0], 99),
            (&delivered[1], 99),
        ];
        let (situation, subject, cells) = (self.situation, self.subject, cells.map(cell));
        println!(
            "| {situation:?} | {subject:?} | {client} | {} |",
            cells.join(" | ")
        );
    }
}

/// Restarts all nodes, and returns that span.
fn roll(cluster: &mut Cluster) -> Result<Range<u64>> {
    let start = now();
    for place in 0..NODES {
        cluster.terminate(place)?;
        cluster.launch(place)?;
        cluster.until_ready()?;
        cluster.until_whole()?;
    }
    Ok(start..now())
}
