//! The topic of the schema registry.

use crate::TopicImage;
use crate::configs::topic::TopicValues;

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
