//! The memory of all queues on a node: a budget for their windows, and a cache of decoded records.
//!
//! The cache drops a chunk when its records are finished, and the oldest chunk when it is full. *It always keeps the newest chunk*, so
//! that a fetch finds the records that were decoded for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dlog_metadata::configs::broker::BudgetValues;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::decode::Chunk;

/// The memory of one unfinished record: its run, the finished run behind it, and its places in the index.
const RECORD_BYTES: u64 = 256;

/// The budget lowers no window below this number of records.
const MIN_WINDOW: u64 = 100;

/// The most share-partitions that decode at the same time. Each holds one chunk outside the cache.
const MAX_DECODERS: usize = 4;

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct QueueMemory {
    window_records: u64,
    cache_bytes: usize,
    /// Number of [`PartMemory`] values.
    parts: AtomicU64,
    cache: Mutex<Cache>,
    decoders: Arc<Semaphore>,
}

/// The owner of a chunk, and its last offset.
type ChunkKey = (u64, i64);

#[derive(Debug, Default)]
struct Cache {
    /// Each chunk with its number.
    chunks: BTreeMap<ChunkKey, (u64, Arc<Chunk>)>,
    by_age: BTreeMap<u64, ChunkKey>,
    size_bytes: usize,
    /// Numbers both chunks and owners.
    last_number: u64,
}

impl Cache {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn remove(&mut self, key: ChunkKey) {
        if let Some((number, chunk)) = self.chunks.remove(&key) {
            self.by_age.remove(&number);
            self.size_bytes -= chunk.size_bytes;
        }
    }

    /// The chunks of an owner that end at `offset` or later.
    fn from(&self, owner: u64, offset: i64) -> impl Iterator<Item = &Arc<Chunk>> {
        let chunks = self.chunks.range((owner, offset)..=(owner, i64::MAX));
        chunks.map(|(_, (_, chunk))| chunk)
    }
}

impl QueueMemory {
    pub(super) fn new(budgets: &BudgetValues) -> Arc<Self> {
        Arc::new(Self {
            window_records: budgets.dlog_share_windows_bytes / RECORD_BYTES,
            cache_bytes: usize::try_from(budgets.dlog_share_cache_bytes).unwrap_or(usize::MAX),
            parts: AtomicU64::new(0),
            cache: Mutex::default(),
            decoders: Arc::new(Semaphore::new(MAX_DECODERS)),
        })
    }

    /// Adds a share-partition.
    pub(super) fn join(self: &Arc<Self>) -> Arc<PartMemory> {
        self.parts.fetch_add(1, Ordering::Relaxed);
        let owner = self.cache.lock().next_number();
        let all = self.clone();
        Arc::new(PartMemory { all, owner })
    }

    /// The size of the cached chunks.
    pub(super) fn cached_bytes(&self) -> usize {
        self.cache.lock().size_bytes
    }
}

/// The part of one share-partition. Its chunks leave the cache when it is dropped.
#[derive(Debug)]
pub(super) struct PartMemory {
    all: Arc<QueueMemory>,
    owner: u64,
}

impl PartMemory {
    /// The largest window that the budget allows now.
    pub(super) fn max_window(&self) -> i64 {
        let parts = self.all.parts.load(Ordering::Relaxed).max(1);
        i64::try_from((self.all.window_records / parts).max(MIN_WINDOW)).unwrap_or(i64::MAX)
    }

    /// The most bytes that one fetch may decode. More could displace its own records.
    pub(super) fn max_load_bytes(&self) -> usize {
        self.all.cache_bytes / 8
    }

    /// The cached chunk that covers an offset, or else the next one.
    pub(super) fn chunk_from(&self, offset: i64) -> Option<Arc<Chunk>> {
        self.all
            .cache
            .lock()
            .from(self.owner, offset)
            .next()
            .cloned()
    }

    /// The cached chunk that covers an offset.
    pub(super) fn chunk_at(&self, offset: i64) -> Option<Arc<Chunk>> {
        self.chunk_from(offset).filter(|chunk| chunk.covers(offset))
    }

    /// Waits until this share-partition may decode batches.
    pub(super) async fn decoding(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        self.all.decoders.clone().acquire_owned().await.ok()
    }

    pub(super) fn insert(&self, chunk: Arc<Chunk>) {
        let (mut cache, key) = (self.all.cache.lock(), (self.owner, chunk.span.last_offset));
        cache.remove(key);
        while cache.size_bytes + chunk.size_bytes > self.all.cache_bytes
            && let Some((_, &oldest)) = cache.by_age.first_key_value()
        {
            cache.remove(oldest);
        }
        let number = cache.next_number();
        cache.size_bytes += chunk.size_bytes;
        cache.by_age.insert(number, key);
        cache.chunks.insert(key, (number, chunk));
    }

    /// Drops the chunks that overlap `first..=last`, unless `is_needed` keeps them.
    pub(super) fn free(&self, first: i64, last: i64, is_needed: impl Fn(&Chunk) -> bool) {
        let mut cache = self.all.cache.lock();
        let overlapping = cache.from(self.owner, first);
        let overlapping = overlapping.take_while(|chunk| chunk.span.base_offset <= last);
        let unneeded = overlapping.filter(|chunk| !is_needed(chunk));
        for end in Vec::from_iter(unneeded.map(|chunk| chunk.span.last_offset)) {
            cache.remove((self.owner, end));
        }
    }
}

impl Drop for PartMemory {
    fn drop(&mut self) {
        self.all.parts.fetch_sub(1, Ordering::Relaxed);
        self.free(0, i64::MAX, |_| false);
    }
}
