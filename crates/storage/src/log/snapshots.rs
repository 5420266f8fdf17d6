//! The producer snapshots of a log. Without them, a truncation would have to read the log from its start to
//! rebuild producer state.
//!
//! A checkpoint writes one if there are producers or if there is more than one segment, so there is about
//! one for each segment. A snapshot at an offset is valid while the records before that offset are the
//! same, so a truncation removes the snapshots behind the new end. A snapshot is removed with the segment that it lies in.
//! Of the others, those stay that are about as far apart as they are from the log's end: some twenty in a long log.
//!
//! Invariants: the list changes only under the `checkpoint` lock; the snapshot that the checkpoint names is
//! never removed; the number kept grows with the logarithm of the log's length.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::context::LogContext;
use super::segments::Segments;
use crate::checkpoint::Checkpoint;
use crate::disk::{Disk, read_file, replace_file_named};
use crate::error::Result;
use crate::planted::{Fault, is_planted};
use crate::position::LogPosition;
use crate::producer_state::{self, AbortedFacts, Place, ProducerStates, Snapshot};
use crate::replay;
use crate::segment::{Segment, SegmentList};

/// Largest snapshot that is read.
const MAX_BYTES: u64 = 1 << 30;

/// The offsets of the snapshot files, ascending.
#[derive(Debug, Default)]
pub(super) struct Snapshots(Mutex<Vec<i64>>);

impl Snapshots {
    pub(super) fn new(mut offsets: Vec<i64>) -> Self {
        offsets.sort_unstable();
        offsets.dedup();
        Self(Mutex::new(offsets))
    }

    pub(super) fn note(&self, offset: i64) {
        let mut offsets = self.0.lock();
        if let Err(at) = offsets.binary_search(&offset) {
            offsets.insert(at, offset);
        }
    }

    pub(super) fn has(&self, offset: i64) -> bool {
        self.0.lock().binary_search(&offset).is_ok()
    }

    /// The snapshots at or before `offset`, newest first.
    fn up_to(&self, offset: i64) -> Vec<i64> {
        let offsets = self.0.lock();
        let before = offsets.iter().rev().filter(|at| **at <= offset);
        before.copied().collect()
    }

    /// Removes from the list, and returns, those for which `goes` is true.
    pub(super) fn take(&self, goes: impl Fn(i64) -> bool) -> Vec<i64> {
        self.0.lock().extract_if(.., |at| goes(*at)).collect()
    }

    /// Writes the snapshot at an offset durably, and adds it to the list. This also syncs the directory.
    pub(super) fn store(
        &self,
        context: &LogContext,
        offset: i64,
        snapshot: &Snapshot,
    ) -> Result<()> {
        replace_file_named(
            context.disk(),
            &path(context.dir(), offset),
            &snapshot.encode(),
        )?;
        self.note(offset);
        Ok(())
    }

    /// Removes the snapshots that are no longer needed. The caller holds the `checkpoint` lock.
    pub(super) fn prune(&self, context: &LogContext, segments: &Segments, checkpoint: &Checkpoint) {
        let first_base = segments.load()[0].base_offset();
        let ascending: Vec<_> = self.up_to(i64::MAX).into_iter().rev().collect();
        let unneeded = superfluous(&ascending, first_base, checkpoint.recovery_point);
        for offset in self.take(|at| Some(at) != checkpoint.snapshot && unneeded.contains(&at)) {
            // A file that cannot be removed only takes space; the next open lists it again.
            let _ = context.disk().remove_file(&path(context.dir(), offset));
        }
    }

    /// Rebuilds the producer state at `end`, which is in the segment with the index `last`, from the newest snapshot before it. The
    /// caller holds the `checkpoint` lock.
    pub(super) fn producers_before(
        &self,
        context: &LogContext,
        segments: &SegmentList,
        last: usize,
        end: LogPosition,
        checkpoint: &Checkpoint,
    ) -> Result<ProducerStates> {
        let found = self.newest_before(context, segments[0].base_offset(), end.offset);
        let (mut from, mut producers) = found.map_or(
            (segments[0].base_offset(), ProducerStates::default()),
            |(at, snapshot)| (at, snapshot.states),
        );
        let known = checkpoint.recovery_point;
        if checkpoint.snapshot.is_none() && (from..=end.offset).contains(&known) {
            // The checkpoint names no snapshot if there were no producers at the recovery point.
            (from, producers) = (known, ProducerStates::default());
        }
        let first = segments.containing(from);
        let position = match segments[first].find(from)? {
            Some(frame) => frame.position,
            None => segments[first].size(),
        };
        let range = (first, position)..(last, end.position);
        let mut producers = replay::resume(producers, segments, range)?.producers;
        locate_open_transactions(segments, &mut producers);
        Ok(producers)
    }

