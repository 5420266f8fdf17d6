//! A phase of runs with queues: [slow jobs](SlowJobs) in a healthy cluster.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use uuid::Uuid;

use super::World;
use crate::clients::queue::SlowJobs;

impl World {
    /// See the module's documentation.
    pub(super) fn run_slow_jobs(&mut self) -> Result<()> {
        let (jobs, shared) = (SlowJobs::draw(&mut self.random), self.shared.apart());
        self.call("creating slow jobs", jobs.clone().set_up(shared.clone()))?
            .context("a healthy cluster refuses slow jobs")?;
        self.heal()?;
        let before = self.leader_epochs()?;
        let result = self.call("running slow jobs", jobs.run(shared))?;
        // A new leader has no locks, and delivers their jobs again. For example, a preferred leader may return.
        let is_unchanged = |(id, epoch): (_, &i32)| *epoch == before.get(id).copied().unwrap_or(0);
        if !self.leader_epochs()?.iter().all(is_unchanged) {
            tracing::info!(?result, "a leader has changed during the slow jobs");
            return Ok(());
        }
        result
    }

    fn leader_epochs(&self) -> Result<BTreeMap<(Uuid, usize), i32>> {
        let mut epochs = BTreeMap::new();
        for topic in self.image()?.topics() {
            let partitions = topic.partitions.iter().enumerate();
            epochs.extend(partitions.map(|(index, it)| ((topic.id, index), it.leader_epoch)));
        }
        Ok(epochs)
    }
}
