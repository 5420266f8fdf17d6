//! Merges the groups that the nodes report.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::figures::{GroupFigures, GroupLag, Lag};
use crate::reading::{Contact, Reading, Readings};
use crate::snapshot::Facts;

/// The last lag of a silent coordinator is shown for at most this time after its groups have moved.
const STAND_IN_MS: i64 = 60_000;

/// A group in numbers.
#[derive(Debug)]
pub struct GroupSummary {
    /// Its name, kind, state and number of members.
    pub group: GroupFigures,
    /// The node that reported it.
    pub coordinator: i32,
    /// Its lag by topic, sorted by name. `None` if it was not measured.
    pub lag: Option<Vec<TopicLag>>,
    /// The time of these figures, if the coordinator is silent.
    pub old_since_ms: Option<i64>,
}

/// The lag of a group in one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicLag {
    /// The topic.
    pub topic: Arc<str>,
    /// The lag.
    pub lag: Lag,
}

/// The lag in the readings, by group and reporting node.
type Lags<'a> = BTreeMap<&'a str, Vec<(i32, &'a [(uuid::Uuid, Lag)])>>;

/// All groups, sorted by name. `keeps_groups` says whether the last groups of a node still count.
pub(crate) fn merge(
    facts: &Facts<'_>,
    readings: &Readings,
    keeps_groups: impl Fn(i32) -> bool,
) -> Vec<GroupSummary> {
    let nodes = facts.image.brokers().map(|broker| broker.node_id);
    let nodes: Vec<i32> = nodes.filter(|node| keeps_groups(*node)).collect();
    let read = |node: &i32| Some((*node, &**readings.reading(*node)?));
    let mut read: Vec<(i32, &Reading)> = nodes.iter().filter_map(read).collect();
    // A group that has moved is in two readings. The newer one replaces the older.
    read.sort_by_key(|(node, reading)| {
        (readings.contact(*node) == Contact::Answers, reading.at_ms)
    });
    let has_all_lags =
        read.len() == nodes.len() && read.iter().all(|(_, it)| it.figures.has_all_lags);
    let (mut groups, mut lags) = (BTreeMap::new(), Lags::new());
    for (node, reading) in read {
        let reported = reading.figures.groups.iter();
        groups.extend(reported.map(|group| (&*group.id, (node, group))));
        for lag in &reading.figures.lags {
            lags.entry(&lag.id).or_default().push((node, &lag.topics));
        }
    }
    let last_lags = of_silent_nodes(facts, readings);
    let summaries = groups.into_values().map(|(coordinator, group)| {
        let mut parts = lags.remove(&*group.id).unwrap_or_default();
        let is_known = match group.kind.as_str() {
            "share" => has_all_lags,
            _ => {
                parts.retain(|(node, _)| *node == coordinator);
                !parts.is_empty()
            }
        };
        let mut lag = is_known.then(|| by_topic(facts, parts.iter().flat_map(|part| part.1)));
        let mut old_since_ms = readings.old_since_ms(coordinator);
        let is_whole = lag
            .as_ref()
            .is_some_and(|all| all.iter().all(|it| it.lag.unknown_partitions == 0));
        if let Some((at_ms, last)) = last_lags
            .get(&*group.id)
            .filter(|_| !is_whole && group.kind != "share")
        {
            (lag, old_since_ms) = (Some(by_topic(facts, last.topics.iter())), Some(*at_ms));
        }
        GroupSummary {
            group: group.clone(),
            coordinator,
            lag,
            old_since_ms,
        }
    });
    summaries.collect()
}

/// The last lag that silent nodes have reported, with its time. It stands in until the new coordinator of a group has its own.
fn of_silent_nodes<'a>(
    facts: &Facts<'_>,
    readings: &'a Readings,
) -> BTreeMap<&'a str, (i64, &'a GroupLag)> {
    let all = || {
        facts
            .image
            .brokers()
            .filter_map(|it| Some((it.node_id, readings.reading(it.node_id)?)))
    };
    let newest_ms = all().map(|it| it.1.at_ms).max().unwrap_or(0);
    let silent = all().filter(|(node, it)| {
        readings.contact(*node) == Contact::Silent && newest_ms - it.at_ms <= STAND_IN_MS
    });
    let mut lags = BTreeMap::new();
    for (_, reading) in silent {
        for lag in &reading.figures.lags {
            lags.insert(&*lag.id, (reading.at_ms, lag));
        }
    }
    lags
}

fn by_topic<'a>(
    facts: &Facts<'_>,
    parts: impl Iterator<Item = &'a (uuid::Uuid, Lag)>,
) -> Vec<TopicLag> {
    let mut topics: BTreeMap<Arc<str>, Lag> = BTreeMap::new();
    for (id, lag) in parts {
        if let Some(topic) = facts.image.topic_by_id(*id) {
            let sum = topics.entry(topic.name.clone()).or_default();
            *sum = sum.plus(*lag);
        }
    }
    let topics = topics.into_iter();
    topics.map(|(topic, lag)| TopicLag { topic, lag }).collect()
}
