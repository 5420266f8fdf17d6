//! The backlog of compaction, for the metrics: which logs are due, and how dirty logs are.

use std::sync::Arc;

use dlog_broker_node::NodeState;
use dlog_broker_node::metrics::encode::{self, PartitionLabel};
use dlog_broker_node::partitions::{Partition, Partitions};
use prometheus_client::encoding::DescriptorEncoder;

use super::{Candidate, CompactableLog, Compaction, candidate, compacted};

/// Encodes how many logs are due, and how many cannot be compacted.
pub fn encode(
    compaction: &Compaction,
    encoder: &mut DescriptorEncoder<'_>,
) -> Result<(), std::fmt::Error> {
    let logs = compacted_logs(&compaction.partitions);
    let uncleanable = compaction.uncleanable(&logs);
    encode::gauge(
        encoder,
        "compaction_uncleanable_partitions",
        "Partitions whose compaction failed",
        uncleanable,
    )?;
    let found = candidates(&compaction.node, &logs);
    let due = found.filter(|(_, found)| found.cleanable.is_due(found.min_dirty_ratio));
    encode::gauge(
        encoder,
        "compaction_due_partitions",
        "Partitions that are due for compaction or being compacted",
        due.count(),
    )
}

/// Encodes the dirty ratio of the logs that are compacted.
pub fn encode_dirty_ratios(
    node: &NodeState,
    partitions: &[Arc<Partition>],
    encoder: &mut DescriptorEncoder<'_>,
) -> Result<(), std::fmt::Error> {
    let logs: Vec<CompactableLog> = partitions.iter().filter_map(compacted).collect();
    let ratios = candidates(node, &logs).map(|(taken, found)| {
        let label = PartitionLabel {
            topic: taken.partition.topic.clone(),
            partition: taken.partition.index,
        };
        (label, found.cleanable.dirty_ratio())
    });
    encode::gauges(
        encoder,
        "partition_dirty_ratio",
        "Fraction of the compactable bytes not yet compacted",
        ratios,
    )
}

fn compacted_logs(partitions: &Partitions) -> Vec<CompactableLog> {
    let topics = partitions.topics();
    let partitions = topics.iter().flat_map(|topic| topic.partitions());
    partitions.filter_map(compacted).collect()
}

/// The logs as candidates for compaction.
fn candidates<'a>(
    node: &NodeState,
    logs: &'a [CompactableLog],
) -> impl Iterator<Item = (&'a CompactableLog, Candidate)> {
    let (now_ms, level) = (node.expiry_ms(), node.guard.level());
    logs.iter().filter_map(move |taken| {
        // The compaction thread logs the error. It is not repeated for each scrape.
        let found = taken.log.cleanable(now_ms).ok()?;
        Some((taken, candidate(taken, found, level)))
    })
}
