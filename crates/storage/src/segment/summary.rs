//! The facts about a sealed segment that are known without opening it. The manifest stores them.

use crate::config::Format;
use crate::index::TimeEntry;
use crate::producer_state::AbortedFacts;

/// The timestamps of a sealed segment that retention and lookups by timestamp need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentTimes {
    /// The largest timestamp, with the last offset of the first batch that has it.
    pub(crate) youngest: TimeEntry,
    /// Timestamp of the first batch, Unix ms.
    pub(crate) first_ms: i64,
}

/// One sealed segment, as listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SealedSegment {
    pub(crate) base_offset: i64,
    pub(crate) size: u64,
    pub(crate) format: Format,
    /// `None` until they are first needed.
    pub(crate) times: Option<SegmentTimes>,
    pub(crate) aborted: AbortedFacts,
}
