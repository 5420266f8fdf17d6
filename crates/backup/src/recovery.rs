//! The plan of a recovery: the records that each partition gets, and the metadata of the new cluster.
//!
//! [`Recovery::prepare`] only reads. [`Recovery::begin`] marks the old cluster as recovered, and then writes the plan. If the store
//! refuses writes, the metadata of the new cluster get the planned ends, and each node finds the records with [`newest_partitions`].

use std::collections::{BTreeMap, BTreeSet};

use dlog_metadata::restore::{PlannedEnd, Restore};
use dlog_metadata::{BrokerLife, MetadataImage};
use dlog_remote::{Backup, BackupKind, PartitionCopy, PartitionId, RecoveredMark};
use uuid::Uuid;

use crate::archive::{Archive, all};
use crate::backups::NewBackup;
use crate::clusters::{self, Activity};
use crate::error::{Error, Result};
use crate::losses::{Cause, Evidence, Loss, topic_name};
use crate::newest::{Manifests, Newest};
use crate::recovered_metadata::{self, Refounding, TRANSACTION_TOPIC};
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
    /// The store refuses writes, so it gets neither the mark nor the plan. This needs `old_cluster_is_gone`.
    pub store_refuses_writes: bool,
    /// The operator accepts that partitions lack records.
    pub accepts_loss: bool,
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
    /// The partitions that lack more than their last seconds.
    pub losses: Vec<Loss>,
    /// The name of a backup that has records which these partitions lack.
    pub backup_with_more: Option<String>,
    /// Whether the newest state was asked for, and a backup takes its place because the store has lost the metadata.
    pub lacks_metadata: bool,
    next_producer_id: i64,
}

const OR_OLDER_METADATA: &str = "recover a backup with --backup NAME, or delete this object to recover with the previous metadata, which loses all later changes to topics and settings";

const OR_A_BACKUP: &str = "recover a backup with --backup NAME, or delete this object and add --accept-data-loss: without a manifest its partition is empty, and without a tail its partitions end early";

