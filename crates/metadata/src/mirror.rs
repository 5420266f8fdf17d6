//! Mirrors: topics that are copied from another cluster, the *source*, with their offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::MetadataRecord;
use crate::image::Configs;
use crate::restore::OFFSET_GAP;

/// How the nodes reach a source. It has no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// By the file `NAME.properties` in the folder `dlog.mirror.dir` of each node.
    File(String),
    /// At these addresses, without TLS and login.
    Address(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::File(text) | Self::Address(text)) = self;
        f.write_str(text)
    }
}

/// The settings of a mirror. Patterns are regular expressions of whole names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPlan {
    /// The source.
    pub source: Source,
    /// The patterns of the topics.
    pub topics: Vec<String>,
    /// The patterns of topics that are left out.
    pub exclude: Vec<String>,
    /// The patterns of the groups whose offsets are copied.
    pub groups: Vec<String>,
    /// The most bytes a second, for all nodes together.
    pub rate: Option<u64>,
}

/// A mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// A random id. A later mirror of the same name has another one.
    pub id: Uuid,
    /// Its source, topics and groups.
    pub plan: MirrorPlan,
    /// The cluster id of the source.
    pub cluster_id: String,
    /// Whether it sends no requests to the source.
    pub is_paused: bool,
    /// Whether its last topic was cut over. It then adds no topics.
    pub is_finished: bool,
    /// Its topics that were deleted here. It does not create them again.
    pub deleted: BTreeSet<String>,
    /// The reason why its last cut-over has failed.
    pub failure: Option<String>,
    /// What it has last read at the source.
    #[serde(default, skip_serializing_if = "is_default")]
    pub seen: SeenAtSource,
}

/// The facts about a source that a cut-over needs after its loss. Release 0.2.0 drops them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SeenAtSource {
    /// The settings that the mirror has given to each group.
    pub group_settings: BTreeMap<String, Configs>,
    /// What the mirror does not copy.
    pub left_out: LeftOut,
}

/// The parts of a source that a mirror does not copy. A list is `None` until the source has answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LeftOut {
    /// Topics and their settings.
    pub topics: Option<Vec<Omission>>,
    /// Groups and their settings.
    pub groups: Option<Vec<Omission>>,
    /// Settings of the servers, users, ACLs and quotas.
    pub cluster: Option<Vec<Omission>>,
}

/// Things of one kind that are left out for the same reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Omission {
    /// Their kind, such as `topic`. Without one, `reason` is a whole sentence.
    pub noun: String,
    /// The first of their names.
    pub names: Vec<String>,
    /// Their number.
    pub count: usize,
    /// The rest of a sentence that begins with one of them.
    pub reason: String,
}

/// The start offsets of share groups in one topic: for each group, its partitions with their offsets.
pub type ShareStarts = BTreeMap<String, Vec<(i32, i64)>>;

/// As [`SeenAtSource`], for one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SeenOfTopic {
    /// The settings that the topic has only while the source sets them.
    pub optional_settings: BTreeSet<String>,
    /// The start offsets that share groups get at a cut-over without the source.
    pub share_starts: ShareStarts,
    /// For each partition, the start and the end of the offsets among which the source has deleted records before their copy.
    #[serde(with = "pairs")]
    pub missed: BTreeMap<i32, (i64, i64)>,
}

impl SeenOfTopic {
    /// Widens the missed offsets of a partition.
    pub fn add_missed(&mut self, index: i32, (start, end): (i64, i64)) {
        let known = self.missed.entry(index).or_insert((start, end));
        *known = (known.0.min(start), known.1.max(end));
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Mirror {
    /// Returns the record that stores it.
    pub fn into_record(self, name: &str) -> MetadataRecord {
        MetadataRecord::MirrorChanged {
            name: name.to_owned(),
            mirror: Some(Box::new(self)),
        }
    }

    /// Returns it as a recovered cluster has it. Its metadata may be older than a cut-over, so an operator must decide.
    pub fn paused(&self) -> Self {
        Self {
            is_paused: true,
            ..self.clone()
        }
    }
}

/// The state of a topic in its mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorState {
    /// Its leaders copy the source.
    Copying,
    /// A cut-over waits until the source stands still. It may return to `Copying`.
    Draining {
        /// A random id of the cut-over.
        attempt: Uuid,
    },
    /// The source is lost. The leaders end their logs, and never copy again.
    Closing,
    /// It belongs to producers.
    Done {
        /// The time of the cut-over, Unix ms.
        at_ms: i64,
    },
}

impl MirrorState {
    /// Whether the leaders fetch from the source.
    pub fn is_fetching(self) -> bool {
        matches!(self, Self::Copying | Self::Draining { .. })
    }

