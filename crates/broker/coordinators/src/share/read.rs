//! Reads the batches of a share-partition from the disk or the store, and finds the aborted ones among them.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use dlog_broker_node::error::storage_error_code;
use dlog_broker_node::partitions::Partition;
use dlog_broker_uploads::{ReadRequest, RecordRead, Remote, read_records};
use dlog_share::Span;
use dlog_storage::record::Batch;
use dlog_storage::{AbortedTransaction, BatchSpan, LogSlice, ReadLimit, StorageError};
use kafka_protocol::ResponseError;

use super::{SharePart, ShareRefusal};

/// The limits of one read. One batch is always read.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadLimits {
    pub(super) max_records: i64,
    pub(super) max_bytes: usize,
    pub(super) end: ReadLimit,
    /// Whether the aborted transactions are looked up.
    pub(super) is_committed_only: bool,
}

impl ReadLimits {
    pub(super) fn new(max_records: i64, max_bytes: usize, is_committed_only: bool) -> Self {
        let end = if is_committed_only {
            ReadLimit::Stable
        } else {
            ReadLimit::Acknowledged
        };
        Self {
            max_records,
            max_bytes,
            end,
            is_committed_only,
        }
    }
}

/// Batches that were read, and the aborted or empty ones among them.
pub(super) struct ReadBatches {
    pub(super) slice: LogSlice,
    pub(super) spans: Vec<BatchSpan>,
    pub(super) aborted: Vec<(i64, i64)>,
}

impl ReadBatches {
    /// Loads the batches into memory. Each has its own bytes, so that one in a cache does not keep the others there.
    pub(super) fn load(&mut self) -> Result<Vec<Batch>, ShareRefusal> {
        self.slice
            .truncate(self.spans.last().map_or(0, BatchSpan::end));
        let failed = |error: &dyn std::fmt::Display| {
            tracing::error!(event = "fetch_failed", offset = self.slice.base_offset, %error, "batches cannot be read");
            ShareRefusal::from(ResponseError::KafkaStorageError)
        };
        let bytes = self.slice.to_bytes().map_err(|error| failed(&error))?;
        let batch = |span: &BatchSpan| {
            let own = Bytes::copy_from_slice(&bytes[span.position..span.end()]);
            Batch::from_bytes(own).map_err(|error| failed(&error))
        };
        self.spans.iter().map(batch).collect()
    }

    /// Whether a batch is a marker, or has records that the group leaves out.
    pub(super) fn is_skipped(&self, batch: &Batch) -> bool {
        let header = batch.header();
        let range = (header.base_offset, header.last_offset());
        header.record_count > 0
            && (header.is_control() || self.aborted.binary_search(&range).is_ok())
    }
}

/// The offset of the last read that has failed, until a read covers it.
#[derive(Debug)]
pub(super) struct FailedRead(AtomicI64);

impl FailedRead {
    const NONE: i64 = -1;

    pub(super) fn none() -> Self {
        Self(AtomicI64::new(Self::NONE))
    }

    pub(super) fn offset(&self) -> Option<i64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|it| *it != Self::NONE)
    }

    fn set(&self, offset: i64) {
        self.0.store(offset, Ordering::Relaxed);
    }

    fn note(&self, from: i64, result: &Result<Option<ReadBatches>, ShareRefusal>) {
        match result {
            Ok(Some(read)) => {
                let last = read.spans.last().map_or(from, |it| it.header.last_offset());
                if self.offset().is_some_and(|it| (from..=last).contains(&it)) {
                    self.set(Self::NONE);
                }
            }
            Ok(None) => {}
            Err(_) => self.set(from),
        }
    }
}

impl SharePart {
    /// As [`read`], for a delivery. A failure becomes a part of the status.
    pub(super) fn read(
        &self,
        remote: &Remote,
        from: i64,
        take: ReadLimits,
    ) -> Result<Option<ReadBatches>, ShareRefusal> {
        let result = read(remote, self.partition(), from, take);
        self.failed_read.note(from, &result);
        result
    }

    /// As [`ReadBatches::load`], for the result of [`Self::read`] from this offset on.
    pub(super) fn load_batches(
        &self,
        from: i64,
        read: &mut ReadBatches,
    ) -> Result<Vec<Batch>, ShareRefusal> {
        read.load().inspect_err(|_| self.failed_read.set(from))
    }
}

/// Reads batches from an offset on. `None` if there are none, or while they are downloaded.
pub(super) fn read(
    remote: &Remote,
    partition: &Arc<Partition>,
    from: i64,
    take: ReadLimits,
) -> Result<Option<ReadBatches>, ShareRefusal> {
    let log = partition.log()?;
    let last_wanted = |from: i64| from.saturating_add(take.max_records.max(1) - 1);
    let request = ReadRequest {
        offset: from,
        last_offset: last_wanted(from),
        max_bytes: take.max_bytes,
        is_first: true,
    };
    let from_disk = |from| {
        let mut slice = log.locate_range(from, take.max_bytes, take.end)?;
        log.verify(&mut slice, last_wanted(from))?;
        Ok(slice)
    };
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
        RecordRead::Disk(from, Err(error)) => return Err(read_error(partition, from, &error)),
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
    let ended = match (take.is_committed_only, aborted) {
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

/// The error for a member whose records cannot be read. The log has already requested its repair.
pub(super) fn read_error(partition: &Partition, offset: i64, error: &StorageError) -> ShareRefusal {
    if !matches!(error, StorageError::Damaged { .. }) {
        return storage_error_code(error).into();
    }
    tracing::error!(event = "fetch_failed", topic = %partition.topic, partition = partition.index, offset, %error, "fetch failed");
    if partition.has_other_replicas() {
        // Clients retry until the segment is repaired, or another node leads.
        return ResponseError::KafkaStorageError.into();
    }
    ShareRefusal {
        error: ResponseError::CorruptMessage,
        message: Some("a batch is corrupt on the broker's disk, and no other replica exists"),
    }
}

/// An empty batch stands for its last offset only. After a recovery it spans a billion, which members would acquire one by one.
pub(super) fn span_of(span: &BatchSpan) -> Span {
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
