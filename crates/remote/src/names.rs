//! The names of all objects. Each cluster writes below its id, so clusters can share a store.

use uuid::Uuid;

use crate::{PartitionId, SegmentName};

/// Longest name of a backup, and longest id of a cluster.
const MAX_NAME_CHARS: usize = 100;

/// The last part of the name of a manifest.
pub const MANIFEST: &str = "manifest";

/// The beginning of the last part of the name of a manifest that a log contradicted.
pub const LOST: &str = "lost-";

/// The last part of the name of the mark of a deleted topic.
pub const DELETED: &str = "deleted";

/// The last part of the name of the object that completes a backup.
pub const COMPLETE: &str = "complete";

/// A text that cannot be a part of a name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not valid: use 1 to {MAX_NAME_CHARS} letters, digits, dots, hyphens and underscores, and no dot at the beginning"
)]
pub struct InvalidName(String);

/// Checks the name of a backup, or the id of a cluster.
///
/// # Errors
/// [`InvalidName`].
pub fn check_part(part: &str) -> Result<(), InvalidName> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    match (1..=MAX_NAME_CHARS).contains(&part.len())
        && !part.starts_with('.')
        && part.chars().all(is_plain)
    {
        true => Ok(()),
        false => Err(InvalidName(part.chars().take(2 * MAX_NAME_CHARS).collect())),
    }
}

/// The last part of a name.
pub fn last_part(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}

/// The id of the cluster that has an object.
pub fn cluster_of(name: &str) -> &str {
    name.split('/').next().unwrap_or(name)
}

/// The segment with this last part of its name.
pub fn parse_segment(last_part: &str) -> Option<SegmentName> {
    let (offset, change) = last_part.split_once('-')?;
    Some(SegmentName {
        base_offset: offset.parse().ok()?,
        change: change.parse().ok()?,
    })
}

/// The partition of an object below `topics`.
pub fn parse_partition(name: &str) -> Option<PartitionId> {
    let mut parts = name.split('/').skip(1);
    parts.next().filter(|folder| *folder == "topics")?;
    Some(PartitionId {
        topic: parts.next()?.parse().ok()?,
        partition: parts.next()?.parse().ok()?,
    })
}

/// The names of the objects of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names(String);

impl Names {
    /// The names of the cluster with this id.
    ///
    /// # Errors
    /// [`InvalidName`].
    pub fn of_cluster(id: &str) -> Result<Self, InvalidName> {
        check_part(id).map(|()| Self(id.to_owned()))
    }

    /// The id of the cluster, which is also its folder.
    pub fn cluster(&self) -> &str {
        &self.0
    }

    /// The folder of the metadata.
    pub fn all_metadata(&self) -> String {
        format!("{}/metadata", self.0)
    }

    /// The metadata after the entry with this index.
    pub fn metadata(&self, index: u64) -> String {
        format!("{}/{index:020}", self.all_metadata())
    }

    /// The folder of all tails.
    pub fn tails(&self) -> String {
        format!("{}/tails", self.0)
    }

    /// A tail. `run` is random, and new each time that a node begins to copy.
    pub fn tail(&self, node: i32, run: u64, number: u64) -> String {
        format!("{}/{node}-{run:016x}/{number:010}", self.tails())
    }

    /// The folder of all topics.
    pub fn topics(&self) -> String {
        format!("{}/topics", self.0)
    }

    /// The folder of a topic.
    pub fn topic(&self, id: Uuid) -> String {
        format!("{}/{}", self.topics(), id.simple())
    }

    /// The mark of a deleted topic.
    pub fn deleted(&self, id: Uuid) -> String {
        format!("{}/{DELETED}", self.topic(id))
    }

    /// The folder of a partition.
    pub fn partition(&self, id: PartitionId) -> String {
        format!("{}/{}", self.topic(id.topic), id.partition)
    }

    /// The manifest of a partition.
    pub fn manifest(&self, id: PartitionId) -> String {
        format!("{}/{MANIFEST}", self.partition(id))
    }

    /// The manifest with this change id, after the leader of an epoch has found that its log contradicts it.
    pub fn lost(&self, id: PartitionId, leader_epoch: i32, change: Uuid) -> String {
        format!(
            "{}/{LOST}{leader_epoch}-{}",
            self.partition(id),
            change.simple()
        )
    }

    /// A remote segment.
    pub fn segment(&self, id: PartitionId, name: SegmentName) -> String {
        format!(
            "{}/{:020}-{}",
            self.partition(id),
            name.base_offset,
            name.change.simple()
        )
    }

    /// The folder of all backups.
    pub fn backups(&self) -> String {
        format!("{}/backups", self.0)
    }

    /// The folder of a backup, whose name has passed [`check_part`].
    pub fn backup(&self, backup: &str) -> String {
        format!("{}/{backup}", self.backups())
    }

    /// The object that completes a backup.
    pub fn complete(&self, backup: &str) -> String {
        format!("{}/{COMPLETE}", self.backup(backup))
    }

    /// A part of a backup. `attempt` is random.
    pub fn part(&self, backup: &str, attempt: Uuid, number: usize) -> String {
        format!("{}/{}-{number}", self.backup(backup), attempt.simple())
    }

    /// The mark of a cluster that was recovered elsewhere.
    pub fn recovered(&self) -> String {
        format!("{}/recovered", self.0)
    }

    /// The object with the id of the store.
    pub fn store_id(&self) -> String {
        format!("{}/store", self.0)
    }

    /// A remote segment of this cluster, or of the one that lends it.
    pub fn segment_of(&self, lender: Option<&str>, id: PartitionId, name: SegmentName) -> String {
        match lender {
            Some(lender) => Self(lender.to_owned()).segment(id, name),
            None => self.segment(id, name),
        }
    }

    /// The object of a check. `id` is random.
    pub fn check(id: Uuid) -> String {
        format!("checks/{}", id.simple())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_again() {
        let id = PartitionId {
            topic: Uuid::from_u128(1),
            partition: 2,
        };
        let segment = SegmentName {
            base_offset: 3,
            change: Uuid::from_u128(4),
        };
        let names = Names::of_cluster("-c_").unwrap();
        let name = names.segment(id, segment);
        assert_eq!(
            (parse_partition(&name), parse_segment(last_part(&name))),
            (Some(id), Some(segment))
        );
        assert_eq!(
            parse_segment(last_part(&names.lost(id, 1, segment.change))),
            None
        );
        assert_eq!(parse_partition(&names.deleted(id.topic)), None);
    }

    #[test]
    fn a_part_stays_in_its_folder() {
        for part in ["", "..", "a/b", "a b", ".work", "ä", &"a".repeat(101)] {
            check_part(part).unwrap_err();
        }
    }
}
