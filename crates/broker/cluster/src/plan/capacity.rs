//! The limit of partitions on one node. A node that runs out of memory for them would do so again at each start.

use std::collections::BTreeMap;

use dlog_backup::recovered_metadata::is_internal;
use dlog_metadata::record::PartitionState;
use dlog_metadata::schemas_topic;
use kafka_protocol::ResponseError;

use super::{Planner, TopicError};

impl Planner<'_> {
    /// Checks that the nodes of new partitions stay within `dlog.max.partitions.per.node`. Internal topics are always allowed,
    /// because groups, transactions and schemas need them.
    pub(super) fn check_capacity(
        &self,
        topic: &str,
        added: &[PartitionState],
    ) -> Result<(), TopicError> {
        let most = self.settings.budgets.dlog_max_partitions_per_node as usize;
        if is_internal(topic)
            || topic == schemas_topic::NAME
            || self.image.partition_count() + added.len() <= most
        {
            return Ok(());
        }
        let mut counts = BTreeMap::<i32, usize>::new();
        for node in added.iter().flat_map(|partition| &partition.replicas) {
            *counts.entry(*node).or_default() += 1;
        }
        let existing = self
            .image
            .topics()
            .flat_map(|topic| topic.partitions.iter());
        for node in existing.flat_map(|partition| &partition.replicas) {
            counts.entry(*node).and_modify(|count| *count += 1);
        }
        match counts.into_iter().find(|(_, count)| *count > most) {
            Some((node, count)) => Err(TopicError::new(
                ResponseError::PolicyViolation,
                format!(
                    "Node {node} would have {count} partitions, and may have at most {most} (dlog.max.partitions.per.node, whose default follows the memory limit). Add memory or nodes, or raise the setting."
                ),
            )),
            None => Ok(()),
        }
    }
}
