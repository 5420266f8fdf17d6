//! The last part of a cluster's run: a leader loses its power for a moment, leads again, and must commit at once.
//!
//! The other checks allow minutes for the work, because faults overlap. So they miss a node that waits for a timeout without
//! need. This part has a single fault in a healthy cluster, and can allow much less.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use dlog_metadata::TopicImage;

use super::{HEAL_TIMEOUT_MS, INPUT, World};
use crate::clients::{self, Load};
use crate::faults::Fault;

/// Time before the power loss, in ms. The work after the last election ends in it, so that the run has a single fault.
const CALM_MS: u64 = 1_000;

/// Time without power, in ms.
const POWER_LOSS_MS: u64 = 100;

/// Time limit for committing an appended record, in ms. It is above a follower's longest pause before a retry, and
/// below the timeout of its fetch.
const COMMIT_TIMEOUT_MS: u64 = 3_000;

impl World {
    /// See the module's documentation.
    pub(super) fn cycle_power(&mut self) -> Result<()> {
        let leader = self.wait_for_preferred_leader()?;
        self.wait(CALM_MS)?;
        let at = self.machines.iter().position(|machine| {
            let server = machine.server();
            server.is_some_and(|server| server.node_id() == leader)
        });
        let at = at.context("the leader does not serve")?;
        let fault = Fault::PowerLoss(POWER_LOSS_MS);
        self.faults.record(self.now_ms(), fault, Some(at + 1));
        self.machines[at].lose_power();
        self.wait(POWER_LOSS_MS)?;
        self.machines[at].boot()?;
        self.wait_for_preferred_leader()?;
        self.commit_a_record(at)
    }

    /// The topic of the producers, in the newest metadata.
    fn input(&self) -> Result<Arc<TopicImage>> {
        let topic = self.watch.newest().and_then(|image| image.topic(INPUT));
        topic
            .cloned()
            .context("the topic of the producers is missing")
    }

    /// Advances the time until the cluster is healthy, and the first partition has its preferred leader. Returns that node.
    fn wait_for_preferred_leader(&mut self) -> Result<i32> {
        self.heal()?;
        let until_ms = self.now_ms() + HEAL_TIMEOUT_MS;
        loop {
            let topic = self.input()?;
            let state = &topic.partitions[0];
            if state.leader == Some(state.replicas[0]) {
                return self.heal().map(|()| state.replicas[0]);
            }
            ensure!(
                self.now_ms() < until_ms,
                "the preferred leader of {INPUT}-0 is not elected in a healthy cluster: {state:?}"
            );
            self.end_verdicts();
            self.step()?;
        }
    }

    /// Starts a producer with a history of its own, and advances the time until the first partition has committed a record.
    /// `leader` is the index of the leader's machine.
    fn commit_a_record(&mut self, leader: usize) -> Result<()> {
        let server = self.machines[leader].server();
        let hosted = server.and_then(|server| server.partitions.partition(INPUT, 0));
        let hosted = hosted.context("the leader lacks the partition")?;
        let log = hosted.online_log()?;
        let partition = hosted.key();
        let before = self.watch.committed_end(partition);
        let (topic, keys) = (INPUT, 0);
        let producing = clients::produce(self.shared.apart(), 1, Load { topic, keys });
        self.clients.spawn(producing);
        let until_ms = self.now_ms() + HEAL_TIMEOUT_MS;
        while log.log_end_offset() == before {
            let is_in_time = self.now_ms() < until_ms;
            ensure!(is_in_time, "a healthy cluster takes no records");
            self.step()?;
        }
        let until_ms = self.now_ms() + COMMIT_TIMEOUT_MS;
        while self.watch.committed_end(partition) == before {
            ensure!(
                self.now_ms() < until_ms,
                "a healthy cluster commits too late: a record of {INPUT}-0 has waited for {COMMIT_TIMEOUT_MS} ms"
            );
            self.step()?;
        }
        Ok(())
    }
}
