//! Checks whether the settings of security fit each other, before the server opens a port.

use dlog_broker_node::config::{BrokerConfig, MIGRATE, Protocol, protocol};
use dlog_broker_node::error::{BrokerError, Result};
use dlog_metadata::configs::StaticConfigs;
use dlog_metadata::configs::broker::BrokerValues;
use dlog_metadata::{MetadataImage, MetadataRecord, commit_rules};
use dlog_security::AccessMode;

/// Checks the protocols of the listeners, and that no port lets strangers pass by the logins.
pub(super) fn check(config: &BrokerConfig) -> Result<()> {
    let Some((listener, _)) = authenticating(config)? else {
        return Ok(());
    };
    let values = BrokerValues::given(&config.settings);
    let wrong = |name, reason: String| Err(BrokerError::Config { name, reason });
    let peer = config.peer.as_ref();
    if let Some(peer) = peer.filter(|peer| !peer.bind.ip().is_loopback())
        && values.security.peer_security == "open"
    {
        return wrong(
            "peer.security",
            format!(
                "the listener {listener} authenticates clients, but everybody who reaches the peer port {} could read and change all metadata: set tls, or trusted-network if the network lets only nodes reach that port",
                peer.bind
            ),
        );
    }
    Ok(())
}

/// Checks the new `peer.security` of a running server. *The setting never promises more than the port does.*
pub(crate) fn check_reload(config: &BrokerConfig, settings: &StaticConfigs) -> Result<()> {
    let name = "peer.security";
    let mut next = config.clone();
    next.set(name, BrokerValues::given(settings).security.peer_security);
    if next.has_peer_tls() != config.has_peer_tls() {
        let reason = "turning TLS on or off for the peer port needs a restart".to_owned();
        return Err(BrokerError::Config { name, reason });
    }
    check(&next)
}

/// Warnings about settings that protect less than they seem to. They are steps on the way to a secured cluster.
pub(crate) fn gaps(config: &BrokerConfig, mode: AccessMode) -> Vec<&'static str> {
    let BrokerValues {
        security: values,
        server,
        ..
    } = BrokerValues::given(&config.settings);
    let has_other_ports = [server.http, server.grpc].iter().any(|port| port != "off");
    let is_readable = config.listeners.iter().any(|listener| {
        let protocol = Protocol::of_listener(&listener.name, &config.settings);
        protocol == Ok(Protocol::SaslPlaintext) && !listener.bind.ip().is_loopback()
    });
    let mut mechanisms = values.sasl_enabled_mechanisms.iter();
    let gaps = [
        (
            mode == AccessMode::Off && config.has_listener(|one| config.authenticates(one)),
            "clients authenticate, but every user has all permissions: `dlog acl mode` turns ACLs on",
        ),
        (
            mode != AccessMode::Off && values.peer_security == MIGRATE,
            "the peer port accepts connections without a certificate, and ACLs do not limit them: set peer.security=tls",
        ),
        (
            is_readable && mechanisms.any(|name| !name.starts_with("SCRAM")),
            "PLAIN and OAUTHBEARER send their secrets unencrypted on a SASL_PLAINTEXT listener: use SASL_SSL",
        ),
        (
            values.ssl_client_auth == "required"
                && (has_other_ports || config.has_listener(Protocol::has_login)),
            "ssl.client.auth=required applies only to listeners with the protocol SSL: SASL listeners and the HTTP and gRPC ports accept \
             a password or a token without a certificate",
        ),
    ];
    gaps.into_iter()
        .filter_map(|(is_open, text)| is_open.then_some(text))
        .collect()
}

/// A listener whose clients say who they are, if there is one.
fn authenticating(config: &BrokerConfig) -> Result<Option<(&str, Protocol)>> {
    let mut found = None;
    for listener in &config.listeners {
        let protocol = protocol(&listener.name, &config.settings)?;
        if config.authenticates(protocol) {
            found.get_or_insert((&*listener.name, protocol));
        }
    }
    Ok(found)
}

