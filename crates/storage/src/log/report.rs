//! The report of the recovery that runs when a log is opened. It is returned to the caller, and written to the program's log.

use std::path::{Path, PathBuf};

use super::compat::Cut;
use crate::salvage::{Kept, SoundBatches};

/// The result of opening a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The log was closed properly: nothing had to be scanned.
    pub clean: bool,
    /// First offset that was scanned.
    pub recovery_point: i64,
    /// Bytes that were scanned and are sound.
    pub scanned_bytes: u64,
    /// The tail that was removed, if any.
    pub truncation: Option<Truncation>,
    /// The same without the outcome for the removed bytes, for programs that use an earlier release.
    pub cut: Option<Cut>,
    /// Names of files that interrupted work had left, and that were removed.
    pub leftovers: Vec<String>,
    /// The checkpoint was missing or unreadable although there were segments.
    pub checkpoint_lost: bool,
}

impl RecoveryReport {
    pub(super) fn note_truncation(&mut self, truncation: Truncation) {
        self.cut = Some(Cut::of(&truncation));
        self.truncation = Some(truncation);
    }
}

/// The end of a log that recovery removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Truncation {
    /// The segment file.
    pub path: PathBuf,
    /// File position of the first removed byte.
    pub position: u64,
    /// Offset that the next record gets.
    pub next_offset: i64,
    /// Number of bytes removed, from this and later segments.
    pub bytes: u64,
    /// The fault that was found in them.
    pub reason: String,
    /// Whether the removed bytes were saved to a file.
    pub kept: Kept,
    /// Sound batches among the removed bytes: acknowledged records may be missing from the log.
    pub sound: Option<SoundBatches>,
}

/// Logs the report, as a warning or an error if bytes were removed.
pub(super) fn log_report(dir: &Path, report: &RecoveryReport) {
    if let Some(cut) = &report.truncation {
        log_truncation(dir, cut);
        return;
    }
    let dir = dir.display();
    if report.checkpoint_lost {
        tracing::warn!(event = "log_rebuilt", %dir, scanned_bytes = report.scanned_bytes, "the checkpoint was missing; the whole log was read and is intact");
    } else if report.clean {
        tracing::debug!(%dir, "log opened");
    } else if report.scanned_bytes > 0 || !report.leftovers.is_empty() {
        tracing::info!(%dir, recovery_point = report.recovery_point, scanned_bytes = report.scanned_bytes, leftovers = report.leftovers.len(), "log recovered");
    }
}

/// Operators search for these messages: `docs/` quotes them, so change both together.
fn log_truncation(dir: &Path, cut: &Truncation) {
    let (dir, segment, reason) = (dir.display(), cut.path.display(), &cut.reason);
    let (position, bytes, next_offset) = (cut.position, cut.bytes, cut.next_offset);
    let kept = match &cut.kept {
        Kept::File(path) => path.display().to_string(),
        Kept::Nothing | Kept::Failed(_) => String::new(),
    };
    if let Some(sound) = &cut.sound {
        let SoundBatches {
            batches,
            first_offset,
            last_offset,
        } = sound;
        tracing::error!(event = "records_may_be_missing", %dir, %segment, position, bytes, next_offset, batches, first_offset, last_offset, %kept, %reason, "acknowledged records may be missing: the log was truncated at a damaged batch that was followed by valid batches");
    } else if kept.is_empty() {
        tracing::warn!(event = "log_tail_cut", %dir, %segment, position, bytes, next_offset, %reason, "truncated a torn write at the end of the log: the batch was never flushed");
    } else {
        tracing::warn!(event = "log_tail_cut", %dir, %segment, position, bytes, next_offset, %kept, %reason, "the last batch was invalid and was truncated: most likely a write that the crash interrupted");
    }
    if let Kept::Failed(error) = &cut.kept {
        tracing::error!(event = "log_tail_lost", %dir, bytes, next_offset, %error, "the bytes that recovery truncated could not be saved and are lost");
    }
}
