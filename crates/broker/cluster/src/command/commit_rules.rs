//! Switches topics between the [commit rules](dlog_metadata::commit_rules) as their settings and replicas change: pure functions.
//!
//! Each switch begins a new leader epoch, so a leader never changes its rule while followers report.

use std::collections::{BTreeMap, BTreeSet};

use dlog_broker_node::partitions::{PartitionKey, TopicSettings, state_in};
use dlog_metadata::commit_rules::{self, CommitRule, TopicRule};
use dlog_metadata::configs::topic::asks_for_quorum;
use dlog_metadata::record::{PartitionChange, QUORUM_VERSION};
use dlog_metadata::{ConfigResource, MetadataImage, MetadataRecord, TopicImage, verdicts};
use dlog_replication::quorum::MIN_MEMBERS;
use dlog_storage::FlushPolicy;
use dlog_storage::planted::{Fault, is_planted};
use uuid::Uuid;

use crate::moves::Changes;
use crate::plan::Planner;

/// Adds the records that switch the topics which these records affect.
pub(super) fn adjust(planner: &Planner<'_>, records: &mut Vec<MetadataRecord>) {
    let before = planner.image;
    let mut affected = affected_topics(before, records);
    if affected.is_empty() && !records.iter().any(affects_all) {
        return;
    }
    let mut after = before.clone();
    if records.iter().any(|record| after.apply(record).is_err()) {
        // The controller refuses these records for the same reason.
        return;
    }
    if records.iter().any(affects_all) {
        affected.extend(after.topics().map(|topic| topic.id));
        affected.extend(commit_rules::topics(&after));
    }
    let mut changes = Changes::default();
    for id in affected {
        let stored = commit_rules::of_topic(&after, id);
        let Some(topic) = after.topic_by_id(id) else {
            records.extend(stored.map(|_| commit_rules::record(id, None)));
            continue;
        };
        let uses_quorum = stored == Some(&TopicRule::Quorum);
        if wants_quorum(planner, &after, topic) == uses_quorum {
            continue;
        }
        let partitions = || (0..).zip(topic.partitions.iter());
        let rule = if uses_quorum {
            let mut switching = BTreeSet::new();
            let trailing = partitions().filter(|(_, now)| CommitRule::Quorum.needs_votes(now));
            let trailing = trailing.filter(|_| !is_planted(Fault::ImmediateSwitch));
            switching.extend(trailing.map(|(index, _)| index));
            TopicRule::Switching(switching)
        } else {
            TopicRule::Quorum
        };
        records.push(commit_rules::record(id, Some(&rule)));
        for (index, now) in partitions() {
            if now.leader.is_some()
                && now.replicas.len() > 1
                && state_in(before, (id, index)).is_some()
            {
                changes.add(topic, index, now, now.with_epoch_above(now.leader_epoch));
            }
        }
    }
    records.extend(changes.into_records());
}

/// The records that end the switch of these partitions to [`CommitRule::All`].
pub(super) fn end_switches(
    image: &MetadataImage,
    keys: &BTreeSet<PartitionKey>,
) -> Vec<MetadataRecord> {
    let mut remaining = BTreeMap::new();
    for (id, index) in keys {
        if let Some(TopicRule::Switching(indexes)) = commit_rules::of_topic(image, *id) {
            let indexes = remaining.entry(*id).or_insert_with(|| indexes.clone());
            indexes.remove(index);
        }
    }
    let record = |(id, indexes)| commit_rules::record(id, Some(&TopicRule::Switching(indexes)));
    remaining.into_iter().map(record).collect()
}

/// Whether a record can change the rule of any topic.
fn affects_all(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::ConfigChanged {
            resource: resource @ ConfigResource::Broker(_),
            ..
        } => !verdicts::is_owner(resource),
        MetadataRecord::BrokerRegistered { .. } | MetadataRecord::BrokerRemoved { .. } => true,
        _ => false,
    }
}

/// The topics whose settings or replicas these records change.
fn affected_topics(image: &MetadataImage, records: &[MetadataRecord]) -> BTreeSet<Uuid> {
    let affected = |record: &MetadataRecord| match record {
        MetadataRecord::PartitionsAdded { topic_id, .. }
        | MetadataRecord::TopicDeleted { topic_id } => Some(*topic_id),
        MetadataRecord::PartitionsChanged {
            topic_id,
            partitions,
        } => {
            let moves = |change: &PartitionChange| {
                let before = state_in(image, (*topic_id, change.index));
                before.is_some_and(|(_, it)| it.settled().ne(change.state.settled()))
            };
            partitions.iter().any(moves).then_some(*topic_id)
        }
        MetadataRecord::ConfigChanged {
            resource: ConfigResource::Topic(name),
            ..
        } => image.topic(name).map(|topic| topic.id),
        _ => None,
    };
    let mut topics = BTreeSet::new();
    topics.extend(records.iter().filter_map(affected));
    topics
}

/// Whether a topic asks for commits by quorum, and a quorum can be smaller than its ISR.
fn wants_quorum(planner: &Planner<'_>, image: &MetadataImage, topic: &TopicImage) -> bool {
    let (own, node, given) = (&topic.configs, planner.node_id, &planner.settings.given);
    let counts = topic.partitions.iter().map(|it| it.settled().count());
    let replicas = counts.max().unwrap_or(0);
    let flush = || {
        TopicSettings::resolve(own, image, node, &planner.settings)
            .log
            .flush
    };
    replicas >= MIN_MEMBERS
        && asks_for_quorum(own, image, node, given)
        && TopicSettings::min_insync_of(own, image, node, given, replicas) < replicas
        && flush() == FlushPolicy::Always
        && image.readers_below(QUORUM_VERSION).is_empty()
}
