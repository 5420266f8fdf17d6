//! The effective settings of a group, and the bounds for its own settings.

use super::find;
use super::queue::QueueValues;
use crate::configs::{
    ConfigDef, ConfigError, ConfigSource, Resolved, StaticConfigs, broker, resolve_broker,
    resolve_set, split_list,
};
use crate::image::{Configs, MetadataImage};

/// The broker settings that bound a group's own value: lowest and highest.
struct Bounds {
    name: &'static str,
    min: Option<&'static str>,
    max: Option<&'static str>,
}

const fn between(name: &'static str, min: &'static str, max: &'static str) -> Bounds {
    Bounds {
        name,
        min: Some(min),
        max: Some(max),
    }
}

static BOUNDS: &[Bounds] = &[
    between(
        "consumer.heartbeat.interval.ms",
        "group.consumer.min.heartbeat.interval.ms",
        "group.consumer.max.heartbeat.interval.ms",
    ),
    between(
        "consumer.session.timeout.ms",
        "group.consumer.min.session.timeout.ms",
        "group.consumer.max.session.timeout.ms",
    ),
    between(
        "consumer.assignment.interval.ms",
        "group.consumer.min.assignment.interval.ms",
        "group.consumer.max.assignment.interval.ms",
    ),
    between(
        "share.heartbeat.interval.ms",
        "group.share.min.heartbeat.interval.ms",
        "group.share.max.heartbeat.interval.ms",
    ),
    between(
        "share.session.timeout.ms",
        "group.share.min.session.timeout.ms",
        "group.share.max.session.timeout.ms",
    ),
    between(
        "share.record.lock.duration.ms",
        "group.share.min.record.lock.duration.ms",
        "group.share.max.record.lock.duration.ms",
    ),
    between(
        "share.delivery.count.limit",
        "group.share.min.delivery.count.limit",
        "group.share.max.delivery.count.limit",
    ),
    between(
        "share.partition.max.record.locks",
        "group.share.min.partition.max.record.locks",
        "group.share.max.partition.max.record.locks",
    ),
    between(
        "share.assignment.interval.ms",
        "group.share.min.assignment.interval.ms",
        "group.share.max.assignment.interval.ms",
    ),
    between(
        "streams.heartbeat.interval.ms",
        "group.streams.min.heartbeat.interval.ms",
        "group.streams.max.heartbeat.interval.ms",
    ),
    between(
        "streams.session.timeout.ms",
        "group.streams.min.session.timeout.ms",
        "group.streams.max.session.timeout.ms",
    ),
    Bounds {
        name: "streams.num.standby.replicas",
        min: None,
        max: Some("group.streams.max.standby.replicas"),
    },
    between(
        "streams.assignment.interval.ms",
        "group.streams.min.assignment.interval.ms",
        "group.streams.max.assignment.interval.ms",
    ),
];

/// A session must outlive more than one heartbeat.
static SESSIONS: &[(&str, &str)] = &[
    (
        "consumer.session.timeout.ms",
        "consumer.heartbeat.interval.ms",
    ),
    ("share.session.timeout.ms", "share.heartbeat.interval.ms"),
    (
        "streams.session.timeout.ms",
        "streams.heartbeat.interval.ms",
    ),
];

/// Resolves the settings of one group: its own, else the broker's.
#[derive(Clone, Copy, Debug)]
pub struct GroupSettings<'a> {
    set: Option<&'a Configs>,
    image: &'a MetadataImage,
    node_id: i32,
    statics: &'a StaticConfigs,
}

impl<'a> GroupSettings<'a> {
    /// The settings of the group with this id. The group may not exist.
    pub fn new(
        image: &'a MetadataImage,
        group_id: &str,
        node_id: i32,
        statics: &'a StaticConfigs,
    ) -> Self {
        Self {
            set: image.group_config(group_id),
            image,
            node_id,
            statics,
        }
    }

    /// One setting with its values from all sources.
    pub fn resolve(&self, def: &'static ConfigDef) -> Resolved {
        let source = ConfigSource::Group;
        resolve_set(
            def,
            self.set,
            source,
            self.image,
            self.node_id,
            self.statics,
        )
    }

    /// Whether the group has a value of its own for a setting.
    pub(super) fn is_set(&self, def: &ConfigDef) -> bool {
        self.set.is_some_and(|own| own.contains_key(def.name))
    }

    /// One setting, clamped to the broker's bounds, which may have changed since it was set.
    pub(super) fn resolve_within_bounds(&self, def: &'static ConfigDef) -> Resolved {
        let mut resolved = self.resolve(def);
        if let Some(bounds) = BOUNDS.iter().find(|bounds| bounds.name == def.name)
            && let Some(own_value) = resolved.synonyms.first_mut()
            && let Some(value) = own_value.value.as_deref().and_then(number)
        {
            let (min, max) = self.bounds(bounds);
            own_value.value = Some(value.min(max).max(min).to_string());
        }
        resolved
    }

    /// The value of a numeric setting; 0 if there is no such setting.
    fn number(&self, name: &str) -> i32 {
        let resolved = find(name).map(|def| self.resolve_within_bounds(def));
        let value = resolved.as_ref().and_then(Resolved::value);
        value.and_then(number).unwrap_or_default()
    }

    fn bounds(&self, bounds: &Bounds) -> (i32, i32) {
        let of = |name: Option<&str>, none: i32| {
            let def = name.and_then(broker::find);
            let resolved =
                def.map(|def| resolve_broker(def, self.image, Some(self.node_id), self.statics));
            let value = resolved.as_ref().and_then(Resolved::value);
            value.and_then(number).unwrap_or(none)
        };
        (of(bounds.min, i32::MIN), of(bounds.max, i32::MAX))
    }

