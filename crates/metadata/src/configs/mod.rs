//! Every setting of the server, its topics and its groups, in one place.
//!
//! The tables ([`broker`], [`topic`], [`group`], [`client_metrics`]) have a row for each setting: name, type, bounds,
//! default, whether it has an effect, documentation. All other uses are derived from them: flags, configuration file, `--help`,
//! `dlog config print`, DescribeConfigs and `docs/SETTINGS.md`. The code reads a setting as the field with its name in
//! [`broker::BrokerValues`], [`topic::TopicValues`] or [`group::GroupValues`].
//!
//! Only [`ConfigDef::validate`] checks values. If a setting has several values, `resolve` decides which one is effective.

pub mod broker;
pub mod client_metrics;
mod def;
pub mod group;
mod resolve;
pub mod topic;
mod typed;

pub use def::{Check, ConfigDef, ConfigKind, InvalidValue, Section, Served, Update, split_list};
pub use resolve::{
    ConfigSource, Resolved, StaticConfigs, Synonym, resolve_broker, resolve_set, resolve_topic,
};
pub use typed::{IfOwn, IfSet};

use crate::record::ConfigResource;

/// The reason why a setting or value is refused. The text is sent to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// There is no such setting.
    #[error("Unknown topic config name: {0}")]
    UnknownTopicConfig(String),
    /// There is no such broker setting.
    #[error("Unknown broker config name: {0}")]
    UnknownBrokerConfig(String),
    /// There is no such group setting.
    #[error("Unknown group config name: {0}")]
    UnknownGroupConfig(String),
    /// There is no such setting of a client metrics subscription.
    #[error("Unknown client metrics configuration: {0}")]
    UnknownClientMetricsConfig(String),
    /// The settings of a group contradict each other, or are outside the broker's bounds.
    #[error("{0}")]
    Group(String),
    /// The settings of a client metrics subscription are not allowed.
    #[error("{0}")]
    ClientMetrics(String),
    /// The pattern that selects clients is not valid.
    #[error("Illegal client matching pattern: {0}")]
    ClientMatch(String),
    /// The setting cannot be changed while the server runs.
    #[error("Cannot update these configs dynamically: [{0}]")]
    ReadOnly(String),
    /// Kafka can change the setting while the server runs, but this server cannot.
    #[error("{0} cannot be changed while this server runs. Set {1} and restart it.")]
    Fixed(String, &'static str),
    /// Kafka accepts such settings only for a single listener.
    #[error(
        "These security configs can be dynamically updated only per-listener using the listener prefix: [{0}]"
    )]
    PerListener(String),
    /// The value has the wrong type or range.
    #[error(transparent)]
    Invalid(#[from] InvalidValue),
}

/// The setting with this name of a kind of resource.
pub fn find(resource: &ConfigResource, name: &str) -> Option<&'static ConfigDef> {
    match resource {
        ConfigResource::Topic(_) => topic::find(name),
        ConfigResource::Broker(_) => broker::find(name),
        ConfigResource::Group(_) => group::find(name),
        ConfigResource::ClientMetrics(_) => client_metrics::find(name),
    }
}

/// Checks a topic setting and its value (`None` removes the setting).
///
/// # Errors
/// When there is no such setting or the value is not allowed.
pub fn check_topic_config(
    name: &str,
    value: Option<&str>,
) -> Result<&'static ConfigDef, ConfigError> {
    let def = topic::find(name).ok_or_else(|| ConfigError::UnknownTopicConfig(name.to_owned()))?;
    if let Some(value) = value {
        def.validate(value)?;
    }
    Ok(def)
}

/// Checks a dynamic broker setting and its value (`None` removes the setting).
///
/// # Errors
/// When there is no such setting, it needs a restart, or the value is not allowed. Some values are allowed only when the server
/// starts: with a limit of 0 connections no client could change it back, and 0 threads would end compaction on all nodes.
pub fn check_broker_config(
    name: &str,
    value: Option<&str>,
) -> Result<&'static ConfigDef, ConfigError> {
    let def =
        broker::find(name).ok_or_else(|| ConfigError::UnknownBrokerConfig(name.to_owned()))?;
    if !def.update.is_dynamic() {
        return Err(ConfigError::ReadOnly(name.to_owned()));
    }
    let Some(value) = value else { return Ok(def) };
    match def.served {
        Served::Renamed(here) => return Err(ConfigError::Fixed(name.to_owned(), here)),
        _ if def.is_sensitive() => return Err(ConfigError::PerListener(name.to_owned())),
        _ => def.validate(value)?,
    }
    let is_positive = [
        "log.cleaner.threads",
        "max.connections",
        "max.connections.per.ip",
    ]
    .contains(&name);
    if is_positive && def.canonical(value) == "0" {
        return Err(ConfigError::Invalid(InvalidValue {
            name: def.name,
            value: value.to_owned(),
            reason: "Value must be at least 1".to_owned(),
        }));
    }
    Ok(def)
}

/// Checks a group setting and its value (`None` removes the setting). [`group::GroupSettings::check`] checks it
/// against the group's other settings.
///
/// # Errors
/// When there is no such setting or the value is not allowed.
pub fn check_group_config(
    name: &str,
    value: Option<&str>,
) -> Result<&'static ConfigDef, ConfigError> {
    let def = group::find(name).ok_or_else(|| ConfigError::UnknownGroupConfig(name.to_owned()))?;
    if let Some(value) = value {
        let checked = def.validate(value);
        checked.map_err(|error| group::queue::with_range(def, error))?;
    }
    Ok(def)
}

/// Checks the name of a setting of a client metrics subscription; [`client_metrics::check`] checks values.
///
/// # Errors
/// When there is no such setting.
pub fn check_client_metrics_config(
    name: &str,
    _value: Option<&str>,
) -> Result<&'static ConfigDef, ConfigError> {
    client_metrics::find(name)
        .ok_or_else(|| ConfigError::UnknownClientMetricsConfig(name.to_owned()))
}
