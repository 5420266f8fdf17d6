//! Transactions in a partition's log: the last stable offset, end markers, and the list of aborted
//! transactions.
//!
//! Invariants: the last stable offset stays at the first record of a transaction until its end marker is
//! acknowledged. Otherwise a `read_committed` consumer could act on a commit that a power loss takes back.
//! An aborted transaction is in the list before the last stable offset passes it, or its records would be
//! delivered.

use std::sync::Arc;

use bytes::Bytes;

use super::outgoing::split_batches;
use super::read::{LogSlice, ReadLimit, Reader, SliceBytes};
use super::{AppendMode, Appended, LogCore};
use crate::error::{Result, StorageError};
use crate::index::AbortedTransaction;
use crate::producer_state::{EndMarker, OpenTransaction, VerificationGuard};
use crate::record::control::EndTxnMarker;
use crate::replay;
use crate::segment::SegmentList;

impl LogCore {
    /// The last stable offset: the first offset of the earliest transaction that is open or whose end
    /// marker is not acknowledged, or else the high watermark. Never below the log start.
    pub fn last_stable_offset(&self) -> i64 {
        self.reader().last_stable_offset()
    }

    /// The aborted transactions that may have records in `from..to`, for the response to a `read_committed`
    /// fetch (KIP-98). Call it after reading the range, so that the list covers all that was read.
    ///
    /// # Errors
    /// An I/O error or [`crate::StorageError::Damaged`], when an index must be rebuilt and the log cannot
    /// be read.
    pub fn aborted_transactions(&self, from: i64, to: i64) -> Result<Vec<AbortedTransaction>> {
        self.reader().aborted_transactions(from, to)
    }

    /// As [`LogCore::read_range`] up to the last stable offset, with the aborted transactions that may have
    /// records in the result.
    ///
    /// # Errors
    /// As [`LogCore::read_range`] and [`LogCore::aborted_transactions`].
    pub fn read_committed(&self, from: i64, max_bytes: usize) -> Result<Committed> {
        loop {
            let mut committed = self.locate_committed(from, max_bytes)?;
            if self.verify_all(&mut committed.records)? {
                return Ok(committed);
            }
        }
    }

    /// As [`LogCore::read_committed`], but reads no records. Pass them to [`LogCore::verify`] before you use their bytes.
    ///
    /// # Errors
    /// As [`LogCore::read_committed`].
    pub fn locate_committed(&self, from: i64, max_bytes: usize) -> Result<Committed> {
        let reader = self.reader();
        loop {
            let read = |segments: &SegmentList| reader.committed_in(segments, from, max_bytes);
            if let Some(committed) = reader.retry_if_replaced(read)? {
                return Ok(committed);
            }
        }
    }

    /// Appends the end marker of a producer's transaction, as the leader, without waiting for a flush: see
    /// [`LogCore::acknowledged`]. The marker is also written for a producer that is unknown here or has no
    /// open transaction, because it fences the producer's older epochs.
    ///
    /// # Errors
    /// [`crate::StorageError::ProducerFenced`] for an epoch below the producer's (or not above it, when
    /// the marker is strict), [`crate::StorageError::CoordinatorFenced`],
    /// [`crate::StorageError::InvalidTxnState`] without a producer id and epoch, and as
    /// [`LogCore::append_batches`].
    pub fn append_end_marker(&self, marker: EndMarker, leader_epoch: i32) -> Result<Appended> {
        if marker.producer_id < 0 || marker.producer_epoch < 0 {
            return Err(StorageError::InvalidTxnState {
                producer_id: marker.producer_id,
                reason: format!(
                    "an end marker needs a producer id and an epoch, not {}",
                    marker.producer_epoch
                ),
            });
        }
        let content = EndTxnMarker {
            committed: marker.committed,
            coordinator_epoch: marker.coordinator_epoch,
        };
        let bytes = content.to_batch(
            marker.producer_id,
            marker.producer_epoch,
            marker.timestamp_ms,
        )?;
        let mode = AppendMode::Leader {
            leader_epoch,
            log_append_time: None,
        };
        let appended = self.append_frames(split_batches(bytes)?, mode, |writer| {
            writer.producers().check_marker(&marker)
        })?;
        self.flush_if_waited_for();
        Ok(appended)
    }

