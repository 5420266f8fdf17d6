//! New leaders and ISRs of partitions when a broker starts, fails, stops or returns: pure functions of the metadata.
//!
//! *A fenced broker leads no partition that another broker can lead, and no leader acknowledges in an old epoch.* The decisions
//! for one partition are in `dlog-replication`. This module applies them to all partitions of a broker.

use dlog_metadata::record::{PartitionChange, PartitionState};
use dlog_metadata::{MetadataImage, MetadataRecord, TopicImage};
use dlog_storage::planted::{Fault, is_planted};

/// The number of in-sync replicas that `acks=all` needs in a partition, according to the settings.
pub type MinInsync<'a> = &'a dyn Fn(&TopicImage, &PartitionState) -> usize;

/// The data that a broker has lost since its last run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LostData {
    /// All acknowledged records are there.
    Nothing,
    /// The machine lost its power: records that were acknowledged before they were flushed may be lost.
    Unflushed,
    /// The disk is empty.
    Everything,
    /// The disk has returned to an earlier state: records that were acknowledged since then may be lost. Earlier releases do not
    /// know this value. Their controllers refuse such a registration, and do not treat the disk as an empty one.
    RolledBack,
}

/// The records that change each partition to the state that `next` returns. Partitions that stay as they are have none.
pub fn change_partitions(
    image: &MetadataImage,
    next: impl Fn(&TopicImage, &PartitionState) -> PartitionState,
) -> Vec<MetadataRecord> {
    let of_topic = |topic: &std::sync::Arc<TopicImage>| {
        let changes = topic.partitions.iter().zip(0..).filter_map(|(now, index)| {
            let state = next(topic, now);
            (state != *now).then_some(PartitionChange {
                index,
                from: now.partition_epoch,
                state,
            })
        });
        let partitions: Vec<_> = changes.collect();
        (!partitions.is_empty()).then_some(MetadataRecord::PartitionsChanged {
            topic_id: topic.id,
            partitions,
        })
    };
    image.topics().filter_map(of_topic).collect()
}

/// Whether the node is the only replica. Then no other node can lead, and no other log can differ from this one.
fn is_only_replica(partition: &PartitionState, node: i32) -> bool {
    partition.replicas == [node]
}

/// Moves the leadership of a broker that does not answer, or is starting, to other replicas.
pub fn fence(image: &MetadataImage, node: i32, min_insync: MinInsync<'_>) -> Vec<MetadataRecord> {
    change_partitions(image, |topic, now| {
        if is_only_replica(now, node) {
            return now.clone();
        }
        let others = |other| other != node && image.is_active(other);
        let mut next = now.without(node, min_insync(topic, now), others);
        if is_planted(Fault::ElectionOutsideIsr) && now.leader == Some(node) {
            next.leader = now.replicas.iter().copied().find(|other| others(*other));
            next.isr.extend(next.leader);
        }
        next
    })
}

/// Moves the leadership of a broker that is about to stop to other replicas, where they can lead.
pub fn hand_over(
    image: &MetadataImage,
    node: i32,
    min_insync: MinInsync<'_>,
) -> Vec<MetadataRecord> {
    change_partitions(image, |topic, now| {
        without_broker(image, now, node, min_insync(topic, now))
    })
}

/// The state of a partition after a broker has left its ISR and leadership. It stays as it is if the broker leads and no other
/// replica can.
pub fn without_broker(
    image: &MetadataImage,
    now: &PartitionState,
    node: i32,
    min_insync: usize,
) -> PartitionState {
    let others = |other| other != node && image.is_active(other);
    let next = now.without(node, min_insync, others);
    // No other replica can lead: the broker leads until it stops.
    let is_worse = now.leader == Some(node) && next.leader.is_none();
    if is_worse { now.clone() } else { next }
}

/// Elects leaders for partitions that had none, now that a broker serves again.
pub fn admit(image: &MetadataImage, node: i32) -> Vec<MetadataRecord> {
    let can_lead = |other| other == node || image.is_active(other);
    change_partitions(image, |_, now| match now.leader {
        Some(_) => now.clone(),
        None => now.elect(can_lead),
    })
}