pub(crate) fn partitions_of(image: &MetadataImage) -> Vec<PartitionId> {
    image
        .topics()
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
            losses: Vec::new(),
            backup_with_more: None,
            lacks_metadata: false,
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
            (None, Ok(image)) => {
                recovery.read_newest_backup().await?;
                // A store with only copies of backups never had metadata.
                let is_copy = recovery
                    .backup
                    .as_ref()
                    .is_some_and(|it| it.kind == BackupKind::Copy);
                recovery.lacks_metadata = image.is_none() && !is_copy;
            }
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
                .is_some_and(|topic| recovered_metadata::is_recovered(&topic.name))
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
                true => format!("{url} has no backup: create one with `dlog backup create`"),
                false => format!("{url} has neither metadata nor a backup: the cluster was lost before its first upload, or its objects were deleted"),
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
        let lacking = partitions.iter().filter(|copy| copy.lacks_records);
        self.losses = lacking
            .map(|copy| loss_of(&image, copy, Cause::InBackup))
            .collect();
        (self.partitions, self.backup, self.image) = (partitions, Some(backup), image);
        note_later_use(&self.archive, &mut self.partitions).await
    }

    async fn read_newest(&mut self, image: MetadataImage) -> Result<()> {
        let archive = &self.archive;
        let backup = archive.backup_ends().await?;
        let (manifests, mut newest) = read_copies(archive, &image).await?;
        let taken_over = take_over_restores(archive, &image, &mut newest).await?;
        let objects = archive.store.list(&archive.names.topics()).await?;
        let evidence = Evidence::new(backup, self.activity.clone(), &objects);
        self.losses = evidence.losses(&image, &manifests, &newest);
        // The first copy of a restored partition may be unfinished: the plan of its restore has all those records.
        self.losses
            .retain(|loss| !taken_over.contains(&loss.id) || loss.known_end.is_some());
        self.losses.extend(unrestored(&image, &newest, &taken_over));
        self.losses.extend(
            evidence
                .unknown_partitions(archive, &image, &objects)
                .await?,
        );
        self.backup_with_more = evidence.backup_with_more(&self.losses);
        self.partitions = newest.partitions;

        self.complete_until_ms = self.activity.complete_until_ms(&possible_leaders(&image));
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

    /// Number of partitions that are known to lack records. All do if a backup replaces the newest state.
    pub fn lacking_partitions(&self) -> usize {
        if self.lacks_metadata {
            return self.partitions.len().max(1);
        }
        let lost = self.losses.iter().map(|loss| loss.id);
        let mut named = BTreeSet::new();
        named.extend(lost.chain(self.damaged.iter().map(|(id, _)| *id)));
        // Backups of 84e6af41 have only the number.
        let counted = self
            .backup
            .as_ref()
            .map_or(0, |backup| backup.lacking_partitions);
        named.len().max(counted)
    }

    /// Checks that no partition lacks records, or that the operator accepts it. A drill loses nothing.
    ///
    /// # Errors
    /// [`Error::Refused`].
    pub fn check_loss(&self) -> Result<()> {
        let count = self.lacking_partitions();
        if count == 0 || self.request.accepts_loss || self.request.is_read_only {
            return Ok(());
        }
        let backup = match (&self.backup, &self.backup_with_more) {
            (Some(_), _) => "choose another backup".to_owned(),
            (None, name) => format!("try --backup {}", name.as_deref().unwrap_or("NAME")),
        };
        Err(Error::Refused(format!(
            "{count} partitions lack records, so nothing was changed. Put the missing objects back, or {backup}. To recover without these records, add --accept-data-loss"
        )))
    }

    /// The choices of the operator.
    pub fn request(&self) -> &Request {
        &self.request
    }

    /// The objects of the old cluster.
    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Marks the old cluster as recovered by the new one, and writes the plan. Returns the metadata of the new cluster. `id` is
    /// random.
    ///
    /// # Errors
    /// When a loss is not accepted, another recovery came first, or the store fails. The same new cluster can try again.
    pub async fn begin(self, new_cluster: &str, id: Uuid, now_ms: i64) -> Result<MetadataImage> {
        self.check_loss()?;
        let name = self.write_plan(new_cluster, id, now_ms).await?;
        let planned_end = |copy: &PartitionCopy| {
            let (end, used_end) = (copy.offsets.end, copy.used_end);
            (copy.id, PlannedEnd { end, used_end })
        };
        let is_plan_stored = name.is_some();
        let epochs = self.partitions.iter().map(|copy| copy.leader_epoch);
        let (archive, request) = (&self.archive, &self.request);
        let restore = Restore {
            url: archive.store.url().to_owned(),
            cluster: archive.names.cluster().to_owned(),
            backup: name
                .or(self.backup.map(|backup| backup.name))
                .unwrap_or_default(),
            topic: Uuid::nil(),
            until_ms: None,
            leaves_gap: !request.is_read_only,
            replicas: None,
            nodes: request.nodes.max(1),
            planned: None,
        };
        let mut ends = BTreeMap::new();
        ends.extend(self.partitions.iter().map(planned_end));
        let source = Refounding {
            restore,
            leader_epoch: epochs.max().unwrap_or(0),
            next_producer_id: self.next_producer_id,
            is_read_only: request.is_read_only,
            keeps_records: request.keeps_records,
            ends,
            is_plan_stored,
        };
        recovered_metadata::cluster(&self.image, &source)
            .map_err(|error| Error::Refused(error.to_string()))
    }

    /// Writes the mark and the plan, and returns the name of the plan. A drill takes its backup as the plan. `None` if the store
    /// refuses writes.
    async fn write_plan(&self, new_cluster: &str, id: Uuid, now_ms: i64) -> Result<Option<String>> {
        let (archive, request) = (&self.archive, &self.request);
        if let Some(backup) = self.backup.as_ref().filter(|_| request.is_read_only) {
            return Ok(Some(backup.name.clone()));
        }
        if request.store_refuses_writes {
            return Ok(None);
        }
        let mark = RecoveredMark {
            cluster: new_cluster.to_owned(),
            lacking_partitions: self.lacking_partitions(),
        };
        let mark = archive
            .put_first(&archive.names.recovered(), Vec::new(), mark)
            .await?;
        if mark.cluster != new_cluster {
            return Err(recovered_already(archive, &mark.cluster));
        }
        let plan = NewBackup::plan(format!("recovery-{}", id.simple()), id, now_ms);
        match archive
            .write_backup(plan, &MetadataImage::default(), self.partitions.clone())
            .await
        {
            // A store that is nearly full has room for the mark, and none for the plan.
            Err(Error::Store(error)) if error.kind.is_refusal() => Ok(None),
            written => Ok(Some(written?.name)),
        }
    }
}

