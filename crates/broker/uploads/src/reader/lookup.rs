//! Finds offloaded records by time. The manifest and the indexes have the largest timestamps, so few chunks are downloaded.
//! Unchecked batches are the [exception](super::record_times).

use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use dlog_broker_node::partitions::{Partition, Waiting};
use dlog_remote::{Manifest, Released};
use dlog_storage::{Log, StoredBatch, TimestampOffset};
use kafka_protocol::ResponseError;

use super::cache::{Loaded, Urgency};
use super::{Source, segment_at};
use crate::Remote;

/// Time limit for one download of a lookup. Clients ask again after the error.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

type Found = Result<Option<TimestampOffset>, ResponseError>;

impl Remote {
    /// The first offloaded record whose timestamp is at least `time_ms`.
    ///
    /// # Errors
    /// As [`super::read_records`].
    pub async fn offloaded_at(&self, partition: &Arc<Partition>, time_ms: i64) -> Found {
        if !may_have_offloaded(partition.log()?, time_ms) {
            return Ok(None);
        }
        let source = self.source(partition)?;
        source
            .first_at(&*source.whole_manifest().await?, time_ms)
            .await
    }

    /// The first offloaded record with the largest timestamp, if that is at least `least_ms`.
    ///
    /// # Errors
    /// As [`super::read_records`].
    pub async fn youngest_offloaded(&self, partition: &Arc<Partition>, least_ms: i64) -> Found {
        let least_ms = least_ms.max(0);
        if !may_have_offloaded(partition.log()?, least_ms) {
            return Ok(None);
        }
        let source = self.source(partition)?;
        let manifest = source.whole_manifest().await?;
        let largest_ms = source.largest_timestamp(&manifest, least_ms - 1).await?;
        match largest_ms >= least_ms {
            true => source.first_at(&manifest, largest_ms).await,
            false => Ok(None),
        }
    }
}

/// Whether a log may have an offloaded record with at least this timestamp.
fn may_have_offloaded(log: &Log, time_ms: i64) -> bool {
    let is_unchecked = log.log_start_offset() < log.unchecked_before();
    (log.offloaded_max_timestamp()).is_some_and(|header_ms| is_unchecked || header_ms >= time_ms)
}

