//! Decides which requests reach the page and its API. Metrics and health do not pass these checks.
//!
//! A foreign web page can make a browser send requests to this port. `Origin` reveals such a request. `Host` reveals a page whose
//! own name resolves to this machine (DNS rebinding).

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, Version, header};

/// The entry of `console.hosts` that stands for all names that no public DNS has.
const LOCAL_NAMES: &str = "<local>";

/// The endings of those names. Names without a dot are local too.
const LOCAL_DOMAINS: [&str; 3] = [".internal", ".local", ".localhost"];

/// The browsers that may open the console: `console.access`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reach {
    /// Those on this machine.
    #[default]
    Local,
    /// All that reach the port.
    Open,
    /// None.
    Off,
}

/// The settings of the console.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// `console.access`.
    pub reach: Reach,
    /// `console.read.only`.
    pub is_read_only: bool,
    /// `console.hosts`, as [`Access::host_name`] returns them.
    pub hosts: Vec<String>,
}

/// Why a request does not reach the console.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Denied {
    #[error("the console is turned off on this node")]
    Off,
    #[error("the console accepts only requests from the node's own machine")]
    Remote,
    #[error(
        "the console does not accept requests through a proxy, and this request contains the header {0}"
    )]
    Proxied(String),
    #[error(
        "the console does not accept requests through a proxy, and this request uses HTTP/1.0, as nginx does"
    )]
    OldVersion,
    #[error("the Host header is {0:?}, which is not a host name of this console")]
    Host(String),
    #[error("the request comes from the page {0:?}, which is not this console")]
    Origin(String),
}

impl Denied {
    /// The way out.
    pub(crate) fn help(&self) -> &'static str {
        match self {
            Self::Off => "Set console.access to local or open, and restart the node.",
            Self::Remote => {
                "Use a tunnel such as ssh -L 9644:127.0.0.1:9644 HOST, or set console.access=open."
            }
            Self::Proxied(_) | Self::OldVersion => {
                "Set console.access=open, and add the proxy's host name to console.hosts."
            }
            Self::Host(_) | Self::Origin(_) => {
                "If you use this host name for the console, add it to console.hosts."
            }
        }
    }
}

impl Access {
    /// The host name in an entry of `console.hosts`. The entry may have a port, or be a URL.
    ///
    /// # Errors
    /// The reason why it is no host name.
    pub fn host_name(entry: &str) -> Result<String, String> {
        if entry == LOCAL_NAMES {
            return Ok(entry.to_owned());
        }
        let rest = entry.split_once("://").map_or(entry, |(_, rest)| rest);
        let authority = rest.split('/').next().unwrap_or_default();
        let name = name_of(authority).filter(|name| !name.contains('*'));
        name.ok_or_else(|| format!("{entry:?} is not a host name such as console.example.com"))
    }

    /// Checks a request from an address.
    pub(crate) fn check(
        &self,
        peer: IpAddr,
        version: Version,
        headers: &HeaderMap,
    ) -> Result<(), Denied> {
        match self.reach {
            Reach::Off => return Err(Denied::Off),
            Reach::Local => check_local(peer, version, headers)?,
            Reach::Open => {}
        }
        let host = self.check_host(headers)?;
        match text(headers, &header::ORIGIN) {
            Some(origin) if !self.is_own(&origin, &host) => Err(Denied::Origin(origin)),
            _ => Ok(()),
        }
    }

    /// Checks that a request names this server, and returns its header `Host`.
    pub(crate) fn check_host(&self, headers: &HeaderMap) -> Result<String, Denied> {
        let host = text(headers, &header::HOST).unwrap_or_default();
        let takes_local_names = self.hosts.iter().any(|entry| entry == LOCAL_NAMES);
        let is_own = |name: String| {
            is_address(&name)
                || self.hosts.contains(&name)
                || (takes_local_names && is_local(&name))
        };
        if name_of(&host).is_some_and(is_own) {
            Ok(host)
        } else {
            Err(Denied::Host(host))
        }
    }

    /// Another port of the same machine is a foreign page. A proxy may change `Host`, so its names count with any port.
    fn is_own(&self, origin: &str, host: &str) -> bool {
        let Some((_, authority)) = origin.split_once("://") else {
            return false;
        };
        authority.eq_ignore_ascii_case(host)
            || name_of(authority).is_some_and(|name| self.hosts.contains(&name))
    }
}

fn text(headers: &HeaderMap, name: &header::HeaderName) -> Option<String> {
    Some(String::from_utf8_lossy(headers.get(name)?.as_bytes()).into_owned())
}

/// Whether no page of the internet can have this name. The names of services in Compose are such names.
fn is_local(name: &str) -> bool {
    !name.contains('.') || LOCAL_DOMAINS.iter().any(|end| name.ends_with(end))
}

