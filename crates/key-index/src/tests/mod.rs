//! Compares searches with a scan of the whole log. In tests, hashes have five bits, and runs and reads have a few hundred bytes.

mod cases;
mod histories;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use dlog_storage::disk::{Disk, SimDisk};
use dlog_storage::record::{Batch, BatchBuilder, Compression, control::EndTxnMarker};
use dlog_storage::{
    AppendMode, CleanupPolicy, Committed, CompactionOptions, FlushPolicy, Flusher, Log, LogConfig,
    LogEnv, Threads, Unhurried,
};

use crate::{Error, Index, Indexer, Query, Scope, Search, Source, Step};

const INDEX_DIR: &str = "/index";

/// The offset, timestamp and value of a record.
type Found = (i64, i64, Option<Bytes>);

struct Local<'a>(&'a Log);

impl Source for Local<'_> {
    type Error = Error;

    fn read(&mut self, offset: i64, max_bytes: usize) -> Result<Poll<Committed>, Error> {
        Ok(Poll::Ready(self.0.read_committed(offset, max_bytes)?))
    }
}

/// A compacted log with its index.
struct Fixture {
    disk: SimDisk,
    log: Arc<Log>,
    indexer: Indexer,
    segment_bytes: u64,
    /// Rises with each record. It is part of each value, so a record that replaces another one differs from it.
    now_ms: i64,
}

impl Fixture {
    fn new(segment_bytes: u64) -> Self {
        Self::open(SimDisk::new(), segment_bytes, 0)
    }

    fn open(disk: SimDisk, segment_bytes: u64, now_ms: i64) -> Self {
        let env = LogEnv {
            disk: Arc::new(disk.clone()),
            flusher: Arc::new(Flusher::manual()),
            clock: Arc::new(|| 0),
            threads: Threads::System,
            take_lock: false,
            shared: Arc::default(),
        };
        let config = LogConfig {
            segment_bytes,
            index_interval_bytes: 100,
            flush: FlushPolicy::Os,
            retention_ms: None,
            delete_retention_ms: 50,
            cleanup: CleanupPolicy {
                delete: true,
                compact: true,
            },
            ..LogConfig::default()
        };
        let (log, _) = Log::open_with(&env, "/log", config).unwrap();
        let random = ([now_ms as u64, 7], (now_ms as u64) << 32);
        let indexer = Indexer::open(env.disk, INDEX_DIR.into(), &log, random).unwrap();
        Self {
            disk,
            log,
            indexer,
            segment_bytes,
            now_ms,
        }
    }

    fn reopen(self, crash: impl FnOnce(&SimDisk) -> SimDisk) -> Self {
        Self::open(crash(&self.disk), self.segment_bytes, self.now_ms + 1)
    }

    /// Appends a batch. A key that ends in `!` stands for a tombstone of the key without it.
    fn append_to(&mut self, mut builder: BatchBuilder, keys: &[Option<&[u8]>]) {
        for key in keys {
            self.now_ms += 1;
            let deleted = key.and_then(|key| key.strip_suffix(b"!"));
            let value = deleted.is_none().then(|| self.now_ms.to_string());
            let value = value.as_deref().map(str::as_bytes);
            builder
                .push(self.now_ms, deleted.or(*key), value, &[])
                .unwrap();
        }
        let mode = AppendMode::Leader {
            leader_epoch: 0,
            log_append_time: None,
        };
        self.log
            .append_batches(builder.build().unwrap(), mode)
            .unwrap();
    }

    fn append(&mut self, keys: &[&str]) {
        let keys: Vec<_> = keys.iter().map(|key| Some(key.as_bytes())).collect();
        self.append_to(
            BatchBuilder::new().compression(Compression::Lz4, None),
            &keys,
        );
    }

    fn compact(&self) {
        self.log.flush().unwrap();
        let options = CompactionOptions {
            map_bytes: 1 << 16,
            map_load_factor: 0.9,
            hash_key: [1, 2],
        };
        self.log.compact(self.now_ms, &options, &Unhurried).unwrap();
    }

