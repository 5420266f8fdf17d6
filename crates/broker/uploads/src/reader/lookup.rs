//! Finds offloaded records by time. The manifest and the indexes have the largest timestamps, so few chunks are downloaded.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use dlog_broker_node::partitions::{Partition, Waiting};
use dlog_remote::{Chunk, Manifest, Released};
use dlog_storage::TimestampOffset;
use dlog_storage::record::{Batch, RecordError};
use kafka_protocol::ResponseError;

use super::block::Block;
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
        if partition.log()?.offloaded_max_timestamp() < Some(time_ms) {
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
        if partition.log()?.offloaded_max_timestamp() < Some(least_ms) {
            return Ok(None);
        }
        let source = self.source(partition)?;
        let manifest = source.whole_manifest().await?;
        let largest_ms = source.largest_timestamp(&manifest).await?;
        match largest_ms >= least_ms {
            true => source.first_at(&manifest, largest_ms).await,
            false => Ok(None),
        }
    }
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
    fn segments<'m>(&self, manifest: &'m Manifest) -> Vec<Released<'m>> {
        let released = manifest.released_from(self.offsets.start);
        let released = released.take_while(|it| it.segment.name.base_offset < self.offsets.end);
        released.filter(|it| !it.release.is_forgotten).collect()
    }

    /// The chunks of a segment that have offloaded records, each with its first offset.
    async fn chunks(&self, released: Released<'_>) -> Result<Vec<(i64, Chunk)>, ResponseError> {
        let index = self.until(|| self.index(released, Urgency::Now)).await?;
        let ends = index.chunks.iter().map(|it| it.end_offset);
        let starts = [released.segment.name.base_offset].into_iter().chain(ends);
        let chunks = starts.zip(index.chunks.iter().copied());
        let is_offloaded = |(start, chunk): &(i64, Chunk)| {
            *start < self.end_of(released) && chunk.end_offset > self.offsets.start
        };
        Ok(chunks.filter(is_offloaded).collect())
    }

    async fn first_at(&self, manifest: &Manifest, time_ms: i64) -> Found {
        for released in self.segments(manifest) {
            if released.summary().max_timestamp_ms < time_ms {
                continue;
            }
            for (start, chunk) in self.chunks(released).await? {
                if chunk.max_timestamp_ms >= time_ms
                    && let Some(found) = self
                        .records(released, start, &chunk, time_ms, 1)
                        .await?
                        .pop()
                {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// The largest timestamp of the offloaded records. Only the first and the last chunk can have other records, too.
    async fn largest_timestamp(&self, manifest: &Manifest) -> Result<i64, ResponseError> {
        let mut largest_ms = -1;
        let mut segments = self.segments(manifest);
        segments.sort_by_key(|it| std::cmp::Reverse(it.summary().max_timestamp_ms));
        for released in segments {
            if released.summary().max_timestamp_ms <= largest_ms {
                break;
            }
            for (start, chunk) in self.chunks(released).await? {
                if self.offsets.start <= start && chunk.end_offset <= self.end_of(released) {
                    largest_ms = largest_ms.max(chunk.max_timestamp_ms);
                } else if chunk.max_timestamp_ms > largest_ms {
                    let records = self
                        .records(released, start, &chunk, largest_ms + 1, usize::MAX)
                        .await?;
                    largest_ms = records
                        .iter()
                        .fold(largest_ms, |most, it| most.max(it.timestamp_ms));
                }
            }
        }
        Ok(largest_ms)
    }

    /// The first offloaded records of a chunk whose timestamps are at least `time_ms`.
    async fn records(
        &self,
        released: Released<'_>,
        start: i64,
        chunk: &Chunk,
        time_ms: i64,
        most: usize,
    ) -> Result<Vec<TimestampOffset>, ResponseError> {
        let (from, end) = (
            start.max(self.offsets.start),
            chunk.end_offset.min(self.end_of(released)),
        );
        // A cached block may end before the chunk, at an earlier local start.
        let block = self
            .until(|| self.block_at(released, end - 1, 0, Urgency::Now))
            .await?;
        let Some(block) = block else {
            return Ok(Vec::new());
        };
        let find = move || records_in(&block, from..end, time_ms, most);
        let found = self.reader.node.run_blocking(find).await;
        let found = found.map_err(|_| ResponseError::KafkaStorageError)?;
        found.map_err(|_| ResponseError::CorruptMessage)
    }
}

/// Unpacks the batches that may have such records.
fn records_in(
    block: &Block,
    offsets: std::ops::Range<i64>,
    time_ms: i64,
    most: usize,
) -> Result<Vec<TimestampOffset>, RecordError> {
    let mut found = Vec::new();
    let batches = block.batches_from(offsets.start);
    let batches = batches.take_while(|(header, _)| header.base_offset < offsets.end);
    for (header, place) in batches.filter(|(header, _)| header.max_timestamp >= time_ms) {
        for record in Batch::from_bytes(block.batch(place))?.records()? {
            let record = record?;
            if offsets.contains(&record.offset) && record.timestamp_ms >= time_ms {
                found.push(TimestampOffset {
                    timestamp_ms: record.timestamp_ms,
                    offset: record.offset,
                    leader_epoch: header.partition_leader_epoch,
                });
            }
            if found.len() == most {
                return Ok(found);
            }
        }
    }
    Ok(found)
}
