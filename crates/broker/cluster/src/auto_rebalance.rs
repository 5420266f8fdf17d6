//! Decides when the controller rebalances by itself (`dlog.rebalance.auto`): a state machine without a clock.
//!
//! *Only a new node causes a rebalance.* So replicas that an operator has placed stay there until the cluster grows. The state is
//! not stored: a new controller infers an unfinished rebalance from the metadata.
//!
//! A new controller resumes the rebalance if replicas are moving, or if a node holds less than half of its share.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dlog_metadata::MetadataImage;
use dlog_metadata::verdicts::{self, Sign};

/// Time between two steps of a rebalance. Each step looks at all partitions.
const STEP_INTERVAL: Duration = Duration::from_millis(500);

/// The state of one controller.
#[derive(Debug, Default)]
pub(super) struct AutoRebalance {
    /// The registered nodes at the last check; `None` before the first one.
    nodes: Option<BTreeSet<i32>>,
    /// Whether a rebalance waits or is under way.
    is_wanted: bool,
    /// The time of the next step; `None` while the cluster is not settled.
    next_step: Option<Duration>,
}

impl AutoRebalance {
    /// Whether the next moves should begin now. `now` is a monotonic time, and `delay` is `dlog.rebalance.delay.ms`.
    pub(super) fn is_due(&mut self, image: &MetadataImage, now: Duration, delay: Duration) -> bool {
        let nodes: BTreeSet<_> = image.brokers().map(|broker| broker.node_id).collect();
        let has_grown = match &self.nodes {
            Some(before) => !nodes.is_subset(before),
            None => seems_unfinished(image),
        };
        self.nodes = Some(nodes);
        self.is_wanted |= has_grown;
        if has_grown || !is_settled(image) {
            self.next_step = None;
        }
        if !self.is_wanted || !is_settled(image) {
            return false;
        }
        let is_due = now >= *self.next_step.get_or_insert(now.saturating_add(delay));
        if is_due {
            self.next_step = Some(now + STEP_INTERVAL);
        }
        is_due
    }

    /// Notes that the replicas are spread as evenly as the disks allow.
    pub(super) fn finish(&mut self) {
        (self.is_wanted, self.next_step) = (false, None);
    }
}

/// Whether all nodes serve, work well and stay, and no restore needs their disks.
fn is_settled(image: &MetadataImage) -> bool {
    // A rebalance relieves a full node.
    let works = |node| {
        matches!(
            verdicts::degraded_for(image, node),
            None | Some(Sign::Full { .. })
        )
    };
    let mut brokers = image.brokers();
    brokers.all(|it| image.is_active(it.node_id) && !it.is_leaving && works(it.node_id))
        && image.restores().next().is_none()
}

/// Whether replicas are changing their nodes, or a node has less than half of its share.
fn seems_unfinished(image: &MetadataImage) -> bool {
    let mut replicas: BTreeMap<i32, usize> = BTreeMap::new();
    replicas.extend(image.brokers().map(|broker| (broker.node_id, 0)));
    for partition in image.topics().flat_map(|topic| topic.partitions.iter()) {
        if !partition.adding.is_empty() && !partition.removing.is_empty() {
            return true;
        }
        for node in &partition.replicas {
            replicas.entry(*node).and_modify(|count| *count += 1);
        }
    }
    let all: usize = replicas.values().sum();
    let mut counts = replicas.values();
    counts.any(|count| 2 * count * replicas.len() < all)
}

#[cfg(test)]
mod tests {
    use dlog_broker_testing::{apply, registered, serves, topic_records};
    use dlog_metadata::record::PartitionState;
    use dlog_metadata::{BrokerLife, MetadataRecord};

    use super::*;

    fn image(partitions: Vec<PartitionState>, nodes: i32) -> MetadataImage {
        let mut image = MetadataImage::default();
        apply(&mut image, topic_records("t", partitions));
        (1..=nodes).for_each(|node| join(&mut image, node));
        image
    }

    fn join(image: &mut MetadataImage, node: i32) {
        apply(image, [registered(node, None), serves(node)]);
    }

    /// The decisions at these seconds, with a delay of a minute.
    fn due<const N: usize>(
        auto: &mut AutoRebalance,
        image: &MetadataImage,
        seconds: [u64; N],
    ) -> [bool; N] {
        seconds.map(|now| auto.is_due(image, Duration::from_secs(now), Duration::from_secs(60)))
    }

    #[test]
    fn a_rebalance_begins_when_the_last_new_node_has_served_for_the_delay() {
        let mut auto = AutoRebalance::default();
        let mut image = image(vec![PartitionState::new(vec![1, 2, 3]); 4], 3);
        assert_eq!(due(&mut auto, &image, [0, 100]), [false; 2]);
        join(&mut image, 4);
        assert_eq!(due(&mut auto, &image, [100, 130]), [false; 2]);
        join(&mut image, 5);
        let decisions = due(&mut auto, &image, [140, 199, 200, 200, 201]);
        assert_eq!(decisions, [false, false, true, false, true]);
        auto.finish();
        assert_eq!(due(&mut auto, &image, [202, 1000]), [false; 2]);
    }

    #[test]
    fn a_node_that_is_down_interrupts_the_rebalance() {
        let mut auto = AutoRebalance::default();
        let mut image = image(vec![PartitionState::new(vec![1, 2, 3]); 4], 4);
        assert_eq!(due(&mut auto, &image, [0, 60]), [false, true]);
        let fenced = MetadataRecord::BrokerLifeChanged {
            node_id: 2,
            epoch: 2,
            life: BrokerLife::Fenced,
        };
        apply(&mut image, [fenced]);
        assert_eq!(due(&mut auto, &image, [61, 500]), [false; 2]);
        apply(&mut image, [serves(2)]);
        assert_eq!(due(&mut auto, &image, [501, 561]), [false, true]);
    }

    #[test]
    fn a_rebalance_waits_for_a_degraded_node_unless_it_is_full() {
        for (sign, begins) in [
            (Sign::Unreachable, false),
            (Sign::Full { free_bytes: 0 }, true),
        ] {
            let mut image = image(vec![PartitionState::new(vec![1, 2, 3]); 4], 4);
            let verdict = verdicts::Verdict {
                sign,
                stage: verdicts::Stage::Degraded,
                relapses: 0,
            };
            apply(&mut image, [verdicts::set_verdict(2, Some(verdict))]);
            assert_eq!(
                due(&mut AutoRebalance::default(), &image, [0, 60]),
                [false, begins]
            );
        }
    }

    #[test]
    fn a_new_controller_continues_a_rebalance_and_accepts_small_differences() {
        let on = |replicas: &[i32]| PartitionState::new(replicas.to_vec());
        let moving = on(&[1, 2]).reassign(&[1, 3], 2, |_| true).unwrap();
        for (partitions, continues) in [
            (vec![on(&[1, 2]), on(&[1, 2])], true),
            (vec![on(&[1, 2]), on(&[2, 3]), moving], true),
            (vec![on(&[1, 2]), on(&[1, 2]), on(&[1, 3])], false),
        ] {
            let decisions = due(
                &mut AutoRebalance::default(),
                &image(partitions, 3),
                [0, 60],
            );
            assert_eq!(decisions, [false, continues]);
        }
    }
}
