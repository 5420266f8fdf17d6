//! The whole cluster at one time. All browsers of a node share one snapshot.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use dlog_metadata::record::ReportedIsr;
use dlog_metadata::{BrokerImage, MetadataImage, PartitionImage, TopicImage};

use crate::answers::ToleratedFailures;
use crate::condition::Condition;
use crate::figures::Lag;
use crate::groups::{self, GroupSummary, TopicLag};
use crate::reading::{Contact, Reading, Readings, p99};
use crate::topics::TopicSummary;

/// Checking whether a node may stop reads all partitions. Larger clusters leave it out.
const MAX_CHECKED_NODES: usize = 100;

/// The topic whose leaders coordinate the groups.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Returns the in-sync replicas and the eligible leaders of a partition, which is named by its topic and index.
pub type ReportIsr<'a> = &'a dyn Fn(&TopicImage, i32, &PartitionImage) -> ReportedIsr;

/// The knowledge of the asking node, besides the readings.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The metadata.
    pub image: &'a MetadataImage,
    /// The node of the active controller. `None` without a majority of the voters.
    pub controller: Option<i32>,
    /// The nodes that vote.
    pub voters: &'a BTreeSet<i32>,
    /// Whether a node serves.
    pub is_there: &'a dyn Fn(i32) -> bool,
    /// The in-sync replicas and the eligible leaders of a partition.
    pub reported_isr: ReportIsr<'a>,
    /// Whether the servers use a topic themselves.
    pub is_internal: &'a dyn Fn(&str) -> bool,
    /// Whether clients need a topic. Other topics may lack a leader.
    pub is_of_clients: &'a dyn Fn(&TopicImage) -> bool,
    /// The effective `min.insync.replicas` of a partition.
    pub min_insync: &'a dyn Fn(&TopicImage, &PartitionImage) -> usize,
    /// The reasons why a node must not be stopped now.
    pub reasons_to_keep: &'a dyn Fn(i32) -> Vec<String>,
}

/// A node of the cluster.
#[derive(Debug)]
pub struct NodeSummary {
    /// Its metadata.
    pub broker: BrokerImage,
    /// Whether it serves.
    pub is_there: bool,
    /// Whether it votes in the metadata quorum.
    pub votes: bool,
    /// The result of the last question to it.
    pub contact: Contact,
    /// Its last answer.
    pub reading: Option<Arc<Reading>>,
    /// The reasons why it must not be stopped now. `None` if that was not checked.
    pub reasons_to_keep: Option<Vec<String>>,
}

/// The whole cluster at one time.
#[derive(Debug, Default)]
pub struct Snapshot {
    /// The node of the active controller. `None` without a majority of the voters.
    pub controller: Option<i32>,
    /// The nodes, by id.
    pub nodes: Vec<NodeSummary>,
    /// The conditions of the nodes that have one, by id. [`Snapshot::new`] leaves this empty.
    pub conditions: BTreeMap<i32, Condition>,
    /// The unrepaired damage and the recent storage faults of the nodes that have any, by id. [`Snapshot::new`] leaves this empty.
    pub storage_faults: BTreeMap<i32, Vec<String>>,
    /// The most committed records that an in-sync replica of a node lacks, by id. [`Snapshot::new`] leaves this empty.
    #[doc(hidden)]
    pub isr_lags: BTreeMap<i32, i64>,
    /// The node failures that the cluster tolerates. [`Snapshot::new`] leaves this empty.
    pub tolerated_failures: Option<ToleratedFailures>,
    /// The topics, by name.
    pub topics: Vec<TopicSummary>,
    /// The groups, by name.
    pub groups: Vec<GroupSummary>,
    /// By topic, the groups with offsets in it, as indexes into `groups`. The group with the oldest unread record is first.
    readers: HashMap<Arc<str>, Vec<(usize, Lag)>>,
}

impl Snapshot {
    /// Sums up the readings.
    pub fn new(facts: &Facts<'_>, readings: &Readings) -> Self {
        let topics = facts.image.topics();
        let topics = topics.map(|topic| TopicSummary::new(topic, facts, readings));
        let mut snapshot = Self {
            controller: facts.controller,
            nodes: nodes(facts, readings),
            topics: topics.collect(),
            ..Self::default()
        };
        let topics = &mut snapshot.topics;
        topics.sort_by(|one, other| one.topic.name.cmp(&other.topic.name));
        // The groups of a dead node have moved to other nodes, unless their partition has no leader.
        let offsets = snapshot.topic(OFFSETS_TOPIC);
        let have_moved = offsets.is_none_or(|topic| topic.health.without_leader == 0);
        let keeps_groups = |node| (facts.is_there)(node) || !have_moved;
        let mut groups = groups::merge(facts, readings, keeps_groups);
        for TopicLag { topic, lag } in groups.iter_mut().flat_map(|it| it.lag.iter_mut().flatten())
        {
            let size = snapshot
                .topic(topic)
                .and_then(|it| it.size)
                .unwrap_or_default();
            let committed = (lag.known_partitions + lag.unknown_partitions)
                .saturating_sub(lag.empty_partitions);
            lag.uncommitted_partitions = size.partitions_with_records.saturating_sub(committed);
        }
        snapshot.groups = groups;
        snapshot.readers = readers(&snapshot.groups);
        snapshot
    }

    /// The topic with this name.
    pub fn topic(&self, name: &str) -> Option<&TopicSummary> {
        let found = self
            .topics
            .binary_search_by(|it| (*it.topic.name).cmp(name));
        found.ok().map(|at| &self.topics[at])
    }

    /// The groups with offsets in a topic, and their lag there. The group with the oldest unread record is first.
    pub fn readers(&self, topic: &str) -> impl Iterator<Item = (&GroupSummary, Lag)> {
        let readers = self.readers.get(topic).into_iter().flatten();
        readers.map(|(at, lag)| (&self.groups[*at], *lag))
    }

    /// The 99th percentile of produce requests on all answering nodes, as the upper bound of its bucket in µs. `None` without
    /// requests.
    pub fn produce_p99_us(&self) -> Option<u64> {
        let answering = self
            .nodes
            .iter()
            .filter(|it| it.contact == Contact::Answers);
        let readings = answering.filter_map(|node| node.reading.as_deref());
        p99(readings.flat_map(Reading::produce_latency))
    }
}

fn nodes(facts: &Facts<'_>, readings: &Readings) -> Vec<NodeSummary> {
    let is_checked = facts.image.brokers().count() <= MAX_CHECKED_NODES;
    let nodes = facts.image.brokers().map(|broker| {
        let id = broker.node_id;
        NodeSummary {
            broker: broker.clone(),
            is_there: (facts.is_there)(id),
            votes: facts.voters.contains(&id),
            contact: readings.contact(id),
            reading: readings.reading(id).cloned(),
            reasons_to_keep: is_checked.then(|| (facts.reasons_to_keep)(id)),
        }
    });
    nodes.collect()
}

fn readers(groups: &[GroupSummary]) -> HashMap<Arc<str>, Vec<(usize, Lag)>> {
    let mut readers: HashMap<Arc<str>, Vec<(usize, Lag)>> = HashMap::new();
    for (at, group) in groups.iter().enumerate() {
        for one in group.lag.iter().flatten() {
            let of_topic = readers.entry(one.topic.clone()).or_default();
            of_topic.push((at, one.lag));
        }
    }
    for of_topic in readers.values_mut() {
        of_topic.sort_by_key(|(_, lag)| std::cmp::Reverse((lag.age_ms, lag.records)));
    }
    readers
}
