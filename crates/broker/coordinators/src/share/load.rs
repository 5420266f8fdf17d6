//! Reads and decodes records for a queue with order or delays: new ones for its window, and those that have left the cache.
//!
//! *One fetch at a time loads for a share-partition, on a blocking thread and outside the lock of the core.*

use std::sync::Arc;

use dlog_share::{Content, Reading, Scan, SharePartition, Span};
use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::record::{Batch, RecordError};
use dlog_storage::{Log, ReadLimit};

use super::decode::Chunk;
use super::memory::PartMemory;
use super::partition::Now;
use super::read::{ReadBatches, ReadLimits};
use super::settings::QueueSettings;
use super::{SharePart, ShareRefusal};
use crate::state::CoordinatorState;

/// Size of one read of a scan.
const READ_BYTES: usize = 1 << 20;

/// Offloaded records are downloaded this long before they are due, in ms.
const PREFETCH_MS: i64 = 5_000;

/// The result of loading for one fetch.
#[derive(Clone, Copy, Debug, Default)]
pub struct Loaded {
    /// The size of the decoded records.
    bytes: usize,
    /// Whether the fetch may find more records than before.
    pub has_records: bool,
}

/// The work of one fetch in one share-partition.
struct Loader {
    part: Arc<SharePart>,
    state: Arc<CoordinatorState>,
    settings: Arc<QueueSettings>,
    memory: Arc<PartMemory>,
    max_records: usize,
    left_bytes: usize,
    loaded: Loaded,
}

impl SharePart {
    /// Loads the records that a fetch of `max_records` may get. `loaded` has the work for the earlier partitions of the fetch.
    ///
    /// # Errors
    /// When the scan cannot read the log. Records that are already in the window only block their keys then.
    pub async fn fill(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        max_records: i64,
        loaded: &mut Loaded,
    ) -> Result<(), ShareRefusal> {
        let max_records = usize::try_from(max_records).unwrap_or(0);
        let has_room = |it: &Loader| loaded.bytes < it.memory.max_load_bytes();
        if self.loader(state, max_records).filter(has_room).is_none() {
            return Ok(());
        }
        let turn = self.loading().clone().lock_owned().await;
        // Another fetch may have done the work meanwhile.
        let Some(mut loader) = self.loader(state, max_records) else {
            return Ok(());
        };
        let permits = (turn, loader.memory.decoding().await);
        let loading = state.run_blocking(move || {
            let (_permits, scanned) = (permits, loader.scan());
            loader.reload();
            if loader.loaded.has_records {
                loader.part.waiters().wake();
                return Ok(loader.loaded);
            }
            scanned.map(|()| loader.loaded)
        });
        // Only a runtime that shuts down drops blocking work.
        let own = loading.await.unwrap_or(Ok(Loaded::default()))?;
        loaded.bytes += own.bytes;
        loaded.has_records |= own.has_records;
        Ok(())
    }

    /// Returns a loader if there is work for one.
    fn loader(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        max_records: usize,
    ) -> Option<Loader> {
        let log = self.partition().log().ok()?;
        self.step(state, |core, now| {
            let memory = now
                .memory
                .filter(|_| now.settings.reading() != Reading::Batches)?;
            core.raise_start(log.log_start_offset());
            let has_work = next_scan(core, now, log).is_some()
                || !misses(core, now, log, max_records).is_empty();
            has_work.then(|| Loader {
                part: self.clone(),
                state: state.clone(),
                settings: now.settings.clone(),
                memory: memory.clone(),
                max_records,
                left_bytes: memory.max_load_bytes(),
                loaded: Loaded::default(),
            })
        })?
    }

    /// The largest size of a batch's decompressed records.
    pub(super) fn max_decompressed_bytes(&self, state: &CoordinatorState) -> usize {
        let topic = state.partitions.topic_by_id(self.partition().topic_id);
        topic.map_or(0, |topic| topic.settings.load().max_decompressed_bytes)
    }
}

fn read_limits(settings: &QueueSettings, max_records: i64) -> ReadLimits {
    let mut limits = ReadLimits::new(max_records, READ_BYTES, settings.is_committed_only);
    if is_planted(Fault::ScanPastStableOffset) {
        limits.end = ReadLimit::Acknowledged;
    }
    limits
}

/// The next read of the scan, if the log has records for it.
fn next_scan(core: &mut SharePartition, now: &Now<'_>, log: &Log) -> Option<Scan> {
    let end = match read_limits(now.settings, 0).end {
        ReadLimit::Stable => log.last_stable_offset(),
        _ => log.high_watermark(),
    };
    core.next_scan(&now.rules).filter(|scan| scan.from < end)
}

/// The records that the next fetches need, and that are not in memory. Local ones count apart, so that a failing store does not
/// block them.
fn misses(core: &mut SharePartition, now: &Now<'_>, log: &Log, count: usize) -> Vec<i64> {
    let count = count.min(usize::try_from(core.free_locks(&now.rules)).unwrap_or(0));
    let local_start = log.local_start_offset();
    let mut wanted = Vec::from_iter(core.ready(local_start).take(count));
    if local_start > core.start_offset() {
        let is_in_store = |offset: &i64| (log.log_start_offset()..local_start).contains(offset);
        wanted.extend(core.ready(0).take(count).filter(is_in_store));
        wanted.extend(
            core.due_soon(now.time, PREFETCH_MS)
                .take(count)
                .filter(is_in_store),
        );
    }
    let mut last: Option<Arc<Chunk>> = None;
    wanted.retain(|&offset| {
        if last.as_ref().is_none_or(|chunk| !chunk.covers(offset)) {
            last = now.memory.and_then(|memory| memory.chunk_at(offset));
        }
        last.as_ref()
            .is_none_or(|chunk| chunk.record(offset).is_none())
    });
    wanted
}

