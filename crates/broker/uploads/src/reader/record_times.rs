//! The timestamps of offloaded batches whose headers are [unchecked](dlog_storage::LogCore::unchecked_before), as their records have
//! them. The manifest and the indexes repeat the headers, so the chunks are downloaded and decoded when a search or retention reaches
//! them. The leader keeps the results in memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use dlog_remote::names::{last_part, parse_segment};
use dlog_remote::{Manifest, Released, SegmentName};
use dlog_storage::{MAX_HIDDEN_LEAD_MS, OffloadedSegment};
use kafka_protocol::ResponseError;

use super::Source;
use crate::Remote;
use crate::led::Led;

/// The size of a download, in bytes, unless the budget is small.
const BLOCK_BYTES: u32 = 4 << 20;

/// What the leader of a partition has learned about its unchecked segments.
#[derive(Debug, Default)]
pub(crate) struct RecordTimes {
    segments: BTreeMap<SegmentName, SegmentTimes>,
    /// Whether a task decodes segments for retention.
    is_decoding: bool,
}

#[derive(Debug, Default)]
struct SegmentTimes {
    /// The time of the upload, in Unix ms.
    written_ms: Option<i64>,
    /// The largest timestamp of the records from one offset to another.
    chunks: BTreeMap<(i64, i64), i64>,
    /// An offset, and the largest timestamp before it, as far as retention has decoded the segment.
    decoded: Option<(i64, i64)>,
}

impl Source<'_> {
    /// Calls `change` with what is known about a segment. A leader in its first moments remembers nothing.
    fn with_times<T>(&self, name: SegmentName, change: impl FnOnce(&mut SegmentTimes) -> T) -> T {
        match &self.led {
            Some(led) => change(led.record_times.lock().segments.entry(name).or_default()),
            None => change(&mut SegmentTimes::default()),
        }
    }

    /// A timestamp that no record of a segment exceeds.
    pub(super) async fn bound_ms(&self, released: Released<'_>) -> Result<i64, ResponseError> {
        let (name, header_ms) = (released.segment.name, released.summary().max_timestamp_ms);
        if name.base_offset.max(self.offsets.start) >= self.unchecked_before {
            return Ok(header_ms);
        }
        let written_ms = match self.with_times(name, |times| times.written_ms) {
            Some(written_ms) => written_ms,
            None => self.list_written_ms(released).await?,
        };
        Ok(header_ms.max(written_ms.saturating_add(MAX_HIDDEN_LEAD_MS)))
    }

    /// Learns the upload times of all segments in the directory of this one, and returns its own.
    async fn list_written_ms(&self, released: Released<'_>) -> Result<i64, ResponseError> {
        let object = self.object_name(released);
        let directory = object
            .rsplit_once('/')
            .map_or("", |(directory, _)| directory);
        let listed = self.reader.archive.store.list(directory).await;
        let mut own_ms = i64::MAX;
        for object in listed.map_err(|_| ResponseError::KafkaStorageError)? {
            let Some(name) = parse_segment(last_part(&object.name)) else {
                continue;
            };
            self.with_times(name, |times| times.written_ms = Some(object.written_ms));
            if name == released.segment.name {
                own_ms = object.written_ms;
            }
        }
        Ok(own_ms)
    }

    /// The largest timestamp of the records with these offsets, which lie in one chunk.
    pub(super) async fn decoded_ms(
        &self,
        released: Released<'_>,
        offsets: &Range<i64>,
    ) -> Result<i64, ResponseError> {
        let (name, key) = (released.segment.name, (offsets.start, offsets.end));
        if let Some(known_ms) = self.with_times(name, |times| times.chunks.get(&key).copied()) {
            return Ok(known_ms);
        }
        let is_unchecked = offsets.start < self.unchecked_before;
        let block_bytes = BLOCK_BYTES.min(self.reader.budget_bytes / 4) * u32::from(is_unchecked);
        let wanted = offsets.clone();
        let decoded = self.decode(released, offsets, block_bytes.into(), move |batches| {
            batches.map(|batch| batch.youngest_ms(&wanted)).max()
        });
        let youngest_ms = decoded.await?.unwrap_or(-1);
        if is_unchecked {
            self.with_times(name, |times| times.chunks.insert(key, youngest_ms));
        }
        Ok(youngest_ms)
    }

    /// Decodes the unchecked segments up to the first record whose timestamp is at least `kept_from_ms`.
    async fn decode_ages(
        &self,
        manifest: &Manifest,
        kept_from_ms: i64,
    ) -> Result<(), ResponseError> {
        for released in self.segments(manifest) {
            let name = released.segment.name;
            if name.base_offset >= self.unchecked_before {
                break;
            }
            if self.led.as_ref().is_some_and(|led| led.is_lost(name)) {
                continue;
            }
            let mut youngest_ms = -1;
            for (offsets, _) in self.chunks(released).await? {
                youngest_ms = youngest_ms.max(self.decoded_ms(released, &offsets).await?);
                self.with_times(name, |times| {
                    times.decoded = Some((offsets.end, youngest_ms));
                });
                if youngest_ms >= kept_from_ms {
                    return Ok(());
                }
            }
            let decoded = (self.end_of(released), youngest_ms);
            self.with_times(name, |times| times.decoded = Some(decoded));
        }
        Ok(())
    }
}