/// Changes the partitions of a broker that registers after a start. `relaxed` says whether a topic acknowledges records before
/// it flushes them. Also returns the partitions that may have lost acknowledged records, because no other replica was in sync.
pub fn restart(
    image: &MetadataImage,
    node: i32,
    lost: LostData,
    relaxed: impl Fn(&TopicImage) -> bool,
    min_insync: MinInsync<'_>,
) -> (Vec<MetadataRecord>, Vec<String>) {
    let lossy = std::cell::RefCell::new(Vec::new());
    let records = change_partitions(image, |topic, now| {
        let has_lost = match lost {
            LostData::Nothing => false,
            LostData::Unflushed => relaxed(topic),
            LostData::Everything | LostData::RolledBack => true,
        };
        let others = |other| other != node && image.is_active(other);
        if !has_lost || !now.isr.contains(&node) {
            let is_known = is_only_replica(now, node) || !now.isr.contains(&node);
            return match is_known {
                true => now.clone(),
                false => now.without(node, min_insync(topic, now), others),
            };
        }
        if now.isr.len() > 1 {
            return now.registered(node, true, others).0;
        }
        lossy.borrow_mut().push(partition_name(topic, now));
        match lost {
            // An empty replica must not count as the in-sync replica that had all records.
            LostData::Everything => now.emptied(node),
            LostData::RolledBack => now.rolled_back(node, others).0,
            _ => now.registered(node, true, others).0,
        }
    });
    (records, lossy.into_inner())
}

/// Changes the partitions of a broker whose disk has returned after it had registered with another one. That one was used while
/// the first was not mounted, for example. Also returns the partitions that may lack acknowledged records.
pub fn return_disk(image: &MetadataImage, node: i32) -> (Vec<MetadataRecord>, Vec<String>) {
    let lossy = std::cell::RefCell::new(Vec::new());
    let records = change_partitions(image, |topic, now| {
        let is_last_in_sync = now.isr.iter().eq([&node]);
        if !now.replicas.contains(&node) || !now.isr.is_empty() && !is_last_in_sync {
            let others = |other| other != node && image.is_active(other);
            return match now.isr.contains(&node) {
                true => now.registered(node, true, others).0,
                false => now.clone(),
            };
        }
        lossy.borrow_mut().push(partition_name(topic, now));
        match is_last_in_sync {
            // The records are on the other disk, which may return, too.
            true => now.emptied(node),
            false => now.returned(node),
        }
    });
    (records, lossy.into_inner())
}