fn check_local(peer: IpAddr, version: Version, headers: &HeaderMap) -> Result<(), Denied> {
    if !peer.to_canonical().is_loopback() {
        return Err(Denied::Remote);
    }
    let is_of_proxy = |name: &&str| {
        ["forwarded", "via", "x-real-ip"].contains(name) || name.starts_with("x-forwarded-")
    };
    match headers.keys().map(|name| name.as_str()).find(is_of_proxy) {
        Some(name) => Err(Denied::Proxied(name.to_owned())),
        // By default nginx adds no header, but before version 1.29.7 it uses HTTP/1.0, which no browser does.
        None if version == Version::HTTP_10 => Err(Denied::OldVersion),
        None => Ok(()),
    }
}

/// The name in `host[:port]`, in lower case.
fn name_of(authority: &str) -> Option<String> {
    let parsed: Authority = authority.parse().ok()?;
    let name = parsed.host().trim_end_matches('.');
    (!name.is_empty() && !authority.contains('@')).then(|| name.to_ascii_lowercase())
}

/// Whether a name needs no DNS.
fn is_address(name: &str) -> bool {
    name == "localhost" || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(reach: Reach, peer: &str, fields: &[(&'static str, &str)]) -> Result<(), Denied> {
        let access = Access {
            reach,
            hosts: vec![Access::host_name("https://Tools.example.com:8443/dlog/").unwrap()],
            ..Access::default()
        };
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.insert(*name, value.parse().unwrap());
        }
        access.check(peer.parse().unwrap(), Version::HTTP_11, &headers)
    }

    #[test]
    fn local_means_this_machine_without_a_proxy() {
        let host = ("host", "localhost:9644");
        for peer in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
            assert_eq!(check(Reach::Local, peer, &[host]), Ok(()));
        }
        assert_eq!(
            check(Reach::Local, "192.0.2.1", &[host]),
            Err(Denied::Remote)
        );
        assert_eq!(check(Reach::Open, "192.0.2.1", &[host]), Ok(()));
        assert_eq!(check(Reach::Off, "::1", &[host]), Err(Denied::Off));
        for name in ["forwarded", "via", "x-real-ip", "x-forwarded-for"] {
            let fields = [host, (name, "x")];
            let denied = Denied::Proxied(name.to_owned());
            assert_eq!(check(Reach::Local, "::1", &fields), Err(denied));
            assert_eq!(check(Reach::Open, "::1", &fields), Ok(()));
        }
    }

    #[test]
    fn only_addresses_and_listed_names_are_hosts() {
        let passes = |host| check(Reach::Open, "::1", &[("host", host)]).is_ok();
        for host in [
            "10.0.0.1",
            "[::1]:9644",
            "LOCALHOST.",
            "tools.example.com:1",
        ] {
            assert!(passes(host), "{host}");
        }
        for host in [
            "",
            "example.com",
            "localhost.example.com",
            "127.0.0.1.example.com",
            "a@localhost",
        ] {
            assert!(!passes(host), "{host}");
        }
        assert!(check(Reach::Open, "::1", &[]).is_err());
        assert!(Access::host_name("*.example.com").is_err());
    }

    #[test]
    fn local_names_are_hosts_but_no_origins() {
        let access = Access {
            reach: Reach::Open,
            hosts: vec![Access::host_name("<local>").unwrap()],
            ..Access::default()
        };
        for (host, origin, passes) in [
            ("kafka:9644", "http://kafka:9644", true),
            ("my_kafka", "http://my_kafka", true),
            (
                "host.docker.internal:1",
                "http://host.docker.internal:1",
                true,
            ),
            ("kafka:9644", "http://shop:3000", false),
            ("kafka:9644", "http://localhost:3000", false),
            ("example.com:9644", "http://example.com:9644", false),
            ("local.example.com", "http://local.example.com", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("host", host.parse().unwrap());
            headers.insert("origin", origin.parse().unwrap());
            let checked = access.check([192, 0, 2, 1].into(), Version::HTTP_11, &headers);
            assert_eq!(checked.is_ok(), passes, "{host} {origin}");
        }
        assert!(check(Reach::Open, "::1", &[("host", "kafka")]).is_err());
    }

    #[test]
    fn the_origin_is_the_host_with_its_port_or_a_listed_name() {
        let host = ("host", "127.0.0.1:9644");
        let passes = |origin| check(Reach::Open, "::1", &[host, ("origin", origin)]).is_ok();
        assert!(passes("http://127.0.0.1:9644") && passes("https://tools.example.com"));
        for origin in [
            "null",
            "",
            "http://127.0.0.1:3000",
            "http://localhost:9644",
            "https://example.com",
        ] {
            assert!(!passes(origin), "{origin}");
        }
    }
}