/// The metadata of a new cluster. If clients say who they are, their rights count from the beginning.
///
/// # Errors
/// When there would be no user who could create others.
pub(super) fn first_image(config: &BrokerConfig) -> Result<MetadataImage> {
    let mut image = MetadataImage::default();
    image.apply(&commit_rules::quorum_default())?;
    if let Some((listener, protocol)) = authenticating(config)? {
        let values = BrokerValues::given(&config.settings).security;
        if values.super_users.is_empty() {
            let users = match protocol.has_login() {
                true => "User:NAME, and dlog.admin.file to a file with NAME:PASSWORD",
                false => {
                    "User: and the subject of the administrator's certificate, such as User:CN=ops,O=Example"
                }
            };
            return Err(BrokerError::Config {
                name: "super.users",
                reason: format!(
                    "the listener {listener} authenticates clients, so a new cluster needs an administrator: set super.users to {users}"
                ),
            });
        }
        image.apply(&MetadataRecord::AccessModeChanged {
            mode: AccessMode::On,
        })?;
    }
    Ok(image)
}

#[cfg(test)]
mod tests {
    use dlog_broker_node::config::{ListenerConfig, PEER_LISTENER};

    use super::*;

    fn config(listener: &str, ip: [u8; 4], peer_security: &str) -> BrokerConfig {
        let named = |name: &str| ListenerConfig {
            name: name.to_owned(),
            bind: (ip, 0).into(),
            advertised_host: None,
            advertised_port: None,
        };
        let mut config = BrokerConfig {
            listeners: vec![named(listener)],
            peer: Some(named(PEER_LISTENER)),
            ..BrokerConfig::default()
        };
        config.set("peer.security", peer_security);
        config
    }

    #[test]
    fn logins_need_a_protected_peer_port_and_an_administrator() {
        for (listener, ip, peer_security, starts) in [
            ("SASL_SSL", [0; 4], "open", false),
            ("SASL_SSL", [127, 0, 0, 1], "open", true),
            ("SASL_SSL", [0; 4], "trusted-network", true),
            ("PLAINTEXT", [0; 4], "open", true),
        ] {
            let checked = check(&config(listener, ip, peer_security));
            assert_eq!(checked.is_ok(), starts, "{listener} {ip:?} {peer_security}");
        }
        let mut new = config("SASL_SSL", [0; 4], "tls");
        assert!(first_image(&new).is_err());
        new.set("super.users", "User:admin");
        assert_eq!(first_image(&new).unwrap().security().mode, AccessMode::On);
        let reserved = crate::startup::check(&config(PEER_LISTENER, [0; 4], "open"));
        assert!(reserved.unwrap_err().to_string().contains("reserved"));
    }

    #[test]
    fn a_reload_neither_turns_tls_on_nor_opens_the_peer_port() {
        for (from, to, is_applied) in [
            ("migrate", "tls", true),
            ("tls", "migrate", true),
            ("trusted-network", "tls", false),
            ("tls", "trusted-network", false),
            ("trusted-network", "open", false),
        ] {
            let [from, to] = [from, to].map(|value| config("SASL_SSL", [0; 4], value));
            assert_eq!(
                check_reload(&from, &to.settings).is_ok(),
                is_applied,
                "{to:?}"
            );
        }
    }

    #[test]
    fn ports_that_need_no_certificate_are_named() {
        for (listener, client_auth, http, is_named) in [
            ("SSL", "required", "off", false),
            ("SSL", "required", "127.0.0.1:9644", true),
            ("SASL_SSL", "required", "off", true),
            ("SASL_SSL", "requested", "127.0.0.1:9644", false),
        ] {
            let mut config = config(listener, [0; 4], "tls");
            config.set("ssl.client.auth", client_auth);
            config.set("http", http);
            let found = gaps(&config, AccessMode::On).concat();
            assert_eq!(
                found.contains("applies only to"),
                is_named,
                "{listener} {http}"
            );
        }
    }

    #[test]
    fn unfinished_security_is_named() {
        for (listener, peer_security, mode, gap) in [
            ("PLAINTEXT", "open", AccessMode::Off, ""),
            ("SASL_SSL", "tls", AccessMode::On, ""),
            ("SASL_SSL", "tls", AccessMode::Off, "has all permissions"),
            ("SASL_SSL", "migrate", AccessMode::On, "the peer port"),
            ("SASL_PLAINTEXT", "tls", AccessMode::On, "unencrypted"),
        ] {
            let mut config = config(listener, [0; 4], peer_security);
            config.set("sasl.enabled.mechanisms", "PLAIN");
            let found = gaps(&config, mode).concat();
            assert!(
                found.contains(gap) && found.is_empty() == gap.is_empty(),
                "{found}"
            );
        }
    }
}
