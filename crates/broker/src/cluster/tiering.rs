//! The records that begin tiered storage, and that mark the partitions whose leader may be stale.
//!
//! A stale leader may lack released records. If it served at once, it would give their offsets to new records.

use dlog_metadata::record::{PartitionState, TIERING_VERSION};
use dlog_metadata::tiering::TieringChange;
use dlog_metadata::{MetadataImage, MetadataRecord, TopicImage};
use dlog_storage::planted::{Fault, is_planted};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::moves::Changes;
use super::plan::{TopicError, check_readers};

/// A change of the state of tiered storage.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TieringStep {
    /// Allow tiered topics. All nodes have read this id in their stores.
    Begin(Uuid),
    /// Forget deleted topics that have their marks in the store.
    Marked(Vec<Uuid>),
    /// Let leaders serve that have compared their logs with the manifests, each in a leader epoch.
    Compared(Vec<((Uuid, i32), i32)>),
}

/// Checks that all nodes can read the records of tiered storage.
pub(crate) fn check_tiering_readers(image: &MetadataImage) -> Result<(), TopicError> {
    check_readers(image, TIERING_VERSION, "tiered topics")
}

impl TieringStep {
    pub(super) fn plan(&self, image: &MetadataImage) -> Result<Vec<MetadataRecord>, TopicError> {
        let has_begun = image.tiering().store_id().is_some();
        Ok(match self {
            Self::Begin(id) if !has_begun => {
                check_tiering_readers(image)?;
                vec![TieringChange::Began(*id).into()]
            }
            Self::Marked(ids) if has_begun => vec![TieringChange::Marked(ids.clone()).into()],
            Self::Begin(_) | Self::Marked(_) => Vec::new(),
            Self::Compared(partitions) => compared(image, partitions),
        })
    }
}

/// The log of a waiting leader has the role of a follower, so it leads only in the next leader epoch.
fn compared(image: &MetadataImage, partitions: &[((Uuid, i32), i32)]) -> Vec<MetadataRecord> {
    let (mut changes, mut current) = (Changes::default(), Vec::new());
    for ((id, index), epoch) in partitions.iter().copied() {
        if let Some(topic) = image.topic_by_id(id)
            && let Some(now) = topic.partition(index)
            && now.leader_epoch == epoch
            && image.tiering().is_stale((id, index))
        {
            changes.add(topic, index, now, now.with_epoch_above(epoch));
            current.push((id, index));
        }
    }
    let mut records = changes.into_records();
    records.extend((!current.is_empty()).then(|| TieringChange::Compared(current).into()));
    records
}

/// Adds the mark for the tiered partitions among these changes whose leader `is_stale`. That function gets a topic, and the states of
/// a partition before and after.
pub(super) fn mark_stale(
    image: &MetadataImage,
    records: &mut Vec<MetadataRecord>,
    is_stale: impl Fn(&TopicImage, &PartitionState, &PartitionState) -> bool,
) {
    let mut stale = Vec::new();
    for record in &*records {
        if let MetadataRecord::PartitionsChanged {
            topic_id,
            partitions,
        } = record
            && let Some(topic) = image.topic_by_id(*topic_id).filter(|it| it.is_tiered())
        {
            let changes = partitions.iter().filter(|change| {
                let before = topic.partition(change.index);
                before.is_some_and(|before| is_stale(topic, before, &change.state))
            });
            stale.extend(changes.map(|change| (*topic_id, change.index)));
        }
    }
    records.extend(stale_record(image, stale));
}

/// The record that marks all tiered partitions, for metadata that may be older than the store.
pub(crate) fn mark_all_stale(image: &MetadataImage) -> Option<MetadataRecord> {
    let tiered = image.topics().filter(|topic| topic.is_tiered());
    let partitions = tiered.flat_map(|topic| {
        let indexes = (0..).take(topic.partitions.len());
        indexes.map(|index| (topic.id, index))
    });
    stale_record(image, partitions.collect())
}

fn stale_record(image: &MetadataImage, stale: Vec<(Uuid, i32)>) -> Option<MetadataRecord> {
    let may_have_released = image.tiering().store_id().is_some() && !stale.is_empty();
    (may_have_released && !is_planted(Fault::UnmarkedStaleLeader))
        .then(|| TieringChange::Stale(stale).into())
}
