//! The checks of a topology that need no topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_protocol::newer::streams::{Subtopology, Topology};

use super::layout::repartition_counts;
use crate::codec::streams::encode;
use crate::error::GroupError;
use crate::modern::Refused;

/// Size limit of the record of a topology. It must fit into one batch with the group's other records.
const MAX_BYTES: usize = 512 << 10;
const MAX_SUBTOPOLOGIES: usize = 1_000;
/// Size limit of the id of a subtopology.
pub(crate) const MAX_ID_BYTES: usize = 255;

/// A topology in its normal order, for which [`super::Layout`] can decide all numbers of partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckedTopology {
    pub(super) value: Topology,
    /// The one subtopology that reads each input.
    readers: BTreeMap<String, Arc<str>>,
}

impl CheckedTopology {
    pub(crate) fn new(mut value: Topology) -> Result<Self, Refused> {
        if value
            .subtopologies
            .iter()
            .any(|it| !it.source_patterns.is_empty())
        {
            let message = "Regular expressions for source topics are not supported. Name the topics, or use group.protocol=classic.";
            return Err(Refused::new(GroupError::InvalidRequest, message));
        }
        // Ids are numbers: "10" follows "9".
        value
            .subtopologies
            .sort_by(|a, b| (a.id.len(), &a.id).cmp(&(b.id.len(), &b.id)));
        for part in &mut value.subtopologies {
            let topics = part
                .changelogs
                .iter_mut()
                .chain(&mut part.repartition_sources);
            topics.for_each(|topic| topic.configs.sort_unstable());
        }
        let readers =
            check(&value).map_err(|it| Refused::new(GroupError::StreamsInvalidTopology, it))?;
        Ok(Self { value, readers })
    }

    pub(super) fn reader_of(&self, topic: &str) -> Option<&Arc<str>> {
        self.readers.get(topic)
    }
}

/// Returns the reader of each input.
fn check(topology: &Topology) -> Result<BTreeMap<String, Arc<str>>, String> {
    let parts = &topology.subtopologies;
    if parts.len() > MAX_SUBTOPOLOGIES
        || parts.iter().any(|it| it.id.len() > MAX_ID_BYTES)
        || !encode(topology).is_ok_and(|it| it.len() <= MAX_BYTES)
    {
        return Err(format!(
            "A topology may have {MAX_BYTES} bytes and {MAX_SUBTOPOLOGIES} subtopologies, with ids of {MAX_ID_BYTES} bytes."
        ));
    }
    if topology.epoch < 0 {
        return Err("The epoch of a topology must not be negative.".to_owned());
    }
    let (mut ids, mut readers) = (BTreeSet::new(), BTreeMap::new());
    for part in parts {
        let id: Arc<str> = part.id.as_str().into();
        if !ids.insert(&part.id) {
            return Err(format!("Two subtopologies have the id {id}."));
        }
        check_part(part)?;
        for topic in part.inputs() {
            if readers.insert(topic.to_owned(), id.clone()).is_some() {
                return Err(format!("The topology reads the topic {topic} twice."));
            }
        }
    }
    let counts = repartition_counts(topology, &|_| 1);
    let mut repartitions = parts.iter().flat_map(|it| &it.repartition_sources);
    match repartitions.find(|it| !counts.contains_key(it.name.as_str())) {
        Some(topic) => Err(format!(
            "No source topic feeds the repartition topic {}.",
            topic.name
        )),
        None => Ok(readers),
    }
}

fn check_part(part: &Subtopology) -> Result<(), String> {
    let id = &part.id;
    if part.inputs().next().is_none() {
        return Err(format!("Subtopology {id} has no source topic."));
    }
    if let Some(topic) = part.changelogs.iter().find(|it| it.partitions != 0) {
        return Err(format!(
            "Changelog topic {} must have an undefined partition count, but it is set to {}.",
            topic.name, topic.partitions
        ));
    }
    if let Some(topic) = part.repartition_sources.iter().find(|it| it.partitions < 0) {
        return Err(format!(
            "Repartition topic {} has a negative partition count.",
            topic.name
        ));
    }
    let fit = |indexes: &[i16], len: usize| {
        indexes
            .iter()
            .all(|&at| usize::try_from(at).is_ok_and(|at| at < len))
    };
    let mut groups = part.copartition_groups.iter();
    if groups.all(|it| {
        fit(&it.source_topics, part.source_topics.len())
            && fit(&it.repartition_sources, part.repartition_sources.len())
            && it.source_patterns.is_empty()
    }) {
        Ok(())
    } else {
        Err(format!(
            "A copartition group of subtopology {id} names a topic that the subtopology lacks."
        ))
    }
}
