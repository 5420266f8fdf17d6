//! The settings of `dlog dev`. From weak to strong: its defaults, the TOML file, Kafka's settings, `DLOG_*` variables, flags.

use std::net::TcpStream;
use std::path::PathBuf;

use dlog_broker::dev::DEFAULTS;
use dlog_broker::preset::Preset;
use dlog_cli_common::connection::note;
use dlog_cli_common::system;

use super::DevArgs;
use crate::commands::serve::ServeArgs;
use crate::config::ConfigError;
use crate::config::kafka::KafkaSettings;
use crate::config::resolve::{self, Resolved};
use crate::config::sources::{Given, Origin};

const FREE_PORT: &str = "127.0.0.1:0";

/// The ports beside Kafka's, with their usual addresses.
const OTHER_PORTS: [(&str, &str); 2] = [("http", "127.0.0.1:9644"), ("registry", "127.0.0.1:8081")];

/// A node with logins needs a super user, and Kafka needs none. This one has no password.
const SUPER_USER: &str = "User:dlog-dev-admin";

const ANONYMOUS: &str = "User:ANONYMOUS";

/// The settings, before the temporary folder exists.
pub struct Settings {
    serve: ServeArgs,
    /// The topics and users.
    pub preset: Preset,
    /// The places of Kafka's settings that have no meaning here.
    pub unused: Vec<Origin>,
    /// Whether no setting names a data folder.
    pub is_temporary: bool,
}

impl Settings {
    /// Reads and checks all settings.
    pub fn read(arguments: &DevArgs) -> Result<Self, ConfigError> {
        let variables = std::env::vars_os().filter(|_| !arguments.no_kafka_variables);
        let kafka = KafkaSettings::read(arguments.kafka_properties.as_deref(), variables)?;
        let mut kafka = kafka.translate(&system::host_name())?;
        for warning in &kafka.warnings {
            note(&format!("warning: {warning}"));
        }
        // The first definition of a topic applies.
        kafka.preset.topics.splice(..0, arguments.topics.clone());
        let mut defaults = DEFAULTS.to_vec();
        // The folder is a placeholder, for users without a home folder.
        defaults.extend([("log.format", "text"), ("data.dir", "temporary")]);
        // A new, empty folder is normal here, and needs no warning.
        if arguments.command.is_empty() {
            defaults.push(("log.level", "info,dlog_broker::opening::empty_folder=off"));
        } else {
            defaults.push(("log.level", "warn,dlog_broker::opening::empty_folder=off"));
            defaults.push(("kafka", FREE_PORT));
        }
        if kafka.preset.access_mode.is_some() {
            defaults.push(("super.users", SUPER_USER));
        }
        let mut serve = arguments.serve.clone().with_kafka_settings(kafka.settings);
        for (name, value) in defaults {
            serve = serve.with_default(name, value);
        }
        let mut given = serve.collect()?;
        let is_anonymous_super_user = replace_anonymous_super_user(&mut given);
        kafka.preset.authorize_like_kafka(is_anonymous_super_user);
        let resolved = resolve::resolve(given)?;
        check_one_node(&resolved)?;
        let listeners = &resolved.server.broker.listeners;
        let takes_free_ports = listeners.iter().any(|listener| listener.bind.port() == 0);
        for (name, usual) in OTHER_PORTS {
            let is_usable = !takes_free_ports && !has_listener(usual);
            serve = serve.with_default(name, if is_usable { usual } else { FREE_PORT });
        }
        let data_dir = resolved.given.get("data.dir");
        Ok(Self {
            serve,
            preset: kafka.preset,
            unused: kafka.unused,
            is_temporary: data_dir.is_none_or(|given| given.origin == Origin::Default),
        })
    }

    /// The settings of the server, with the temporary folder if it has one.
    pub fn resolve(&self, temporary: Option<PathBuf>) -> Result<Resolved, ConfigError> {
        let mut serve = self.serve.clone();
        if let Some(folder) = temporary {
            serve = serve.with_default("data.dir", &folder.to_string_lossy());
        }
        let mut given = serve.collect()?;
        replace_anonymous_super_user(&mut given);
        let mut resolved = resolve::resolve(given)?;
        let server = &mut resolved.server;
        server.registry_checks_host = true;
        for (name, port) in [
            ("http", &mut server.http),
            ("registry", &mut server.registry),
        ] {
            if let (Some(port), Some(given)) = (port, resolved.given.get(name)) {
                port.may_use_other_port = given.origin == Origin::Default;
            }
        }
        Ok(resolved)
    }
}

/// macOS lets a program bind a loopback address whose port another program has bound at all addresses. A connection reveals that.
fn has_listener(address: &str) -> bool {
    TcpStream::connect(address).is_ok()
}

/// Replaces `User:ANONYMOUS` in `super.users`, which rejects it, by [`SUPER_USER`]. Returns whether the effective value listed it.
fn replace_anonymous_super_user(given: &mut [Given]) -> bool {
    let Some(given) = given.iter_mut().rfind(|it| it.name == "super.users") else {
        return false;
    };
    let mut entries: Vec<_> = given.value.split(';').map(str::trim).collect();
    if !entries.contains(&ANONYMOUS) {
        return false;
    }
    entries.retain(|entry| *entry != ANONYMOUS);
    entries.push(SUPER_USER);
    given.value = entries.join(";");
    true
}

/// A node without syncs must not hold the replicas or the votes of a cluster.
fn check_one_node(resolved: &Resolved) -> Result<(), ConfigError> {
    match ["peer", "join"]
        .iter()
        .find_map(|name| resolved.given.get(name))
    {
        Some(given) => Err(ConfigError::Refused {
            origin: given.origin.clone(),
            reason: "dlog dev is one node: run a cluster with `dlog serve`, or try `dlog demo`"
                .to_owned(),
        }),
        None => Ok(()),
    }
}