    /// Begins the verification of a transaction (KIP-890): call it before asking the coordinator whether
    /// this partition is part of the transaction, and pass the guard to [`LogCore::append_verified`] with
    /// the batch. `None` when the transaction is open here already and needs no verification. An end marker
    /// that is appended in between invalidates the guard, so that a late batch cannot open the transaction
    /// again.
    ///
    /// `first_sequence` is the first sequence number of the batch. Until this batch is appended, later ones
    /// are refused. `epoch_bumps` says that the producer gets a new epoch with every transaction
    /// (transactions v2).
    pub fn begin_verification(
        &self,
        producer_id: i64,
        producer_epoch: i16,
        first_sequence: i32,
        epoch_bumps: bool,
    ) -> Option<VerificationGuard> {
        self.writer.lock().begin_verification(
            producer_id,
            producer_epoch,
            first_sequence,
            epoch_bumps,
        )
    }

    /// As [`LogCore::append_batches`] as the leader, but a transactional batch is appended only if its
    /// transaction is open here, or if `guard` is still valid (see [`LogCore::begin_verification`]).
    ///
    /// # Errors
    /// As [`LogCore::append_batches`]; [`crate::StorageError::InvalidTxnState`] for a batch that is part
    /// of no ongoing transaction.
    pub fn append_verified(
        &self,
        bytes: Bytes,
        mode: AppendMode,
        guard: Option<VerificationGuard>,
    ) -> Result<Appended> {
        let frames = split_batches(bytes)?;
        let headers: Vec<_> = frames.iter().filter_map(|frame| frame.header).collect();
        let appended = self.append_frames(frames, mode, |writer| {
            let mut headers = headers.iter();
            headers.try_for_each(|header| writer.producers().check_verified(header, guard))
        })?;
        self.flush_if_waited_for();
        Ok(appended)
    }

    /// Whether [`LogCore::append_verified`] would accept a transactional batch of this producer now. The
    /// answer holds only while the caller keeps end markers from being appended.
    pub fn is_verified(
        &self,
        producer_id: i64,
        producer_epoch: i16,
        guard: Option<VerificationGuard>,
    ) -> bool {
        let writer = self.writer.lock();
        let producers = writer.producers();
        producers.is_verified(producer_id, producer_epoch, guard)
    }

    /// The open transaction of a producer.
    pub fn open_transaction(&self, producer_id: i64) -> Option<OpenTransaction> {
        self.writer.lock().producers().open_transaction(producer_id)
    }

    /// All open transactions: the producer id, the transaction, and its start as in [`Self::oldest_open_transaction_ms`].
    pub fn open_transactions(&self) -> Vec<(i64, OpenTransaction, i64)> {
        self.writer.lock().producers().open_transactions()
    }

    /// Start of the oldest open transaction, Unix ms: the time of its first append, or, if recovery found
    /// it, the timestamp of its first batch.
    pub fn oldest_open_transaction_ms(&self) -> Option<i64> {
        self.writer.lock().producers().oldest_open_ms()
    }
}

