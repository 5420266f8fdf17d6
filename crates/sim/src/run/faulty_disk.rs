//! The phase in which the disk of one node damages files or fails calls. No committed record may be lost.
//!
//! The cluster is healthy at the start, and all other disks are sound. So each partition has at most one bad replica, and the
//! controller has at most one bad voter. A single server has no second copy, so its files are not damaged.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use dlog_broker::observe::offline;
use dlog_env::SplitMix;
use dlog_metadata::MetadataImage;

use super::progress::{FOREVER_MS, Node, PARTITIONS, PulseLoad, TRIPLE, demands};
use super::{HEAL_TIMEOUT_MS, World};
use crate::disks::{self, Call, CallFault, DATA_DIR, Damage, Failure, FileKind, Files};
use crate::faults::Fault;
use crate::watch::report;

/// The settings of the topics of this phase. They get sealed segments before the fault.
const TOPIC_SETTINGS: &[(&str, &str)] = &[("segment.ms", "2000")];

/// Longest time for which clients write between two steps, in ms.
const MAX_WRITE_MS: u64 = 6_000;

/// Time by which one node may start after the others, in ms. They elect leaders without it.
const LATE_START_MS: u64 = 8_000;

/// Time that a server gets for a clean shutdown, in ms.
const SHUTDOWN_MS: u64 = 3_000;

/// Time limit for commits and reads while calls fail, in ms.
const PROGRESS_BOUND_MS: u64 = 45_000;

/// The files and calls that faults choose from. Those that clients depend on are listed more than once.
const FILE_KINDS: [FileKind; 8] = {
    use FileKind::*;
    [
        Segment, Segment, Segment, Raft, Raft, Journal, Partition, Node,
    ]
};
const CALLS: [Call; 11] = {
    use Call::*;
    [
        Sync, Sync, Sync, Write, Write, Read, Read, Open, Create, Rename, Remove,
    ]
};

const ERRORS: [i32; 7] = [
    libc::EIO,
    libc::ENOSPC,
    libc::EDQUOT,
    libc::EROFS,
    libc::EACCES,
    libc::EMFILE,
    libc::ENOMEM,
];

fn one_of<T: Clone>(values: &[T], random: &mut SplitMix) -> T {
    values[random.index(values.len())].clone()
}

fn draw_files(random: &mut SplitMix) -> Files {
    if random.chance(80) {
        Files::Of(one_of(&FILE_KINDS, random))
    } else {
        Files::All
    }
}

fn draw_call_fault(random: &mut SplitMix, is_cluster: bool) -> CallFault {
    let duration = one_of(&[Failure::Once, Failure::Always, Failure::Always], random);
    let call = one_of(&CALLS, random);
    let failure = duration(call, one_of(&ERRORS, random));
    let files = if is_cluster && call == Call::Read && random.chance(50) {
        // Only consumers notice this fault: writes and replication do not need old segments.
        Files::FirstSegment(TRIPLE, random.below(PARTITIONS as u64) as i32)
    } else {
        draw_files(random)
    };
    CallFault { failure, files }
}

/// The directories in which a node may have the only copy of a committed record.
fn sole_copies(image: &MetadataImage, node: i32) -> Vec<PathBuf> {
    let mut names = Vec::new();
    for topic in image.topics() {
        for (index, state) in topic.partitions.iter().enumerate() {
            if state.isr.iter().all(|member| *member == node) {
                names.extend([format!("{}-{index}", topic.name), "journal".to_owned()]);
            }
        }
    }
    names
        .iter()
        .map(|name| Path::new(DATA_DIR).join(name))
        .collect()
}

impl World {
    /// See the module's documentation.
    pub(super) fn survive_faulty_disk(&mut self) -> Result<()> {
        self.run_faulty_disk_phase()
            .map_err(|error| anyhow!("{error:#}\n{}", report(&self.machines)))
    }

    /// Checks that crashes and power losses were not mistaken for damage.
    pub(super) fn expect_no_damage_report(&self) -> Result<()> {
        for server in self.machines.iter().filter_map(|it| it.server()) {
            let mut faults = offline::here(&server).disk_faults;
            faults.retain(|it| it.contains("of type damaged_"));
            ensure!(
                faults.is_empty(),
                "a sound disk is reported as damaged: {faults:?}"
            );
        }
        Ok(())
    }

    fn run_faulty_disk_phase(&mut self) -> Result<()> {
        let is_cluster = self.machines.len() > 1;
        let load = self.begin_pulses(if is_cluster { 2..=3 } else { 1..=1 }, TOPIC_SETTINGS)?;
        self.let_clients_write()?;
        let faulty = self.draw_node(None)?;
        match self.random.below(10) {
            0..=3 if is_cluster => self.damage_stopped_node(faulty)?,
            4 if is_cluster => self.damage_file(faulty)?,
            5 if is_cluster => self.ignore_syncs(faulty)?,
            _ => self.fail_calls(faulty, &load)?,
        }
        self.expect_progress(&demands(&load.pulses(), PROGRESS_BOUND_MS), 0)
            .context("after a disk fault")?;
        load.end();
        self.heal()?;
        self.wait_for_equal_replicas(HEAL_TIMEOUT_MS, "the repair")?;
        self.machines[faulty.at].is_damaged = false;
        self.check_pulses(&load)
    }

