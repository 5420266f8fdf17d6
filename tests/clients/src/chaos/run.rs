//! One run: starts a cluster and clients, lets nodes fail, waits for recovery, and judges the
//! history.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dlog_history::{Anomaly, Event, Op, Phase, plant};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::ChaosOptions;
use super::damage::{self, FaultyDisk};
use super::plan::{self, Change, Failure, Level};
use crate::cluster::{Cluster, Setup};
use crate::eos::clients::{CHECK_INTERVAL, Clients, Role, Setting, now};
use crate::eos::programs::{Library, Programs};
use crate::faults::{self, Injected, Medium};
use crate::network::Loss;
use crate::process::must;
use crate::replicas;

/// Prefix of all names. Each run has its own cluster.
const PREFIX: &str = "chaos";
/// Topics without the prefix, and their partitions. The `mix` clients rely on the number of
/// partitions of their topic.
const TOPICS: [(&str, usize); 4] = [("in", 3), ("mix", 4), ("out-java", 3), ("out-confluent", 3)];
/// The libraries whose clients take part.
pub const LIBRARIES: [Library; 2] = [Library::Java, Library::Confluent];
/// How long a client may need to continue after the last failure. librdkafka may hang after all nodes were down. Its worker ends
/// itself after 75 s, and the next instance waits until the group has removed the previous one.
const RECOVERY_BOUND: Duration = Duration::from_secs(240);
/// The output names the clients that need longer than this to continue.
const NOTABLE_PAUSE: Duration = Duration::from_secs(20);

/// Results of a run.
#[derive(Debug, Default)]
pub struct Summary {
    acknowledged: usize,
    commits: usize,
    events: usize,
    partitions: usize,
    restarts: usize,
    whole_after: Duration,
    back_after: Duration,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} records acknowledged, {} transactions committed, {} events without an anomaly\n  \
             at the end the cluster was whole within {:.1} s, and all clients were at work within {:.1} s; \
             {} started again after an error\n  \
             the replicas of {} partitions are the same",
            self.acknowledged,
            self.commits,
            self.events,
            self.whole_after.as_secs_f64(),
            self.back_after.as_secs_f64(),
            self.restarts,
            self.partitions
        )
    }
}

/// Options for the clients of a run.
pub struct Load<'a> {
    /// Seed of their random choices.
    pub seed: u64,
    /// Folder of nodes and clients. It is emptied before a run, and removed after a run without
    /// faults.
    pub folder: &'a Path,
    /// Only producers and readers, without groups and transactions.
    pub plain: bool,
}

/// Does one run with failures. The calling thread moves to the clients' host.
///
/// # Errors
/// As [`run_on`].
pub fn run(
    programs: &Programs,
    options: &ChaosOptions,
    seed: u64,
    folder: &Path,
) -> Result<Summary> {
    let load = Load {
        seed,
        folder,
        plain: options.plain,
    };
    let can_inject = faults::prepare_all()
        .inspect_err(|error| println!("  no node will be sick: {error:#}"))
        .is_ok();
    let setup = Setup {
        secure: options.secure,
        medium: can_inject.then_some(Medium::Loop),
        settings: damage::SETTINGS,
    };
    let start = |folder: &Path| {
        let nodes = options.nodes.into();
        let cluster = Cluster::start_apart(&programs.dlog, folder, nodes, setup)?;
        if options.commit_all {
            let set = || cluster.operator().run("config set dlog.commit=all");
            crate::retry("the commit rule", set)?;
        }
        Ok(cluster)
    };
    run_on(programs, &load, start, |run| {
        let level = if can_inject {
            Level::Faults
        } else if run.cluster.network().can_lose() {
            Level::Packets
        } else {
            Level::Signals
        };
        run.fail_nodes(options, seed, level)
    })
}

