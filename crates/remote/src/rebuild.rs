//! Finds the segments of a log among the objects of a partition, after the loss of its manifest.
//!
//! The objects include garbage, uploads of failed changes, and records that a later leader has replaced. The search goes backwards.
//! Each footer has the checksum of the batch before it, and the log has the leader epochs of all its offsets.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::index::{Aborted, Summary};
use crate::manifest::{LastBatch, Manifest, NotContiguous, RemoteSegment, SegmentName};
use crate::released::{Decided, Release};

/// A remote segment with an index, as its footer describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSegment {
    /// The entry that lists it.
    pub segment: RemoteSegment,
    /// The cluster that has the object, if that is another one.
    pub lender: Option<Arc<str>>,
    /// The last batch of the segment before it.
    pub previous: Option<LastBatch>,
    /// The aborted transactions in its footer.
    pub aborted: Vec<Aborted>,
    /// The time of its upload, in Unix ms.
    pub written_ms: i64,
}

/// Segments that cover a range of offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chain {
    /// The segments, by offset. Offsets without an object have an entry with a nil id.
    links: Vec<StoredSegment>,
}

impl Chain {
    /// Chooses segments for a range of offsets among those that agree with the log.
    pub fn find(candidates: &[StoredSegment], offsets: Range<i64>) -> Self {
        let mut by_end: BTreeMap<i64, Vec<&StoredSegment>> = BTreeMap::new();
        for candidate in candidates {
            let same_end = by_end.entry(candidate.segment.end_offset).or_default();
            same_end.push(candidate);
        }
        let lengths = candidates.iter().map(|it| {
            it.segment
                .end_offset
                .saturating_sub(it.segment.name.base_offset)
        });
        let longest = lengths.fold(0, i64::max);
        let (mut links, mut end, mut last) = (Vec::<StoredSegment>::new(), offsets.end, None);
        while end > offsets.start {
            let link =
                Self::best(&by_end, end..end.saturating_add(longest), last).unwrap_or_else(|| {
                    let before = by_end.range(..end).next_back();
                    let start = before.map_or(offsets.start, |(end, _)| offsets.start.max(*end));
                    missing(start..end, links.last())
                });
            (end, last) = (link.segment.name.base_offset, link.previous);
            links.push(link);
        }
        links.reverse();
        Self { links }
    }

    /// The best segment for the offsets before the first of `ends`, among those with these ends. One that ends there must have
    /// this last batch. One that goes on counts only up to there.
    fn best(
        by_end: &BTreeMap<i64, Vec<&StoredSegment>>,
        ends: Range<i64>,
        last: Option<LastBatch>,
    ) -> Option<StoredSegment> {
        let (end, rank) = (ends.start, |it: &&StoredSegment| {
            (it.lender.is_none(), it.written_ms)
        });
        let mut best_of_each_end = by_end.range(ends).filter_map(|(own_end, same_end)| {
            let fitting = same_end.iter().copied().filter(|it| {
                let is_linked = last.is_none_or(|last| last == it.segment.content.last);
                it.segment.name.base_offset < end && (is_linked || *own_end > end)
            });
            fitting.max_by_key(rank)
        });
        let found = match last {
            Some(_) => best_of_each_end.next(),
            // An older copy may have records that compaction has removed.
            None => best_of_each_end.rev().max_by_key(rank),
        };
        let mut link = StoredSegment::clone(found?);
        link.segment.end_offset = end;
        Some(link)
    }

    /// Whether the chain has this segment of its own cluster.
    pub fn has(&self, name: SegmentName) -> bool {
        let same = |it: &StoredSegment| it.segment.name == name && it.lender.is_none();
        let at = (self.links).partition_point(|it| it.segment.end_offset <= name.base_offset);
        self.links.get(at).is_some_and(same)
    }

    /// Whether the chain has objects for all these offsets, as far as they lie after its beginning.
    pub fn covers(&self, offsets: &Range<i64>) -> bool {
        let first = (self.links).partition_point(|it| it.segment.end_offset <= offsets.start);
        let links = self.links[first..].iter().map(|it| &it.segment);
        let mut overlapping = links.take_while(|it| it.name.base_offset < offsets.end);
        let end = self.links.last().map_or(0, |last| last.segment.end_offset);
        offsets.end <= end && overlapping.all(|it| !it.name.change.is_nil())
    }

