//! Decides which offsets lack a run, and which runs are merged.

use std::ops::Range;

use dlog_storage::Format;
use dlog_storage::layout::SegmentExtent;

use crate::entry::MAX_OFFSETS;
use crate::run::footer::Coverage;

/// The least number of runs that are merged while their segment is incomplete.
const MIN_MERGED_RUNS: usize = 4;

/// Offsets of one segment that no run covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    /// The base offset of the segment.
    pub(crate) segment: i64,
    pub(crate) offsets: Range<i64>,
    /// The positions between the neighbouring runs.
    pub(crate) positions: Range<u64>,
    /// Whether the gap is at the end of the active segment.
    pub(crate) is_tail: bool,
}

impl Gap {
    pub(crate) fn bytes(&self) -> u64 {
        self.positions.end.saturating_sub(self.positions.start)
    }
}

/// The gaps within the offsets that may be indexed, in order. Segments of the v1 format are never indexed.
pub(crate) fn gaps<'a>(
    segments: &[SegmentExtent],
    runs: impl Iterator<Item = &'a Coverage>,
    stable: &Range<i64>,
) -> Vec<Gap> {
    let (mut runs, mut gaps) = (runs.peekable(), Vec::new());
    for segment in segments.iter().filter(|it| it.format == Format::V2) {
        let base = segment.base_offset;
        let limit = stable.end.min(base.saturating_add(MAX_OFFSETS - 1));
        let (mut offset, mut position) = (base.max(stable.start), 0);
        let mut add = |offsets: Range<i64>, positions, is_tail| {
            if !offsets.is_empty() {
                gaps.push(Gap {
                    segment: base,
                    offsets,
                    positions,
                    is_tail,
                });
            }
        };
        while let Some(run) = runs.next_if(|run| run.segment <= base) {
            let end = run.offsets.start.min(limit);
            add(offset..end, position..run.positions.start, false);
            (offset, position) = (offset.max(run.offsets.end), run.positions.end);
        }
        let end = segment.end_offset.map_or(limit, |end| end.min(limit));
        add(
            offset..end,
            position..segment.bytes,
            segment.end_offset.is_none(),
        );
    }
    gaps
}

/// The adjacent runs that should be merged next, by their indexes. Each run comes with its number of entries.
///
/// A complete segment gets a single run. Otherwise a run is merged with its successors once they are as large as it is, so the
/// number of runs, and of the merges of each entry, is logarithmic.
pub(crate) fn next_merge(
    segments: &[SegmentExtent],
    runs: &[(&Coverage, u64)],
) -> Option<Range<usize>> {
    let mut start = 0;
    let are_adjacent =
        |a: &Coverage, b: &Coverage| a.segment == b.segment && a.offsets.end == b.offsets.start;
    for chain in runs.chunk_by(|a, b| are_adjacent(a.0, b.0)) {
        let (last, _) = chain[chain.len() - 1];
        let end = start + chain.len();
        let segment = segments.binary_search_by_key(&last.segment, |it| it.base_offset);
        let is_complete = segment.is_ok_and(|at| segments[at].end_offset == Some(last.offsets.end));
        if is_complete && chain.len() > 1 {
            return Some(start..end);
        }
        let mut later: u64 = chain.iter().map(|(_, entries)| entries).sum();
        let first = chain.iter().position(|(_, entries)| {
            later -= entries;
            *entries <= later
        });
        if let Some(first) = first.filter(|first| chain.len() - first >= MIN_MERGED_RUNS) {
            return Some(start + first..end);
        }
        start = end;
    }
    None
}
