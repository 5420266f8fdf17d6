//! The topic of the schema registry.
//!
//! Stored records refer to schemas by id, so *an id must never be lost or reused.* While the built-in registry owns the topic,
//! clients therefore cannot write to it, delete it, add partitions, or change the settings that keep its records.

use crate::configs::topic::TopicValues;
use crate::image::Configs;
use crate::{MetadataImage, TopicImage};

/// Its name, which other registries use too.
pub const NAME: &str = "_schemas";

/// The client id with which the registry of a node reads and writes it.
pub const CLIENT_ID: &str = "dlog-registry";

/// The settings that the built-in registry gives to the topic when it creates or adopts it.
pub const SETTINGS: [(&str, &str); 5] = [
    (TopicValues::dlog_append_condition.name, "required"),
    (TopicValues::cleanup_policy.name, "compact"),
    (TopicValues::dlog_flush.name, "always"),
    (TopicValues::unclean_leader_election_enable.name, "false"),
    // One change is one batch.
    (TopicValues::max_message_bytes.name, "33554432"),
];

/// Whether a topic belongs to the built-in registry. Other registries cannot write to it, because they send no expected offset.
pub fn is_owned(topic: &TopicImage) -> bool {
    let condition = || topic.configs.get(TopicValues::dlog_append_condition.name);
    *topic.name == *NAME && condition().is_some_and(|value| value.trim() == "required")
}

/// Whether clients must not change the records of a topic. A mirror or a restore still controls its topic, and deleting that topic
/// is the way to cancel it.
pub fn is_protected(image: &MetadataImage, topic: &TopicImage) -> bool {
    is_owned(topic) && image.mirrored(topic.id).is_none() && image.restore(topic.id).is_none()
}

/// Returns the reason why a client's operation on a protected topic is rejected. `operation` completes "… cannot".
pub fn rejection(operation: &str) -> String {
    let condition = TopicValues::dlog_append_condition.name;
    format!(
        "{NAME} belongs to the built-in schema registry and cannot {operation}, because stored records depend on its schema ids. \
         To take it from the registry, first run: dlog topic alter {NAME} --reset {condition}"
    )
}

/// Returns a setting that a protected topic must not change from `before` to `after`.
///
/// Changing only the append condition is allowed, and ends the registry's ownership. Tools that replace all settings of a topic
/// change others too, so they cannot do that by accident.
pub fn forbidden_change(before: &Configs, after: &Configs) -> Option<&'static str> {
    const UNLIMITED: [&str; 2] = [
        TopicValues::retention_ms.name,
        TopicValues::retention_bytes.name,
    ];
    let is_changed = |name: &str| before.get(name) != after.get(name);
    let value = |name: &str| after.get(name).map(|it| it.trim());
    let mut changed = before
        .keys()
        .chain(after.keys())
        .filter(|it| is_changed(it));
    if changed.all(|name| name == TopicValues::dlog_append_condition.name) {
        return None;
    }
    // A size limit can reject a change, but cannot lose one.
    let required = SETTINGS
        .into_iter()
        .filter(|(name, _)| *name != TopicValues::max_message_bytes.name);
    let differing = required.filter(|(name, wanted)| value(name) != Some(wanted));
    let limited = UNLIMITED
        .into_iter()
        .filter(|name| value(name).is_some_and(|it| it != "-1"));
    let mut wrong = differing.map(|(name, _)| name).chain(limited);
    wrong.find(|name| is_changed(name))
}

/// How a leader checks the keys or the values of a topic: `dlog.schema.check`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SchemaCheck {
    /// All bytes pass.
    #[default]
    Off,
    /// The bytes name a schema of the topic's subject.
    Id,
    /// They also decode with that schema.
    Payload,
}

impl SchemaCheck {
    /// Returns the check that a valid value of the setting names.
    pub fn named(value: &str) -> Self {
        match value.trim() {
            "id" => Self::Id,
            "payload" => Self::Payload,
            _ => Self::Off,
        }
    }
}

/// The checks of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SchemaChecks {
    /// `dlog.schema.check.key`.
    pub key: SchemaCheck,
    /// `dlog.schema.check`.
    pub value: SchemaCheck,
}

impl SchemaChecks {
    /// Whether keys or values are checked.
    pub fn is_on(self) -> bool {
        self != Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_that_keep_the_schemas_are_allowed() {
        let owned = Configs::from_iter(SETTINGS.map(|(name, value)| (name.into(), value.into())));
        let after = |changes: &str| {
            let mut after = owned.clone();
            for change in changes.split(' ') {
                match change.split_once('=') {
                    Some((name, value)) => after.insert(name.into(), value.into()),
                    None => after.remove(change),
                };
            }
            after
        };
        for (changes, forbidden) in [
            ("cleanup.policy=compact,delete", Some("cleanup.policy")),
            ("cleanup.policy", Some("cleanup.policy")),
            ("retention.ms=1000", Some("retention.ms")),
            ("retention.bytes=0", Some("retention.bytes")),
            ("dlog.flush=os", Some("dlog.flush")),
            (
                "unclean.leader.election.enable",
                Some("unclean.leader.election.enable"),
            ),
            (
                "dlog.append.condition max.message.bytes",
                Some("dlog.append.condition"),
            ),
            ("dlog.append.condition", None),
            ("dlog.append.condition=off", None),
            ("cleanup.policy=compact retention.ms=-1", None),
            ("min.insync.replicas=2 max.message.bytes=1000", None),
        ] {
            assert_eq!(
                forbidden_change(&owned, &after(changes)),
                forbidden,
                "{changes}"
            );
        }
        // Release 0.4.0 accepted such settings. They can be repaired, and do not block other changes.
        let expiring = after("cleanup.policy=delete retention.ms=1000");
        assert_eq!(forbidden_change(&expiring, &owned), None);
        let throttled = after("cleanup.policy=delete retention.ms=1000 segment.ms=1");
        assert_eq!(forbidden_change(&expiring, &throttled), None);
    }
}
