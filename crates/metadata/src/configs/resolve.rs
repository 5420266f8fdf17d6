//! The effective value of a setting. The first of these that exists: set on the topic or group, set on this broker, set for all
//! brokers, given at the start of the server, the default.

use std::collections::BTreeMap;

use super::def::ConfigDef;
use crate::image::MetadataImage;

/// The source of a value, with Kafka's numbers (`ConfigEntry.ConfigSource`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigSource {
    /// Set on the topic.
    Topic = 1,
    /// Set on this broker while it ran.
    DynamicBroker = 2,
    /// Set for all brokers while they ran.
    DynamicDefaultBroker = 3,
    /// Given in the server's configuration file or flags.
    StaticBroker = 4,
    /// Not set, so the default applies.
    Default = 5,
    /// Set on the client metrics subscription.
    ClientMetrics = 7,
    /// Set on the group.
    Group = 8,
}

/// A value of a setting from one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// Name of the setting at this source.
    pub name: &'static str,
    /// The value.
    pub value: Option<String>,
    /// The source.
    pub source: ConfigSource,
}

/// A setting with its effective value.
#[derive(Clone, Debug)]
pub struct Resolved {
    /// The setting.
    pub def: &'static ConfigDef,
    /// The values from all sources, the effective one first. Never empty.
    pub synonyms: Vec<Synonym>,
}

impl Resolved {
    /// The effective value.
    pub fn value(&self) -> Option<&str> {
        self.synonyms.first().and_then(|s| s.value.as_deref())
    }

    /// The source of the effective value.
    pub fn source(&self) -> ConfigSource {
        self.synonyms
            .first()
            .map_or(ConfigSource::Default, |s| s.source)
    }

    /// Replaces the default of the table by one that the server has computed. Values that were set keep their precedence.
    pub fn replace_default(&mut self, value: String) {
        let mut synonyms = self.synonyms.iter_mut();
        if let Some(default) = synonyms.find(|it| it.source == ConfigSource::Default) {
            default.value = Some(value);
        }
    }

    /// The setting with its default value.
    pub fn default_of(def: &'static ConfigDef) -> Self {
        let synonyms = vec![default_value(def)];
        Self { def, synonyms }
    }
}

fn default_value(def: &'static ConfigDef) -> Synonym {
    Synonym {
        name: def.synonym.unwrap_or(def.name),
        value: def.default.map(str::to_owned),
        source: ConfigSource::Default,
    }
}

/// The default in the cluster with these metadata.
fn default_in(image: &MetadataImage, def: &'static ConfigDef) -> Synonym {
    Synonym {
        value: crate::commit_rules::default_in(image, def).map(str::to_owned),
        ..default_value(def)
    }
}

/// Settings given at the start of the server: name of the broker setting to value.
pub type StaticConfigs = BTreeMap<String, String>;

/// Resolves one topic setting for a topic (`None` stands for a new topic).
pub fn resolve_topic(
    def: &'static ConfigDef,
    topic: Option<&BTreeMap<String, String>>,
    image: &MetadataImage,
    node_id: i32,
    statics: &StaticConfigs,
) -> Resolved {
    resolve_set(def, topic, ConfigSource::Topic, image, node_id, statics)
}

/// Resolves a setting of a topic, group or subscription. `set` has the settings that were set on it, and `source` is their
/// source.
pub fn resolve_set(
    def: &'static ConfigDef,
    set: Option<&BTreeMap<String, String>>,
    source: ConfigSource,
    image: &MetadataImage,
    node_id: i32,
    statics: &StaticConfigs,
) -> Resolved {
    let mut synonyms = Vec::new();
    if let Some(value) = set.and_then(|configs| configs.get(def.name)) {
        synonyms.push(Synonym {
            name: def.name,
            value: Some(def.canonical(value)),
            source,
        });
    }
    if let Some(name) = def.synonym {
        push_broker_values(&mut synonyms, (name, def), image, node_id, statics);
    }
    synonyms.push(default_in(image, def));
    Resolved { def, synonyms }
}

/// Resolves one broker setting. A `node_id` of `None` stands for the default of all brokers.
pub fn resolve_broker(
    def: &'static ConfigDef,
    image: &MetadataImage,
    node_id: Option<i32>,
    statics: &StaticConfigs,
) -> Resolved {
    let mut synonyms = Vec::new();
    match node_id {
        Some(node_id) => {
            push_broker_values(&mut synonyms, (def.name, def), image, node_id, statics);
        }
        None => push_set(
            &mut synonyms,
            (def.name, def),
            image,
            None,
            ConfigSource::DynamicDefaultBroker,
        ),
    }
    synonyms.push(default_in(image, def));
    Resolved { def, synonyms }
}

/// Adds the values of the broker setting `name` from all sources. `def` has the type of the values.
fn push_broker_values(
    synonyms: &mut Vec<Synonym>,
    (name, def): (&'static str, &ConfigDef),
    image: &MetadataImage,
    node_id: i32,
    statics: &StaticConfigs,
) {
    push_set(
        synonyms,
        (name, def),
        image,
        Some(node_id),
        ConfigSource::DynamicBroker,
    );
    push_set(
        synonyms,
        (name, def),
        image,
        None,
        ConfigSource::DynamicDefaultBroker,
    );
    if let Some(value) = statics.get(name) {
        synonyms.push(Synonym {
            name,
            value: Some(def.canonical(value)),
            source: ConfigSource::StaticBroker,
        });
    }
}

fn push_set(
    synonyms: &mut Vec<Synonym>,
    (name, def): (&'static str, &ConfigDef),
    image: &MetadataImage,
    node_id: Option<i32>,
    source: ConfigSource,
) {
    if let Some(value) = image
        .broker_configs(node_id)
        .and_then(|configs| configs.get(name))
    {
        synonyms.push(Synonym {
            name,
            value: Some(def.canonical(value)),
            source,
        });
    }
}
