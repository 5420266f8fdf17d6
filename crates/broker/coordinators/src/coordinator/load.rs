//! A new shard reads its partition, and begins to serve.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_broker_node::partitions::{Partition, Waiting};
use dlog_coordination::StateMachine;
use dlog_storage::record::control::EndTxnMarker;
use dlog_storage::record::{Batch, RecordError};
use dlog_storage::{Log, ReadLimit, StorageError};

use super::{Inner, Kind, Shard};
use crate::state::CoordinatorState;

/// Pause before loading is retried.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Bytes read at once.
const CHUNK_BYTES: usize = 1 << 20;

/// An entry of a coordinator's partition.
#[derive(Clone, Copy, Debug)]
pub enum Stored<'a> {
    /// A record.
    Record {
        /// Its offset.
        offset: i64,
        /// Its key, empty when it has none.
        key: &'a [u8],
        /// Its value; `None` is a tombstone.
        value: Option<&'a [u8]>,
        /// The producer of the transaction that the record is part of. The record counts when the transaction is committed.
        transaction_of: Option<i64>,
    },
    /// The end of a producer's transaction in this partition.
    End {
        /// The producer.
        producer_id: i64,
        /// Committed, or aborted.
        committed: bool,
    },
}

/// Why a shard could not be loaded.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    /// The partition's log failed before.
    #[error("the partition is offline")]
    Offline,
    /// The shard is not needed any more.
    #[error("the coordinator or the server is stopping")]
    Over,
    /// A batch is damaged.
    #[error(
        "{dir} is damaged in the batch at offset {offset}: {source}. Stop the server and restore that directory from a backup, or \
         continue without the lost records: `dlog log salvage {dir} --skip`"
    )]
    Damaged {
        dir: String,
        offset: i64,
        source: RecordError,
    },
    /// The log fails now.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The base offset of a batch is damaged.
    #[error(
        "{dir} is damaged: a batch ends before the expected offset {offset}. Stop the server and restore that directory from a backup"
    )]
    GoesBack { dir: String, offset: i64 },
}

impl LoadError {
    fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Damaged { .. }
                | Self::GoesBack { .. }
                | Self::Storage(StorageError::Damaged { .. })
        )
    }
}

/// Loads a new shard until it serves or has ended. A partition that cannot be read is retried later; until then requests get the
/// error that the coordinator is loading.
pub(super) async fn run<K: Kind>(state: Arc<CoordinatorState>, shard: Arc<Shard<K>>) {
    let mut is_first = true;
    loop {
        let loaded = tokio::select! {
            biased;
            () = shard.ended() => return,
            () = state.stopping.cancelled() => return,
            loaded = load(&state, &shard) => loaded,
        };
        let Err(error) = loaded else {
            K::begins(&state, &shard);
            return K::all_of(&state).tick_sooner();
        };
        if error.is_damage() {
            // Another replica may be intact.
            shard.partition.report_damage(None);
        }
        // Logged once: on a full disk all shards are retried every few seconds, and the log file may be on that disk.
        if std::mem::take(&mut is_first) {
            let (topic, partition) = (K::TOPIC, shard.partition.index);
            tracing::error!(event = "coordinator_unreadable", topic, partition, %error, "the state of a coordinator cannot be read; reading is retried until it succeeds");
        }
        tokio::select! {
            biased;
            () = shard.ended() => return,
            () = state.stopping.cancelled() => return,
            () = tokio::time::sleep(RETRY_AFTER) => {}
        }
    }
}

/// Reads to the end of the log, not only to the high watermark, which a new leader may not know yet: a commit that was
/// acknowledged could be missed. So the shard serves once the high watermark has reached that end.
async fn load<K: Kind>(
    state: &Arc<CoordinatorState>,
    shard: &Arc<Shard<K>>,
) -> Result<(), LoadError> {
    let log = shard.partition.log().map_err(|_| LoadError::Offline)?;
    let mut next = None;
    loop {
        let end = {
            // The semaphore is never closed.
            let _reader = K::all_of(state).readers.acquire().await;
            let (loading, reading) = (state.clone(), shard.clone());
            let read = state.run_blocking(move || read(&loading, &reading, next));
            // Only a runtime that shuts down drops blocking work.
            read.await.map_err(|_| LoadError::Over)??
        };
        committed(&shard.partition, log, end).await?;
        let (loading, finishing) = (state.clone(), shard.clone());
        let finished = state.run_blocking(move || finish(&loading, &finishing, end));
        if finished.await.map_err(|_| LoadError::Over)?? {
            return Ok(());
        }
        next = Some(end);
    }
}

/// Waits until all records before `end` are committed.
async fn committed(partition: &Partition, log: &Log, end: i64) -> Result<(), StorageError> {
    if log.high_watermark() >= end {
        return Ok(());
    }
    // Records that no caller has waited for may not be on their way to the disk.
    log.acknowledged(end - 1).await?;
    let waiting = Waiting::default();
    loop {
        waiting.join(partition);
        if log.high_watermark() >= end {
            return Ok(());
        }
        waiting.changed().await;
    }
}

