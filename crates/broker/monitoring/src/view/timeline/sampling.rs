//! Counts the offsets of a partition by the timestamps of their records, from samples. Pure.
//!
//! The time index only knows the highest timestamp up to each offset, so it places a backfilled record in a later bucket than its
//! own. The index therefore provides the first guess, and each sample replaces a part of that guess with exact counts. The result
//! is exact once all offsets were sampled.

use std::ops::Range;

/// Unsampled offsets whose two ends lie in different buckets count this many times when the next sample is chosen.
const BOUNDARY_WEIGHT: i64 = 16;

/// Offsets that were not sampled. They are assumed to be spread evenly between the buckets of their two ends.
struct Unsampled {
    offsets: Range<i64>,
    first_bucket: usize,
    last_bucket: usize,
}

/// The counts of one partition. Bucket `n` ends before `times_ms[n]`, and a last bucket contains all later records.
pub(super) struct Counts<'a> {
    times_ms: &'a [i64],
    /// The offsets before this one are older than the first time.
    start: i64,
    counted: Vec<i64>,
    unsampled: Vec<Unsampled>,
}

impl<'a> Counts<'a> {
    /// `indexed` has the offset that the time index gives for each time. Only `readable` offsets can be sampled, and they extend to
    /// the end of the log.
    pub(super) fn new(times_ms: &'a [i64], indexed: &[i64], readable: &Range<i64>) -> Self {
        let mut counts = Self {
            times_ms,
            start: indexed.first().copied().unwrap_or(readable.end),
            counted: vec![0; times_ms.len() + 1],
            unsampled: Vec::new(),
        };
        let ends = indexed.iter().skip(1).chain([&readable.end]);
        for (bucket, (&from, &to)) in (1..).zip(indexed.iter().zip(ends)) {
            let first_readable = readable.start.min(to).max(from);
            counts.counted[bucket] += first_readable - from;
            counts.keep(first_readable..to, bucket, bucket);
        }
        counts
    }

    /// The offset at which a sample would help most; `None` if the counts are exact.
    pub(super) fn next_offset(&self) -> Option<i64> {
        let doubt = |it: &&Unsampled| {
            let length = it.offsets.end - it.offsets.start;
            if it.first_bucket == it.last_bucket {
                length
            } else {
                length.saturating_mul(BOUNDARY_WEIGHT)
            }
        };
        let offsets = &self.unsampled.iter().max_by_key(doubt)?.offsets;
        Some(offsets.start.midpoint(offsets.end - 1))
    }

    /// Adds the sample that was read at `offset`: the offset and the timestamp of consecutive records. An offset without a record
    /// counts with the next record.
    pub(super) fn add(&mut self, offset: i64, records: &[(i64, i64)]) {
        let (Some(first), Some(last)) = (records.first(), records.last()) else {
            return;
        };
        let sampled = offset.min(first.0)..offset.max(last.0) + 1;
        let overlaps =
            |it: &mut Unsampled| it.offsets.start < sampled.end && sampled.start < it.offsets.end;
        for range in Vec::from_iter(self.unsampled.extract_if(.., overlaps)) {
            let Range { start, end } = range.offsets;
            let (from, to) = (start.max(sampled.start), end.min(sampled.end));
            let (mut next, mut buckets) = (from, None);
            let mut rest = records[records.partition_point(|it| it.0 < from)..].iter();
            while next < to {
                let (offset, time_ms) = rest.next().copied().unwrap_or((to, last.1));
                let bucket = self.times_ms.partition_point(|it| *it <= time_ms);
                let after = to.min(offset + 1).max(next);
                self.counted[bucket] += after - next;
                buckets = Some((buckets.map_or(bucket, |(first, _)| first), bucket));
                next = after;
            }
            if let Some((first_bucket, last_bucket)) = buckets {
                self.keep(start..from, range.first_bucket, first_bucket);
                self.keep(to..end, last_bucket, range.last_bucket);
            }
        }
    }

    fn keep(&mut self, offsets: Range<i64>, first_bucket: usize, last_bucket: usize) {
        if !offsets.is_empty() {
            self.unsampled.push(Unsampled {
                offsets,
                first_bucket,
                last_bucket,
            });
        }
    }

    /// The offset that each time would have if the log were sorted by timestamp.
    pub(super) fn into_offsets(mut self) -> Vec<i64> {
        for range in &self.unsampled {
            let (one, other) = (range.first_bucket, range.last_bucket);
            let buckets = &mut self.counted[one.min(other)..=one.max(other)];
            let mut rest = range.offsets.end - range.offsets.start;
            for (remaining, count) in (1..=buckets.len() as i64).rev().zip(buckets) {
                let share = rest / remaining;
                (*count, rest) = (*count + share, rest - share);
            }
        }
        let counts = self.counted.iter().take(self.times_ms.len());
        let sums = counts.scan(self.start, |offset, count| {
            *offset += count;
            Some(*offset)
        });
        sums.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Counts;

    const TIMES_MS: [i64; 11] = [0, 100, 200, 300, 400, 500, 600, 700, 800, 900, 1000];

    /// The offsets at [`TIMES_MS`] after at most so many samples of 10 records. `log` has the offset and the time of each record.
    fn sampled(log: &[(i64, i64)], local_start: i64, samples: usize) -> Vec<i64> {
        let end = log.last().unwrap().0 + 1;
        let indexed = TIMES_MS.map(|ms| log.iter().find(|it| it.1 >= ms).map_or(end, |it| it.0));
        let mut counts = Counts::new(&TIMES_MS, &indexed, &(local_start..end));
        for _ in 0..samples {
            let Some(offset) = counts.next_offset() else {
                break;
            };
            assert!(offset >= local_start);
            let at = log.partition_point(|it| it.0 < offset);
            counts.add(offset, log.chunks(10).nth(at / 10).unwrap());
        }
        counts.into_offsets()
    }

    fn log_of(times_ms: impl IntoIterator<Item = i64>) -> Vec<(i64, i64)> {
        (0..).zip(times_ms).collect()
    }

    fn exact(log: &[(i64, i64)]) -> [i64; 11] {
        TIMES_MS.map(|ms| log.iter().filter(|it| it.1 < ms).count() as i64)
    }

    #[test]
    fn a_log_that_is_read_completely_is_counted_exactly_in_any_order() {
        let log = log_of((0..500).map(|at| at * 7919 % 1200 - 100));
        assert_eq!(sampled(&log, 0, usize::MAX), exact(&log));
    }

    #[test]
    fn samples_do_not_change_the_counts_of_an_ordered_log() {
        let log = log_of((0..5000).map(|at| at * at / 20_000));
        for samples in [0, 1, 30] {
            assert_eq!(sampled(&log, 0, samples), exact(&log));
        }
    }

    #[test]
    fn few_samples_spread_a_large_backfill_over_its_buckets() {
        let backfill = (0..100_000).map(|at| at / 100);
        let log = log_of([999].into_iter().chain(backfill));
        for pair in sampled(&log, 0, 60).windows(2) {
            assert!((9000..11_000).contains(&(pair[1] - pair[0])), "{pair:?}");
        }
    }

    #[test]
    fn offloaded_offsets_keep_their_bucket_and_compacted_ones_count_with_the_next_record() {
        let log = [(0, 950), (1, 50), (2, 50), (9, 150), (10, 250)];
        let offsets = sampled(&log, 2, usize::MAX);
        assert_eq!(offsets, [0, 1, 8, 9, 9, 9, 9, 9, 9, 9, 11]);
    }
}
