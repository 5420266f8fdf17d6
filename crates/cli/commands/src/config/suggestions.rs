//! Suggests the setting that a user probably meant, after a broker has rejected a name.

use dlog_cli_common::similar_names::closest;
use dlog_cli_common::{times, units};
use dlog_client::ClientError;
use dlog_metadata::configs::topic::{self, TOPIC_CONFIGS};
use dlog_metadata::configs::{ConfigDef, Served, broker};
use kafka_protocol::ResponseError;

const HOUR_MS: i64 = 3_600_000;

/// Adds a suggestion for the first of these settings that has one, if the broker has rejected them.
pub fn add_to<'a>(
    error: ClientError,
    settings: impl IntoIterator<Item = (&'a str, &'a str)>,
    suggest: fn(&str, &str) -> Option<String>,
) -> ClientError {
    use ResponseError::{InvalidConfig, InvalidRequest};
    let is_rejected = matches!(error.response_error(), Some(InvalidConfig | InvalidRequest));
    let mut settings = settings.into_iter();
    match (
        error,
        settings.find_map(|(name, value)| suggest(name, value)),
    ) {
        (
            ClientError::Refused {
                what,
                code,
                message,
            },
            Some(setting),
        ) if is_rejected => {
            let reason =
                message.map_or_else(String::new, |it| format!("{}; ", it.trim_end_matches('.')));
            let message = Some(format!("{reason}did you mean {setting}?"));
            ClientError::Refused {
                what,
                code,
                message,
            }
        }
        (error, _) => error,
    }
}

/// The names and values that these changes set.
pub fn set_in(changes: &[(String, Option<String>)]) -> impl Iterator<Item = (&str, &str)> {
    let changes = changes.iter();
    changes.filter_map(|(name, value)| Some((name.as_str(), value.as_deref()?)))
}

/// Returns `name=value` of the topic setting that an unknown one probably stands for.
pub fn for_topic(name: &str, value: &str) -> Option<String> {
    if topic::find(name).is_some() {
        return None;
    }
    let (def, value) = topic_setting(name, value).or_else(|| {
        let similar = closest(name, TOPIC_CONFIGS.iter().map(|def| def.name))?;
        Some((topic::find(similar)?, value.to_owned()))
    })?;
    Some(format!("{}={value}", def.name))
}

/// As [`for_topic`], for a broker setting that is changed while the broker runs.
pub fn for_broker(name: &str, value: &str) -> Option<String> {
    if broker::find(name).is_some_and(|def| !matches!(def.served, Served::Converted(..))) {
        return None;
    }
    let (def, value) = topic_setting(name, value)?;
    Some(format!("{}={value}", def.synonym?))
}

/// The topic setting that a name means apart from its prefix, unit or spelling, with the value in that setting's unit.
fn topic_setting(name: &str, value: &str) -> Option<(&'static ConfigDef, String)> {
    let name = name.replace(['-', '_'], ".").to_ascii_lowercase();
    let find = |name: &str| {
        let mut all = TOPIC_CONFIGS.iter();
        all.find(|def| def.name == name || def.synonym == Some(name))
    };
    let of_broker = broker::find(&name).or_else(|| broker::find(&format!("log.{name}")));
    if let Some(Served::Converted(in_ms, unit_ms)) = of_broker.map(|def| def.served) {
        let unit = if unit_ms == HOUR_MS { "h" } else { "m" };
        let value = match value.parse::<i64>() {
            Ok(..0) => "-1".to_owned(),
            Ok(number) => format!("{number}{unit}"),
            Err(_) => value.to_owned(),
        };
        return Some((find(in_ms)?, value));
    }
    let is_size = times::duration_ms(value).is_err() && units::bytes(value).is_ok();
    let unit = if is_size { "bytes" } else { "ms" };
    let def = find(&name).or_else(|| find(&format!("{name}.{unit}")))?;
    Some((def, value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggestion_keeps_the_meaning_of_the_value() {
        for (given, of_topic, of_broker) in [
            (
                "log.retention.hours=24",
                "retention.ms=24h",
                "log.retention.ms=24h",
            ),
            (
                "retention.minutes=90",
                "retention.ms=90m",
                "log.retention.ms=90m",
            ),
            (
                "log.retention.hours=-1",
                "retention.ms=-1",
                "log.retention.ms=-1",
            ),
            ("log.roll.hours=1", "segment.ms=1h", "log.roll.ms=1h"),
            ("retention=1d", "retention.ms=1d", "log.retention.ms=1d"),
            (
                "retention=10GB",
                "retention.bytes=10GB",
                "log.retention.bytes=10GB",
            ),
            ("log.cleanup.policy=compact", "cleanup.policy=compact", ""),
            ("cleanup.policy=compact", "", "log.cleanup.policy=compact"),
            ("cleanup.polciy=compact", "cleanup.policy=compact", ""),
            ("colour=red", "", ""),
        ] {
            let (name, value) = given.split_once('=').unwrap();
            let found = [for_topic(name, value), for_broker(name, value)];
            assert_eq!(found.map(Option::unwrap_or_default), [of_topic, of_broker]);
        }
    }
}