/// Runs a step on a shard that is loading.
fn step<K: Kind, T>(shard: &Shard<K>, f: impl FnOnce(&mut Inner<K>) -> T) -> Result<T, LoadError> {
    let mut inner = shard.inner.lock();
    if shard.over.is_cancelled() {
        return Err(LoadError::Over);
    }
    Ok(f(&mut inner))
}

/// Begins to serve, unless the log has grown beyond `end`.
fn finish<K: Kind>(
    state: &CoordinatorState,
    shard: &Shard<K>,
    end: i64,
) -> Result<bool, LoadError> {
    let log = shard.partition.log().map_err(|_| LoadError::Offline)?;
    step(shard, |inner| {
        if log.log_end_offset() > end {
            return false;
        }
        K::applied(state, &mut inner.machine);
        inner
            .machine
            .finish_loading(state.time(), &mut inner.effects);
        let _ = shard.loaded.set(());
        true
    })
}

/// Reads a shard's partition from an offset to its end, and returns that end. Without an offset it starts at the beginning, with
/// a new state machine. The shard is locked for one batch at a time.
fn read<K: Kind>(
    state: &CoordinatorState,
    shard: &Shard<K>,
    from: Option<i64>,
) -> Result<i64, LoadError> {
    let log = shard.partition.log().map_err(|_| LoadError::Offline)?;
    let mut next = from.unwrap_or_else(|| log.log_start_offset());
    if from.is_none() {
        step(shard, |inner| {
            inner.machine = K::machine(state, shard.leader_epoch);
        })?;
    }
    loop {
        if state.stopping.is_cancelled() {
            return Err(LoadError::Over);
        }
        let end = log.log_end_offset();
        let mut bytes = chunk(log, next)?;
        if bytes.is_empty() {
            return Ok(end);
        }
        // The last batch of a chunk may be cut short: the next chunk begins with it.
        while let Some(batch) = Batch::split_first(&mut bytes).map_err(|e| damaged(log, next, e))? {
            batch.verify_crc().map_err(|e| damaged(log, next, e))?;
            let applied = step(shard, |inner| {
                read_batch(&batch, &mut |stored| {
                    K::apply(&mut inner.machine, &shard.partition, stored);
                })
            })?;
            applied.map_err(|error| damaged(log, next, error))?;
            next = offset_after(&batch, next).ok_or_else(|| LoadError::GoesBack {
                dir: log.dir().display().to_string(),
                offset: next,
            })?;
        }
    }
}

fn damaged(log: &Log, offset: i64, source: RecordError) -> LoadError {
    LoadError::Damaged {
        dir: log.dir().display().to_string(),
        offset,
        source,
    }
}

/// The offset to continue at after a batch; `None` if the base offset of the batch is damaged, which its checksum does not cover.
/// Otherwise the same batches would be read again and again, and the coordinator would never finish loading.
fn offset_after(batch: &Batch, next: i64) -> Option<i64> {
    let last = batch.header().last_offset();
    (last >= next).then_some(last + 1)
}

fn chunk(log: &Log, from: i64) -> Result<Bytes, StorageError> {
    let slice = log.read_range(from, CHUNK_BYTES, ReadLimit::End)?;
    if slice.is_empty() {
        return Ok(Bytes::new());
    }
    slice.to_bytes().map_err(|source| StorageError::Io {
        operation: "read",
        path: log.dir().to_path_buf(),
        source,
    })
}

fn read_batch(batch: &Batch, found: &mut impl FnMut(Stored<'_>)) -> Result<(), RecordError> {
    let header = batch.header();
    for record in batch.records()? {
        let record = record?;
        if header.is_control() {
            let marker = EndTxnMarker::from_record(record.key.as_deref(), record.value.as_deref())?;
            if let Some(marker) = marker {
                found(Stored::End {
                    producer_id: header.producer_id,
                    committed: marker.committed,
                });
            }
            continue;
        }
        found(Stored::Record {
            offset: record.offset,
            key: record.key.as_deref().unwrap_or_default(),
            value: record.value.as_deref(),
            transaction_of: header.is_transactional().then_some(header.producer_id),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test may fail that way")]

    use dlog_storage::record::{Batch, BatchBuilder};

    use super::offset_after;

    #[test]
    fn batches_that_go_back_are_damaged() {
        let batch = |base_offset| {
            let mut builder = BatchBuilder::new().base_offset(base_offset);
            for _ in 0..3 {
                builder.push(0, None, Some(b"value"), &[]).unwrap();
            }
            let mut bytes = builder.build().unwrap();
            Batch::split_first(&mut bytes).unwrap().unwrap()
        };
        assert_eq!(offset_after(&batch(5), 5), Some(8));
        assert_eq!(
            offset_after(&batch(5), 7),
            Some(8),
            "the log may start inside"
        );
        assert_eq!(
            offset_after(&batch(9), 5),
            Some(12),
            "compaction leaves holes"
        );
        assert_eq!(offset_after(&batch(2), 5), None);
        assert_eq!(offset_after(&batch(0), 1_000), None);
    }
}
