//! Metrics of each partition of this node, by topic and number.
//!
//! Invariant: `/metrics` has all metrics of the first [`MAX_PARTITIONS`] partitions, and `/metrics/partitions` all metrics of the others.
//! So sums over both cover all partitions, and queries can combine the metrics of a partition.

use std::fmt;
use std::sync::Arc;

use dlog_broker_context::BrokerState;
use dlog_broker_node::metrics::encode::{self, PartitionLabel};
use dlog_broker_node::partitions::Partition;
use dlog_metadata::MetadataImage;
use dlog_replication::ReportedIsr;
use dlog_storage::Log;
use prometheus_client::encoding::DescriptorEncoder;

use super::node::{cut_batches, transaction_age_s};

/// Maximum number of partitions in `/metrics`.
const MAX_PARTITIONS: usize = 1000;

/// A metric of a log: name, help text and value.
type LogMetric = (&'static str, &'static str, fn(&Log) -> i64);

const LOG_METRICS: [LogMetric; 5] = [
    ("partition_log_size_bytes", "Size of the log", |log| {
        i64::try_from(log.size_bytes()).unwrap_or(i64::MAX)
    }),
    (
        "partition_log_end_offset",
        "Offset of the next record",
        |log| log.log_end_offset(),
    ),
    (
        "partition_log_start_offset",
        "First readable offset",
        |log| log.log_start_offset(),
    ),
    (
        "partition_high_watermark",
        "First offset that consumers cannot read yet",
        |log| log.high_watermark(),
    ),
    (
        "partition_last_stable_offset",
        "First offset that `read_committed` consumers cannot read yet",
        |log| log.last_stable_offset(),
    ),
];

/// A metric of a partition: name, help text and value, which is `None` where it does not apply.
type PartitionMetric = (
    &'static str,
    &'static str,
    fn(&Partition, i64) -> Option<i64>,
);

const PARTITION_METRICS: [PartitionMetric; 5] = [
    (
        "partition_leader",
        "1 if this node is the leader",
        |partition, _| Some(i64::from(partition.leads())),
    ),
    (
        "partition_replicas",
        "Replicas, reported by the leader",
        |partition, _| {
            let standing = partition.standing();
            partition
                .leads()
                .then_some(standing.state.replicas.len() as i64)
        },
    ),
    (
        "partition_replication_lag_records",
        "Lag of the slowest follower",
        |partition, _| partition.leads().then(|| partition.replication_lag()),
    ),
    (
        "partition_open_transaction_age_seconds",
        "Age of the oldest open transaction",
        |partition, now_ms| transaction_age_s(partition.log().ok()?, now_ms),
    ),
    (
        "partition_recovery_cut_batches",
        "Valid batches lost when startup truncated the log at damage",
        |partition, _| {
            let batches = cut_batches(partition.log().ok()?)?;
            Some(i64::try_from(batches).unwrap_or(i64::MAX))
        },
    ),
];

/// Encodes the partitions of `/metrics`.
pub(super) fn encode_first(
    encoder: &mut DescriptorEncoder<'_>,
    state: &BrokerState,
) -> fmt::Result {
    let mut partitions = sorted(state);
    partitions.truncate(MAX_PARTITIONS);
    encode_each(encoder, state, &partitions)
}

/// Encodes the partitions of `/metrics/partitions`.
pub(super) fn encode_others(
    encoder: &mut DescriptorEncoder<'_>,
    state: &BrokerState,
) -> fmt::Result {
    let partitions = sorted(state);
    encode_each(
        encoder,
        state,
        partitions.get(MAX_PARTITIONS..).unwrap_or_default(),
    )
}

/// The partitions in a stable order, so that each one stays in the same of the two outputs.
fn sorted(state: &BrokerState) -> Vec<Arc<Partition>> {
    let mut topics = state.partitions.topics();
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    let partitions = topics.iter().flat_map(|topic| topic.partitions());
    partitions.cloned().collect()
}

fn encode_each(
    encoder: &mut DescriptorEncoder<'_>,
    state: &BrokerState,
    partitions: &[Arc<Partition>],
) -> fmt::Result {
    let logs = || {
        let open = partitions.iter();
        open.filter_map(|one| Some((label(one), one.log().ok()?)))
    };
    for (name, help, value) in LOG_METRICS {
        let values = logs().map(|(label, log)| (label, value(log)));
        encode::gauges(encoder, name, help, values)?;
    }
    let appended = logs().map(|(label, log)| (label, log.appended_bytes()));
    let help = "Bytes appended since the log was opened";
    encode::counters(encoder, "partition_appended_bytes", help, appended)?;
    let now_ms = state.now_ms();
    for (name, help, value) in PARTITION_METRICS {
        let values = partitions.iter();
        let values = values.filter_map(|one| Some((label(one), value(one, now_ms)?)));
        encode::gauges(encoder, name, help, values)?;
    }
    let image = state.image();
    let in_sync = partitions.iter().filter_map(|one| {
        let isr = led_isr(state, &image, one)?;
        Some((label(one), isr.in_sync.len() as i64))
    });
    let help = "In-sync replicas, excluding eligible leaders";
    encode::gauges(encoder, "partition_in_sync_replicas", help, in_sync)?;
    dlog_broker_hosting::compaction::encode_dirty_ratios(state, partitions, encoder)
}

/// The reported ISR of a partition; `None` unless this node leads it.
pub(super) fn led_isr(
    state: &BrokerState,
    image: &MetadataImage,
    partition: &Partition,
) -> Option<ReportedIsr> {
    let reported = || {
        state
            .cluster
            .reported_isr(image, partition.key(), &partition.standing().state)
    };
    partition.leads().then(reported)
}

fn label(partition: &Partition) -> PartitionLabel {
    PartitionLabel {
        topic: partition.topic.clone(),
        partition: partition.index,
    }
}
