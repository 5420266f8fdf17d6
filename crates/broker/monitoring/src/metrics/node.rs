//! Metrics that are read from the state of this node.

use std::fmt;
use std::sync::{Arc, Weak};

use dlog_broker_context::BrokerState;
use dlog_broker_node::disk_space::{Figures, Level, used_ratio};
use dlog_broker_node::metrics::encode;
use dlog_broker_node::partitions::{HostedTopic, Partition};
use dlog_replication::ReportedIsr;
use dlog_storage::{FlushPolicy, Log};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};

use super::partitions;
use crate::metrics::cluster::ClusterView;
use crate::metrics::coordinators::Coordinators;
use crate::metrics::vitals::Vitals;

/// Maximum number of partitions and topics that are named because they need attention. The others are
/// counted.
const MAX_NAMED: usize = 20;

/// Maximum length of the reason why a partition is offline, in characters.
const MAX_REASON_CHARS: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct OfflineLabel {
    topic: Arc<str>,
    partition: i32,
    reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct PolicyLabel {
    topic: Arc<str>,
    policy: String,
}

/// The reason why a partition is offline, as a label. The series exists only while the partition is offline.
pub(super) fn offline_label(partition: &Partition) -> Option<(OfflineLabel, i64)> {
    let reason = partition.offline_reason()?;
    let label = OfflineLabel {
        topic: partition.topic.clone(),
        partition: partition.index,
        reason: reason.chars().take(MAX_REASON_CHARS).collect(),
    };
    Some((label, 1))
}

/// The flush policy of a topic as a label, if records are acknowledged before they are on the disk.
pub(super) fn relaxed_label(topic: &HostedTopic) -> Option<(PolicyLabel, i64)> {
    let flush = topic.settings.load().log.flush;
    let label = || PolicyLabel {
        topic: topic.name.clone(),
        policy: flush.to_string(),
    };
    (flush != FlushPolicy::Always).then(|| (label(), 1))
}

/// Totals over the partitions of this node.
#[derive(Debug, Default)]
struct Sums {
    has_lost_power: bool,
    topics: i64,
    partitions: i64,
    led: i64,
    offline: i64,
    damaged: i64,
    under_replicated: i64,
    under_min_isr: i64,
    replication_lag: i64,
    isr_lag: i64,
    bytes: u64,
    segments: usize,
    producers: usize,
    recovery_cut: i64,
    oldest_transaction_s: i64,
    relaxed: i64,
}

impl Sums {
    /// Adds a partition. `isr` is its reported ISR, if this node leads it.
    fn add(&mut self, partition: &Partition, isr: Option<ReportedIsr>, now_ms: i64) {
        self.partitions += 1;
        self.offline += i64::from(partition.offline_reason().is_some());
        self.damaged += i64::from(partition.is_damaged() || partition.first_damage().is_some());
        if let Some(isr) = isr {
            let standing = partition.standing();
            self.led += 1;
            self.under_replicated += i64::from(isr.is_under_replicated(&standing.state));
            self.under_min_isr +=
                i64::from(isr.is_below_minimum(&standing.state, standing.min_insync));
            self.replication_lag = self.replication_lag.max(partition.replication_lag());
            let isr_lags = partition.isr_lags().into_iter().map(|(_, records)| records);
            self.isr_lag = isr_lags.fold(self.isr_lag, i64::max);
        }
        if let Ok(log) = partition.log() {
            self.bytes += log.size_bytes();
            self.segments += log.segment_count();
            self.producers += log.producer_count();
            // A power loss can leave gaps in unsynced writes. If the cause was damage, the other replicas have the records.
            let is_harmless = self.has_lost_power && partition.has_other_replicas();
            self.recovery_cut += i64::from(cut_batches(log).is_some() && !is_harmless);
            let age = transaction_age_s(log, now_ms).unwrap_or(0);
            self.oldest_transaction_s = self.oldest_transaction_s.max(age);
        }
    }

    fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let gauges = [
            ("topics", "Topics with partitions on this node", self.topics),
            ("partitions", "Partitions on this node", self.partitions),
            (
                "partitions_led",
                "Partitions that this node leads",
                self.led,
            ),
            (
                "offline_partitions",
                "Partitions that this node cannot serve",
                self.offline,
            ),
            (
                "damaged_partitions",
                "Partitions with unrepaired damage",
                self.damaged,
            ),
            (
                "under_replicated_partitions",
                "Partitions led by this node that have an out-of-sync replica",
                self.under_replicated,
            ),
            (
                "under_min_isr_partitions",
                "Partitions led by this node that have too few in-sync replicas for `acks=all`",
                self.under_min_isr,
            ),
            (
                "replication_lag_records",
                "Largest follower lag among the led partitions",
                self.replication_lag,
            ),
            (
                "isr_lag_records",
                "Most committed records that an in-sync replica of a led partition lacks",
                self.isr_lag,
            ),
            (
                "oldest_open_transaction_age_seconds",
                "Age of the oldest open transaction",
                self.oldest_transaction_s,
            ),
            (
                "recovery_cut_partitions",
                "Partitions that startup truncated at damage, possibly losing acknowledged records",
                self.recovery_cut,
            ),
            (
                "relaxed_flush_topics",
                "Topics that acknowledge records before flushing",
                self.relaxed,
            ),
        ];
        for (name, help, value) in gauges {
            encode::gauge(encoder, name, help, value)?;
        }
        encode::gauge(encoder, "log_bytes", "Size of all logs", self.bytes)?;
        encode::gauge(encoder, "segments", "Segments of all logs", self.segments)?;
        let help = "Producer ids, summed over all partitions";
        encode::gauge(encoder, "producers", help, self.producers)
    }
}

