//! Metrics of the journal.

use std::fmt;

use dlog_broker_node::metrics::encode;
use dlog_storage::JournalFigures;
use prometheus_client::encoding::DescriptorEncoder;

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, figures: &JournalFigures) -> fmt::Result {
    let gauges = [
        (
            "journal_bytes",
            "Size of the journal files",
            figures.file_bytes,
        ),
        (
            "journal_live_bytes",
            "Journal bytes that crash recovery would replay",
            figures.live_bytes,
        ),
        (
            "write_buffer_bytes",
            "Memory used by write buffers",
            figures.buffer_bytes,
        ),
        (
            "journal_held_files",
            "Journal files retained for offline partitions",
            figures.held_files as u64,
        ),
        (
            "journal_failed",
            "1 if a journal write has failed since startup",
            u64::from(figures.has_failed),
        ),
        (
            "journal_damaged",
            "1 if startup found the journal damaged or missing",
            u64::from(figures.was_damaged),
        ),
    ];
    for (name, help, value) in gauges {
        encode::gauge(encoder, name, help, value)?;
    }
    let counters = [
        ("journal_frames", "Journal syncs", figures.frames),
        (
            "journal_entries",
            "Partition flushes served by journal syncs",
            figures.entries,
        ),
        (
            "journal_written_bytes",
            "Bytes written to the journal",
            figures.written_bytes,
        ),
        (
            "journal_bypassed_flushes",
            "Flushes that bypassed a full journal",
            figures.bypassed_flushes,
        ),
    ];
    for (name, help, value) in counters {
        encode::counter(encoder, name, help, value)?;
    }
    Ok(())
}
