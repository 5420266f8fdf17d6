//! The settings of a Kafka broker as its container images take them, translated for `dlog dev`.
//!
//! Each setting has one of three results. It becomes a setting of this server, or is named as unused, or stops the start. *A setting
//! that would restrict access is never unused.* Messages never have the value of a setting that this server does not know.

mod listeners;
mod logins;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use dlog_broker::preset::Preset;
use dlog_metadata::configs::split_list;

use super::sources::{self, Given, Origin};
use super::{ConfigError, table};

/// The beginning of the variables of `apache/kafka` and `confluentinc/cp-kafka`.
const PREFIX: &str = "KAFKA_";

/// The beginning of the variables of `bitnami/kafka`.
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// The folder for the data of this server, inside the one for Kafka's data. Kafka's files may be there already, and stay as they are.
const DATA_FOLDER: &str = "dlog";

/// The variables that `dlog serve` ignores with a warning: with them, a user expects other addresses.
pub const ADDRESS_VARIABLES: [&str; 4] = [
    "KAFKA_LISTENERS",
    "KAFKA_ADVERTISED_LISTENERS",
    "KAFKA_CFG_LISTENERS",
    "KAFKA_CFG_ADVERTISED_LISTENERS",
];

/// The settings of Kafka that are not translated yet, by name.
#[derive(Debug, Default)]
pub struct KafkaSettings {
    left: BTreeMap<String, Given>,
    /// Whether a variable has [`BITNAMI_PREFIX`]. That image has other defaults.
    is_bitnami: bool,
}

/// The result of the translation.
#[derive(Debug, Default)]
pub struct Translated {
    /// Settings of this server.
    pub settings: Vec<Given>,
    /// The topics, the users, and whether ACLs are enforced.
    pub preset: Preset,
    /// The places of the settings that have no meaning here.
    pub unused: Vec<Origin>,
    /// Messages about parts of settings that are skipped.
    pub warnings: Vec<String>,
}

impl Translated {
    fn set(&mut self, name: &str, value: impl Into<String>, origin: &Origin) {
        self.settings.push(Given {
            name: name.to_owned(),
            value: value.into(),
            origin: origin.clone(),
        });
    }
}

fn refuse(given: &Given, reason: impl Into<String>) -> ConfigError {
    ConfigError::Refused {
        origin: given.origin.clone(),
        reason: reason.into(),
    }
}

fn is_served(given: &Given) -> bool {
    // Release 0.3.0 started with any value of this setting other than `false`.
    if given.name == "delete.topic.enable" {
        return given.value.to_ascii_lowercase().parse::<bool>().is_ok();
    }
    table::find(&given.name).is_some_and(table::Setting::is_served)
}

/// A name in lower case, with one dot between its words. The images write `.`, `_` and `-` in different ways, and no two settings
/// differ only in them.
fn dotted(name: &str) -> String {
    let words = name.split(['.', '_', '-']).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(".").to_ascii_lowercase()
}