    /// Whether the topic was cut over.
    pub fn is_done(self) -> bool {
        matches!(self, Self::Done { .. })
    }
}

/// A topic of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirrored {
    /// The name of the mirror.
    pub mirror: String,
    /// The id of the topic at the source; nil before Kafka 2.8.
    pub source_id: Uuid,
    /// Its state.
    pub state: MirrorState,
    /// The partitions that copy no further, with the reasons.
    #[serde(with = "pairs")]
    pub stopped: BTreeMap<i32, String>,
    /// All partitions have the records that the source had at this time, Unix ms. It advances only for compacted topics.
    pub complete_ms: i64,
    /// The sum of the log ends at `complete_ms`, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_ends: Option<i64>,
    /// The settings of compaction have changed since `complete_ms`: the least earlier `delete.retention.ms`, and the Unix ms of
    /// the last change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_retention: Option<(i64, i64)>,
    /// Whether compaction at the source may have removed tombstones before they were copied.
    pub may_lack_tombstones: bool,
    /// The end of each partition at the source, from the cut-over on.
    pub ends: Vec<i64>,
    /// After a recovery, the lost cluster may have given the offsets before these to producers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub used_ends: Vec<i64>,
    /// What the mirror has last read of it at the source.
    #[serde(default, skip_serializing_if = "is_default")]
    pub seen: SeenOfTopic,
}

impl Mirrored {
    /// Returns it as a recovered cluster has it. `stored` has the highest offset of each partition that the store knows of.
    ///
    /// The lost cluster may have cut the topic over without its source, and the store may lack that step or its records. So the
    /// offsets in one more gap count as used.
    pub fn recovered(&self, stored: impl Iterator<Item = i64>) -> Self {
        let is_done = self.state.is_done();
        let used_end = |(index, stored): (usize, i64)| {
            let known = [&self.ends, &self.used_ends].map(|it| it.get(index).copied().unwrap_or(0));
            // The restore of a topic that is done leaves its own gap after the stored offsets.
            let stored = if is_done { 0 } else { stored };
            known
                .into_iter()
                .fold(stored, i64::max)
                .saturating_add(OFFSET_GAP.into())
        };
        Self {
            state: match self.state {
                MirrorState::Draining { .. } => MirrorState::Copying,
                state => state,
            },
            ends: if is_done {
                self.ends.clone()
            } else {
                Vec::new()
            },
            used_ends: stored.enumerate().map(used_end).collect(),
            ..self.clone()
        }
    }

    /// Returns the entry of [`Mirrored::used_ends`] for a partition, or 0.
    pub fn used_end(&self, index: i32) -> i64 {
        let found = usize::try_from(index)
            .ok()
            .and_then(|it| self.used_ends.get(it));
        found.copied().unwrap_or(0)
    }

    /// Returns the record that stores it.
    pub fn into_record(self, topic_id: Uuid) -> MetadataRecord {
        MetadataRecord::MirroredChanged {
            topic_id,
            mirrored: Some(Box::new(self)),
        }
    }
}

/// Stores a map as a list of pairs. In a record, which is an enum with an inner tag, serde cannot read numbers as keys.
mod pairs {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(
        map: &BTreeMap<i32, impl Serialize>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.collect_seq(map)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>, V: Deserialize<'de>>(
        from: D,
    ) -> Result<BTreeMap<i32, V>, D::Error> {
        Vec::<(i32, V)>::deserialize(from).map(BTreeMap::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_passes_the_offsets_of_a_cut_over_that_the_store_lacks() {
        let gap = i64::from(OFFSET_GAP);
        let mirrored = |state, ends: &[i64]| Mirrored {
            mirror: "old".to_owned(),
            source_id: Uuid::nil(),
            state,
            stopped: BTreeMap::new(),
            complete_ms: 0,
            complete_ends: None,
            earlier_retention: None,
            may_lack_tombstones: false,
            ends: ends.to_vec(),
            used_ends: Vec::new(),
            seen: SeenOfTopic::default(),
        };
        let recovered = |it: &Mirrored| it.recovered([5, 20].into_iter());
        let closing = recovered(&mirrored(MirrorState::Closing, &[9, 9]));
        assert_eq!(
            (closing.state, closing.ends.len()),
            (MirrorState::Closing, 0)
        );
        assert_eq!(closing.used_ends, [9 + gap, 20 + gap]);
        assert_eq!(recovered(&closing).used_end(0), 9 + 2 * gap);
        let done = recovered(&mirrored(MirrorState::Done { at_ms: 1 }, &[9, 9]));
        assert_eq!((done.ends, done.used_ends), (vec![9; 2], vec![9 + gap; 2]));
    }
}
