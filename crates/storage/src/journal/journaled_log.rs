//! A log as the journal sees it, and the entries that the journal takes from it.
//!
//! Write-back starts once per MiB of a log, so that a pass finds little to write. The positions differ between logs, because logs
//! that grow at the same rate would otherwise start together and stall the journal.

use std::ops::Range;

use super::{FrameBuilder, Stream};
use crate::error::Result;
use crate::position::LogPosition;

/// The operations that the journal's threads perform on a log.
pub(crate) trait JournaledLog: Send + Sync {
    /// Moves the buffered bytes into a frame. Without such bytes it asks for a direct flush, if one is needed.
    fn take_entry(&self, stream: &Stream, frame: &mut FrameBuilder) -> Option<TakenEntry>;

    /// Moves the durable end behind an entry that is synced. Returns whether it has moved.
    fn acknowledge_entry(&self, stream: &Stream, taken: &TakenEntry) -> bool;

    /// Reports the durable end after an entry has moved it. A truncation may have begun since: it must not be followed by the
    /// report of an earlier end.
    fn report_entry(&self, stream: &Stream);

    /// Flushes directly what the journal has not made durable.
    fn flush_directly(&self, stream: &Stream);

    /// Syncs the segments, so that the journal can free the entries that it has so far.
    fn sync_journaled(&self) -> Result<()>;

    /// Starts the write-back of a range, if it is in the active segment. A roll syncs the others.
    fn start_write_back(&self, segment: i64, range: Range<u64>);
}

/// Write-back begins for each whole unit of this size in a segment.
const WRITE_BACK_BYTES: u64 = 1 << 20;

const PAGE_BYTES: u64 = 4096;

/// The part of a segment that an entry has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TakenEntry {
    pub(crate) start: u64,
    pub(crate) end: LogPosition,
}

impl TakenEntry {
    /// The unit of write-back that this entry completes. The units of each log begin at other positions: logs that grow at the
    /// same rate would otherwise all begin their write-back at once, and delay the syncs of the journal.
    pub(super) fn write_back_range(&self, stream: &Stream) -> Option<Range<u64>> {
        let shift = u64::from(stream.folder_hash) % (WRITE_BACK_BYTES / PAGE_BYTES) * PAGE_BYTES;
        let end = (self.end.position + shift) / WRITE_BACK_BYTES * WRITE_BACK_BYTES;
        let end = end.saturating_sub(shift);
        (self.start < end).then(|| end.saturating_sub(WRITE_BACK_BYTES)..end)
    }
}
