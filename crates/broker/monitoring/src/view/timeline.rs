//! Estimates the offsets of partitions at many times, for the timeline of a topic.
//!
//! The offset at a time is the one that it would have if the log were sorted by timestamp. The difference of two is therefore the
//! number of offsets between two times.

mod sampling;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_context::BrokerState;
use dlog_metadata::TopicImage;
use dlog_storage::record::Batch;
use dlog_storage::{Log, ReadLimit, UnpackedTimes};
use dlog_view::questions::{MAX_LOOKUPS, ViewAnswer, ViewRequest};
use futures_util::future::join_all;
use tokio::time::Instant;
use uuid::Uuid;

use self::sampling::Counts;
use super::questions::{LOG_TIMEOUT, ask};

/// Time limit of the lookups for one answer. It leaves time for a second question on the same connection. Batches are unpacked only
/// in its first half.
const LOOKUP_TIME: Duration = Duration::from_millis(LOG_TIMEOUT.as_millis() as u64 * 2 / 5);

/// The error of an estimate grows with the time that its batch spans. A batch is unpacked if it has at most this size for each
/// bucket of that time.
const UNPACKED_BYTES_PER_BUCKET: f64 = (4 << 20) as f64;

/// Limit of the bytes that the samples of one request read and decompress. The last batch may exceed it.
const SAMPLED_BYTES: usize = 16 << 20;

/// The size of one sample, unless its first batch is larger.
const SAMPLE_BYTES: usize = 16 << 10;

/// The offsets at ascending times, by partition. Partitions whose leader does not answer in time are left out.
pub async fn offsets_at(
    state: &Arc<BrokerState>,
    topic: &TopicImage,
    partitions: &[i32],
    times_ms: &[i64],
) -> BTreeMap<i32, Vec<i64>> {
    let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        if let Some(leader) = topic.partition(*partition).and_then(|it| it.leader) {
            by_leader.entry(leader).or_default().push(*partition);
        }
    }
    let asking = by_leader
        .into_iter()
        .map(|(leader, partitions)| async move {
            let request = ViewRequest::OffsetsAt {
                topic: topic.id,
                partitions,
                times_ms: times_ms.to_vec(),
            };
            match ask(state, leader, &request).await {
                Some(ViewAnswer::OffsetsAt(found)) => found,
                _ => Vec::new(),
            }
        });
    let found = join_all(asking).await.into_iter().flatten();
    found.filter(|it| it.1.len() == times_ms.len()).collect()
}