fn partition_name(topic: &TopicImage, partition: &PartitionState) -> String {
    let at = topic
        .partitions
        .iter()
        .position(|other| std::ptr::eq(other, partition));
    format!("{}-{}", topic.name, at.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use dlog_metadata::record::BrokerLife;
    use uuid::Uuid;

    use super::*;

    /// An image in which brokers 1 to 3 serve, and the partitions have these replicas.
    fn image(partitions: &[&[i32]]) -> MetadataImage {
        let mut image = MetadataImage::default();
        let mut records = vec![
            MetadataRecord::TopicCreated {
                topic_id: Uuid::nil(),
                name: "t".to_owned(),
                has_given_replicas: true,
            },
            MetadataRecord::PartitionsAdded {
                topic_id: Uuid::nil(),
                first: 0,
                partitions: partitions
                    .iter()
                    .map(|replicas| PartitionState::new(replicas.to_vec()))
                    .collect(),
            },
        ];
        for node_id in 1..=3 {
            let epoch = i64::from(node_id);
            records.push(MetadataRecord::BrokerRegistered {
                node_id,
                endpoints: Vec::new(),
                rack: None,
                directory_id: None,
                epoch,
                reads: 3,
                run: None,
            });
            records.push(MetadataRecord::BrokerLifeChanged {
                node_id,
                epoch,
                life: BrokerLife::Active,
            });
        }
        apply(&mut image, &records);
        image
    }

    fn apply(image: &mut MetadataImage, records: &[MetadataRecord]) {
        for record in records {
            image.apply(record).unwrap();
        }
    }

    /// Leader and ISR of each partition.
    fn led(image: &MetadataImage) -> Vec<(Option<i32>, Vec<i32>)> {
        let partitions = image.topic("t").unwrap().partitions.iter();
        let facts = partitions.map(|now| (now.leader, now.isr.iter().copied().collect()));
        facts.collect()
    }

    const TWO: MinInsync<'_> = &|_, state| state.min_isr_size(2);

    #[test]
    fn others_lead_what_a_silent_broker_led() {
        let mut image = image(&[&[1, 2, 3], &[2, 1], &[1]]);
        let records = fence(&image, 1, TWO);
        apply(&mut image, &records);
        let expected = [
            (Some(2), vec![2, 3]),
            (Some(2), vec![1, 2]),
            (Some(1), vec![1]),
        ];
        assert_eq!(led(&image), expected);
        assert_eq!(fence(&image, 1, TWO), [], "nothing is left to do");
    }

    #[test]
    fn a_stopping_broker_keeps_the_partitions_that_no_other_can_lead() {
        let mut image = image(&[&[1, 2], &[1]]);
        let stopped = MetadataRecord::BrokerLifeChanged {
            node_id: 2,
            epoch: 2,
            life: BrokerLife::Fenced,
        };
        apply(&mut image, &[stopped]);
        assert_eq!(hand_over(&image, 1, TWO), []);
        let back = MetadataRecord::BrokerLifeChanged {
            node_id: 2,
            epoch: 2,
            life: BrokerLife::Active,
        };
        apply(&mut image, &[back]);
        let records = hand_over(&image, 1, TWO);
        apply(&mut image, &records);
        assert_eq!(led(&image)[0].0, Some(2));
    }

    #[test]
    fn an_empty_disk_does_not_count_as_the_only_copy() {
        let mut image = image(&[&[1], &[1, 2]]);
        let (records, lossy) = restart(&image, 1, LostData::Everything, |_| false, TWO);
        apply(&mut image, &records);
        assert_eq!(lossy, ["t-0"]);
        assert_eq!(led(&image), [(None, vec![]), (Some(2), vec![2])]);
        assert_eq!(admit(&image, 1), [], "it has nothing to lead with");
    }

    #[test]
    fn an_unclean_election_does_not_take_the_emptied_replica_while_another_has_records() {
        let now = PartitionState {
            isr: [1].into(),
            ..PartitionState::new(vec![1, 2, 3])
        };
        let emptied = now.emptied(1);
        assert_eq!(emptied.elect_unclean(|_| true).leader, Some(2));
        assert_eq!(emptied.elect_unclean(|node| node == 1).leader, Some(1));
    }

    #[test]
    fn a_restored_node_leads_only_partitions_without_another_replica() {
        let mut image = image(&[&[1, 2], &[1], &[1, 2]]);
        let last = MetadataRecord::PartitionsChanged {
            topic_id: Uuid::nil(),
            partitions: vec![PartitionChange {
                index: 2,
                from: 0,
                state: PartitionState {
                    isr: [1].into(),
                    partition_epoch: 1,
                    ..PartitionState::new(vec![1, 2])
                },
            }],
        };
        apply(&mut image, &[last]);
        let (records, lossy) = restart(&image, 1, LostData::RolledBack, |_| false, TWO);
        apply(&mut image, &records);
        assert_eq!(lossy, ["t-1", "t-2"]);
        let expected = [
            (Some(2), vec![2]),
            (Some(1), vec![1]),
            // An operator chooses.
            (None, vec![]),
        ];
        assert_eq!(led(&image), expected);
        assert_eq!(admit(&image, 1), []);
    }

    /// A node ran with an empty folder because its disk was not mounted. Then the disk is back.
    #[test]
    fn a_disk_that_returns_leads_the_partitions_that_only_it_has() {
        let mut image = image(&[&[1], &[1, 2]]);
        let only_one = PartitionChange {
            index: 1,
            from: 0,
            state: PartitionState {
                isr: [1].into(),
                partition_epoch: 1,
                ..PartitionState::new(vec![1, 2])
            },
        };
        let last = MetadataRecord::PartitionsChanged {
            topic_id: Uuid::nil(),
            partitions: vec![only_one],
        };
        apply(&mut image, &[last]);
        let (records, _) = restart(&image, 1, LostData::Everything, |_| false, TWO);
        apply(&mut image, &records);
        assert_eq!(led(&image), [(None, vec![]), (None, vec![])]);
        // An older copy of the disk that was empty has none of the records.
        let mut copied = image.clone();
        let (records, _) = restart(&image, 1, LostData::RolledBack, |_| false, TWO);
        apply(&mut copied, &records);
        assert_eq!(led(&copied), [(None, vec![]), (None, vec![])]);

        let (records, lossy) = return_disk(&image, 1);
        apply(&mut image, &records);
        assert_eq!(lossy, ["t-0", "t-1"]);
        assert_eq!(led(&image), [(Some(1), vec![1]), (None, vec![])]);
        // The other replica of t-1 may have newer records, so an operator decides. The command takes the disk that returned.
        let waiting = image.topic("t").unwrap().partition(1).unwrap();
        assert_eq!(waiting.elect_unclean(|_| true).leader, Some(1));

        // The disk is missing again, and the node starts with the folder that was empty.
        let (records, lossy) = return_disk(&image, 1);
        apply(&mut image, &records);
        assert_eq!(lossy, ["t-0", "t-1"]);
        assert_eq!(led(&image)[0], (None, vec![]));
    }

    #[test]
    fn a_power_loss_affects_only_topics_that_acknowledge_before_a_flush() {
        let lost = LostData::Unflushed;
        let image = image(&[&[1], &[2, 1]]);
        let (safe, lossy) = restart(&image, 1, lost, |_| false, TWO);
        assert_eq!((safe, lossy), (Vec::new(), Vec::new()));
        let (relaxed, lossy) = restart(&image, 1, lost, |_| true, TWO);
        assert_eq!(lossy, ["t-0"]);
        let mut after = image;
        apply(&mut after, &relaxed);
        assert_eq!(led(&after), [(Some(1), vec![1]), (Some(2), vec![2])]);
    }
}
