//! The configuration that a server is started with.

use std::net::SocketAddr;
use std::path::PathBuf;

use dlog_metadata::MetadataImage;
use dlog_metadata::configs::broker::{self, BrokerValues};
use dlog_metadata::configs::topic::TopicValues;
use dlog_metadata::configs::{Section, StaticConfigs};
use dlog_storage::FlushPolicy;

use crate::error::{BrokerError, Result};
use crate::settings::flush_policy;

/// The name of the listener for other nodes. It is not advertised to clients.
pub const PEER_LISTENER: &str = "PEER";

/// The beginning of the settings `http` and `grpc` for a port that speaks TLS.
pub const TLS_SCHEME: &str = "tls://";

/// One address that the server listens on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerConfig {
    /// Name. Only the addresses of one listener share it.
    pub name: String,
    /// Address to bind; port 0 takes a free one.
    pub bind: SocketAddr,
    /// Advertised host, to which clients connect. By default the bound address, or `localhost` when that is unspecified
    /// (0.0.0.0 or ::).
    pub advertised_host: Option<String>,
    /// Advertised port, to which clients connect. By default the bound port.
    pub advertised_port: Option<u16>,
}

impl ListenerConfig {
    /// Whether the host under which others reach it is neither configured nor part of the bound address.
    pub fn has_no_host(&self) -> bool {
        self.advertised_host.is_none() && self.bind.ip().is_unspecified()
    }
}

/// The protocol of a listener, with Kafka's names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// Without TLS and without a login.
    #[default]
    Plaintext,
    /// TLS.
    Ssl,
    /// A login without TLS.
    SaslPlaintext,
    /// TLS, then a login.
    SaslSsl,
}

impl Protocol {
    const ALL: [Self; 4] = [
        Self::Plaintext,
        Self::Ssl,
        Self::SaslPlaintext,
        Self::SaslSsl,
    ];

    /// The name in settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Whether connections are encrypted.
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients log in.
    pub fn has_login(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }

    /// The protocol of the listener with this name. A listener that has the name of a protocol uses it. Others are in
    /// `listener.security.protocol.map`, and may be missing there only on a server without any setting of [`Section::Security`].
    /// *A typing error such as `SASL_SLL` never opens a port without a login.*
    ///
    /// # Errors
    /// The reason why the listener has no protocol, and the solution.
    pub fn of_listener(name: &str, settings: &StaticConfigs) -> std::result::Result<Self, String> {
        let security = BrokerValues::given(settings).security;
        let mut mapped = None;
        for entry in &security.listener_security_protocol_map {
            let parts = entry.split_once(':');
            let parts = parts.and_then(|(listener, protocol)| {
                Some((listener.trim(), Self::named(protocol.trim())?))
            });
            let (listener, protocol) = parts.ok_or_else(|| {
                format!(
                    "{entry} is not NAME:PROTOCOL; the protocols are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL"
                )
            })?;
            if listener.eq_ignore_ascii_case(name) {
                mapped = Some(protocol);
            }
        }
        match (Self::named(name), mapped) {
            (Some(own), Some(other)) if own != other => Err(format!(
                "the listener {name} has the name of a protocol, and cannot use {}: give it another name",
                other.name()
            )),
            (Some(protocol), _) | (None, Some(protocol)) => Ok(protocol),
            (None, None) if is_own_name(name) => Ok(Self::Plaintext),
            (None, None) => {
                let is_set = |name: &String| {
                    broker::find(name).is_some_and(|def| def.section == Section::Security)
                };
                let looks_secure = ["SSL", "SASL"]
                    .iter()
                    .any(|part| name.to_ascii_uppercase().contains(part));
                match looks_secure || settings.keys().any(is_set) {
                    true => Err(format!(
                        "the listener {name} has no protocol: add {name}:SASL_SSL, or another one of PLAINTEXT, SSL and SASL_PLAINTEXT"
                    )),
                    false => Ok(Self::Plaintext),
                }
            }
        }
    }
}

/// As [`Protocol::of_listener`], for the start of the server.
///
/// # Errors
/// [`BrokerError::Config`].
pub fn protocol(listener: &str, settings: &StaticConfigs) -> Result<Protocol> {
    Protocol::of_listener(listener, settings).map_err(|reason| BrokerError::Config {
        name: "listener.security.protocol.map",
        reason,
    })
}

/// The value of `peer.security` with which nodes use TLS, and accept connections without it.
pub const MIGRATE: &str = "migrate";

