//! Gives a mirrored topic the settings of its source. Pure.

use std::collections::{BTreeMap, BTreeSet};

use dlog_broker_node::tiering;
use dlog_metadata::configs::topic::{TAKES_DEAD_LETTERS, TopicValues};
use dlog_metadata::mirror::Mirrored;
use dlog_metadata::{MetadataRecord, TopicImage};

use super::{Planning, SourceTopic, TopicError};

/// The settings that a mirrored topic takes only while its source sets them. Otherwise an operator may set them here.
pub const OPTIONAL_SETTINGS: [&str; 8] = [
    TAKES_DEAD_LETTERS.name,
    TopicValues::compression_gzip_level.name,
    TopicValues::compression_lz4_level.name,
    TopicValues::compression_zstd_level.name,
    TopicValues::dlog_append_condition.name,
    TopicValues::dlog_schema_check.name,
    TopicValues::dlog_schema_check_key.name,
    TopicValues::max_decompressed_message_bytes.name,
];

/// The new values of settings, by name. `None` removes a setting.
pub(super) type Wanted = BTreeMap<String, Option<String>>;

/// The changes that make a topic here like that of the source.
#[derive(Default)]
pub struct Followed {
    pub records: Vec<MetadataRecord>,
    /// The reason why the topic cannot take the retention or the cleanup policy of the source.
    pub conflict: Option<String>,
}

pub(super) fn wanted<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>) -> Wanted {
    let owned = |(name, value): (&str, &str)| (name.to_owned(), Some(value.to_owned()));
    let mut wanted = Wanted::new();
    wanted.extend(settings.into_iter().map(owned));
    wanted
}

/// Returns the names of the optional settings that a topic has at the source.
pub(super) fn optional_settings(source: &SourceTopic) -> BTreeSet<String> {
    let is_optional = |name: &&String| OPTIONAL_SETTINGS.contains(&name.as_str());
    let mut names = BTreeSet::new();
    names.extend(source.configs.keys().filter(is_optional).cloned());
    names
}

/// Returns the `delete.retention.ms` of a compacted topic, if the source has changed it or the cleanup policy.
fn replaced_retention(topic: &TopicImage, source: &SourceTopic) -> Option<i64> {
    let [policy, retention] = ["cleanup.policy", "delete.retention.ms"];
    let has_changed = |name| topic.configs.get(name) != source.configs.get(name);
    let is_compacted = topic.configs.get(policy)?.contains("compact");
    let old_ms = topic.configs.get(retention)?.parse().ok()?;
    (is_compacted && (has_changed(policy) || has_changed(retention))).then_some(old_ms)
}

impl Planning<'_> {
    /// Plans the settings of the source for a topic whose state in the mirror is `own`.
    pub(super) fn follow_settings(
        &self,
        topic: &TopicImage,
        own: &Mirrored,
        source: &SourceTopic,
    ) -> Result<Followed, TopicError> {
        let mut settings = wanted(
            source
                .configs
                .iter()
                .map(|(name, value)| (&**name, &**value)),
        );
        for name in &own.seen.optional_settings {
            settings.entry(name.clone()).or_default();
        }
        let mut followed = self.take_settings(topic, settings)?;
        followed.records.extend(self.change_topic(topic.id, |it| {
            it.seen.optional_settings = optional_settings(source);
            if let Some(old_ms) = replaced_retention(topic, source) {
                let least_ms = it
                    .earlier_retention
                    .map_or(old_ms, |(ms, _)| ms.min(old_ms));
                it.earlier_retention = Some((least_ms, source.seen_ms));
            }
        }));
        Ok(followed)
    }

    /// Plans new settings, as far as the tiering of the topic allows them.
    pub(super) fn take_settings(
        &self,
        topic: &TopicImage,
        settings: Wanted,
    ) -> Result<Followed, TopicError> {
        let plan = |settings: &Wanted| {
            let changes = Vec::from_iter(settings.clone());
            self.planner.topic_settings(&topic.name, &changes)
        };
        let (records, refused) = tiering::plan_or_keep_all(topic, settings, plan)?;
        let conflict = refused.map(|error| tiering::mirror_conflict(&topic.name, &error.message));
        Ok(Followed { records, conflict })
    }
}

impl From<Vec<MetadataRecord>> for Followed {
    fn from(records: Vec<MetadataRecord>) -> Self {
        Self {
            records,
            conflict: None,
        }
    }
}
