//! Applies the answers of a leader to the log of a follower: appends records as they came, or truncates the log first.
//!
//! *The log refuses to append, truncate and delete in a leader epoch that is over.*

use std::ops::RangeInclusive;

use bytes::Bytes;
use dlog_broker_node::disk_faults::Cause;
use dlog_broker_node::partitions::{CopyError, Partition};
use dlog_broker_node::tiering;
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};
use dlog_replication::truncation_offset;
use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::record::{Batch, BatchHeader, RecordError};
use dlog_storage::{AppendMode, Log, OffloadedPrefix, StorageError, integrity};
use kafka_protocol::ResponseError;

use super::Replication;
use super::compacted::Compacted;
use super::response::PartitionAnswer;

/// A change of the log that an answer asks for.
#[derive(Debug)]
pub(super) enum Step {
    /// Records to append; none when there is nothing new.
    Append(Bytes),
    /// Something that waits for the disk.
    Disk(DiskStep),
    /// The leader has offloaded the next records. The log begins again after them, when the leader has described them.
    AskForOffloaded,
}

/// A change of the log that waits for the disk.
#[derive(Debug)]
pub(super) enum DiskStep {
    /// The logs diverge: truncate this one. The leader's answer has an epoch, the newest one of its log that the follower can
    /// have, and the end offset of that epoch in the leader's log.
    Truncate((i32, i64)),
    /// The records here are useless: the leader's log begins at this offset.
    BeginAt(i64),
    /// The leader has offloaded the records that follow those here.
    BeginAfter(OffloadedPrefix),
    /// Append records that may not directly follow the last one here.
    Append(Unlinked),
}

/// Records that the log accepts only after it has stored facts about them, such as why some are missing before them.
#[derive(Debug)]
pub(super) struct Unlinked {
    records: Bytes,
    /// The effects of compaction on the leader's log.
    compacted: Compacted,
    unchecked_before: i64,
    /// The log is empty, and begins with the first of them: its leader deleted records up to the middle of a batch.
    begins_at: Option<i64>,
}

impl Step {
    /// The size of the records to append.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Append(records) => records.len(),
            Self::Disk(step) => step.bytes(),
            Self::AskForOffloaded => 0,
        }
    }

    /// Whether the leader has agreed to all that the log has.
    pub(super) fn agrees(&self) -> bool {
        matches!(self, Self::Append(_) | Self::Disk(DiskStep::Append(_)))
    }
}

/// What this node's metadata say about the completeness of its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Membership {
    /// It is in an ISR whose members have all committed records.
    InIsr,
    /// It is outside such an ISR.
    Outside,
    /// The partition commits by quorum, so any replica may lack committed records.
    MayTrail,
}

/// Determines the change of the log that a response asks for. See [`Compacted::invalidates`] for `accepted`.
///
/// # Errors
/// When the leader answers with an error, or its answer is invalid.
pub(super) fn read(
    log: &Log,
    epoch: i32,
    accepted: Option<Compacted>,
    membership: impl FnOnce() -> Membership,
    data: &mut PartitionAnswer,
) -> Result<Step, CopyError> {
    match ResponseError::try_from_code(data.error_code) {
        Some(ResponseError::OffsetOutOfRange) if has_nothing_left(log, data.log_start) => {
            return Ok(Step::Disk(DiskStep::BeginAt(data.log_start)));
        }
        Some(ResponseError::OffsetMovedToTieredStorage) => return Ok(Step::AskForOffloaded),
        Some(error) => return Err(CopyError::Leader(error)),
        None => {}
    }
    if let Some(ends) = data.diverging {
        return Ok(Step::Disk(DiskStep::Truncate(ends)));
    }
    let (start, end) = (log.log_start_offset(), log.log_end_offset());
    let compacted = data.compacted;
    // An in-sync replica must keep its records. The metadata does not prove that state, because it is stale after a pause. The
    // high watermark does, except in the first response: a new leader may still report a low one.
    let is_in_sync = || {
        end >= data.high_watermark
            && match membership() {
                Membership::InIsr => true,
                Membership::Outside => accepted.is_some(),
                Membership::MayTrail => false,
            }
    };
    if compacted.invalidates(end, accepted)
        && !is_in_sync()
        && tiering::has_own_records(log, start..end, data.local_start)
    {
        // Otherwise keys that were deleted while this replica was away would reappear.
        return Ok(Step::Disk(DiskStep::BeginAt(data.log_start)));
    }
    let records = whole_batches(
        std::mem::take(&mut data.records),
        log.latest_epoch().unwrap_or(-1)..=epoch,
    )?;
    if records.is_empty() {
        return Ok(Step::Append(records));
    }
    let begins_at = match start == end {
        true => begins_inside(&records, end)?,
        false => None,
    };
    // In the compacted section, an append that rolls the log waits for the disk.
    let may_wait = compacted.holes_before > log.holes_before() || end < log.holes_before();
    let unchecked_before = data.unchecked_before.unwrap_or(i64::MAX);
    if may_wait || begins_at.is_some() || unchecked_before > log.unchecked_before() {
        return Ok(Step::Disk(DiskStep::Append(Unlinked {
            records,
            compacted,
            unchecked_before,
            begins_at,
        })));
    }
    log.expect_unchecked_before(unchecked_before)?;
    Ok(Step::Append(records))
}

