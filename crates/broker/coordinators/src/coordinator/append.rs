//! Appending to a coordinator's partition: an entry is in the log as a whole, or not at all.

use bytes::{Bytes, BytesMut};
use dlog_broker_node::partitions::Partition;
use dlog_coordination::{LogEntry, PersistError, Producer, Record, TransactionMarker};
use dlog_storage::record::{BatchBuilder, NO_SEQUENCE, RecordError};
use dlog_storage::{AppendMode, CommittedAppend, EndMarker, Log, StorageError};

/// Size of a batch at which further tombstones begin a new one.
const MAX_BATCH_BYTES: u64 = 16 << 20;

/// Offset of the entry's first record, and the commit to wait for, if there is one.
type Appended = (i64, Option<CommittedAppend>);

/// Appends an entry, as the coordinator of a leader epoch.
pub(super) fn entry(
    partition: &Partition,
    leader_epoch: i32,
    entry: &LogEntry,
    now_ms: i64,
) -> Result<Appended, PersistError> {
    let log = partition.log().map_err(|_| PersistError::Unavailable)?;
    let appended = match entry {
        LogEntry::Records(records) => {
            // A batch has to fit into a segment; its last record may take it over the limit.
            let limit = MAX_BATCH_BYTES.min(log.config().segment_bytes / 2);
            let limit = usize::try_from(limit).unwrap_or(usize::MAX);
            append_all(log, leader_epoch, batches(records, now_ms, limit)?)
        }
        LogEntry::InTransaction { producer, records } => {
            let batch = in_transaction(*producer, records, now_ms)?;
            append_all(log, leader_epoch, batch)
        }
        LogEntry::Marker(marker) => {
            let appended = log.append_end_marker(end_marker(marker, now_ms), leader_epoch);
            // The offset of a marker is not needed.
            appended.map(|appended| (-1, Some(log.committed_append(&appended))))
        }
    };
    appended.map_err(|error| refused(partition, &error))
}

/// Appends batches that stand one behind the other, in one append: all of them, or none.
fn append_all(log: &Log, leader_epoch: i32, batches: Bytes) -> Result<Appended, StorageError> {
    if batches.is_empty() {
        return Ok((-1, None));
    }
    let mode = AppendMode::Leader {
        leader_epoch,
        log_append_time: None,
    };
    let appended = log.append_batches(batches, mode)?;
    let committed = log.committed_append(&appended);
    Ok((appended.base_offset, Some(committed)))
}

fn refused(partition: &Partition, error: &StorageError) -> PersistError {
    let error_is = match error {
        // Fenced producers, coordinators and leaders are expected: these errors are returned without a log line.
        StorageError::ProducerFenced { .. } => return PersistError::ProducerFenced,
        StorageError::CoordinatorFenced { .. } => return PersistError::CoordinatorFenced,
        StorageError::Record(RecordError::FencedLeaderEpoch { .. }) => {
            return PersistError::NotLeader;
        }
        StorageError::TooLarge { .. } => PersistError::TooLarge,
        _ => PersistError::Unavailable,
    };
    tracing::error!(event = "coordinator_unwritable", topic = %partition.topic, partition = partition.index, %error, "the state of a coordinator cannot be written");
    error_is
}

/// Why something that was appended is not committed.
pub(super) fn not_committed(partition: &Partition, error: &StorageError) -> PersistError {
    match error {
        // Another leader decides whether the entry is committed, or has replaced it already.
        StorageError::Record(RecordError::NotLeader { .. })
        | StorageError::OffsetOutOfRange { .. } => PersistError::NotLeader,
        // The partition is moving away, or its disk failed: followers may have the entry, so the next leader may commit it.
        // Clients must ask that one again, not take it for failed.
        StorageError::Closed { .. } | StorageError::Offline { .. }
            if partition.standing().state.replicas.len() > 1 =>
        {
            PersistError::NotLeader
        }
        _ => {
            tracing::error!(event = "coordinator_unwritable", topic = %partition.topic, partition = partition.index, %error, "the state of a coordinator was not written");
            PersistError::Failed
        }
    }
}

/// The records of a transaction, in one batch. They have no sequence numbers, because they are never sent again.
fn in_transaction(
    producer: Producer,
    records: &[Record],
    now_ms: i64,
) -> Result<Bytes, PersistError> {
    let mut builder = BatchBuilder::new()
        .producer(producer.id, producer.epoch, NO_SEQUENCE)
        .transactional(true);
    for record in records {
        builder
            .push(now_ms, Some(&record.key), record.value.as_deref(), &[])
            .map_err(|_| PersistError::TooLarge)?;
    }
    builder.build().map_err(|_| PersistError::TooLarge)
}

