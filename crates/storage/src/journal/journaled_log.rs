//! A log as the journal sees it, and the entries that the journal takes from it.
//!
//! Write-back starts early, so that neither a pass nor the kernel finds much to write at once. While the pacer has no debt, it starts
//! after 128 KiB of a log. Otherwise it starts once per MiB, which takes fewer requests.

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

/// Write-back begins for this many bytes if the disk has no other background work.
const EARLY_WRITE_BACK_BYTES: u64 = 128 << 10;

const PAGE_BYTES: u64 = 4096;

/// The part of a segment that an entry has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TakenEntry {
    pub(crate) start: u64,
    pub(crate) end: LogPosition,
}

impl TakenEntry {
    /// The range whose write-back begins after this entry, if any. The last `dirty_bytes` of the log have had none.
    pub(super) fn write_back_range(
        &self,
        stream: &Stream,
        dirty_bytes: u64,
        is_disk_idle: impl FnOnce() -> bool,
    ) -> Option<Range<u64>> {
        self.completed_unit(stream).or_else(|| {
            let page_of = |position: u64| position / PAGE_BYTES * PAGE_BYTES;
            let end = self.end.position;
            let range = page_of(end.saturating_sub(dirty_bytes))..page_of(end);
            let is_due = dirty_bytes >= EARLY_WRITE_BACK_BYTES && !range.is_empty();
            (is_due && is_disk_idle()).then_some(range)
        })
    }

    /// The unit of write-back that this entry completes. The units of each log begin at other positions: logs that grow at the
    /// same rate would otherwise all begin their write-back at once, and delay the syncs of the journal.
    fn completed_unit(&self, stream: &Stream) -> Option<Range<u64>> {
        let shift = u64::from(stream.folder_hash) % (WRITE_BACK_BYTES / PAGE_BYTES) * PAGE_BYTES;
        let end = (self.end.position + shift) / WRITE_BACK_BYTES * WRITE_BACK_BYTES;
        let end = end.saturating_sub(shift);
        (self.start < end).then(|| end.saturating_sub(WRITE_BACK_BYTES)..end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_back_begins_early_only_while_the_disk_is_idle() {
        // The hash of an empty name is 0, so its units are not shifted.
        let stream = Stream::new(1, String::new(), None);
        let range = |end_kib: u64, dirty_kib: u64, is_idle| {
            let end = LogPosition {
                offset: 0,
                segment: 0,
                position: end_kib << 10,
            };
            let start = end.position - 1024;
            let range =
                TakenEntry { start, end }.write_back_range(&stream, dirty_kib << 10, || is_idle);
            range.map(|range| range.start >> 10..range.end >> 10)
        };
        assert_eq!(range(301, 127, true), None);
        assert_eq!(range(301, 128, true), Some(172..300));
        assert_eq!(range(301, 301, false), None);
        assert_eq!(range(1024, 724, false), Some(0..1024));
    }
}
