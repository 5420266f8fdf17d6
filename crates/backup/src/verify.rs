//! Reads objects, and compares them with the sizes and checksums that manifests and backups have.
//!
//! Two findings can be transient. A partition may be only seconds old. And if a topic's first upload arrives after its deletion,
//! its metadata is reported as missing until the next cleaning or metadata upload.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dlog_metadata::MetadataImage;
use dlog_objects::Listed;
use dlog_remote::object::{self, FormatError};
use dlog_remote::{
    BackupKind, PartitionCopy, PartitionId, Piece, SegmentFooter, Tail, TailEnd, names,
};
use futures_util::{StreamExt, stream};
use serde::Serialize;

use crate::archive::{Archive, all};
use crate::backups::{PARALLEL_OBJECTS, objects_of};
use crate::clusters::{self, Activity};
use crate::error::{Error, Result};
use crate::losses::{BackupEnds, Cause, Evidence, has_partition};
use crate::newest::Manifests;
use crate::recovery::partitions_of;

/// How much is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The names and sizes of objects with batches.
    Quick,
    /// All their bytes.
    Checksums,
}

/// The result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Verified {
    /// Number of objects with batches.
    pub objects: usize,
    /// Their size.
    pub size_bytes: u64,
    /// One sentence for each object that is missing or cannot be used, and for each partition that lacks records.
    pub problems: Vec<String>,
}

impl Verified {
    /// Notes a problem of an object. A failure of the store ends the verification.
    fn note<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error @ Error::Store(_)) => Err(error),
            Err(error) => {
                self.problems.push(error.to_string());
                Ok(None)
            }
        }
    }
}

/// Verifies one backup. `report` gets the bytes that are done, and all bytes.
///
/// # Errors
/// When there is no such backup, or the store fails.
pub async fn backup(
    archive: &Archive,
    name: &str,
    depth: Depth,
    report: impl Fn(u64, u64),
) -> Result<Verified> {
    let (backup, _) = archive.read_backup(name).await?;
    let mut verified = Verified::default();
    let partitions = verified
        .note(archive.read_partitions(&backup).await)?
        .unwrap_or_default();
    archive
        .verify_pieces(&objects_of(&partitions), depth, &mut verified, report)
        .await?;
    Ok(verified)
}

/// Verifies all that a recovery or a restore can need: metadata, manifests, segments, tails and backups.
///
/// # Errors
/// When the store fails.
pub async fn cluster(
    archive: &Archive,
    depth: Depth,
    report: impl Fn(u64, u64),
) -> Result<Verified> {
    running_cluster(archive, &[], depth, report).await
}

/// As [`cluster`], and compares the store with the tail ends that the leaders of the running cluster have just stated.
///
/// # Errors
/// When the store fails.
pub async fn running_cluster(
    archive: &Archive,
    ends: &[TailEnd],
    depth: Depth,
    report: impl Fn(u64, u64),
) -> Result<Verified> {
    cluster_at(archive, ends, None, depth, report).await
}

/// As [`running_cluster`], and skips the segments of backups that have expired by `now_ms`.
///
/// Without that time, the newest tail serves as the clock. After an outage, a node can delete these segments before it writes a tail.
///
/// # Errors
/// When the store fails.
#[doc(hidden)]
pub async fn cluster_at(
    archive: &Archive,
    ends: &[TailEnd],
    now_ms: Option<i64>,
    depth: Depth,
    report: impl Fn(u64, u64),
) -> Result<Verified> {
    let mut verified = Verified::default();
    let activity = verified.note(clusters::activity(archive).await)?;
    let earlier = (archive.backup_ends().await?, activity.unwrap_or_default());
    let image = verified.note(archive.newest_metadata().await)?;
    let mut needs_metadata = image.as_ref().is_some_and(Option::is_none);
    let image = image.flatten().unwrap_or_default();
    let tails = archive.store.list(&archive.names.tails()).await?;
    let last_write_ms = tails.iter().map(|tail| tail.written_ms).max();
    let mut partitions = archive
        .verify_newest(&image, &tails, ends, earlier, &mut verified)
        .await?;
    for folder in archive.backup_folders().await? {
        if let Some(backup) = verified.note(folder.backup)?.flatten() {
            needs_metadata &= backup.kind != BackupKind::Copy;
            verified.note(archive.read_backup(&folder.name).await)?;
            let mut of_backup = verified
                .note(archive.read_partitions(&backup).await)?
                .unwrap_or_default();
            // The objects of a finished restore or of an expired backup may have been deleted since.
            let has_expired = backup
                .expires_ms
                .is_some_and(|ms| Some(ms) <= last_write_ms.max(now_ms));
            of_backup.retain(|_| backup.kind != BackupKind::Plan && !has_expired);
            partitions.extend(of_backup);
        }
    }
    if needs_metadata {
        let url = archive.store.url_of(archive.names.cluster());
        verified.problems.push(format!("{url} has no metadata"));
    }
    archive.verify_tails(&tails, depth, &mut verified).await?;
    archive
        .verify_pieces(&objects_of(&partitions), depth, &mut verified, report)
        .await?;
    Ok(verified)
}