    /// The producers at the base offset of a segment.
    pub(super) fn at_segment_base(
        &self,
        context: &LogContext,
        segments: &SegmentList,
        at: usize,
        checkpoint: &Checkpoint,
    ) -> Result<Snapshot> {
        let base_offset = segments[at].base_offset();
        let base = LogPosition {
            offset: base_offset,
            segment: base_offset,
            position: 0,
        };
        Ok(Snapshot {
            states: self.producers_before(context, segments, at, base, checkpoint)?,
            ..Snapshot::default()
        })
    }

    /// The newest readable snapshot at or before `offset`. Snapshots before the first segment do not count:
    /// the records between would be missing.
    fn newest_before(
        &self,
        context: &LogContext,
        first_base: i64,
        offset: i64,
    ) -> Option<(i64, Snapshot)> {
        let read = |at| {
            let found = read_snapshot(context.disk(), context.dir(), at);
            if found.is_none() {
                let path = path(context.dir(), at);
                tracing::warn!(event = "log_rebuilt", path = %path.display(), "a snapshot of producers cannot be read, an older one is used");
            }
            Some((at, found?))
        };
        let candidates = self.up_to(offset).into_iter();
        candidates.take_while(|at| *at >= first_base).find_map(read)
    }
}

/// File name of the snapshot at an offset.
pub(super) fn file_name(offset: i64) -> String {
    format!("{offset:020}.snapshot")
}

/// Path of the snapshot at an offset.
pub(super) fn path(dir: &Path, offset: i64) -> PathBuf {
    dir.join(file_name(offset))
}

/// The snapshots (ascending) that a log from `first_base` to `end` does not need: those between two others
/// that are no further apart than the newer one is from the end. So a truncation reads about as much of the
/// log again as it removes. The oldest snapshot always stays.
fn superfluous(offsets: &[i64], first_base: i64, end: i64) -> Vec<i64> {
    let gone = offsets.partition_point(|at| *at < first_base);
    let (mut goes, rest) = (offsets[..gone].to_vec(), &offsets[gone..]);
    let mut newer = rest.last().copied().unwrap_or(end);
    for pair in rest.windows(2).rev().skip(1) {
        let (older, between) = (pair[0], pair[1]);
        if newer - older <= end - newer {
            goes.push(between);
        } else {
            newer = between;
        }
    }
    goes
}

/// The snapshot at an offset; `None` when it cannot be read.
pub(crate) fn read_snapshot(disk: &dyn Disk, dir: &Path, offset: i64) -> Option<Snapshot> {
    let bytes = read_file(disk, &dir.join(file_name(offset)), MAX_BYTES).ok()?;
    producer_state::decode(&bytes)
}

/// Finds the file positions of open transactions, which snapshots do not contain. If the log cannot be
/// read, a position stays unknown, and readers of committed records see nothing until the transaction ends.
pub(super) fn locate_open_transactions(segments: &SegmentList, producers: &mut ProducerStates) {
    for open in producers.unplaced() {
        let segment = &segments[segments.containing(open.first_offset)];
        if let Ok(Some(frame)) = segment.find(open.first_offset) {
            open.place = Some(Place {
                segment: segment.base_offset(),
                position: frame.position,
            });
        }
    }
}

/// The producer snapshot for the next open; `None` when there are neither producers nor aborted
/// transactions.
pub(super) fn snapshot_of(
    producers: &ProducerStates,
    active: Option<&Arc<Segment>>,
) -> Option<Snapshot> {
    let mut aborted: BTreeMap<i64, AbortedFacts> = BTreeMap::new();
    aborted.extend(
        active
            .into_iter()
            .map(|segment| (segment.base_offset(), segment.aborted_facts()))
            .filter(|(_, facts)| facts.entries > 0),
    );
    let forgets = is_planted(Fault::DroppedProducerSnapshot);
    (!producers.is_empty() || !aborted.is_empty()).then(|| Snapshot {
        states: if forgets {
            ProducerStates::default()
        } else {
            producers.clone()
        },
        aborted,
    })
}

#[cfg(test)]
mod tests {
    use super::superfluous;

    #[test]
    fn what_is_kept_is_as_far_apart_as_it_is_old() {
        let mut kept: Vec<i64> = Vec::new();
        for end in (0..100_000).step_by(100) {
            kept.push(end);
            let goes = superfluous(&kept, 0, end + 50);
            kept.retain(|at| !goes.contains(at));
            for cut in (0..end).step_by(777) {
                let from = kept.iter().rev().find(|at| **at <= cut).unwrap();
                let (read, gone) = (cut - from, end + 50 - cut);
                assert!(read <= gone + 200, "{read} for {gone} in {kept:?}");
            }
        }
        assert!(kept.len() < 20, "{kept:?}");
        assert_eq!(kept[0], 0, "the oldest one stays");
    }

    #[test]
    fn those_of_removed_segments_go() {
        assert_eq!(superfluous(&[10, 20, 30], 20, 31), [10]);
        assert_eq!(superfluous(&[10], 20, 31), [10]);
        assert_eq!(superfluous(&[], 20, 31), []);
    }
}
