//! The checks of tiered topics in a healthy cluster.

use anyhow::{Context as _, Result, ensure};

use super::{INPUT, World};
use crate::Feature;
use crate::clients::tiered::{self, OFFLOADING};
use crate::copies::{Bucket, Offloaded};
use crate::machine::Machine;

/// Time limit for the cleaning, in ms. A leader finds orphans in one of seven rounds, at random, and a round takes about 2 s.
const CLEANING_TIMEOUT_MS: u64 = 360_000;

/// Time limit for the deletion of a restore's plan, in ms. The plan is kept for ten minutes if the restored topic does not exist.
const PLAN_TIMEOUT_MS: u64 = 660_000;

impl World {
    /// Checks that the cluster offloads records. The last readers then get them from the store.
    pub(super) fn check_tiering(&mut self) -> Result<()> {
        let changing = self.changing().iter().filter(|_| self.random.chance(66));
        let topics: Vec<_> = changing.copied().chain([INPUT]).collect();
        for topic in &topics {
            let configuring = tiered::configure(self.shared.clone(), topic, OFFLOADING);
            self.call("tiering a topic", configuring)?;
        }
        // After a jump of a clock, records with the time of day may count as young for an hour. Of the inputs, only gaps have it.
        let has_gaps = self.has(Feature::Recovery) || self.is_source_lost;
        for topic in topics {
            if self.faults.has_moved_clock() && (topic != INPUT || has_gaps) {
                self.wait(Bucket::CATCH_UP_MS)?;
            } else {
                self.until_offloaded(topic)?;
            }
        }
        self.check_nothing_halted()
    }

    /// Waits until the store has only listed objects of tiered topics, and none of deleted ones.
    pub(super) fn wait_for_cleaning(&mut self) -> Result<()> {
        let names = self.names()?;
        let unlisted =
            |run: &Self| Offloaded::find_unlisted(&*run.image()?, &run.bucket()?.objects(), &names);
        // A plan keeps the deleted topic that it refers to.
        let plans = format!("{}/restore-", names.backups());
        self.wait_at_most(PLAN_TIMEOUT_MS, "deleting the plans of restores", |run| {
            let mut objects = run.bucket()?.objects().into_keys();
            Ok(unlisted(run)?.and_then(|_| objects.find(|name| name.starts_with(&plans))))
        })?;
        let cleaned = self.wait_at_most(CLEANING_TIMEOUT_MS, "cleaning", unlisted);
        cleaned.context("the store keeps an object that no manifest lists")
    }

    /// Only an accident may halt a partition.
    fn check_nothing_halted(&self) -> Result<()> {
        for server in self.machines.iter().filter_map(Machine::server) {
            let status = server.remote.status(&server);
            let halted = status.tiered.map_or(0, |it| it.halted_partitions);
            ensure!(halted == 0, "without an accident: {:?}", status.problems);
        }
        Ok(())
    }

    /// Waits until no running replica of a topic has a record on its disk.
    pub(super) fn until_offloaded(&mut self, topic: &str) -> Result<()> {
        self.wait_for(&format!("offloading {topic}"), |run| {
            let mut servers = run.machines.iter().filter_map(Machine::server);
            Ok(servers.find_map(|server| {
                let hosted = server.partitions.topic(topic)?;
                let mut logs = hosted.partitions().iter().filter_map(|it| it.log().ok());
                let log = logs.find(|log| log.local_start_offset() < log.log_end_offset())?;
                let problems = server.remote.status(&server).problems;
                Some(format!(
                    "node {} has it from offset {} on; {problems:?}",
                    server.node_id(),
                    log.local_start_offset()
                ))
            }))
        })
    }
}