impl Reader<'_> {
    fn last_stable_offset(&self) -> i64 {
        self.offsets
            .last_stable(self.context)
            .max(self.offloaded.log_start())
    }

    pub(super) fn aborted_transactions(
        &self,
        from: i64,
        to: i64,
    ) -> Result<Vec<AbortedTransaction>> {
        self.retry_if_replaced(|segments| aborted_in(segments, from, to))
    }

    /// `None` when compaction replaced the segment during the read: the new segment no longer lists aborted
    /// transactions whose records it has not got, but the old one had them.
    fn committed_in(
        &self,
        segments: &SegmentList,
        from: i64,
        max_bytes: usize,
    ) -> Result<Option<Committed>> {
        let records = self.range_in(segments, from, max_bytes, ReadLimit::Stable)?;
        // Use the newest segment list: the markers may be in a segment that was created after `segments`
        // was loaded.
        let now = self.segments.load();
        let holding = |list: &SegmentList| list[list.containing(records.base_offset)].clone();
        if records.is_empty() {
            let aborted = Vec::new();
            return Ok(Some(Committed { records, aborted }));
        }
        if !Arc::ptr_eq(&holding(segments), &holding(&now)) {
            return Ok(None);
        }
        let mut behind = now.iter_from(now.containing(from));
        let aborted = if behind.any(|segment| segment.aborted_facts().entries > 0) {
            let to = end_of(segments, &records)?.unwrap_or_else(|| self.last_stable_offset());
            aborted_in(&now, from, to)?
        } else {
            Vec::new()
        };
        Ok(Some(Committed { records, aborted }))
    }
}

/// The result of [`LogCore::read_committed`].
#[derive(Clone, Debug)]
pub struct Committed {
    /// Records up to the last stable offset, including those of aborted transactions.
    pub records: LogSlice,
    /// The transactions whose records the reader must skip.
    pub aborted: Vec<AbortedTransaction>,
}

/// An offset above all those in a slice, at most by an index interval; `None` when only the last stable
/// offset is known to be one.
fn end_of(segments: &SegmentList, slice: &LogSlice) -> Result<Option<i64>> {
    let SliceBytes::File { position, len, .. } = &slice.bytes else {
        return Ok(None);
    };
    let at = segments.containing(slice.base_offset);
    match segments[at].offset_behind(position + *len as u64)? {
        Some(offset) => Ok(Some(offset)),
        None => Ok(segments.get(at + 1).map(|next| next.base_offset())),
    }
}

fn aborted_in(segments: &SegmentList, from: i64, to: i64) -> Result<Vec<AbortedTransaction>> {
    let mut found = Vec::new();
    let at = segments.containing(from);
    for (i, segment) in (at..).zip(segments.iter_from(at)) {
        let before = found.len();
        let is_last = match segment.collect_aborted(from, to, &mut found)? {
            Some(is_last) => is_last,
            None => {
                found.truncate(before);
                rebuild_aborted(segments, i)?;
                let again = segment.collect_aborted(from, to, &mut found)?;
                again.unwrap_or(false)
            }
        };
        if is_last {
            break;
        }
    }
    Ok(found)
}

/// All transactions with an abort marker in a segment, in the order of the markers.
pub(super) fn aborted_of(segments: &SegmentList, at: usize) -> Result<Vec<AbortedTransaction>> {
    let mut found = Vec::new();
    if segments[at]
        .collect_aborted(0, i64::MAX, &mut found)?
        .is_none()
    {
        found.clear();
        rebuild_aborted(segments, at)?;
        segments[at].collect_aborted(0, i64::MAX, &mut found)?;
    }
    Ok(found)
}

/// Rebuilds and writes the index of aborted transactions of a sealed segment. It reads the log from its
/// start, because a transaction may begin in an earlier segment.
fn rebuild_aborted(segments: &SegmentList, at: usize) -> Result<()> {
    let segment = &segments[at];
    tracing::warn!(event = "log_rebuilt", path = %segment.path().display(), "rebuilding the index of aborted transactions");
    let rebuilt = replay::rebuild(segments, at, segment.size())?;
    segment.offer_aborted(rebuilt.aborted_in(segment));
    // If it cannot be written, it is used from memory.
    if let Err(error) = segment.store_aborted() {
        tracing::warn!(event = "log_upkeep_failed", %error, "the rebuilt index stays in memory");
    }
    Ok(())
}
