//! The metrics of offloaded records and of their reader.

use std::fmt;
use std::sync::atomic::Ordering;

use dlog_broker_cluster::message::uploads::TieredFigures;
use dlog_broker_node::metrics::encode::{counter, gauge};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;

use super::Remote;

/// Encodes the metrics of tiered storage, once the cluster has used it.
pub fn encode_tiered(
    encoder: &mut DescriptorEncoder<'_>,
    remote: &Remote,
    tiered: &TieredFigures,
) -> fmt::Result {
    for (name, help, value) in [
        (
            "tiered_offloaded_bytes",
            "Size of the records that exist only in object storage",
            tiered.offloaded_bytes as i64,
        ),
        (
            "tiered_borrowed_bytes",
            "Size of the segments that still belong to the original cluster after a recovery",
            tiered.borrowed_bytes as i64,
        ),
        (
            "tiered_overdue_bytes",
            "Size of the local segments past their local retention",
            tiered.overdue_bytes as i64,
        ),
        (
            "tiered_halted_partitions",
            "Partitions halted by an untrusted manifest",
            tiered.halted_partitions as i64,
        ),
        (
            "tiered_lost_segments",
            "Offloaded segments that are missing or damaged",
            tiered.lost_segments as i64,
        ),
        (
            "tiered_held_segments",
            "Offloaded segments that conflict with a log and await an operator",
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
        "Used part of `dlog.remote.read.buffer.bytes`",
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
        "Failed downloads of offloaded records",
        errors,
    )?;
    let help = "Download latency of offloaded records and indexes";
    let latency =
        encoder.encode_descriptor("tiered_read_seconds", help, None, MetricType::Histogram)?;
    reader.latency.encode(latency)
}
