//! The events of one metadata entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_metadata::commit_rules::is_electing;
use dlog_metadata::{BrokerLife, ConfigResource, MetadataImage, MetadataRecord, PartitionImage};

use super::{Event, Kind};

/// The events that records stand for, without entries and times. Each kind appears once for each node.
pub fn of_records(
    before: &MetadataImage,
    after: &MetadataImage,
    records: &[MetadataRecord],
) -> Vec<Event> {
    let mut found = Found {
        before,
        after,
        events: BTreeMap::new(),
    };
    for record in records {
        found.add_of_nodes(record);
        found.add_of_topics(record);
        found.add_of_cluster(record);
    }
    let events = found.events.into_iter();
    let events = events.map(|((kind, node, setting), topics)| Event {
        setting: setting.map(str::to_owned),
        topics,
        ..Event::new(kind, node)
    });
    events.collect()
}

/// The kind, node and setting of an event.
type Key<'a> = (Kind, Option<i32>, Option<&'a str>);

struct Found<'a> {
    before: &'a MetadataImage,
    after: &'a MetadataImage,
    events: BTreeMap<Key<'a>, BTreeMap<Arc<str>, u32>>,
}

impl<'a> Found<'a> {
    fn add(&mut self, key: Key<'a>) {
        self.events.entry(key).or_default();
    }

    fn count(&mut self, key: Key<'a>, topic: &Arc<str>, count: usize) {
        let sum = self
            .events
            .entry(key)
            .or_default()
            .entry(topic.clone())
            .or_default();
        *sum = sum.saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
    }

    fn add_of_nodes(&mut self, record: &MetadataRecord) {
        let (kind, node) = match *record {
            // A running node registers again with the same epoch to renew its run id.
            MetadataRecord::BrokerRegistered { node_id, epoch, .. }
                if self
                    .before
                    .broker(node_id)
                    .is_none_or(|it| it.epoch != epoch) =>
            {
                match self.before.is_active(node_id) {
                    true => (Kind::NodeRestarted, node_id),
                    false => (Kind::NodeStarted, node_id),
                }
            }
            MetadataRecord::BrokerLifeChanged { node_id, life, .. }
                if self
                    .before
                    .broker(node_id)
                    .is_some_and(|it| it.life != life) =>
            {
                match life {
                    BrokerLife::Active => (Kind::NodeServes, node_id),
                    BrokerLife::Stopping => (Kind::NodeStopping, node_id),
                    BrokerLife::Fenced => (Kind::NodeFenced, node_id),
                    BrokerLife::Starting => return,
                }
            }
            MetadataRecord::BrokerLeaving {
                node_id,
                is_leaving: true,
            } => {
                self.count_replicas(node_id);
                (Kind::NodeLeaving, node_id)
            }
            MetadataRecord::BrokerLeaving { node_id, .. } => (Kind::NodeStays, node_id),
            MetadataRecord::BrokerRemoved { node_id } => (Kind::NodeRemoved, node_id),
            _ => return,
        };
        self.add((kind, Some(node), None));
    }

    fn count_replicas(&mut self, node: i32) {
        for topic in self.before.topics() {
            let count = topic
                .partitions
                .iter()
                .filter(|it| it.replicas.contains(&node))
                .count();
            if count > 0 {
                self.count((Kind::NodeLeaving, Some(node), None), &topic.name, count);
            }
        }
    }

