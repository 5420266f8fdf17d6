//! Chooses the listener whose address the command of `dlog dev -- COMMAND` receives.
//!
//! Kafka variables from a Compose file often advertise a container's name or a published port. A client on this machine could
//! bootstrap through such a listener, but could not use the address in its metadata.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use dlog_broker::config::Protocol;
use dlog_broker::{BrokerConfig, ListenerConfig};

const ADDED_LISTENER: &str = "DLOG_DEV_COMMAND";
const PROTOCOL_MAP: &str = "listener.security.protocol.map";

/// Returns the name of a listener that the command can use, preferably without TLS and authentication.
///
/// If necessary, this adds a loopback listener. It has the protocol of an existing one, so it bypasses no authentication.
pub fn choose_or_add(config: &mut BrokerConfig) -> Option<String> {
    let protocol_of = |it: &ListenerConfig| Protocol::of_listener(&it.name, &config.settings).ok();
    let protocol = if config.has_listener(|it| it == Protocol::Plaintext) {
        Protocol::Plaintext
    } else {
        protocol_of(config.listeners.first()?)?
    };
    let is_usable = |it: &&ListenerConfig| protocol_of(it) == Some(protocol) && is_reachable(it);
    if let Some(listener) = config.listeners.iter().find(is_usable) {
        return Some(listener.name.clone());
    }
    config.listeners.push(ListenerConfig {
        name: ADDED_LISTENER.to_owned(),
        bind: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        advertised_host: None,
        advertised_port: None,
    });
    let mut map = Vec::from_iter(config.settings.remove(PROTOCOL_MAP));
    map.push(format!("{ADDED_LISTENER}:{}", protocol.name()));
    config.set(PROTOCOL_MAP, map.join(","));
    Some(ADDED_LISTENER.to_owned())
}

/// Whether the advertised address certainly leads to the listener. Host names other than `localhost` may resolve to anything.
fn is_reachable(listener: &ListenerConfig) -> bool {
    let bound = listener.bind.ip();
    let is_host_right = match listener.advertised_host.as_deref() {
        None => true,
        Some("localhost") => bound.is_unspecified() || bound.is_loopback(),
        Some(host) => host
            .parse::<IpAddr>()
            .is_ok_and(|ip| ip == bound || ip.is_loopback() && bound.is_unspecified()),
    };
    let port = listener.bind.port();
    is_host_right && listener.advertised_port.is_none_or(|it| it == port)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::resolve::resolve;
    use crate::config::sources::{Given, Origin};

    #[test]
    fn the_command_gets_a_reachable_listener_with_the_weakest_existing_protocol() {
        use Protocol::{Plaintext, SaslPlaintext};
        for (advertised, protocols, expected) in [
            (
                "A://kafka:1,B://localhost:2",
                "A:PLAINTEXT,B:PLAINTEXT",
                ("B", Plaintext),
            ),
            (
                "A://127.0.0.1:1,B://[::1]:2",
                "A:SSL,B:PLAINTEXT",
                ("B", Plaintext),
            ),
            (
                "A://kafka:1,B://localhost:9",
                "A:PLAINTEXT,B:PLAINTEXT",
                (ADDED_LISTENER, Plaintext),
            ),
            (
                "A://kafka:1,B://kafka:2",
                "A:SASL_PLAINTEXT,B:SASL_SSL",
                (ADDED_LISTENER, SaslPlaintext),
            ),
        ] {
            let given = [
                ("data.dir", "data"),
                ("kafka", "A://:1,B://:2"),
                ("advertised.listeners", advertised),
                (PROTOCOL_MAP, protocols),
            ];
            let given = given.map(|(name, value)| Given {
                name: name.to_owned(),
                value: value.to_owned(),
                origin: Origin::Default,
            });
            let mut config = resolve(given.to_vec()).unwrap().server.broker;
            let name = choose_or_add(&mut config).unwrap();
            let protocol = Protocol::of_listener(&name, &config.settings).unwrap();
            assert_eq!((&*name, protocol), expected, "{advertised}");
        }
    }
}
