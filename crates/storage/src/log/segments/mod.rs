//! The segments of a log: the list that readers see, the manifest that records the sealed ones, and the lock for their syncs.
//!
//! Invariants:
//! - The list is never empty. Its base offsets ascend, and its last segment is the active one.
//! - The list is replaced, never modified, so a reader keeps a consistent view without a lock.
//! - Only a thread that holds the `writer` lock replaces the list, so no replacement is lost.

mod manifest;
mod sync;

use std::ops::Range;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use parking_lot::Mutex;

pub(super) use sync::{SyncTarget, drain, drain_for_append};

use crate::manifest::Manifest;
use crate::segment::{Segment, SegmentList};

/// See the module's documentation.
pub(super) struct Segments {
    list: ArcSwap<SegmentList>,
    /// Allows one sync of segments at a time, by a flush or by a roll.
    syncing: Mutex<()>,
    /// The manifest as it was last written. It is locked only while `checkpoint` is held.
    manifest: Mutex<Manifest>,
}

impl Segments {
    pub(super) fn new(list: SegmentList, manifest: Manifest) -> Self {
        debug_assert!(is_ordered(&list, 0..list.len()));
        Self {
            list: ArcSwap::from_pointee(list),
            syncing: Mutex::new(()),
            manifest: Mutex::new(manifest),
        }
    }

    /// The current list, for a short use.
    pub(super) fn load(&self) -> Guard<Arc<SegmentList>> {
        self.list.load()
    }

    /// The current list, as a counted reference.
    pub(super) fn load_full(&self) -> Arc<SegmentList> {
        self.list.load_full()
    }

    pub(super) fn count(&self) -> usize {
        self.list.load().len()
    }

    /// Whether the current list includes this segment, and not merely one with the same base offset.
    pub(super) fn contains(&self, segment: &Arc<Segment>) -> bool {
        let list = self.list.load();
        Arc::ptr_eq(&list[list.containing(segment.base_offset())], segment)
    }

    /// Makes a new segment the active one. It replaces the old one, unless it begins at a higher offset.
    pub(super) fn add_active(&self, new: Arc<Segment>) {
        let list = self.list.load();
        let keeps_old = list.last().base_offset() < new.base_offset();
        let at = if keeps_old {
            list.len()
        } else {
            list.len() - 1
        };
        let next = list.with(at..list.len(), [new]);
        debug_assert!(is_ordered(&next, at..at + 1));
        self.replace(&list, next);
    }

    /// Returns to an earlier list, to undo the rolls of a failed append.
    pub(super) fn restore(&self, earlier: Arc<SegmentList>) {
        self.list.store(earlier);
    }

    /// Makes the segment with the base offset `last` the active one. If the log starts in that segment, no other segment stays.
    pub(super) fn truncate(&self, last: i64, local_start: i64) {
        let list = self.list.load();
        let at = list.containing(last);
        debug_assert_eq!(list[at].base_offset(), last);
        let first = if last <= local_start { at } else { 0 };
        self.replace(&list, list.with(at + 1..list.len(), []).with(0..first, []));
    }

    /// Replaces all segments by one.
    pub(super) fn reset(&self, active: Arc<Segment>) {
        self.list.store(Arc::new(SegmentList::new(vec![active])));
    }

    /// Removes the segments that end at or before `offset` from the list, and returns them. The segment of the recovery point,
    /// whose base offset is `recovery_segment`, stays until a checkpoint leaves it.
    pub(super) fn remove_before(&self, offset: i64, recovery_segment: i64) -> Vec<Arc<Segment>> {
        let list = self.list.load();
        let count = list
            .iter()
            .zip(list.iter().skip(1))
            .take_while(|(segment, next)| {
                next.base_offset() <= offset && segment.base_offset() < recovery_segment
            })
            .count();
        let removed = list.iter().take(count).cloned().collect();
        self.replace(&list, list.with(0..count, []));
        removed
    }

    /// Replaces `count` sealed segments by the result of their compaction, which has the base offset of the first.
    pub(super) fn replace_compacted(&self, count: usize, new: Arc<Segment>) {
        let list = self.list.load();
        let at = list.containing(new.base_offset());
        debug_assert_eq!(list[at].base_offset(), new.base_offset());
        debug_assert!(
            at + count < list.len(),
            "compaction replaces the active segment"
        );
        self.replace(&list, list.with(at..at + count, [new]));
    }

    /// Publishes a list that was derived from `current`.
    fn replace(&self, current: &Arc<SegmentList>, next: SegmentList) {
        let replaced = self.list.swap(Arc::new(next));
        debug_assert!(
            Arc::ptr_eq(&replaced, current),
            "two threads replace the segment list at once"
        );
    }
}

/// Whether a list is not empty, and none of the segments at these indexes begins before its predecessor.
fn is_ordered(list: &SegmentList, mut indexes: Range<usize>) -> bool {
    list.len() > 0
        && indexes.all(|at| at == 0 || list[at - 1].base_offset() <= list[at].base_offset())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::Arc;

    use super::Segments;
    use crate::config::Format;
    use crate::disk::{Disk, SimDisk, SimFault};
    use crate::error::StorageError;
    use crate::log::fixture::{Fixture, base_offsets};
    use crate::manifest::Manifest;
    use crate::segment::{Segment, SegmentList};

    fn segment(base_offset: i64) -> Arc<Segment> {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new());
        Arc::new(Segment::existing(
            &disk,
            PathBuf::new(),
            base_offset,
            Format::V2,
            0,
            4096,
        ))
    }

    /// Segments with the base offsets 0, 10 and 20.
    fn three_segments() -> Segments {
        Segments::new(
            SegmentList::new([0, 10, 20].map(segment).to_vec()),
            Manifest::empty(),
        )
    }

    #[test]
    fn a_new_active_segment_replaces_one_with_the_same_base_offset() {
        let segments = three_segments();
        let old = segments.load().last().clone();
        segments.add_active(segment(20));
        assert!(!segments.contains(&old));
        segments.add_active(segment(30));
        assert_eq!(base_offsets(segments.load().iter()), [0, 10, 20, 30]);
    }

    #[test]
    fn a_trim_keeps_the_segment_of_the_recovery_point_and_the_active_one() {
        for (offset, recovery_segment, removed) in [
            (9, 20, &[][..]),
            (10, 20, &[0]),
            (20, 10, &[0]),
            (99, 99, &[0, 10]),
        ] {
            let segments = three_segments();
            assert_eq!(
                base_offsets(&segments.remove_before(offset, recovery_segment)),
                removed
            );
            assert_eq!(segments.count(), 3 - removed.len());
        }
    }

    #[test]
    fn a_truncation_removes_earlier_segments_only_if_the_log_starts_in_the_last() {
        for (local_start, kept) in [(9, &[0, 10][..]), (10, &[10])] {
            let segments = three_segments();
            segments.truncate(10, local_start);
            assert_eq!(base_offsets(segments.load().iter()), kept);
        }
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "compaction replaces the active segment")]
    fn compaction_must_not_replace_the_active_segment() {
        three_segments().replace_compacted(2, segment(10));
    }

    #[test]
    fn a_failed_sync_is_not_repeated() {
        let log = Fixture::new();
        let sync = || {
            log.segments
                .sync_one(&log.context, log.segments.load().last())
        };
        log.disk.set_fault(SimFault {
            sync_fails_after: Some(0),
            ..SimFault::default()
        });
        assert!(sync().unwrap_err().is_failed_sync());
        log.disk.set_fault(SimFault::default());
        assert!(matches!(sync(), Err(StorageError::Offline { .. })));
    }
}
