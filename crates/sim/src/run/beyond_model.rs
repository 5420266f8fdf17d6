//! The last phase of some runs with faulty disks: a fault that exceeds the fault model.
//!
//! Records may then be lost. But the loss must be reported, and no node may discard a sound copy without saving it.

use anyhow::{Context as _, Result, bail, ensure};

use super::faulty_disk::TOPIC_SETTINGS;
use super::progress::{DOUBLE, Node};
use super::{PULSED, World};
use crate::disks::{self, Damage};

/// The share of the runs with faulty disks that end with this phase.
pub(super) const PERCENT: u64 = 20;

/// The default of `dlog.election.wait.ms`.
const ELECTION_WAIT_MS: u64 = 30_000;

/// Time for a start and an election, or for a few attempts of a repair, in ms.
const SETTLE_MS: u64 = 6_000;

/// The time in which the scrubber verifies all files, in ms.
const SCRUB_PASS_MS: u64 = 30_000;

impl World {
    /// See the module's documentation.
    pub(super) fn exceed_fault_model(&mut self) -> Result<()> {
        let replicas = self.machines.len().min(2);
        let load = self.begin_pulses(replicas as i16..=replicas as i16, TOPIC_SETTINGS)?;
        load.end();
        self.finish(&load.tasks, "the last writes")?;
        // A running node notices damage from the earlier phase only when its scrubber reaches the file.
        self.wait(SCRUB_PASS_MS)?;
        self.heal()?;
        self.observer = None;
        let topic = PULSED[replicas - 1];
        match (self.replicas_of(topic, 0)?.as_slice(), self.random.below(3)) {
            (&[faulty, sound], 0) => self.miss_timed_election(faulty, sound),
            (&[faulty, sound], 1) => self.damage_last_member(faulty, sound),
            (nodes, _) => self.damage_all_copies(topic, nodes),
        }
    }

    /// The log end offset of the first partition of a topic; `None` if the node has no open log.
    fn log_end(&self, node: Node, topic: &str) -> Option<i64> {
        let partition = self.machines[node.at]
            .server()?
            .partitions
            .partition(topic, 0)?;
        Some(partition.log().ok()?.log_end_offset())
    }

    /// Kills the nodes, and removes the last batches of the first partition from the disk of `faulty`.
    fn crash_and_shorten(&mut self, nodes: &[Node], faulty: Node) -> Result<()> {
        self.kill(nodes);
        let last = self.segments_of(faulty, DOUBLE, 0)?.pop();
        self.damage(faulty, Damage::TruncatedAtBatch, last.as_slice())
    }

    /// The sound replica returns after the election wait. It must save and report the records that the new leader lacks.
    fn miss_timed_election(&mut self, faulty: Node, sound: Node) -> Result<()> {
        let (nodes, end) = (self.nodes(), self.log_end(sound, DOUBLE));
        self.watch.may_lose_records = true;
        self.crash_and_shorten(&nodes, faulty)?;
        self.start_all_except(&nodes, sound)?;
        self.wait(ELECTION_WAIT_MS + SETTLE_MS)?;
        self.cure()?;
        self.heal()?;
        self.wait(SETTLE_MS)?;
        if self.log_end(sound, DOUBLE) >= end {
            // The journal has restored the batches, or the faulty node has detected its loss and waited.
            return Ok(());
        }
        let (files, dir) = (
            disks::files(self.machines[sound.at].disk())?,
            disks::log_dir(DOUBLE, 0),
        );
        ensure!(
            files
                .iter()
                .any(|it| it.starts_with(&dir) && it.extension() == Some("salvage".as_ref())),
            "a timed election has discarded records, and node {} has not saved them",
            sound.id
        );
        self.expect_report(sound, "of type discarded_records")
    }

    /// The only member of the ISR loses records that a replica outside it still has. The ISR must not continue without them.
    fn damage_last_member(&mut self, faulty: Node, sound: Node) -> Result<()> {
        self.kill(&[sound]);
        self.wait(SETTLE_MS)?;
        self.crash_and_shorten(&[faulty], faulty)?;
        self.cure()?;
        self.wait(SETTLE_MS)
    }

    /// The first batch is damaged on all replicas. Each node must report its offset, and keep the other records.
    fn damage_all_copies(&mut self, topic: &str, nodes: &[Node]) -> Result<()> {
        const CHECKSUM_BIT: usize = 17 * 8;
        let mut damaged = Vec::new();
        for node in nodes {
            let mut segments = self.segments_of(*node, topic, 0)?;
            if segments.len() < 2 {
                // The batch may still be in a write buffer.
                return Ok(());
            }
            damaged.push((
                *node,
                segments.swap_remove(0),
                self.log_end(*node, topic).context("no log")?,
            ));
        }
        for (node, path, _) in &damaged {
            self.machines[node.at].disk().flip_bit(path, CHECKSUM_BIT);
        }
        for node in nodes {
            self.expect_report(*node, &format!("{topic}-0 within offsets 0 to"))?;
        }
        self.wait(SETTLE_MS)?;
        for (node, _, end) in damaged {
            if self.log_end(node, topic) < Some(end) {
                bail!(
                    "node {} has deleted a replica although no other one is sound",
                    node.id
                );
            }
        }
        Ok(())
    }
}