/// Starts a cluster and clients, calls `happens`, waits until the cluster and all clients have recovered, and judges their
/// history.
///
/// # Errors
/// When something is wrong with the history, the replicas, a client or a node.
pub fn run_on(
    programs: &Programs,
    load: &Load<'_>,
    start: impl FnOnce(&Path) -> Result<Cluster>,
    happens: impl FnOnce(&mut Run<'_>) -> Result<()>,
) -> Result<Summary> {
    let (seed, folder) = (load.seed, load.folder);
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    fs::create_dir_all(folder)?;
    let begun = Instant::now();
    let cluster = start(folder)?;
    println!(
        "  the cluster was there after {:.1} s",
        begun.elapsed().as_secs_f64()
    );
    for (topic, partitions) in TOPICS {
        cluster.create_topic(&format!("{PREFIX}-{topic}"), partitions)?;
    }
    let clients = Clients::new(Setting {
        programs,
        bootstrap: cluster.bootstrap(),
        secured: cluster.secured().cloned(),
        prefix: PREFIX.to_owned(),
        protocol: "default",
        given: Vec::new(),
        folder: folder.to_owned(),
        seed,
    });
    if !load.plain {
        clients.setting().commit_first_offsets()?;
    }
    let mut run = Run {
        clients,
        cluster,
        folder: folder.to_owned(),
        plain: load.plain,
        summary: Summary::default(),
    };
    run.start_clients()?;
    happens(&mut run)?;
    run.recover()?;
    run.clients.stop()?;
    run.summary.restarts = run.clients.restarts;
    run.read()?;
    let expected = replicas::expected(&run.cluster)?;
    run.cluster.stop()?;
    let faults = [run.judge_history(seed)?, run.judge_replicas(&expected)?];
    let faults: Vec<_> = faults.into_iter().flatten().collect();
    ensure!(faults.is_empty(), "{}", faults.join("; "));
    // Unmounts the nodes' disks.
    drop(run.cluster);
    // After a failed run, the folder stays for analysis.
    fs::remove_dir_all(folder)?;
    Ok(run.summary)
}

/// A cluster and its clients at work.
pub struct Run<'a> {
    clients: Clients<'a>,
    cluster: Cluster,
    folder: PathBuf,
    plain: bool,
    summary: Summary,
}

