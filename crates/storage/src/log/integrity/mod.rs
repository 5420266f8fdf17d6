//! Finds and repairs damage in a log. For the broker only: these items may change in any release.
//!
//! `scrub` verifies segments, `repair` rebuilds one, and `source` reads the batches that another replica needs for that.
//! `state_files` verifies and rewrites the other files that a log needs.

pub(crate) mod completeness;
mod repair;
mod scrub;
mod source;
mod state_files;
mod unreadable;

use std::path::PathBuf;

pub use completeness::{ReplicaContext, may_be_incomplete};
pub use repair::SegmentRepair;
pub use scrub::{DamagedSegment, Scrub, Scrubbed};
pub(super) use source::sound_prefix_len;
pub use source::{sound_batches, sound_batches_in};
pub use state_files::repair_state_files;
pub use unreadable::{is_media_error, is_unreadable, read_or_zeros};

pub use crate::page_cache::reconcile_file;

use super::LogCore;
use crate::error::{Result, StorageError};
use crate::salvage::{self, Cut, CutFrom};
use crate::segment::{Segment, parse_base_offset};

/// The kind of an operation that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A read.
    Read,
    /// An append or a flush.
    Write,
}

/// Learns of each operation that fails because of the disk. It must not take a lock of the log.
pub type FailureListener = Box<dyn Fn(Operation, &StorageError) + Send + Sync>;

/// Sets the failure listener of a log. Only the first call has an effect.
pub fn on_failure(log: &LogCore, listener: FailureListener) {
    let _ = log.failure_listener.set(listener);
}

impl LogCore {
    /// Passes on a failure that an earlier reader of the segment has reported.
    pub(super) fn report_unreadable(&self, segment: &Segment) {
        if let Some(error) = segment.take_read_failure() {
            self.report_failure(Operation::Read, &error);
        }
    }

    pub(super) fn report_failure(&self, operation: Operation, error: &StorageError) {
        if matches!(
            error,
            StorageError::Io { .. } | StorageError::Damaged { .. }
        ) && self.check_open().is_ok()
            && let Some(listener) = self.failure_listener.get()
        {
            listener(operation, error);
        }
    }
}

/// The base offset of the segment that an error concerns.
pub fn segment_of(error: &StorageError) -> Option<i64> {
    let (StorageError::Io { path, .. } | StorageError::Damaged { path, .. }) = error else {
        return None;
    };
    parse_base_offset(path.file_name()?.to_str()?)
}

/// Saves the records from `offset` on to a salvage file, and returns its path. The caller truncates the log afterwards.
///
/// # Errors
/// An I/O error, including too little free space.
pub fn save_tail(log: &LogCore, offset: i64, reason: &str) -> Result<PathBuf> {
    let _unchanged = log.checkpoint.lock();
    let (segments, mut cuts) = (log.segments.load(), Vec::new());
    for segment in segments.iter_from(segments.containing(offset)) {
        if let Some(frame) = segment.find(offset.max(segment.base_offset()))? {
            cuts.push(Cut {
                file: segment.file()?,
                segment: segment.base_offset(),
                format: segment.format(),
                position: frame.position,
                next_offset: frame.base_offset,
                end: segment.size(),
            });
        }
    }
    let from = CutFrom {
        disk: &*log.env.disk,
        dir: &log.dir,
        offset,
        reason,
        now_ms: log.now_ms(),
    };
    salvage::set_aside(&from, &cuts)
}
