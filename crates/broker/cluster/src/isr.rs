//! Changes of in-sync replicas by the controller, as leaders and brokers with a broken disk request them.

use std::collections::BTreeSet;

use dlog_broker_node::partitions::{PartitionKey, state_in};
use dlog_controller::elections;
use dlog_metadata::MetadataImage;
use dlog_metadata::commit_rules::{self, CommitRule};
use dlog_metadata::record::PartitionState;
use dlog_metadata::replica_flags::{self, Flag, ReplicaFlags};
use dlog_metadata::{MetadataRecord, TopicImage};
use dlog_replication::{IsrChange, quorum};
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::moves::Changes;
use crate::plan::{Planner, TopicError};

/// A change of the in-sync replicas of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrProposal {
    /// Id of the topic.
    pub topic: Uuid,
    /// Index in the topic.
    pub partition: i32,
    /// The change that its leader proposes.
    pub change: IsrChange,
    /// The member to which the leader hands over a partition that commits by quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<i32>,
}

impl IsrProposal {
    pub(crate) fn key(&self) -> PartitionKey {
        (self.topic, self.partition)
    }

    /// Whether the partition has not changed since the proposal.
    pub(crate) fn is_current(&self, image: &MetadataImage) -> bool {
        state_in(image, self.key())
            .is_some_and(|(_, now)| now.partition_epoch == self.change.partition_epoch)
    }
}

/// The epoch of a node's registration, if the node serves. Only such nodes may join an ISR or lead.
fn registration(image: &MetadataImage, node: i32) -> Option<i64> {
    let broker = image.broker(node).filter(|_| image.is_active(node));
    broker.map(|broker| broker.epoch)
}

/// Decides on a proposal for a partition whose rule is not [`CommitRule::All`]. See [`quorum::accept`].
pub(crate) fn decide_by_quorum(
    planner: &Planner<'_>,
    topic: &TopicImage,
    now: &PartitionState,
    leader: i32,
    proposal: &IsrProposal,
) -> Option<(PartitionState, bool)> {
    let proposed = (leader, &proposal.change, proposal.successor);
    quorum::accept(now, proposed, planner.min_insync(topic, now), |node| {
        registration(planner.image, node)
    })
}

/// Changes a partition to the state that `next` returns. Returns whether it changed.
fn change_one(
    planner: &Planner<'_>,
    changes: &mut Changes,
    (topic, index): (Uuid, i32),
    next: impl FnOnce(&TopicImage, &PartitionState) -> Option<PartitionState>,
) -> bool {
    let topic = planner.image.topic_by_id(topic);
    let found = topic.and_then(|topic| Some((topic, topic.partition(index)?)));
    found.is_some_and(|(topic, now)| {
        next(topic, now).is_some_and(|state| changes.add(topic, index, now, state))
    })
}

/// Applies the proposals of a leader that fit the newest metadata. Partitions whose new replicas are all in sync drop
/// the old ones.
///
/// Returns the records, and the indexes of the refused proposals.
pub(crate) fn change(
    planner: &Planner<'_>,
    leader: i32,
    proposals: &[IsrProposal],
) -> (Vec<MetadataRecord>, Vec<usize>) {
    let image = planner.image;
    let registration = |node| registration(image, node);
    let (mut changes, mut refused) = (Changes::default(), Vec::new());
    for (at, proposal) in proposals.iter().enumerate() {
        let key = proposal.key();
        let is_changed = change_one(planner, &mut changes, key, |topic, now| {
            if commit_rules::of(image, key) != CommitRule::All {
                return decide_by_quorum(planner, topic, now, leader, proposal).map(|it| it.0);
            }
            let min_insync = planner.min_insync(topic, now);
            now.after_proposal(leader, &proposal.change, min_insync, registration)
        });
        if !is_changed {
            refused.push(at);
        }
    }
    (changes.into_records(), refused)
}

