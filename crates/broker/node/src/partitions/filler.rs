//! Fills offsets that have no records: with empty batches, which clients skip, and with abort markers. Restores and mirrors use it.

use dlog_metadata::restore::OFFSET_GAP;
use dlog_storage::record::BatchBuilder;
use dlog_storage::record::control::EndTxnMarker;
use dlog_storage::{Log, StorageError};

use crate::tiering;

/// Appends a batch at an offset.
pub(crate) type Append<'a> = &'a dyn Fn(&[u8], i64) -> Result<(), StorageError>;

/// Whether the next batch is the first one of a new leader, so that no hole may precede it.
///
/// Followers learn the start of an epoch from its first batch. They would count the hole as part of the previous epoch, and so
/// would later let the previous leader keep its uncommitted records at those offsets.
pub fn is_at_epoch_start(log: &Log) -> bool {
    let end = log.log_end_offset();
    let epoch = log.epoch_at(end);
    epoch > Some(0) && epoch != log.epoch_at(end - 1)
}

/// *Each of its steps can be repeated, also by another leader.* All of them wait for the disk.
pub struct Filler<'a> {
    log: &'a Log,
    append: Append<'a>,
    timestamp_ms: i64,
}

impl<'a> Filler<'a> {
    pub fn new(log: &'a Log, append: Append<'a>, now_ms: i64) -> Result<Self, StorageError> {
        // A later timestamp would keep the last segment from expiring.
        let local_ms = log.max_timestamp()?.map(|found| found.timestamp_ms);
        let timestamp_ms = tiering::newest_timestamp(log, local_ms, now_ms).unwrap_or(now_ms);
        Ok(Self {
            log,
            append,
            timestamp_ms,
        })
    }

    /// Ends a log whose records end before `end`: aborts its open transactions, and leaves the gap after `used_end`.
    pub fn end_log(&self, end: i64, used_end: Option<i64>) -> Result<(), StorageError> {
        // This comes first. A restore that is repeated must not take the offsets of markers for those of its records.
        self.skip_to(end)?;
        self.abort_open(1)?;
        used_end.map_or(Ok(()), |used| {
            self.skip_to(used.saturating_add(OFFSET_GAP.into()))
        })
    }

    /// Appends an abort marker for each open transaction. `fence` is added to the epoch of its producer.
    pub fn abort_open(&self, fence: i16) -> Result<(), StorageError> {
        self.abort_selected(fence, |_| true)
    }

    /// As [`Self::abort_open`], for the selected producer ids.
    pub fn abort_selected(
        &self,
        fence: i16,
        is_selected: impl Fn(i64) -> bool,
    ) -> Result<(), StorageError> {
        let producers = self.log.producers();
        let open = producers.iter().filter(|it| it.current_txn_start.is_some());
        for producer in open.filter(|it| is_selected(it.producer_id)) {
            let marker = EndTxnMarker {
                committed: false,
                coordinator_epoch: producer.coordinator_epoch.max(0),
            };
            let marker = marker.to_batch(
                producer.producer_id,
                producer.epoch.saturating_add(fence),
                self.timestamp_ms,
            )?;
            (self.append)(&marker, self.log.log_end_offset())?;
        }
        Ok(())
    }

    /// Moves the log end to an offset with an empty batch.
    pub fn skip_to(&self, end: i64) -> Result<(), StorageError> {
        let base_offset = self.log.log_end_offset().max(end - i64::from(OFFSET_GAP));
        let Ok(last_offset_delta @ 0..) = i32::try_from(end - 1 - base_offset) else {
            return Ok(());
        };
        if base_offset > self.log.log_end_offset() {
            if is_at_epoch_start(self.log) {
                self.skip_to(self.log.log_end_offset() + 1)?;
            }
            self.log.allow_holes_before(base_offset)?;
        }
        let batch = BatchBuilder::new()
            .last_offset_delta(last_offset_delta)
            .max_timestamp(self.timestamp_ms)
            .build()?;
        (self.append)(&batch, base_offset)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use dlog_storage::LogConfig;

    use super::*;

    #[test]
    fn a_gap_that_exceeds_one_batch_leaves_no_hole_at_the_start_of_an_epoch() {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::open(directory.path(), LogConfig::default()).unwrap();
        log.lead(1, false).unwrap();
        let base_offsets = RefCell::new(Vec::new());
        let append = |_: &[u8], base_offset| {
            base_offsets.borrow_mut().push(base_offset);
            Ok(())
        };
        let filler = Filler::new(&log, &append, 0).unwrap();
        filler.skip_to(i64::from(OFFSET_GAP) + 7).unwrap();
        assert_eq!(base_offsets.take(), [0, 7]);
    }
}
