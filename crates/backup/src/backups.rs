//! Writes, reads, lists, copies and deletes backups.
//!
//! *The object `complete` is written last and deleted first.* Without it there is no backup.

use std::collections::{BTreeMap, BTreeSet};

use dlog_metadata::MetadataImage;
use dlog_objects::Listed;
use dlog_remote::names::{self, COMPLETE};
use dlog_remote::{Backup, BackupKind, BackupPart, PartEntry, PartitionCopy, Piece, object};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::archive::{Archive, all, decode_image, encode_image};
use crate::error::{Error, Result};
use crate::{clusters, verify};

/// Number of partitions and pieces from which a part is full.
const PART_ITEMS: usize = 20_000;

/// Number of objects that are in memory at a time while they are copied or verified.
pub(crate) const PARALLEL_OBJECTS: usize = 8;

/// A backup that is about to be written. The fields are those of [`Backup`].
#[derive(Clone, Debug)]
pub struct NewBackup {
    /// A random id.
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
    /// Number of partitions that lack records.
    pub lacking_partitions: usize,
}

impl NewBackup {
    pub(crate) fn plan(name: String, id: Uuid, created_ms: i64) -> Self {
        Self {
            id,
            name,
            kind: BackupKind::Plan,
            created_ms,
            expires_ms: None,
            is_atomic: false,
            lacking_partitions: 0,
        }
    }
}

/// The backups of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupList {
    /// The complete ones, the oldest first.
    pub backups: Vec<Backup>,
    /// The names of the others, each with the reason why it cannot be used.
    pub unusable: Vec<(String, String)>,
}

impl BackupList {
    /// Applies [`Backup::limit_life`] to all backups.
    pub fn limit_life(&mut self, life_ms: i64) {
        for backup in &mut self.backups {
            backup.limit_life(life_ms);
        }
    }

    /// Lists the backups that have expired as unusable. A running cluster may be deleting their segments.
    pub fn withdraw_expired(&mut self, now_ms: i64) {
        let has_expired = |it: &mut Backup| it.expires_ms.is_some_and(|ms| ms <= now_ms);
        let expired = self.backups.extract_if(.., has_expired);
        (self.unusable).extend(expired.map(|it| (it.name, EXPIRED.to_owned())));
    }
}

/// The objects in the folder of a backup.
#[derive(Debug)]
pub(crate) struct BackupFolder {
    pub(crate) name: String,
    pub(crate) objects: Vec<Listed>,
    /// `Ok(None)` if it is incomplete.
    pub(crate) backup: Result<Option<Backup>>,
}

const INCOMPLETE: &str = "it is incomplete: it is still being created, or was interrupted";

const EXPIRED: &str = "it has expired under dlog.remote.delete.delay.ms, and is being deleted";

impl Archive {
    /// Writes a backup of these metadata and partitions.
    ///
    /// # Errors
    /// When another backup has the name, or the store fails.
    pub async fn write_backup(
        &self,
        new: NewBackup,
        image: &MetadataImage,
        mut partitions: Vec<PartitionCopy>,
    ) -> Result<Backup> {
        names::check_part(&new.name)?;
        partitions.sort_by_key(|copy| copy.id);
        let size_bytes = partitions.iter().map(PartitionCopy::size_bytes).sum();
        let has_released = partitions.iter().any(PartitionCopy::has_released);
        // A copy has all its objects, also those with the name of another cluster.
        let borrows = new.kind != BackupKind::Copy
            && (partitions.iter().flat_map(|copy| &copy.pieces))
                .any(|piece| names::cluster_of(&piece.object) != self.names.cluster())
            && has_released;
        let parts = self.write_parts(&new, partitions).await?;
        let body = encode_image(image)?;
        let NewBackup {
            id,
            name,
            kind,
            created_ms,
            expires_ms,
            is_atomic,
            lacking_partitions,
        } = new;
        let complete = self.names.complete(&name);
        let (topics, crc32c) = (image.topic_count(), crc32c::crc32c(&body));
        let backup = Backup {
            id,
            name,
            kind,
            created_ms,
            expires_ms,
            is_atomic,
            lacking_partitions,
            has_released,
            borrows,
            topics,
            size_bytes,
            parts,
            crc32c,
        };
        let stored = self.put_first(&complete, body, backup).await?;
        if stored.id != id {
            return Err(self.name_is_taken(&stored.name));
        }
        Ok(stored)
    }

    /// The error for a new backup with the name of another one.
    pub fn name_is_taken(&self, name: &str) -> Error {
        Error::Refused(format!(
            "{} already contains a backup named {name}: choose another name, or delete that one",
            self.store.url()
        ))
    }

