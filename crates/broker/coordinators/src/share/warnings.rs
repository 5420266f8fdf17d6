//! Finds settings of a share group that endanger its records, but that cannot be refused, because topics change independently.

use std::fmt;
use std::sync::Arc;

use dlog_metadata::configs::broker::DeadLetterValues;
use dlog_metadata::configs::topic::{TopicValues, takes_dead_letters};

use super::settings::QueueSettings;
use crate::state::CoordinatorState;

/// See the module's documentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    MissingDeadLetterTopic(String),
    DisabledDeadLetterTopic(String),
    DelayExceedsRetention {
        topic: Arc<str>,
        max_delay_ms: i64,
        retention_ms: i64,
    },
}

impl Warning {
    /// The topic that the warning is about.
    pub fn topic(&self) -> &str {
        match self {
            Self::MissingDeadLetterTopic(topic) | Self::DisabledDeadLetterTopic(topic) => topic,
            Self::DelayExceedsRetention { topic, .. } => topic,
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (problem, remedy) = match self {
            Self::MissingDeadLetterTopic(_) => ("does not exist", "create it with"),
            Self::DisabledDeadLetterTopic(_) => ("does not accept dead letters", "set"),
            Self::DelayExceedsRetention {
                topic,
                max_delay_ms,
                retention_ms,
            } => {
                return write!(
                    f,
                    "retention can delete delayed records of {topic} before they are due: raise its retention.ms ({retention_ms}) \
                     above the group's dlog.share.delay.max.ms ({max_delay_ms}), or lower that setting"
                );
            }
        };
        write!(
            f,
            "the dead-letter topic {} {problem}, so failed records stay unfinished: {remedy} errors.deadletterqueue.group.enable=true",
            self.topic()
        )
    }
}

/// The warnings for a group that reads these topics.
pub fn find<'a>(
    state: &CoordinatorState,
    settings: &QueueSettings,
    topics: impl IntoIterator<Item = &'a str>,
) -> Vec<Warning> {
    let (image, given) = (state.image(), state.settings().given.clone());
    let mut warnings = Vec::new();
    let topics = Vec::from_iter(topics.into_iter().filter_map(|name| image.topic(name)));
    if settings.has_automatic_targets() {
        let targets = topics
            .iter()
            .filter_map(|it| settings.target_for(&it.name, it.id));
        let existing = targets.filter_map(|it| image.topic(&it.topic));
        let disabled = existing.filter(|it| !takes_dead_letters(&it.configs));
        warnings.extend(disabled.map(|it| Warning::DisabledDeadLetterTopic(it.name.to_string())));
    }
    if let Some(name) = settings.target.as_ref().map(|it| it.topic.clone()) {
        let rules = DeadLetterValues::resolve(&image, state.node_id(), &given);
        match image.topic(&name) {
            None if !rules.errors_deadletterqueue_auto_create_topics_enable => {
                warnings.push(Warning::MissingDeadLetterTopic(name));
            }
            Some(topic) if !takes_dead_letters(&topic.configs) => {
                warnings.push(Warning::DisabledDeadLetterTopic(name));
            }
            _ => {}
        }
    }
    if settings.delay_header().is_none() {
        return warnings;
    }
    let max_delay_ms = settings.values.dlog_share_delay_max_ms;
    let extension_ms = state.settings().upkeep.dlog_share_retention_extension_ms;
    for topic in topics {
        let values = TopicValues::resolve(Some(&topic.configs), &image, state.node_id(), &given);
        let deletes = values.cleanup_policy.iter().any(|it| it == "delete");
        if deletes && (0..=max_delay_ms - extension_ms).contains(&values.retention_ms) {
            warnings.push(Warning::DelayExceedsRetention {
                topic: topic.name.clone(),
                max_delay_ms,
                retention_ms: values.retention_ms,
            });
        }
    }
    warnings
}
