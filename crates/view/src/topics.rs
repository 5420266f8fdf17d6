//! Sums up the partitions and readings of a topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_metadata::TopicImage;

use crate::reading::{Contact, Readings, Traffic};
use crate::snapshot::Facts;

/// A topic in numbers.
#[derive(Debug)]
pub struct TopicSummary {
    /// Its metadata.
    pub topic: Arc<TopicImage>,
    /// Whether the servers use it themselves.
    pub is_internal: bool,
    /// Its partitions that need attention.
    pub health: Health,
    /// The part of it on each node.
    pub nodes: BTreeMap<i32, Share>,
    /// The size of the partitions with a leader. `None` while a leader has not reported it.
    pub size: Option<Size>,
    /// Its rates. `None` while a leader has not reported them.
    pub traffic: Option<Traffic>,
    /// The time of the oldest reading in `size`, if a leader is silent.
    pub old_since_ms: Option<i64>,
}

/// Numbers of partitions that need attention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Without a running leader.
    pub without_leader: usize,
    /// With fewer in-sync replicas than `acks=all` needs.
    pub below_minimum: usize,
    /// With either of these two problems.
    pub unwritable: usize,
    /// With a replica that is not in sync.
    pub under_replicated: usize,
    /// Moving to other replicas.
    pub moving: usize,
    /// Tiered, and without a manifest that their leader trusts.
    pub halted: usize,
    /// With offloaded records whose segments are missing or damaged.
    pub with_losses: usize,
}

/// The part of a topic on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// Partitions that the metadata name it the leader of.
    pub leads: usize,
    /// Its replicas.
    pub replicas: usize,
    /// Its in-sync replicas.
    pub in_sync: usize,
}

/// The size of one copy of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Bytes.
    pub bytes: u64,
    /// Offsets that can be read. Compaction and transactions make them more than the records.
    pub offsets: u64,
    /// Number of partitions that have records.
    pub partitions_with_records: usize,
}

impl TopicSummary {
    pub(crate) fn new(topic: &Arc<TopicImage>, facts: &Facts<'_>, readings: &Readings) -> Self {
        let (mut health, nodes) = count(topic, facts);
        let leaders = nodes.iter().filter(|(_, share)| share.leads > 0);
        let leaders: Vec<i32> = leaders.map(|(node, _)| *node).collect();
        for figures in leaders
            .iter()
            .filter_map(|at| readings.reading(*at)?.topic(topic.id))
        {
            health.halted += figures.halted as usize;
            health.with_losses += figures.with_losses as usize;
        }
        let old = leaders.iter().filter_map(|at| readings.old_since_ms(*at));
        Self {
            topic: topic.clone(),
            is_internal: (facts.is_internal)(&topic.name),
            health,
            size: size(topic, &leaders, readings),
            traffic: traffic(topic, &nodes, facts, readings),
            old_since_ms: old.min(),
            nodes,
        }
    }
}

fn count(topic: &TopicImage, facts: &Facts<'_>) -> (Health, BTreeMap<i32, Share>) {
    let (mut health, mut nodes) = (Health::default(), BTreeMap::<i32, Share>::new());
    for (index, now) in (0..).zip(topic.partitions.iter()) {
        let isr = (facts.reported_isr)(topic, index, now);
        for node in &now.replicas {
            let share = nodes.entry(*node).or_default();
            share.replicas += 1;
            share.in_sync += usize::from(isr.in_sync.contains(node));
            share.leads += usize::from(now.leader == Some(*node));
        }
        let is_led = now.leader.is_some_and(facts.is_there);
        if is_led || (facts.is_of_clients)(topic) {
            let min_insync = (facts.min_insync)(topic, now);
            health.without_leader += usize::from(!is_led);
            let is_below_minimum = isr.is_below_minimum(now, min_insync);
            health.below_minimum += usize::from(is_below_minimum);
            health.unwritable += usize::from(!is_led || is_below_minimum);
            health.under_replicated += usize::from(isr.is_under_replicated(now));
        }
        health.moving += usize::from(now.is_moving());
    }
    (health, nodes)
}

/// Only the current leaders count: the old reading of a dead leader has the same partitions as that of its successor.
fn size(topic: &TopicImage, leaders: &[i32], readings: &Readings) -> Option<Size> {
    let sum = leaders.iter().try_fold(Size::default(), |sum, node| {
        let figures = readings.reading(*node)?.topic(topic.id)?;
        Some(Size {
            bytes: sum.bytes.saturating_add(figures.led_bytes),
            offsets: sum.offsets.saturating_add(figures.led_offsets),
            partitions_with_records: sum
                .partitions_with_records
                .saturating_add(figures.led_with_records),
        })
    });
    sum.filter(|_| !leaders.is_empty())
}

/// Followers count too, because clients may read from them. A node that is down has no traffic.
fn traffic(
    topic: &TopicImage,
    nodes: &BTreeMap<i32, Share>,
    facts: &Facts<'_>,
    readings: &Readings,
) -> Option<Traffic> {
    let mut running = nodes.iter().filter(|(node, _)| (facts.is_there)(**node));
    running.try_fold(Traffic::default(), |sum, (node, share)| {
        let answers = readings.contact(*node) == Contact::Answers;
        let reading = readings.reading(*node).filter(|_| answers);
        match reading.and_then(|reading| reading.traffic(topic.id)) {
            Some(traffic) => Some(sum.plus(traffic)),
            None => (share.leads == 0).then_some(sum),
        }
    })
}
