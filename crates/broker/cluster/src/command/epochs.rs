//! Keeps the new epochs that a command depends on, when later rules undo its other changes.
//!
//! Ranks can give a partition to an unverified replica, or to a member of a quorum that has to catch up first. That is undone with
//! its epochs, or a repeated command would raise them forever. But two kinds of epochs are the purpose of a change:
//! - A new leader epoch under the same leader discards the earlier reports of followers, and lets a waiting leader serve.
//! - A new partition epoch ends the leader's wait for its proposal, and rejects delayed copies of the proposal.

use std::collections::BTreeMap;

use dlog_broker_node::partitions::{PartitionKey, state_in};
use dlog_metadata::record::PartitionState;
use dlog_metadata::{MetadataImage, MetadataRecord};

use super::Command;

/// The lowest leader epoch and partition epoch that partitions must have after a command.
pub(super) struct RequiredEpochs(BTreeMap<PartitionKey, (i32, i32)>);

impl RequiredEpochs {
    /// Finds the required epochs in the records of a command, before they are adjusted.
    pub(super) fn of(image: &MetadataImage, command: &Command, records: &[MetadataRecord]) -> Self {
        let is_proposal = matches!(command, Command::ChangeIsr { .. });
        let mut required = BTreeMap::new();
        for record in records {
            let MetadataRecord::PartitionsChanged {
                topic_id,
                partitions,
            } = record
            else {
                continue;
            };
            for change in partitions {
                let (key, planned) = ((*topic_id, change.index), &change.state);
                let Some((_, before)) = state_in(image, key) else {
                    continue;
                };
                let leader_epoch = if before.leader.is_some() && planned.leader == before.leader {
                    planned.leader_epoch
                } else {
                    before.leader_epoch
                };
                if is_proposal || leader_epoch > before.leader_epoch {
                    required.insert(key, (leader_epoch, before.partition_epoch + 1));
                }
            }
        }
        Self(required)
    }

    /// Raises the epochs in the next state of a partition, if they are too low.
    pub(super) fn apply(&self, key: PartitionKey, next: &mut PartitionState) {
        if let Some((leader_epoch, partition_epoch)) = self.0.get(&key) {
            next.leader_epoch = next.leader_epoch.max(*leader_epoch);
            next.partition_epoch = next.partition_epoch.max(*partition_epoch);
        }
    }
}
