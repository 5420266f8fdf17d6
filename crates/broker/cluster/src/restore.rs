//! The records that begin, place and end restores from object storage.
//!
//! A restoring partition has one replica, no leader and no ISR. So clients get `LEADER_NOT_AVAILABLE`, and no election or move
//! applies to it. When its node has all records, that node leads in a new epoch, and the other replicas copy from it.

use std::collections::BTreeMap;

use dlog_backup::recovered_metadata::restoring_topic;
use dlog_metadata::record::RESTORE_VERSION;
use dlog_metadata::restore::{Restore, finished_record, forget_deleted};
use dlog_metadata::{MetadataRecord, TopicImage};
use dlog_remote::{PartitionId, TopicFacts};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::moves::Changes;
use super::plan::{NewTopic, Planner, TopicError, check_readers, replicas_at};

/// A change of restores.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStep {
    /// Create a topic whose partitions wait for their restore.
    Begin {
        /// The id of the new topic.
        id: Uuid,
        /// Its definition.
        topic: TopicFacts,
        /// A leader epoch above all that its records have.
        leader_epoch: i32,
        /// The source of its records.
        restore: Restore,
    },
    /// Give nodes to the partitions that have none, or a lost one.
    Place {
        /// The nodes that have been fenced for long.
        lost: Vec<i32>,
    },
    /// End the restore of partitions whose node has all their records on its disk.
    Finish {
        /// The node.
        node: i32,
        /// The epoch of its registration. After another one it may have an empty disk.
        registered: i64,
        /// The partitions, with the leader epochs in which they were restored.
        partitions: Vec<(PartitionId, i32)>,
        /// The node's time, in Unix ms. Releases before 0.5.0 do not send it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        now_ms: Option<i64>,
    },
}

impl RestoreStep {
    pub(super) fn plan(&self, planner: &Planner<'_>) -> Result<Vec<MetadataRecord>, TopicError> {
        let image = planner.image;
        match self {
            Self::Begin { id, .. }
                if image
                    .topic_by_id(*id)
                    .or(image.deleted_topic(*id))
                    .is_some() =>
            {
                Ok(Vec::new())
            }
            Self::Begin {
                id,
                topic,
                leader_epoch,
                restore,
            } => {
                check_new_topic(planner, topic)?;
                Ok(restoring_topic(*id, topic, *leader_epoch, restore.clone()))
            }
            Self::Place { lost } => Ok(place(planner, lost)),
            Self::Finish {
                node,
                registered,
                partitions,
                now_ms,
            } => {
                let is_same = image
                    .broker(*node)
                    .is_some_and(|broker| broker.epoch == *registered);
                Ok(match is_same && image.is_active(*node) {
                    true => finish(planner, *node, partitions, *now_ms),
                    false => Vec::new(),
                })
            }
        }
    }
}

/// Checks that a restore can create this topic.
pub fn check_new_topic(planner: &Planner<'_>, topic: &TopicFacts) -> Result<(), TopicError> {
    check_readers(planner.image, RESTORE_VERSION, "restores")?;
    let fits = |count: &u16| (1..=planner.placeable().len()).contains(&usize::from(*count));
    let replicas = topic.replicas.filter(fits);
    let new = NewTopic {
        name: topic.name.clone(),
        partitions: topic.partitions,
        replication_factor: replicas.map_or(-1, u16::cast_signed),
        assignments: Vec::new(),
        configs: topic.configs.clone().into_iter().collect(),
    };
    planner.create(&new, Uuid::nil()).map(drop)
}

/// Spreads the partitions of all topics over the nodes in turn, so that no node needs room for everything.
pub(super) fn place(planner: &Planner<'_>, lost: &[i32]) -> Vec<MetadataRecord> {
    let (image, nodes) = (planner.image, planner.placeable());
    let stays =
        |node: &i32| image.broker(*node).is_some_and(|it| !it.is_leaving) && !lost.contains(node);
    // Otherwise each topic with one partition would be restored on the first node.
    let first = image.restores().next().map_or(0, |(topic, _)| {
        topic.id.as_u128() as usize % nodes.len().max(1)
    });
    let (mut changes, mut turns) = (Changes::default(), nodes.iter().cycle().skip(first));
    for (topic, restore) in image.restores() {
        for (now, index) in topic
            .partitions
            .iter()
            .zip(0..)
            .filter(|(now, _)| now.is_restoring)
        {
            let is_due = match now.replicas.first() {
                None => nodes.len() >= usize::from(restore.nodes),
                Some(node) => !stays(node),
            };
            if let Some(node) = is_due.then(|| turns.next()).flatten() {
                changes.add(topic, index, now, now.restored_by(*node));
            }
        }
    }
    changes.into_records()
}

fn finish(
    planner: &Planner<'_>,
    node: i32,
    partitions: &[(PartitionId, i32)],
    now_ms: Option<i64>,
) -> Vec<MetadataRecord> {
    let mut epochs = BTreeMap::new();
    epochs.extend(partitions.iter().copied());
    let (mut changes, mut ended) = (Changes::default(), Vec::new());
    for (topic, restore) in planner.image.restores() {
        let mut is_whole = true;
        for (now, index) in topic
            .partitions
            .iter()
            .zip(0..)
            .filter(|(now, _)| now.is_restoring)
        {
            if now.replicas == [node]
                && epochs.get(&(topic.id, index).into()) == Some(&now.leader_epoch)
            {
                changes.add(
                    topic,
                    index,
                    now,
                    now.restored(&followers(planner, topic, restore, node, index)),
                );
            } else {
                is_whole = false;
            }
        }
        if is_whole {
            ended.push(MetadataRecord::RestoreChanged {
                topic_id: topic.id,
                restore: None,
            });
            ended.extend(now_ms.map(|ms| finished_record(topic.id, ms)));
        }
    }
    if !ended.is_empty() {
        ended.extend(forget_deleted(planner.image));
    }
    [changes.into_records(), ended].concat()
}

/// The further replicas of a restored partition. Nodes that do not serve come last.
fn followers(
    planner: &Planner<'_>,
    topic: &TopicImage,
    restore: &Restore,
    leader: i32,
    index: i32,
) -> Vec<i32> {
    let (serving, away) = (planner.placeable(), planner.unavailable());
    let wanted = restore.replicas.map_or(
        planner.default_replicas(serving.len() + away.len()),
        usize::from,
    );
    let at = serving.iter().position(|node| *node == leader).unwrap_or(0);
    let round = (topic.id.as_u128() as usize % serving.len().max(1))
        + index as usize / serving.len().max(1);
    let spread = replicas_at(&serving, at + round * serving.len(), serving.len());
    let others = spread
        .into_iter()
        .chain(away)
        .filter(|node| *node != leader);
    others.take(wanted.saturating_sub(1)).collect()
}
