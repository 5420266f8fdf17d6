//! The phase in which the disk of one node damages files or fails calls. No committed record may be lost.
//!
//! The cluster is healthy at the start, and all other disks are sound. So each partition has at most one bad replica, and the
//! controller has at most one bad voter. A single server has no second copy, so its files are not damaged. In one variant all
//! replicas of a partition are damaged, each in another segment.
//!
//! The disk flips bits, loses sectors, truncates or deletes files, ignores syncs, or returns errors. As on Linux, a failed sync marks
//! its pages as clean, so they stay readable until they are evicted but are never written.
//!
//! After each fault, every server must start, and every verified replica must contain all committed records. Within 60 s of the
//! cluster becoming healthy, all replicas must be readable and equal.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use dlog_broker_monitoring::offline;
use dlog_env::SplitMix;
use dlog_metadata::MetadataImage;

use super::progress::{DOUBLE, FOREVER_MS, Node, PARTITIONS, PulseLoad, TRIPLE, demands};
use super::{HEAL_TIMEOUT_MS, Task, World};
use crate::Feature;
use crate::disks::{self, Call, CallFault, DATA_DIR, Damage, Failure, FileKind, Files};
use crate::faults::{Cut, Fault};
use crate::watch::report;

/// The settings of the topics of this phase. They get sealed segments before the fault.
pub(super) const TOPIC_SETTINGS: &[(&str, &str)] = &[("segment.ms", "2000")];

/// Longest time for which clients write between two steps, in ms.
const MAX_WRITE_MS: u64 = 6_000;

/// The approximate duration of a move, in ms.
const MAX_MOVE_MS: u64 = 100;

/// Time by which one node may start after the others, in ms. They elect leaders without it.
pub(super) const LATE_START_MS: u64 = 8_000;

/// Time that a server gets for a clean shutdown, in ms.
const SHUTDOWN_MS: u64 = 3_000;

/// Time in which an isolated leader appends records, but is not replaced, in ms.
const ISOLATION_MS: u64 = 400;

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

