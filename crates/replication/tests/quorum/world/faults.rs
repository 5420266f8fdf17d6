//! Crashes, and faults of disks.

use dlog_replication::NodeId;

use super::scenario::spend;
use super::{World, require};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Damage {
    /// The log is lost, and the node has not registered since.
    Lost,
    Shortened,
    Unreadable,
}

impl World {
    fn stop(&mut self, node: NodeId) -> Option<()> {
        require(self.replica(node).is_up)?;
        let replica = self.replica_mut(node);
        (replica.is_up, replica.agrees_with_leader) = (false, false);
        (replica.leadership, replica.received_metadata) = (None, None);
        replica.old_report = replica.report.take().or(replica.old_report);
        replica.log.high_watermark = replica.log.start;
        Some(())
    }

    pub(super) fn kill(&mut self, node: NodeId) -> Option<()> {
        spend(&mut self.budget.crashes)?;
        self.stop(node)
    }

    pub(super) fn lose_power(&mut self, node: NodeId) -> Option<()> {
        self.kill(node)?;
        let log = &mut self.replica_mut(node).log;
        log.truncate(log.durable_end);
        Some(())
    }

    pub(super) fn back_up(&mut self, node: NodeId) -> Option<()> {
        require(self.budget.lost_logs > 0)?;
        let replica = self.replica_mut(node);
        replica.backup = replica.log.clone();
        replica.backup.high_watermark = replica.backup.start;
        Some(())
    }

    pub(super) fn lose_log(&mut self, node: NodeId) -> Option<()> {
        spend(&mut self.budget.lost_logs)?;
        self.damage(node, Damage::Lost)?;
        let replica = self.replica_mut(node);
        replica.log = std::mem::take(&mut replica.backup);
        Some(())
    }

    pub(super) fn shorten(&mut self, node: NodeId) -> Option<()> {
        spend(&mut self.budget.damaged_logs)?;
        self.damage(node, Damage::Shortened)?;
        let log = &mut self.replica_mut(node).log;
        log.truncate(log.durable_end - 1);
        Some(())
    }

    pub(super) fn fail_reads(&mut self, node: NodeId) -> Option<()> {
        spend(&mut self.budget.damaged_logs)?;
        self.damage(node, Damage::Unreadable)
    }

    /// Stops a node whose log has flushed records. No other disk fails afterwards.
    fn damage(&mut self, node: NodeId, damage: Damage) -> Option<()> {
        let log = &self.replica(node).log;
        require(log.durable_end > log.start)?;
        self.stop(node)?;
        self.replica_mut(node).damage = Some(damage);
        (self.budget.lost_logs, self.budget.damaged_logs) = (0, 0);
        Some(())
    }
}
