//! The appends to a log that is restored. It takes batches as a follower does, with their offsets and leader epochs.
//!
//! After its records, the log gets an empty batch up to the end of the copy, an abort marker for each open transaction, and an empty
//! batch for the gap. *Each step can be repeated after a crash.* All of it waits for the disk.

use std::sync::Arc;

use bytes::Bytes;
use dlog_backup::{Archive, Error};
use dlog_broker_node::partitions::Partition;
use dlog_broker_node::partitions::filler::Filler;
use dlog_metadata::restore::Restore;
use dlog_remote::{PartitionCopy, Piece};
use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::record::{Batch, patch_base_offset_and_epoch, patch_producer_id};
use dlog_storage::{AppendMode, Log, StorageError};

use super::{Failed, Remote};

/// Added to the producer ids of a restored topic. Ids stay distinct through 32,767 restores of restored records.
const PRODUCER_ID_SHIFT: i64 = 1 << 48;

/// A log that is restored in one leader epoch.
#[derive(Clone)]
pub(super) struct RestoredLog {
    pub(super) partition: Arc<Partition>,
    pub(super) epoch: i32,
    pub(super) restore: Restore,
}

impl RestoredLog {
    /// Appends the batches of a downloaded piece that the log lacks. Returns their size, and whether further pieces are wanted.
    pub(super) fn append_piece(
        &self,
        remote: &Remote,
        archive: &Archive,
        copy: &PartitionCopy,
        piece: &Piece,
        bytes: Result<Bytes, Error>,
    ) -> Result<(u64, bool), Failed> {
        let (bytes, batches) =
            match bytes.and_then(|bytes| Ok((bytes.clone(), archive.open_piece(piece, bytes)?))) {
                Err(error) if self.skips(remote, piece, &error) => return Ok((0, true)),
                opened => opened?,
            };
        let from = self
            .partition
            .online_log()?
            .log_end_offset()
            .max(copy.offsets.start);
        let batches =
            &batches[batches.partition_point(|batch| batch.header().next_offset() <= from)..];
        let is_late = |batch: &Batch| {
            self.restore
                .until_ms
                .is_some_and(|until_ms| batch.header().max_timestamp > until_ms)
        };
        let first_late = batches.iter().position(is_late);
        let batches = &batches[..first_late.unwrap_or(batches.len())];
        if batches.is_empty() {
            return Ok((0, first_late.is_none()));
        }
        let bytes = if self.restore.cluster == remote.node.identity.cluster_id {
            with_other_producers(batches)?
        } else {
            slice_of(&bytes, batches)
        };
        admit(remote, bytes.len())?;
        self.partition.while_following(self.epoch, |log| {
            prepare_for(log, copy, batches)?;
            append(log, self.epoch, bytes.clone())
        })?;
        Ok((bytes.len() as u64, first_late.is_none()))
    }

    /// Whether the restore goes on without a piece that cannot be read. If so, this logs the loss.
    pub(super) fn skips(&self, remote: &Remote, piece: &Piece, error: &Error) -> bool {
        let skips = error.is_damage()
            && remote
                .node
                .settings()
                .remote
                .dlog_remote_restore_skip_damaged;
        if skips {
            let (topic, partition) = (&self.partition.topic, self.partition.index);
            tracing::error!(event = "records_may_be_missing", %topic, partition, from = piece.offsets.start, to = piece.offsets.end, %error, "the restore continues without these records");
        }
        skips
    }

    /// Ends the log, and makes it durable.
    pub(super) fn finish(
        &self,
        copy: &PartitionCopy,
        is_mirrored: bool,
        now_ms: i64,
    ) -> Result<(), Failed> {
        Ok(self.partition.while_following(self.epoch, |log| {
            begin_at(log, copy.offsets.start)?;
            log.advance_high_watermark(log.log_end_offset())?;
            let config = log.config();
            if config.cleanup.compact && config.cleanup.delete && config.retention_bytes.is_some() {
                // The original may have been compacted up to its end. The limit of the size now waits for the same compaction.
                log.allow_holes_before(log.log_end_offset())?;
            }
            // The source of a mirror still owns the later offsets, and ends the open transactions.
            if !is_mirrored {
                let leaves_gap = self.restore.leaves_gap && !is_planted(Fault::ReusedOffsets);
                let append = |batch: &[u8], base_offset| self.append_new(log, batch, base_offset);
                Filler::new(log, &append, now_ms)?
                    .end_log(copy.offsets.end, leaves_gap.then_some(copy.used_end))?;
            }
            log.delete_records_before(copy.offsets.start)?;
            log.flush()?;
            log.checkpoint()
        })?)
    }

