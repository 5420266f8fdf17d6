//! The plan for the restore of one topic into a running cluster.

use std::collections::{BTreeMap, BTreeSet};

use dlog_metadata::MetadataImage;
use dlog_objects::Listed;
use dlog_remote::{BackupKind, PartitionCopy, SegmentName, TopicFacts, names};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::archive::Archive;
use crate::backups::NewBackup;
use crate::error::{Error, Result};
use crate::losses::{Cause, Evidence, Loss};
use crate::newest::Manifests;
use crate::recovered_metadata::{facts_in, is_left_out};
use crate::recovery::note_later_use;
use crate::verify;
use crate::{clusters, deleted};

/// The state of a topic that an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// The only deleted topic of this name. If there is none, the existing one.
    Newest,
    /// The only deleted topic of this name.
    Deleted,
    /// The existing topic of this name. If there is none, the only deleted one.
    Existing,
    /// The topic in the backup with this name.
    Backup(String),
    /// The records that the store had, and that a new leader lacked.
    Lost,
    /// The deleted or existing topic of this name that has this id.
    Id(Uuid),
}

/// The records of a topic that can be restored.
#[derive(Debug)]
pub struct Found {
    /// The id that the topic had.
    pub id: Uuid,
    /// Its definition.
    pub facts: TopicFacts,
    /// Whether the cluster no longer has a topic with this id.
    pub is_deleted: bool,
    /// The records.
    pub partitions: Vec<PartitionCopy>,
    /// The partitions that stay empty, because their manifest is missing.
    pub without_manifests: Vec<i32>,
    /// The other partitions that lack records.
    pub with_gaps: Vec<i32>,
    /// The other partitions that are not proven complete. They may lack their last records, or contain deleted ones.
    pub unproven: Vec<i32>,
}

impl Found {
    /// Applies the offsets that the leaders of an existing topic have confirmed before the records were found.
    pub fn confirm(&mut self, confirmed: &[PartitionCopy]) {
        let mut offsets = BTreeMap::new();
        offsets.extend(confirmed.iter().map(|it| (it.id, &it.offsets)));
        for copy in &mut self.partitions {
            let Some(offsets) = offsets.remove(&copy.id) else {
                continue;
            };
            // The manifest follows a deletion of records with a delay.
            copy.skip_before(offsets.start);
            if copy.offsets.end >= offsets.end {
                self.unproven.retain(|it| *it != copy.id.partition);
            }
        }
        // These partitions were added after the manifests were written, and are empty.
        let added = offsets.keys().filter(|id| id.topic == self.id);
        self.facts.partitions = added.fold(self.facts.partitions, |count, id| {
            count.max(id.partition + 1)
        });
    }
}

/// Finds the records of a topic. `image` has the current metadata.
///
/// # Errors
/// When the store has no such topic or several, an object is missing or damaged, or the store fails.
pub async fn find(
    archive: &Archive,
    image: &MetadataImage,
    name: &str,
    source: &Source,
) -> Result<Found> {
    let (mut losses, mut unproven) = (Vec::new(), BTreeSet::new());
    let (id, facts, partitions) = match source {
        Source::Backup(backup) => in_backup(archive, name, backup).await?,
        _ => in_copies(archive, image, name, source, (&mut losses, &mut unproven)).await?,
    };
    if is_left_out(&facts.configs) || partitions.iter().any(|copy| copy.is_left_out) {
        return Err(Error::NotFound(format!(
            "the store has no records of {name}, because the topic had dlog.remote.copy=false: choose a backup from before that setting"
        )));
    }
    if let Some((_, error)) = verify::incomplete(archive, &partitions).await?.pop() {
        return Err(error.or_else("choose another backup"));
    }
    for loss in &losses {
        unproven.remove(&loss.id.partition);
    }
    let (without_manifests, with_gaps): (Vec<_>, Vec<_>) = losses
        .iter()
        .partition(|loss| loss.cause == Cause::NoManifest);
    let lacking = partitions.iter().filter(|copy| copy.lacks_records);
    let with_gaps = with_gaps
        .iter()
        .map(|loss| loss.id)
        .chain(lacking.map(|copy| copy.id));
    Ok(Found {
        without_manifests: without_manifests
            .iter()
            .map(|loss| loss.id.partition)
            .collect(),
        with_gaps: with_gaps.map(|id| id.partition).collect(),
        unproven: unproven.into_iter().collect(),
        id,
        facts,
        is_deleted: image.topic_by_id(id).is_none(),
        partitions,
    })
}

