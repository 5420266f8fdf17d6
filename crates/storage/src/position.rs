//! Positions in a log: an offset together with its place in a segment file.

use crate::producer_state::Open;

/// An offset with its segment (by base offset) and byte position. The start of a new segment comes after the end of the one before it,
/// although both have the same offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogPosition {
    pub(crate) offset: i64,
    pub(crate) segment: i64,
    pub(crate) position: u64,
}

/// Where a transaction begins.
pub(crate) fn position_of(open: &Open) -> LogPosition {
    // The position is unknown when the log could not be read during recovery. `i64::MIN` then lets readers
    // of committed records see nothing, in any segment.
    let (segment, position) = open
        .place
        .map_or((i64::MIN, 0), |place| (place.segment, place.position));
    LogPosition {
        offset: open.first_offset,
        segment,
        position,
    }
}
