//! Turns the given settings into a [`ServerConfig`]: checks names, parses values, and applies the
//! order of precedence.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use dlog_broker::config::TLS_SCHEME;
use dlog_broker::{BrokerConfig, ListenerConfig};
use dlog_broker_node::config::PEER_LISTENER;
use dlog_cli_common::similar_names::{closest, default_of_topics};
use dlog_cli_common::{paths, units};
use dlog_console::{Access, Reach};
use dlog_metadata::configs::broker::{self, BrokerValues, ServerValues};
use dlog_metadata::configs::{Check, ConfigDef, Served, StaticConfigs, split_list};
use tracing_subscriber::filter::LevelFilter;

use super::sources::{Given, Origin};
use super::table::{self, SETTINGS, Setting};
use super::{ConfigError, LogFormat, PortAddress, ServerConfig, converted, released};

/// Beginning of the reason for a value that may be valid later, for example once the machine's network is up.
pub const UNRESOLVED: &str = "the host is not known";

/// The settings with the place each value comes from.
#[derive(Debug)]
pub struct Resolved {
    /// The effective settings of the server.
    pub server: ServerConfig,
    /// The given settings, by name. All others have their defaults.
    pub given: BTreeMap<&'static str, Given>,
}

impl Resolved {
    /// Refuses `~/data` while a folder named `~` has data: earlier releases did not expand it.
    ///
    /// # Errors
    /// Where the data is, and how to continue.
    pub fn check_data_dir(&self) -> Result<(), ConfigError> {
        let def = &ServerValues::data_dir;
        let given = self.given.get(def.name);
        let Some(old) = given.and_then(|given| paths::used_literally(Path::new(&given.value)))
        else {
            return Ok(());
        };
        let (old, new) = (old.display(), self.server.broker.data_dir.display());
        let reason = format!(
            "it stands for {new}, but earlier releases used {old}, which has data: move that directory to {new}, \
             or set data.dir to {old}"
        );
        Err(invalid(&self.given, def, reason))
    }

    /// Given settings that have no effect, with the reason.
    pub fn without_effect(&self) -> impl Iterator<Item = (&Given, &'static str)> {
        self.given.values().filter_map(|given| {
            match table::find(&given.name).map(|setting| setting.def.served) {
                Some(Served::No(why)) => Some((given, why)),
                _ => None,
            }
        })
    }
}

/// Checks and merges the given settings. Of two with the same name the later one wins.
///
/// # Errors
/// The first name that does not exist or value that is not allowed.
pub fn resolve(all: Vec<Given>) -> Result<Resolved, ConfigError> {
    let mut given = BTreeMap::new();
    for one in all {
        let Some(setting) = table::find(&one.name) else {
            let hint = hint_for(&one.name);
            return Err(ConfigError::Unknown {
                origin: one.origin,
                name: one.name,
                hint,
            });
        };
        given.insert(setting.def.name, one);
    }
    converted::convert(&mut given);
    let mut settings = StaticConfigs::new();
    // In the order of the table, so that the same file always leads to the same error.
    for setting in SETTINGS.iter() {
        if let Some(one) = given.get(setting.def.name) {
            let value = released::value(setting.def, one.value.trim());
            let value = units::setting(setting.def.name, &value);
            let value = &*value.map_err(|reason| invalid(&given, setting.def, reason))?;
            check(setting.def, value).map_err(|reason| invalid(&given, setting.def, reason))?;
            settings.insert(setting.def.name.to_owned(), value.to_owned());
        }
    }
    let server = finish(settings, &given)?;
    Ok(Resolved { server, given })
}

/// Checks a value. The error is the end of a sentence.
pub fn check(def: &ConfigDef, value: &str) -> Result<(), String> {
    // Some lists are empty by default; anything else is a mistake in a script or file.
    if value.is_empty() && def.default != Some("") {
        return Err("must not be empty".to_owned());
    }
    def.validate(value).map_err(|error| {
        let expected = duration_of(def).or_else(|| def.expected());
        expected.map_or(error.reason, |expected| format!("must be {expected}"))
    })
}

