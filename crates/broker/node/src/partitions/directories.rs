//! The directories of partitions: their names, their owners, and the removal of unused ones.
//!
//! *A directory is removed only when a durable record says that its topic was deleted, or its partition moved. A directory
//! that is not in the metadata is moved aside and reported: if the metadata is wrong, it is the only copy.*

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use dlog_metadata::{MetadataImage, TopicImage, before_raft};
use dlog_storage::disk::{Disk, OpenMode};
use dlog_storage::integrity::read_or_zeros;
use uuid::Uuid;

use super::case::are_twins;
use crate::identity::{kafka_uuid, parse_kafka_uuid};

/// File in a partition's folder that names the incarnation of the topic, as Kafka has it.
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";

/// Ending of the name of a folder whose topic was deleted.
pub(crate) const DELETED: &str = "delete";

/// Ending of the name of a folder whose topic the metadata does not know.
pub(crate) const STRAY: &str = "stray";

/// Bytes that a retired folder keeps of its topic's name, so that the whole fits a file name.
const MAX_KEPT_NAME: usize = 200;

/// Name of the folder of a partition.
pub fn folder_name(topic: &str, index: i32) -> String {
    format!("{topic}-{index}")
}

/// The partition that a folder is named after.
fn parse_folder_name(name: &str) -> Option<(&str, i32)> {
    let (topic, index) = name.rsplit_once('-')?;
    let is_plain = index == "0" || !index.starts_with(['0', '+']);
    let index = index.parse().ok().filter(|_| is_plain)?;
    Some((topic, index))
}

/// The topic id and the index of the partition that a folder is named after.
pub fn partition_of(image: &MetadataImage, folder: &str) -> Option<(Uuid, i32)> {
    let (topic, index) = parse_folder_name(folder)?;
    Some((image.topic(topic)?.id, index))
}

/// Name of a folder that is no longer used: `<topic>-<index>.<topic id>-<ending>`.
fn retired_name(topic: &str, index: i32, id: Uuid, ending: &str) -> String {
    let kept: String = topic.chars().take(MAX_KEPT_NAME).collect();
    format!("{kept}-{index}.{}-{ending}", id.simple())
}

/// Name that the folder of a partition gets when its topic is deleted.
pub fn deleted_name(topic: &TopicImage, index: i32) -> String {
    retired_name(&topic.name, index, topic.id, DELETED)
}

/// The name that the folder of a deleted partition had before, if this is such a folder.
pub fn folder_of_deleted(name: &str) -> Option<&str> {
    retired_id(name, DELETED)?;
    Some(name.rsplit_once('.')?.0)
}

/// The topic id in a name that [`retired_name`] made.
pub(crate) fn retired_id(name: &str, ending: &str) -> Option<Uuid> {
    let name = name.strip_suffix(ending)?.strip_suffix('-')?;
    Uuid::try_parse(name.rsplit_once('.')?.1).ok()
}

/// The owner of a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The topic with this id.
    Topic(Uuid),
    /// The folder names no owner.
    Unmarked,
    /// The name of the owner cannot be read.
    Damaged,
}

/// Reads the owner of a folder; `None` when there is no folder.
///
/// # Errors
/// The operating system's error.
pub fn owner(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Owner>> {
    let text = match read_or_zeros(disk, &dir.join(PARTITION_METADATA), 4096) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            return Ok(Some(Owner::Damaged));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return match disk.list(dir) {
                Ok(_) => Ok(Some(Owner::Unmarked)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            };
        }
        Err(error) => return Err(error),
    };
    let text = String::from_utf8_lossy(&text);
    let id = text.lines().find_map(|line| line.strip_prefix("topic_id:"));
    let id = id.map(str::trim).and_then(parse_kafka_uuid);
    Ok(Some(id.map_or(Owner::Damaged, Owner::Topic)))
}

/// Writes the owner of a new folder; durable when the file and the folder are synced.
///
/// # Errors
/// The operating system's error.
pub(crate) fn mark(disk: &dyn Disk, dir: &Path, id: Uuid) -> io::Result<()> {
    let file = disk.open(&dir.join(PARTITION_METADATA), OpenMode::Create)?;
    file.write_all_at(&mut [IoSlice::new(owner_text(id).as_bytes())], 0)
}

