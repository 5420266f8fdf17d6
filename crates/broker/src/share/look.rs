//! Acquires records of a share-partition: reads the next batches, and acquires the available records in them.
//!
//! Records are not decoded: the headers of their batches have the offsets.

use std::sync::Arc;

use dlog_share::{Acquire, AcquireMode, Acquired, Span};
use dlog_storage::{
    AbortedTransaction, BatchSpan, Log, LogSlice, ReadLimit, SliceBytes, StorageError,
};
use kafka_protocol::ResponseError;

use super::{SharePart, ShareRefusal};
use crate::coordinator::CoordinatorState;
use crate::error::storage_error_code;
use crate::partitions::Partition;
use crate::remote::{ReadRequest, RecordRead, Remote, read_records};

/// Maximum number of consecutive reads that find only finished records, before other tasks get their turn.
const MAX_TRIES: usize = 32;

/// Distance from the end of the log, in records, beyond which its index may not be in memory.
const FAR_BEHIND: i64 = 50_000;

/// A member's request for records.
#[derive(Clone, Debug)]
pub struct RecordRequest {
    /// The member.
    pub member: Arc<str>,
    /// How the number of records is limited.
    pub mode: AcquireMode,
    /// Maximum number of records.
    pub max_records: i64,
    /// Number of records after which an acquired range is cut at the next batch.
    pub batch_size: i64,
    /// Maximum number of bytes to read, except that one batch is always read.
    pub max_bytes: usize,
    /// Whether records of open and aborted transactions are left out.
    pub committed_only: bool,
}

/// The records that a member has acquired.
#[derive(Clone, Debug)]
pub struct AcquiredRecords {
    /// The acquired ranges.
    pub acquired: Vec<Acquired>,
    /// The batches with these records. They may contain others as well.
    pub records: SliceBytes,
}

/// The result of an attempt to acquire records.
#[derive(Clone, Debug)]
pub enum AcquireResult {
    /// Records.
    Records(AcquiredRecords),
    /// Nothing that can be acquired now.
    Nothing,
    /// The state has changed meanwhile: try again.
    Again,
}

/// Batches that were read, and the aborted or empty ones among them.
struct ReadBatches {
    slice: LogSlice,
    spans: Vec<BatchSpan>,
    aborted: Vec<(i64, i64)>,
}

impl SharePart {
    /// Whether the next read may have to wait for a disk.
    pub fn is_far_behind(self: &Arc<Self>, state: &Arc<CoordinatorState>) -> bool {
        let next = self.step(state, |core, _, _| core.next_fetch_offset());
        let end = self.partition().log().ok().map(|log| log.high_watermark());
        matches!((next, end), (Some(next), Some(end)) if end - next > FAR_BEHIND)
    }

    /// Bytes that could be read now, up to `max_bytes`.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn readable_bytes(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        take: &RecordRequest,
    ) -> Result<usize, ShareRefusal> {
        let log = self.partition().log()?;
        let Some(from) = self.next_offset(state, log) else {
            return Ok(0);
        };
        match log.read_range(from, take.max_bytes, limit_of(take)) {
            Ok(slice) => Ok(slice.len()),
            Err(error) if error.is_offloaded() => Ok(take.max_bytes),
            Err(error) => Err(storage_error_code(&error).into()),
        }
    }

    /// Acquires records.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn take(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        take: &RecordRequest,
    ) -> Result<AcquireResult, ShareRefusal> {
        let log = self.partition().log()?;
        for _ in 0..MAX_TRIES {
            let Some(from) = self.next_offset(state, log) else {
                return Ok(AcquireResult::Nothing);
            };
            let Some(read) = read(&state.remote, self.partition(), from, take)? else {
                return Ok(AcquireResult::Nothing);
            };
            let spans: Vec<Span> = read.spans.iter().map(span_of).collect();
            let acquired = self.step(state, |core, limits, now_ms| {
                let request = Acquire {
                    member: &take.member,
                    mode: take.mode,
                    max_records: take.max_records,
                    batch_size: take.batch_size,
                    fetch_offset: from,
                    spans: &spans,
                    aborted: &read.aborted,
                };
                core.acquire(request, limits, now_ms)
            });
            let Some(acquired) = acquired else {
                return Ok(AcquireResult::Again);
            };
            if !acquired.is_empty() {
                let records = records_of(&read, &acquired);
                return Ok(AcquireResult::Records(AcquiredRecords {
                    acquired,
                    records,
                }));
            }
            if self.next_offset(state, log) == Some(from) {
                return Ok(AcquireResult::Nothing);
            }
        }
        Ok(AcquireResult::Again)
    }

    /// The offset to read from; `None` when no record may be acquired now.
    fn next_offset(self: &Arc<Self>, state: &Arc<CoordinatorState>, log: &Log) -> Option<i64> {
        let log_start = log.log_start_offset();
        let next = self.step(state, |core, limits, _| {
            core.raise_start(log_start);
            core.can_acquire(limits).then(|| core.next_fetch_offset())
        });
        next.flatten()
    }
}