    fn let_clients_write(&mut self) -> Result<()> {
        let write_ms = self.random.below(MAX_WRITE_MS);
        self.wait(write_ms)
    }

    /// Stops the node or the whole cluster, and damages a file before the restart.
    fn damage_stopped_node(&mut self, faulty: Node) -> Result<()> {
        let stopping = self.draw_stopping_nodes(faulty);
        if stopping.len() > 1 && self.random.chance(40) {
            // This node misses the newest records and metadata, so only one sound copy of them remains.
            let lagging = self.draw_node(Some(faulty))?;
            self.impose(Fault::Kill(FOREVER_MS), lagging);
            self.wait(MAX_WRITE_MS)?;
        }
        let stops = [Fault::Kill, Fault::Kill, Fault::PowerLoss, Fault::Restart];
        let stop = one_of(&stops, &mut self.random)(FOREVER_MS);
        for node in &stopping {
            self.impose(stop, *node);
        }
        if let Fault::Restart(_) = stop {
            self.wait(SHUTDOWN_MS)?;
            self.machines[faulty.at].kill();
        }
        self.damage_file(faulty)?;
        self.start_in_any_order(&stopping)
    }

    fn damage_file(&mut self, faulty: Node) -> Result<()> {
        let spared = sole_copies(&*self.image()?, faulty.id);
        let disk = self.machines[faulty.at].disk();
        let mut files = disks::files(disk)?;
        files.retain(|path| !spared.iter().any(|it| path.starts_with(it)));
        let mut kinds = FILE_KINDS.to_vec();
        kinds.retain(|kind| files.iter().any(|path| FileKind::of(path) == *kind));
        let kind = one_of(&kinds, &mut self.random);
        files.retain(|path| FileKind::of(path) == kind);
        let damage = one_of(&Damage::ALL, &mut self.random);
        damage.apply(disk, &one_of(&files, &mut self.random), &mut self.random)?;
        self.machines[faulty.at].is_damaged = true;
        self.impose(Fault::Damage(damage, kind), faulty);
        Ok(())
    }

    /// The disk acknowledges syncs from a volatile cache, and then loses power.
    fn ignore_syncs(&mut self, faulty: Node) -> Result<()> {
        let (failure, files) = (Failure::IgnoredSyncs, draw_files(&mut self.random));
        self.impose(Fault::FailingCalls(CallFault { failure, files }), faulty);
        self.let_clients_write()?;
        let stopping = self.draw_stopping_nodes(faulty);
        for node in &stopping {
            self.impose(Fault::PowerLoss(FOREVER_MS), *node);
        }
        self.machines[faulty.at].is_damaged = true;
        if matches!(files, Files::All | Files::Of(FileKind::Raft)) {
            // A voter cannot detect this loss, so an election without one of the sound voters is outside the fault model.
            return self.cure();
        }
        self.start_in_any_order(&stopping)
    }

    /// A cluster must keep serving while calls fail. The server then restarts with its page cache, and loses the cache later.
    fn fail_calls(&mut self, faulty: Node, load: &PulseLoad) -> Result<()> {
        let is_cluster = self.machines.len() > 1;
        let fault = draw_call_fault(&mut self.random, is_cluster);
        self.impose(Fault::FailingCalls(fault), faulty);
        self.wait(MAX_WRITE_MS)?;
        if is_cluster {
            self.expect_service(load).context("while disk calls fail")?;
        }
        self.impose(Fault::Kill(FOREVER_MS), faulty);
        self.faults.clear(faulty.at, &self.net);
        self.machines[faulty.at].start()?;
        self.heal()?;
        self.let_clients_write()?;
        if self.random.chance(50) {
            self.impose(Fault::EvictedCache, faulty);
            return Ok(disks::evict_cache(self.machines[faulty.at].disk())?);
        }
        self.impose(Fault::PowerLoss(FOREVER_MS), faulty);
        self.cure()
    }

    /// Advances the time until all clients have committed, and all records were read. No operator helps.
    fn expect_service(&mut self, load: &PulseLoad) -> Result<()> {
        self.expect_progress(&demands(&load.pulses(), PROGRESS_BOUND_MS), 0)?;
        let until_ms = self.now_ms() + PROGRESS_BOUND_MS;
        for (name, reader) in self.begin_pulse_readers(load) {
            while !reader.is_finished() {
                ensure!(self.now_ms() < until_ms, "{name} does not reach the end");
                self.step()?;
            }
        }
        Ok(())
    }

    /// Returns either all nodes or only the faulty one.
    fn draw_stopping_nodes(&mut self, faulty: Node) -> Vec<Node> {
        if self.random.chance(75) {
            self.nodes()
        } else {
            vec![faulty]
        }
    }

    /// Starts all stopped servers. In most runs, one of them starts late.
    fn start_in_any_order(&mut self, stopped: &[Node]) -> Result<()> {
        if self.random.chance(75) {
            let late = one_of(stopped, &mut self.random);
            for Node { at, .. } in stopped.iter().filter(|it| it.id != late.id) {
                self.faults
                    .end_fault(*at, &mut self.machines[*at], &self.net)?;
            }
            self.wait(LATE_START_MS)?;
        }
        self.cure()
    }
}