/// The partitions among these whose objects are missing or have another size.
///
/// # Errors
/// When the store fails.
pub async fn incomplete(
    archive: &Archive,
    partitions: &[PartitionCopy],
) -> Result<Vec<(PartitionId, Error)>> {
    Ok(Sizes::list(archive, partitions)
        .await?
        .incomplete(archive, partitions))
}

/// The sizes of objects, by their names.
#[derive(Debug)]
pub struct Sizes(BTreeMap<String, u64>);

impl Sizes {
    /// Lists the objects of the clusters that have pieces of these partitions.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn list(archive: &Archive, partitions: &[PartitionCopy]) -> Result<Self> {
        let mut clusters = BTreeSet::new();
        clusters.extend(
            objects_of(partitions)
                .into_keys()
                .filter_map(|name| name.split('/').next()),
        );
        let mut sizes = BTreeMap::new();
        for cluster in clusters {
            let objects = archive.store.list(cluster).await?;
            sizes.extend(objects.into_iter().map(|one| (one.name, one.size_bytes)));
        }
        Ok(Self(sizes))
    }

    /// The partitions among these whose objects are missing or have another size.
    pub fn incomplete(
        &self,
        archive: &Archive,
        partitions: &[PartitionCopy],
    ) -> Vec<(PartitionId, Error)> {
        let problem = |piece: &Piece| {
            archive
                .check_size(piece, self.0.get(&*piece.object).copied())
                .err()
        };
        let first_problems = partitions
            .iter()
            .filter_map(|copy| Some((copy.id, copy.pieces.iter().find_map(problem)?)));
        first_problems.collect()
    }

    /// Whether a partition has pieces and no manifest.
    pub fn lacks_manifest(&self, archive: &Archive, copy: &PartitionCopy) -> bool {
        !copy.pieces.is_empty() && !self.0.contains_key(&archive.names.manifest(copy.id))
    }
}

fn check_tail(bytes: &[u8]) -> Result<(), FormatError> {
    let (tail, body) = object::open::<Tail>(bytes)?;
    tail.entries
        .iter()
        .try_for_each(|entry| check_range(body, &entry.bytes, entry.crc32c))
}

fn check_range(
    object: &[u8],
    range: &std::ops::Range<u64>,
    crc32c: u32,
) -> Result<(), FormatError> {
    let bytes = object.get(range.start as usize..range.end as usize);
    let bytes = bytes.ok_or_else(|| FormatError::damaged("it is shorter than its batches"))?;
    object::check_bytes(bytes, bytes.len() as u64, crc32c)
}

impl Archive {
    /// Finds the partitions that a recovery would get in part. Returns the records in the segments of all manifests.
    async fn verify_newest(
        &self,
        image: &MetadataImage,
        tails: &[Listed],
        ends: &[TailEnd],
        (backup, activity): (BackupEnds, Activity),
        verified: &mut Verified,
    ) -> Result<Vec<PartitionCopy>> {
        // Deleted topics count too: they can be restored.
        let stored = self.store.list(&self.names.topics()).await?;
        let stored = stored
            .iter()
            .filter_map(|one| names::parse_partition(&one.name));
        let mut ids = BTreeSet::new();
        ids.extend(stored.chain(partitions_of(image)));
        let manifests = self.verify_manifests(ids, verified).await?;
        let mut newest = match self.with_tails(&manifests, tails).await {
            Err(error @ Error::Store(_)) => return Err(error),
            // A tail that cannot be read is named later.
            newest => newest.unwrap_or_default(),
        };
        ends.iter().for_each(|end| newest.note(end, &manifests));
        let objects = self.store.list(&self.names.topics()).await?;
        let evidence = Evidence::new(backup, activity, &objects);
        let unknown = evidence.unknown_partitions(self, image, &objects).await?;
        let (known, deleted): (Vec<_>, Vec<_>) = evidence
            .losses(image, &manifests, &newest)
            .into_iter()
            .partition(|loss| has_partition(image, loss.id));
        let problems = known
            .iter()
            .chain(&unknown)
            .map(|loss| format!("a recovery would end {loss}"));
        verified.problems.extend(problems);
        // The first copy of a deleted topic may have ended early, and its cleaning deletes the manifests first.
        let deleted = deleted
            .iter()
            .filter(|loss| loss.known_end.is_some() && loss.cause != Cause::FirstCopy);
        let problems = deleted.map(|loss| format!("a restore of a deleted topic would end {loss}"));
        verified.problems.extend(problems);
        let copies = manifests
            .iter()
            .map(|(id, manifest)| PartitionCopy::of_manifest(&self.names, *id, manifest));
        Ok(copies.collect())
    }