/// Whether the server gives this name to a listener without one.
fn is_own_name(name: &str) -> bool {
    let number = name.strip_prefix("PLAINTEXT_");
    number.is_some_and(|number| number.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The configuration that a `Broker` is started with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerConfig {
    /// Folder of all data; created when missing, owned by one process at a time.
    pub data_dir: PathBuf,
    /// Addresses to listen on; at least one. Neighbours with the same name and port are one listener on several addresses.
    pub listeners: Vec<ListenerConfig>,
    /// The peer port, for other nodes. Without it this node is the only one of its cluster.
    pub peer: Option<ListenerConfig>,
    /// Peer addresses of the cluster that an empty data folder founds or joins, `HOST:PORT`, the same on every node.
    pub join: Vec<String>,
    /// All other settings, by the names of [`dlog_metadata::configs::broker`]. Missing ones have their defaults.
    pub settings: StaticConfigs,
}

/// Kafka's authorization rules that test suites rely on, but that are unsafe in production. No setting enables them.
#[derive(Clone, Copy, Debug, Default)]
pub struct DevelopmentAccess {
    /// Whether `allow.everyone.if.no.acl.found` also covers changes of users, ACLs and the access mode.
    pub follows_kafka: bool,
    /// Whether unauthenticated clients are super users.
    pub is_anonymous_super_user: bool,
}

impl DevelopmentAccess {
    /// Whether the HTTP and gRPC ports accept unauthenticated clients while ACLs are enforced.
    pub fn admits_anonymous(self, access: &dlog_security::AccessSettings) -> bool {
        self.is_anonymous_super_user || self.follows_kafka && access.allow_everyone_if_no_acl_found
    }
}

impl BrokerConfig {
    /// Sets one setting; the start checks name and value.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "numbers read better than references to them"
    )]
    pub fn set(&mut self, name: &str, value: impl ToString) {
        self.settings.insert(name.to_owned(), value.to_string());
    }

    /// Whether a listener for clients has such a protocol.
    pub fn has_listener(&self, is_wanted: impl Fn(Protocol) -> bool) -> bool {
        self.listeners.iter().any(|listener| {
            Protocol::of_listener(&listener.name, &self.settings).is_ok_and(&is_wanted)
        })
    }

    /// Whether there is a peer port with TLS.
    #[doc(hidden)]
    pub fn has_peer_tls(&self) -> bool {
        let security = BrokerValues::given(&self.settings).security.peer_security;
        self.peer.is_some() && matches!(&*security, MIGRATE | "tls")
    }

    /// Whether a listener serves clients that have neither a login nor a certificate.
    pub fn admits_anonymous(&self) -> bool {
        let client_auth = BrokerValues::given(&self.settings).security.ssl_client_auth;
        self.has_listener(|protocol| {
            protocol == Protocol::Plaintext
                || (protocol == Protocol::Ssl && client_auth != "required")
        })
    }

    /// Whether clients of a listener with this protocol say who they are: with a login, or with a certificate.
    pub fn authenticates(&self, protocol: Protocol) -> bool {
        let client_auth = BrokerValues::given(&self.settings).security.ssl_client_auth;
        protocol.has_login() || (protocol == Protocol::Ssl && client_auth != "none")
    }

    /// The flush policy of topics without settings of their own, before the server knows any metadata.
    pub fn flush_policy(&self) -> FlushPolicy {
        let any_topic = TopicValues::resolve(None, &MetadataImage::default(), -1, &self.settings);
        let server = BrokerValues::given(&self.settings);
        flush_policy(&any_topic, &server.topics.log_flush)
    }
}

impl Default for BrokerConfig {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::from("data"),
            listeners: vec![ListenerConfig {
                name: "PLAINTEXT".to_owned(),
                bind: SocketAddr::from(([127, 0, 0, 1], 9092)),
                advertised_host: None,
                advertised_port: None,
            }],
            peer: None,
            join: Vec::new(),
            settings: StaticConfigs::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_protocol_opens_no_port() {
        let map = "listener.security.protocol.map";
        let of = |name: &str, settings: &[(&str, &str)]| {
            let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            Protocol::of_listener(name, &settings.iter().map(own).collect())
        };
        for (name, settings, protocol) in [
            ("SASL_SSL", &[][..], Protocol::SaslSsl),
            ("SSL", &[], Protocol::Ssl),
            ("sasl_ssl", &[], Protocol::SaslSsl),
            ("INSIDE", &[], Protocol::Plaintext),
            ("PLAINTEXT_2", &[("tls.dir", "/tls")], Protocol::Plaintext),
            (
                "INSIDE",
                &[(map, "X:SSL, INSIDE:SASL_PLAINTEXT")],
                Protocol::SaslPlaintext,
            ),
        ] {
            assert_eq!(of(name, settings), Ok(protocol), "{name}");
        }
        for (name, settings, reason) in [
            ("SASL_SLL", &[][..], "add SASL_SLL:SASL_SSL"),
            ("sasl_sll", &[], "has no protocol"),
            ("INSIDE", &[("tls.dir", "/tls")], "has no protocol"),
            (
                "INSIDE",
                &[(map, "INSIDE:SASL_SLL")],
                "is not NAME:PROTOCOL",
            ),
            ("SSL", &[(map, "SSL:PLAINTEXT")], "give it another name"),
        ] {
            let error = of(name, settings).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn kafkas_flush_settings_determine_the_flush_policy() {
        for (name, value, policy) in [
            ("log.flush", "always", FlushPolicy::Always),
            ("log.flush", "os", FlushPolicy::Os),
            ("log.flush.interval.messages", "0", FlushPolicy::Always),
            ("log.flush.interval.messages", "1", FlushPolicy::Always),
            ("log.flush.interval.messages", "9", FlushPolicy::Messages(9)),
            ("log.flush.interval.ms", "0", FlushPolicy::Always),
        ] {
            let mut config = BrokerConfig::default();
            config.set(name, value);
            assert_eq!(config.flush_policy(), policy, "{name}={value}");
        }
        assert_eq!(BrokerConfig::default().flush_policy(), FlushPolicy::Always);
    }
}
