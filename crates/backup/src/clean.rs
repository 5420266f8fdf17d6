//! Deletes what no manifest owns: old metadata, tails, deleted topics and backups. The controller calls these functions.
//!
//! Each function lists first, and **then** gets metadata that are at least as new. So an object that a deposed controller does
//! not know is never taken for a leftover. Times are those of the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_metadata::MetadataImage;
use dlog_objects::Listed;
use dlog_remote::{BackupKind, LastBatch, PartitionCopy, PartitionId, Periods, Piece, Tail, join};
use dlog_storage::planted::{Fault, is_planted};
use uuid::Uuid;

use crate::archive::{Archive, all};
use crate::error::{Error, Result};
use crate::manifests::OpenManifest;
use crate::newest::piece_of;
use crate::topic::{is_any_manifest, is_segment, plan_name};

/// Number of metadata objects that stay.
const KEPT_METADATA: usize = 10;

/// Shortest time for which the plan of a topic stays before its restore starts. The command may wait for a controller, and that wait
/// does not depend on `dlog.remote.delete.delay.ms`.
const MIN_PLAN_AGE_MS: i64 = 600_000;

/// Number of tails whose directories are in memory at a time.
const TAILS_AT_A_TIME: usize = 2000;

/// Size from which a segment that is made of tails is full.
const FOLDED_SEGMENT_BYTES: usize = 16 << 20;

/// The cluster that cleans its objects.
pub trait Owner: Sync {
    /// The metadata with all changes that were committed before the call, and the index of their last entry.
    fn newest_metadata(&self) -> impl Future<Output = Result<(Arc<MetadataImage>, u64)>> + Send;

    /// The intervals.
    fn periods(&self) -> Periods;

    /// The time, in Unix ms.
    fn now_ms(&self) -> i64;

    /// A random id.
    fn new_id(&self) -> Uuid;
}

/// Deletes all but the newest metadata. Also deletes metadata with a higher index than the cluster has: they are from before its
/// data folders were restored, and a recovery would prefer them.
///
/// # Errors
/// When the store fails.
pub async fn metadata(archive: &Archive, owner: &impl Owner) -> Result<()> {
    let listed = archive.store.list(&archive.names.all_metadata()).await?;
    let newest = archive.names.metadata(owner.newest_metadata().await?.1);
    let (own, later) = listed.split_at(listed.partition_point(|one| one.name <= newest));
    if !own.is_empty() {
        archive.delete_all(later).await?;
    }
    archive
        .delete_all(&own[..own.len().saturating_sub(KEPT_METADATA)])
        .await
}

/// Deletes expired backups, unfinished ones, and plans that no restore uses.
///
/// # Errors
/// When the store fails.
pub async fn backups(archive: &Archive, owner: &impl Owner) -> Result<()> {
    let folders = archive.backup_folders().await?;
    let (image, _) = owner.newest_metadata().await?;
    let (periods, now_ms) = (owner.periods(), owner.now_ms());
    for mut folder in folders {
        if let Ok(Some(backup)) = &mut folder.backup {
            backup.limit_life(periods.backup_life_ms());
        }
        let age_ms = now_ms
            - folder
                .objects
                .iter()
                .map(|one| one.written_ms)
                .max()
                .unwrap_or(now_ms);
        let is_due = match &folder.backup {
            _ if image
                .restores()
                .any(|(_, restore)| restore.backup == folder.name) =>
            {
                false
            }
            Ok(Some(backup)) if backup.kind == BackupKind::Plan => {
                let may_start = age_ms < MIN_PLAN_AGE_MS
                    && backup.name == plan_name(backup.id)
                    && image.topic_by_id(backup.id).is_none();
                age_ms >= periods.day_ms() && !may_start
            }
            Ok(Some(backup)) => backup.expires_ms.is_some_and(|ms| now_ms >= ms),
            Ok(None) => age_ms >= periods.day_ms(),
            Err(error) => error.is_damage() && age_ms >= periods.delete_delay_ms,
        };
        if is_due {
            archive.delete_folder(&folder).await?;
            tracing::info!(
                backup = folder.name,
                "an expired or unfinished backup was deleted"
            );
        }
    }
    Ok(())
}

/// The topics that [`topics`] has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundTopics {
    /// The deleted topics that the metadata remember until they have a mark, and that have one now.
    pub marked: Vec<Uuid>,
    /// The ids and names of tiered topics that the metadata do not know. They stay.
    pub unknown: Vec<(Uuid, String)>,
}