    /// The manifests that can be read; the default one for a partition that has none.
    async fn verify_manifests(
        &self,
        ids: BTreeSet<PartitionId>,
        verified: &mut Verified,
    ) -> Result<Manifests> {
        let reads = ids
            .iter()
            .map(async |id| Ok((*id, self.read_manifest(*id).await)));
        let mut manifests = Manifests::new();
        for (id, manifest) in all(reads.collect()).await? {
            manifests.extend(verified.note(manifest)?.map(|manifest| (id, manifest)));
        }
        Ok(manifests)
    }

    fn check_size(&self, piece: &Piece, size_bytes: Option<u64>) -> Result<()> {
        match size_bytes.ok_or_else(|| self.missing(&piece.object))? {
            size_bytes if size_bytes == piece.object_bytes => Ok(()),
            size_bytes => {
                let reason = format!(
                    "it has {size_bytes} bytes instead of {}",
                    piece.object_bytes
                );
                Err(self.unusable(&piece.object)(FormatError::Damaged(reason)))
            }
        }
    }

    /// Reads a whole object, and compares its footer and these pieces of it with their checksums. There is at least one piece.
    ///
    /// # Errors
    /// When it is missing or damaged, or the store fails.
    pub async fn read_checked(&self, name: &str, pieces: &[&Piece]) -> Result<Bytes> {
        // One more byte shows an object that has grown.
        let bytes = self
            .read_bytes(name, 0..pieces[0].object_bytes.saturating_add(1))
            .await?;
        self.check_size(pieces[0], Some(bytes.len() as u64))?;
        let footer = match names::parse_partition(name) {
            Some(_) => object::open::<SegmentFooter>(&bytes).map(drop),
            None => object::open::<Tail>(&bytes).map(drop),
        };
        let mut ranges = BTreeSet::new();
        ranges.extend(
            pieces
                .iter()
                .map(|piece| (piece.bytes.start, piece.bytes.end, piece.crc32c)),
        );
        let checked = footer.and_then(|()| {
            ranges
                .iter()
                .try_for_each(|(start, end, crc)| check_range(&bytes, &(*start..*end), *crc))
        });
        checked.map_err(self.unusable(name))?;
        Ok(bytes)
    }

    async fn verify_pieces(
        &self,
        objects: &BTreeMap<&str, Vec<&Piece>>,
        depth: Depth,
        verified: &mut Verified,
        report: impl Fn(u64, u64),
    ) -> Result<()> {
        // The list comes after the manifests were read, so it has all that they name.
        let listed = match depth {
            Depth::Quick => self.store.list(self.names.cluster()).await?,
            Depth::Checksums => Vec::new(),
        };
        let mut sizes = BTreeMap::new();
        sizes.extend(listed.iter().map(|one| (&*one.name, one.size_bytes)));
        let (mut done, total) = (
            0,
            objects.values().map(|pieces| pieces[0].object_bytes).sum(),
        );
        let checks = objects.iter().map(async |(name, pieces)| {
            let checked = match depth {
                Depth::Quick => self.check_size(pieces[0], sizes.get(name).copied()),
                Depth::Checksums => self.read_checked(name, pieces).await.map(drop),
            };
            (pieces[0].object_bytes, checked)
        });
        let mut checks = stream::iter(checks).buffered(PARALLEL_OBJECTS);
        while let Some((size_bytes, checked)) = checks.next().await {
            verified.note(checked)?;
            done += size_bytes;
            report(done, total);
        }
        verified.objects += objects.len();
        verified.size_bytes += total;
        Ok(())
    }

    /// A tail that is deleted meanwhile is no problem: segments have its batches.
    async fn verify_tails(
        &self,
        tails: &[Listed],
        depth: Depth,
        verified: &mut Verified,
    ) -> Result<()> {
        let check = async |tail: &Listed| match depth {
            Depth::Quick => self.read_footer::<Tail>(tail).await.map(drop),
            Depth::Checksums => match self
                .store
                .read_range(&tail.name, 0..tail.size_bytes + 1)
                .await?
            {
                Some(found) => check_tail(&found.bytes).map_err(self.unusable(&tail.name)),
                None => Ok(()),
            },
        };
        let mut checks = stream::iter(tails.iter().map(check)).buffered(PARALLEL_OBJECTS);
        while let Some(checked) = checks.next().await {
            verified.note(checked)?;
        }
        verified.objects += tails.len();
        verified.size_bytes += tails.iter().map(|tail| tail.size_bytes).sum::<u64>();
        Ok(())
    }
}
