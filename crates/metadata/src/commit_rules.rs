//! The [commit rule](CommitRule) that the leaders of each topic obey.
//!
//! `dlog.commit` is the operator's choice. The controller derives the rule from it, because a switch takes several steps and
//! because nodes can have different startup settings. The rule is stored beside the [verdicts], as one setting for each topic
//! that does not use [`CommitRule::All`].

use std::collections::BTreeSet;

pub use dlog_replication::quorum::CommitRule;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::image::MetadataImage;
use crate::record::MetadataRecord;
use crate::verdicts;

/// The name of a setting is this text and the topic's id. Its value is JSON.
const PREFIX: &str = "commit.";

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
pub(crate) struct CommitRules(RedBlackTreeMapSync<Uuid, TopicRule>);

impl CommitRules {
    /// Applies a changed setting.
    pub(crate) fn apply(&mut self, name: &str, value: Option<&str>) {
        let Some(Ok(topic)) = name.strip_prefix(PREFIX).map(str::parse) else {
            return;
        };
        match value.and_then(|json| serde_json::from_str(json).ok()) {
            Some(rule) => self.0.insert_mut(topic, rule),
            None => _ = self.0.remove_mut(&topic),
        }
    }
}

/// The stored rules of a topic; `None` if all its partitions use [`CommitRule::All`].
pub fn of_topic(image: &MetadataImage, topic: Uuid) -> Option<&TopicRule> {
    image.commit_rules.0.get(&topic)
}

/// The topics with stored rules.
pub fn topics(image: &MetadataImage) -> impl Iterator<Item = Uuid> {
    image.commit_rules.0.keys().copied()
}

/// The rule of a partition, given as a topic id and an index.
pub fn of(image: &MetadataImage, (topic, index): (Uuid, i32)) -> CommitRule {
    match of_topic(image, topic) {
        Some(TopicRule::Quorum) => CommitRule::Quorum,
        Some(TopicRule::Switching(indexes)) if indexes.contains(&index) => CommitRule::Switching,
        _ => CommitRule::All,
    }
}

/// The record that stores the rules of a topic, or removes them.
pub fn record(topic: Uuid, rule: Option<&TopicRule>) -> MetadataRecord {
    let rule = rule.filter(|it| !matches!(it, TopicRule::Switching(indexes) if indexes.is_empty()));
    // Cannot fail: a rule has only names and numbers.
    let json = rule.and_then(|it| serde_json::to_string(it).ok());
    verdicts::record(PREFIX, topic, json)
}

#[cfg(test)]
mod tests {
    use super::*;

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
