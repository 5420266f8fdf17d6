//! Finds and repairs damage in a log. For the broker only: these items may change in any release.
//!
//! `scrub` verifies segments, `repair` rebuilds one, and `source` reads the batches that another replica needs for that.
//! `state_files` verifies and rewrites the other files that a log needs. `verify` checks the batches of a read.

pub(crate) mod completeness;
mod repair;
mod scrub;
mod source;
mod state_files;
mod verify;

use std::path::PathBuf;

pub use crate::unreadable::{is_media_error, is_unreadable, read_or_zeros};
pub use completeness::{ReplicaContext, may_be_incomplete};
pub use repair::SegmentRepair;
pub use scrub::{DamagedSegment, Scrub, Scrubbed};
pub use source::{sound_batches, sound_batches_in};
pub use state_files::repair_state_files;
pub use verify::Unverified;

pub use super::notifier::{FailureListener, Operation};
pub use crate::page_cache::reconcile_file;

use super::LogCore;
use crate::error::{Result, StorageError};
use crate::salvage::{self, Cut, CutFrom};
use crate::segment::parse_base_offset;

/// Sets the failure listener of a log. Only the first call has an effect.
pub fn on_failure(log: &LogCore, listener: FailureListener) {
    log.context.notifier().set_failure_listener(listener);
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
    let _unchanged = log.durability.lock_checkpoint();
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
        disk: log.context.disk(),
        dir: log.context.dir(),
        offset,
        reason,
        now_ms: log.context.now_ms(),
    };
    salvage::set_aside(&from, &cuts)
}
