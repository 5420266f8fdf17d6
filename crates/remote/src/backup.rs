//! The objects of a backup, and the small objects that mark a state.
//!
//! A backup names pieces of other objects, and has no batches of its own. Recoveries and restores write their plans in this form,
//! too.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::index::Summary;
use crate::manifest::{Content, EpochStart, LastBatch, Manifest, RemoteSegment};
use crate::names::{self, Names};
use crate::object::{Footer, Kind, version_with};
use crate::released::Release;

/// A partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PartitionId {
    /// The id of its topic.
    pub topic: Uuid,
    /// Its index.
    pub partition: i32,
}

impl From<(Uuid, i32)> for PartitionId {
    fn from((topic, partition): (Uuid, i32)) -> Self {
        Self { topic, partition }
    }
}

/// Consecutive batches of one partition, in a remote segment or in a tail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The name of the object.
    pub object: Arc<str>,
    /// The size of the object.
    pub object_bytes: u64,
    /// The place of the batches in the object.
    pub bytes: Range<u64>,
    /// The checksum of these bytes.
    pub crc32c: u32,
    /// The offsets that count. The bytes may have batches before and after them.
    pub offsets: Range<i64>,
    /// The further fields of a released segment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released: Option<Box<ReleasedPiece>>,
}

/// The fields with which another manifest can list a released segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedPiece {
    /// Its last batch.
    pub last: LastBatch,
    /// The facts from its index.
    pub summary: Summary,
    /// Its release, without a lender: the piece has the whole name of the object.
    pub release: Release,
}

impl Piece {
    /// The batches of a listed segment.
    pub fn of_segment(
        names: &Names,
        id: PartitionId,
        segment: &RemoteSegment,
        release: Option<&Release>,
    ) -> Self {
        let lender = release.and_then(|it| it.lender.as_deref());
        let released = release.map(|release| ReleasedPiece {
            last: segment.content.last,
            summary: segment.content.summary.unwrap_or_default(),
            release: Release {
                lender: None,
                ..release.clone()
            },
        });
        Self {
            object: names.segment_of(lender, id, segment.name).into(),
            object_bytes: segment.content.size_bytes,
            bytes: 0..segment.content.batch_bytes,
            crc32c: segment.content.crc32c,
            offsets: segment.offsets(),
            released: released.map(Box::new),
        }
    }

    /// The entry with which another cluster borrows this piece. `None` if it is no released segment.
    pub fn borrowed(&self) -> Option<(RemoteSegment, Release)> {
        let released = self.released.as_deref()?;
        let segment = RemoteSegment {
            name: names::parse_segment(names::last_part(&self.object))?,
            end_offset: self.offsets.end,
            content: Content {
                size_bytes: self.object_bytes,
                batch_bytes: self.bytes.end,
                crc32c: self.crc32c,
                last: released.last,
                summary: Some(released.summary),
            },
        };
        let release = Release {
            lender: Some(names::cluster_of(&self.object).into()),
            ..released.release.clone()
        };
        Some((segment, release))
    }

    /// The size of the batches.
    pub fn size_bytes(&self) -> u64 {
        self.bytes.end.saturating_sub(self.bytes.start)
    }
}

/// The records of a partition at one time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionCopy {
    /// The partition.
    #[serde(flatten)]
    pub id: PartitionId,
    /// Its log start, and the offset after its last record.
    pub offsets: Range<i64>,
    /// Clients may have seen the offsets before this one, although the copy lacks them.
    pub used_end: i64,
    /// The newest leader epoch in the manifest.
    pub leader_epoch: i32,
    /// Offsets before this may be missing.
    pub holes_before: i64,
    /// Tombstones and end markers before this offset may be missing.
    pub deleted_before: i64,
    /// The batches, by offset.
    pub pieces: Vec<Piece>,
    /// Whether the backup knows that this copy lacks records. In the plan of a restore: whether it may lack any.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_records: bool,
    /// Whether the copy is empty because its topic was not uploaded. Releases before 0.5.0 do not write it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_left_out: bool,
    /// The leader epochs, if pieces are released.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub epochs: Vec<EpochStart>,
}

impl PartitionCopy {
    /// The records in the segments of a manifest.
    pub fn of_manifest(names: &Names, id: PartitionId, manifest: &Manifest) -> Self {
        let piece = |segment, release| Piece::of_segment(names, id, segment, release);
        let released = manifest.released().filter(|it| !it.release.is_forgotten);
        let released = released.map(|it| piece(it.segment, Some(it.release)));
        let later = manifest.unreleased().iter().map(|it| piece(it, None));
        let origin = &manifest.origin;
        Self {
            id,
            offsets: manifest.log_start()..manifest.remote_end(),
            used_end: origin.log_end.max(manifest.remote_end()),
            leader_epoch: manifest.leader_epoch(),
            holes_before: origin.holes_before,
            deleted_before: origin.deleted_before,
            pieces: released.chain(later).collect(),
            lacks_records: false,
            is_left_out: false,
            epochs: match manifest.has_released() {
                true => origin.epochs.clone(),
                false => Vec::new(),
            },
        }
    }

