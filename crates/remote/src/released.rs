//! The released segments of a manifest. Replicas may delete their records, so the store may have the only copy.
//!
//! Invariant: *the store has the outcome of each transaction with records in a released segment.*

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::index::{Aborted, Summary};
use crate::manifest::{Manifest, NotContiguous, RemoteSegment, SegmentName};

/// The fields that a segment gets with its release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Release {
    /// All its transactions have their markers before this offset.
    pub decided_at: i64,
    /// Those of its transactions that abort after it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aborted_later: Vec<Aborted>,
    /// The id of the cluster that has the object, if the segment is borrowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lender: Option<Arc<str>>,
    /// Whether an operator has given its records up. Readers skip its offsets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_forgotten: bool,
    /// The estimated size of the batches that count, if the object has further ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counted_bytes: Option<u64>,
}

impl Release {
    /// The release of a segment that ends at `end`. `aborted` has at least the aborted transactions that overlap it.
    pub fn new(end: i64, decided_at: i64, aborted: impl IntoIterator<Item = Aborted>) -> Self {
        let spans_end = |it: &Aborted| it.first_offset < end && it.last_offset >= end;
        Self {
            decided_at,
            aborted_later: aborted.into_iter().filter(spans_end).collect(),
            ..Self::default()
        }
    }
}

/// A released segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Released<'a> {
    /// Its entry.
    pub segment: &'a RemoteSegment,
    /// Its release.
    pub release: &'a Release,
}

impl Released<'_> {
    /// The facts from its index.
    pub fn summary(&self) -> Summary {
        self.segment.content.summary.unwrap_or_default()
    }

    /// The size of its batches for retention.
    pub fn counted_bytes(&self) -> u64 {
        match self.release.counted_bytes {
            _ if self.release.is_forgotten => 0,
            counted => counted.unwrap_or(self.segment.content.batch_bytes),
        }
    }

    /// Whether it should be an object of this cluster.
    pub fn has_own_object(&self) -> bool {
        self.release.lender.is_none() && !self.release.is_forgotten
    }
}

/// The last stable offset of a log, and its high watermark a moment later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Decided {
    /// The transactions with records before this offset have their markers before `high_watermark`.
    pub stable: i64,
    /// The high watermark.
    pub high_watermark: i64,
}

impl Manifest {
    /// Whether a listed segment is released.
    pub fn has_released(&self) -> bool {
        self.released().next().is_some()
    }

