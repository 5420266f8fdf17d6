//! Reads committed batches from a log, for a remote segment or a tail. All of it waits for the disk.

use std::ops::Range;

use dlog_backup::segments::{aborted_of, last_batch};
use dlog_remote::{Aborted, Decided, LastBatch, LogFacts, Origin, RemoteSegment};
use dlog_storage::disk::read_exact_at;
use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::record::{BatchHeader, RecordError};
use dlog_storage::{Log, LogSlice, ReadLimit, SliceBytes, StorageError};

use super::Failed;
use super::led::Led;

/// The state of a led log.
pub(super) fn facts(led: &Led) -> LogFacts {
    let log = &led.log;
    // A follower takes both offsets from its leader, and may be elected before it has reached them.
    let end = match is_planted(Fault::CompactionPastCopies) {
        true => 0,
        false => log.log_end_offset(),
    };
    LogFacts {
        start: log.log_start_offset(),
        size_bytes: log.size_bytes(),
        is_compacted: log.config().cleanup.compact,
        holes_before: log.holes_before().min(end),
        compacted_before: log
            .compacted_before()
            .max(led.inherited_holes_before)
            .min(end),
        deleted_before: log.deleted_before().min(end),
    }
}

/// The last stable offset and the high watermark.
pub(super) fn decided(log: &Log) -> Decided {
    // In this order: the markers of all stable transactions are before a later high watermark.
    Decided {
        stable: log.last_stable_offset(),
        high_watermark: log.high_watermark(),
    }
}

/// The aborted transactions with records or markers among these offsets, as far as their markers are before `markers_end`. Later
/// markers may not be committed, and get other offsets.
pub(super) fn aborted(
    log: &Log,
    offsets: &Range<i64>,
    markers_end: i64,
) -> Result<Vec<Aborted>, Failed> {
    let all = log.aborted_transactions(offsets.start, offsets.end)?;
    let committed = all.iter().filter(|it| it.last_offset < markers_end);
    let aborted = committed.map(aborted_of).collect();
    // The list lacks the transactions of segments that were deleted meanwhile.
    match offsets.start < log.local_start_offset() {
        true => Err(Failed::Changed),
        false => Ok(aborted),
    }
}

/// Whether the log has the last batch of a segment, as far as that can be told.
pub(super) fn has_last_batch(log: &Log, segment: &RemoteSegment) -> Result<bool, Failed> {
    has_batch(log, segment.end_offset - 1, segment.content.last)
}

/// Whether the log has the original of a batch that an earlier leader may have compacted before it copied it. Compaction changes
/// the checksum, and this replica may not be compacted as far, so only the leader epoch is compared.
///
/// The leader that wrote the batch gets no such exception. If its log is compacted less than the copy, its disk was rolled back.
pub(super) fn has_original(log: &Log, origin: &Origin, offset: i64, epoch: i32) -> bool {
    let compacted_end = origin.compacted_before.max(origin.holes_before);
    offset < compacted_end.min(log.log_end_offset())
        && log.latest_epoch() > Some(epoch)
        && log.epoch_at(offset) == Some(epoch)
}

/// Whether the log has the batch with this last offset and this mark, as far as that can be told.
pub(super) fn has_batch(log: &Log, offset: i64, last: LastBatch) -> Result<bool, Failed> {
    // Messages of the original format have no epoch, and become other batches with each read.
    if offset < log.local_start_offset() || last.epoch < 0 {
        return Ok(offset < log.log_end_offset());
    }
    if offset >= log.log_end_offset() {
        return Ok(false);
    }
    if offset < log.holes_before() {
        return Ok(log.epoch_at(offset).is_none_or(|epoch| epoch == last.epoch));
    }
    let mut bytes = Vec::new();
    append(log, &log.read_range(offset, 0, ReadLimit::End)?, &mut bytes)?;
    Ok(BatchHeader::parse(&bytes)
        .is_ok_and(|header| last_batch(&header) == last && header.last_offset() == offset))
}

fn append(log: &Log, slice: &LogSlice, out: &mut Vec<u8>) -> Result<(), Failed> {
    match &slice.bytes {
        SliceBytes::Empty => {}
        SliceBytes::Memory(bytes) => out.extend_from_slice(bytes),
        SliceBytes::File {
            file,
            position,
            len,
        } => {
            let begin = out.len();
            out.resize(begin + len, 0);
            let read = read_exact_at(&**file, &mut out[begin..], *position)
                .inspect_err(|_| file.report_unreadable());
            read.map_err(|error| {
                Failed::Other(format!("cannot read {}: {error}", log.dir().display()))
            })?;
        }
    }
    Ok(())
}

/// Appends the batches with these offsets to `out`, until that has `max_bytes`. An empty `out` takes one batch of any size.
/// `each` gets the header and the place of each batch. Returns the offset after the last one.
pub(super) fn batches(
    led: &Led,
    offsets: Range<i64>,
    max_bytes: usize,
    out: &mut Vec<u8>,
    mut each: impl FnMut(&BatchHeader, Range<usize>),
) -> Result<i64, Failed> {
    let (log, mut next) = (&led.log, offsets.start);
    debug_assert!(
        offsets.end <= log.high_watermark().min(log.durable_end()) || led.check_leads().is_err(),
        "only committed and flushed records are copied: {offsets:?}"
    );
    while next < offsets.end {
        let (mut at, room) = (out.len(), max_bytes.saturating_sub(out.len()));
        let slice = match log.read_range(next, room, ReadLimit::Acknowledged) {
            Err(StorageError::OffsetOutOfRange { .. }) => return Err(Failed::Changed),
            Err(error) if error.is_offloaded() => return Err(Failed::Changed),
            Err(error @ StorageError::Damaged { .. }) => return Err(damaged(led, next, &error)),
            slice => slice?,
        };
        if slice.is_empty()
            || slice.base_offset >= offsets.end
            || (slice.first_batch_bytes > room && at > 0)
        {
            break;
        }
        append(log, &slice, out)?;
        led.check_leads()?;
        let begin = at;
        while let Some(header) =
            whole_batch(&out[at..]).map_err(|error| damaged(led, next, &error))?
        {
            if header.base_offset >= offsets.end {
                break;
            }
            each(&header, at..at + header.total_bytes());
            (at, next) = (at + header.total_bytes(), header.next_offset());
        }
        out.truncate(at);
        if at == begin {
            break;
        }
    }
    Ok(next)
}

/// The header of the first batch, if that is whole. The log does not verify recent batches, but their uploads may outlive it.
fn whole_batch(bytes: &[u8]) -> Result<Option<BatchHeader>, RecordError> {
    let header = match BatchHeader::parse(bytes) {
        Err(RecordError::Truncated { .. }) => return Ok(None),
        header => header?,
    };
    bytes
        .get(..header.total_bytes())
        .map(|batch| header.verify_crc(batch).map(|()| header))
        .transpose()
}

fn damaged(led: &Led, offset: i64, error: &dyn std::error::Error) -> Failed {
    let way_out = match led.partition.report_damage(Some(offset)) {
        true => "this replica is repaired from another one",
        false => "`dlog log salvage` discards the damaged records",
    };
    Failed::Other(format!(
        "the batch at offset {offset} is damaged on the disk: {error}; {way_out}"
    ))
}