    /// Checks all settings together that a group would have after a change.
    ///
    /// # Errors
    /// [`ConfigError::Group`] with Kafka's text.
    pub fn check(&self, after: &Configs) -> Result<(), ConfigError> {
        let refuse = |reason: String| Err(ConfigError::Group(reason));
        for bounds in BOUNDS {
            let Some(value) = after.get(bounds.name).and_then(|value| number(value)) else {
                continue;
            };
            let (min, max) = self.bounds(bounds);
            if (min..=max).contains(&value) {
                continue;
            }
            return refuse(match bounds.min {
                Some(_) => format!(
                    "{} must be in the range {min} to {max} inclusive.",
                    bounds.name
                ),
                None => format!("{} must be less than or equal to {max}", bounds.name),
            });
        }
        let changed = GroupSettings {
            set: Some(after),
            image: self.image,
            node_id: self.node_id,
            statics: self.statics,
        };
        // The default backoff is capped by the maximum instead.
        if changed.is_set(&QueueValues::dlog_share_retry_backoff_ms) {
            QueueValues::resolve(&changed).check()?;
        }
        for (session, heartbeat) in SESSIONS {
            let touched = after.contains_key(*session) || after.contains_key(*heartbeat);
            if touched && changed.number(session) <= changed.number(heartbeat) {
                return refuse(format!("{session} must be greater than {heartbeat}"));
            }
        }
        if let Some(name) = after.get("streams.assignor.name") {
            let registered = broker::find("group.streams.assignors")
                .map(|def| resolve_broker(def, self.image, Some(self.node_id), self.statics));
            let registered = registered.as_ref().and_then(Resolved::value).unwrap_or("");
            if !split_list(registered).any(|one| one == name) {
                return refuse(format!(
                    "streams.assignor.name '{name}' is not a registered task assignor. Registered assignors are: [{}].",
                    split_list(registered).collect::<Vec<_>>().join(", ")
                ));
            }
        }
        if let Some(tags) = after.get("streams.rack.aware.assignment.tags") {
            let mut tags: Vec<&str> = split_list(tags).collect();
            let count = tags.len();
            tags.sort_unstable();
            tags.dedup();
            if tags.len() < count {
                return refuse(
                    "streams.rack.aware.assignment.tags must not contain duplicate tag keys."
                        .to_owned(),
                );
            }
        }
        match after.get("errors.deadletterqueue.topic.name") {
            Some(topic) if topic.starts_with("__") => refuse(
                "errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'"
                    .to_owned(),
            ),
            _ => Ok(()),
        }
    }
}

fn number(text: &str) -> Option<i32> {
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::super::{GROUP_CONFIGS, GroupValues};
    use super::*;

    #[test]
    fn defaults_and_synonyms_fit_the_checks() {
        for def in GROUP_CONFIGS.iter() {
            let default = def.default.expect("every group setting has a default");
            assert_eq!(def.validate(default), Ok(()), "{}", def.name);
            if let Some(synonym) = def.synonym {
                let broker = broker::find(synonym).expect(synonym);
                assert_eq!(broker.default, Some(default), "{synonym}");
            }
        }
        for bounds in BOUNDS {
            assert!(find(bounds.name).is_some(), "{}", bounds.name);
            for name in bounds.min.iter().chain(&bounds.max) {
                assert!(broker::find(name).is_some(), "{name}");
            }
        }
        assert!(GROUP_CONFIGS.is_sorted_by_key(|def| def.name));
    }

    #[test]
    fn a_value_outside_the_bounds_is_refused_and_a_moved_bound_wins() {
        use crate::record::{ConfigResource, MetadataRecord};
        let set =
            |resource: ConfigResource, name: &str, value: &str| MetadataRecord::ConfigChanged {
                resource,
                name: name.to_owned(),
                value: Some(value.to_owned()),
            };
        let mut image = MetadataImage::default();
        let statics = StaticConfigs::new();
        let name = "consumer.session.timeout.ms";
        let group = || ConfigResource::Group("g".to_owned());
        image.apply(&set(group(), name, "60000")).expect("fits");
        let timeout_ms = |image: &MetadataImage, id: &str| {
            let settings = GroupSettings::new(image, id, 1, &statics);
            GroupValues::resolve(&settings).consumer_session_timeout_ms
        };
        assert_eq!(timeout_ms(&image, "g"), 60_000);
        assert_eq!(timeout_ms(&image, "other"), 45_000);
        let config = GroupSettings::new(&image, "g", 1, &statics);
        let refused = |name: &str, value: &str| {
            let after = Configs::from([(name.to_owned(), value.to_owned())]);
            config.check(&after).map_err(|error| error.to_string())
        };
        assert_eq!(
            refused(name, "1"),
            Err(
                "consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive.".into()
            )
        );
        assert_eq!(
            refused("streams.num.standby.replicas", "3"),
            Err("streams.num.standby.replicas must be less than or equal to 2".into())
        );
        assert_eq!(refused("consumer.heartbeat.interval.ms", "15000"), Ok(()));
        let broker = ConfigResource::Broker(None);
        let moved = set(broker, "group.consumer.max.session.timeout.ms", "50000");
        image.apply(&moved).expect("fits");
        assert_eq!(timeout_ms(&image, "g"), 50_000);
    }
}
