//! Reads a log for the index: the entries of a new run, and the batch that shows whether a run still matches its segment.

use dlog_storage::disk::read_exact_at;
use dlog_storage::record::{
    BATCH_HEADER_BYTES, Batch, BatchHeader, DEFAULT_MAX_UNCOMPRESSED_BYTES, RecordError,
};
use dlog_storage::{HashKey, LogCore, ReadLimit, SliceBytes};

use crate::entry;
use crate::error::{Error, Result};
use crate::plan::Gap;
use crate::run::footer::{Coverage, LastBatch};

/// The size of a read, in bytes.
const READ_BYTES: usize = 256 << 10;

/// A new run ends after the batch that exceeds this size, uncompressed. That bounds the memory for its entries.
const MAX_RUN_BYTES: usize = if cfg!(test) { 600 } else { 4 << 20 };

impl LastBatch {
    fn new(header: &BatchHeader, position: u64) -> Self {
        Self {
            base_offset: header.base_offset,
            position,
            leader_epoch: header.partition_leader_epoch,
            crc: header.crc,
        }
    }
}

/// The header and the position of the first batch that ends after `offset`, if it begins before `end`.
fn batch_at(log: &LogCore, offset: i64, end: i64) -> Result<Option<(BatchHeader, u64)>> {
    if offset >= end {
        return Ok(None);
    }
    let slice = log.locate_range(offset, 0, ReadLimit::End)?;
    match &slice.bytes {
        SliceBytes::File { file, position, .. } if slice.base_offset < end => {
            let mut header = [0; BATCH_HEADER_BYTES];
            read_exact_at(&**file, &mut header, *position)?;
            let header = BatchHeader::parse(&header).map_err(Error::in_batch(offset))?;
            Ok(Some((header, *position)))
        }
        _ => Ok(None),
    }
}

/// Whether the log still has the last batch of a run in the same place, and no further batch within the run's offsets.
pub(crate) fn is_unchanged(log: &LogCore, run: &Coverage) -> Result<bool> {
    let (mut next, end) = (run.offsets.start, run.offsets.end);
    let start = log.local_start_offset();
    if let Some(last) = run.last_batch {
        match batch_at(log, last.base_offset.max(start), end)? {
            Some((header, position)) if LastBatch::new(&header, position) == last => {
                next = header.next_offset();
            }
            _ => return Ok(false),
        }
    }
    Ok(end <= log.log_end_offset() && batch_at(log, next.max(start), end)?.is_none())
}

/// Reads the start of a gap. Returns the part that was read, with its sorted entries.
pub(crate) fn read_entries(
    log: &LogCore,
    gap: &Gap,
    hash_key: HashKey,
) -> Result<(Coverage, Vec<u64>)> {
    let (start, end) = (gap.offsets.start, gap.offsets.end);
    let mut run = Coverage {
        segment: gap.segment,
        offsets: start..start,
        positions: gap.positions.start..gap.positions.start,
        last_batch: None,
    };
    let (mut entries, mut unpacked_bytes) = (Vec::new(), 0);
    while run.offsets.end < end && unpacked_bytes < MAX_RUN_BYTES {
        let slice = log.read_range(run.offsets.end, READ_BYTES, ReadLimit::End)?;
        let SliceBytes::File { mut position, .. } = slice.bytes else {
            run.offsets.end = end;
            break;
        };
        let mut bytes = slice.to_bytes()?;
        while run.offsets.end < end && unpacked_bytes < MAX_RUN_BYTES {
            let failed = Error::in_batch(run.offsets.end);
            let Some(batch) = Batch::split_first(&mut bytes).map_err(&failed)? else {
                break;
            };
            let header = batch.header();
            check_sequence(log, &run, header).map_err(&failed)?;
            if header.base_offset >= end {
                run.offsets.end = end;
                break;
            }
            let offsets = start..end;
            let add = |offset, key: &[u8]| {
                if offsets.contains(&offset) {
                    entries.push(entry::new(entry::hash(hash_key, key), offset - gap.segment));
                }
            };
            unpacked_bytes += for_each_key(&batch, add).map_err(&failed)?;
            if run
                .last_batch
                .replace(LastBatch::new(header, position))
                .is_none()
            {
                run.positions.start = position;
            }
            position += batch.bytes().len() as u64;
            (run.offsets.end, run.positions.end) = (header.next_offset().min(end), position);
        }
    }
    entries.sort_unstable();
    Ok((run, entries))
}

/// Checks that a batch follows those of the run. Its checksum does not cover its base offset, and a run with wrong offsets would
/// outlast the repair of the segment.
fn check_sequence(log: &LogCore, run: &Coverage, header: &BatchHeader) -> Result<(), RecordError> {
    let (expected, found) = (run.offsets.end, header.base_offset);
    let is_early = found < expected && run.last_batch.is_some();
    let is_late = found > expected.max(log.holes_before()) && !log.config().cleanup.compact;
    if is_early || is_late || header.next_offset() <= expected {
        let reason = format!("its base offset is {found}");
        return Err(RecordError::Inconsistent(reason));
    }
    Ok(())
}

/// Verifies a batch, and passes on the offset and the key of each record that has a key. Returns the uncompressed size in bytes.
fn for_each_key(batch: &Batch, mut add: impl FnMut(i64, &[u8])) -> Result<usize, RecordError> {
    batch.verify_crc()?;
    let mut read = || {
        let mut reader = batch.reader(DEFAULT_MAX_UNCOMPRESSED_BYTES)?;
        while let Some((record, key)) = reader.next_key()? {
            if let Some(key) = key.filter(|_| !batch.header().is_control()) {
                add(record.offset, key);
            }
        }
        Ok(BATCH_HEADER_BYTES + reader.bytes_read())
    };
    skip_if_malformed(batch, read())
}

/// Turns the failure to decode a batch into its stored size. No consumer can read a malformed batch, so it counts as having no
/// records. One that is only too large may contain any key, so its error stays.
pub(crate) fn skip_if_malformed(
    batch: &Batch,
    decoded_bytes: Result<usize, RecordError>,
) -> Result<usize, RecordError> {
    match decoded_bytes {
        Ok(_) | Err(RecordError::DecompressedTooLarge { .. }) => decoded_bytes,
        Err(_) => Ok(batch.bytes().len()),
    }
}