/// The paths on which the only copy of a committed record may depend.
fn sole_copies(image: &MetadataImage, node: i32) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for topic in image.topics() {
        for (index, state) in (0..).zip(topic.partitions.iter()) {
            if state.isr.iter().all(|member| *member == node) {
                paths.push(disks::log_dir(&topic.name, index));
                // Without `runs`, the node cannot rule out that it was restored from a backup.
                // Without `running`, it cannot rule out that an earlier release has run, and discards the journal.
                let files = ["journal", "runs", "running"];
                paths.extend(files.map(|it| Path::new(DATA_DIR).join(it)));
            }
        }
    }
    paths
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
        let moves = self.begin_moves()?;
        let mut is_damage_unread = false;
        match self.random.below(23) {
            0..=5 if is_cluster => self.damage_stopped_node(faulty)?,
            6..=10 if is_cluster => self.lose_newest_records(faulty)?,
            11 if is_cluster => self.lose_newest_metadata(faulty)?,
            12 if is_cluster => {
                self.damage_files(faulty)?;
                is_damage_unread = true;
            }
            13 if is_cluster => self.ignore_syncs(faulty)?,
            14 if is_cluster => self.damage_each_replica()?,
            15 if is_cluster => self.lose_power_after_metadata_truncation()?,
            16 if is_cluster => {
                self.take_replicas_offline(faulty)?;
                self.restart_after_failed_calls(faulty)?;
            }
            17 if is_cluster && !self.has(Feature::Journal) && self.admits_earlier_release()? => {
                self.lose_records_under_earlier_release(faulty)?;
            }
            18 if is_cluster => self.damage_compacted_segment()?,
            19 if is_cluster => self.fail_reads_after_crash(faulty, &load)?,
            _ => self.fail_calls(faulty, &load)?,
        }
        self.finish(&moves, "moving partitions")?;
        self.expect_progress(&demands(&load.pulses(), PROGRESS_BOUND_MS), 0)
            .context("after a disk fault")?;
        load.end();
        self.heal()?;
        self.wait_for_equal_replicas(HEAL_TIMEOUT_MS, "the repair")?;
        if is_damage_unread {
            // Only a start reads the metadata log again, and later phases assume that no disk is damaged.
            self.kill(&[faulty]);
            self.cure()?;
            self.heal()?;
            self.wait_for_equal_replicas(HEAL_TIMEOUT_MS, "the repair after a restart")?;
        }
        self.machines
            .iter_mut()
            .for_each(|it| it.is_damaged = false);
        self.check_pulses(&load)
    }

    /// In some runs, moves the partitions with two replicas: one shortly before the fault, and the others during the repair.
    fn begin_moves(&mut self) -> Result<Vec<Task>> {
        let mut moves = Vec::new();
        if self.machines.len() == 1 || self.random.chance(70) {
            return Ok(moves);
        }
        for index in 0..PARTITIONS {
            let first = self.draw_node(None)?;
            let nodes = vec![first.id, self.draw_node(Some(first))?.id];
            let (shared, delay_ms) = (
                self.shared.clone(),
                index as u64 * self.random.below(LATE_START_MS),
            );
            moves.push(self.begin("a move", async move {
                tokio::time::sleep(Duration::from_millis(delay_ms)).await;
                shared.move_partition(DOUBLE, index, nodes).await;
            }));
        }
        let head_start_ms = self.random.below(MAX_MOVE_MS);
        self.wait(head_start_ms)?;
        Ok(moves)
    }

    fn let_clients_write(&mut self) -> Result<()> {
        let write_ms = self.random.below(MAX_WRITE_MS);
        self.wait(write_ms)
    }

    /// Stops the node or the whole cluster, and damages a file before the restart.
    fn damage_stopped_node(&mut self, faulty: Node) -> Result<()> {
        let (all, stopping) = (self.nodes(), self.draw_stopping_nodes(faulty));
        if self.random.chance(40) {
            self.let_other_node_lag(faulty)?;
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
        self.damage_files(faulty)?;
        self.start_in_any_order(&all, faulty)?;
        if self.random.chance(30) {
            let faults_ms = self.random.below(MAX_WRITE_MS);
            self.suffer(faults_ms)?;
            self.end_faults()?;
        }
        Ok(())
    }

    /// Kills a sound node for a while, and returns it. Only one sound copy of the newest records and metadata then remains.
    pub(super) fn let_other_node_lag(&mut self, faulty: Node) -> Result<Node> {
        let lagging = self.draw_node(Some(faulty))?;
        self.impose(Fault::Kill(FOREVER_MS), lagging);
        self.wait(MAX_WRITE_MS)?;
        Ok(lagging)
    }

    /// The files of a node whose damage is within the fault model.
    pub(super) fn redundant_files(&self, node: Node) -> Result<Vec<PathBuf>> {
        let spared = sole_copies(&*self.image()?, node.id);
        let mut files = disks::files(self.machines[node.at].disk())?;
        files.retain(|path| !spared.iter().any(|it| path.starts_with(it)));
        Ok(files)
    }

    /// Damages one file, the last segment of each partition, or several files of each partition.
    fn damage_files(&mut self, faulty: Node) -> Result<()> {
        let mut files = self.redundant_files(faulty)?;
        if self.random.chance(25) {
            return self.delete_several_files(faulty, files);
        }
        let mut kinds = FILE_KINDS.to_vec();
        kinds.retain(|kind| files.iter().any(|path| FileKind::of(path) == *kind));
        let kind = one_of(&kinds, &mut self.random);
        files.retain(|path| FileKind::of(path) == kind);
        let damage = one_of(&Damage::ALL, &mut self.random);
        if kind == FileKind::Segment && self.random.chance(50) {
            files = disks::last_segments(files);
        } else {
            files = vec![one_of(&files, &mut self.random)];
        }
        self.damage(faulty, damage, &files)
    }

    /// Deletes segments together with the files that would reveal their loss, as the repair of a file system may do.
    fn delete_several_files(&mut self, faulty: Node, mut files: Vec<PathBuf>) -> Result<()> {
        let percent = one_of(&[15, 40, 40, 100], &mut self.random);
        files.retain(|path| {
            let describes_log =
                matches!(FileKind::of(path), FileKind::Segment | FileKind::Partition);
            (describes_log || path.ends_with("flushed-partitions")) && self.random.chance(percent)
        });
        self.damage(faulty, Damage::Deleted, &files)
    }

    pub(super) fn damage(&mut self, node: Node, damage: Damage, files: &[PathBuf]) -> Result<()> {
        for path in files {
            self.machines[node.at].damage(damage, path)?;
        }
        if let Some(path) = files.first() {
            self.impose(Fault::Damage(damage, FileKind::of(path)), node);
        }
        Ok(())
    }

    /// The segments of a partition on a node that are not empty, in ascending order.
    pub(super) fn segments_of(&self, node: Node, topic: &str, index: i32) -> Result<Vec<PathBuf>> {
        let mut logs = disks::segments(disks::files(self.machines[node.at].disk())?);
        Ok(logs
            .remove(&disks::log_dir(topic, index))
            .unwrap_or_default())
    }

    /// Advances the time until the status of a node contains this text.
    pub(super) fn expect_report(&mut self, node: Node, text: &str) -> Result<()> {
        self.wait_for("the report of a storage fault", |world| {
            let status = world.machines[node.at]
                .server()
                .map(|it| offline::here(&it));
            let mut lines = status
                .iter()
                .flat_map(|it| it.damaged.iter().chain(&it.disk_faults));
            Ok((!lines.any(|it| it.contains(text)))
                .then(|| format!("node {} does not report {text:?}", node.id)))
        })
    }

    /// The nodes with a replica of a partition.
    pub(super) fn replicas_of(&self, topic: &str, index: i32) -> Result<Vec<Node>> {
        let (image, mut nodes) = (self.image()?, self.nodes());
        let state = image.topic(topic).and_then(|it| it.partition(index));
        nodes.retain(|node| state.is_some_and(|it| it.replicas.contains(&node.id)));
        Ok(nodes)
    }

    /// Damages another sealed segment of one partition on each node. Each node must report that.
    fn damage_each_replica(&mut self) -> Result<()> {
        let nodes = self.replicas_of(TRIPLE, 0)?;
        self.wait_for("rolling segments", |world| {
            for node in &nodes {
                if world.segments_of(*node, TRIPLE, 0)?.len() <= nodes.len() + 1 {
                    return Ok(Some(format!("node {} has too few segments", node.id)));
                }
            }
            Ok(None)
        })?;
        for (number, node) in nodes.iter().enumerate() {
            let (segments, damage) = (
                self.segments_of(*node, TRIPLE, 0)?,
                one_of(&Damage::ALL, &mut self.random),
            );
            self.damage(*node, damage, &segments[number..=number])?;
        }
        nodes
            .iter()
            .try_for_each(|node| self.expect_report(*node, "of type damaged_log"))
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
        self.start_in_any_order(&stopping, faulty)
    }

    /// A cluster must keep serving while calls fail.
    fn fail_calls(&mut self, faulty: Node, load: &PulseLoad) -> Result<()> {
        let is_cluster = self.machines.len() > 1;
        let fault = draw_call_fault(&mut self.random, is_cluster);
        self.impose(Fault::FailingCalls(fault), faulty);
        self.wait(MAX_WRITE_MS)?;
        if is_cluster {
            self.expect_service(load).context("while disk calls fail")?;
        }
        self.restart_after_failed_calls(faulty)
    }

    /// After a crash of all nodes, the faulty one has the longest logs. It wins their elections, but cannot read them.
    fn fail_reads_after_crash(&mut self, faulty: Node, load: &PulseLoad) -> Result<()> {
        self.impose(Fault::Cut(Cut::Nodes, FOREVER_MS), faulty);
        self.wait(ISOLATION_MS)?;
        self.faults.clear(faulty.at, &self.net);
        self.kill(&self.nodes());
        self.cure()?;
        self.step_until_serving(faulty)?;
        let failure = Failure::Always(Call::Read, one_of(&ERRORS, &mut self.random));
        let files = Files::Of(FileKind::Segment);
        self.impose(Fault::FailingCalls(CallFault { failure, files }), faulty);
        self.expect_service(load)
            .context("while reads fail after a crash")?;
        self.restart_after_failed_calls(faulty)
    }

    /// Advances the time to the first millisecond in which a starting node serves.
    pub(super) fn step_until_serving(&mut self, node: Node) -> Result<()> {
        let until_ms = self.now_ms() + HEAL_TIMEOUT_MS;
        while self.machines[node.at].server().is_none() {
            ensure!(self.now_ms() < until_ms, "node {} does not start", node.id);
            self.step()?;
        }
        Ok(())
    }

    /// Restarts the server with its page cache, which it loses later.
    fn restart_after_failed_calls(&mut self, faulty: Node) -> Result<()> {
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

    /// Starts all stopped servers. In most runs one of them starts late, and the faulty one may restart meanwhile.
    pub(super) fn start_in_any_order(&mut self, nodes: &[Node], faulty: Node) -> Result<()> {
        if self.random.chance(75) {
            let late = one_of(nodes, &mut self.random);
            self.start_all_except(nodes, late)?;
            self.wait(LATE_START_MS)?;
            if self.machines[faulty.at].server().is_some() && self.random.chance(60) {
                self.impose(Fault::Restart(FOREVER_MS), faulty);
                self.wait(SHUTDOWN_MS)?;
            }
        }
        self.cure()
    }

    pub(super) fn start_all_except(&mut self, nodes: &[Node], late: Node) -> Result<()> {
        for node in nodes.iter().filter(|it| it.id != late.id) {
            self.end_fault_of(*node)?;
        }
        Ok(())
    }
}