/// Writes the plan for the new topic with this id, and returns its name. From then on, the controller keeps the plan's segments.
///
/// # Errors
/// When the controller has begun to delete the segments, or the store fails.
pub async fn write_plan(
    archive: &Archive,
    new_id: Uuid,
    partitions: Vec<PartitionCopy>,
    now_ms: i64,
) -> Result<String> {
    let plan = NewBackup::plan(plan_name(new_id), new_id, now_ms);
    let with_records = partitions.iter().find(|copy| !copy.pieces.is_empty());
    let source = with_records.map(|copy| copy.id.topic);
    let plan = archive
        .write_backup(plan, &MetadataImage::default(), partitions)
        .await?;
    if let Some(id) = source
        && !is_retained(archive, id).await?
    {
        return Err(Error::NotFound(format!(
            "the records of the topic with the id {id} have just expired: it was deleted longer ago than dlog.remote.delete.delay.ms"
        )));
    }
    Ok(plan.name)
}

/// The partitions in the plan for the new topic with this id.
///
/// # Errors
/// When the plan is missing or damaged, or the store fails.
pub async fn read_plan(archive: &Archive, new_id: Uuid) -> Result<Vec<PartitionCopy>> {
    let (plan, _) = archive.read_backup(&plan_name(new_id)).await?;
    archive.read_partitions(&plan).await
}

/// Whether a topic still has a manifest or a backup. The controller deletes these first, and then checks for plans.
async fn is_retained(archive: &Archive, id: Uuid) -> Result<bool> {
    let objects = archive.store.list(&archive.names.topic(id)).await?;
    if objects.iter().any(is_any_manifest) {
        return Ok(true);
    }
    let in_backups = archive.topics_in_backups(|it| it.kind != BackupKind::Plan);
    Ok(in_backups.await?.contains(&id))
}

/// The name of an object of a topic, if it is a segment.
pub(crate) fn segment_name(object: &Listed) -> Option<SegmentName> {
    names::parse_segment(names::last_part(&object.name))
}

/// Whether an object of a topic is a segment.
pub(crate) fn is_segment(object: &Listed) -> bool {
    segment_name(object).is_some()
}

/// Whether an object of a topic is a current or a lost manifest.
pub(crate) fn is_any_manifest(object: &Listed) -> bool {
    !is_segment(object) && names::last_part(&object.name) != names::DELETED
}

/// The name of the plan whose restore creates the topic with this id.
pub(crate) fn plan_name(new_id: Uuid) -> String {
    format!("restore-{}", new_id.simple())
}

fn nothing_of(name: &str, source: &Source) -> Error {
    Error::NotFound(match source {
        Source::Lost => format!(
            "the store has no lost records of the topic {name}: the event remote_records_lost reports the topics that have lost records"
        ),
        Source::Backup(backup) => format!(
            "the backup {backup} has no topic {name}: choose a backup from the time at which the topic existed"
        ),
        Source::Id(id) => format!(
            "the store has no records of a topic {name} with the id {id}: `dlog topic restore --list` shows the deleted topics"
        ),
        Source::Deleted => format!(
            "the store has no records of a deleted topic {name}: without --deleted the existing topic is restored"
        ),
        Source::Newest | Source::Existing => format!(
            "the store has no records of a topic {name}: it was empty, was never uploaded, was deleted longer ago than dlog.remote.delete.delay.ms, or has lost its manifests; try --backup NAME. To restore the data of an earlier cluster, for example after the loss of the data directory, use `dlog recover`"
        ),
    })
}