impl Loader {
    /// Runs a step, unless the settings have changed. The decoded records would then be those of the old settings.
    fn step<T>(
        &self,
        f: impl FnOnce(&mut SharePartition, &Now<'_>, &Log) -> Option<T>,
    ) -> Option<T> {
        let log = self.part.partition().log().ok()?;
        self.part.step(&self.state, |core, now| {
            Arc::ptr_eq(now.settings, &self.settings).then(|| f(core, now, log))?
        })?
    }

    fn read(&self, from: i64, max_records: i64) -> Result<Option<ReadBatches>, ShareRefusal> {
        let limits = read_limits(&self.settings, max_records);
        self.part.read(&self.state.remote, from, limits)
    }

    fn decode(&mut self, batch: &Batch, offset: i64) -> Result<Arc<Chunk>, RecordError> {
        let max_bytes = self.part.max_decompressed_bytes(&self.state);
        let chunk = Chunk::decode(batch, offset, self.settings.delay_header(), max_bytes);
        let bytes = chunk
            .as_ref()
            .map_or(batch.bytes().len(), |it| it.size_bytes);
        self.left_bytes = self.left_bytes.saturating_sub(bytes);
        self.loaded.bytes += bytes;
        chunk.map(Arc::new)
    }

    /// Fills the window.
    fn scan(&mut self) -> Result<(), ShareRefusal> {
        let mut next = self.step(next_scan);
        while let Some(scan) = next.filter(|_| self.left_bytes > 0) {
            if let Some(chunk) = self.memory.chunk_at(scan.from) {
                self.admit(scan.from, chunk.span, Content::Records(&chunk.facts));
            } else if let Some(read) = self.read(scan.from, scan.room)? {
                self.scan_batches(scan.from, read)?;
            }
            next = self.step(next_scan);
            if next.is_some_and(|next| next.from == scan.from) {
                break;
            }
            self.loaded.has_records = true;
        }
        Ok(())
    }

    fn scan_batches(&mut self, mut from: i64, mut read: ReadBatches) -> Result<(), ShareRefusal> {
        for batch in self.part.load_batches(from, &mut read)? {
            let header = batch.header();
            let whole = Span {
                base_offset: header.base_offset,
                last_offset: header.last_offset(),
            };
            let is_passed = if read.is_skipped(&batch) {
                self.left_bytes = self.left_bytes.saturating_sub(batch.bytes().len());
                self.admit(from, whole, Content::Skipped)
            } else {
                self.scan_records(from, &batch, whole)
            };
            if !is_passed || self.left_bytes == 0 {
                break;
            }
            from = header.next_offset();
        }
        Ok(())
    }

    /// Returns whether the scan has passed the whole batch.
    fn scan_records(&mut self, from: i64, batch: &Batch, whole: Span) -> bool {
        let chunk = match self.decode(batch, from) {
            Ok(chunk) => chunk,
            Err(error) => {
                let (share_partition, offset) = (self.part.key(), whole.base_offset);
                tracing::warn!(event = "queue_batch_unreadable", %share_partition, offset, %error, "a batch is delivered whole, because its keys and headers cannot be read");
                return self.admit(from, whole, Content::Unreadable);
            }
        };
        // The chunk is in the cache before its records are ready, and leaves again if all are finished.
        self.memory.insert(chunk.clone());
        let is_passed = self.admit(from, chunk.span, Content::Records(&chunk.facts));
        self.step(|core, _, _| {
            let is_needed =
                |it: &Chunk| core.has_unfinished(it.span.base_offset, it.span.last_offset);
            self.memory
                .free(chunk.span.base_offset, chunk.span.last_offset, is_needed);
            Some(())
        });
        is_passed && chunk.span.last_offset == whole.last_offset
    }

    fn admit(&self, from: i64, span: Span, content: Content<'_>) -> bool {
        let admitted =
            self.step(|core, now, _| Some(core.admit((from, span), content, &now.rules, now.time)));
        admitted == Some(true)
    }

    /// Decodes records again that have left the cache. A record that cannot be read now stays ready.
    fn reload(&mut self) {
        self.left_bytes = self.memory.max_load_bytes();
        let missing = self.step(|core, now, log| Some(misses(core, now, log, self.max_records)));
        for offset in missing.unwrap_or_default() {
            // The offloaded records come last, so a store that is slow or fails ends the work.
            if self.left_bytes == 0 || self.reload_one(offset).is_none() {
                return;
            }
            // A record that is not due gives the fetch no reason to look again.
            let is_ready = self.step(|core, _, _| Some(core.ready(offset).next()? == offset));
            self.loaded.has_records |= is_ready == Some(true);
        }
    }

    fn reload_one(&mut self, offset: i64) -> Option<()> {
        let mut chunk = self.memory.chunk_at(offset);
        if chunk.is_none() {
            let mut read = self.read(offset, 1).ok()??;
            let batches = self.part.load_batches(offset, &mut read).ok()?;
            let batch = batches.into_iter().next()?;
            if batch.header().base_offset <= offset {
                let Ok(decoded) = self.decode(&batch, offset) else {
                    // The batch was readable before. A new scan delivers it whole.
                    return self.step(|core, now, _| {
                        core.configure(now.settings.reading(), &now.rules, now.time);
                        None
                    });
                };
                self.memory.insert(decoded.clone());
                chunk = Some(decoded);
            }
        }
        if chunk.is_none_or(|chunk| chunk.record(offset).is_none()) {
            // Compaction has removed the record.
            self.step(|core, _, _| {
                core.drop_deleted(offset, offset);
                Some(())
            })?;
        }
        Some(())
    }
}
