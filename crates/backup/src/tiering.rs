//! The objects that tiered storage needs besides segments and manifests, and searches for released segments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_objects::Listed;
use dlog_remote::{
    Content, DeletedMark, Manifest, PartitionId, RemoteSegment, SegmentFooter, SegmentName,
    StoreMark, StoredSegment, names,
};
use uuid::Uuid;

use crate::archive::{Archive, all};
use crate::error::{Error, Result};
use crate::topic::{is_segment, segment_name};

/// The objects of a partition, for the repair of its manifest.
#[derive(Debug, Default)]
pub struct Remains {
    /// The segments with an index: those of this cluster, and those of the clusters that have the same topic.
    pub segments: Vec<StoredSegment>,
    /// The other segments of this cluster, each with its size: those of older releases, and damaged ones.
    pub others: Vec<(SegmentName, u64)>,
    /// The segments that lost manifests list as released.
    pub held: Vec<RemoteSegment>,
}

impl Archive {
    /// The id of the store, if it has one.
    ///
    /// # Errors
    /// When it cannot be read.
    pub async fn read_store_id(&self) -> Result<Option<Uuid>> {
        let found = self.read::<StoreMark>(&self.names.store_id()).await?;
        Ok(found.map(|(mark, _)| mark.id))
    }

    /// Gives the store an id, unless it has one. Returns the id that it has afterwards.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn write_store_id(&self, id: Uuid) -> Result<Uuid> {
        let (name, mark) = (self.names.store_id(), StoreMark { id });
        Ok(self.put_first(&name, Vec::new(), mark).await?.id)
    }

    /// Marks a topic as deleted, unless it is. Returns the time of the mark.
    ///
    /// # Errors
    /// When the mark is damaged, or the store fails.
    pub async fn mark_deleted(&self, id: Uuid, noticed_ms: i64) -> Result<i64> {
        let (name, mark) = (self.names.deleted(id), DeletedMark { noticed_ms });
        Ok(self.put_first(&name, Vec::new(), mark).await?.noticed_ms)
    }

    /// Whether the store has a remote segment of a partition.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn has_segments(&self, id: PartitionId) -> Result<bool> {
        let objects = self.store.list(&self.names.partition(id)).await?;
        Ok(objects.iter().any(is_segment))
    }

    /// The manifests of a topic that has no mark of its deletion, if one of them has released or held segments. One that cannot be
    /// read may have some, if the store has an id.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn unmarked_tiered(&self, id: Uuid) -> Result<Option<Vec<(i32, Manifest)>>> {
        let objects = self.store.list(&self.names.topic(id)).await?;
        if objects.iter().any(|it| it.name == self.names.deleted(id)) {
            return Ok(None);
        }
        let (mut manifests, mut is_tiered) = (Vec::new(), false);
        for id in Self::with_manifests(&objects) {
            match self.read_manifest(id).await {
                Ok(manifest) => {
                    is_tiered |= manifest.has_released() || !manifest.held().is_empty();
                    manifests.push((id.partition, manifest));
                }
                Err(Error::Format { .. }) => is_tiered |= self.read_store_id().await?.is_some(),
                Err(error) => return Err(error),
            }
        }
        Ok(is_tiered.then_some(manifests))
    }

    /// Checks that no other cluster in the store borrows segments of this one.
    ///
    /// # Errors
    /// [`Error::Refused`], when a manifest of a tiered cluster cannot be read, or when the store fails.
    pub(crate) async fn check_not_lending(&self) -> Result<()> {
        let own = self.names.cluster();
        let topics = self.store.folders(&self.names.topics()).await?;
        for other in self.others().await? {
            // A recovery keeps the ids of topics.
            let mut shared = self.store.folders(&other.names.topics()).await?;
            shared.retain(|id| topics.contains(id));
            let mut ids = Vec::new();
            for topic in shared.iter().filter_map(|id| id.parse().ok()) {
                let objects = self.store.list(&other.names.topic(topic)).await?;
                ids.extend(Self::with_manifests(&objects));
            }
            let manifests = match other.read_manifests(ids).await {
                Err(error) if error.is_damage() && other.read_store_id().await?.is_none() => {
                    continue;
                }
                manifests => manifests?,
            };
            let borrows = |manifest: &&Manifest| {
                let mut needed = manifest.released().filter(|it| !it.release.is_forgotten);
                needed.any(|it| it.release.lender.as_deref() == Some(own))
            };
            if let Some(manifest) = manifests.values().find(borrows) {
                return Err(Error::Refused(format!(
                    "the cluster {} reads offloaded records of the topic {} from the objects of {own}, so nothing was deleted. Wait until `dlog remote status` shows no borrowed bytes there. If that cluster is not needed, delete it first",
                    other.names.cluster(),
                    manifest.origin.topic.name
                )));
            }
        }
        Ok(())
    }

    /// Checks that this cluster has no backup that names borrowed segments.
    ///
    /// # Errors
    /// [`Error::Refused`], or when the store fails.
    pub(crate) async fn check_no_backup_borrows(&self, now_ms: i64) -> Result<()> {
        let mut backups = self.list_backups().await?.backups;
        backups.retain(|it| it.borrows && it.expires_ms.is_none_or(|ms| ms > now_ms));
        let Some(first) = backups.first() else {
            return Ok(());
        };
        Err(Error::Refused(format!(
            "{} backups of the cluster {} refer to borrowed segments, and would lose them. Create a newer backup of that cluster, and delete the older ones first: `dlog backup delete {}`",
            backups.len(),
            self.names.cluster(),
            first.name
        )))
    }

    /// The other clusters in the store.
    async fn others(&self) -> Result<Vec<Self>> {
        let folders = self.store.folders("").await?;
        let others = folders.iter().filter(|it| *it != self.names.cluster());
        let archives = others.filter_map(|it| Self::new(self.store.clone(), it).ok());
        Ok(archives.collect())
    }

    /// Reads the footers of all segments of a partition.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn remains(&self, id: PartitionId) -> Result<Remains> {
        let mut remains = Remains::default();
        for archive in [self.clone()].into_iter().chain(self.others().await?) {
            let is_own = archive.names == self.names;
            let lender = (!is_own).then(|| Arc::from(archive.names.cluster()));
            let objects = self.store.list(&archive.names.partition(id)).await?;
            let segments = objects
                .iter()
                .filter_map(|it| Some((it, segment_name(it)?)));
            let reads = segments.map(async |(object, name)| {
                Ok((name, object.size_bytes, self.describe(object, name).await?))
            });
            for (name, size_bytes, found) in all(reads.collect()).await? {
                let lender = lender.clone();
                match found {
                    Some(found) => remains.segments.push(StoredSegment { lender, ..found }),
                    None => remains.others.extend(is_own.then_some((name, size_bytes))),
                }
            }
            if is_own {
                let lost = self.read_lost(&objects).await?;
                let released = lost.iter().flat_map(Manifest::released);
                let own = released.filter(|it| it.has_own_object());
                remains.held = own.map(|it| *it.segment).collect();
            }
        }
        Ok(remains)
    }

    /// `None` for a segment without an index that can be read.
    async fn describe(&self, object: &Listed, name: SegmentName) -> Result<Option<StoredSegment>> {
        let footer = match self.read_footer::<SegmentFooter>(object).await {
            Err(error) if error.is_damage() => None,
            footer => footer?,
        };
        Ok(footer.and_then(|footer| {
            let index = footer.index?;
            let content = Content {
                size_bytes: object.size_bytes,
                batch_bytes: index.position_of(index.chunks.len()),
                crc32c: footer.crc32c,
                last: index.last,
                summary: Some(index.summary),
            };
            Some(StoredSegment {
                segment: RemoteSegment {
                    name,
                    end_offset: footer.offsets.end,
                    content,
                },
                lender: None,
                previous: index.previous,
                aborted: index.aborted,
                written_ms: object.written_ms,
            })
        }))
    }

    /// The lost manifest of a partition that a restore reads: the newest one with held segments, or else the newest one. So each
    /// gets its turn, as an operator gives held segments up.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn next_lost(&self, id: PartitionId, current: &Manifest) -> Result<Option<Manifest>> {
        let objects = self.store.list(&self.names.partition(id)).await?;
        let lost = self.read_lost(&objects).await?.into_iter();
        Ok(lost.max_by_key(|lost| !current.held_in(lost).is_empty()))
    }

    /// The sound lost manifests among these objects, the oldest first.
    async fn read_lost(&self, objects: &[Listed]) -> Result<Vec<Manifest>> {
        let mut objects: Vec<_> = objects.iter().filter(|it| is_lost(it)).collect();
        objects.sort_by_key(|it| it.written_ms);
        let mut manifests = Vec::new();
        for object in objects {
            match self.read::<Manifest>(&object.name).await {
                Err(error) if error.is_damage() => {}
                lost => manifests.extend(lost?.map(|(lost, _)| lost)),
            }
        }
        Ok(manifests)
    }

    /// The manifests of the partitions that have lost manifests among these objects. A damaged one counts as empty.
    pub(crate) async fn with_lost(
        &self,
        objects: &[Listed],
    ) -> Result<BTreeMap<PartitionId, Manifest>> {
        let lost = objects.iter().filter(|it| is_lost(it));
        let mut ids = BTreeSet::new();
        ids.extend(lost.filter_map(|it| names::parse_partition(&it.name)));
        let mut manifests = BTreeMap::new();
        for id in ids {
            let manifest = match self.read_manifest(id).await {
                Err(error) if error.is_damage() => Manifest::default(),
                manifest => manifest?,
            };
            manifests.insert(id, manifest);
        }
        Ok(manifests)
    }
}

fn is_lost(object: &Listed) -> bool {
    names::last_part(&object.name).starts_with(names::LOST)
}