    /// Appends a batch in the leader epoch of the last record. So a consumer that has kept its position sees no truncation.
    fn append_new(&self, log: &Log, batch: &[u8], base_offset: i64) -> Result<(), StorageError> {
        let epoch = log.latest_epoch().unwrap_or(0);
        append(log, self.epoch, placed(batch, base_offset, epoch))
    }
}

/// A new batch with its offset and leader epoch.
pub(super) fn placed(batch: &[u8], base_offset: i64, epoch: i32) -> Bytes {
    let mut batch = batch.to_vec();
    if let Some(header) = batch.first_chunk_mut() {
        patch_base_offset_and_epoch(header, base_offset, epoch);
    }
    batch.into()
}

/// The bytes of batches that are consecutive slices of a piece.
pub(super) fn slice_of(piece: &Bytes, batches: &[Batch]) -> Bytes {
    let begin = batches.first().map_or(0, |first| {
        first.bytes().as_ptr().addr() - piece.as_ptr().addr()
    });
    let size_bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
    piece.slice(begin..begin + size_bytes)
}

/// Checks that the disk has room for an append.
pub(super) fn admit(remote: &Remote, bytes: usize) -> Result<(), Failed> {
    let admitted = remote.node.guard.admit(&remote.node, bytes);
    admitted
        .map(drop)
        .map_err(|_| Failed::Other("the disk is full: free up space".to_owned()))
}

/// Lets a log accept the offsets of the next batches of a copy.
pub(super) fn prepare_for(
    log: &Log,
    copy: &PartitionCopy,
    batches: &[Batch],
) -> Result<(), StorageError> {
    if let Some(first) = batches.first() {
        begin_at(log, first.header().base_offset.min(copy.offsets.start))?;
    }
    let holes_before =
        last_hole(log.log_end_offset(), batches).max(copy.holes_before.min(copy.offsets.end));
    log.copy_compacted(holes_before, copy.deleted_before.min(copy.offsets.end))
}

/// Appends committed batches as a follower.
pub(super) fn append(log: &Log, leader_epoch: i32, batches: Bytes) -> Result<(), StorageError> {
    // Object storage does not say which release has accepted the batches.
    log.expect_unchecked_before(i64::MAX)?;
    let appended = log.append_batches(batches, AppendMode::Follower { leader_epoch })?;
    log.advance_high_watermark(appended.last_offset + 1)
        .map(drop)
}

/// Joins batches, and gives them producer ids that no client has. The producers of a restored topic may still run. They begin the
/// new topic at sequence 0, so their records would pass for duplicates of the restored ones.
fn with_other_producers(batches: &[Batch]) -> Result<Bytes, StorageError> {
    let mut bytes = Vec::with_capacity(batches.iter().map(|batch| batch.bytes().len()).sum());
    for batch in batches {
        let begin = bytes.len();
        bytes.extend_from_slice(batch.bytes());
        if batch.header().has_producer_id() {
            let id = other_producer_id(batch.header().producer_id);
            patch_producer_id(&mut bytes[begin..], id)?;
        }
    }
    Ok(bytes.into())
}

/// The id that a producer has in a restored topic.
pub(super) fn other_producer_id(id: i64) -> i64 {
    id.wrapping_add(PRODUCER_ID_SHIFT) & i64::MAX
}

/// Moves an empty log to its first offset.
fn begin_at(log: &Log, offset: i64) -> Result<(), StorageError> {
    let (start, end) = (log.log_start_offset(), log.log_end_offset());
    match start == end && end < offset {
        true => log.reset_to(offset),
        false => Ok(()),
    }
}

/// The base offset of the last batch that does not follow the one before it; 0 if all do.
fn last_hole(mut next: i64, batches: &[Batch]) -> i64 {
    let after_holes = batches
        .iter()
        .map(Batch::header)
        .filter(|header| std::mem::replace(&mut next, header.next_offset()) < header.base_offset);
    after_holes.last().map_or(0, |header| header.base_offset)
}