/// Durably removes the owner of a deleted partition's directory, so that its log no longer counts as complete.
///
/// # Errors
/// The operating system's error.
pub fn unmark(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    disk.remove_file(&dir.join(PARTITION_METADATA))?;
    disk.sync_dir(dir)
}

/// The text that names the owner of a folder.
pub(crate) fn owner_text(id: Uuid) -> String {
    format!("version: 0\ntopic_id: {}\n", kafka_uuid(id))
}

/// The decision on a folder that has the name of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// It stays: it belongs to a partition of this node, or not to this program.
    Stay,
    /// Its topic was deleted, or other nodes have the partition.
    Delete(Uuid),
    /// The metadata does not know its topic.
    MoveAside(Uuid),
}

/// Decides on a folder of a node by its name and owner. If it names no owner, it must not be known to have records.
fn fate(image: &MetadataImage, node_id: i32, topic: &str, index: i32, owner: Owner) -> Fate {
    let has = |one: &TopicImage| *one.name == *topic && has_partition(one, index);
    let id = match owner {
        Owner::Topic(id) => id,
        // A power loss before anything in it was flushed. It may be of a deleted topic of this name.
        Owner::Unmarked | Owner::Damaged => {
            let mut deleted = image.deleted_topics().filter(|topic| has(topic));
            return deleted
                .next()
                .map_or(Fate::Stay, |topic| Fate::Delete(topic.id));
        }
    };
    let known = image.topic_by_id(id);
    // On a disk that ignores case, the name of one topic also finds the folder of its twin.
    if known.is_some_and(|twin| are_twins(&twin.name, topic)) {
        return Fate::Stay;
    }
    let known = known.filter(|topic| has(topic));
    if known.is_some_and(|topic| is_replica(topic, index, node_id)) {
        Fate::Stay
    } else if known.is_some() || image.deleted_topic(id).is_some() {
        Fate::Delete(id)
    } else {
        Fate::MoveAside(id)
    }
}

/// The result of moving an unused folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Retired {
    /// It is no longer used, and is to be removed under this name.
    Deleted(PathBuf),
    /// The metadata does not know its topic.
    MovedAside,
}

/// Renames a folder that has the name of a partition and is not used; `None` when the folder stays. The new name is
/// durable when the data folder is synced.
///
/// # Errors
/// The operating system's error.
pub(crate) fn retire(
    disk: &dyn Disk,
    data_dir: &Path,
    image: &MetadataImage,
    node_id: i32,
    name: &str,
) -> io::Result<Option<Retired>> {
    let Some((topic, index)) = parse_folder_name(name) else {
        return Ok(None);
    };
    let dir = data_dir.join(name);
    let Some(owner) = owner(disk, &dir)? else {
        return Ok(None);
    };
    let (id, ending) = match fate(image, node_id, topic, index, owner) {
        Fate::Stay => return Ok(None),
        Fate::Delete(id) => (id, DELETED),
        Fate::MoveAside(id) => (id, STRAY),
    };
    let target = rename(disk, data_dir, (topic, index), id, ending)?;
    if ending == STRAY {
        tracing::error!(
            event = "folder_moved_aside", folder = %dir.display(), moved_to = %target.display(), topic_id = kafka_uuid(id),
            "the directory of a partition belongs to a topic that is not in the metadata: it was moved aside, and no record was deleted. \
             `dlog log dump` reads its records; remove the directory when they are no longer needed"
        );
        return Ok(Some(Retired::MovedAside));
    }
    Ok(Some(Retired::Deleted(target)))
}

/// Renames the folder of a partition whose records are no longer needed here, whether or not this node keeps the
/// partition. Returns the folder to remove, if there is one.
///
/// # Errors
/// The operating system's error.
pub fn discard(
    disk: &dyn Disk,
    data_dir: &Path,
    topic: &TopicImage,
    index: i32,
) -> io::Result<Option<PathBuf>> {
    let dir = data_dir.join(folder_name(&topic.name, index));
    match owner(disk, &dir)? {
        None => Ok(None),
        Some(Owner::Topic(id)) if id != topic.id => Ok(None),
        Some(_) => rename(disk, data_dir, (&topic.name, index), topic.id, DELETED).map(Some),
    }
}

