//! The metrics of uploads to object storage. A node without object storage reports only those of restores.

use std::fmt;

use dlog_broker_context::BrokerState;
use dlog_broker_node::metrics::encode::{counter, counters, gauge};
use dlog_broker_uploads::encode_tiered;
use dlog_objects::Operation;
use prometheus_client::encoding::DescriptorEncoder;

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, state: &BrokerState) -> fmt::Result {
    let (status, image) = (state.remote.status(state), state.image());
    let restoring = image
        .restores()
        .flat_map(|(topic, _)| topic.partitions.iter())
        .filter(|one| one.is_restoring);
    gauge(
        encoder,
        "remote_restoring_partitions",
        "Partitions in the cluster that are being restored",
        restoring.count() as i64,
    )?;
    gauge(
        encoder,
        "remote_enabled",
        "1 if object storage is configured",
        i64::from(status.url.is_some()),
    )?;
    if let Some(tiered) = &status.tiered {
        encode_tiered(encoder, &state.remote, tiered)?;
    }
    if status.url.is_none() {
        return Ok(());
    }
    let seconds = |ms: i64| ms as f64 / 1000.0;
    gauge(
        encoder,
        "remote_lag_seconds",
        "Age of the oldest committed record not yet uploaded; a restart resets it",
        seconds(status.lag_ms),
    )?;
    gauge(
        encoder,
        "remote_size_bytes",
        "Size of the uploaded segments",
        status.size_bytes as i64,
    )?;
    gauge(
        encoder,
        "remote_garbage_bytes",
        "Size of the uploaded segments awaiting deletion",
        status.garbage_bytes as i64,
    )?;
    gauge(
        encoder,
        "remote_problems",
        "Problems that `dlog remote status` reports",
        status.problems.len() as i64,
    )?;
    gauge(
        encoder,
        "remote_superseded",
        "1 if another cluster was recovered from this one",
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
        "Object storage requests",
        of_kinds.map(|(label, counts)| (label, counts.requests)),
    )?;
    counters(
        encoder,
        "remote_failed_requests",
        "Failed object storage requests",
        of_kinds.map(|(label, counts)| (label, counts.failed)),
    )?;
    counter(
        encoder,
        "remote_uploaded_bytes",
        "Bytes uploaded",
        status.counts.uploaded_bytes,
    )?;
    if state.settings().remote.dlog_backup_interval_ms > 0 {
        let interval = seconds(state.settings().remote.dlog_backup_interval_ms);
        gauge(
            encoder,
            "backup_interval_seconds",
            "Interval of automatic backups, if enabled",
            interval,
        )?;
    }
    match state.backups.age_ms(state) {
        Some(age_ms) => gauge(
            encoder,
            "backup_age_seconds",
            "On the controller: time since the newest complete backup, or since the election if none exists",
            seconds(age_ms),
        ),
        None => Ok(()),
    }
}