/// Marks topics that the metadata no longer have, and deletes those whose mark is old enough. `noticed` keeps the times of the
/// marks between calls.
///
/// The metadata also lack a topic after they were rolled back. So a topic with released segments gets a mark only if the metadata
/// remember its deletion.
///
/// # Errors
/// When the store fails.
pub async fn topics(
    archive: &Archive,
    owner: &impl Owner,
    noticed: &mut BTreeMap<Uuid, i64>,
) -> Result<FoundTopics> {
    let stored = archive.store.folders(&archive.names.topics()).await?;
    let (image, _) = owner.newest_metadata().await?;
    let mut unmarked: BTreeSet<Uuid> = BTreeSet::new();
    unmarked.extend(image.tiering().unmarked());
    let ids = stored.iter().filter_map(|id| id.parse().ok());
    let mut deleted: BTreeSet<Uuid> = BTreeSet::new();
    deleted.extend(ids.filter(|id| image.topic_by_id(*id).is_none()));
    deleted.extend(&unmarked);
    noticed.retain(|id, _| deleted.contains(id));
    let (mut found, mut due) = (FoundTopics::default(), BTreeSet::new());
    let until_ms = owner.now_ms() - owner.periods().delete_delay_ms;
    for id in deleted {
        let is_known = noticed.contains_key(&id) || unmarked.contains(&id);
        if !is_known
            && !is_planted(Fault::UnknownTopicDeleted)
            && let Some(manifests) = archive.unmarked_tiered(id).await?
        {
            let name = manifests
                .first()
                .map(|(_, it)| it.origin.topic.name.clone());
            found.unknown.push((id, name.unwrap_or_default()));
            continue;
        }
        let noticed_ms = match noticed.get(&id) {
            Some(ms) => *ms,
            None => match archive.mark_deleted(id, owner.now_ms()).await {
                // The next round writes it again.
                Err(error) if error.is_damage() => {
                    archive.store.delete(&archive.names.deleted(id)).await?;
                    continue;
                }
                marked_ms => *noticed.entry(id).or_insert(marked_ms?),
            },
        };
        found.marked.extend(unmarked.get(&id));
        let is_needed = image.restores().any(|(_, restore)| restore.topic == id);
        if noticed_ms <= until_ms && !is_needed {
            due.insert(id);
        }
    }
    delete_topics(archive, due, until_ms).await?;
    Ok(found)
}

/// Deletes the manifests first, so that none refers to a missing segment, and the mark last, so that an interrupted deletion
/// continues.
///
/// A restore writes its plan, and then checks that the topic still has a manifest or a backup (see
/// [`write_plan`](crate::topic::write_plan)). This function deletes the manifests, and then checks for backups and plans. So either
/// the restore is refused, or its segments are kept.
///
/// A topic with objects from after `until_ms` is kept. Its mark may be from an earlier deletion, which a restored data directory
/// undid.
async fn delete_topics(archive: &Archive, mut due: BTreeSet<Uuid>, until_ms: i64) -> Result<()> {
    retain_unused(archive, &mut due, until_ms).await?;
    for id in due.clone() {
        let mut objects = archive.store.list(&archive.names.topic(id)).await?;
        if objects.iter().any(|one| one.written_ms > until_ms) {
            due.remove(&id);
            continue;
        }
        objects.retain(is_any_manifest);
        archive.delete_all(&objects).await?;
    }
    retain_unused(archive, &mut due, until_ms).await?;
    for id in due {
        let mut segments = archive.store.list(&archive.names.topic(id)).await?;
        segments.retain(|one| is_segment(one) && one.written_ms <= until_ms);
        archive.delete_all(&segments).await?;
        tracing::info!(event = "remote_topic_deleted", topic_id = %id, "the copies of a deleted topic were deleted");
        archive.store.delete(&archive.names.deleted(id)).await?;
    }
    Ok(())
}

/// Keeps the topics that no plan or backup refers to. They were deleted by `until_ms`, so later backups are not read.
async fn retain_unused(
    archive: &Archive,
    topics: &mut BTreeSet<Uuid>,
    until_ms: i64,
) -> Result<()> {
    if !topics.is_empty() {
        let used = archive
            .topics_in_backups(|it| it.kind == BackupKind::Plan || it.created_ms <= until_ms)
            .await?;
        topics.retain(|id| !used.contains(id));
    }
    Ok(())
}

/// Deletes old tails that add nothing to any manifest. If the last upload of a deleted topic has not copied its tails into segments,
/// that is done here. Nothing is deleted while a restore may need it.
///
/// # Errors
/// When the store fails.
pub async fn tails(archive: &Archive, owner: &impl Owner) -> Result<()> {
    let mut listed = archive.store.list(&archive.names.tails()).await?;
    listed.sort_by_key(|tail| tail.written_ms);
    retain_old_tails(&mut listed, owner.now_ms(), &owner.periods());
    for tails in listed.chunks(TAILS_AT_A_TIME) {
        let (unneeded, pieces) = sort_tails(archive, owner, tails).await?;
        let (image, _) = owner.newest_metadata().await?;
        if image
            .restores()
            .any(|(_, restore)| restore.cluster == archive.names.cluster())
        {
            return Ok(());
        }
        archive.delete_all(&unneeded).await?;
        for (id, pieces) in pieces
            .into_iter()
            .filter(|(id, _)| image.topic_by_id(id.topic).is_none())
        {
            match fold(archive, id, pieces, owner.new_id()).await {
                Err(error) if error.is_damage() => {
                    tracing::warn!(event = "remote_copy_damaged", %error, "the last records of a deleted topic cannot be read");
                }
                folded => folded?,
            }
        }
    }
    Ok(())
}

