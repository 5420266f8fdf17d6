//! Translates `listeners`, `advertised.listeners` and the map of their protocols.

use dlog_broker_node::config::PEER_LISTENER;
use dlog_metadata::configs::split_list;

use super::{ConfigError, Given, KafkaSettings, Translated, refuse};

/// The listener of a broker without the setting.
const DEFAULT_LISTENERS: &str = "PLAINTEXT://:9092";

const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// A listener of Kafka.
#[derive(Debug)]
pub(super) struct Listener {
    /// The name in Kafka's settings, in upper case.
    pub(super) name: String,
    /// The protocol of its clients; `None` for a listener of the controller, which is not opened.
    pub(super) protocol: Option<String>,
}

impl Listener {
    /// Whether its clients log in.
    pub(super) fn has_login(&self) -> bool {
        self.protocol
            .as_ref()
            .is_some_and(|it| it.starts_with("SASL"))
    }
}

/// `NAME://host:port`. The host may be empty.
#[derive(Clone)]
struct Address {
    name: String,
    host: String,
    port: u16,
}

fn addresses(given: &Given) -> Result<Vec<Address>, ConfigError> {
    let parse = |text: &str| {
        let (name, address) = text.split_once("://")?;
        let (host, port) = address.rsplit_once(':')?;
        Some(Address {
            name: name.to_ascii_uppercase(),
            host: host.to_owned(),
            port: port.parse().ok()?,
        })
    };
    let wrong = |text| refuse(given, format!("{text:?} is not NAME://host:port"));
    let all = split_list(&given.value).map(|text| parse(text).ok_or_else(|| wrong(text)));
    all.collect()
}

/// The addresses to listen on, if `listeners` is not set. The images of Apache and Confluent open the advertised ports.
fn implied(advertised: &Given, is_bitnami: bool) -> Result<Vec<Address>, ConfigError> {
    let value = if is_bitnami {
        DEFAULT_LISTENERS
    } else {
        &advertised.value
    };
    let given = Given {
        value: value.to_owned(),
        ..advertised.clone()
    };
    let mut bound = addresses(&given)?;
    bound.iter_mut().for_each(|address| address.host.clear());
    Ok(bound)
}

fn protocol_of(name: &str, map: Option<&Given>, origin: &Given) -> Result<String, ConfigError> {
    let entries = map.into_iter().flat_map(|map| split_list(&map.value));
    let mut entries = entries.filter_map(|entry| entry.split_once(':'));
    let mapped = entries.find(|(listener, _)| listener.trim().eq_ignore_ascii_case(name));
    let protocol = mapped.map_or(name, |(_, protocol)| protocol.trim());
    let protocol = protocol.to_ascii_uppercase();
    if !PROTOCOLS.contains(&&*protocol) {
        let protocols = PROTOCOLS.join(", ");
        let reason = format!(
            "the listener {name} has no protocol: give it one of {protocols} in listener.security.protocol.map"
        );
        return Err(refuse(map.unwrap_or(origin), reason));
    }
    Ok(protocol)
}

/// The name of a listener in this server, which reserves some names.
fn own_name(name: &str, protocol: &str) -> String {
    if name == PEER_LISTENER || (PROTOCOLS.contains(&name) && name != protocol) {
        format!("{name}_LISTENER")
    } else {
        name.to_owned()
    }
}

/// The advertised address of a listener, if it is not the bound one. As in Kafka, an empty host is the name of the machine.
fn advertised_as(bound: &Address, advertised: &[Address], host_name: &str) -> Option<String> {
    let named = advertised.iter().find(|address| address.name == bound.name);
    let Address { host, port, .. } = named.unwrap_or(bound);
    let host = if host.is_empty() { host_name } else { host };
    (*port != 0).then(|| format!("{host}:{port}"))
}

/// Sets `kafka`, `advertised.listeners` and the map of protocols. Returns all listeners, or none if no setting names one.
pub(super) fn translate(
    settings: &mut KafkaSettings,
    host_name: &str,
    result: &mut Translated,
) -> Result<Vec<Listener>, ConfigError> {
    let (listeners, advertised) = (
        settings.take("listeners"),
        settings.take("advertised.listeners"),
    );
    let (bound, given) = match (&listeners, &advertised) {
        (Some(given), _) => (addresses(given)?, given),
        (None, Some(given)) => (implied(given, settings.is_bitnami)?, given),
        (None, None) => return Ok(Vec::new()),
    };
    let map = settings.take("listener.security.protocol.map");
    let controllers = settings.take("controller.listener.names");
    let controllers = controllers.map(|names| names.value).unwrap_or_default();
    let is_of_controller =
        |name: &str| split_list(&controllers).any(|it| it.eq_ignore_ascii_case(name));
    let published = advertised
        .as_ref()
        .map(addresses)
        .transpose()?
        .unwrap_or_default();
    let is_known = |name: &str| is_of_controller(name) || bound.iter().any(|it| it.name == name);
    if let Some(Address { name, .. }) = published.iter().find(|it| !is_known(&it.name)) {
        let reason = format!("{name} is advertised, but listeners has no listener of that name");
        return Err(refuse(given, reason));
    }
    let (mut all, mut binds, mut names, mut protocols) = (vec![], vec![], vec![], vec![]);
    for address in &bound {
        let name = address.name.clone();
        if is_of_controller(&name) {
            all.push(Listener {
                name,
                protocol: None,
            });
            continue;
        }
        let protocol = protocol_of(&name, map.as_ref(), given)?;
        let own = own_name(&name, &protocol);
        let shares_port = |other: &Address| other.port == address.port && other.name != name;
        // In Java, 0.0.0.0 includes the IPv6 addresses. Kafka also lets an IPv4 and an IPv6 listener share a port (KIP-797).
        let host = match address.host.as_str() {
            "" | "0.0.0.0" if address.port != 0 && bound.iter().any(shares_port) => "0.0.0.0",
            "0.0.0.0" => "",
            host => host,
        };
        binds.push(format!("{own}://{host}:{}", address.port));
        names.extend(
            advertised_as(address, &published, host_name).map(|at| format!("{own}://{at}")),
        );
        protocols.push(format!("{own}:{protocol}"));
        all.push(Listener {
            name,
            protocol: Some(protocol),
        });
    }
    result.set("kafka", binds.join(","), &given.origin);
    result.set(
        "listener.security.protocol.map",
        protocols.join(","),
        &given.origin,
    );
    if !names.is_empty() {
        let origin = &advertised.as_ref().unwrap_or(given).origin;
        result.set("advertised.listeners", names.join(","), origin);
    }
    Ok(all)
}