/// The expected value of a setting that [`units::setting`] reads as a duration.
fn duration_of(def: &ConfigDef) -> Option<String> {
    let (least, most) = def.bounds().filter(|_| def.name.ends_with(".ms"))?;
    let (least, no_limit) = match least {
        -1 if def.doc.contains("-1 is no limit") => (0, ", or -1 for no limit"),
        0.. => (least, ""),
        _ if matches!(def.check, Check::PositiveOrNoLimit) => (1, ", or -1 for no limit"),
        _ => return None,
    };
    Some(format!(
        "a duration such as 7d, or a whole number of ms from {least} to {most}{no_limit}"
    ))
}

fn invalid(
    given: &BTreeMap<&'static str, Given>,
    def: &'static ConfigDef,
    reason: String,
) -> ConfigError {
    let one = given.get(def.name);
    ConfigError::Invalid {
        origin: one.map_or(Origin::Default, |one| one.origin.clone()),
        name: def.name,
        value: one.map(|one| def.shown(&one.value)).unwrap_or_default(),
        reason,
    }
}

/// Parses the settings of the process itself; the broker looks up all others by name.
fn finish(
    settings: StaticConfigs,
    given: &BTreeMap<&'static str, Given>,
) -> Result<ServerConfig, ConfigError> {
    let values = BrokerValues::given(&settings).server;
    let wrong = |def| move |reason| invalid(given, def, reason);
    let mut listeners = listeners(&values.kafka.join(",")).map_err(wrong(&ServerValues::kafka))?;
    let peer = values.peer.as_deref().map(peer_listener);
    let peer = peer.transpose().map_err(wrong(&ServerValues::peer))?;
    let clients = listeners.len();
    listeners.extend(peer);
    advertise(&mut listeners, &values.advertised_listeners.join(","))
        .map_err(wrong(&ServerValues::advertised_listeners))?;
    let peer = listeners.drain(clients..).next();
    let joined = values
        .join
        .iter()
        .try_for_each(|address| peer_address(address));
    joined.map_err(wrong(&ServerValues::join))?;
    let expand = |path: &String| paths::expand(Path::new(path));
    let data_dir = values.data_dir.as_ref().map(expand).transpose();
    let data_dir = data_dir.map_err(wrong(&ServerValues::data_dir))?;
    let pid_file = values.pid_file.as_ref().map(expand).transpose();
    let console = console(&values).map_err(wrong(&ServerValues::console_hosts))?;
    Ok(ServerConfig {
        console,
        broker: BrokerConfig {
            data_dir: data_dir
                .or_else(default_data_dir)
                .ok_or(ConfigError::NoDataFolder)?,
            listeners,
            peer,
            join: values.join,
            settings,
        },
        http: port_or_off(&values.http).map_err(wrong(&ServerValues::http))?,
        grpc: port_or_off(&values.grpc).map_err(wrong(&ServerValues::grpc))?,
        registry: port_or_off(&values.registry).map_err(wrong(&ServerValues::registry))?,
        registry_checks_host: false,
        pid_file: pid_file.map_err(wrong(&ServerValues::pid_file))?,
        log_level: log_level(&values.log_level).map_err(wrong(&ServerValues::log_level))?,
        log_format: match values.log_format.as_str() {
            "text" => LogFormat::Text,
            "json" => LogFormat::Json,
            _ => LogFormat::Auto,
        },
    })
}

/// The settings of the console. The error is about `console.hosts`.
fn console(values: &ServerValues) -> Result<Access, String> {
    let hosts = values
        .console_hosts
        .iter()
        .chain(&values.console_url)
        .map(|entry| Access::host_name(entry));
    Ok(Access {
        reach: match values.console_access.as_str() {
            "open" => Reach::Open,
            "off" => Reach::Off,
            _ => Reach::Local,
        },
        is_read_only: values.console_read_only,
        hosts: hosts.collect::<Result<_, _>>()?,
    })
}

/// Sets the advertised addresses of the listeners.
fn advertise(listeners: &mut [ListenerConfig], value: &str) -> Result<(), String> {
    for (name, host, port) in advertised(value)? {
        let mut found = listeners
            .iter_mut()
            .filter(|one| one.name == name)
            .peekable();
        if found.peek().is_none() {
            return Err(format!("kafka has no listener named {name}"));
        }
        for listener in found {
            listener.advertised_host = host.clone();
            listener.advertised_port = Some(port);
        }
    }
    Ok(())
}

/// The data folder when none is given: under the user's data directory.
pub fn default_data_dir() -> Option<PathBuf> {
    let folders = directories::ProjectDirs::from("", "", "dlog")?;
    Some(folders.data_dir().to_owned())
}