    /// The first pieces, which a restore can list in its manifest instead of appending them. They are released, and the restore
    /// gets the markers of all their transactions. A restore with `until_ms` ends before the first later batch.
    pub fn attachable(&self, until_ms: Option<i64>) -> &[Piece] {
        let is_early = |piece: &&Piece| {
            let released = piece.released.as_deref();
            released.is_some_and(|it| until_ms.is_none_or(|ms| it.summary.max_timestamp_ms <= ms))
        };
        let early = &self.pieces[..self.pieces.iter().take_while(is_early).count()];
        let end = match (until_ms, early.last()) {
            (Some(_), Some(last)) => last.offsets.end,
            _ => self.offsets.end,
        };
        let releases = early.iter().filter_map(|piece| piece.released.as_deref());
        &early[..releases
            .take_while(|it| it.release.decided_at <= end)
            .count()]
    }

    /// Whether a piece is a released segment.
    pub fn has_released(&self) -> bool {
        self.pieces.iter().any(|piece| piece.released.is_some())
    }

    /// Leaves out the records from an offset on.
    pub fn cut(&mut self, end: i64) {
        let end = end.min(self.offsets.end).max(self.offsets.start);
        self.offsets.end = end;
        let is_empty = self.offsets.is_empty();
        self.pieces
            .retain(|piece| !is_empty && piece.offsets.start < end);
        if let Some(last) = self.pieces.last_mut() {
            last.offsets.end = last.offsets.end.min(end);
        }
    }

    /// Leaves out the records before an offset.
    pub fn skip_before(&mut self, start: i64) {
        let start = start.max(self.offsets.start);
        self.offsets = start..self.offsets.end.max(start);
        self.pieces.retain(|piece| piece.offsets.end > start);
    }

    /// The size of the batches.
    pub fn size_bytes(&self) -> u64 {
        self.pieces.iter().map(Piece::size_bytes).sum()
    }
}

/// The origin of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupKind {
    /// The cluster made it at its interval.
    Automatic,
    /// An operator asked for it.
    Manual,
    /// It was copied from another store, and never expires.
    Copy,
    /// It is the plan of a recovery or of a restore. Lists leave it out.
    Plan,
}

/// A part, as its backup lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartEntry {
    /// The name of the object.
    pub object: String,
    /// Its last partition. Parts and their partitions are in ascending order.
    pub last: PartitionId,
}

/// The footer of the object that completes a backup. The body has the metadata of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// A random id, by which a repeated request finds its result.
    pub id: Uuid,
    /// Its name.
    pub name: String,
    /// Its origin.
    pub kind: BackupKind,
    /// The time of its state, in Unix ms.
    pub created_ms: i64,
    /// The time until which its segments are certainly kept, in Unix ms.
    pub expires_ms: Option<i64>,
    /// Whether each transaction is in it completely or not at all.
    pub is_atomic: bool,
    /// Number of partitions that lack records, because they had no leader or the store had lost an object.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub lacking_partitions: usize,
    /// Whether it names released segments.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_released: bool,
    /// Whether it names segments of a cluster that its own was recovered from.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub borrows: bool,
    /// Its number of topics.
    pub topics: usize,
    /// The size of all batches.
    pub size_bytes: u64,
    /// The parts, which have the partitions.
    pub parts: Vec<PartEntry>,
    /// The checksum of the body.
    pub crc32c: u32,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "for serde")]
fn is_zero(count: &usize) -> bool {
    *count == 0
}

impl Backup {
    /// Whether it has all records, and needs no other cluster's objects.
    pub fn is_whole(&self) -> bool {
        self.lacking_partitions == 0 && !self.borrows
    }

    /// Shortens the expiry to the current life of backups. A shorter deletion delay also applies to existing segments.
    pub fn limit_life(&mut self, life_ms: i64) {
        let limit_ms = self.created_ms.saturating_add(life_ms);
        self.expires_ms = self.expires_ms.map(|ms| ms.min(limit_ms));
    }

    /// The part that has a partition, if any part has it.
    pub fn part_of(&self, id: PartitionId) -> Option<&PartEntry> {
        self.parts
            .get(self.parts.partition_point(|part| part.last < id))
    }
}

/// Some partitions of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPart {
    /// The partitions, in ascending order.
    pub partitions: Vec<PartitionCopy>,
}

/// The footer of the metadata of a cluster. The body has the changes that make them, one a line, compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataFooter {
    /// The checksum of the body.
    pub crc32c: u32,
}

/// The mark of a deleted topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedMark {
    /// The time at which the controller noticed the deletion, in Unix ms.
    pub noticed_ms: i64,
}

/// The mark of a cluster that was recovered elsewhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveredMark {
    /// The id of the new cluster.
    pub cluster: String,
    /// Number of partitions whose loss of records the operator has accepted.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub lacking_partitions: usize,
}

/// The id of the store that has the offloaded records of a cluster. Its metadata have the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreMark {
    /// A random id.
    pub id: Uuid,
}

impl Footer for StoreMark {
    const KIND: Kind = Kind::StoreId;
}

impl Footer for Backup {
    const KIND: Kind = Kind::Backup;

    fn version(&self) -> u16 {
        version_with(self.has_released)
    }
}

impl Footer for BackupPart {
    const KIND: Kind = Kind::BackupPart;

    fn version(&self) -> u16 {
        version_with(self.partitions.iter().any(PartitionCopy::has_released))
    }
}

impl Footer for MetadataFooter {
    const KIND: Kind = Kind::Metadata;
}

impl Footer for DeletedMark {
    const KIND: Kind = Kind::Deleted;
}

impl Footer for RecoveredMark {
    const KIND: Kind = Kind::Recovered;
}
