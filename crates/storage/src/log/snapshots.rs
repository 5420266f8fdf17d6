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

use std::path::Path;

use parking_lot::Mutex;

use super::LogCore;
use crate::checkpoint::Checkpoint;
use crate::disk::{Disk, read_file};
use crate::producer_state::{self, Snapshot};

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
    pub(super) fn up_to(&self, offset: i64) -> Vec<i64> {
        let offsets = self.0.lock();
        let before = offsets.iter().rev().filter(|at| **at <= offset);
        before.copied().collect()
    }

    /// Removes from the list, and returns, those for which `goes` is true.
    pub(super) fn take(&self, goes: impl Fn(i64) -> bool) -> Vec<i64> {
        self.0.lock().extract_if(.., |at| goes(*at)).collect()
    }
}

/// File name of the snapshot at an offset.
pub(super) fn file_name(offset: i64) -> String {
    format!("{offset:020}.snapshot")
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

impl LogCore {
    /// Removes the snapshots that are not needed any more. The caller holds the `checkpoint` lock.
    pub(super) fn thin_snapshots(&self, checkpoint: &Checkpoint) {
        let first_base = self.segments.load()[0].base_offset();
        let all = self.snapshots.up_to(i64::MAX);
        let ascending: Vec<_> = all.into_iter().rev().collect();
        let goes = superfluous(&ascending, first_base, checkpoint.recovery_point);
        let gone =
            (self.snapshots).take(|at| Some(at) != checkpoint.snapshot && goes.contains(&at));
        for offset in gone {
            // A file that cannot be removed only takes space; the next open lists it again.
            let _ = self.context.disk().remove_file(&self.snapshot_path(offset));
        }
    }

    /// The newest readable snapshot at or before `offset`. Snapshots before the first segment do not count:
    /// the records between would be missing.
    pub(super) fn snapshot_before(&self, offset: i64) -> Option<(i64, Snapshot)> {
        let first_base = self.segments.load()[0].base_offset();
        let candidates = self.snapshots.up_to(offset).into_iter();
        candidates
            .take_while(|at| *at >= first_base)
            .find_map(|at| Some((at, self.read_snapshot(at)?)))
    }

    fn read_snapshot(&self, offset: i64) -> Option<Snapshot> {
        let found = read_snapshot(self.context.disk(), self.context.dir(), offset);
        if found.is_none() {
            let path = self.snapshot_path(offset);
            tracing::warn!(event = "log_rebuilt", path = %path.display(), "a snapshot of producers cannot be read, an older one is used");
        }
        found
    }
}

/// The snapshot at an offset; `None` when it cannot be read.
pub(crate) fn read_snapshot(disk: &dyn Disk, dir: &Path, offset: i64) -> Option<Snapshot> {
    let bytes = read_file(disk, &dir.join(file_name(offset)), MAX_BYTES).ok()?;
    producer_state::decode(&bytes)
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
