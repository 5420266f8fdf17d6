//! Reads single records of a share-partition. All of it waits for the disk.

use std::collections::VecDeque;

use dlog_storage::record::{Batch, DEFAULT_MAX_UNCOMPRESSED_BYTES, Record, RecordError};

use crate::share::read::{ReadLimits, read};
use crate::share::{SharePart, ShareRefusal, decode};
use crate::state::CoordinatorState;

/// A page ends with the record that reaches this size in memory.
const PAGE_BYTES: usize = 1 << 20;

/// The content of the log at an offset. The numbers are the last offsets with the same content.
#[derive(Debug)]
pub(in crate::share) enum Original {
    Record(Record),
    /// A marker, or a record of an aborted transaction that the group leaves out.
    Skipped(i64),
    /// No record: compaction has removed it, or the offset is in a gap.
    Missing(i64),
    /// The offset is before the start of the log, or in a batch that cannot be decoded.
    Unknown(i64),
}

/// A reader for ascending offsets.
pub(in crate::share) struct Originals<'a> {
    state: &'a CoordinatorState,
    part: &'a SharePart,
    is_committed_only: bool,
    /// The last offset and the remaining records of the page that was read last.
    open: Option<(i64, VecDeque<Record>)>,
    /// The last offset of the last batch that could not be decoded.
    unreadable_until: i64,
    /// The size of all decoded batches.
    pub(in crate::share) decoded_bytes: usize,
}

impl<'a> Originals<'a> {
    pub(in crate::share) fn new(
        state: &'a CoordinatorState,
        part: &'a SharePart,
        is_committed_only: bool,
    ) -> Self {
        Self {
            state,
            part,
            is_committed_only,
            open: None,
            unreadable_until: -1,
            decoded_bytes: 0,
        }
    }

    /// The content at an offset; `None` while it is downloaded.
    pub(in crate::share) fn at(&mut self, offset: i64) -> Result<Option<Original>, ShareRefusal> {
        if let Some((last, records)) = self.open.as_mut().filter(|(last, _)| offset <= *last) {
            while records.pop_front_if(|it| it.offset < offset).is_some() {}
            return Ok(Some(match records.pop_front_if(|it| it.offset == offset) {
                Some(record) => Original::Record(record),
                None => Original::Missing(records.front().map_or(*last, |it| it.offset - 1)),
            }));
        }
        let partition = self.part.partition();
        let log_start = partition.log()?.log_start_offset();
        let unknown_until = self.unreadable_until.max(log_start - 1);
        if offset <= unknown_until {
            return Ok(Some(Original::Unknown(unknown_until)));
        }
        let limits = ReadLimits::new(1, 1, self.is_committed_only);
        let Some(mut read) = read(&self.state.remote, partition, offset, limits)? else {
            return Ok(None);
        };
        let Some(batch) = read.load()?.into_iter().next() else {
            return Ok(None);
        };
        let (header, last) = (batch.header(), batch.header().last_offset());
        if header.base_offset > offset {
            return Ok(Some(Original::Missing(header.base_offset - 1)));
        }
        if header.record_count == 0 {
            return Ok(Some(Original::Missing(last)));
        }
        if read.is_skipped(&batch) {
            return Ok(Some(Original::Skipped(last)));
        }
        if self.read_page(&batch, offset).is_err() {
            self.decoded_bytes += batch.bytes().len();
            self.unreadable_until = last;
            return Ok(Some(Original::Unknown(last)));
        }
        self.at(offset)
    }

    /// Opens the records of a batch from `offset` on, as far as they fit a page.
    fn read_page(&mut self, batch: &Batch, offset: i64) -> Result<(), RecordError> {
        let mut reader = decode::open(batch, self.part.max_decompressed_bytes(self.state))?;
        self.decoded_bytes += reader.validate()?;
        reader.skip_before(offset)?;
        let (mut records, mut page_bytes) = (VecDeque::new(), 0);
        let mut last = batch.header().last_offset().max(offset);
        while let Some(record) = reader.next_record()? {
            records.push_back(record.to_record(DEFAULT_MAX_UNCOMPRESSED_BYTES)?);
            page_bytes += record.owned_bytes();
            if page_bytes >= PAGE_BYTES {
                last = record.offset;
                break;
            }
        }
        self.open = Some((last, records));
        Ok(())
    }
}