impl Run<'_> {
    /// The cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The cluster, to change its nodes.
    pub fn cluster_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn start_clients(&mut self) -> Result<()> {
        for library in LIBRARIES {
            let steady = [
                ("send", Role::Send(library)),
                ("watch", Role::Watch(library)),
            ];
            let others = [
                ("transform", Role::Transform(library)),
                ("mix", Role::Mix(library)),
            ];
            let others = others.into_iter().filter(|_| !self.plain);
            for (name, role) in steady.into_iter().chain(others) {
                self.clients
                    .add(role, &format!("{}-{name}", library.name()))?;
            }
        }
        let took = self.until_at_work(0)?;
        println!(
            "  all clients were at work after {:.1} s",
            took.as_secs_f64()
        );
        Ok(())
    }

    /// Waits until every client has made progress since a time of [`now`]. Returns how long it took.
    ///
    /// # Errors
    /// When one makes no progress, or has ended.
    pub fn until_at_work(&mut self, since: u64) -> Result<Duration> {
        let begun = Instant::now();
        let mut idle = self.clients.places(|_| true);
        loop {
            self.attend()?;
            let mut still = Vec::new();
            for &place in &idle {
                if !self.clients.has_done(place, since)? {
                    still.push(place);
                }
            }
            if still.is_empty() {
                if begun.elapsed() > NOTABLE_PAUSE {
                    println!("  the last to continue: {}", self.clients.names(&idle));
                }
                return Ok(begun.elapsed());
            }
            idle = still;
            if begun.elapsed() > RECOVERY_BOUND {
                let names = self.clients.names(&idle);
                bail!("after {RECOVERY_BOUND:?} without failures there is no progress of {names}");
            }
            thread::sleep(CHECK_INTERVAL * 5);
        }
    }

    /// Fails when a node has ended, and restarts clients that may end.
    ///
    /// # Errors
    /// With the process that ended.
    pub fn attend(&mut self) -> Result<()> {
        self.cluster.must_run()?;
        self.clients.attend()
    }

    /// Executes the plan, and prints each event.
    fn fail_nodes(&mut self, options: &ChaosOptions, seed: u64, level: Level) -> Result<()> {
        let planned = plan::plan(seed, options.span(), self.cluster.size(), level);
        println!("  {} failures", planned.len());
        let begun = Instant::now();
        let mut sick = BTreeMap::new();
        let mut disk = FaultyDisk::new(seed, self.cluster.size());
        for (time, change) in plan::changes(&planned) {
            self.wait(begun + time)?;
            let at = begun.elapsed().as_secs_f64();
            let (word, failure) = match change {
                Change::Begins(failure) => ("", failure),
                Change::Ends(failure) => ("over: ", failure),
            };
            println!("  {at:>7.2} s  {word}{failure}");
            match change {
                Change::Begins(failure) => self.begin(failure, &mut sick),
                Change::Ends(failure) => self.end(failure, &mut sick, &mut disk),
            }
            .with_context(|| failure.to_string())?;
        }
        self.wait(begun + options.span())?;
        disk.until_repaired(&mut self.cluster)
    }

    fn wait(&mut self, end: Instant) -> Result<()> {
        loop {
            self.attend()?;
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            thread::sleep(left.min(CHECK_INTERVAL));
        }
    }

    fn begin(&mut self, failure: Failure, sick: &mut BTreeMap<usize, Injected>) -> Result<()> {
        let losses = losses(failure);
        if !losses.is_empty() {
            self.cluster.network().lose(&losses)?;
        }
        match failure {
            Failure::Killed(node) | Failure::PowerLoss(node) => self.cluster.kill(node),
            Failure::AllKilled => {
                (0..self.cluster.size()).try_for_each(|node| self.cluster.kill(node))
            }
            Failure::Paused(node) => self.cluster.pause(node),
            Failure::Sick(node, fault) => {
                sick.insert(node, self.cluster.inject(node, fault)?);
                Ok(())
            }
            Failure::Isolated(_)
            | Failure::SendsLost(_)
            | Failure::ReceivesLost(_)
            | Failure::LinkLost(..) => Ok(()),
        }
    }

    fn end(
        &mut self,
        failure: Failure,
        sick: &mut BTreeMap<usize, Injected>,
        disk: &mut FaultyDisk,
    ) -> Result<()> {
        let losses = losses(failure);
        if !losses.is_empty() {
            self.cluster.network().heal(&losses)?;
        }
        match failure {
            Failure::Killed(node) | Failure::PowerLoss(node) => {
                disk.restart(&mut self.cluster, node)
            }
            Failure::AllKilled => {
                (0..self.cluster.size()).try_for_each(|node| disk.restart(&mut self.cluster, node))
            }
            Failure::Paused(node) => self.cluster.resume(node),
            Failure::Sick(node, _) => {
                sick.remove(&node);
                Ok(())
            }
            Failure::Isolated(_)
            | Failure::SendsLost(_)
            | Failure::ReceivesLost(_)
            | Failure::LinkLost(..) => Ok(()),
        }
    }

    /// After the last failure, the cluster and every client must recover. Their only help is the end of long back-offs.
    fn recover(&mut self) -> Result<()> {
        let since = now();
        self.summary.whole_after = self.cluster.until_whole_without_back_off()?;
        self.summary.back_after = self.summary.whole_after + self.until_at_work(since)?;
        Ok(())
    }

    /// Reads everything to its end, for the history.
    fn read(&mut self) -> Result<()> {
        let groups = match self.plain {
            true => String::new(),
            false => ["java", "confluent", "mixers"]
                .map(|group| format!("{PREFIX}-{group}"))
                .join(","),
        };
        read_to_end(&mut self.clients, &groups, &TOPICS.map(|(topic, _)| topic))
    }

    /// Checks the history, which is kept beside the nodes. Returns its fault, if it has one.
    fn judge_history(&mut self, seed: u64) -> Result<Option<String>> {
        let events = dlog_history::merge::merge(self.clients.histories()?);
        let file = self.folder.join("history.jsonl");
        dlog_history::write_lines(&events, BufWriter::new(File::create(&file)?))?;
        let count =
            |wanted: fn(&Event) -> bool| events.iter().filter(|event| wanted(event)).count();
        self.summary.events = events.len();
        self.summary.acknowledged =
            count(|e| e.phase == Phase::Ok && matches!(e.op, Op::Send { .. }));
        self.summary.commits = count(|e| e.phase == Phase::Ok && matches!(e.op, Op::Commit));
        let report = dlog_history::check(&events).with_context(|| file.display().to_string())?;
        if !report.findings.is_empty() {
            println!("{report}\n  lines of {}", file.display());
            return Ok(Some(format!(
                "{} findings in the history",
                report.findings.len()
            )));
        }
        must_notice(&events, seed)?;
        let given_up = self.given_up(&events);
        Ok((given_up > 0).then(|| format!("producers gave up on {given_up} records")))
    }

    /// Number of records that the steady producers gave up. It must be 0, because they retry for
    /// longer than any failure lasts.
    fn given_up(&self, events: &[Event]) -> usize {
        let input = format!("{PREFIX}-in-");
        let is_lost = |event: &&Event| match &event.op {
            Op::Send { log, .. } => event.phase == Phase::Info && log.starts_with(&input),
            _ => false,
        };
        events.iter().filter(is_lost).count()
    }

    /// Compares the folders of the nodes. Returns a summary if they differ.
    fn judge_replicas(&mut self, expected: &[replicas::Expected]) -> Result<Option<String>> {
        let program = &self.clients.setting().programs.dlog;
        let wrong = replicas::compare(program, &self.cluster, expected)?;
        self.summary.partitions = expected.len();
        wrong.iter().for_each(|wrong| println!("    {wrong}"));
        Ok((!wrong.is_empty())
            .then(|| format!("the replicas of {} partitions differ", wrong.len())))
    }
}

