//! Finds the partitions whose newest state lacks records, by comparing the objects of a cluster with each other.
//!
//! A lost cluster always lacks its last seconds. A *loss* is more than that: a tail, a backup, the list of objects or a running leader
//! proves that the store had more, or should have had more.
//!
//! Nothing proves the loss of the very last objects, or of metadata that added no partition. The plan's time can be too late if
//! a node that the stored metadata lists as down became a leader without reaching object storage, or if all replicas of a
//! partition moved before its records were uploaded.
//!
//! Each kind of missing object has its own proof. A segment is listed by the manifest or a backup. A manifest, or its newest
//! version, is implied by the object listing, a tail or the newest backup. A tail is implied by any later tail of its node, or by
//! a manifest that is two minutes older than the last write. A leader's last tails are missing if a manifest, a backup, the
//! metadata or the tails of most nodes are two minutes newer than its last tail. The newest metadata is missing if the stored
//! metadata lacks a partition that has later objects or is in a later backup.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dlog_metadata::MetadataImage;
use dlog_objects::Listed;
use dlog_remote::{BackupKind, Manifest, PartitionCopy, PartitionId, names};

use crate::archive::Archive;
use crate::clusters::Activity;
use crate::error::{Error, Result};
use crate::newest::{Manifests, Newest, Stated};
use crate::recovered_metadata::{is_left_out, is_recovered};

/// A partition that lacks records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The partition.
    pub id: PartitionId,
    /// The name of its topic, or the id if no object has the name.
    pub topic: String,
    /// The offset at which its copy ends.
    pub end: i64,
    /// The offset that it is known to have reached, if one is known.
    pub known_end: Option<i64>,
    /// The reason.
    pub cause: Cause,
}

/// The reason for a [`Loss`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The partition has no manifest.
    NoManifest,
    /// The store has an earlier version of the manifest than the last one that a leader wrote.
    OldManifest,
    /// The segments had not caught up with the log for the first time.
    FirstCopy,
    /// A tail is missing.
    NoTail,
    /// The last tail of this node, which leads the partition, is much older than other objects.
    SilentLeader(i32),
    /// The partition is newer than the metadata in the store.
    NoMetadata,
    /// The partition was being restored, from a plan that this store does not have.
    Unrestored,
    /// The backup was made without all records of the partition.
    InBackup,
}

impl fmt::Display for Cause {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoManifest => write!(out, "its manifest is missing; {NO_MANIFEST}"),
            Self::OldManifest => write!(
                out,
                "the newest version of its manifest is missing; {NO_TAIL}"
            ),
            Self::FirstCopy => write!(out, "its first upload has not finished; {NOT_COPIED}"),
            Self::NoTail => write!(out, "a tail is missing; {NO_TAIL}"),
            Self::SilentLeader(node) => {
                write!(
                    out,
                    "the last tail of its leader, node {node}, is missing; {NO_TAIL}"
                )
            }
            Self::NoMetadata => write!(
                out,
                "the object with its metadata is missing; {NO_METADATA}"
            ),
            Self::Unrestored => {
                out.write_str("its restore from another store or cluster had not finished")
            }
            Self::InBackup => {
                out.write_str("it had no leader during the backup, or the store had lost a segment")
            }
        }
    }
}

/// The end of the text about a missing manifest.
pub const NO_MANIFEST: &str = "it was deleted, or the first upload of the partition is in progress";

/// The end of the text about a missing tail, or a missing version of a manifest.
pub const NO_TAIL: &str = "it was deleted, or its upload was interrupted";

/// The end of the text about missing metadata.
pub const NO_METADATA: &str = "it was deleted, or the partition is only some seconds old";

/// The end of the text about a first copy.
pub const NOT_COPIED: &str = "the leader needs more time, or has stopped";

impl fmt::Display for Loss {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, partition) = (self.topic.escape_debug(), self.id.partition);
        write!(out, "{topic}-{partition} at offset {}", self.end)?;
        if let Some(known_end) = self.known_end {
            write!(out, " of at least {known_end}")?;
        }
        write!(out, ": {}", self.cause)
    }
}

/// The name of a partition's topic, or else the id.
pub(crate) fn topic_name(image: &MetadataImage, id: PartitionId) -> String {
    let topic = image.topic_by_id(id.topic);
    topic.map_or_else(|| id.topic.to_string(), |topic| topic.name.to_string())
}

fn name_in(manifest: &Manifest) -> Option<String> {
    Some(manifest.origin.topic.name.clone()).filter(|name| !name.is_empty())
}

pub(crate) fn has_partition(image: &MetadataImage, id: PartitionId) -> bool {
    let topic = image.topic_by_id(id.topic);
    topic.is_some_and(|topic| topic.partition(id.partition).is_some())
}