    /// Lists the chain in a manifest without segments. It releases the segments with offloaded records, and those before the last
    /// stable offset: a follower may have offloaded them. `aborted` has the aborted transactions of the log.
    ///
    /// # Errors
    /// [`NotContiguous`], if the chain does not contain the log start of the manifest.
    pub fn list_in(
        &self,
        manifest: &mut Manifest,
        local_start: i64,
        decided: Decided,
        mut aborted: Vec<Aborted>,
    ) -> Result<(), NotContiguous> {
        aborted.extend(self.links.iter().flat_map(|it| &it.aborted));
        aborted.sort_unstable_by_key(|it| (it.first_offset, it.last_offset, it.producer_id));
        aborted.dedup();
        let (mut later, mut open) = (aborted.into_iter().peekable(), Vec::new());
        for link in &self.links {
            let (segment, end) = (link.segment, link.segment.end_offset);
            open.extend(std::iter::from_fn(|| {
                later.next_if(|it| it.first_offset < end)
            }));
            open.retain(|it: &Aborted| it.last_offset >= end);
            let is_closed = segment.content.summary.is_some_and(|it| !it.leaves_open);
            let decided_at = if is_closed {
                end
            } else {
                decided.high_watermark.max(end)
            };
            let release = Release {
                lender: link.lender.clone(),
                ..Release::new(end, decided_at, open.iter().copied())
            };
            let is_released = segment.name.base_offset < local_start || end <= decided.stable;
            manifest.attach(segment, is_released.then_some(release))?;
        }
        Ok(())
    }
}

/// The entry for offsets without an object. It expires with the segment after it.
fn missing(offsets: Range<i64>, next: Option<&StoredSegment>) -> StoredSegment {
    let next = next.and_then(|next| next.segment.content.summary);
    let summary = Summary {
        max_timestamp_ms: next.map_or(i64::MAX, |next| next.max_timestamp_ms),
        leaves_open: true,
        gaps: None,
    };
    StoredSegment {
        segment: RemoteSegment::without_object(offsets, summary),
        lender: None,
        previous: None,
        aborted: Vec::new(),
        written_ms: 0,
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    /// A segment with this id, which is also the checksum of its last batch and the time of its upload.
    fn stored(id: u32, offsets: Range<i64>, previous: Option<u32>) -> StoredSegment {
        let mark = |crc32c| LastBatch { epoch: 0, crc32c };
        let mut stored = missing(offsets, None);
        stored.segment.name.change = Uuid::from_u128(id.into());
        stored.segment.content.last = mark(id);
        (stored.previous, stored.written_ms) = (previous.map(mark), id.into());
        stored
    }

    fn listed(candidates: &[StoredSegment], offsets: Range<i64>) -> Manifest {
        let mut manifest = Manifest::default();
        manifest.restart_at(offsets.start, 0);
        let chain = Chain::find(candidates, offsets);
        chain
            .list_in(&mut manifest, 20, Decided::default(), Vec::new())
            .unwrap();
        manifest
    }

    fn ids(manifest: &Manifest) -> Vec<(u128, Range<i64>)> {
        let segments = manifest.segments().iter();
        (segments.map(|it| (it.name.change.as_u128(), it.offsets()))).collect()
    }

    #[test]
    fn the_checksums_choose_between_segments_with_the_same_offsets() {
        let candidates = [
            stored(1, 0..10, None),
            stored(2, 10..20, Some(1)),
            stored(8, 10..20, Some(1)),
            stored(3, 20..30, Some(2)),
        ];
        let manifest = listed(&candidates, 4..30);
        assert_eq!(ids(&manifest), [(1, 0..10), (2, 10..20), (3, 20..30)]);
        assert_eq!((manifest.log_start(), manifest.released_end()), (4, 20));
    }

    #[test]
    fn offsets_without_an_object_get_an_entry_and_a_longer_segment_counts_in_part() {
        let candidates = [stored(1, 2..17, None), stored(3, 15..20, Some(2))];
        let expected = [(0, 0..2), (1, 2..15), (3, 15..20), (0, 20..30)];
        assert_eq!(ids(&listed(&candidates, 0..30)), expected);
        let chain = Chain::find(&candidates, 0..30);
        assert!(chain.covers(&(2..20)) && !chain.covers(&(2..21)));
    }

    #[test]
    fn the_newest_copy_comes_before_a_segment_that_names_no_previous_batch() {
        let candidates = [
            stored(1, 0..16, None),
            stored(2, 0..20, None),
            stored(3, 15..20, None),
        ];
        assert_eq!(ids(&listed(&candidates, 0..20)), [(2, 0..15), (3, 15..20)]);
    }

    #[test]
    fn each_segment_gets_the_transactions_that_abort_in_later_ones() {
        let aborted = Aborted {
            first_offset: 5,
            last_offset: 25,
            producer_id: 7,
        };
        let mut candidates = [0, 10, 20].map(|base| stored(1, base..base + 10, None));
        candidates[2].aborted.push(aborted);
        let manifest = listed(&candidates, 0..30);
        let later: Vec<_> = (manifest.released().map(|it| &it.release.aborted_later)).collect();
        assert_eq!(later, [&[aborted], &[aborted]]);
    }
}