    async fn write_parts(
        &self,
        new: &NewBackup,
        partitions: Vec<PartitionCopy>,
    ) -> Result<Vec<PartEntry>> {
        let (mut entries, mut partitions) = (Vec::new(), partitions.into_iter().peekable());
        while partitions.peek().is_some() {
            let (mut part, mut items) = (
                BackupPart {
                    partitions: Vec::new(),
                },
                0,
            );
            while let Some(copy) = partitions.next_if(|_| items < PART_ITEMS) {
                items += 1 + copy.pieces.len();
                part.partitions.push(copy);
            }
            let bytes = object::seal(Vec::new(), &part);
            // Another attempt of the same request may have other partitions, and must not share a part with this one.
            let attempt =
                Uuid::from_u128(new.id.as_u128() ^ u128::from(object::footer_checksum(&bytes)));
            let object = self.names.part(&new.name, attempt, entries.len());
            self.put_once(&object, bytes.into()).await?;
            entries.extend(part.partitions.last().map(|copy| PartEntry {
                object,
                last: copy.id,
            }));
        }
        Ok(entries)
    }

    /// A backup, if it is complete.
    ///
    /// # Errors
    /// When it cannot be read.
    pub async fn find_backup(&self, name: &str) -> Result<Option<Backup>> {
        names::check_part(name)?;
        Ok(self
            .read(&self.names.complete(name))
            .await?
            .map(|(backup, _)| backup))
    }

    /// A backup with its metadata.
    ///
    /// # Errors
    /// When it does not exist, is incomplete or cannot be read.
    pub async fn read_backup(&self, name: &str) -> Result<(Backup, MetadataImage)> {
        names::check_part(name)?;
        let complete = self.names.complete(name);
        let Some((backup, body)) = self.read::<Backup>(&complete).await? else {
            return Err(
                match self.store.list(&self.names.backup(name)).await?.is_empty() {
                    true => self.no_backup(name),
                    false => Error::Refused(format!(
                        "the backup {name} cannot be used, because {INCOMPLETE}; `dlog backup list` shows the others"
                    )),
                },
            );
        };
        let image = decode_image(&body, backup.crc32c, &self.store.url_of(&complete))?;
        Ok((backup, image))
    }

    fn no_backup(&self, name: &str) -> Error {
        Error::NotFound(format!(
            "{} has no backup {name}: `dlog backup list` shows the backups",
            self.store.url_of(self.names.cluster())
        ))
    }

    /// The partitions of a part.
    ///
    /// # Errors
    /// When it cannot be read.
    pub async fn read_part(&self, part: &PartEntry) -> Result<Vec<PartitionCopy>> {
        let found = self.read::<BackupPart>(&part.object).await?;
        Ok(found
            .ok_or_else(|| self.missing(&part.object))?
            .0
            .partitions)
    }

    /// All partitions of a backup.
    ///
    /// # Errors
    /// When a part cannot be read.
    pub async fn read_partitions(&self, backup: &Backup) -> Result<Vec<PartitionCopy>> {
        let parts = all(backup
            .parts
            .iter()
            .map(|part| self.read_part(part))
            .collect())
        .await?;
        Ok(parts.into_iter().flatten().collect())
    }

    pub(crate) async fn backup_folders(&self) -> Result<Vec<BackupFolder>> {
        let mut by_name: BTreeMap<String, Vec<Listed>> = BTreeMap::new();
        for listed in self.store.list(&self.names.backups()).await? {
            if let Some(name) = listed.name.split('/').nth(2) {
                by_name.entry(name.to_owned()).or_default().push(listed);
            }
        }
        let folders = by_name.into_iter().map(async |(name, objects)| {
            let backup = match objects
                .iter()
                .find(|one| names::last_part(&one.name) == COMPLETE)
            {
                Some(complete) => self.read_footer(complete).await,
                None => Ok(None),
            };
            match backup {
                Err(error @ Error::Store(_)) => Err(error),
                backup => Ok(BackupFolder {
                    name,
                    objects,
                    backup,
                }),
            }
        });
        all(folders.collect()).await
    }

    /// The topics with records in the chosen backups and plans. Damaged parts cannot be restored, and are skipped.
    pub(crate) async fn topics_in_backups(
        &self,
        is_chosen: impl Fn(&Backup) -> bool,
    ) -> Result<BTreeSet<Uuid>> {
        let mut parts = Vec::new();
        for folder in self.backup_folders().await? {
            if let Some(backup) = folder.backup.ok().flatten().filter(&is_chosen) {
                parts.extend(backup.parts);
            }
        }
        let mut topics = BTreeSet::new();
        for part in &parts {
            let copies = match self.read_part(part).await {
                Err(error) if error.is_damage() => continue,
                copies => copies?,
            };
            let with_records = copies.iter().filter(|copy| !copy.pieces.is_empty());
            topics.extend(with_records.map(|copy| copy.id.topic));
        }
        Ok(topics)
    }