/// The objects in the folder of a partition. Times are those of the store, in Unix ms.
#[derive(Clone, Copy, Debug, Default)]
struct Folder {
    first_ms: Option<i64>,
    manifest_ms: Option<i64>,
    /// The base offset and the time of the segment that was uploaded last.
    last_segment: Option<(i64, i64)>,
    /// Whether a leader has dropped records that the store had.
    has_lost_manifest: bool,
}

/// The end offsets in the newest backup.
#[derive(Debug, Default)]
pub(crate) struct BackupEnds {
    /// The name of the backup.
    pub(crate) name: Option<String>,
    created_ms: Option<i64>,
    ends: BTreeMap<PartitionId, i64>,
}

/// The objects with which a newest state is compared.
#[derive(Debug)]
pub(crate) struct Evidence {
    backup: BackupEnds,
    activity: Activity,
    folders: BTreeMap<PartitionId, Folder>,
    /// The time of the last write of a tail, a manifest or the metadata.
    last_write_ms: i64,
}

impl Archive {
    /// The ends in the newest backup that can be read. Call it before the manifests are read: they are then at least as new.
    pub(crate) async fn backup_ends(&self) -> Result<BackupEnds> {
        let backups = self.list_backups().await?.backups;
        for backup in backups
            .iter()
            .rev()
            .filter(|one| one.kind != BackupKind::Copy)
        {
            let copies = match self.read_partitions(backup).await {
                Err(error @ Error::Store(_)) => return Err(error),
                Err(_) => continue,
                Ok(copies) => copies,
            };
            let with_records = copies.iter().filter(|copy| !copy.pieces.is_empty());
            let mut ends = BTreeMap::new();
            ends.extend(with_records.map(|copy| (copy.id, copy.offsets.end)));
            return Ok(BackupEnds {
                name: Some(backup.name.clone()),
                created_ms: Some(backup.created_ms),
                ends,
            });
        }
        Ok(BackupEnds::default())
    }
}

impl Evidence {
    /// `backup` and `activity` are from before the manifests were read. `objects` were listed below `topics` after that. So the
    /// writes of a running cluster look like no loss.
    pub(crate) fn new(backup: BackupEnds, activity: Activity, objects: &[Listed]) -> Self {
        let mut folders: BTreeMap<_, Folder> = BTreeMap::new();
        let mut last_write_ms = activity.last_write_ms.unwrap_or(0);
        for object in objects {
            let Some(id) = names::parse_partition(&object.name) else {
                continue;
            };
            let (folder, name) = (
                folders.entry(id).or_default(),
                names::last_part(&object.name),
            );
            let first_ms = folder.first_ms.unwrap_or(i64::MAX);
            folder.first_ms = Some(first_ms.min(object.written_ms));
            let segment = names::parse_segment(name).map(|it| (it.base_offset, object.written_ms));
            folder.last_segment = folder
                .last_segment
                .into_iter()
                .chain(segment)
                .max_by_key(|(offset, ms)| (*ms, *offset));
            folder.has_lost_manifest |= name.starts_with(names::LOST);
            if name == names::MANIFEST {
                folder.manifest_ms = Some(object.written_ms);
                last_write_ms = last_write_ms.max(object.written_ms);
            }
        }
        Self {
            backup,
            activity,
            folders,
            last_write_ms,
        }
    }

    /// The name of the newest backup, if it has records that one of these partitions lacks.
    pub(crate) fn backup_with_more(&self, losses: &[Loss]) -> Option<String> {
        let has_more = |loss: &Loss| self.backup.ends.get(&loss.id) > Some(&loss.end);
        self.backup
            .name
            .clone()
            .filter(|_| losses.iter().any(has_more))
    }

    /// Whether the cluster went on for so long after this time that it had to write another tail.
    fn is_long_ago(&self, time_ms: i64) -> bool {
        time_ms.saturating_add(self.activity.silence_ms()) < self.last_write_ms
    }

    /// The losses in a newest state. It may have partitions that the metadata lack.
    pub(crate) fn losses(
        &self,
        image: &MetadataImage,
        manifests: &Manifests,
        newest: &Newest,
    ) -> Vec<Loss> {
        let losses = newest.partitions.iter().filter_map(|copy| {
            let topic = image.topic_by_id(copy.id.topic);
            if topic.is_some_and(|it| !is_recovered(&it.name) || is_left_out(&it.configs)) {
                return None;
            }
            let manifest = manifests.get(&copy.id)?;
            let stated = newest.stated.get(&copy.id).copied().unwrap_or_default();
            let (cause, known_end) = self
                .proven_loss(copy, manifest, stated, topic.is_some())
                .or_else(|| Some((self.silent_leader(image, copy.id, manifest)?, 0)))?;
            Some(Loss {
                id: copy.id,
                topic: name_in(manifest).unwrap_or_else(|| topic_name(image, copy.id)),
                end: copy.offsets.end,
                known_end: (known_end > copy.offsets.end).then_some(known_end),
                cause,
            })
        });
        losses.collect()
    }

