//! One run: servers and clients work while faults happen. Then all faults end, and the run checks everything.
//!
//! `world` has the machines and the one loop that advances the time. `work` starts the clients of the run's features. The other
//! modules add the phases and the checks of single features.

mod accidents;
mod beyond_model;
mod compacted_damage;
mod corrupt_reads;
mod cut_off_lookups;
mod diverged;
mod earlier_release;
mod faulty_disk;
mod lost_disks;
mod metadata_truncation;
mod moving;
mod offline_replicas;
mod power_cycle;
mod progress;
mod sick;
mod silent_loss;
mod slow_jobs;
mod stalled_move;
mod store;
mod tiered;
mod trailing;
mod work;
mod world;
mod wrong_clock;
mod wrong_key_index;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context as _, Result, anyhow};
use dlog_backup::recovered_metadata::is_internal;
use dlog_env::TraceEvent;
use dlog_history::{Event, check};

use self::world::{Task, World};
use crate::faults::FaultEvent;
use crate::{Feature, Features, entropy, panics};

/// Time limit for the clients to finish their work after the last fault, in ms.
const FINISH_TIMEOUT_MS: u64 = 300_000;

/// Time limit for the cluster to become healthy after that, in ms.
const HEAL_TIMEOUT_MS: u64 = 60_000;

/// Number of nodes that found a cluster. A fourth machine joins later.
const FOUNDERS: usize = 3;

/// Number of machines in a large cluster. All of them are founders and voters, and the topics of clients have a replica on each.
pub const LARGE_CLUSTER: usize = 5;

/// The topic that the workers read.
pub const INPUT: &str = "numbers";
/// The topic that the workers write to.
pub const OUTPUT: &str = "outputs";
/// The topic that is deleted and created again and again.
pub const RECREATED: &str = "mortal";
/// The tiered topic of an accident. It has at most two replicas.
pub const ARCHIVE: &str = "archive";
/// The topic that moves while its uploads fail. It has one replica, so that none stays in place.
pub const MOVED: &str = "moved";
/// The topic in which a member of a quorum has diverged. It has one partition.
const DIVERGED: &str = "diverged";
/// A compacted topic.
const TABLE: &str = "table";
/// The topic of the share group.
const JOBS: &str = "jobs";
/// The topic of the queue that always keeps the order of keys.
const TASKS: &str = "tasks";
/// A compacted topic with tombstones, in runs with a store.
const STATES: &str = "states";
/// The topics that administrators change in every way. They have two or three replicas.
pub const CHANGING: [&str; 2] = ["accounts", "orders"];
/// The topics on which commits are measured while a node is sick. They have one, two and three replicas.
pub const PULSED: [&str; 3] = ["single", "double", "triple"];

thread_local! {
    /// The simulated time for log lines.
    static SHOWN_MS: Cell<u64> = const { Cell::new(0) };
}

/// The time of the simulation that runs in this thread, in ms.
pub fn shown_ms() -> u64 {
    SHOWN_MS.get()
}

/// The parameters of a simulation.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Determines everything in the run.
    pub seed: u64,
    /// Number of machines: one for a single server, or three or five for a cluster. A fourth machine joins and leaves.
    pub nodes: u8,
    /// Time in which clients work and faults happen, in simulated ms.
    pub work_ms: u64,
    /// The parts of the product that the run uses.
    pub features: Features,
}

/// The result of a simulation.
#[derive(Debug)]
pub struct Outcome {
    /// The operations and results of all clients.
    pub events: Vec<Event>,
    /// The injected faults.
    pub faults: Vec<FaultEvent>,
    /// Simulated time, in ms.
    pub took_ms: u64,
    /// Everything that arrived on the network. The same seed gives the same trace.
    pub trace: Vec<TraceEvent>,
    /// The features that had an effect on each topic.
    pub met: BTreeSet<Features>,
    /// The error that the simulation found.
    pub failure: Option<String>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} events, {} network arrivals and {} faults in {} s",
            self.events.len(),
            self.trace.len(),
            self.faults.len(),
            self.took_ms / 1000
        )?;
        match &self.failure {
            Some(failure) => write!(f, "\n{failure}"),
            None => Ok(()),
        }
    }
}

/// Runs a simulation in its own thread.
///
/// # Errors
/// If the simulation could not run. The errors that it found are in the outcome.
pub fn simulate(options: Options) -> Result<Outcome> {
    let run = move || {
        entropy::seed(options.seed);
        panics::watch();
        World::new(options)?.run()
    };
    let named = std::thread::Builder::new().name(format!("seed-{}", options.seed));
    let ended = named.spawn(run)?.join();
    ended.map_err(|_| anyhow!("the simulation of seed {} panicked", options.seed))?
}