/// Adds all records of the topics, and the offsets of the groups, to the history. The topics lack the prefix.
pub fn read_to_end(clients: &mut Clients<'_>, groups: &str, topics: &[&str]) -> Result<()> {
    let (process, history) = clients.number();
    let setting = clients.setting();
    let read = setting.folder.join("read");
    fs::create_dir_all(&read)?;
    let mut command = setting.programs.script("eos_read.py", "read");
    command
        .envs(setting.login(Library::Confluent))
        .args([&setting.bootstrap, &process.to_string()])
        .arg(history)
        .arg(read)
        .arg(groups)
        .args(
            topics
                .iter()
                .map(|topic| format!("+{}-{topic}", setting.prefix)),
        );
    must(&mut command).map(drop)
}

/// The packets that a failure loses.
fn losses(failure: Failure) -> Vec<Loss> {
    match failure {
        Failure::Isolated(node) | Failure::PowerLoss(node) => {
            vec![Loss::From(node), Loss::To(node)]
        }
        Failure::SendsLost(node) => vec![Loss::From(node)],
        Failure::ReceivesLost(node) => vec![Loss::To(node)],
        Failure::LinkLost(a, b) => vec![Loss::Between(a, b), Loss::Between(b, a)],
        Failure::Killed(_) | Failure::AllKilled | Failure::Paused(_) | Failure::Sick(..) => {
            Vec::new()
        }
    }
}

/// Checks the checker: it must find a fault after a record was removed from the history.
pub fn must_notice(events: &[Event], seed: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let planted = plant::plant(events, Anomaly::LostWrite, &mut random);
    let planted = planted.context("the history has no acknowledged record that could be lost")?;
    let found = dlog_history::check(&planted)?.anomalies();
    ensure!(
        found.contains(&Anomaly::LostWrite),
        "a record that was taken out of the history was not missed"
    );
    Ok(())
}