    /// The released segments, by offset.
    pub fn released(&self) -> impl DoubleEndedIterator<Item = Released<'_>> + Clone {
        self.released_from(i64::MIN)
    }

    /// The released segments that end after an offset.
    pub fn released_from(
        &self,
        offset: i64,
    ) -> impl DoubleEndedIterator<Item = Released<'_>> + Clone {
        let first = self
            .segments()
            .partition_point(|it| it.end_offset <= offset);
        let releases = self.released.get(first..).unwrap_or_default();
        let pairs = self.segments()[first..].iter().zip(releases);
        pairs.map(|(segment, release)| Released { segment, release })
    }

    /// The offset after the last released segment; the log start if there is none.
    pub fn released_end(&self) -> i64 {
        let last = self.released().next_back();
        last.map_or(self.log_start(), |last| last.segment.end_offset)
    }

    /// The segments that are not released.
    pub fn unreleased(&self) -> &[RemoteSegment] {
        let later = self.segments().get(self.released.len()..);
        later.unwrap_or_default()
    }

    /// The segments that can be released now, each with the offset before which its transactions have their markers.
    pub fn releasable(&self, decided: Decided) -> impl Iterator<Item = (Range<i64>, i64)> {
        let has_markers = decided.high_watermark <= self.remote_end();
        self.unreleased().iter().map_while(move |segment| {
            let decided_at = match segment.content.summary?.leaves_open {
                false => segment.end_offset,
                true if has_markers && segment.end_offset <= decided.stable => {
                    decided.high_watermark
                }
                true => return None,
            };
            Some((segment.offsets(), decided_at))
        })
    }

    /// The release for new segments in place of those with these offsets. `None` if they are not released.
    ///
    /// `aborted` has the committed aborts of the log, and `stable` is its last stable offset from a moment earlier. The log knows
    /// the outcomes before that offset. It may have lost later markers, so the releases keep those outcomes.
    pub fn release_of_replacement(
        &self,
        offsets: &Range<i64>,
        stable: i64,
        mut aborted: Vec<Aborted>,
    ) -> Option<Release> {
        let replaced = self.released_from(offsets.start);
        let replaced = replaced.take_while(|it| it.segment.name.base_offset < offsets.end);
        let decided_at = replaced.clone().map(|it| it.release.decided_at).max()?;
        for earlier in replaced.flat_map(|it| &it.release.aborted_later) {
            let is_same = |it: &Aborted| {
                (it.producer_id, it.first_offset) == (earlier.producer_id, earlier.first_offset)
            };
            if earlier.first_offset.max(self.log_start()) >= stable && !aborted.iter().any(is_same)
            {
                aborted.push(*earlier);
            }
        }
        Some(Release {
            decided_at,
            aborted_later: aborted,
            ..Release::default()
        })
    }

    /// Releases the first segment that is not released yet, if there is one.
    pub fn release_next(&mut self, release: Release) {
        if !self.unreleased().is_empty() {
            self.released.push(release);
        }
    }

    /// Continues the released segments up to an offset, with records that were given up.
    ///
    /// # Errors
    /// [`NotContiguous`], if a listed segment is not released.
    pub fn skip_to(&mut self, offset: i64) -> Result<(), NotContiguous> {
        let offsets = self.remote_end()..offset;
        if offsets.is_empty() {
            return Ok(());
        }
        let release = Release {
            decided_at: offset,
            is_forgotten: true,
            ..Release::default()
        };
        let segment = RemoteSegment::without_object(offsets, Summary::default());
        self.attach(segment, Some(release))
    }

    /// Gives up the records of a released segment.
    pub fn give_up_records(&mut self, name: SegmentName) {
        let place = self.segments().iter().position(|one| one.name == name);
        if let Some(release) = place.and_then(|at| self.released.get_mut(at)) {
            release.is_forgotten = true;
        }
    }

    /// The number of offsets in the gaps of recoveries, from one released offset to another.
    pub fn offsets_in_gaps(&self, offsets: &Range<i64>) -> i64 {
        let gaps = self.released_from(offsets.start);
        let gaps = gaps.filter_map(|it| it.summary().gaps);
        gaps.filter(|(_, end)| *end <= offsets.end)
            .map(|(count, end)| count.min(end - offsets.start).max(0))
            .sum()
    }

    /// Estimates the timestamp of a released record, in Unix ms. It assumes that the records of its segment are spread evenly.
    pub fn about_time_at(&self, offset: i64) -> Option<i64> {
        let (offsets, times_ms) = self.spans().find(|(offsets, _)| offset < offsets.end)?;
        Some(scale(offset, &offsets, &times_ms)).filter(|ms| *ms >= 0)
    }

    /// Estimates the first released offset with at least this timestamp, by the same assumption.
    pub fn about_offset_at(&self, time_ms: i64) -> Option<i64> {
        let (offsets, times_ms) = self.spans().find(|(_, times)| time_ms <= times.end)?;
        Some(scale(time_ms, &times_ms, &offsets))
    }

    /// The offsets of each released segment, and its times: from the largest timestamp before it to the largest one up to its end.
    fn spans(&self) -> impl Iterator<Item = (Range<i64>, Range<i64>)> {
        self.released().scan(-1, |largest_ms, it| {
            let end_ms = it.summary().max_timestamp_ms.max(*largest_ms);
            let before_ms = std::mem::replace(largest_ms, end_ms);
            let start_ms = if before_ms < 0 { end_ms } else { before_ms };
            Some((it.segment.offsets(), start_ms..end_ms))
        })
    }
}