    fn add_of_topics(&mut self, record: &'a MetadataRecord) -> Option<()> {
        let (before, after) = (self.before, self.after);
        match record {
            MetadataRecord::PartitionsAdded {
                topic_id,
                first,
                partitions,
            } => {
                let kind = if *first == 0 {
                    Kind::TopicCreated
                } else {
                    Kind::PartitionsAdded
                };
                self.count(
                    (kind, None, None),
                    &after.topic_by_id(*topic_id)?.name,
                    partitions.len(),
                );
            }
            MetadataRecord::TopicDeleted { topic_id } => {
                let topic = before.topic_by_id(*topic_id)?;
                self.count(
                    (Kind::TopicDeleted, None, None),
                    &topic.name,
                    topic.partitions.len(),
                );
            }
            // The settings of a new topic are part of its creation.
            MetadataRecord::ConfigChanged {
                resource: ConfigResource::Topic(topic),
                name,
                ..
            } => {
                self.count(
                    (Kind::TopicConfigured, None, Some(name)),
                    &before.topic(topic)?.name,
                    1,
                );
            }
            MetadataRecord::PartitionsChanged {
                topic_id,
                partitions,
            } => {
                let topic = before.topic_by_id(*topic_id)?;
                for change in partitions {
                    let (key, old) = ((*topic_id, change.index), topic.partition(change.index)?);
                    let is_election =
                        is_electing(before, key, old) || is_electing(after, key, &change.state);
                    let leader = leader_change(old, &change.state, after, is_election);
                    for (kind, node) in leader.into_iter().chain(changes(old, &change.state)) {
                        self.count((kind, node, None), &topic.name, 1);
                    }
                }
            }
            _ => {}
        }
        Some(())
    }

    fn add_of_cluster(&mut self, record: &'a MetadataRecord) {
        let kind = match record {
            MetadataRecord::ConfigChanged { resource, .. }
                if dlog_metadata::session_keys::is_owner(resource)
                    || dlog_metadata::verdicts::is_owner(resource) =>
            {
                return;
            }
            MetadataRecord::ConfigChanged {
                resource: ConfigResource::Broker(node),
                name,
                ..
            } => {
                return self.add((Kind::NodeConfigured, *node, Some(name)));
            }
            MetadataRecord::CredentialSet { .. } | MetadataRecord::CredentialRemoved { .. } => {
                Kind::UsersChanged
            }
            MetadataRecord::AclAdded { .. } | MetadataRecord::AclRemoved { .. } => {
                Kind::AclsChanged
            }
            MetadataRecord::AccessModeChanged { .. } => Kind::AccessModeChanged,
            MetadataRecord::QuotaChanged { .. } => Kind::QuotasChanged,
            _ => return,
        };
        self.add((kind, None, None));
    }
}

/// The kind and node of the event about the leader of one partition. A quorum replaces a failed leader in two steps, between which
/// there is none. They have one event, and `is_election` is set in both.
fn leader_change(
    old: &PartitionImage,
    new: &PartitionImage,
    after: &MetadataImage,
    is_election: bool,
) -> Option<(Kind, Option<i32>)> {
    let is_down = |node: &i32| !after.is_active(*node);
    // The failed leader stays in the ISR until after the election.
    let mut members = old
        .replicas
        .iter()
        .copied()
        .filter(|it| old.isr.contains(it));
    let failed = match old.leader {
        None if is_election => members.find(is_down),
        leader => leader.filter(is_down),
    };
    match (old.leader, new.leader) {
        (from, to) if from == to => None,
        (from, None) => (!is_election).then_some((Kind::LeadersLost, from)),
        _ if failed.is_some() => Some((Kind::LeadersLeft, failed)),
        (_, to) => Some((Kind::LeadersCame, to)),
    }
}

/// The kinds and nodes of the other events of one partition.
fn changes(old: &PartitionImage, new: &PartitionImage) -> Vec<(Kind, Option<i32>)> {
    let mut found = Vec::new();
    // Replicas that a move adds or removes belong to the events of that move.
    let left = old
        .isr
        .difference(&new.isr)
        .filter(|node| new.replicas.contains(node));
    found.extend(left.map(|node| (Kind::IsrShrank, Some(*node))));
    let joined = new
        .isr
        .difference(&old.isr)
        .filter(|node| !old.adding.contains(node));
    found.extend(joined.map(|node| (Kind::IsrGrew, Some(*node))));
    match (old.is_moving(), new.is_moving()) {
        (false, true) => found.push((Kind::MoveBegan, None)),
        (was_moving, false) if was_moving || old.replicas != new.replicas => {
            found.push((Kind::MoveEnded, None));
        }
        _ => {}
    }
    found
}
