//! The plan of a recovery: the records that each partition gets, and the metadata of the new cluster.
//!
//! [`Recovery::prepare`] only reads. [`Recovery::begin`] marks the old cluster as recovered, and then writes the plan.

use std::collections::BTreeSet;

use dlog_metadata::MetadataImage;
use dlog_metadata::restore::Restore;
use dlog_remote::{Backup, PartitionCopy, PartitionId, RecoveredMark};
use uuid::Uuid;

use crate::archive::{Archive, all};
use crate::backups::NewBackup;
use crate::clusters::{self, Activity};
use crate::error::{Error, Result};
use crate::newest::Manifests;
use crate::refound::{self, Refounding, TRANSACTION_TOPIC};
use crate::transactions::{self, DoubtfulTransaction};
use crate::verify;

/// The choices of an operator.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The name of a backup; `None` for the newest state.
    pub backup: Option<String>,
    /// The number of nodes that share the partitions.
    pub nodes: u16,
    /// The new cluster serves a backup beside the old one, and writes nothing to the store.
    pub is_read_only: bool,
    /// All topics get `retention.ms=-1`, so that old records stay.
    pub keeps_records: bool,
    /// The operator knows that the old cluster has stopped, although it has just written.
    pub old_cluster_is_gone: bool,
    /// The id of the new cluster, if an earlier attempt has chosen it.
    pub earlier_attempt: Option<String>,
}

/// A recovery that has not changed anything yet.
#[derive(Debug)]
pub struct Recovery {
    archive: Archive,
    request: Request,
    /// The metadata of the old cluster, at the time of the state.
    pub image: MetadataImage,
    /// The records that are restored.
    pub partitions: Vec<PartitionCopy>,
    /// The backup; `None` for the newest state.
    pub backup: Option<Backup>,
    /// The last writes of the old cluster.
    pub activity: Activity,
    /// The newest state has all records that were committed before this time, in Unix ms.
    pub complete_until_ms: Option<i64>,
    /// The transactional ids whose last transactions may be restored in part.
    pub doubtful: Vec<DoubtfulTransaction>,
    /// Number of topics in the store that the metadata do not have: they were deleted, or created later.
    pub skipped_topics: usize,
    /// The partitions whose restore will stop at an object that is missing or has another size.
    pub damaged: Vec<(PartitionId, Error)>,
    /// The partitions whose newest state is empty or old, because their manifest is missing or their first copy had not ended.
    pub uncopied: Vec<PartitionId>,
    /// The partitions that end at a missing tail although later tails exist, each with its end offset.
    pub gaps: Vec<(PartitionId, i64)>,
    next_producer_id: i64,
}

const OR_OLDER_METADATA: &str = "recover a backup with --backup NAME, or delete this object to recover with the metadata before it: the topics and settings of the time in between are then lost";

const OR_A_BACKUP: &str = "recover a backup with --backup NAME, or delete this object to recover without its records: a manifest has all records of its partition";

fn partitions_of(image: &MetadataImage, is_wanted: impl Fn(&str) -> bool) -> Vec<PartitionId> {
    let topics = image.topics().filter(|topic| is_wanted(&topic.name));
    topics
        .flat_map(|topic| {
            (0..)
                .zip(topic.partitions.iter())
                .map(|(index, _)| (topic.id, index).into())
        })
        .collect()
}

