//! The metrics of copies in object storage. A node without a store has only those of restores.

use std::fmt;

use dlog_objects::Operation;
use prometheus_client::encoding::DescriptorEncoder;

use crate::metrics::encode::{counter, counters, gauge};
use crate::remote::encode_tiered;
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
        encode_tiered(encoder, &state.remote, tiered)?;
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
