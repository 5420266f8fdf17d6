//! The [commit rule](CommitRule) that the leaders of each topic obey.
//!
//! `dlog.commit` is the operator's choice. The controller derives the rule from it, because a switch takes several steps and
//! because nodes can have different startup settings. The rule is stored beside the [verdicts], as one setting for each topic
//! that does not use [`CommitRule::All`]. One more setting marks the clusters in which `dlog.commit` is `quorum` by default.

use std::collections::BTreeSet;

pub use dlog_replication::quorum::CommitRule;
use dlog_replication::quorum::votes_needed;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::configs::ConfigDef;
use crate::configs::topic::COMMIT;
use crate::image::MetadataImage;
use crate::record::{MetadataRecord, PartitionState};
use crate::replica_flags::{Flag, ReplicaFlags};
use crate::verdicts;

/// The name of a setting is this text and the topic's id. Its value is JSON.
const PREFIX: &str = "commit.";

/// The setting that a new cluster gets. A cluster that an earlier release has created lacks it.
const QUORUM_BY_DEFAULT: &str = "quorum-by-default";

/// The rules of a topic's partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicRule {
    /// All partitions commit by quorum.
    Quorum,
    /// These partitions are switching back to [`CommitRule::All`]. The others have finished.
    Switching(BTreeSet<i32>),
}

/// The parsed settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommitRules {
    topics: RedBlackTreeMapSync<Uuid, TopicRule>,
    is_quorum_default: bool,
}

impl CommitRules {
    /// Applies a changed setting.
    pub(crate) fn apply(&mut self, name: &str, value: Option<&str>) {
        if name == QUORUM_BY_DEFAULT {
            self.is_quorum_default = value.is_some();
        }
        let Some(Ok(topic)) = name.strip_prefix(PREFIX).map(str::parse) else {
            return;
        };
        match value.and_then(|json| serde_json::from_str(json).ok()) {
            Some(rule) => self.topics.insert_mut(topic, rule),
            None => _ = self.topics.remove_mut(&topic),
        }
    }
}

/// The stored rules of a topic; `None` if all its partitions use [`CommitRule::All`].
pub fn of_topic(image: &MetadataImage, topic: Uuid) -> Option<&TopicRule> {
    image.commit_rules.topics.get(&topic)
}

/// The topics with stored rules.
pub fn topics(image: &MetadataImage) -> impl Iterator<Item = Uuid> {
    image.commit_rules.topics.keys().copied()
}

/// The rule of a partition, given as a topic id and an index.
pub fn of(image: &MetadataImage, (topic, index): (Uuid, i32)) -> CommitRule {
    match of_topic(image, topic) {
        Some(TopicRule::Quorum) => CommitRule::Quorum,
        Some(TopicRule::Switching(indexes)) if indexes.contains(&index) => CommitRule::Switching,
        _ => CommitRule::All,
    }
}

/// Whether a leaderless partition only waits for the votes of running members. That is a normal step in the failover of a quorum.
pub fn is_electing(image: &MetadataImage, key: (Uuid, i32), state: &PartitionState) -> bool {
    let flags = ReplicaFlags::of(image);
    let can_vote = |it: &&i32| image.is_active(**it) && !flags.has(Flag::Unverified, **it, key);
    state.leader.is_none()
        && of(image, key).needs_votes(state)
        && state.isr.iter().filter(can_vote).count() >= votes_needed(state.isr.len())
}

/// The record that stores the rules of a topic, or removes them.
pub fn record(topic: Uuid, rule: Option<&TopicRule>) -> MetadataRecord {
    let rule = rule.filter(|it| !matches!(it, TopicRule::Switching(indexes) if indexes.is_empty()));
    // Cannot fail: a rule has only names and numbers.
    let json = rule.and_then(|it| serde_json::to_string(it).ok());
    verdicts::record(PREFIX, topic, json)
}

/// Whether `dlog.commit` is `quorum` unless it is set. An upgrade must not change the failures that a cluster survives.
pub fn is_quorum_default(image: &MetadataImage) -> bool {
    image.commit_rules.is_quorum_default
}

/// The default of any setting in the cluster with these metadata.
pub fn default_in(image: &MetadataImage, def: &ConfigDef) -> Option<&'static str> {
    if def.name == COMMIT.name && !is_quorum_default(image) {
        return Some("all");
    }
    def.default
}

/// The record that makes `quorum` the default of a new cluster.
pub fn quorum_default() -> MetadataRecord {
    verdicts::record(QUORUM_BY_DEFAULT, "", Some("true".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configs::topic::asks_for_quorum;

    #[test]
    fn only_a_marked_cluster_asks_for_a_quorum_by_default() {
        let (none, all) = ([].into(), [("dlog.commit".into(), "all".into())].into());
        let mut image = MetadataImage::default();
        assert!(!asks_for_quorum(&none, &image, 1, &none));
        let stored = verdicts::record("quorum-by-default", "", Some("true".to_owned()));
        assert_eq!(quorum_default(), stored);
        image.apply(&stored).unwrap();
        assert!(asks_for_quorum(&none, &image, 1, &none));
        assert!(!asks_for_quorum(&all, &image, 1, &none));
        assert!(!asks_for_quorum(&none, &image, 1, &all));
    }

    #[test]
    fn the_stored_form_is_read() {
        let (mut image, topic) = (MetadataImage::default(), Uuid::from_u128(7));
        for (json, expected) in [
            (r#""quorum""#, [CommitRule::Quorum; 2]),
            (
                r#"{"switching":[1]}"#,
                [CommitRule::All, CommitRule::Switching],
            ),
        ] {
            let stored = verdicts::record("commit.", topic, Some(json.to_owned()));
            image.apply(&stored).unwrap();
            assert_eq!([0, 1].map(|index| of(&image, (topic, index))), expected);
        }
        let finished = TopicRule::Switching(BTreeSet::new());
        image.apply(&record(topic, Some(&finished))).unwrap();
        assert_eq!(image, MetadataImage::default());
    }
}
