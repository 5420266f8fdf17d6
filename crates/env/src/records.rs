//! Reads record batches in a task, without holding up the other tasks of its worker.

use dlog_storage::record::{Batch, RecordError, RecordReader};

use crate::run_queue::block_in_place;

/// Reading this many records takes about as long as passing the worker's other tasks to another thread.
pub const MAX_QUICK_RECORDS: i64 = 20_000;

/// Calls `read` with a reader of the batch. That is a plain call if the records are few and in memory at once. Otherwise it may
/// take long or wait for the memory budget, so the worker's other tasks move to another thread.
///
/// # Errors
/// Those of `read`, and those of [`RecordReader::preload`].
pub fn read_records<T, E: From<RecordError>>(
    batch: &Batch,
    max_bytes: usize,
    read: impl FnOnce(&mut RecordReader<'_>) -> Result<T, E>,
) -> Result<T, E> {
    let mut reader = batch.reader(max_bytes)?;
    if i64::from(batch.header().record_count) <= MAX_QUICK_RECORDS && reader.preload()? {
        return read(&mut reader);
    }
    block_in_place(move || read(&mut reader))
}