impl World {
    fn run(mut self) -> Result<Outcome> {
        let recorder = self.shared.recorder.clone();
        let failure = self.run_phases().err().map(|error| format!("{error:#}"));
        let mut events = recorder.take();
        if self.is_source_lost {
            // The history has acknowledged records that only the source had.
            events.clear();
        }
        let judged = check(&events).context("the recorded history is invalid")?;
        let findings = (!judged.findings.is_empty()).then(|| judged.to_string());
        drop(judged);
        Ok(Outcome {
            faults: std::mem::take(&mut self.faults.log),
            took_ms: self.now_ms(),
            trace: self.net.take_trace(),
            failure: failure.or(findings),
            met: self.met(),
            events,
        })
    }

    fn run_phases(&mut self) -> Result<()> {
        let work_ms = self.options.work_ms;
        self.start()?;
        if self.has(Feature::Mirror) {
            self.move_here()?;
        }
        self.create_topics()?;
        // Before the work, the slow jobs are the first users of share groups in a new cluster.
        let are_slow_jobs_first = self.has(Feature::Queues) && self.random.chance(50);
        if are_slow_jobs_first {
            self.run_slow_jobs()?;
        }
        let work = self.begin_work()?;
        self.suffer(work_ms)?;
        // Half of the losses come in the middle of the faults.
        if !self.has(Feature::Recovery) || self.random.chance(50) {
            self.finish_work(work)?;
        }
        if self.has(Feature::Recovery) {
            self.lose_disks_and_recover()?;
            if self.has(Feature::Quorum) {
                self.set_commit_default("quorum")?;
            }
            let work = self.begin_work_after_recovery()?;
            if self.has(Feature::Changes) {
                self.suffer(work_ms / 2)?;
            }
            self.finish_work(work).context("in the new cluster")?;
            // As the manual says, the operator removes the recovery step once the cluster is restored.
            self.machines.iter_mut().for_each(|it| it.recover = None);
        }
        if self.has(Feature::Queues) && !are_slow_jobs_first {
            self.run_slow_jobs()?;
        }
        if self.has(Feature::KeyIndex) && self.random.chance(wrong_key_index::PERCENT) {
            self.survive_wrong_key_indexes()?;
        }
        if self.has(Feature::CutOffLookups) && self.machines.len() > 1 {
            self.look_up_at_cut_off_leader()?;
        }
        if self.has(Feature::WrongClock) && self.machines.len() > 1 {
            self.outlast_wrong_clock()?;
        }
        if self.has(Feature::Quorum)
            && self.machines.len() > 1
            && self.random.chance(trailing::PERCENT)
        {
            return self.outlast_trailing_members();
        }
        self.expect_no_damage_report()?;
        // The phase of sick nodes creates a topic with one replica, which could not be repaired.
        if self.has(Feature::FaultyDisks) {
            self.survive_faulty_disk()?;
        }
        if self.has(Feature::CorruptReads) && self.machines.len() > 1 {
            self.read_corrupt_segments()?;
        }
        if self.has(Feature::SickNodes) && self.machines.len() > 1 {
            self.outlast_sick_node()?;
        }
        if self.has(Feature::Accidents) {
            self.have_accident()?;
            self.wait_for_cleaning()?;
        }
        // The audits of this phase need the ledger, which some earlier phases stop updating.
        if self.has(Feature::Copies)
            && self.observer.is_some()
            && self.machines.len() > 1
            && self.options.seed.is_multiple_of(stalled_move::ONE_IN)
        {
            return self.move_uncopied_partition();
        }
        if self.has(Feature::FaultyDisks) && self.random.chance(beyond_model::PERCENT) {
            return self.exceed_fault_model();
        }
        // Quotas delay writes on purpose, and a start waits for the store.
        if self.machines.len() > 1 && !self.has(Feature::Secure) && !self.has(Feature::Copies) {
            self.cycle_power()?;
        }
        Ok(())
    }

    /// The features that had an effect on each topic of clients.
    fn met(&self) -> BTreeSet<Features> {
        let of_servers = [
            Feature::Secure,
            Feature::Journal,
            Feature::Copies,
            Feature::SickNodes,
            Feature::FaultyDisks,
            Feature::WrongClock,
        ];
        let of_servers = of_servers.into_iter().filter(|it| self.has(*it));
        let ledger = self.shared.ledger.lock();
        let topics = ledger.topics.values();
        let topics = topics.filter(|it| !it.is_at_source && !is_internal(&it.name));
        topics
            .map(|it| it.met.iter().chain(of_servers.clone()).collect())
            .collect()
    }
}