/// Has other replicas take over partitions that a broker cannot write any more, if there are others.
pub(crate) fn give_up(
    planner: &Planner<'_>,
    node: i32,
    partitions: &[(Uuid, i32)],
) -> Vec<MetadataRecord> {
    let mut changes = Changes::default();
    let (image, flags) = (planner.image, ReplicaFlags::of(planner.image));
    // A partition may be listed twice, and two changes from the same state would be refused.
    let mut keys = BTreeSet::new();
    keys.extend(partitions.iter().copied());
    for key in keys {
        change_one(planner, &mut changes, key, |topic, now| {
            let min_insync = planner.min_insync(topic, now);
            let next = elections::without_broker(image, now, node, min_insync);
            let is_follower = now.leader.is_some_and(|it| it != node) && now.isr.contains(&node);
            let becomes_unverified =
                replica_flags::are_in_force(image) && !flags.has(Flag::Unverified, node, key);
            if is_follower && (next != *now || becomes_unverified) {
                // Otherwise the leader would readmit or verify the replica because of its last report.
                return Some(next.with_epoch_above(now.leader_epoch));
            }
            Some(next)
        });
    }
    changes.into_records()
}

/// The state of a partition while the damaged replica on `node` is copied again. `None` if the copy has to wait for other replicas.
pub fn state_without_replica(
    image: &MetadataImage,
    key: PartitionKey,
    node: i32,
    min_insync: usize,
) -> Option<PartitionState> {
    let (_, now) = state_in(image, key)?;
    let is_unverified = ReplicaFlags::of(image).has(Flag::Unverified, node, key);
    let others_needed = if is_unverified || now.leader == Some(node) {
        // An offline member blocks commits, and a damaged leader blocks reads. Waiting would not keep the partition available.
        1
    } else {
        min_insync.min(now.settled().filter(|other| *other != node).count())
    };
    now.reset_replica(node, others_needed, |other| image.is_active(other))
}

/// Takes a damaged replica out of the ISR.
///
/// # Errors
/// When too few other replicas are in sync. The broker must learn this, or it would delete its replica.
pub(crate) fn replace_replica(
    planner: &Planner<'_>,
    node: i32,
    partition: (Uuid, i32),
) -> Result<Vec<MetadataRecord>, TopicError> {
    let mut changes = Changes::default();
    let begins = change_one(planner, &mut changes, partition, |topic, now| {
        state_without_replica(
            planner.image,
            partition,
            node,
            planner.min_insync(topic, now),
        )
    });
    let refused = || {
        TopicError::new(
            ResponseError::NotEnoughReplicas,
            "too few other replicas are in sync",
        )
    };
    begins.then(|| changes.into_records()).ok_or_else(refused)
}

#[cfg(test)]
mod tests {

    use dlog_broker_node::settings::Settings;
    use dlog_broker_testing::{apply, registered, serves, topic_records};

    use super::*;

    #[test]
    fn a_full_copy_waits_only_for_replicas_that_can_keep_the_partition_available() {
        for (replicas, damaged, expected) in [(3, 2, None), (3, 1, Some(2)), (2, 2, Some(1))] {
            let mut image = MetadataImage::default();
            let now = PartitionState {
                isr: [1, 2].into(),
                ..PartitionState::new((1..=replicas).collect())
            };
            apply(&mut image, topic_records("t", vec![now]));
            apply(
                &mut image,
                [
                    registered(1, None),
                    serves(1),
                    registered(2, None),
                    serves(2),
                ],
            );
            let next = state_without_replica(&image, (image.topic("t").unwrap().id, 0), damaged, 2);
            assert_eq!(next.map(|it| it.isr), expected.map(|node| [node].into()));
        }
    }

    #[test]
    fn a_delayed_copy_of_a_refused_proposal_adds_no_replica() {
        let mut image = MetadataImage::default();
        let alone = PartitionState {
            isr: [1].into(),
            ..PartitionState::new(vec![1, 2])
        };
        apply(&mut image, topic_records("t", vec![alone]));
        apply(
            &mut image,
            [registered(1, None), serves(1), registered(2, None)],
        );
        let proposal = [IsrProposal {
            topic: image.topic("t").unwrap().id,
            partition: 0,
            change: IsrChange {
                leader_epoch: 0,
                partition_epoch: 0,
                isr: vec![(1, 1), (2, 2)],
            },
            successor: None,
        }];
        // Node 2 serves from the second request on.
        for _ in 0..2 {
            let settings = Settings::new(&image, 1, Default::default(), []);
            let planner = Planner {
                image: &image,
                node_id: 1,
                settings: settings.now(),
                silent: BTreeSet::new(),
                disks: Default::default(),
                poll: Default::default(),
            };
            let (records, _) = change(&planner, 1, &proposal);
            apply(&mut image, records);
            apply(&mut image, [serves(2)]);
            assert_eq!(image.topic("t").unwrap().partitions[0].isr, [1].into());
        }
    }
}
