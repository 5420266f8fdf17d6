//! Metrics of the journal.

use std::fmt;

use dlog_storage::JournalFigures;
use prometheus_client::encoding::DescriptorEncoder;

use crate::metrics::encode;

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, figures: &JournalFigures) -> fmt::Result {
    let gauges = [
        (
            "journal_bytes",
            "Bytes of the journal's files",
            figures.file_bytes,
        ),
        (
            "journal_live_bytes",
            "Bytes of the journal that a start after a crash would replay",
            figures.live_bytes,
        ),
        (
            "write_buffer_bytes",
            "Memory of the write buffers, with the copies that fetches hold",
            figures.buffer_bytes,
        ),
        (
            "journal_held_files",
            "Files of the journal that cannot be freed, because they have records of offline partitions",
            figures.held_files as u64,
        ),
        (
            "journal_failed",
            "1 if a write to the journal has failed: each partition syncs its own segment until the next start",
            u64::from(figures.has_failed),
        ),
        (
            "journal_damaged",
            "1 if the last start found the journal damaged or missing: acknowledged records may be missing",
            u64::from(figures.was_damaged),
        ),
    ];
    for (name, help, value) in gauges {
        encode::gauge(encoder, name, help, value)?;
    }
    let counters = [
        ("journal_frames", "Syncs of the journal", figures.frames),
        (
            "journal_entries",
            "Flushes of partitions that a sync of the journal has served",
            figures.entries,
        ),
        (
            "journal_written_bytes",
            "Bytes written to the journal",
            figures.written_bytes,
        ),
        (
            "journal_bypassed_flushes",
            "Small flushes that synced their own segment, because the journal was full",
            figures.bypassed_flushes,
        ),
    ];
    for (name, help, value) in counters {
        encode::counter(encoder, name, help, value)?;
    }
    Ok(())
}