impl Source<'_> {
    /// Waits for a value.
    async fn until<T>(&self, request: impl Fn() -> Loaded<T>) -> Result<T, ResponseError> {
        let waiting = Waiting::default();
        let loaded = async {
            loop {
                waiting.join(self.partition);
                if let Poll::Ready(result) = request() {
                    return result;
                }
                waiting.changed().await;
            }
        };
        let result = tokio::time::timeout(LOOKUP_TIMEOUT, loaded).await;
        result.unwrap_or(Err(ResponseError::KafkaStorageError))
    }

    /// The manifest, if it has all offloaded offsets.
    async fn whole_manifest(&self) -> Result<Arc<Manifest>, ResponseError> {
        let manifest = self.until(|| self.manifest()).await?;
        if !self.offsets.is_empty() {
            segment_at(&manifest, self.offsets.start)?;
            segment_at(&manifest, self.offsets.end - 1)?;
        }
        Ok(manifest)
    }

    /// The segments with offloaded records.
    pub(super) fn segments<'m>(&self, manifest: &'m Manifest) -> Vec<Released<'m>> {
        let released = manifest.released_from(self.offsets.start);
        let released = released.take_while(|it| it.segment.name.base_offset < self.offsets.end);
        released.filter(|it| !it.release.is_forgotten).collect()
    }

    /// The chunks of a segment that have offloaded records: the offsets of these records, and their time.
    pub(super) async fn chunks(
        &self,
        released: Released<'_>,
    ) -> Result<Vec<(Range<i64>, ChunkTime)>, ResponseError> {
        let index = self.until(|| self.index(released, Urgency::Now)).await?;
        let ends = index.chunks.iter().map(|it| it.end_offset);
        let starts = [released.segment.name.base_offset].into_iter().chain(ends);
        let chunks = starts.zip(&index.chunks).map(|(start, chunk)| {
            let offsets =
                start.max(self.offsets.start)..chunk.end_offset.min(self.end_of(released));
            let time = if offsets.start < self.unchecked_before {
                ChunkTime::Unknown
            } else if offsets == (start..chunk.end_offset) {
                ChunkTime::Exactly(chunk.max_timestamp_ms)
            } else {
                ChunkTime::AtMost(chunk.max_timestamp_ms)
            };
            (offsets, time)
        });
        Ok(chunks.filter(|(offsets, _)| !offsets.is_empty()).collect())
    }

    async fn first_at(&self, manifest: &Manifest, time_ms: i64) -> Found {
        for released in self.segments(manifest) {
            if released.summary().max_timestamp_ms < time_ms
                && self.bound_ms(released).await? < time_ms
            {
                continue;
            }
            for (offsets, time) in self.chunks(released).await? {
                let bound_ms = match time {
                    ChunkTime::Exactly(ms) | ChunkTime::AtMost(ms) => ms,
                    ChunkTime::Unknown => self.decoded_ms(released, &offsets).await?,
                };
                if bound_ms < time_ms {
                    continue;
                }
                let wanted = offsets.clone();
                let found = self.decode(released, &offsets, 0, move |batches| {
                    let mut results = batches.map(|batch| batch.first_at(&wanted, time_ms));
                    results.find_map(Result::transpose)
                });
                if let Some(found) = found.await? {
                    return found.map(Some).map_err(|_| ResponseError::InvalidRecord);
                }
            }
        }
        Ok(None)
    }

    /// The largest timestamp of the offloaded records, or `largest_ms` if that is larger.
    async fn largest_timestamp(
        &self,
        manifest: &Manifest,
        mut largest_ms: i64,
    ) -> Result<i64, ResponseError> {
        let mut segments = Vec::new();
        for released in self.segments(manifest) {
            segments.push((self.bound_ms(released).await?, released));
        }
        segments.sort_by_key(|(bound_ms, _)| std::cmp::Reverse(*bound_ms));
        for (bound_ms, released) in segments {
            if bound_ms <= largest_ms {
                break;
            }
            for (offsets, time) in self.chunks(released).await? {
                largest_ms = largest_ms.max(match time {
                    ChunkTime::Exactly(ms) => ms,
                    ChunkTime::AtMost(ms) if ms <= largest_ms => ms,
                    _ => self.decoded_ms(released, &offsets).await?,
                });
            }
        }
        Ok(largest_ms)
    }

    /// Calls `search` on a blocking thread, with the batches of one chunk that have these offsets. A download has up to `block_bytes`.
    pub(super) async fn decode<T: Send + 'static>(
        &self,
        released: Released<'_>,
        offsets: &Range<i64>,
        block_bytes: u64,
        search: impl FnOnce(&mut dyn Iterator<Item = StoredBatch<'_>>) -> Option<T> + Send + 'static,
    ) -> Result<Option<T>, ResponseError> {
        let Range { start, end } = *offsets;
        // A cached block may end before the chunk, at an earlier local start.
        let block = self.until(|| self.block_at(released, end - 1, block_bytes, Urgency::Now));
        let Some(block) = block.await? else {
            return Ok(None);
        };
        let max_decompressed_bytes = self.partition.log()?.config().max_decompressed_bytes;
        let found = self.reader.node.run_blocking(move || {
            let batches = block.batches_from(start);
            let batches = batches.take_while(|(header, _)| header.base_offset < end);
            search(&mut batches.map(|(header, place)| StoredBatch {
                header,
                bytes: block.batch(place),
                max_decompressed_bytes,
            }))
        });
        found.await.map_err(|_| ResponseError::KafkaStorageError)
    }
}

/// What the index says about the largest timestamp of the offloaded records in a chunk, in Unix ms.
#[derive(Clone, Copy)]
pub(super) enum ChunkTime {
    Exactly(i64),
    /// The chunk has other records, too.
    AtMost(i64),
    /// The chunk has unchecked batches.
    Unknown,
}