/// The answer for partitions that this node leads.
pub(super) fn here(
    state: &BrokerState,
    topic: Uuid,
    partitions: &[i32],
    times_ms: &[i64],
) -> Vec<(i32, Vec<i64>)> {
    let (topic, began) = (state.partitions.topic_by_id(topic), Instant::now());
    let step_ms = match times_ms {
        [_, one, next, ..] => one.abs_diff(*next),
        _ => u64::MAX,
    };
    let should_unpack = |span_ms: u64, bytes: u64| {
        let worth_bytes = UNPACKED_BYTES_PER_BUCKET * span_ms as f64 / step_ms as f64;
        bytes as f64 <= worth_bytes && began.elapsed() < LOOKUP_TIME / 2
    };
    let look_up_all = |index: &i32| {
        let partition = topic.as_ref()?.partition(*index).filter(|it| it.leads())?;
        let log = partition.log().ok()?;
        let mut last = UnpackedTimes::default();
        let whole = state.remote.whole_log(partition, log);
        let mut on_disk = |time_ms: i64| {
            // In an ordered log both ends are exact, and so is the sum of the buckets.
            if [times_ms.first(), times_ms.last()].contains(&Some(&time_ms)) {
                let found = log.offset_for_timestamp(time_ms).ok()?;
                return Some(found.map_or_else(|| log.high_watermark(), |it| it.offset));
            }
            log.offset_at_with(time_ms, &mut last, should_unpack).ok()
        };
        let look_up = |time_ms: i64| {
            if began.elapsed() >= LOOKUP_TIME {
                return None;
            }
            whole.about_offset_at(time_ms, || on_disk(time_ms))
        };
        let indexed = ascending(times_ms, look_up)?;
        let readable = log.local_start_offset()..log.high_watermark();
        Some((*index, log, Counts::new(times_ms, &indexed, &readable)))
    };
    let partitions = partitions.iter().take(MAX_LOOKUPS / times_ms.len().max(1));
    let mut found = Vec::from_iter(partitions.filter_map(look_up_all));
    // Partitions take turns, so that they share the limits.
    let (mut turns, mut read_bytes) = (VecDeque::from_iter(0..found.len()), 0);
    while read_bytes < SAMPLED_BYTES
        && began.elapsed() < LOOKUP_TIME
        && let Some(turn) = turns.pop_front()
    {
        let (_, log, counts) = &mut found[turn];
        if let Some(bytes) = sample(log, counts) {
            read_bytes += bytes.max(SAMPLE_BYTES / 4);
            turns.push_back(turn);
        }
    }
    let offsets = |(index, _, counts): (i32, _, Counts<'_>)| (index, counts.into_offsets());
    found.into_iter().map(offsets).collect()
}

/// Adds one sample to the counts, and returns its size. `None` if they are exact, or the log cannot be read there.
fn sample(log: &Log, counts: &mut Counts<'_>) -> Option<usize> {
    let offset = counts.next_offset()?;
    let slice = log.read_range(offset, SAMPLE_BYTES, ReadLimit::Acknowledged);
    let mut bytes = slice.ok()?.to_bytes().ok()?;
    let (mut records, mut read_bytes) = (Vec::new(), 0);
    while read_bytes < SAMPLE_BYTES
        && let Some(batch) = Batch::split_first(&mut bytes).ok()?
    {
        let mut reader = batch.reader(SAMPLED_BYTES).ok()?;
        while let Some(record) = reader.next_summary().ok()? {
            records.push((record.offset, record.timestamp_ms));
        }
        read_bytes += reader.bytes_read().max(batch.bytes().len());
        // Compaction may have removed the last records of the batch, or all of them.
        let header = batch.header();
        let last_offset = header.next_offset() - 1;
        if records.last().is_none_or(|it| it.0 < last_offset) {
            records.push((last_offset, header.max_timestamp));
        }
    }
    counts.add(offset, &records);
    (!records.is_empty()).then_some(read_bytes)
}

/// Looks up all times. A range of times whose ends have the same offset needs no further lookups.
fn ascending(times_ms: &[i64], mut look_up: impl FnMut(i64) -> Option<i64>) -> Option<Vec<i64>> {
    let last = times_ms.len().checked_sub(1)?;
    let mut offsets = vec![look_up(times_ms[0])?; last + 1];
    offsets[last] = look_up(times_ms[last])?.max(offsets[0]);
    let mut ranges = vec![(0, last)];
    while let Some((from, to)) = ranges.pop() {
        let (low, high, middle) = (offsets[from], offsets[to], from.midpoint(to));
        if low == high {
            offsets[from..to].fill(low);
        } else if middle > from {
            // The log may change between two lookups.
            offsets[middle] = look_up(times_ms[middle])?.clamp(low, high);
            ranges.extend([(from, middle), (middle, to)]);
        }
    }
    Some(offsets)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::ascending;

    #[test]
    fn times_without_records_between_them_cost_no_lookup() {
        let (times, lookups) = (Vec::from_iter(0..=240), Cell::new(0));
        let offset_at = |time: i64| time.clamp(100, 104) * 10;
        let found = ascending(&times, |time| {
            lookups.set(lookups.get() + 1);
            Some(offset_at(time))
        });
        assert_eq!(found, Some(times.iter().copied().map(offset_at).collect()));
        assert!(lookups.get() < 20, "{lookups:?}");
        assert_eq!(
            (ascending(&[], Some), ascending(&[7], Some)),
            (None, Some(vec![7]))
        );
    }
}
