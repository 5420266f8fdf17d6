//! Translates `KAFKA_CREATE_TOPICS`, which the image `wurstmeister/kafka` introduced.

use dlog_broker::preset::PresetTopic;
use dlog_metadata::configs::topic::TopicValues;

use super::{KafkaSettings, Translated};

const FORMAT: &str = "NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY]";

/// Adds the topics to create at startup. The replication factor is ignored, because there is only one node.
///
/// A topic that is invalid or cannot be created causes only a warning, because release 0.3.0 started with any value.
pub(super) fn translate(settings: &mut KafkaSettings, result: &mut Translated) {
    let separator = settings.take("create.topics.separator");
    let Some(given) = settings.take("create.topics") else {
        return;
    };
    let separators = match separator.as_ref().map(|given| &*given.value) {
        None => ",",
        // Compose files write a line break in the syntax of a shell.
        Some("$'\\n'" | "\\n") => "",
        Some(characters) => characters,
    };
    for entry in entries(&given.value, separators) {
        match topic(&entry) {
            Ok(topic) => result.preset.topics.push(topic.optional()),
            Err(reason) => {
                let warning = format!("{}: {entry:?} is not created: {reason}", given.origin);
                result.warnings.push(warning);
            }
        }
    }
}

/// Splits the list at line breaks and separators, except for the comma in `compact,delete`.
fn entries(list: &str, separators: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    let parts = list.split(|it| it == '\n' || separators.contains(it));
    for part in parts.map(str::trim).filter(|part| !part.is_empty()) {
        match entries.last_mut() {
            Some(last)
                if last.matches(':').count() == 3 && ["compact", "delete"].contains(&part) =>
            {
                *last = format!("{last},{part}");
            }
            _ => entries.push(part.to_owned()),
        }
    }
    entries
}

fn topic(entry: &str) -> Result<PresetTopic, String> {
    let fields: Vec<_> = entry.split(':').map(str::trim).collect();
    let is_count = |field: &&str| field.parse::<i32>().is_ok_and(|count| count > 0);
    if fields.len() > 4 || !fields.iter().skip(1).take(2).all(is_count) {
        return Err(format!("expected {FORMAT}, such as orders:6:1"));
    }
    let mut text = fields[..fields.len().min(2)].join(":");
    if let Some(policy) = fields.get(3).filter(|policy| !policy.is_empty()) {
        let checked = TopicValues::cleanup_policy.validate(policy);
        checked.map_err(|error| error.to_string())?;
        text = format!("{text}:cleanup.policy={policy}");
    }
    text.parse::<PresetTopic>()
        .map_err(|error| error.to_string())
}