/// Gives the folder of a partition the name of an unused one. Returns its new path.
fn rename(
    disk: &dyn Disk,
    data_dir: &Path,
    (topic, index): (&str, i32),
    id: Uuid,
    ending: &str,
) -> io::Result<PathBuf> {
    let name = folder_name(topic, index);
    let retired_name = retired_name(topic, index, id, ending);
    let mut target = data_dir.join(&retired_name);
    let mut copies = 1;
    // An earlier folder of this partition was renamed the same way, and is still there.
    while disk.list(&target).is_ok() {
        copies += 1;
        target = match ending {
            // It is removed together with the earlier one.
            DELETED => target.join(&name),
            _ => data_dir.join(format!("{copies}.{retired_name}")),
        };
    }
    disk.rename(&data_dir.join(&name), &target)?;
    Ok(target)
}

/// The partitions of a node that have a folder of their own.
///
/// # Errors
/// The operating system's error.
pub fn partitions_found(
    disk: &dyn Disk,
    data_dir: &Path,
    image: &MetadataImage,
    node_id: i32,
) -> io::Result<Vec<(Uuid, i32)>> {
    let mut found = Vec::new();
    for entry in disk.list(data_dir)? {
        let Some((name, index)) = parse_folder_name(&entry.name) else {
            continue;
        };
        let topic = image.topic(name);
        let topic = topic.filter(|topic| is_replica(topic, index, node_id));
        if let Some(topic) = topic
            && let Some(owner) = owner(disk, &data_dir.join(&entry.name))?
            && (owner == Owner::Unmarked || owner == Owner::Topic(topic.id))
        {
            found.push((topic.id, index));
        }
    }
    Ok(found)
}

/// Unused folders that were found in the data folder at the start.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UnusedFolders {
    /// Folders to remove that the metadata do not remember: of topics that an earlier release deleted, and of
    /// partitions that have moved to other nodes.
    pub deleted: Vec<PathBuf>,
    /// Folders that were moved aside, now or earlier.
    pub strays: usize,
}

/// Renames folders that are not used. A folder that has the name of a partition of this node is left for the opening of
/// that partition.
///
/// # Errors
/// The operating system's error.
pub fn tidy(
    disk: &dyn Disk,
    data_dir: &Path,
    image: &MetadataImage,
    node_id: i32,
) -> io::Result<UnusedFolders> {
    let mut found = UnusedFolders::default();
    let mut has_renamed = false;
    for entry in disk.list(data_dir)? {
        let name = entry.name.as_str();
        if !entry.is_dir || name == before_raft::FOLDER || is_in_use(image, node_id, name) {
            continue;
        }
        if let Some(id) = retired_id(name, DELETED) {
            // A folder gets such a name only after a durable record shows that it is no longer needed.
            if !image.has_folders(id, node_id) {
                found.deleted.push(data_dir.join(name));
            }
        } else if name.ends_with("-stray") {
            tracing::warn!(event = "folder_moved_aside", folder = %data_dir.join(name).display(), "a directory that was moved aside is still there");
            found.strays += 1;
        } else {
            let retired = retire(disk, data_dir, image, node_id, name)?;
            has_renamed |= retired.is_some();
            match retired {
                Some(Retired::MovedAside) => found.strays += 1,
                Some(Retired::Deleted(folder)) if !is_of_deleted_topic(image, node_id, &folder) => {
                    found.deleted.push(folder);
                }
                Some(Retired::Deleted(_)) | None => {}
            }
        }
    }
    if has_renamed {
        disk.sync_dir(data_dir)?;
    }
    Ok(found)
}

/// Whether a renamed directory is removed with its deleted topic, which may wait for an upload first.
fn is_of_deleted_topic(image: &MetadataImage, node_id: i32, dir: &Path) -> bool {
    let name = dir.file_name().and_then(|name| name.to_str());
    let id = name.and_then(|name| retired_id(name, DELETED));
    id.is_some_and(|id| image.has_folders(id, node_id))
}

