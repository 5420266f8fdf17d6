//! Chooses between the disk and the store for a read by offset or by time.
//!
//! *The disk comes first.* Records only move from the disk to the store, so this order misses none.

use std::sync::Arc;
use std::task::Poll;

use dlog_broker_node::error::storage_error_code;
use dlog_broker_node::partitions::Partition;
use dlog_storage::{Committed, StorageError};
use kafka_protocol::ResponseError;

use super::{OffloadedRead, ReadRequest};
use crate::Remote;

/// The result of [`read_records`].
pub enum RecordRead<T> {
    /// The result of the disk for this offset. The offsets from the wanted one up to it have no records.
    Disk(i64, Result<T, StorageError>),
    /// Offloaded records, with their aborted transactions.
    Store(Committed),
    /// The records are being downloaded. The end of the download wakes the fetches of the partition.
    Loading,
}

/// Reads records with `from_disk`, or from the store if they are offloaded. Followers pass no `remote`.
///
/// # Errors
/// Only for offloaded records: `OFFSET_MOVED_TO_TIERED_STORAGE` without a `remote`; `NOT_LEADER_OR_FOLLOWER`; `KAFKA_STORAGE_ERROR`
/// while the store fails or the partition has halted; `CORRUPT_MESSAGE` for a lost segment.
pub fn read_records<T>(
    remote: Option<&Remote>,
    partition: &Arc<Partition>,
    request: ReadRequest,
    mut from_disk: impl FnMut(i64) -> Result<T, StorageError>,
) -> Result<RecordRead<T>, ResponseError> {
    let local = from_disk(request.offset);
    if !local.as_ref().is_err_and(StorageError::is_offloaded) {
        return Ok(RecordRead::Disk(request.offset, local));
    }
    let remote = remote.ok_or(ResponseError::OffsetMovedToTieredStorage)?;
    let Poll::Ready(offloaded) = remote.source(partition)?.read(request) else {
        return Ok(RecordRead::Loading);
    };
    Ok(match offloaded? {
        OffloadedRead::Records(read) => RecordRead::Store(read),
        OffloadedRead::Local(from) => RecordRead::Disk(from, from_disk(from)),
    })
}

impl Remote {
    /// Returns the offset of the first record whose timestamp is at least `time_ms`, or else the high watermark.
    ///
    /// # Errors
    /// When the disk cannot be read, and as [`read_records`].
    pub async fn offset_at(
        &self,
        partition: &Arc<Partition>,
        time_ms: i64,
    ) -> Result<i64, ResponseError> {
        let log = partition.log()?.clone();
        let on_disk = move || -> Result<i64, StorageError> {
            let found = log.offset_for_timestamp(time_ms)?;
            Ok(found.map_or_else(|| log.high_watermark(), |found| found.offset))
        };
        let local = self.node.run_blocking(on_disk).await;
        let local = local.map_err(|_| ResponseError::UnknownServerError)?;
        let local = local.map_err(|error| storage_error_code(&error))?;
        let offloaded = self.offloaded_at(partition, time_ms).await?;
        Ok(offloaded.map_or(local, |found| found.offset))
    }
}