/// The place in `to` that corresponds to a place in `from`.
fn scale(at: i64, from: &Range<i64>, to: &Range<i64>) -> i64 {
    let passed = u128::from(at.min(from.end).max(from.start).abs_diff(from.start));
    let all = u128::from(from.end.abs_diff(from.start).max(1));
    // The quotient is at most the length of `to`.
    let steps = passed * u128::from(to.end.abs_diff(to.start)) / all;
    to.start.saturating_add_unsigned(steps as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Content;

    /// Segments with ten offsets each, whose largest timestamps are 100 ms apart.
    fn manifest(leave_open: &[Option<bool>]) -> Manifest {
        let mut manifest = Manifest::default();
        for (at, leaves_open) in (0..).zip(leave_open) {
            let content = Content {
                summary: leaves_open.map(|leaves_open| Summary {
                    max_timestamp_ms: 100 * at + 100,
                    leaves_open,
                    gaps: None,
                }),
                ..Content::default()
            };
            manifest.append(10 * at..10 * at + 10, content).unwrap();
        }
        manifest
    }

    #[test]
    fn a_segment_with_an_open_transaction_waits_until_the_store_has_the_marker() {
        let manifest = manifest(&[Some(false), Some(true), Some(false), None]);
        for (stable, high_watermark, expected) in [
            (15, 40, vec![10]),
            (20, 41, vec![10]),
            (20, 25, vec![10, 25, 30]),
        ] {
            let decided = Decided {
                stable,
                high_watermark,
            };
            let found: Vec<_> = manifest.releasable(decided).map(|it| it.1).collect();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn a_segment_that_is_cut_counts_only_for_its_remaining_offsets() {
        let content = Content {
            batch_bytes: 1_000,
            ..Content::default()
        };
        let mut manifest = Manifest::default();
        manifest.append(0..10, content).unwrap();
        manifest.release_next(Release::default());
        let counted = |it: &Manifest| Vec::from_iter(it.released().map(|it| it.counted_bytes()));
        let rest = (
            manifest.new_segment(4..10, content),
            Some(Release::default()),
        );
        manifest.replace(vec![rest], 0).unwrap();
        assert_eq!(counted(&manifest), [400, 1_000]);
        manifest.truncate(1, 0);
        assert_eq!(counted(&manifest), [100]);
    }

    #[test]
    fn a_release_lists_the_transactions_that_abort_after_the_segment() {
        let aborted = [(3, 9), (4, 10), (10, 12)].map(|(first_offset, last_offset)| Aborted {
            first_offset,
            last_offset,
            producer_id: 1,
        });
        assert_eq!(Release::new(10, 13, aborted).aborted_later, aborted[1..2]);
    }

    #[test]
    fn a_replacement_keeps_an_abort_whose_marker_the_log_has_lost() {
        let abort_at = |last_offset| Aborted {
            first_offset: 4,
            last_offset,
            producer_id: 1,
        };
        let mut manifest = manifest(&[Some(true); 2]);
        manifest.release_next(Release::new(10, 20, [abort_at(15)]));
        assert_eq!(
            manifest.release_of_replacement(&(10..20), 20, Vec::new()),
            None
        );
        manifest.retire_unreleased(0);
        for (stable, in_log, expected) in [
            (4, vec![], vec![abort_at(15)]),
            (4, vec![abort_at(12)], vec![abort_at(12)]),
            // Compaction has removed the transaction.
            (20, vec![], vec![]),
        ] {
            let release = manifest.release_of_replacement(&(0..10), stable, in_log);
            assert_eq!(release, Some(Release::new(10, 20, expected)));
        }
    }

    #[test]
    fn estimates_lie_between_the_largest_timestamps_of_two_segments() {
        let mut manifest = manifest(&[Some(false); 3]);
        (0..2).for_each(|_| manifest.release_next(Release::default()));
        let times = [0, 15, 20].map(|offset| manifest.about_time_at(offset));
        assert_eq!(times, [Some(100), Some(150), None]);
        let offsets = [0, 150, 200, 201].map(|ms| manifest.about_offset_at(ms));
        assert_eq!(offsets, [Some(0), Some(15), Some(20), None]);
    }
}