/// A hint with the closest known name, as the end of a sentence; empty if none is close.
pub fn hint_for(name: &str) -> String {
    let wanted = name.replace(['-', '_'], ".").to_ascii_lowercase();
    if let Some(Served::Renamed(here)) = broker::find(&wanted).map(|def| def.served) {
        return format!("; the name here is {here}");
    }
    if let Some(instead) = instead_of(&wanted) {
        return format!("; {instead}");
    }
    if let Some(default) = default_of_topics(&wanted) {
        return format!("; it belongs to topics, and {default} sets its default");
    }
    if let Some(default) = default_of_topics(&format!("{wanted}.ms")) {
        return format!("; did you mean {default}?");
    }
    let names = SETTINGS.iter().map(|setting| setting.def.name);
    closest(&wanted, names).map_or_else(String::new, |name| format!("; did you mean {name}?"))
}

/// The replacement for one of Kafka's security settings that this server lacks.
pub fn instead_of(name: &str) -> Option<&'static str> {
    const FILES: &str = "certificates and keys are PEM files in tls.dir";
    const REPLACEMENTS: [(&str, &str); 9] = [
        ("ssl.key", FILES),
        ("ssl.truststore.", FILES),
        (
            "listener.name.",
            "all listeners have the same settings, and the certificate in tls.dir",
        ),
        (
            "sasl.jaas.",
            "`dlog user add` creates users, and dlog.admin.file the first one",
        ),
        (
            "sasl.kerberos.",
            "Kerberos is not supported: use SCRAM, tokens or certificates",
        ),
        (
            "delegation.token.",
            "delegation tokens are not supported: use SCRAM or OAUTHBEARER",
        ),
        (
            "authorizer.",
            "ACLs are built in, and `dlog acl mode` turns them on",
        ),
        (
            "security.inter.broker.",
            "peer.security protects the connections between nodes",
        ),
        (
            "sasl.mechanism.",
            "nodes authenticate each other with certificates: see peer.security",
        ),
    ];
    let found = REPLACEMENTS
        .iter()
        .find(|(prefix, _)| name.starts_with(prefix));
    found.map(|(_, instead)| *instead)
}

/// The same as [`hint_for`] for an environment variable.
pub fn hint_for_variable(variable: &str) -> String {
    let names: Vec<String> = SETTINGS.iter().map(Setting::variable).collect();
    let found = closest(variable, names.iter().map(String::as_str));
    found.map_or_else(String::new, |name| format!("; did you mean {name}?"))
}

/// Addresses to listen on: `[NAME://]host:port`, separated by commas.
///
/// # Errors
/// Why the value is refused.
pub fn listeners(value: &str) -> Result<Vec<ListenerConfig>, String> {
    let mut listeners: Vec<ListenerConfig> = Vec::new();
    for (at, one) in split_list(value).enumerate() {
        let (name, address) = match one.split_once("://") {
            Some((name, address)) => (name.to_owned(), address),
            None if at == 0 => ("PLAINTEXT".to_owned(), one),
            None => (format!("PLAINTEXT_{}", at + 1), one),
        };
        check_listener_name(&name)?;
        if name == PEER_LISTENER {
            return Err(format!(
                "the listener name {name} is reserved for the other nodes: use --peer"
            ));
        }
        if listeners.iter().any(|other| other.name == name) {
            return Err(format!("the listener {name} is given twice"));
        }
        // A host with several addresses is one listener on all of them.
        listeners.extend(
            addresses_of(address)?
                .into_iter()
                .map(|bind| ListenerConfig {
                    name: name.clone(),
                    bind,
                    advertised_host: None,
                    advertised_port: None,
                }),
        );
    }
    if listeners.is_empty() {
        Err("at least one address is needed".to_owned())
    } else {
        Ok(listeners)
    }
}

/// Checks an address of `--join`. Its host need not be known yet.
fn peer_address(address: &str) -> Result<(), String> {
    let parts = address.rsplit_once(':');
    let is_right = parts.is_some_and(|(host, port)| {
        !host.is_empty() && !host.contains('/') && port.parse().is_ok_and(|port: u16| port > 0)
    });
    match is_right {
        true => Ok(()),
        false => Err(format!(
            "{address} is not the address of a node: give the host and port of its --peer, such as node1:9093"
        )),
    }
}

