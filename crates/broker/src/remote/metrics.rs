//! The metrics of offloaded records and of their reader.

use std::fmt;
use std::sync::atomic::Ordering;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;

use super::Remote;
use crate::cluster::message::remote::TieredFigures;
use crate::metrics::encode::{counter, gauge};

/// Encodes the metrics of tiered storage, once the cluster has used it.
pub(crate) fn encode_tiered(
    encoder: &mut DescriptorEncoder<'_>,
    remote: &Remote,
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
    let Some(session) = remote.session() else {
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