/// Records as one batch, so that not even a power failure leaves a part of them. Only tombstones beyond `limit_bytes` (of a group
/// with hundreds of thousands of offsets) are in batches of their own: if a power failure leaves only some of those, the deletion
/// was not acknowledged and can be repeated.
fn batches(records: &[Record], now_ms: i64, limit_bytes: usize) -> Result<Bytes, PersistError> {
    let too_large = |_: RecordError| PersistError::TooLarge;
    let mut full = BytesMut::new();
    let mut builder = BatchBuilder::new();
    for record in records {
        let is_tombstone = record.value.is_none();
        if is_tombstone && builder.estimated_bytes() > limit_bytes {
            let batch = std::mem::replace(&mut builder, BatchBuilder::new());
            full.extend_from_slice(&batch.build().map_err(too_large)?);
        }
        builder
            .push(now_ms, Some(&record.key), record.value.as_deref(), &[])
            .map_err(too_large)?;
    }
    if builder.is_empty() {
        return Ok(Bytes::new());
    }
    let last = builder.build().map_err(too_large)?;
    if full.is_empty() {
        return Ok(last);
    }
    full.extend_from_slice(&last);
    Ok(full.freeze())
}

/// The marker as the log takes it.
pub fn end_marker(marker: &TransactionMarker, now_ms: i64) -> EndMarker {
    EndMarker {
        producer_id: marker.producer.id,
        producer_epoch: marker.producer.epoch,
        committed: marker.committed,
        coordinator_epoch: marker.coordinator_epoch,
        timestamp_ms: now_ms,
        strict_epoch: marker.strict_epoch,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail that way")]
mod tests {
    use std::sync::Arc;

    use dlog_storage::disk::{SimDisk, SimFault};
    use dlog_storage::{Flusher, Log, LogConfig, LogEnv};

    use super::{Record, append_all, batches};

    const DIR: &str = "/data/__consumer_offsets-0";

    fn tombstones(count: u32) -> Vec<Record> {
        let numbers = 0..count;
        let keys = numbers.map(|number| number.to_be_bytes().repeat(10).into());
        keys.map(|key| Record { key, value: None }).collect()
    }

    fn open(disk: &SimDisk) -> Arc<Log> {
        let env = LogEnv {
            disk: Arc::new(disk.clone()),
            flusher: Arc::new(Flusher::manual()),
            clock: Arc::new(|| 5_000),
            threads: dlog_storage::Threads::System,
            take_lock: true,
            shared: Arc::default(),
        };
        let config = LogConfig {
            segment_bytes: 4_000,
            zero_ahead_bytes: 0,
            ..LogConfig::default()
        };
        Log::open_with(&env, DIR, config).unwrap().0
    }

    #[test]
    fn records_are_one_batch_unless_they_are_too_many() {
        let count = |limit| {
            let mut bytes = batches(&tombstones(1_000), 0, limit).unwrap();
            let mut count = 0;
            while let Some(batch) = dlog_storage::record::Batch::split_first(&mut bytes).unwrap() {
                batch.verify_crc().unwrap();
                count += 1;
            }
            count
        };
        assert_eq!(count(1 << 20), 1);
        assert!(count(5_000) > 5);
    }

    /// The disk fills up at every possible place of a deletion that takes several segments.
    #[test]
    fn an_entry_that_fails_leaves_nothing_behind() {
        let deletion = tombstones(500);
        let mut refused = 0;
        for capacity_bytes in (500..40_000).step_by(977) {
            let disk = SimDisk::new();
            let log = open(&disk);
            let before = append_all(&log, 0, batches(&tombstones(1), 0, 2_000).unwrap());
            assert!(before.is_ok());
            disk.set_fault(SimFault {
                capacity_bytes: Some(capacity_bytes),
                ..SimFault::default()
            });
            let outcome = append_all(&log, 0, batches(&deletion, 0, 2_000).unwrap());
            disk.set_fault(SimFault::default());
            drop(log);
            let found = open(&disk.process_kill()).log_end_offset();
            refused += i32::from(outcome.is_err());
            let expected = if outcome.is_ok() { 501 } else { 1 };
            assert_eq!(found, expected, "{capacity_bytes} bytes");
        }
        assert!((1..40).contains(&refused), "both happen: {refused}");
    }
}