fn is_in_use(image: &MetadataImage, node_id: i32, name: &str) -> bool {
    parse_folder_name(name).is_some_and(|(topic, index)| {
        let topic = image.topic(topic);
        topic.is_some_and(|topic| is_replica(topic, index, node_id))
    })
}

fn has_partition(topic: &TopicImage, index: i32) -> bool {
    topic.partition(index).is_some()
}

/// Whether a node has a replica of a partition, according to the metadata.
pub fn is_replica(topic: &TopicImage, index: i32, node_id: i32) -> bool {
    let partition = topic.partition(index);
    partition.is_some_and(|partition| partition.replicas.contains(&node_id))
}

/// The folder of any partition, if there is one. Metadata without a cluster cannot be right then.
///
/// # Errors
/// The operating system's error.
pub fn any_partition(disk: &dyn Disk, data_dir: &Path) -> io::Result<Option<PathBuf>> {
    for entry in disk.list(data_dir)? {
        let dir = data_dir.join(&entry.name);
        if entry.is_dir
            && parse_folder_name(&entry.name).is_some()
            && matches!(owner(disk, &dir)?, Some(Owner::Topic(_)))
        {
            return Ok(Some(dir));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use dlog_metadata::MetadataRecord;
    use dlog_metadata::record::PartitionState;

    use super::*;

    fn image() -> MetadataImage {
        let mut image = MetadataImage::default();
        let partition = PartitionState::new(vec![1]);
        let create = |id, name: &str| {
            let topic_id = Uuid::from_u128(id);
            [
                MetadataRecord::TopicCreated {
                    topic_id,
                    name: name.to_owned(),
                    has_given_replicas: false,
                },
                MetadataRecord::PartitionsAdded {
                    topic_id,
                    first: 0,
                    partitions: vec![partition.clone(); 2],
                },
            ]
        };
        let delete = |id| MetadataRecord::TopicDeleted {
            topic_id: Uuid::from_u128(id),
        };
        let records = [create(1, "a"), create(2, "b")].into_iter().flatten();
        let records = records.chain([delete(1), delete(2)]).chain(create(3, "a"));
        records.for_each(|record| image.apply(&record).unwrap());
        image
    }

    #[test]
    fn only_a_durable_record_removes_a_folder() {
        let image = image();
        let topic = |id| Owner::Topic(Uuid::from_u128(id));
        let deleted = |id| Fate::Delete(Uuid::from_u128(id));
        let aside = |id| Fate::MoveAside(Uuid::from_u128(id));
        for (name, owner, expected) in [
            ("a-0", topic(3), Fate::Stay),
            ("a-1", topic(1), deleted(1)),
            ("a-2", topic(3), aside(3)),
            ("a-0", topic(9), aside(9)),
            ("b-1", topic(2), deleted(2)),
            ("c-0", topic(9), aside(9)),
            ("A-0", topic(3), Fate::Stay),
            // No record in these was ever acknowledged.
            ("a-0", Owner::Unmarked, deleted(1)),
            ("b-0", Owner::Damaged, deleted(2)),
            ("b-2", Owner::Unmarked, Fate::Stay),
            ("photos-2", Owner::Unmarked, Fate::Stay),
        ] {
            let (topic, index) = parse_folder_name(name).unwrap();
            assert_eq!(fate(&image, 1, topic, index, owner), expected, "{name}");
        }
        let elsewhere = fate(&image, 2, "a", 0, topic(3));
        assert_eq!(elsewhere, deleted(3), "another node has it");
    }

    #[test]
    fn names_of_unused_folders_fit_and_have_the_topic_id() {
        let id = Uuid::from_u128(0xabc);
        let name = retired_name(&"x".repeat(249), 99_999, id, DELETED);
        assert!(name.len() <= 255 && name.contains("-99999."), "{name}");
        assert_eq!(retired_id(&name, DELETED), Some(id));
        assert_eq!(retired_id(&name, STRAY), None);
        assert_eq!(parse_folder_name(&name), None);
        assert_eq!(parse_folder_name("a-b-12"), Some(("a-b", 12)));
        for other in ["a", "a-", "a-01", "a-+1", "a-x"] {
            assert_eq!(parse_folder_name(other), None, "{other}");
        }
    }
}