/// Raises the used offsets and leader epochs of old copies to those of the current manifests. A manifest that cannot be read is
/// left out: it may be the reason for using a backup.
pub(crate) async fn note_later_use(
    archive: &Archive,
    partitions: &mut [PartitionCopy],
) -> Result<()> {
    let reads = partitions.iter_mut().map(async |copy| {
        match archive.read_manifest(copy.id).await {
            Ok(manifest) => {
                copy.used_end = copy
                    .used_end
                    .max(manifest.origin.log_end)
                    .max(manifest.remote_end());
                copy.leader_epoch = copy.leader_epoch.max(manifest.leader_epoch());
            }
            Err(error) if error.is_damage() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    });
    all(reads.collect()).await.map(drop)
}

impl Recovery {
    /// Reads the state that a recovery would restore. `now_ms` is the time of the store.
    ///
    /// # Errors
    /// When the old cluster is alive or was recovered already, the state cannot be read, or the store fails.
    pub async fn prepare(archive: Archive, request: Request, now_ms: i64) -> Result<Self> {
        let activity = clusters::activity(&archive).await?;
        if !request.is_read_only {
            check_is_lost(&archive, &request, &activity, now_ms).await?;
        }
        let newest = archive.newest_metadata().await;
        let mut recovery = Self {
            next_producer_id: newest
                .iter()
                .flatten()
                .map(MetadataImage::next_producer_id)
                .sum(),
            archive,
            request,
            image: MetadataImage::default(),
            partitions: Vec::new(),
            backup: None,
            activity,
            complete_until_ms: None,
            doubtful: Vec::new(),
            skipped_topics: 0,
            damaged: Vec::new(),
            uncopied: Vec::new(),
            gaps: Vec::new(),
        };
        match (recovery.request.backup.clone(), newest) {
            (_, Err(error @ Error::Store(_))) => return Err(error),
            (Some(name), _) => recovery.read_backup(&name).await?,
            (None, Err(error)) => return Err(error.or_else(OR_OLDER_METADATA)),
            (None, Ok(Some(image))) if !recovery.request.is_read_only => {
                recovery
                    .read_newest(image)
                    .await
                    .map_err(|error| error.or_else(OR_A_BACKUP))?;
            }
            (None, Ok(_)) => recovery.read_newest_backup().await?,
        }
        let Self {
            archive,
            image,
            partitions,
            ..
        } = &mut recovery;
        partitions.retain(|copy| {
            image
                .topic_by_id(copy.id.topic)
                .is_some_and(|topic| refound::is_recovered(&topic.name))
        });
        let stored = archive.store.folders(&archive.names.topics()).await?;
        let skipped = stored
            .iter()
            .filter_map(|id| id.parse().ok())
            .filter(|id| image.topic_by_id(*id).is_none())
            .count();
        (recovery.damaged, recovery.skipped_topics) =
            (verify::incomplete(archive, partitions).await?, skipped);
        Ok(recovery)
    }

    async fn read_newest_backup(&mut self) -> Result<()> {
        let newest = self.archive.list_backups().await?.backups.pop().ok_or_else(|| {
            let url = self.archive.store.url_of(self.archive.names.cluster());
            Error::NotFound(match self.request.is_read_only {
                true => format!("{url} has no backup: make one with `dlog backup create`"),
                false => format!("{url} has neither metadata nor a backup: the cluster was lost before its first copy, or its objects were deleted"),
            })
        })?;
        self.read_backup(&newest.name).await
    }

    async fn read_backup(&mut self, name: &str) -> Result<()> {
        let read = async {
            let (backup, image) = self.archive.read_backup(name).await?;
            Ok::<_, Error>((self.archive.read_partitions(&backup).await?, backup, image))
        };
        let (partitions, backup, image) = read
            .await
            .map_err(|error| error.or_else("choose another backup"))?;
        (self.partitions, self.backup, self.image) = (partitions, Some(backup), image);
        note_later_use(&self.archive, &mut self.partitions).await
    }

    async fn read_newest(&mut self, image: MetadataImage) -> Result<()> {
        let tails = self.archive.store.list(&self.archive.names.tails()).await?;
        let manifests = self
            .archive
            .read_manifests(partitions_of(&image, |_| true))
            .await?;
        let newest = self.archive.with_tails(&manifests, &tails).await?;
        (self.partitions, self.gaps) = (newest.partitions, newest.gaps);
        self.take_over_restores(&image).await?;
        self.find_uncopied(&manifests).await?;

        let leaders: BTreeSet<_> = image
            .topics()
            .flat_map(|topic| topic.partitions.iter().filter_map(|one| one.leader))
            .collect();
        self.complete_until_ms = self.activity.complete_until_ms(&leaders);
        let log = image.topic(TRANSACTION_TOPIC).map(|topic| topic.id);
        let log: Vec<_> = self
            .partitions
            .iter()
            .filter(|copy| Some(copy.id.topic) == log)
            .cloned()
            .collect();
        self.doubtful =
            transactions::doubtful(&self.archive, &log, self.complete_until_ms.unwrap_or(0))
                .await?;
        self.image = image;
        Ok(())
    }

    /// A manifest gets its lineage when the segments have caught up with the log for the first time.
    async fn find_uncopied(&mut self, manifests: &Manifests) -> Result<()> {
        let unlisted = Archive::without_manifests(
            &self
                .archive
                .store
                .list(&self.archive.names.topics())
                .await?,
        );
        let is_uncopied = |copy: &&PartitionCopy| {
            let has_backlog = manifests
                .get(&copy.id)
                .is_some_and(|it| it.origin.lineage == 0 && copy.offsets.end < it.origin.log_end);
            has_backlog || (unlisted.contains(&copy.id) && copy.pieces.is_empty())
        };
        self.uncopied = self
            .partitions
            .iter()
            .filter(is_uncopied)
            .map(|copy| copy.id)
            .collect();
        Ok(())
    }

    /// Partitions that the old cluster was still restoring get the records of that restore.
    async fn take_over_restores(&mut self, image: &MetadataImage) -> Result<()> {
        let is_here = |restore: &Restore| {
            restore.url == self.archive.store.url() && restore.until_ms.is_none()
        };
        let here: Vec<_> = image
            .restores()
            .filter(|(_, restore)| is_here(restore))
            .collect();
        let plans: BTreeSet<_> = here
            .iter()
            .map(|(_, restore)| (&restore.cluster, &restore.backup))
            .collect();
        for (cluster, name) in plans {
            let source = Archive::new(self.archive.store.clone(), cluster)?;
            let Some(plan) = source.find_backup(name).await? else {
                continue;
            };
            for copy in source.read_partitions(&plan).await? {
                let is_source =
                    |restore: &Restore| restore.backup == *name && restore.topic == copy.id.topic;
                let Some((topic, _)) = here.iter().find(|(_, restore)| is_source(restore)) else {
                    continue;
                };
                let id = PartitionId {
                    topic: topic.id,
                    ..copy.id
                };
                if let Ok(at) = self.partitions.binary_search_by_key(&id, |own| own.id)
                    && self.partitions[at].offsets.end < copy.offsets.end
                    && self.partitions[at].offsets.start <= copy.offsets.start
                {
                    let own = &self.partitions[at];
                    let (used_end, leader_epoch) = (
                        own.used_end.max(copy.used_end),
                        own.leader_epoch.max(copy.leader_epoch),
                    );
                    self.partitions[at] = PartitionCopy {
                        id,
                        used_end,
                        leader_epoch,
                        ..copy
                    };
                }
            }
        }
        Ok(())
    }

    /// The objects of the old cluster.
    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Marks the old cluster as recovered by the new one, and writes the plan. Returns the metadata of the new cluster. `id` is
    /// random.
    ///
    /// # Errors
    /// When another recovery came first, or the store fails. The same new cluster can try again.
    pub async fn begin(self, new_cluster: &str, id: Uuid, now_ms: i64) -> Result<MetadataImage> {
        let Self {
            archive,
            request,
            image,
            partitions,
            backup,
            ..
        } = self;
        let leader_epoch = partitions
            .iter()
            .map(|copy| copy.leader_epoch)
            .max()
            .unwrap_or(0);
        let backup = match backup.filter(|_| request.is_read_only) {
            Some(backup) => backup.name,
            None => {
                let mark = RecoveredMark {
                    cluster: new_cluster.to_owned(),
                };
                let mark = archive
                    .put_first(&archive.names.recovered(), Vec::new(), mark)
                    .await?;
                if mark.cluster != new_cluster {
                    return Err(recovered_already(&archive, &mark.cluster));
                }
                let plan = NewBackup::plan(format!("recovery-{}", id.simple()), id, now_ms);
                archive
                    .write_backup(plan, &MetadataImage::default(), partitions)
                    .await?
                    .name
            }
        };
        let restore = Restore {
            url: archive.store.url().to_owned(),
            cluster: archive.names.cluster().to_owned(),
            backup,
            topic: Uuid::nil(),
            until_ms: None,
            leaves_gap: !request.is_read_only,
            replicas: None,
            nodes: request.nodes.max(1),
        };
        let source = Refounding {
            restore,
            leader_epoch,
            next_producer_id: self.next_producer_id,
            is_read_only: request.is_read_only,
            keeps_records: request.keeps_records,
        };
        refound::cluster(&image, &source).map_err(|error| Error::Refused(error.to_string()))
    }
}

fn recovered_already(archive: &Archive, new: &str) -> Error {
    Error::Refused(format!(
        "the cluster {} was recovered already, as cluster {new}. Add nodes to that one with `dlog serve --join`. If it is lost too, recover it with --cluster {new}. If it never served, delete {} and try again",
        archive.names.cluster(),
        archive.store.url_of(&archive.names.recovered())
    ))
}

async fn check_is_lost(
    archive: &Archive,
    request: &Request,
    activity: &Activity,
    now_ms: i64,
) -> Result<()> {
    match archive.recovered_as().await? {
        Some(new) if Some(&new) == request.earlier_attempt.as_ref() => Ok(()),
        Some(new) => Err(recovered_already(archive, &new)),
        None if request.old_cluster_is_gone => Ok(()),
        None if activity.last_write_ms.is_none() => Err(Error::Refused(format!(
            "{} has only copies of backups, so it cannot tell whether the cluster {} is alive, and cannot stop it. Stop all its nodes, and add --old-cluster-is-gone. For a drill beside it, use --read-only",
            archive.store.url(),
            archive.names.cluster()
        ))),
        None if now_ms >= activity.alive_until_ms => Ok(()),
        None => Err(Error::Refused(format!(
            "the cluster {} wrote to the store {} s ago, and may be alive. Stop all its nodes, and then wait for {} s or add --old-cluster-is-gone. For a drill beside it, use --read-only",
            archive.names.cluster(),
            now_ms
                .saturating_sub(activity.last_write_ms.unwrap_or(now_ms))
                .max(0)
                / 1000,
            (activity.alive_until_ms - now_ms) / 1000 + 1
        ))),
    }
}
