//! The list of the remote segments of a partition, and its changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use uuid::Uuid;

/// Age from which a segment that the manifest does not name counts as an orphan, in ms. No change takes that long.
const ORPHAN_AGE_MS: i64 = 24 * 60 * 60 * 1000;

/// The name of a remote segment within its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentName {
    /// The first offset that the segment covers.
    pub base_offset: i64,
    /// The id of the change for which it was uploaded.
    pub change: Uuid,
}

/// A remote segment, as the manifest lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RemoteSegment {
    /// Its name.
    pub name: SegmentName,
    /// The offset after its last record that counts. After a truncation the object has further ones.
    pub end_offset: i64,
    /// Size of the object.
    pub size_bytes: u64,
}

/// A segment that is empty, or does not begin at the remote end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a segment with the offsets {offsets:?} does not continue at the remote end, {remote_end}")]
pub struct NotContiguous {
    /// The offsets of the segment.
    pub offsets: Range<i64>,
    /// The remote end.
    pub remote_end: i64,
}

/// The remote segments of a partition. The default stands for a partition without a stored manifest.
///
/// The segments cover all offsets from the log start to the remote end. Garbage never becomes a listed segment again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Manifest {
    pub(crate) leader_epoch: i32,
    pub(crate) change: Uuid,
    log_start: i64,
    segments: Vec<RemoteSegment>,
    /// With the time at which each segment became garbage, in Unix ms.
    garbage: BTreeMap<SegmentName, i64>,
}

impl Manifest {
    /// The id of the last change.
    pub fn change(&self) -> Uuid {
        self.change
    }

    /// The first offset that counts. The first segment may begin before it.
    pub fn log_start(&self) -> i64 {
        self.log_start
    }

    /// The offset up to which the segments have all records.
    pub fn remote_end(&self) -> i64 {
        self.segments
            .last()
            .map_or(self.log_start, |last| last.end_offset)
    }

    /// The segments, by offset.
    pub fn segments(&self) -> &[RemoteSegment] {
        &self.segments
    }

    /// Lists a segment for the offsets from the remote end on. Returns the name under which it must be uploaded before this
    /// manifest is written.
    ///
    /// # Errors
    /// [`NotContiguous`].
    pub fn append(
        &mut self,
        offsets: Range<i64>,
        size_bytes: u64,
    ) -> Result<SegmentName, NotContiguous> {
        let remote_end = self.remote_end();
        if offsets.start != remote_end || offsets.is_empty() {
            return Err(NotContiguous {
                offsets,
                remote_end,
            });
        }
        let name = SegmentName {
            base_offset: offsets.start,
            change: self.change,
        };
        // This change may have listed and retired the same name. No stored manifest has it as garbage.
        self.garbage.remove(&name);
        self.segments.push(RemoteSegment {
            name,
            end_offset: offsets.end,
            size_bytes,
        });
        Ok(name)
    }

    /// Follows the start of the log. Segments before it become garbage, and a remote end before it moves to it.
    pub fn raise_log_start(&mut self, offset: i64, now_ms: i64) {
        self.log_start = self.log_start.max(offset);
        let passed = self
            .segments
            .partition_point(|one| one.end_offset <= offset);
        self.retire(0..passed, now_ms);
    }

    /// Lowers the remote end to the offset at which the leader's log diverges. Later segments become garbage, and a segment that
    /// contains the offset counts only up to it.
    pub fn truncate(&mut self, offset: i64, now_ms: i64) {
        let kept = match offset > self.log_start {
            true => self
                .segments
                .partition_point(|one| one.name.base_offset < offset),
            false => 0,
        };
        self.retire(kept..self.segments.len(), now_ms);
        self.log_start = self.log_start.min(offset);
        if let Some(last) = self.segments.last_mut() {
            last.end_offset = last.end_offset.min(offset);
        }
    }

    /// Lists the orphans among the objects of the partition as garbage. Each object comes with the time of its upload.
    pub fn retire_orphans(
        &mut self,
        objects: impl IntoIterator<Item = (SegmentName, i64)>,
        now_ms: i64,
    ) {
        let listed: BTreeSet<_> = self.segments.iter().map(|one| one.name).collect();
        for (name, uploaded_ms) in objects {
            if now_ms.saturating_sub(uploaded_ms) >= ORPHAN_AGE_MS && !listed.contains(&name) {
                self.garbage.entry(name).or_insert(now_ms);
            }
        }
    }

    /// Stops listing garbage that was deleted.
    pub fn forget(&mut self, deleted: SegmentName) {
        self.garbage.remove(&deleted);
    }

    /// The segments that became garbage at or before a time.
    pub(crate) fn garbage_until(&self, time_ms: i64) -> impl Iterator<Item = SegmentName> {
        let due = self
            .garbage
            .iter()
            .filter(move |(_, since_ms)| **since_ms <= time_ms);
        due.map(|(name, _)| *name)
    }

    fn retire(&mut self, places: Range<usize>, now_ms: i64) {
        let retired = self.segments.drain(places);
        self.garbage.extend(retired.map(|one| (one.name, now_ms)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Segments at 0, 10 and 20, of a log that starts at 3.
    fn three_segments() -> Manifest {
        let mut manifest = Manifest::default();
        for base in [0, 10, 20] {
            manifest.append(base..base + 10, 1).unwrap();
        }
        manifest.raise_log_start(3, 0);
        manifest
    }

    /// The offsets that count, and the base offsets of the garbage.
    fn summary(manifest: &Manifest) -> (Range<i64>, Vec<i64>) {
        let garbage = manifest
            .garbage_until(i64::MAX)
            .map(|name| name.base_offset);
        (
            manifest.log_start()..manifest.remote_end(),
            garbage.collect(),
        )
    }

    #[test]
    fn a_segment_continues_at_the_remote_end() {
        for offsets in [29..40, 31..40, 30..30] {
            three_segments().append(offsets, 1).unwrap_err();
        }
    }

    #[test]
    fn the_log_start_retires_whole_segments_and_may_pass_the_remote_end() {
        for (offset, offsets, garbage) in [
            (1, 3..30, vec![]),
            (9, 9..30, vec![]),
            (10, 10..30, vec![0]),
            (45, 45..45, vec![0, 10, 20]),
        ] {
            let mut manifest = three_segments();
            manifest.raise_log_start(offset, 0);
            assert_eq!(summary(&manifest), (offsets, garbage));
        }
    }

    #[test]
    fn a_truncation_lowers_the_remote_end() {
        for (offset, offsets, garbage) in [
            (45, 3..30, vec![]),
            (20, 3..20, vec![20]),
            (15, 3..15, vec![20]),
            (3, 3..3, vec![0, 10, 20]),
            (1, 1..1, vec![0, 10, 20]),
        ] {
            let mut manifest = three_segments();
            manifest.truncate(offset, 0);
            assert_eq!(summary(&manifest), (offsets.clone(), garbage));
            let name = manifest.append(offsets.end..50, 1).unwrap();
            assert!(!manifest.garbage.contains_key(&name));
        }
    }

    #[test]
    fn only_old_objects_that_are_not_listed_are_orphans() {
        let mut manifest = three_segments();
        let name = |base_offset| SegmentName {
            base_offset,
            change: Uuid::nil(),
        };
        manifest.retire_orphans([(name(10), 0), (name(30), 0), (name(40), 1)], ORPHAN_AGE_MS);
        manifest.retire_orphans([(name(30), 0)], 2 * ORPHAN_AGE_MS);
        assert_eq!(manifest.garbage, [(name(30), ORPHAN_AGE_MS)].into());
    }
}
