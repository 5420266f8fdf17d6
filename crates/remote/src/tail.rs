//! The directory of a tail, and how tails continue the segments of a partition.
//!
//! A leader writes its leader epochs and its lineage into the manifest before its first tail. So the manifest alone decides which
//! entries count: those of its lineage, as far as its log has their leader epoch. Two logs with the same epoch at the same offset
//! have the same records up to there.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::backup::{PartitionCopy, PartitionId, Piece};
use crate::manifest::Manifest;
use crate::object::{Footer, Kind};

/// The footer of a tail. A tail without entries is a sign of life.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tail {
    /// The node that wrote it.
    pub node: i32,
    /// Earlier objects have all records that were committed in the partitions of the node before this time, in Unix ms. It is 0
    /// while the node does not know such a time.
    pub complete_until_ms: i64,
    /// Longest time until the next tail of the node, in ms.
    pub next_within_ms: i64,
    /// The life of backups under the node's deletion delay, in ms. Releases before 0.5.0 do not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_life_ms: Option<i64>,
    /// The batches in the body.
    pub entries: Vec<TailEntry>,
    /// The tail ends that lie beyond the segments, and now and then all. They show the loss of earlier tails and of manifests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<TailEnd>,
}

/// A leader's statement that the store has confirmed all records of a partition before an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailEnd {
    /// The partition.
    #[serde(flatten)]
    pub id: PartitionId,
    /// The lineage in the manifest at that time.
    pub lineage: u32,
    /// The leader epoch of the last record.
    pub epoch: i32,
    /// The offset after that record.
    pub offset: i64,
}

impl TailEnd {
    /// The offset that the segments and tails of a manifest must reach. A later leader may have dropped records, so the statement
    /// counts only as far as the manifest has its epoch.
    pub fn required_of(&self, manifest: &Manifest) -> Option<i64> {
        let of_epoch = manifest.offsets_of_epoch(self.epoch);
        let end = self.offset.min(of_epoch.end);
        (self.lineage == manifest.origin.lineage && end > of_epoch.start).then_some(end)
    }

    /// Whether the leader had written a later manifest than this one, which may be the default.
    pub fn is_later_than(&self, manifest: &Manifest) -> bool {
        !manifest.exists() || self.epoch > manifest.leader_epoch()
    }
}

impl Footer for Tail {
    const KIND: Kind = Kind::Tail;
}

/// Consecutive batches of one partition and one leader epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailEntry {
    /// The partition.
    #[serde(flatten)]
    pub id: PartitionId,
    /// The lineage in the manifest at that time.
    pub lineage: u32,
    /// The leader epoch of the batches.
    pub epoch: i32,
    /// The offsets that they cover.
    pub offsets: Range<i64>,
    /// Their place in the object.
    pub bytes: Range<u64>,
    /// The checksum of these bytes.
    pub crc32c: u32,
}

impl TailEntry {
    /// The tail end after this entry.
    pub fn end(&self) -> TailEnd {
        TailEnd {
            id: self.id,
            lineage: self.lineage,
            epoch: self.epoch,
            offset: self.offsets.end,
        }
    }

    /// The offsets that this entry adds to the segments of a manifest. If there are none, the entry is never needed again.
    pub fn adds_to(&self, manifest: &Manifest) -> Option<Range<i64>> {
        let of_epoch = manifest.offsets_of_epoch(self.epoch);
        // The entry may begin before its epoch, with offsets that have no batch: a follower starts an epoch at its first batch.
        let start = self.offsets.start.max(manifest.remote_end());
        let end = self.offsets.end.min(of_epoch.end);
        (self.lineage == manifest.origin.lineage && start < end).then_some(start..end)
    }
}

/// Continues a copy with pieces of tails, up to the first gap.
pub fn join(copy: &mut PartitionCopy, mut pieces: Vec<Piece>) {
    pieces.sort_by_key(|piece| (piece.offsets.start, -piece.offsets.end));
    for mut piece in pieces {
        copy.used_end = copy.used_end.max(piece.offsets.end);
        if piece.offsets.contains(&copy.offsets.end) {
            piece.offsets.start = copy.offsets.end;
            copy.offsets.end = piece.offsets.end;
            copy.pieces.push(piece);
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::names::Names;
    use crate::{Content, EpochStart};

    const ID: PartitionId = PartitionId {
        topic: Uuid::nil(),
        partition: 0,
    };

    /// Segments up to 10. Epoch 1 begins at 0, and epoch 3 at 20.
    fn manifest() -> Manifest {
        let mut manifest = Manifest::default();
        manifest.append(0..10, Content::default()).unwrap();
        manifest.origin.lineage = 7;
        manifest.origin.epochs = [(1, 0), (3, 20)]
            .map(|(epoch, offset)| EpochStart { epoch, offset })
            .into();
        manifest
    }

    #[test]
    fn an_entry_counts_as_far_as_the_manifest_has_its_epoch() {
        for (lineage, epoch, offsets, adds) in [
            (7, 1, 0..10, None),
            (7, 1, 5..15, Some(10..15)),
            (7, 1, 15..25, Some(15..20)),
            (7, 2, 15..25, None),
            (7, 3, 20..25, Some(20..25)),
            (7, 3, 15..25, Some(15..25)),
            (7, 4, 25..30, None),
            (8, 3, 20..25, None),
        ] {
            let entry = TailEntry {
                id: ID,
                lineage,
                epoch,
                offsets,
                bytes: 0..0,
                crc32c: 0,
            };
            assert_eq!(entry.adds_to(&manifest()), adds, "{entry:?}");
        }
    }

    #[test]
    fn a_tail_end_binds_a_manifest_only_as_far_as_it_has_the_epoch() {
        for (lineage, epoch, offset, required) in [
            (7, 1, 15, Some(15)),
            (7, 1, 25, Some(20)),
            (7, 2, 25, None),
            (7, 3, 25, Some(25)),
            (8, 3, 25, None),
        ] {
            let end = TailEnd {
                id: ID,
                lineage,
                epoch,
                offset,
            };
            assert_eq!(end.required_of(&manifest()), required, "{end:?}");
        }
    }

    #[test]
    fn pieces_may_overlap_and_end_at_a_gap() {
        let mut copy =
            PartitionCopy::of_manifest(&Names::of_cluster("c").unwrap(), ID, &manifest());
        let piece = |offsets| Piece {
            object: "".into(),
            object_bytes: 0,
            bytes: 0..0,
            crc32c: 0,
            offsets,
            released: None,
        };
        join(
            &mut copy,
            [30..40, 12..25, 10..12, 10..15, 14..20].map(piece).into(),
        );
        let offsets: Vec<_> = copy
            .pieces
            .iter()
            .map(|piece| piece.offsets.clone())
            .collect();
        assert_eq!(offsets, [0..10, 10..15, 15..25]);
        assert_eq!((copy.offsets.clone(), copy.used_end), (0..25, 40));
        copy.cut(12);
        assert_eq!(
            (copy.pieces.len(), copy.pieces[1].offsets.clone()),
            (2, 10..12)
        );
    }
}
