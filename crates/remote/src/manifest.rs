//! The list of the remote segments of a partition, and its changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::backup::PartitionId;
use crate::index::{SegmentIndex, Summary};
use crate::object::{Footer, Kind, version_with};
use crate::released::Release;

/// The name of a remote segment within its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SegmentName {
    /// The first offset that the segment covers.
    pub base_offset: i64,
    /// The id of the change for which it was uploaded.
    pub change: Uuid,
}

/// The last batch of a remote segment. A new leader compares it with its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LastBatch {
    /// Its leader epoch; -1 for messages of the original format.
    pub epoch: i32,
    /// The checksum in its header.
    pub crc32c: u32,
}

/// The bytes of a remote segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Content {
    /// Size of the object.
    pub size_bytes: u64,
    /// Size of the batches, with which the object begins.
    pub batch_bytes: u64,
    /// Checksum of the batches.
    pub crc32c: u32,
    /// The last batch.
    pub last: LastBatch,
    /// The facts from its index. Segments of older releases have no index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<Summary>,
}

/// A remote segment, as the manifest lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RemoteSegment {
    /// Its name.
    #[serde(flatten)]
    pub name: SegmentName,
    /// The offset after its last record that counts. After a truncation the object has further ones.
    pub end_offset: i64,
    /// Its bytes.
    #[serde(flatten)]
    pub content: Content,
}

impl RemoteSegment {
    /// The entry for offsets that have no object. Its name has a nil id.
    pub fn without_object(offsets: Range<i64>, summary: Summary) -> Self {
        Self {
            name: SegmentName {
                base_offset: offsets.start,
                change: Uuid::nil(),
            },
            end_offset: offsets.end,
            content: Content {
                summary: Some(summary),
                ..Content::default()
            },
        }
    }

    /// The offsets that count.
    pub fn offsets(&self) -> Range<i64> {
        self.name.base_offset..self.end_offset
    }
}

/// The footer of a remote segment. With it, a segment can be identified and checked without a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentFooter {
    /// The partition.
    #[serde(flatten)]
    pub id: PartitionId,
    /// The offsets that it covers.
    pub offsets: Range<i64>,
    /// Checksum of the batches.
    pub crc32c: u32,
    /// Its index. Older releases write none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<SegmentIndex>,
}

impl Footer for SegmentFooter {
    const KIND: Kind = Kind::Segment;
}

/// The first offset of a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EpochStart {
    /// The leader epoch.
    pub epoch: i32,
    /// Its first offset.
    pub offset: i64,
}

/// The definition of a topic. With it, a deleted topic can be created again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TopicFacts {
    /// Its name.
    pub name: String,
    /// Its number of partitions.
    pub partitions: i32,
    /// Its number of replicas, if that was chosen explicitly.
    pub replicas: Option<u16>,
    /// The settings that were set on it.
    pub configs: BTreeMap<String, String>,
}

/// The log that was copied, as of the last change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// Its topic.
    pub topic: Arc<TopicFacts>,
    /// Its leader epochs, in ascending order.
    pub epochs: Vec<EpochStart>,
    /// Its committed end. Records from the remote end to here were waiting.
    pub log_end: i64,
    /// Only tails with this number continue the segments; 0 if none do.
    pub lineage: u32,
    /// Offsets before this may be missing in the segments.
    pub holes_before: i64,
    /// The segments may lack values that a record or a committed transaction before this offset has replaced.
    pub compacted_before: i64,
    /// The segments may lack tombstones and end markers before this offset.
    pub deleted_before: i64,
    /// The time at which the whole log was last copied, in Unix ms.
    pub copied_whole_ms: i64,
    /// Whether the topic was deleted, and the segments contain the whole log as of the deletion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
}

/// A segment that waits for its deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Garbage {
    /// The time at which it became garbage, in Unix ms.
    since_ms: i64,
    size_bytes: u64,
}

/// JSON has no maps with structs as keys.
mod as_pairs {
    use serde::{Deserializer, Serializer};

    use super::*;

    pub(super) fn serialize<S: Serializer>(
        map: &BTreeMap<SegmentName, Garbage>,
        out: S,
    ) -> Result<S::Ok, S::Error> {
        out.collect_seq(map)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        written: D,
    ) -> Result<BTreeMap<SegmentName, Garbage>, D::Error> {
        Vec::deserialize(written).map(BTreeMap::from_iter)
    }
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Manifest {
    pub(crate) leader_epoch: i32,
    pub(crate) change: Uuid,
    /// The log that was copied.
    #[serde(flatten)]
    pub origin: Origin,
    log_start: i64,
    segments: Vec<RemoteSegment>,
    /// The releases of the first segments, in the same order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) released: Vec<Release>,
    /// The released segments that a log has contradicted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    held: Vec<RemoteSegment>,
    #[serde(with = "as_pairs")]
    garbage: BTreeMap<SegmentName, Garbage>,
}

impl Footer for Manifest {
    const KIND: Kind = Kind::Manifest;

