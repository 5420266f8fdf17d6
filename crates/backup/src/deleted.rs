//! The deleted topics whose records a store still has.

use dlog_metadata::MetadataImage;
use dlog_objects::Listed;
use dlog_remote::{PartitionCopy, TopicFacts, names};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::archive::{Archive, all};
use crate::error::Result;
use crate::newest::Manifests;

/// A topic that the store has, and the metadata lack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeletedTopic {
    /// The id that it had.
    pub id: Uuid,
    /// The name that it had.
    pub name: String,
    /// Its number of partitions.
    pub partitions: i32,
    /// The size of the records that a restore gets.
    pub size_bytes: u64,
    /// The time of the newest object with its records or manifests, in Unix ms.
    pub last_copied_ms: i64,
}

/// The objects of a deleted topic.
pub(crate) struct StoredTopic {
    pub(crate) id: Uuid,
    facts: TopicFacts,
    pub(crate) objects: Vec<Listed>,
}

/// The deleted topics with this name, or all. They are sorted by name, and then by time. Partitions with a damaged manifest do
/// not count in the sizes.
///
/// # Errors
/// When the store fails.
pub async fn list(
    archive: &Archive,
    image: &MetadataImage,
    name: Option<&str>,
) -> Result<Vec<DeletedTopic>> {
    let topics = stored(archive, image, name).await?;
    let ids = topics
        .iter()
        .flat_map(|it| Archive::with_manifests(&it.objects));
    let reads = ids.map(async |id| match archive.read_manifest(id).await {
        Err(error) if error.is_damage() => Ok(None),
        manifest => Ok(Some((id, manifest?))),
    });
    let mut manifests = Manifests::new();
    manifests.extend(all(reads.collect()).await?.into_iter().flatten());
    let copies = archive.readable_copies(&manifests).await?;
    let tails = archive.store.list(&archive.names.tails()).await?;
    let described = topics.into_iter().map(|topic| {
        let copies = copies.iter().filter(|it| it.id.topic == topic.id);
        let last_pieces = copies.clone().filter_map(|it| it.pieces.last());
        let last_tails =
            last_pieces.filter_map(|piece| tails.iter().find(|it| *it.name == *piece.object));
        let own = topic
            .objects
            .iter()
            .filter(|it| names::last_part(&it.name) != names::DELETED);
        // The topic may have grown since some manifests were written.
        let counts = copies
            .clone()
            .map(|it| manifests[&it.id].origin.topic.partitions);
        DeletedTopic {
            id: topic.id,
            partitions: counts.fold(topic.facts.partitions, i32::max),
            last_copied_ms: own
                .chain(last_tails)
                .map(|it| it.written_ms)
                .max()
                .unwrap_or(0),
            size_bytes: copies.map(PartitionCopy::size_bytes).sum(),
            name: topic.facts.name,
        }
    });
    let mut described: Vec<_> = described.collect();
    described.sort_by(|a, b| (&a.name, a.last_copied_ms).cmp(&(&b.name, b.last_copied_ms)));
    Ok(described)
}

/// The objects of the deleted topics with this name, or of all. Topics that were always empty are left out.
pub(crate) async fn stored(
    archive: &Archive,
    image: &MetadataImage,
    name: Option<&str>,
) -> Result<Vec<StoredTopic>> {
    let folders = archive.store.folders(&archive.names.topics()).await?;
    let ids = folders.iter().filter_map(|id| id.parse().ok());
    let reads = ids
        .filter(|id| image.topic_by_id(*id).is_none())
        .map(async |id| {
            let objects = archive.store.list(&archive.names.topic(id)).await?;
            for partition in Archive::with_manifests(&objects) {
                let origin = match archive.read_manifest(partition).await {
                    Err(error) if error.is_damage() => continue,
                    manifest => manifest?.origin,
                };
                if name.is_some_and(|name| name != origin.topic.name) {
                    break;
                }
                // A topic that never contained a record must not hide an earlier one of its name.
                if origin.is_final && origin.log_end == 0 {
                    continue;
                }
                let facts = TopicFacts::clone(&origin.topic);
                return Ok(Some(StoredTopic { id, facts, objects }));
            }
            Ok(None)
        });
    Ok(all(reads.collect()).await?.into_iter().flatten().collect())
}