/// The records of the newest state, in ascending order of their partitions. They are those of the plan as long as no object changes.
///
/// # Errors
/// When the metadata are missing, an object cannot be read, or the store fails.
pub async fn newest_partitions(archive: &Archive) -> Result<Vec<PartitionCopy>> {
    let image = archive.newest_metadata().await?;
    let image = image.ok_or_else(|| archive.missing(&archive.names.all_metadata()))?;
    let (_, mut newest) = read_copies(archive, &image).await?;
    take_over_restores(archive, &image, &mut newest).await?;
    Ok(newest.partitions)
}

async fn read_copies(archive: &Archive, image: &MetadataImage) -> Result<(Manifests, Newest)> {
    let tails = archive.store.list(&archive.names.tails()).await?;
    let manifests = archive.read_manifests(partitions_of(image)).await?;
    let newest = archive.with_tails(&manifests, &tails).await?;
    Ok((manifests, newest))
}

fn loss_of(image: &MetadataImage, copy: &PartitionCopy, cause: Cause) -> Loss {
    Loss {
        id: copy.id,
        topic: topic_name(image, copy.id),
        end: copy.offsets.end,
        known_end: None,
        cause,
    }
}

/// The nodes that may have committed records which the store lacks. The stored metadata may be outdated, so any running node may
/// have been elected since. The records of a partition without a leader may be on any of its replicas.
fn possible_leaders(image: &MetadataImage) -> BTreeSet<i32> {
    let mut nodes = BTreeSet::new();
    nodes.extend(
        image
            .brokers()
            .filter(|broker| matches!(broker.life, BrokerLife::Starting | BrokerLife::Active))
            .map(|broker| broker.node_id),
    );
    for partition in image.topics().flat_map(|topic| topic.partitions.iter()) {
        match partition.leader {
            Some(leader) => nodes.extend([leader]),
            None => nodes.extend(partition.replicas.iter()),
        }
    }
    nodes
}

/// Gives the partitions that the old cluster was still restoring the records of that restore. Returns the partitions whose restore
/// has its plan in this store.
async fn take_over_restores(
    archive: &Archive,
    image: &MetadataImage,
    newest: &mut Newest,
) -> Result<BTreeSet<PartitionId>> {
    let is_here = |restore: &Restore| {
        restore.url == archive.store.url()
            && restore.until_ms.is_none()
            && !restore.backup.is_empty()
    };
    let mut plans: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for (topic, restore) in image.restores().filter(|(_, restore)| is_here(restore)) {
        let topics = plans
            .entry((&restore.cluster, &restore.backup))
            .or_default();
        topics.insert(restore.topic, topic.id);
    }
    let mut taken_over = BTreeSet::new();
    for ((cluster, name), topics) in plans {
        let source = Archive::new(archive.store.clone(), cluster)?;
        let Some(plan) = source.find_backup(name).await? else {
            continue;
        };
        let mut copies = source.read_partitions(&plan).await?;
        copies.retain(|copy| topics.contains_key(&copy.id.topic));
        source.replace_deleted_tails(&mut copies).await?;
        for copy in copies {
            let id = topics
                .get(&copy.id.topic)
                .map(|topic| (*topic, copy.id.partition).into());
            let at = id.and_then(|id| {
                newest
                    .partitions
                    .binary_search_by_key(&id, |own| own.id)
                    .ok()
            });
            let Some(own) = at.map(|at| &mut newest.partitions[at]) else {
                continue;
            };
            taken_over.insert(own.id);
            if own.offsets.end < copy.offsets.end && own.offsets.start <= copy.offsets.start {
                *own = PartitionCopy {
                    id: own.id,
                    used_end: own.used_end.max(copy.used_end),
                    leader_epoch: own.leader_epoch.max(copy.leader_epoch),
                    ..copy
                };
            }
        }
    }
    Ok(taken_over)
}

