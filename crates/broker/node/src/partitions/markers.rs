//! Appends end markers of transactions to partitions.

use dlog_storage::{CommittedAppend, EndMarker, StorageError};

use super::Partition;

/// Appends the end marker of a producer's transaction. The result can be awaited until the marker is committed.
///
/// # Errors
/// [`StorageError::ProducerFenced`] and [`StorageError::CoordinatorFenced`] for a zombie,
/// [`dlog_storage::record::RecordError::FencedLeaderEpoch`] where this node does not lead, [`StorageError::Offline`]
/// for a partition without a log, and as [`dlog_storage::LogCore::append_end_marker`].
pub fn append_marker(
    partition: &Partition,
    marker: EndMarker,
) -> Result<CommittedAppend, StorageError> {
    let log = partition.online_log()?;
    let appended = log.append_end_marker(marker, partition.leader_epoch());
    let appended = appended.inspect_err(|error| {
        tracing::warn!(event = "transaction_end_refused", topic = %partition.topic, partition = partition.index, producer_id = marker.producer_id, producer_epoch = marker.producer_epoch, committed = marker.committed, %error, "the end of a transaction was refused");
    })?;
    Ok(log.committed_append(&appended))
}