/// The listener for other nodes.
fn peer_listener(address: &str) -> Result<ListenerConfig, String> {
    Ok(ListenerConfig {
        name: PEER_LISTENER.to_owned(),
        bind: address_of(address)?,
        advertised_host: None,
        advertised_port: None,
    })
}

/// Advertised addresses: `NAME://host:port`, separated by commas. Clients cannot connect to 0.0.0.0 or ::, so the host is `None`
/// for them.
///
/// # Errors
/// Why the value is refused.
pub fn advertised(value: &str) -> Result<Vec<(String, Option<String>, u16)>, String> {
    let one = |text: &str| {
        let expected = || format!("{text} is not NAME://host:port");
        let (name, address) = text.split_once("://").unwrap_or(("PLAINTEXT", text));
        let (host, port) = address.rsplit_once(':').ok_or_else(expected)?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let port = port
            .parse()
            .ok()
            .filter(|&port| port != 0)
            .ok_or_else(expected)?;
        check_listener_name(name)?;
        let ip = host.parse::<IpAddr>();
        if host.is_empty() {
            return Err(expected());
        }
        let is_host = !ip.is_ok_and(|ip| ip.is_unspecified());
        Ok((name.to_owned(), is_host.then(|| host.to_owned()), port))
    };
    split_list(value).map(one).collect()
}

fn check_listener_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if name.is_empty() || !name.chars().all(is_allowed) {
        return Err(format!(
            "{name:?} is not a listener name: use alphanumeric characters, _ and -"
        ));
    }
    Ok(())
}

/// The first address of `host:port`.
fn address_of(text: &str) -> Result<SocketAddr, String> {
    Ok(addresses_of(text)?[0])
}

/// All addresses of `host:port`, each once; at least one. An empty host means all interfaces.
fn addresses_of(text: &str) -> Result<Vec<SocketAddr>, String> {
    if let Ok(address) = text.parse() {
        return Ok(vec![address]);
    }
    if let Some(Ok(port)) = text.strip_prefix(':').map(str::parse::<u16>) {
        let hosts = [
            IpAddr::from(Ipv4Addr::UNSPECIFIED),
            Ipv6Addr::UNSPECIFIED.into(),
        ];
        return Ok(hosts.map(|host| SocketAddr::new(host, port)).to_vec());
    }
    let expected = |why: &str| format!("{text} is not host:port{why}");
    if !text.contains(':') {
        return Err(expected(""));
    }
    let port = text.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    if port.is_none_or(|port| port.is_err()) {
        return Err(expected(""));
    }
    let found = text
        .to_socket_addrs()
        .map_err(|error| format!("{UNRESOLVED} ({error})"))?;
    let mut addresses = Vec::new();
    for address in found {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    match addresses.is_empty() {
        true => Err(UNRESOLVED.to_owned()),
        false => Ok(addresses),
    }
}

/// The address of the HTTP, gRPC or registry port, `[tls://]host:port`, or `off`.
///
/// # Errors
/// Why the value is refused.
pub fn port_or_off(value: &str) -> Result<Option<PortAddress>, String> {
    if value == "off" {
        return Ok(None);
    }
    let (address, has_tls) = match value.strip_prefix(TLS_SCHEME) {
        Some(address) => (address, true),
        None => (value, false),
    };
    if address.contains("://") {
        return Err(format!(
            "{value} is not host:port, or {TLS_SCHEME}host:port for a port with TLS"
        ));
    }
    let address = address_of(address)?;
    Ok(Some(PortAddress {
        address,
        has_tls,
        may_use_other_port: false,
    }))
}

/// A level or directives of `tracing`.
///
/// # Errors
/// Why the value is refused.
pub fn log_level(value: &str) -> Result<String, String> {
    // `tracing` takes an unknown word as the name of a module that logs everything, and then all other modules log nothing. So a
    // misspelled level would silence the server.
    let is_strange = |word: &&str| {
        let is_level = word.parse::<LevelFilter>().is_ok();
        !(word.is_empty() || is_level || word.contains(['=', '[']) || word.starts_with("dlog"))
    };
    if let Some(word) = value.split(',').map(str::trim).find(is_strange) {
        return Err(format!(
            "{word} is not a log level: use off, error, warn, info, debug or trace, or directives like dlog_broker=debug,info"
        ));
    }
    let parsed = tracing_subscriber::EnvFilter::builder().parse(value);
    parsed
        .map(|_| value.to_owned())
        .map_err(|error| error.to_string())
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