    /// The cause of a loss, and the offset that the partition is known to have reached. `exists` is false for a deleted topic.
    fn proven_loss(
        &self,
        copy: &PartitionCopy,
        manifest: &Manifest,
        stated: Stated,
        exists: bool,
    ) -> Option<(Cause, i64)> {
        let folder = self.folders.get(&copy.id).copied().unwrap_or_default();
        let in_backup = self
            .backup
            .ends
            .get(&copy.id)
            .filter(|_| !folder.has_lost_manifest);
        // Only a manifest can have these records: a backup names segments.
        let listed_end = stated.later_end.max(in_backup.copied()).unwrap_or(0);
        let (end, log_end) = (copy.offsets.end, manifest.origin.log_end);
        if !manifest.exists() {
            let had_objects = match folder.manifest_ms {
                Some(ms) => Some(ms) < self.activity.last_write_ms,
                None => folder.last_segment.is_some(),
            };
            return (had_objects || listed_end > 0).then_some((Cause::NoManifest, listed_end));
        }
        if listed_end > end {
            return Some((Cause::OldManifest, listed_end));
        }
        // A segment is uploaded just before the manifest that lists it.
        if let Some((base_offset, ms)) = folder.last_segment
            && base_offset >= end
            && self.is_long_ago(ms)
            && !folder.has_lost_manifest
        {
            return Some((Cause::OldManifest, base_offset + 1));
        }
        // A manifest gets its lineage when the segments have caught up with the log for the first time.
        if manifest.origin.lineage == 0 && log_end > end {
            return Some((Cause::FirstCopy, log_end));
        }
        // The last upload of a deleted topic may have been abandoned.
        let is_old = exists && folder.manifest_ms.is_some_and(|ms| self.is_long_ago(ms));
        let required_end = stated.end.max(if is_old { log_end } else { 0 });
        (required_end > end).then_some((Cause::NoTail, required_end))
    }

    /// Tails are the only sign of a leader's last records. Without a recent one, any number of them may be missing.
    fn silent_leader(
        &self,
        image: &MetadataImage,
        id: PartitionId,
        manifest: &Manifest,
    ) -> Option<Cause> {
        let leader = image.topic_by_id(id.topic)?.partition(id.partition)?;
        let has_tails =
            manifest.origin.lineage != 0 && manifest.leader_epoch() == leader.leader_epoch;
        let leader = leader.leader.filter(|_| has_tails)?;
        let Some(last_tail_ms) = self.activity.last_tail_ms(leader) else {
            return Some(Cause::SilentLeader(leader));
        };
        // A leader that has failed stays in the metadata only while the cluster has no majority.
        let is_later =
            |ms: Option<i64>| ms > Some(last_tail_ms.saturating_add(self.activity.silence_ms()));
        let nodes = image.brokers().map(|broker| broker.node_id);
        let later_nodes = nodes.filter(|node| is_later(self.activity.last_tail_ms(*node)));
        let has_led_later = 2 * later_nodes.count() > image.brokers().count()
            || is_later(self.activity.metadata_ms)
            || is_later(self.backup.created_ms)
            || is_later(self.folders.get(&id).and_then(|folder| folder.manifest_ms));
        has_led_later.then_some(Cause::SilentLeader(leader))
    }

    /// The partitions that the metadata lack, although their first object or a backup of them came later than the metadata.
    /// `objects` are those of [`Evidence::new`].
    pub(crate) async fn unknown_partitions(
        &self,
        archive: &Archive,
        image: &MetadataImage,
        objects: &[Listed],
    ) -> Result<Vec<Loss>> {
        let Some(metadata_ms) = self.activity.metadata_ms else {
            return Ok(Vec::new());
        };
        let is_deleted = |id: &PartitionId| {
            let mark = archive.names.deleted(id.topic);
            objects.binary_search_by(|one| one.name.cmp(&mark)).is_ok()
        };
        let listed = self
            .folders
            .iter()
            .filter(|(_, folder)| folder.first_ms > Some(metadata_ms));
        let in_backup = self
            .backup
            .ends
            .keys()
            .filter(|_| self.backup.created_ms > Some(metadata_ms));
        let mut later: BTreeSet<&PartitionId> = BTreeSet::new();
        later.extend(listed.map(|(id, _)| id).chain(in_backup));
        let unknown = later
            .into_iter()
            .filter(|id| !has_partition(image, **id) && !is_deleted(id));
        let mut losses = Vec::new();
        for id in unknown {
            let manifest = match archive.read_manifest(*id).await {
                Err(error) if error.is_damage() => Manifest::default(),
                manifest => manifest?,
            };
            losses.push(Loss {
                id: *id,
                topic: name_in(&manifest).unwrap_or_else(|| topic_name(image, *id)),
                end: 0,
                known_end: Some(manifest.origin.log_end)
                    .max(self.backup.ends.get(id).copied())
                    .filter(|end| *end > 0),
                cause: Cause::NoMetadata,
            });
        }
        losses.retain(|loss| is_recovered(&loss.topic));
        Ok(losses)
    }
}