    fn version(&self) -> u16 {
        version_with(self.has_released() || !self.held.is_empty())
    }
}

impl Manifest {
    /// The leader epoch of the last change.
    pub fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    /// Whether this manifest was read from a store, and is not the default.
    pub fn exists(&self) -> bool {
        !self.change.is_nil()
    }

    /// The size of the listed segments.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|one| one.content.size_bytes).sum()
    }

    /// The size of the garbage.
    pub fn garbage_bytes(&self) -> u64 {
        self.garbage.values().map(|one| one.size_bytes).sum()
    }

    /// The time at which the oldest garbage became garbage, in Unix ms.
    pub fn oldest_garbage_ms(&self) -> Option<i64> {
        self.garbage.values().map(|one| one.since_ms).min()
    }

    /// The offsets of the records with this leader epoch. Those of the newest epoch have no end.
    pub fn offsets_of_epoch(&self, epoch: i32) -> Range<i64> {
        let epochs = &self.origin.epochs;
        let after = epochs.partition_point(|start| start.epoch <= epoch);
        let end = epochs.get(after).map_or(i64::MAX, |next| next.offset);
        match after.checked_sub(1).map(|at| epochs[at]) {
            Some(start) if start.epoch == epoch => start.offset..end,
            _ => 0..0,
        }
    }

    /// Makes all segments garbage, except that released ones are held. The next one begins at this offset.
    pub fn restart_at(&mut self, offset: i64, now_ms: i64) {
        self.hold_released_after(i64::MIN);
        self.retire(0..self.segments.len(), now_ms);
        self.log_start = offset;
    }

    /// Forgets all objects, for a repair that lists them again.
    pub fn clear(&mut self, log_start: i64) {
        *self = Self {
            leader_epoch: self.leader_epoch,
            change: self.change,
            log_start,
            ..Self::default()
        };
    }

    /// The entry of a segment that this change uploads.
    pub fn new_segment(&self, offsets: Range<i64>, content: Content) -> RemoteSegment {
        RemoteSegment {
            name: SegmentName {
                base_offset: offsets.start,
                change: self.change,
            },
            end_offset: offsets.end,
            content,
        }
    }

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
        content: Content,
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
            content,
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
    /// contains the offset counts only up to it. Those of them that are released are held.
    pub fn truncate(&mut self, offset: i64, now_ms: i64) {
        self.hold_released_after(offset);
        // The markers from here on are gone, and the releases keep the outcomes of their transactions.
        for release in &mut self.released {
            release.decided_at = release.decided_at.min(offset);
        }
        let kept = match offset > self.log_start {
            true => self
                .segments
                .partition_point(|one| one.name.base_offset < offset),
            false => 0,
        };
        self.retire(kept..self.segments.len(), now_ms);
        self.log_start = self.log_start.min(offset);
        self.cut_at(offset);
    }

    /// Ends the segment that contains an offset there. Retention would otherwise count the rest of its object, and delete too much.
    fn cut_at(&mut self, offset: i64) {
        let at = self.segments.partition_point(|it| it.end_offset <= offset);
        let segment = self.segments.get_mut(at);
        let Some(segment) = segment.filter(|it| it.name.base_offset < offset) else {
            return;
        };
        if let Some(release) = self.released.get_mut(at) {
            let until = |end: i64| u128::from(end.abs_diff(segment.name.base_offset));
            let bytes = release.counted_bytes.unwrap_or(segment.content.batch_bytes);
            let bytes = u128::from(bytes) * until(offset) / until(segment.end_offset);
            release.counted_bytes = bytes.try_into().ok();
        }
        segment.end_offset = offset;
    }

    /// Makes the segments after the released ones garbage, in a change that uploads their offsets again.
    pub fn retire_unreleased(&mut self, now_ms: i64) {
        let count = self.segments.len();
        self.retire(self.released.len().min(count)..count, now_ms);
    }