/// Keeps the tails that are old enough for a deletion. `tails` are sorted by age, the oldest first.
///
/// The last tail of a running node is its sign of life, so it stays even if tails expire before the next one is due.
fn retain_old_tails(tails: &mut Vec<Listed>, now_ms: i64, periods: &Periods) {
    let run_of = |tail: &Listed| Some(tail.name.rsplit_once('/')?.0.to_owned());
    let mut last_ms = BTreeMap::new();
    last_ms.extend(tails.iter().map(|it| (run_of(it), it.written_ms)));
    tails.retain(|tail| {
        let age_ms = now_ms - tail.written_ms;
        let is_last = last_ms.get(&run_of(tail)) == Some(&tail.written_ms);
        age_ms >= periods.tail_age_ms() && (!is_last || age_ms >= 2 * periods.sign_of_life_ms())
    });
}

/// Returns the tails that are not needed, and the pieces that the others add.
async fn sort_tails(
    archive: &Archive,
    owner: &impl Owner,
    tails: &[Listed],
) -> Result<(Vec<Listed>, BTreeMap<PartitionId, Vec<Piece>>)> {
    let footers = all(tails
        .iter()
        .map(async |tail| readable(archive.read_footer::<Tail>(tail).await))
        .collect())
    .await?;
    let entries = footers
        .iter()
        .flatten()
        .flatten()
        .flat_map(|footer| &footer.entries);
    let mut ids = BTreeSet::new();
    ids.extend(entries.map(|entry| entry.id));
    let reads = ids
        .into_iter()
        .map(async |id| Ok((id, readable(archive.read_manifest(id).await)?)));
    let mut manifests = BTreeMap::new();
    manifests.extend(all(reads.collect()).await?);
    let (mut unneeded, mut pieces) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (tail, footer) in tails.iter().zip(&footers) {
        let name = Arc::from(&*tail.name);
        let mut is_needed =
            footer.is_none() && owner.now_ms() - tail.written_ms < owner.periods().delete_delay_ms;
        for entry in footer.iter().flatten().flat_map(|footer| &footer.entries) {
            let manifest = manifests.get(&entry.id).and_then(Option::as_ref);
            let piece = manifest.and_then(|manifest| piece_of(tail, &name, entry, manifest));
            is_needed |= manifest.is_none() || piece.is_some();
            if let Some(piece) = piece {
                pieces.entry(entry.id).or_default().push(piece);
            }
        }
        unneeded.extend((!is_needed).then(|| tail.clone()));
    }
    Ok((unneeded, pieces))
}

/// `None` for an object that cannot be read. One such object must not stop the cleaning of all others.
fn readable<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Format { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Copies pieces of tails into segments of a deleted topic. The next round deletes these tails.
async fn fold(archive: &Archive, id: PartitionId, pieces: Vec<Piece>, change: Uuid) -> Result<()> {
    let leader_epoch = archive.read_manifest(id).await?.leader_epoch();
    let mut manifest = archive.open_manifest(id, leader_epoch).await?;
    let mut copy = PartitionCopy::of_manifest(&archive.names, id, manifest.stored());
    copy.pieces.clear();
    let mut from = copy.offsets.end;
    join(&mut copy, pieces);
    if copy.pieces.is_empty() {
        return Ok(());
    }
    manifest.writer.begin(change);
    let (mut bytes, mut last) = (Vec::new(), LastBatch::default());
    for piece in &copy.pieces {
        for batch in archive.read_piece(piece).await? {
            bytes.extend_from_slice(batch.bytes());
            last = LastBatch {
                epoch: batch.header().partition_leader_epoch,
                crc32c: batch.header().crc,
            };
        }
        if bytes.len() >= FOLDED_SEGMENT_BYTES || piece.offsets.end == copy.offsets.end {
            let offsets = std::mem::replace(&mut from, piece.offsets.end)..piece.offsets.end;
            let (object, content) =
                OpenManifest::seal_segment(id, offsets.clone(), std::mem::take(&mut bytes), last);
            archive
                .put_once(&manifest.add_segment(archive, offsets, content)?, object)
                .await?;
        }
    }
    manifest.commit(archive).await
}