/// Age of a log's oldest open transaction.
pub(super) fn transaction_age_s(log: &Log, now_ms: i64) -> Option<i64> {
    let started_ms = log.oldest_open_transaction_ms()?;
    Some(now_ms.saturating_sub(started_ms).max(0) / 1000)
}

/// Sound batches behind the damage at which the start cut a log.
pub(super) fn cut_batches(log: &Log) -> Option<u64> {
    let cut = log.recovery_cut()?;
    Some(cut.sound.as_ref()?.batches)
}

/// Reads the state of the node for each scrape.
#[derive(Debug)]
pub(super) struct NodeCollector {
    state: Weak<BrokerState>,
    cluster: ClusterView,
    coordinators: Coordinators,
}

impl NodeCollector {
    pub(super) fn new(state: &Arc<BrokerState>) -> Self {
        Self {
            state: Arc::downgrade(state),
            cluster: ClusterView::default(),
            coordinators: Coordinators::default(),
        }
    }
}

impl Collector for NodeCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(state) = self.state.upgrade() else {
            return Ok(());
        };
        state.metrics.watched.note_scrape();
        let encoder = &mut encoder;
        encode_partitions(encoder, &state)?;
        partitions::encode_first(encoder, &state)?;
        state.metrics.topics.encode(encoder)?;
        dlog_broker_hosting::compaction::encode_metrics(&state.compaction, encoder)?;
        encode_clients(encoder, &state)?;
        crate::throttled::encode(encoder, &state)?;
        self.coordinators.encode(encoder, &state)?;
        super::queues::encode(encoder, &state)?;
        encode_disk(encoder, &state)?;
        let faults = state
            .partitions
            .disk_faults
            .counts()
            .map(|(cause, count)| ([("cause", cause)], count));
        let help = "Storage faults; resets after a day without that cause";
        encode::gauges(encoder, "recent_disk_faults", help, faults)?;
        super::journal::encode(encoder, &state.journal.figures())?;
        super::uploads::encode(encoder, &state)?;
        Vitals::of(&state.cluster).encode_all(encoder)?;
        self.cluster.encode(encoder, &state)
    }
}

fn encode_partitions(encoder: &mut DescriptorEncoder<'_>, state: &BrokerState) -> fmt::Result {
    let mut sums = Sums {
        has_lost_power: state.has_lost_power,
        ..Sums::default()
    };
    let (mut offline, mut relaxed) = (Vec::new(), Vec::new());
    let (now_ms, image) = (state.now_ms(), state.image());
    for topic in state.partitions.topics() {
        sums.topics += 1;
        relaxed.extend(relaxed_label(&topic));
        for partition in topic.partitions() {
            sums.add(
                partition,
                partitions::led_isr(state, &image, partition),
                now_ms,
            );
            if offline.len() < MAX_NAMED {
                offline.extend(offline_label(partition));
            }
        }
    }
    sums.relaxed = relaxed.len() as i64;
    relaxed.sort_by(|(one, _), (other, _)| one.topic.cmp(&other.topic));
    relaxed.truncate(MAX_NAMED);
    sums.encode(encoder)?;
    encode::gauges(
        encoder,
        "offline_partition_info",
        "The first 20 offline partitions",
        offline,
    )?;
    encode::gauges(
        encoder,
        "relaxed_flush_info",
        "The first 20 topics that acknowledge records before flushing",
        relaxed,
    )
}

