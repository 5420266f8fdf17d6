//! The phase in which the clock of one node of a healthy cluster is days ahead or behind, while that node leads a partition.
//!
//! The clock jumps while the node runs, or the node starts with it, on its old disk or on an empty one. The ledger checks that no
//! record is deleted early or stamped by that clock. The node must accept records with correct timestamps, and the status must
//! identify it.

use anyhow::{Context as _, Result};
use dlog_broker_monitoring::warnings;
use dlog_client::ConfigResource;

use super::World;
use super::progress::{FOREVER_MS, Node};
use crate::clients::keyed;
use crate::faults::{self, Fault};

/// A topic whose records expire after a day.
const AGING: &str = "aging";

/// A topic whose records get their timestamps from the leader.
const STAMPED: &str = "stamped";

/// The time for which a node ignores a jump of its clock. The default is too long for a simulation.
const JUMP_DELAY: &str = "dlog.clock.jump.delay.ms";

/// Time for which the node leads with its wrong clock, in ms. It is longer than the value that the phase gives [`JUMP_DELAY`].
const LEAD_MS: u64 = 3_000;

const KEYS: &[&str] = &["a", "b", "c"];

impl World {
    /// See the module's documentation.
    pub(super) fn outlast_wrong_clock(&mut self) -> Result<()> {
        self.machines.iter().for_each(|it| it.set_clock(0));
        self.change_setting(ConfigResource::Brokers, JUMP_DELAY, Some("2000"))?;
        self.create_topic(AGING, 1, &[("retention.ms", "86400000")])?;
        self.create_topic(STAMPED, 1, &[("message.timestamp.type", "LogAppendTime")])?;
        self.write_timed_records()?;
        self.heal()?;

        let wrong = self.leading_node(AGING, 0)?;
        let error_ms = faults::draw_days_ms(&mut self.random);
        self.impose(Fault::Clock(error_ms), wrong);
        match self.random.below(3) {
            0 => {}
            1 => self.impose(Fault::Kill(FOREVER_MS), wrong),
            _ => self.replace_disk(wrong.at)?,
        }
        self.end_fault_of(wrong)?;
        self.heal()?;
        self.make_leader(wrong, AGING)?;
        self.make_leader(wrong, STAMPED)?;
        self.wait(LEAD_MS)?;
        self.write_timed_records()
            .context("while the clock of the leader is wrong")?;
        self.expect_clock_warning(Some(wrong))?;

        self.impose(Fault::Clock(0), wrong);
        self.expect_clock_warning(None)?;
        self.change_setting(ConfigResource::Brokers, JUMP_DELAY, None)?;
        self.heal()
    }

    fn write_timed_records(&mut self) -> Result<()> {
        for topic in [AGING, STAMPED] {
            let writing = keyed::write_each(self.shared.clone(), topic, KEYS);
            self.call("writing records with correct timestamps", writing)?;
        }
        Ok(())
    }

    /// Makes a node the preferred leader of the first partition of a topic, and waits until it leads.
    fn make_leader(&mut self, node: Node, topic: &'static str) -> Result<()> {
        let replicas = self.replicas_of(topic, 0)?;
        let others = replicas.iter().map(|it| it.id).filter(|id| *id != node.id);
        let order = [node.id].into_iter().chain(others).take(replicas.len());
        let (shared, order) = (self.shared.clone(), order.collect());
        self.call("moving a partition", async move {
            shared.move_partition(topic, 0, order).await;
        })?;
        self.wait_for("the election of the preferred leader", |world| {
            let leads = world
                .leading_node(topic, 0)
                .is_ok_and(|it| it.id == node.id);
            Ok((!leads).then(|| format!("node {} does not lead {topic}-0", node.id)))
        })
    }

    /// Advances the time until each server warns about the clock of this node, and of no other.
    fn expect_clock_warning(&mut self, node: Option<Node>) -> Result<()> {
        let expected = node.map(|it| format!("clock of node {} ", it.id));
        self.wait_for("the report of a wrong clock", |world| {
            let servers = world.machines.iter().filter_map(|it| it.server());
            let mut reports = servers.map(|it| warnings::of_clocks(&it));
            let wrong = reports.find(|report| match (&report[..], &expected) {
                ([only], Some(expected)) => !only.contains(expected),
                ([], None) => false,
                _ => true,
            });
            Ok(wrong.map(|it| format!("a server reports {it:?} instead of {expected:?}")))
        })
    }
}