/// Where the first batch begins, if `offset` is inside it.
fn begins_inside(records: &Bytes, offset: i64) -> Result<Option<i64>, RecordError> {
    let first = Batch::split_first(&mut records.clone())?;
    let header = first.as_ref().map(Batch::header);
    let is_inside =
        |header: &&BatchHeader| header.base_offset < offset && offset <= header.last_offset();
    Ok(header.filter(is_inside).map(|header| header.base_offset))
}

/// Whether a follower that asked for an offset outside the leader's log loses no records when it begins again at the
/// start of that log.
fn has_nothing_left(log: &Log, leader_start: i64) -> bool {
    let (start, end) = (log.log_start_offset(), log.log_end_offset());
    leader_start >= 0 && (leader_start > end || start == end)
}

/// The whole batches at the beginning, whose checksums are right. A range of a log may end inside a batch.
/// `epochs` reaches from the epoch of the last record here to the current one.
fn whole_batches(mut records: Bytes, epochs: RangeInclusive<i32>) -> Result<Bytes, RecordError> {
    let (mut before_last, mut last) = (*epochs.start(), *epochs.start());
    let mut rest = &records[..];
    while !rest.is_empty() {
        let header = match BatchHeader::parse(rest) {
            Err(RecordError::Truncated { .. }) => break,
            header => header?,
        };
        let Some(batch) = rest.split_off(..header.total_bytes()) else {
            break;
        };
        header.verify_crc(batch)?;
        check_epoch(before_last, last, header.partition_leader_epoch)?;
        (before_last, last) = (last, header.partition_leader_epoch);
    }
    check_epoch(before_last, last, *epochs.end())?;
    let whole_bytes = records.len() - rest.len();
    records.truncate(whole_bytes);
    Ok(records)
}

/// Refuses a leader epoch that exceeds both its neighbours. No checksum covers that field, and a flipped bit would enter the epoch
/// history of this log. An epoch that is too low does not, so the scrubber can repair it.
fn check_epoch(previous: i32, epoch: i32, next: i32) -> Result<(), RecordError> {
    if (previous..epoch).contains(&next) {
        return Err(RecordError::BadField {
            field: "the leader epoch",
            value: epoch.into(),
            allowed: "at most that of the next batch and of the partition",
        });
    }
    Ok(())
}

/// Appends records as they came. The disk guard must have admitted them.
pub(super) fn append(log: &Log, epoch: i32, records: Bytes) -> Result<(), CopyError> {
    let mode = AppendMode::Follower {
        leader_epoch: epoch,
    };
    log.append_batches(records, mode)?;
    Ok(())
}

impl DiskStep {
    /// The size of the records to append.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Append(unlinked) => unlinked.records.len(),
            _ => 0,
        }
    }

    /// Changes the log. The partition keeps its role until this returns.
    pub(super) fn run(
        self,
        replication: &Replication,
        partition: &Partition,
        epoch: i32,
    ) -> Result<(), CopyError> {
        let (topic, index) = (&partition.topic, partition.index);
        match self {
            Self::Truncate(diverging) => {
                let cut = partition.while_following(epoch, |log| {
                    let own_end = |epoch| log.end_offset_for_epoch(epoch);
                    let to = truncation_offset(diverging, log.log_end_offset(), own_end);
                    if !is_planted(Fault::UnsavedTruncation) {
                        save_if_committed(replication, partition, log, to);
                    }
                    truncate(log, to)
                });
                let (from, to) = cut?;
                tracing::info!(event = "log_truncated", %topic, partition = index, from, to, "records that the leader does not have were truncated");
            }
            Self::BeginAt(start) => {
                partition.while_following(epoch, |log| log.reset_to(start))?;
                tracing::info!(%topic, partition = index, start, "the log was reset: the leader has deleted or compacted the records that follow");
            }
            Self::BeginAfter(prefix) => {
                partition.while_following(epoch, |log| log.reset_after(&prefix))?;
                tracing::info!(%topic, partition = index, start = prefix.local_start, "the log was reset: the leader has offloaded the records that follow");
            }
            Self::Append(unlinked) => {
                // Other appends may have used the room while this one waited.
                let node = &replication.node;
                let admitted = node.guard.admit(node, unlinked.records.len());
                admitted.map_err(CopyError::DiskFull)?;
                let compacted = unlinked.compacted;
                partition.while_following(epoch, |log| {
                    if let Some(offset) = unlinked.begins_at {
                        log.reset_to(offset)?;
                    }
                    log.expect_unchecked_before(unlinked.unchecked_before)?;
                    log.copy_compacted(compacted.holes_before, compacted.deleted_before)
                })?;
                append(partition.online_log()?, epoch, unlinked.records)?;
                replication.compaction.client_served();
            }
        }
        Ok(())
    }
}

