//! The metrics of copies in object storage. A node without a store has only those of restores.

use std::fmt;
use std::sync::atomic::Ordering;

use dlog_objects::Operation;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;

use crate::cluster::message::remote::TieredFigures;
use crate::metrics::encode::{counter, counters, gauge};
use crate::state::BrokerState;

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, state: &BrokerState) -> fmt::Result {
    let (status, image) = (state.remote.status(state), state.image());
    let restoring = image
        .restores()
        .flat_map(|(topic, _)| topic.partitions.iter())
        .filter(|one| one.is_restoring);
    gauge(
        encoder,
        "remote_restoring_partitions",
        "Partitions of the cluster that wait for their records from object storage",
        restoring.count() as i64,
    )?;
    gauge(
        encoder,
        "remote_enabled",
        "1 if this node has a store for copies",
        i64::from(status.url.is_some()),
    )?;
    if let Some(tiered) = &status.tiered {
        encode_tiered(encoder, state, tiered)?;
    }
    if status.url.is_none() {
        return Ok(());
    }
    let seconds = |ms: i64| ms as f64 / 1000.0;
    gauge(
        encoder,
        "remote_lag_seconds",
        "Age of the oldest committed record of this leader that is not in the store",
        seconds(status.lag_ms),
    )?;
    gauge(
        encoder,
        "remote_size_bytes",
        "Size of the remote segments of the partitions that this node leads",
        status.size_bytes as i64,
    )?;
    gauge(
        encoder,
        "remote_garbage_bytes",
        "Size of their segments that wait for deletion",
        status.garbage_bytes as i64,
    )?;
    gauge(
        encoder,
        "remote_problems",
        "Number of problems that dlog remote status shows for this node",
        status.problems.len() as i64,
    )?;
    gauge(
        encoder,
        "remote_superseded",
        "1 if another cluster was recovered from the copies of this one",
        i64::from(state.remote.is_superseded()),
    )?;
    let of_kinds = Operation::ALL.map(|operation| {
        (
            [("operation", operation.name())],
            status.counts.of(operation),
        )
    });
    counters(
        encoder,
        "remote_requests",
        "Requests to the store",
        of_kinds.map(|(label, counts)| (label, counts.requests)),
    )?;
    counters(
        encoder,
        "remote_failed_requests",
        "Requests to the store that failed",
        of_kinds.map(|(label, counts)| (label, counts.failed)),
    )?;
    counter(
        encoder,
        "remote_uploaded_bytes",
        "Bytes written to the store",
        status.counts.uploaded_bytes,
    )?;
    if state.settings().remote.dlog_backup_interval_ms > 0 {
        let interval = seconds(state.settings().remote.dlog_backup_interval_ms);
        gauge(
            encoder,
            "backup_interval_seconds",
            "Time between two automatic backups",
            interval,
        )?;
    }
    match state.backups.age_ms(state) {
        Some(age_ms) => gauge(
            encoder,
            "backup_age_seconds",
            "Age of the newest backup; only the controller has it",
            seconds(age_ms),
        ),
        None => Ok(()),
    }
}

/// The metrics of tiered storage, once the cluster has used it.
fn encode_tiered(
    encoder: &mut DescriptorEncoder<'_>,
    state: &BrokerState,
    tiered: &TieredFigures,
) -> fmt::Result {
    for (name, help, value) in [
        (
            "tiered_offloaded_bytes",
            "Size of the records that only the store has, in the partitions that this node leads",
            tiered.offloaded_bytes as i64,
        ),
        (
            "tiered_borrowed_bytes",
            "Size of their segments that are still objects of the cluster that this one was recovered from",
            tiered.borrowed_bytes as i64,
        ),
        (
            "tiered_overdue_bytes",
            "Size of their local segments that are past the local retention",
            tiered.overdue_bytes as i64,
        ),
        (
            "tiered_halted_partitions",
            "Led partitions that cannot trust their manifest",
            tiered.halted_partitions as i64,
        ),
        (
            "tiered_lost_segments",
            "Segments with offloaded records that are missing or damaged",
            tiered.lost_segments as i64,
        ),
        (
            "tiered_held_segments",
            "Released segments that a log has contradicted, and that wait for an operator",
            tiered.held_segments as i64,
        ),
    ] {
        gauge(encoder, name, help, value)?;
    }
    let Some(session) = state.remote.session() else {
        return Ok(());
    };
    let (reader, help) = (
        &session.reader,
        "Memory of the offloaded records that this node has downloaded for its clients",
    );
    gauge(
        encoder,
        "tiered_read_memory_bytes",
        help,
        reader.memory_bytes() as i64,
    )?;
    let errors = reader.errors.load(Ordering::Relaxed);
    counter(
        encoder,
        "tiered_read_errors",
        "Downloads of offloaded records that failed",
        errors,
    )?;
    let help = "Time of one download of offloaded records or of their index";
    let latency =
        encoder.encode_descriptor("tiered_read_seconds", help, None, MetricType::Histogram)?;
    reader.latency.encode(latency)
}