    /// The backups, without plans.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn list_backups(&self) -> Result<BackupList> {
        let mut list = BackupList::default();
        for folder in self.backup_folders().await? {
            match folder.backup {
                Ok(Some(backup)) if backup.kind == BackupKind::Plan => {}
                Ok(Some(backup)) => list.backups.push(backup),
                Ok(None) => list.unusable.push((folder.name, INCOMPLETE.to_owned())),
                Err(error) => list.unusable.push((folder.name, error.to_string())),
            }
        }
        list.backups.sort_by_key(|backup| backup.created_ms);
        Ok(list)
    }

    /// As [`Archive::list_backups`], with the expiry times under the shortest deletion delay that any node reports.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn list_backups_as_kept(&self) -> Result<BackupList> {
        let mut list = self.list_backups().await?;
        if let Some(life_ms) = clusters::activity(self).await?.backup_life_ms {
            list.limit_life(life_ms);
        }
        Ok(list)
    }

    /// Deletes a backup. The segments of a copy go with it, unless another backup names them. Other segments belong to their
    /// manifests.
    ///
    /// # Errors
    /// When there is no such backup, or the store fails.
    pub async fn delete_backup(&self, name: &str) -> Result<()> {
        names::check_part(name)?;
        let (own, others): (Vec<_>, Vec<_>) = self
            .backup_folders()
            .await?
            .into_iter()
            .partition(|one| one.name == name);
        let own = own.first().ok_or_else(|| self.no_backup(name))?;
        let mut unnamed = BTreeSet::new();
        if let Ok(Some(backup)) = &own.backup
            && backup.kind == BackupKind::Copy
            && self
                .store
                .list(&self.names.all_metadata())
                .await?
                .is_empty()
        {
            for object in objects_of(&self.read_partitions(backup).await?).into_keys() {
                unnamed.insert(object.to_owned());
            }
            if backup.has_released {
                let mut lenders = BTreeSet::new();
                lenders.extend(unnamed.iter().map(|it| names::cluster_of(it)));
                for lender in lenders {
                    let lender = Self::new(self.store.clone(), lender)?;
                    lender.check_not_lending().await?;
                }
            }
            for other in others {
                let Some(other) = other.backup? else { continue };
                let partitions = self.read_partitions(&other).await?;
                let named = objects_of(&partitions);
                unnamed.retain(|object| !named.contains_key(&**object));
            }
        }
        self.delete_folder(own).await?;
        all(unnamed
            .iter()
            .map(async |name| Ok(self.store.delete(name).await?))
            .collect())
        .await
        .map(drop)
    }

    pub(crate) async fn delete_folder(&self, folder: &BackupFolder) -> Result<()> {
        self.store
            .delete(&self.names.complete(&folder.name))
            .await?;
        self.delete_all(&folder.objects).await
    }

    /// Copies a backup with its segments to another store, where it never expires. Objects that are there already are not copied
    /// again. `report` gets the bytes that are done, and all bytes.
    ///
    /// # Errors
    /// When an object is damaged, the other store has another backup of this name, or a store fails.
    pub async fn copy_backup(
        &self,
        name: &str,
        to: &Archive,
        report: impl Fn(u64, u64),
    ) -> Result<Backup> {
        if to.store.url() == self.store.url() {
            return Err(Error::Refused(
                "the backup is in this store already: give the URL of another bucket or prefix"
                    .to_owned(),
            ));
        }
        if !to.store.list(&to.names.all_metadata()).await?.is_empty() {
            return Err(Error::Refused(format!(
                "the cluster itself writes to {}, and would delete the records of the copy: give the URL of another bucket or prefix",
                to.store.url()
            )));
        }
        let (backup, image) = self.read_backup(name).await?;
        if to
            .find_backup(name)
            .await?
            .is_some_and(|there| there.id != backup.id)
        {
            return Err(to.name_is_taken(name));
        }
        let partitions = self.read_partitions(&backup).await?;
        let listed = to.store.list(to.names.cluster()).await?;
        let mut there = BTreeMap::new();
        there.extend(listed.iter().map(|one| (&*one.name, one.size_bytes)));
        let objects = objects_of(&partitions);
        let (mut done, total) = (
            0,
            objects.values().map(|pieces| pieces[0].object_bytes).sum(),
        );
        let copies = objects.iter().map(async |(name, pieces)| {
            if there.get(name) != Some(&pieces[0].object_bytes) {
                to.put_once(name, self.read_checked(name, pieces).await?)
                    .await?;
            }
            Ok::<_, Error>(pieces[0].object_bytes)
        });
        let mut copies = stream::iter(copies).buffer_unordered(PARALLEL_OBJECTS);
        while let Some(size_bytes) = copies.try_next().await? {
            done += size_bytes;
            report(done, total);
        }
        drop(copies);
        let Backup {
            id,
            name,
            created_ms,
            is_atomic,
            lacking_partitions,
            ..
        } = backup;
        let new = NewBackup {
            id,
            name,
            kind: BackupKind::Copy,
            created_ms,
            expires_ms: None,
            is_atomic,
            lacking_partitions,
        };
        let copy = to.write_backup(new, &image, partitions.clone()).await?;
        // The deletion of another copy may have taken shared segments meanwhile. From now on a deletion sees this copy.
        match verify::incomplete(to, &partitions).await?.pop() {
            Some((_, error)) => Err(error.or_else("repeat the command")),
            None => Ok(copy),
        }
    }
}

/// The pieces of these partitions, by their objects. No list is empty.
pub(crate) fn objects_of(partitions: &[PartitionCopy]) -> BTreeMap<&str, Vec<&Piece>> {
    let mut objects: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for piece in partitions.iter().flat_map(|copy| &copy.pieces) {
        objects.entry(&*piece.object).or_default().push(piece);
    }
    objects
}