async fn in_backup(
    archive: &Archive,
    name: &str,
    backup_name: &str,
) -> Result<(Uuid, TopicFacts, Vec<PartitionCopy>)> {
    let (backup, image) = archive.read_backup(backup_name).await?;
    let topic = image
        .topic(name)
        .ok_or_else(|| nothing_of(name, &Source::Backup(backup_name.to_owned())))?;
    let mut partitions = archive.read_partitions(&backup).await?;
    partitions.retain(|copy| copy.id.topic == topic.id);
    note_later_use(archive, &mut partitions).await?;
    Ok((topic.id, facts_in(&image, topic), partitions))
}

/// The records in manifests and tails. `losses` gets the partitions that lack some, and `unproven` those without a final manifest.
async fn in_copies(
    archive: &Archive,
    image: &MetadataImage,
    name: &str,
    source: &Source,
    (losses, unproven): (&mut Vec<Loss>, &mut BTreeSet<i32>),
) -> Result<(Uuid, TopicFacts, Vec<PartitionCopy>)> {
    let (backup, activity) = (
        archive.backup_ends().await?,
        clusters::activity(archive).await?,
    );
    let tails = archive.store.list(&archive.names.tails()).await?;
    let mut manifests = match source {
        Source::Lost => lost(archive, image, name).await?,
        _ => newest(archive, image, name, source).await?,
    };
    // The topic may have grown since some manifests were written.
    let widest = manifests
        .iter()
        .max_by_key(|(_, manifest)| manifest.origin.topic.partitions);
    let (id, widest) = widest.ok_or_else(|| nothing_of(name, source))?;
    let (id, facts) = (id.topic, TopicFacts::clone(&widest.origin.topic));
    if *source == Source::Lost {
        let newest = archive.with_tails(&manifests, &tails).await?;
        return Ok((id, facts, newest.partitions));
    }
    for partition in 0..facts.partitions {
        let manifest = manifests.entry((id, partition).into()).or_default();
        if !manifest.origin.is_final || image.topic_by_id(id).is_some() {
            unproven.insert(partition);
        }
    }
    let newest = archive.with_tails(&manifests, &tails).await?;
    let objects = archive.store.list(&archive.names.topic(id)).await?;
    *losses = Evidence::new(backup, activity, &objects).losses(image, &manifests, &newest);
    Ok((id, facts, newest.partitions))
}

/// The manifests of a deleted topic with this name, or of the existing one.
async fn newest(
    archive: &Archive,
    image: &MetadataImage,
    name: &str,
    source: &Source,
) -> Result<Manifests> {
    let is_chosen = |id: Uuid| !matches!(source, Source::Id(chosen) if *chosen != id);
    let existing = match image.topic(name) {
        Some(topic) if *source != Source::Deleted && is_chosen(topic.id) => {
            Archive::with_manifests(&archive.store.list(&archive.names.topic(topic.id)).await?)
        }
        _ => Vec::new(),
    };
    if *source != Source::Newest && !existing.is_empty() {
        return archive.read_manifests(existing).await;
    }
    let mut deleted = deleted::stored(archive, image, Some(name)).await?;
    deleted.retain(|it| is_chosen(it.id));
    let ids = match &deleted[..] {
        [] => existing,
        [only] => Archive::with_manifests(&only.objects),
        several => {
            let count = several.len();
            return Err(Error::Refused(format!(
                "{count} deleted topics had the name {name}: choose one with --id ID. `dlog topic restore {name} --list` shows their ids, sizes and times"
            )));
        }
    };
    archive.read_manifests(ids).await
}

/// The next lost manifest of each partition of an existing topic.
async fn lost(archive: &Archive, image: &MetadataImage, name: &str) -> Result<Manifests> {
    let topic = image
        .topic(name)
        .ok_or_else(|| nothing_of(name, &Source::Lost))?;
    let objects = archive.store.list(&archive.names.topic(topic.id)).await?;
    let mut manifests = Manifests::new();
    for (id, current) in archive.with_lost(&objects).await? {
        manifests.extend(
            archive
                .next_lost(id, &current)
                .await?
                .map(|lost| (id, lost)),
        );
    }
    Ok(manifests)
}
