//! The commands that change the state of tiered storage in the metadata.

use dlog_metadata::record::TIERING_VERSION;
use dlog_metadata::tiering::TieringChange;
use dlog_metadata::{MetadataImage, MetadataRecord};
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
pub fn check_tiering_readers(image: &MetadataImage) -> Result<(), TopicError> {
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
