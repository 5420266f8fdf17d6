//! A topology with the topics of the cluster: the number of tasks of each subtopology, and the missing internal topics.
//!
//! The numbers of partitions follow the rules of Kafka Streams, so that a group accepts the topics of a classic application.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_protocol::newer::streams::{
    CopartitionGroup, InternalTopic, Status, Subtopology, Topology, status,
};

use super::CheckedTopology;
use crate::modern::{TopicCatalog, metadata_hash};

/// Number of topics that a status names.
const NAMED_TOPICS: usize = 3;

/// Numbers of partitions, by topic.
type Counts<'a> = BTreeMap<&'a str, i32>;

/// The tasks of one subtopology.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TaskRange {
    pub(super) count: i32,
    pub(super) is_stateful: bool,
}

#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The version of the catalog that it was made from.
    pub(super) catalog_version: u64,
    pub(super) metadata_hash: i64,
    /// The reason why the group has no tasks.
    pub(super) problem: Option<Status>,
    pub(super) missing_topics: Vec<InternalTopic>,
    /// By subtopology; empty while there is a problem.
    pub(super) tasks: BTreeMap<Arc<str>, TaskRange>,
}

impl Layout {
    pub(super) fn new(topology: &CheckedTopology, catalog: &dyn TopicCatalog) -> Self {
        let topology = &topology.value;
        let mut layout = Self {
            catalog_version: catalog.version(),
            metadata_hash: metadata_hash(catalog, topology.topics()),
            ..Self::default()
        };
        let mut existing = Counts::new();
        existing.extend(
            topology
                .topics()
                .filter_map(|name| Some((name, partitions_of(catalog, name)?))),
        );
        match missing_topics(topology, &existing) {
            Err(problem) => layout.problem = Some(problem),
            Ok(missing) if missing.is_empty() => {
                let range = |part: &Subtopology| TaskRange {
                    count: largest_input(part, &existing).unwrap_or(0),
                    is_stateful: !part.changelogs.is_empty(),
                };
                let parts = topology.subtopologies.iter();
                let tasks = parts.map(|it| (it.id.as_str().into(), range(it)));
                layout.tasks.extend(tasks);
            }
            Ok(missing) => {
                let mut names = BTreeSet::new();
                names.extend(missing.iter().map(|it| it.name.as_str()));
                let names = summary(names);
                let detail = format!("Internal topics are missing: {names}");
                layout.problem = Some(Status {
                    code: status::MISSING_INTERNAL_TOPICS,
                    detail,
                });
                layout.missing_topics = missing;
            }
        }
        layout
    }
}

pub(super) fn partitions_of(catalog: &dyn TopicCatalog, topic: &str) -> Option<i32> {
    i32::try_from(catalog.topic(topic)?.partitions).ok()
}

/// The internal topics that do not exist, with their numbers of partitions.
fn missing_topics(
    topology: &Topology,
    existing: &Counts<'_>,
) -> Result<Vec<InternalTopic>, Status> {
    let parts = &topology.subtopologies;
    let sources = parts
        .iter()
        .flat_map(|it| &it.source_topics)
        .map(String::as_str);
    let mut missing: BTreeSet<&str> = BTreeSet::new();
    missing.extend(sources.filter(|it| !existing.contains_key(it)));
    if !missing.is_empty() {
        let detail = format!("Source topics {} are missing.", summary(missing));
        return Err(Status {
            code: status::MISSING_SOURCE_TOPICS,
            detail,
        });
    }
    let mut counts =
        repartition_counts(topology, &|topic| existing.get(topic).copied().unwrap_or(0));
    let sources = parts.iter().flat_map(|it| &it.source_topics);
    counts.extend(sources.filter_map(|it| existing.get_key_value(it.as_str())));
    let mut missing = BTreeMap::new();
    for part in parts {
        for group in &part.copartition_groups {
            copartition(part, group, existing, &mut counts)?;
        }
        let tasks = largest_input(part, &counts).unwrap_or(0);
        let repartitions = part.repartition_sources.iter();
        let repartitions =
            repartitions.map(|it| (it, counts.get(it.name.as_str()).copied().unwrap_or(0)));
        for (topic, partitions) in repartitions.chain(part.changelogs.iter().map(|it| (it, tasks)))
        {
            match existing.get(topic.name.as_str()) {
                None => drop(missing.insert(
                    &topic.name,
                    InternalTopic {
                        partitions,
                        ..topic.clone()
                    },
                )),
                Some(&found) if found == partitions => {}
                Some(found) => {
                    return Err(wrong_partitions(format!(
                        "Existing topic {} has different number of partitions: expected {partitions}, found {found}",
                        topic.name
                    )));
                }
            }
        }
    }
    Ok(missing.into_values().collect())
}

