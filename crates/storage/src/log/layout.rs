//! Describes the segments of a log, for data that is derived from them. For the broker only: these items may change in any release.

use super::LogCore;
use crate::config::Format;

/// The extent of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentExtent {
    /// Its base offset.
    pub base_offset: i64,
    /// The base offset of the next segment; `None` for the active one.
    pub end_offset: Option<i64>,
    /// The size of its batches, in bytes.
    pub bytes: u64,
    /// The format of its records.
    pub format: Format,
}

/// The segments on the disk, in order.
pub fn segments(log: &LogCore) -> Vec<SegmentExtent> {
    let segments = log.segments.load();
    let extents = segments.pairs_from(0).map(|(segment, next)| SegmentExtent {
        base_offset: segment.base_offset(),
        end_offset: next.map(|next| next.base_offset()),
        bytes: segment.size(),
        format: segment.format(),
    });
    extents.collect()
}

/// The number of truncations and resets since the log was opened. While it stays the same, no offset gets another record.
pub fn truncations(log: &LogCore) -> u64 {
    log.offsets.truncations()
}
