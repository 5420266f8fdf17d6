//! Variants of the phase with a faulty disk that aim at elections: logs lose their ends in a crash, and still look valid.
//!
//! Random damage rarely meets the order of starts in which a wrong election rule has an effect.

use anyhow::{Context as _, Result};

use super::World;
use super::faulty_disk::LATE_START_MS;
use super::progress::{FOREVER_MS, Node};
use crate::disks::{self, Damage, FileKind};
use crate::faults::Fault;
use crate::machine::Sickness;

/// Time in which running nodes elect leaders and verify followers, in ms.
const ELECTION_MS: u64 = 700;

/// Time in which a node restarts and takes part in elections, in ms.
const RESTART_MS: u64 = 4_000;

impl World {
    /// The faulty node loses the last batches of all its partitions.
    pub(super) fn lose_newest_records(&mut self, faulty: Node) -> Result<()> {
        let all = self.nodes();
        if self.random.chance(60) {
            self.kill(&all);
        } else {
            // The ISRs are then at their minimum, so the faulty node stays in them.
            self.let_other_node_lag(faulty)?;
            self.kill(&[faulty]);
        }
        let files = disks::last_segments(self.redundant_files(faulty)?);
        self.damage(faulty, Damage::TruncatedAtBatch, &files)?;
        if self.random.chance(50) {
            self.start_in_any_order(&all, faulty)
        } else {
            self.crash_again_while_unverified(faulty)
        }
    }

    /// Starts all nodes. A hanging disk keeps the faulty one from catching up, and from learning of a sound node's next crash.
    fn crash_again_while_unverified(&mut self, faulty: Node) -> Result<()> {
        self.cure()?;
        self.step_until_serving(faulty)?;
        self.impose(Fault::Sick(Sickness::HangingDisk, FOREVER_MS), faulty);
        self.wait(ELECTION_MS)?;
        if let Ok(sound) = self.draw_node(Some(faulty)) {
            self.kill(&[sound]);
            self.start_all_except(&[sound], faulty)?;
            self.wait(RESTART_MS)?;
        }
        self.cure()
    }

    /// The faulty voter loses the end of its log, and restarts together with a voter that never had those entries.
    pub(super) fn lose_newest_metadata(&mut self, faulty: Node) -> Result<()> {
        let all = self.nodes();
        let lagging = self.let_other_node_lag(faulty)?;
        self.kill(&all);
        let mut files = self.redundant_files(faulty)?;
        files.retain(|it| {
            FileKind::of(it) == FileKind::Raft && it.extension() == Some("log".as_ref())
        });
        self.damage(
            faulty,
            Damage::Truncated,
            files.into_iter().max().as_slice(),
        )?;
        let sound = all
            .iter()
            .find(|it| ![faulty.id, lagging.id].contains(&it.id));
        self.start_all_except(&all, *sound.context("too few nodes")?)?;
        self.wait(LATE_START_MS)?;
        self.cure()
    }
}