/// A repartition topic without a fixed number has as many partitions as the largest input of its first writer. Topics that no
/// source feeds are left out.
pub(super) fn repartition_counts<'a>(
    topology: &'a Topology,
    of_source: &dyn Fn(&str) -> i32,
) -> Counts<'a> {
    let parts = &topology.subtopologies;
    let fixed = parts
        .iter()
        .flat_map(|it| &it.repartition_sources)
        .filter(|it| it.partitions != 0);
    let mut counts: Counts<'a> = Counts::new();
    counts.extend(fixed.map(|it| (it.name.as_str(), it.partitions)));
    // Each pass looks at one number for each subtopology, not at all its inputs.
    let (mut largest, mut readers) = (Vec::new(), BTreeMap::new());
    for (at, part) in parts.iter().enumerate() {
        let sources = part.source_topics.iter().map(|it| of_source(it));
        largest.push(sources.chain(largest_input(part, &counts)).max());
        readers.extend(part.inputs().map(|topic| (topic, at)));
    }
    let mut waiting = Vec::from_iter(0..parts.len());
    loop {
        let before = waiting.len();
        waiting.retain(|&at| {
            let Some(count) = largest[at] else {
                return true;
            };
            for sink in &parts[at].repartition_sinks {
                let count = *counts.entry(sink).or_insert(count);
                if let Some(&reader) = readers.get(sink.as_str()) {
                    largest[reader] = largest[reader].max(Some(count));
                }
            }
            false
        });
        if waiting.len() == before {
            return counts;
        }
    }
}

fn largest_input(part: &Subtopology, counts: &Counts<'_>) -> Option<i32> {
    part.inputs().filter_map(|it| counts.get(it).copied()).max()
}

/// Gives the repartition topics of a join the number of partitions of its other topics.
fn copartition<'a>(
    part: &'a Subtopology,
    group: &CopartitionGroup,
    existing: &Counts<'_>,
    counts: &mut Counts<'a>,
) -> Result<(), Status> {
    let index = |at: &i16| usize::from(at.cast_unsigned());
    let sources = group
        .source_topics
        .iter()
        .filter_map(|at| part.source_topics.get(index(at)));
    let repartitions = group
        .repartition_sources
        .iter()
        .filter_map(|at| part.repartition_sources.get(index(at)));
    let (fixed, flexible): (Vec<_>, Vec<_>) = repartitions.partition(|it| it.partitions != 0);
    let names = sources.chain(fixed.iter().map(|it| &it.name));
    let mut given = Counts::new();
    given.extend(names.filter_map(|it| Some((it.as_str(), *counts.get(it.as_str())?))));
    if given.values().min() != given.values().max() {
        let all: Vec<String> = given
            .iter()
            .map(|(topic, count)| format!("{topic}={count}"))
            .collect();
        return Err(wrong_partitions(format!(
            "Following topics do not have the same number of partitions: [{{{}}}]",
            all.join(", ")
        )));
    }
    let present = flexible.iter().filter_map(|it| {
        existing
            .get(it.name.as_str())
            .or(counts.get(it.name.as_str()))
    });
    if let Some(&count) = given.values().next().or(present.max()) {
        counts.extend(flexible.iter().map(|it| (it.name.as_str(), count)));
    }
    Ok(())
}

fn wrong_partitions(mut detail: String) -> Status {
    // A text of the protocol has at most 32,767 bytes.
    detail.truncate(detail.floor_char_boundary(4_096));
    Status {
        code: status::INCORRECTLY_PARTITIONED_TOPICS,
        detail,
    }
}

fn summary(topics: BTreeSet<&str>) -> String {
    let more = topics.len().saturating_sub(NAMED_TOPICS);
    let named = topics
        .into_iter()
        .take(NAMED_TOPICS)
        .collect::<Vec<_>>()
        .join(", ");
    match more {
        0 => named,
        _ => format!("{named} and {more} additional topics"),
    }
}
