//! The list of the remote segments of a partition, and its changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::backup::PartitionId;
use crate::object::{Footer, Kind};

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
    /// The segments may lack values that a record before this offset has replaced.
    pub compacted_before: i64,
    /// The segments may lack tombstones and end markers before this offset.
    pub deleted_before: i64,
    /// The time at which the whole log was last copied, in Unix ms.
    pub copied_whole_ms: i64,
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
    #[serde(with = "as_pairs")]
    garbage: BTreeMap<SegmentName, Garbage>,
}

impl Footer for Manifest {
    const KIND: Kind = Kind::Manifest;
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

    /// Makes all segments garbage. The next one begins at this offset.
    pub fn restart_at(&mut self, offset: i64, now_ms: i64) {
        self.retire(0..self.segments.len(), now_ms);
        self.log_start = offset;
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

    /// Lists the orphans among the objects of the partition as garbage. Each object comes with its size and the time of its
    /// upload. Younger ones than `age_ms` may belong to a change that is under way.
    pub fn retire_orphans(
        &mut self,
        objects: impl IntoIterator<Item = (SegmentName, u64, i64)>,
        now_ms: i64,
        age_ms: i64,
    ) {
        let listed: BTreeSet<_> = self.segments.iter().map(|one| one.name).collect();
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
        let retired = self.segments.drain(places);
        let garbage = |size_bytes| Garbage {
            since_ms: now_ms,
            size_bytes,
        };
        self.garbage
            .extend(retired.map(|one| (one.name, garbage(one.content.size_bytes))));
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
