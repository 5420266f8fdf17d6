//! Keeps empty batches out of the answers for clients.
//!
//! The gap after a recovery is a batch without records, and compaction leaves one for each producer. The protocol allows such
//! batches, but several clients fail on them:
//!
//! | the answer has | the client |
//! |---|---|
//! | only empty batches | kafka-go continues at offset 1, and kafkajs repeats the fetch without a pause |
//! | two empty batches in a row, and then records | kafka-go reads a header as a record |
//!
//! So an answer begins at the next records. If there are none yet, it has a *placeholder*: a control batch that covers the empty
//! offsets, with one record **before** the fetch offset. Each client drops that record. Most then continue behind the batch, and so
//! reach the end of the log. Sarama and kafkajs advance by one offset, so a fetch waits before it returns only a placeholder.

use dlog_backup::recovered_metadata::OFFSET_GAP;
use dlog_storage::record::control::ControlType;
use dlog_storage::record::{BATCH_HEADER_BYTES, BatchBuilder, BatchHeader};
use dlog_storage::{Log, LogSlice, ReadLimit, SliceBytes, StorageError};

/// The newest version of Fetch that kafka-go's readers send. Later versions are spared the search for empty batches.
pub(super) const LAST_STRICT_VERSION: i16 = 10;

/// Size of one read of headers, in bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// Largest number of such reads with which one fetch skips empty batches. The next fetch continues behind them.
const MAX_CHUNKS: usize = 256;

pub(super) fn begins_empty(slice: &LogSlice) -> bool {
    slice.first_batch_bytes == BATCH_HEADER_BYTES
}

/// The headers in a chunk of a slice that begins with a batch at `position`. They end before the first one that cannot be read;
/// the verification of the slice reports that damage.
fn headers_at(slice: &LogSlice, position: usize) -> Vec<BatchHeader> {
    let len = slice.len().saturating_sub(position).min(CHUNK_BYTES);
    let bytes = match &slice.bytes {
        SliceBytes::Empty => SliceBytes::Empty,
        SliceBytes::Memory(bytes) => SliceBytes::Memory(bytes.slice(bytes.len().min(position)..)),
        SliceBytes::File {
            file,
            position: first,
            ..
        } => SliceBytes::File {
            file: file.clone(),
            position: first + position as u64,
            len,
        },
    };
    let chunk = LogSlice {
        bytes,
        ..slice.clone()
    }
    .to_bytes()
    .unwrap_or_default();
    let (mut headers, mut at) = (Vec::new(), 0);
    while let Some(Ok(header)) = chunk.get(at..).map(BatchHeader::parse) {
        at += header.total_bytes();
        headers.push(header);
    }
    headers
}

fn is_empty(header: &BatchHeader) -> bool {
    header.total_bytes() == BATCH_HEADER_BYTES
}

/// The last of the empty batches that follow each other from an offset on. `last` is the result of an earlier search.
///
/// # Errors
/// Those of [`Log::read_range`].
pub(super) fn last_empty(
    log: &Log,
    offset: i64,
    mut last: Option<BatchHeader>,
    up_to: ReadLimit,
) -> Result<Option<BatchHeader>, StorageError> {
    for _ in 0..MAX_CHUNKS {
        let slice = log.read_range(
            last.map_or(offset, |it| it.next_offset()),
            CHUNK_BYTES,
            up_to,
        )?;
        let headers = if begins_empty(&slice) {
            headers_at(&slice, 0)
        } else {
            Vec::new()
        };
        match headers.into_iter().take_while(is_empty).last() {
            Some(header) => last = Some(header),
            None => break,
        }
    }
    Ok(last)
}

/// The placeholder for a fetch at `offset`, from which there are only empty batches up to `last`.
///
/// # Errors
/// When the batch cannot be built, which its fixed size rules out.
pub(super) fn placeholder(offset: i64, last: &BatchHeader) -> Result<LogSlice, StorageError> {
    let (epoch, timestamp_ms) = (last.partition_leader_epoch, last.max_timestamp);
    placeholder_until(offset, last.last_offset(), epoch, timestamp_ms)
}

/// As [`placeholder`], for offsets without records up to `last_offset`, which has this leader epoch.
pub(super) fn placeholder_until(
    offset: i64,
    last_offset: i64,
    epoch: i32,
    timestamp_ms: i64,
) -> Result<LogSlice, StorageError> {
    let base_offset = (offset - 1).max(0);
    let mut batch = BatchBuilder::new()
        .base_offset(base_offset)
        .last_offset_delta(i32::try_from(last_offset - base_offset).unwrap_or(i32::MAX))
        .leader_epoch(epoch)
        .max_timestamp(timestamp_ms);
    // No offset lies before 0. There the batch stays empty, and kafka-go's offset 1 is right.
    if offset > 0 {
        batch = batch.control(true);
        batch.push(
            timestamp_ms,
            Some(&ControlType::Unknown(-1).to_key()),
            Some(&[0; 6]),
            &[],
        )?;
    }
    let bytes = batch.build()?;
    Ok(LogSlice {
        base_offset,
        first_batch_bytes: bytes.len(),
        bytes: SliceBytes::Memory(bytes),
        unverified: None,
    })
}

/// Ends a slice before the first two empty batches in a row. Only logs that may have some behind `offset` are searched.
pub(super) fn end_before_empty_pair(log: &Log, offset: i64, slice: &mut LogSlice) {
    let may_have_gap = log.log_end_offset() - offset >= i64::from(OFFSET_GAP / 2);
    if offset >= log.holes_before() && !may_have_gap {
        return;
    }
    let (mut position, mut follows_empty) = (slice.first_batch_bytes, false);
    while position < slice.len() {
        let headers = headers_at(slice, position);
        if headers.is_empty() {
            return;
        }
        for header in headers {
            if follows_empty && is_empty(&header) {
                return slice.truncate(position - BATCH_HEADER_BYTES);
            }
            follows_empty = is_empty(&header);
            position += header.total_bytes();
        }
    }
}
