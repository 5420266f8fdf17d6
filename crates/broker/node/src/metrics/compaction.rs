//! Counters of compaction.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use dlog_storage::{CompactionEnd, CompactionReport, StorageError};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The outcomes of runs, as labels.
const ENDS: [&str; 4] = ["complete", "map_full", "interrupted", "failed"];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EndLabel {
    end: &'static str,
}

/// Counters of compaction.
#[derive(Debug, Default)]
pub struct CompactionMetrics {
    runs: Family<EndLabel, Counter>,
    bytes_read: Counter,
    bytes_written: Counter,
    bytes_removed: Counter,
    records_removed: Counter,
    seconds: Counter<f64, AtomicU64>,
    last_run_seconds: Gauge<f64, AtomicU64>,
    /// `last_run_seconds` in ms, as in earlier releases.
    last_run_ms: Gauge,
    in_progress: Gauge,
}

impl CompactionMetrics {
    /// Registers the counters.
    pub fn register(&self, registry: &mut Registry) {
        for end in ENDS {
            drop(self.runs.get_or_create(&EndLabel { end }));
        }
        registry.register(
            "compaction_runs",
            "Compaction runs by outcome",
            self.runs.clone(),
        );
        registry.register(
            "compaction_bytes_read",
            "Bytes read by compaction; dirty segments count twice",
            self.bytes_read.clone(),
        );
        registry.register(
            "compaction_bytes_written",
            "Bytes written by compaction",
            self.bytes_written.clone(),
        );
        registry.register(
            "compaction_bytes_removed",
            "Bytes removed by compaction",
            self.bytes_removed.clone(),
        );
        registry.register(
            "compaction_records_removed",
            "Records removed by compaction",
            self.records_removed.clone(),
        );
        registry.register(
            "compaction_seconds",
            "Time spent on compaction, including throttling",
            self.seconds.clone(),
        );
        registry.register(
            "compaction_last_run_seconds",
            "Duration of the last compaction run",
            self.last_run_seconds.clone(),
        );
        registry.register(
            "compaction_last_run_milliseconds",
            "Older form of `dlog_compaction_last_run_seconds`",
            self.last_run_ms.clone(),
        );
        registry.register(
            "compaction_in_progress",
            "Compaction runs in progress",
            self.in_progress.clone(),
        );
    }

    pub fn began(&self) {
        self.in_progress.inc();
    }

    pub fn is_over(&self) {
        self.in_progress.dec();
    }

    pub fn ended(&self, result: &Result<CompactionReport, StorageError>, took: Duration) {
        let end = match result {
            Ok(report) => match report.end {
                CompactionEnd::Nothing => return,
                CompactionEnd::Complete => "complete",
                CompactionEnd::MapFull => "map_full",
                CompactionEnd::Interrupted => "interrupted",
            },
            Err(StorageError::Closed { .. }) => "interrupted",
            Err(_) => "failed",
        };
        self.runs.get_or_create(&EndLabel { end }).inc();
        self.seconds.inc_by(took.as_secs_f64());
        self.last_run_seconds.set(took.as_secs_f64());
        self.last_run_ms.set(took.as_millis() as i64);
        if let Ok(report) = result {
            self.bytes_read.inc_by(report.bytes_read);
            self.bytes_written.inc_by(report.bytes_written);
            self.bytes_removed
                .inc_by(report.bytes_before.saturating_sub(report.bytes_after));
            self.records_removed
                .inc_by(report.records_read.saturating_sub(report.records_kept));
        }
    }
}