    /// Lists segments in place of those with their offsets. They are named for this change, and must be uploaded before this
    /// manifest is written. They may begin before the log start, which then falls. Those that replace released segments need
    /// their releases. A segment in which they begin counts only up to there.
    ///
    /// # Errors
    /// [`NotContiguous`], if they have gaps, do not end with a listed segment, or would change the released end.
    pub fn replace(
        &mut self,
        new: Vec<(RemoteSegment, Option<Release>)>,
        now_ms: i64,
    ) -> Result<(), NotContiguous> {
        let (segments, releases): (Vec<_>, Vec<_>) = new.into_iter().unzip();
        let Some((first, last)) = segments.first().zip(segments.last()) else {
            return Ok(());
        };
        let offsets = first.name.base_offset..last.end_offset;
        let kept = match offsets.start > self.log_start {
            true => (self.segments).partition_point(|one| one.name.base_offset < offsets.start),
            false => 0,
        };
        let after = (self.segments).partition_point(|one| one.end_offset <= offsets.end);
        let released_end = self.released_end();
        let fits = |(one, release): (&RemoteSegment, &Option<Release>)| match release {
            Some(_) => one.end_offset <= released_end,
            None => one.name.base_offset >= released_end || !self.has_released(),
        };
        let is_valid = segments.is_sorted_by(|a, b| a.end_offset == b.name.base_offset)
            && self.segments[..after].last().map(|one| one.end_offset) == Some(offsets.end)
            && segments.iter().zip(&releases).all(fits);
        if !is_valid {
            return Err(NotContiguous {
                offsets,
                remote_end: self.remote_end(),
            });
        }
        self.retire(kept..after, now_ms);
        self.cut_at(offsets.start);
        let place = kept.min(self.released.len());
        self.released
            .splice(place..place, releases.into_iter().flatten());
        self.segments.splice(kept..kept, segments);
        self.log_start = self.log_start.min(offsets.start);
        Ok(())
    }

    /// Lists a segment at the remote end under its own name: a borrowed one, a copy, or one that a repair has found.
    ///
    /// # Errors
    /// [`NotContiguous`], also if a listed segment is not released. The first segment may begin before the log start.
    pub fn attach(
        &mut self,
        segment: RemoteSegment,
        release: Option<Release>,
    ) -> Result<(), NotContiguous> {
        let remote_end = self.remote_end();
        let continues = match self.segments.is_empty() {
            true => segment.offsets().contains(&remote_end),
            false => segment.name.base_offset == remote_end && remote_end < segment.end_offset,
        };
        if !continues || (release.is_some() && self.released.len() < self.segments.len()) {
            return Err(NotContiguous {
                offsets: segment.offsets(),
                remote_end,
            });
        }
        self.segments.push(segment);
        self.released.extend(release);
        Ok(())
    }

    /// The held segments.
    pub fn held(&self) -> &[RemoteSegment] {
        &self.held
    }

    /// Keeps a segment of this cluster until an operator gives it up.
    pub fn hold(&mut self, segment: RemoteSegment) {
        if self.held.iter().all(|one| one.name != segment.name) {
            self.held.push(segment);
        }
    }

    /// The held segments that a lost manifest describes.
    pub fn held_in(&self, lost: &Self) -> Vec<RemoteSegment> {
        let mut names = BTreeSet::new();
        names.extend(lost.segments.iter().map(|one| one.name));
        let described = self.held.iter().filter(|one| names.contains(&one.name));
        described.copied().collect()
    }

    /// Gives up some held segments. They become garbage, unless they are also listed.
    pub fn give_up_held(&mut self, is_chosen: impl Fn(&RemoteSegment) -> bool, now_ms: i64) {
        let given_up: Vec<_> = self.held.extract_if(.., |one| is_chosen(one)).collect();
        let objects = given_up.iter();
        self.retire_orphans(
            objects.map(|one| (one.name, one.content.size_bytes, now_ms)),
            now_ms,
            0,
        );
    }

    fn hold_released_after(&mut self, offset: i64) {
        let own = self.released().filter(|it| it.has_own_object());
        let later = own.map(|it| *it.segment);
        let later: Vec<_> = later.filter(|one| one.end_offset > offset).collect();
        later.into_iter().for_each(|one| self.hold(one));
    }

