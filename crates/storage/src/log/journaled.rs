//! The operations that the [journal](crate::journal) performs on a log.

use std::ops::Range;

use super::LogCore;
use crate::error::Result;
use crate::journal::{FrameBuilder, JournaledLog, Stream, TakenEntry};
use crate::segment::Drain;

impl JournaledLog for LogCore {
    fn take_entry(&self, stream: &Stream, frame: &mut FrameBuilder) -> Option<TakenEntry> {
        self.durability
            .take_entry(&self.context, &self.offsets, stream, frame)
    }

    fn acknowledge_entry(&self, stream: &Stream, taken: &TakenEntry) -> bool {
        self.durability
            .acknowledge_entry(&self.context, &self.offsets, stream, taken)
    }

    fn report_entry(&self, stream: &Stream) {
        self.durability
            .report_entry(&self.context, &self.offsets, stream);
    }

    fn flush_directly(&self, stream: &Stream) {
        self.durability
            .flush_directly(&self.context, &self.offsets, stream);
    }

    fn sync_journaled(&self) -> Result<()> {
        self.context.check_open()?;
        self.flush()
    }

    fn start_write_back(&self, segment: i64, range: Range<u64>) {
        let active = self.segments.load().last().clone();
        if active.base_offset() == segment
            && active.drain(Drain::FullPages).is_ok()
            && let Ok(file) = active.file()
        {
            file.start_write_back(range.start, range.end - range.start);
        }
    }
}