/// Saves and reports the records from `offset` on, if they may have been acknowledged.
fn save_if_committed(replication: &Replication, partition: &Partition, log: &Log, offset: i64) {
    let (image, own) = (replication.cluster.image(), replication.node.node_id());
    let last = log.log_end_offset() - 1;
    let reason = if offset < log.high_watermark() {
        "the leader lacks committed records"
    } else if offset <= last
        && ReplicaFlags::of(&image).has(Flag::MissedElection, own, partition.key())
    {
        "the leader was elected without this replica"
    } else {
        return;
    };
    let outcome = match integrity::save_tail(log, offset, reason) {
        Ok(path) => format!("They are saved in {}", path.display()),
        Err(error) => format!("They could not be saved: {error}"),
    };
    let detail = format!(
        "offsets {offset} to {last} of {} were truncated, because {reason}. {outcome}",
        partition.name()
    );
    replication
        .partitions
        .disk_faults
        .record(Cause::DiscardedRecords, detail);
}

/// Truncates records that the leader does not have. Returns the log end offsets before and after.
fn truncate(log: &Log, to: i64) -> Result<(i64, i64), StorageError> {
    let end = log.log_end_offset();
    if let Some(to) = tiering::reset_offset(log, to) {
        log.reset_to(to)?;
        return Ok((end, to));
    }
    Ok((end, log.truncate_to(to)?))
}

#[cfg(test)]
mod tests {
    use dlog_storage::record::BatchBuilder;

    use super::*;

    #[test]
    fn a_replica_gives_up_its_offloaded_records_for_a_leader_that_has_removed_their_tombstones() {
        let folder = tempfile::tempdir().unwrap();
        let log = Log::open(folder.path(), dlog_storage::LogConfig::default()).unwrap();
        let prefix = OffloadedPrefix {
            local_start: 500,
            ..OffloadedPrefix::default()
        };
        log.reset_after(&prefix).unwrap();
        let mut answer = PartitionAnswer {
            compacted: Compacted {
                holes_before: 900,
                deleted_before: 900,
                tombstone_removals: 1,
            },
            ..PartitionAnswer::default()
        };
        let step = read(&log, 0, None, || Membership::Outside, &mut answer).unwrap();
        assert!(matches!(step, Step::Disk(DiskStep::BeginAt(0))), "{step:?}");
    }

    #[test]
    fn a_follower_takes_over_which_headers_its_leader_has_not_checked() {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::open(directory.path(), dlog_storage::LogConfig::default()).unwrap();
        let step = |unchecked_before| {
            let mut builder = BatchBuilder::new();
            builder.push(1, None, Some(b"value"), &[]).unwrap();
            let mut answer = PartitionAnswer {
                records: builder.build().unwrap(),
                unchecked_before,
                ..PartitionAnswer::default()
            };
            match read(&log, 0, None, || Membership::Outside, &mut answer).unwrap() {
                Step::Disk(DiskStep::Append(unlinked)) => Some(unlinked.unchecked_before),
                _ => None,
            }
        };
        assert_eq!(step(Some(0)), None);
        assert_eq!(step(Some(7)), Some(7));
        assert_eq!(step(None), Some(i64::MAX));
        log.expect_unchecked_before(i64::MAX).unwrap();
        assert_eq!((step(None), log.unchecked_before()), (None, i64::MAX));
        assert_eq!((step(Some(0)), log.unchecked_before()), (None, 0));
    }

    #[test]
    fn a_batch_that_is_cut_short_is_left_for_the_next_answer_and_a_damaged_one_refused() {
        let mut builder = BatchBuilder::new();
        builder.push(1, None, Some(b"value"), &[]).unwrap();
        let one = builder.build().unwrap();
        let two = [&one[..], &one[..]].concat();
        assert_eq!(whole_batches(two.clone().into(), -1..=0).unwrap(), two);
        for len in [0, 5, one.len() - 1, one.len(), two.len() - 1] {
            let whole = whole_batches(Bytes::copy_from_slice(&two[..len]), -1..=0).unwrap();
            assert_eq!(whole.len(), len / one.len() * one.len());
        }
        let mut damaged = two;
        *damaged.last_mut().unwrap() ^= 1;
        assert!(whole_batches(damaged.into(), -1..=0).is_err());
    }
}