fn encode_clients(encoder: &mut DescriptorEncoder<'_>, state: &BrokerState) -> fmt::Result {
    let transferred = state.clients.transferred();
    encode::counter(
        encoder,
        "request_bytes",
        "Request bytes received",
        transferred.received,
    )?;
    encode::counter(
        encoder,
        "response_bytes",
        "Response bytes sent",
        transferred.sent,
    )?;
    let frames = state.cluster.links.plaintext_connections();
    encode::gauge(
        encoder,
        "peer_plaintext_connections",
        "Peer connections without TLS during `peer.security=migrate`",
        frames.map_or(0, |frames| frames + state.clients.count_plaintext_peers()),
    )?;
    let sessions = state.fetch_sessions.count();
    encode::gauge(
        encoder,
        "fetch_sessions",
        "Incremental fetch sessions of consumers",
        sessions,
    )?;
    encode::gauge(
        encoder,
        "fetch_cache_bytes",
        "Memory for the partition lists of fetches without a session",
        state.fetch_sessions.implicit_bytes(),
    )
}

fn encode_disk(encoder: &mut DescriptorEncoder<'_>, state: &BrokerState) -> fmt::Result {
    let (file_bytes, unindexed_bytes) = state.key_indexes.sizes();
    encode::gauge(
        encoder,
        "key_index_bytes",
        "Size of the key indexes",
        file_bytes,
    )?;
    encode::gauge(
        encoder,
        "key_index_pending_bytes",
        "Size of the records that wait to be indexed",
        unindexed_bytes,
    )?;
    encode::gauge(
        encoder,
        "clock_jump_seconds",
        "Clock jump that time-based retention still ignores",
        state.expiry_clock.ignored_jump_ms(state.monotonic_ms()) / 1000,
    )?;
    encode::gauge(
        encoder,
        "clock_error_seconds",
        "How far the node's clock is ahead of the cluster's time; 0 within 10 seconds",
        state.cluster.clock.own_error_ms() / 1000,
    )?;
    encode_guard(encoder, state.guard.figures())?;
    if let Ok(disk) = state.env.disk.space(&state.config.data_dir) {
        let help = "Disk capacity";
        encode::gauge(encoder, "disk_bytes", help, disk.total_bytes)?;
        let help = "Free disk space";
        encode::gauge(encoder, "disk_free_bytes", help, disk.free_bytes)?;
        let help = "Disk usage as `df` calculates it; 1 is full";
        encode::gauge(encoder, "disk_used_ratio", help, used_ratio(disk))?;
    }
    let Some(kept) = state.env.disk.kept() else {
        return Ok(());
    };
    let gauges = [
        (
            "open_segments",
            "Segments with open files",
            kept.files.count(),
        ),
        (
            "open_segments_limit",
            "Maximum open segments; half of the open-file limit",
            kept.files.most(),
        ),
        (
            "mapped_segments",
            "Segments with memory-mapped indexes",
            kept.indexes.count(),
        ),
        (
            "mapped_segments_limit",
            "Maximum mapped segments; they use half of `vm.max_map_count`",
            kept.indexes.most(),
        ),
    ];
    for (name, help, value) in gauges {
        encode::gauge(encoder, name, help, value)?;
    }
    Ok(())
}

fn encode_guard(encoder: &mut DescriptorEncoder<'_>, figures: Figures) -> fmt::Result {
    encode::gauge(
        encoder,
        "disk_alert",
        "1 if disk usage has reached `dlog.disk.alert.percent`",
        i64::from(figures.level >= Level::Alert),
    )?;
    encode::gauge(
        encoder,
        "disk_level",
        "0 normal, 1 alert, 2 producers throttled, 3 producers rejected",
        i64::from(figures.level as u8),
    )?;
    encode::counter(
        encoder,
        "disk_refused_batches",
        "Batches rejected because the disk was full",
        figures.refused_batches,
    )?;
    encode::counter(
        encoder,
        "disk_throttled_seconds",
        "Producer throttling caused by a nearly full disk",
        figures.throttled_ms as f64 / 1000.0,
    )?;
    encode::counter(
        encoder,
        "disk_throttled_ms",
        "Older form of `dlog_disk_throttled_seconds_total`",
        figures.throttled_ms,
    )
}