impl KafkaSettings {
    /// Reads a `server.properties`, if there is one, and then the variables, which override it.
    ///
    /// # Errors
    /// When the file cannot be read, or a value is not Unicode.
    pub fn read(
        file: Option<&Path>,
        variables: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Self, ConfigError> {
        let mut settings = Self::default();
        if let Some(path) = file {
            for (name, value) in dlog_cli_common::java_properties::parse(&sources::read_text(path)?)
            {
                let (path, key) = (path.to_owned(), dotted(&name));
                settings.insert(key, &value, Origin::Properties { path, name });
            }
        }
        let named = variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        let mut named: Vec<_> = named.collect();
        // As in Bitnami's image, a variable without its prefix overrides one with it.
        named.sort_by_key(|(name, _)| !name.starts_with(BITNAMI_PREFIX));
        for (variable, value) in named {
            settings.insert_variable(variable, value)?;
        }
        Ok(settings)
    }

    fn insert_variable(&mut self, variable: String, value: OsString) -> Result<(), ConfigError> {
        let name = match variable.as_str() {
            "CLUSTER_ID" | "KAFKA_KRAFT_CLUSTER_ID" => Some("CLUSTER_ID"),
            other => other
                .strip_prefix(BITNAMI_PREFIX)
                .or(other.strip_prefix(PREFIX)),
        };
        let Some(name) = name.map(dotted) else {
            return Ok(());
        };
        if sources::is_service_link(&variable, &value.to_string_lossy()) {
            return Ok(());
        }
        self.is_bitnami |= variable.starts_with(BITNAMI_PREFIX);
        let origin = Origin::Variable(variable);
        let Ok(value) = value.into_string() else {
            let reason = "the value is not Unicode text".to_owned();
            return Err(ConfigError::Refused { origin, reason });
        };
        self.insert(name, &value, origin);
        Ok(())
    }

    /// An empty value means no setting, as in the images.
    fn insert(&mut self, name: String, value: &str, origin: Origin) {
        let value = value.trim();
        // In a list of variables, Compose keeps the quotes of `- NAME="value"`.
        let unquoted = ['"', '\''].into_iter().find_map(|quote| {
            let inner = value.strip_prefix(quote)?.strip_suffix(quote)?;
            Some(inner).filter(|inner| !inner.contains(quote))
        });
        let value = unquoted.unwrap_or(value).to_owned();
        if !value.is_empty() {
            self.left.insert(
                name.clone(),
                Given {
                    name,
                    value,
                    origin,
                },
            );
        }
    }

    fn take(&mut self, name: &str) -> Option<Given> {
        self.left.remove(name)
    }

    /// Translates all settings. `host_name` is the name of this machine.
    ///
    /// # Errors
    /// The first setting that stops the start.
    pub fn translate(mut self, host_name: &str) -> Result<Translated, ConfigError> {
        let mut result = Translated::default();
        self.rename();
        self.check_one_node()?;
        let listeners = listeners::translate(&mut self, host_name, &mut result)?;
        logins::translate(&mut self, &listeners, &mut result)?;
        topics::translate(&mut self, &mut result);
        for given in self.left.into_values() {
            if is_served(&given) {
                result.settings.push(given);
            } else {
                logins::check_unused(&given)?;
                result.unused.push(given.origin);
            }
        }
        Ok(result)
    }

    /// Gives the node's id and its folder the names that they have here.
    fn rename(&mut self) {
        // -1 asks Kafka to choose an id.
        if let Some(id) = self
            .take("broker.id")
            .filter(|id| !id.value.starts_with('-'))
            && !self.left.contains_key("node.id")
        {
            self.insert("node.id".to_owned(), &id.value, id.origin);
        }
        let folders = ["log.dirs", "log.dir", "data.dir"].map(|name| self.take(name));
        if let Some(given) = folders.into_iter().flatten().next() {
            let first = split_list(&given.value).next().unwrap_or_default();
            let folder = Path::new(first).join(DATA_FOLDER);
            self.insert(
                "data.dir".to_owned(),
                &folder.to_string_lossy(),
                given.origin,
            );
        }
    }

    /// Refuses a node of a larger cluster. Its clients would silently get several clusters of one node.
    fn check_one_node(&mut self) -> Result<(), ConfigError> {
        let one_node = |given: &Given, fact: &str| {
            let way_out =
                "keep one Kafka service with both roles, or run a cluster with `dlog serve`";
            Err(refuse(
                given,
                format!("{fact}, and dlog dev is one node: {way_out}"),
            ))
        };
        let quorum = [
            "controller.quorum.voters",
            "controller.quorum.bootstrap.servers",
            "initial.controllers",
        ];
        for given in quorum.map(|name| self.take(name)).iter().flatten() {
            if split_list(&given.value).count() > 1 {
                return one_node(given, "the quorum has several nodes");
            }
        }
        match self.take("process.roles") {
            Some(roles) if split_list(&roles.value).count() < 2 => {
                one_node(&roles, "a node with one role needs another node")
            }
            _ => Ok(()),
        }
    }
}
