//! The state that protects the offloaded records of tiered topics. The store has their only copy.

use rpds::RedBlackTreeSetSync;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::record::MetadataRecord;

/// A change of that state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TieringChange {
    /// Topics can be tiered from now on. The store has an object with this id.
    Began(Uuid),
    /// These topics were deleted, and the store has no mark of that yet. Only snapshots have this change.
    Deleted(Vec<Uuid>),
    /// The store has the marks of these deleted topics.
    Marked(Vec<Uuid>),
    /// The leaders of these partitions may lack released records.
    Stale(Vec<(Uuid, i32)>),
    /// The leaders of these partitions have compared their logs with the manifests.
    Compared(Vec<(Uuid, i32)>),
}

impl From<TieringChange> for MetadataRecord {
    fn from(change: TieringChange) -> Self {
        Self::TieringChanged { change }
    }
}

/// See the module's documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tiering {
    store_id: Option<Uuid>,
    unmarked: RedBlackTreeSetSync<Uuid>,
    stale: RedBlackTreeSetSync<(Uuid, i32)>,
}

impl Tiering {
    /// The id of the store; `None` until the first topic is tiered.
    pub fn store_id(&self) -> Option<Uuid> {
        self.store_id
    }

    /// The deleted topics that have no mark in the store yet.
    pub fn unmarked(&self) -> impl Iterator<Item = Uuid> {
        self.unmarked.iter().copied()
    }

    /// The partitions whose leaders may lack released records.
    pub fn stale(&self) -> impl Iterator<Item = (Uuid, i32)> {
        self.stale.iter().copied()
    }

    /// Whether the leader of a partition may lack released records.
    pub fn is_stale(&self, partition: (Uuid, i32)) -> bool {
        self.stale.contains(&partition)
    }

    pub(crate) fn apply(&mut self, change: &TieringChange) {
        match change {
            TieringChange::Began(id) => self.store_id = self.store_id.or(Some(*id)),
            TieringChange::Deleted(ids) => ids.iter().for_each(|id| self.unmarked.insert_mut(*id)),
            TieringChange::Marked(ids) => {
                ids.iter().for_each(|id| _ = self.unmarked.remove_mut(id));
            }
            TieringChange::Stale(all) => all.iter().for_each(|it| self.stale.insert_mut(*it)),
            TieringChange::Compared(all) => all.iter().for_each(|it| _ = self.stale.remove_mut(it)),
        }
    }

    /// Notes the deletion of a topic. Each topic counts: one that is no longer tiered may still have released segments.
    pub(crate) fn topic_deleted(&mut self, id: Uuid) {
        if self.store_id.is_some() {
            self.unmarked.insert_mut(id);
            let stale = self.stale.range((id, 0)..=(id, i32::MAX));
            self.apply(&TieringChange::Compared(stale.copied().collect()));
        }
    }

    /// The records that make this state. They must follow those of the deleted topics.
    pub(crate) fn records(&self) -> Option<Vec<MetadataRecord>> {
        let changes = [
            TieringChange::Began(self.store_id?),
            TieringChange::Deleted(self.unmarked().collect()),
            TieringChange::Stale(self.stale().collect()),
        ];
        Some(changes.map(MetadataRecord::from).into())
    }
}