    fn index_all(&mut self) {
        for scope in [Scope::RecentWithTail, Scope::Backlog, Scope::RecentWithTail] {
            while !self.indexer.is_idle(&self.log, scope) {
                self.indexer.step(&self.log, scope).unwrap();
            }
        }
    }

    fn files(&self) -> Vec<PathBuf> {
        let files = self.disk.list(Path::new(INDEX_DIR)).unwrap_or_default();
        files
            .iter()
            .map(|it| Path::new(INDEX_DIR).join(&it.name))
            .collect()
    }

    fn stable(&self) -> Range<i64> {
        self.log.log_start_offset()..self.log.last_stable_offset()
    }

    /// The committed records of a key. It decides by the end markers, not by the list of aborted transactions.
    fn scan(&self, key: &[u8]) -> Vec<Found> {
        let (mut found, mut open, stable) = (Vec::new(), Vec::<(i64, Found)>::new(), self.stable());
        let mut next = stable.start;
        loop {
            let slice = self
                .log
                .read_range(next, 0, dlog_storage::ReadLimit::End)
                .unwrap();
            let Some(batch) = Batch::split_first(&mut slice.to_bytes().unwrap()).unwrap() else {
                break;
            };
            let header = *batch.header();
            next = header.next_offset();
            if header.is_control() {
                let marker = EndTxnMarker::from_batch(&batch).unwrap();
                let ended = open.extract_if(.., |it| it.0 == header.producer_id);
                found.extend(
                    ended
                        .filter(|_| marker.is_some_and(|it| it.committed))
                        .map(|it| it.1),
                );
                continue;
            }
            for record in batch.records().unwrap().map(Result::unwrap) {
                if record.key.as_deref() == Some(key) && stable.contains(&record.offset) {
                    let record = (record.offset, record.timestamp_ms, record.value);
                    if header.is_transactional() {
                        open.push((header.producer_id, record));
                    } else {
                        found.push(record);
                    }
                }
            }
        }
        found.sort();
        found
    }

    /// Searches in pages, as a client does. Returns the records in the order of the search, and the bytes that it has read.
    fn search(
        &self,
        index: &Arc<Index>,
        query: Query,
        mut rest: Range<i64>,
        page_bytes: usize,
    ) -> (Vec<Found>, u64) {
        let (query, mut found, mut read_bytes) = (Arc::new(query), Vec::new(), 0);
        while !rest.is_empty() {
            let mut search = Search::new(
                query.clone(),
                (&self.log, Some(index.clone())),
                rest.clone(),
                page_bytes,
            );
            while search.step(&self.disk, &mut Local(&self.log)).unwrap() != Step::Finished {}
            assert!(search.matches.len() <= query.max_records);
            assert_ne!(search.rest(), rest, "each page makes progress");
            (rest, read_bytes) = (search.rest(), read_bytes + search.read_bytes);
            for batch in search.matches {
                let batch = Batch::from_bytes(batch.batch).unwrap();
                batch.verify_crc().unwrap();
                let records = batch.records().unwrap().map(Result::unwrap);
                found.extend(records.map(|it| (it.offset, it.timestamp_ms, it.value)));
            }
        }
        (found, read_bytes)
    }

    /// Checks the search for a key in both directions, and returns the most bytes that one of them has read.
    #[track_caller]
    fn check(&self, key: &[u8]) -> u64 {
        let read = [false, true].map(|is_newest_first| {
            let mut query = Query::new(Bytes::copy_from_slice(key));
            query.is_newest_first = is_newest_first;
            let (mut found, bytes) =
                self.search(&self.indexer.index(), query, self.stable(), usize::MAX);
            found.sort();
            (found, bytes)
        });
        let expected = self.scan(key);
        assert!(
            read.iter().all(|it| it.0 == expected),
            "{read:?} instead of {expected:?}"
        );
        read[0].1.max(read[1].1)
    }
}