/// The partitions that were waiting for records which the recovery cannot get.
fn unrestored(
    image: &MetadataImage,
    newest: &Newest,
    taken_over: &BTreeSet<PartitionId>,
) -> Vec<Loss> {
    let waiting = newest.partitions.iter().filter(|copy| {
        let topic = image.topic_by_id(copy.id.topic);
        let partition = topic.and_then(|topic| topic.partition(copy.id.partition));
        partition.is_some_and(|it| it.is_restoring) && !taken_over.contains(&copy.id)
    });
    waiting
        .map(|copy| loss_of(image, copy, Cause::Unrestored))
        .collect()
}

fn recovered_already(archive: &Archive, new: &str) -> Error {
    Error::Refused(format!(
        "the cluster {} was recovered already, as cluster {new}. Add nodes to that one with `dlog serve --join ADDRESSES`. If it is lost too, recover it with --cluster {new}. If it never served, delete {} and try again",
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
        None if request.store_refuses_writes => Err(Error::Refused(format!(
            "{} refuses writes, so the recovery cannot tell whether the cluster {} is alive, and cannot stop it. Stop all its nodes, and add --old-cluster-is-gone. To test a recovery while it runs, use --read-only",
            archive.store.url(),
            archive.names.cluster()
        ))),
        None if activity.last_write_ms.is_none() => Err(Error::Refused(format!(
            "{} has only copies of backups, so the recovery cannot tell whether the cluster {} is alive, and cannot stop it. Stop all its nodes, and add --old-cluster-is-gone. To test a recovery while it runs, use --read-only",
            archive.store.url(),
            archive.names.cluster()
        ))),
        None if now_ms >= activity.alive_until_ms => Ok(()),
        None => Err(Error::Refused(format!(
            "the cluster {} wrote to the store {} s ago, and may be alive. Stop all its nodes, and then wait for {} s or add --old-cluster-is-gone. To test a recovery while it runs, use --read-only",
            archive.names.cluster(),
            now_ms
                .saturating_sub(activity.last_write_ms.unwrap_or(now_ms))
                .max(0)
                / 1000,
            (activity.alive_until_ms - now_ms) / 1000 + 1
        ))),
    }
}

#[cfg(test)]
mod tests {
    use dlog_metadata::{MetadataRecord, PartitionImage};

    use super::*;

    #[test]
    fn a_running_node_is_a_possible_leader_although_the_stored_metadata_names_another() {
        use BrokerLife::{Active, Fenced, Starting};
        let (mut image, topic_id, epoch) = (MetadataImage::default(), Uuid::max(), 1);
        let mut apply = |record| image.apply(&record).unwrap();
        for (node_id, life) in (1..).zip([Active, Active, Starting, Fenced]) {
            apply(MetadataRecord::BrokerRegistered {
                node_id,
                endpoints: Vec::new(),
                rack: None,
                directory_id: None,
                epoch,
                reads: 3,
                run: None,
            });
            apply(MetadataRecord::BrokerLifeChanged {
                node_id,
                epoch,
                life,
            });
        }
        apply(MetadataRecord::TopicCreated {
            topic_id,
            name: "orders".to_owned(),
            has_given_replicas: false,
        });
        apply(MetadataRecord::PartitionsAdded {
            topic_id,
            first: 0,
            partitions: vec![PartitionImage::new(vec![1, 2, 3, 4])],
        });
        assert_eq!(possible_leaders(&image), [1, 2, 3].into());
    }
}