    /// Lists the orphans among the objects of the partition as garbage. Each object comes with its size and the time of its
    /// upload. Younger ones than `age_ms` may belong to a change that is under way.
    pub fn retire_orphans(
        &mut self,
        objects: impl IntoIterator<Item = (SegmentName, u64, i64)>,
        now_ms: i64,
        age_ms: i64,
    ) {
        let mut listed = BTreeSet::new();
        listed.extend((self.segments.iter().chain(&self.held)).map(|one| one.name));
        for (name, size_bytes, uploaded_ms) in objects {
            if now_ms.saturating_sub(uploaded_ms) >= age_ms && !listed.contains(&name) {
                self.garbage.entry(name).or_insert(Garbage {
                    since_ms: now_ms,
                    size_bytes,
                });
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
            .filter(move |(_, garbage)| garbage.since_ms <= time_ms);
        due.map(|(name, _)| *name)
    }

    fn retire(&mut self, places: Range<usize>, now_ms: i64) {
        let count = self.released.len();
        let mut releases = (self.released).drain(places.start.min(count)..places.end.min(count));
        let mut held = BTreeSet::new();
        held.extend(self.held.iter().map(|one| one.name));
        for one in self.segments.drain(places) {
            let is_borrowed = releases.next().is_some_and(|it| it.lender.is_some());
            if !is_borrowed && !held.contains(&one.name) {
                let garbage = Garbage {
                    since_ms: now_ms,
                    size_bytes: one.content.size_bytes,
                };
                self.garbage.insert(one.name, garbage);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Segments at 0, 10 and 20, of a log that starts at 3.
    fn three_segments() -> Manifest {
        let mut manifest = Manifest::default();
        for base in [0, 10, 20] {
            manifest
                .append(base..base + 10, Content::default())
                .unwrap();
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
            three_segments()
                .append(offsets, Content::default())
                .unwrap_err();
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
            let name = manifest
                .append(offsets.end..50, Content::default())
                .unwrap();
            assert!(!manifest.garbage.contains_key(&name));
        }
    }

    /// As [`three_segments`], with the first two released.
    fn two_released() -> Manifest {
        let mut manifest = three_segments();
        manifest.released = vec![Release::default(); 2];
        manifest
    }

    fn held(manifest: &Manifest) -> Vec<i64> {
        let held = manifest.held().iter();
        held.map(|one| one.name.base_offset).collect()
    }

    #[test]
    fn a_released_segment_becomes_garbage_only_below_the_log_start() {
        let mut manifest = two_released();
        manifest.restart_at(50, 0);
        assert_eq!(summary(&manifest), (50..50, vec![20]));
        assert_eq!((held(&manifest), manifest.version()), (vec![0, 10], 2));

        let mut manifest = two_released();
        manifest.truncate(15, 0);
        assert_eq!((held(&manifest), manifest.released_end()), (vec![10], 15));
        manifest.raise_log_start(15, 0);
        assert_eq!(summary(&manifest), (15..15, vec![0, 20]));
        manifest.give_up_held(|it| it.offsets() == (10..20), 0);
        assert_eq!(summary(&manifest), (15..15, vec![0, 10, 20]));
        assert_eq!(manifest.version(), 1);
    }

    #[test]
    fn a_borrowed_segment_is_neither_garbage_nor_held() {
        let mut manifest = two_released();
        manifest.released[0].lender = Some("old".into());
        manifest.restart_at(50, 0);
        assert_eq!(
            (held(&manifest), summary(&manifest).1),
            (vec![10], vec![20])
        );
    }

    #[test]
    fn a_replacement_keeps_the_offsets_and_the_released_end() {
        let new = |base_offset, end_offset, is_released: bool| {
            let segment = RemoteSegment {
                name: SegmentName {
                    base_offset,
                    change: Uuid::max(),
                },
                end_offset,
                content: Content::default(),
            };
            (segment, is_released.then(Release::default))
        };
        for (segments, expected) in [
            (
                vec![new(10, 14, true), new(14, 20, true)],
                Some((3..30, vec![10])),
            ),
            (vec![new(15, 20, true)], Some((3..30, vec![]))),
            (vec![new(1, 20, true)], Some((1..30, vec![0, 10]))),
            (vec![new(20, 30, false)], Some((3..30, vec![20]))),
            (vec![new(10, 20, false)], None),
            (vec![new(10, 30, true)], None),
            (vec![new(10, 19, true)], None),
            (vec![new(10, 13, true), new(14, 20, true)], None),
        ] {
            let mut manifest = two_released();
            let replaced = manifest.replace(segments, 0).ok();
            assert_eq!(replaced.map(|()| summary(&manifest)), expected);
            assert_eq!(manifest.released_end(), 20);
            let segments = manifest.segments();
            assert!(segments.is_sorted_by(|a, b| a.end_offset == b.name.base_offset));
        }
    }

    #[test]
    fn only_old_objects_that_are_not_listed_are_orphans() {
        let mut manifest = three_segments();
        let name = |base_offset| SegmentName {
            base_offset,
            change: Uuid::nil(),
        };
        manifest.retire_orphans(
            [(name(10), 1, 0), (name(30), 2, 0), (name(40), 4, 1)],
            100,
            100,
        );
        manifest.retire_orphans([(name(30), 2, 0)], 200, 100);
        assert_eq!(
            (manifest.garbage_bytes(), manifest.oldest_garbage_ms()),
            (2, Some(100))
        );
    }
}