impl Led {
    fn is_lost(&self, name: SegmentName) -> bool {
        self.state.lock().broken.contains(&name)
    }
}

impl Remote {
    /// Replaces the timestamps of the unchecked `segments` of a manifest with those of their records. A segment whose age is not known
    /// yet counts as young, and a task begins to decode it. Returns whether there is such a segment.
    pub(crate) fn correct_ages(
        &self,
        led: &Arc<Led>,
        manifest: &Arc<Manifest>,
        segments: &mut [OffloadedSegment],
        now_ms: i64,
    ) -> bool {
        let (log_start, local_start) = (led.log.log_start_offset(), led.log.local_start_offset());
        led.record_times.lock().segments.retain(|name, _| {
            segments
                .first()
                .is_some_and(|first| name.base_offset >= first.base_offset)
        });
        let Some(kept_from_ms) = led.log.config().kept_from_ms(now_ms) else {
            return false;
        };
        let unchecked_before = led.log.unchecked_before();
        for segment in segments {
            if segment.base_offset.max(log_start) >= unchecked_before {
                break;
            }
            let released = manifest.released_from(segment.base_offset).next();
            // The headers are all that is left of a lost segment.
            let released =
                released.filter(|it| !it.release.is_forgotten && !led.is_lost(it.segment.name));
            if let Some(released) = released {
                let times = led.record_times.lock();
                let decoded = times
                    .segments
                    .get(&released.segment.name)
                    .and_then(|it| it.decoded);
                drop(times);
                match decoded {
                    Some((end, ms))
                        if ms >= kept_from_ms || end >= segment.end_offset.min(local_start) =>
                    {
                        segment.max_timestamp_ms = ms;
                    }
                    _ => {
                        segment.max_timestamp_ms = i64::MAX;
                        self.begin_decoding(led, manifest, kept_from_ms);
                        return true;
                    }
                }
            }
            if segment.max_timestamp_ms >= kept_from_ms {
                break;
            }
        }
        false
    }

    fn begin_decoding(&self, led: &Arc<Led>, manifest: &Arc<Manifest>, kept_from_ms: i64) {
        let Ok(source) = self.source(&led.partition) else {
            return;
        };
        if std::mem::replace(&mut led.record_times.lock().is_decoding, true) {
            return;
        }
        let (led, manifest, reader) = (led.clone(), manifest.clone(), source.reader.clone());
        // The manifest may be older than the local start, and then covers fewer offsets.
        let (offsets, unchecked_before) = (source.offsets, source.unchecked_before);
        source.reader.spawn(async move {
            let source = Source {
                reader,
                partition: &led.partition,
                led: Some(led.clone()),
                offsets,
                unchecked_before,
            };
            // The next run of retention tries again.
            if let Err(error) = source.decode_ages(&manifest, kept_from_ms).await {
                tracing::warn!(event = "retention_failed", topic = %led.partition.topic, partition = led.partition.index, %error, while_reading = "offloaded records", "retention failed");
            }
            led.record_times.lock().is_decoding = false;
        });
    }
}