fn limit_of(take: &RecordRequest) -> ReadLimit {
    if take.committed_only {
        ReadLimit::Stable
    } else {
        ReadLimit::Acknowledged
    }
}

fn read(
    remote: &Remote,
    partition: &Arc<Partition>,
    from: i64,
    take: &RecordRequest,
) -> Result<Option<ReadBatches>, ShareRefusal> {
    let log = partition.log()?;
    let last_wanted = |from: i64| from.saturating_add(take.max_records.max(1) - 1);
    let request = ReadRequest {
        offset: from,
        last_offset: last_wanted(from),
        max_bytes: take.max_bytes,
        is_first: true,
    };
    let from_disk = |from| log.read_range(from, take.max_bytes, limit_of(take));
    let (from, slice, aborted) = match read_records(Some(remote), partition, request, from_disk)? {
        RecordRead::Disk(from, Ok(slice)) => (from, slice, None),
        RecordRead::Store(read) => (from, read.records, Some(read.aborted)),
        RecordRead::Loading => return Ok(None),
        // Further records have left the disk meanwhile.
        RecordRead::Disk(from, Err(error)) if error.is_offloaded() => {
            return read(remote, partition, from, take);
        }
        // The log was cut meanwhile. The next attempt takes that into account.
        RecordRead::Disk(_, Err(StorageError::OffsetOutOfRange { .. })) => return Ok(None),
        RecordRead::Disk(_, Err(error)) => return Err(storage_error_code(&error).into()),
    };
    if slice.is_empty() {
        return Ok(None);
    }
    let spans = slice.batches(|span| span.header.last_offset() >= last_wanted(from));
    let spans = spans.map_err(|error| {
        tracing::error!(event = "fetch_failed", dir = %log.dir().display(), from, %error, "batches cannot be read");
        ShareRefusal::from(ResponseError::KafkaStorageError)
    })?;
    let Some(last) = spans.last() else {
        return Ok(None);
    };
    let ended = match (take.committed_only, aborted) {
        (false, _) => Vec::new(),
        (true, Some(ended)) => ended,
        (true, None) => {
            let ended = log.aborted_transactions(from, last.header.next_offset());
            // Records that were offloaded meanwhile have left that list.
            if from < log.local_start_offset() {
                return Ok(None);
            }
            ended.map_err(|error| ShareRefusal::from(storage_error_code(&error)))?
        }
    };
    let aborted = undelivered_spans(&spans, &ended);
    Ok(Some(ReadBatches {
        slice,
        spans,
        aborted,
    }))
}

/// An empty batch stands for its last offset only. After a recovery it spans a billion, which members would acquire one by one.
fn span_of(span: &BatchSpan) -> Span {
    let last_offset = span.header.last_offset();
    let base_offset = if span.header.record_count == 0 {
        last_offset
    } else {
        span.header.base_offset
    };
    Span {
        base_offset,
        last_offset,
    }
}

/// The batches that are empty, or belong to an aborted transaction.
fn undelivered_spans(spans: &[BatchSpan], ended: &[AbortedTransaction]) -> Vec<(i64, i64)> {
    let is_aborted = |span: &&BatchSpan| {
        let header = &span.header;
        header.is_transactional()
            && !header.is_control()
            && ended.iter().any(|ended| {
                ended.producer_id == header.producer_id
                    && (ended.first_offset..=ended.last_offset).contains(&header.base_offset)
            })
    };
    let undelivered = spans
        .iter()
        .filter(|span| span.header.record_count == 0 || is_aborted(span));
    undelivered
        .map(span_of)
        .map(|span| (span.base_offset, span.last_offset))
        .collect()
}

/// The part of the read bytes that holds the acquired records.
fn records_of(read: &ReadBatches, acquired: &[Acquired]) -> SliceBytes {
    let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else {
        return SliceBytes::Empty;
    };
    let begins = read
        .spans
        .partition_point(|span| span.header.last_offset() < first.first);
    let ends = read
        .spans
        .partition_point(|span| span.header.base_offset <= last.last);
    match (read.spans.get(begins), read.spans[..ends].last()) {
        (Some(begin), Some(end)) if end.end() > begin.position => {
            read.slice.part(begin.position, end.end() - begin.position)
        }
        _ => SliceBytes::Empty,
    }
}
