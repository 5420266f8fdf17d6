//! The addresses that a node may connect to for its clients. Pure.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::without_listener_name;

/// Hosts and networks, with their ports. *Link-local addresses are never allowed*: clouds serve their keys there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allowlist(Vec<(Hosts, RangeInclusive<u16>)>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Hosts {
    /// A name in lower case.
    Name(String),
    /// The names with this ending, which begins with a dot.
    Domain(String),
    /// An address, and the number of its bits that count.
    Network(IpAddr, u32),
}

/// An entry of an allowlist cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not HOST:PORT, *.DOMAIN:PORT or NETWORK/BITS:PORT; PORT may be a range such as 9092-9094, or *"
)]
pub struct InvalidEntry(String);

impl Allowlist {
    /// Returns the list that allows all ports of this machine's loopback addresses.
    pub fn loopback() -> Self {
        let networks = [
            Hosts::Network([127, 0, 0, 0].into(), 8),
            Hosts::Network(1_u128.to_be_bytes().into(), 128),
        ];
        Self(networks.map(|hosts| (hosts, 1..=u16::MAX)).into())
    }

    /// Whether a connection may go to an address. `host` is the name or the text that was resolved to it.
    pub fn allows(&self, host: &str, address: SocketAddr) -> bool {
        let (ip, host) = (address.ip().to_canonical(), normal_name(host));
        let is_link_local = match ip {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        let has = |hosts: &Hosts| match hosts {
            Hosts::Name(name) => *name == host,
            Hosts::Domain(ending) => host.ends_with(ending) && host.parse::<IpAddr>().is_err(),
            Hosts::Network(network, bits) => is_in(ip, *network, *bits),
        };
        !is_link_local
            && !ip.is_unspecified()
            && self
                .0
                .iter()
                .any(|(hosts, ports)| ports.contains(&address.port()) && has(hosts))
    }
}

fn normal_name(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}

fn is_in(ip: IpAddr, network: IpAddr, bits: u32) -> bool {
    match (ip, network) {
        (IpAddr::V4(ip), IpAddr::V4(network)) => {
            (ip.to_bits() ^ network.to_bits()).leading_zeros() >= bits
        }
        (IpAddr::V6(ip), IpAddr::V6(network)) => {
            (ip.to_bits() ^ network.to_bits()).leading_zeros() >= bits
        }
        _ => false,
    }
}

impl FromStr for Allowlist {
    type Err = InvalidEntry;

    fn from_str(text: &str) -> Result<Self, InvalidEntry> {
        let entries = text.split(|letter: char| letter == ',' || letter.is_whitespace());
        let entries = entries.filter(|entry| !entry.is_empty()).map(|entry| {
            let (hosts, ports) = without_listener_name(entry)
                .rsplit_once(':')
                .unwrap_or_default();
            parse_hosts(hosts)
                .zip(parse_ports(ports))
                .ok_or_else(|| InvalidEntry(entry.to_owned()))
        });
        entries.collect::<Result<_, _>>().map(Self)
    }
}

fn parse_ports(text: &str) -> Option<RangeInclusive<u16>> {
    if text == "*" {
        return Some(1..=u16::MAX);
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|ports| !ports.is_empty())
}

fn parse_hosts(text: &str) -> Option<Hosts> {
    let bare = text.replace(['[', ']'], "");
    let (address, bits) = bare
        .split_once('/')
        .map_or((&*bare, None), |(address, bits)| (address, Some(bits)));
    if let Ok(address) = address.parse::<IpAddr>() {
        let all = if address.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Some(all), |bits| bits.parse().ok())?;
        return (bits <= all).then_some(Hosts::Network(address, bits));
    }
    let (name, is_plain) = (normal_name(text), |letter: char| {
        letter.is_ascii_alphanumeric() || "-_.".contains(letter)
    });
    match name.strip_prefix('*') {
        Some(ending) => (ending.starts_with('.') && ending.chars().all(is_plain))
            .then(|| Hosts::Domain(ending.to_owned())),
        None => (!name.is_empty() && name.chars().all(is_plain)).then_some(Hosts::Name(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_needs_an_entry_with_its_port() {
        let list = "SASL_SSL://Kafka-1.example:9092, *.old.example:9092-9094 10.1.0.0/16:*,[2001:db8::]/32:9092, 169.254.0.0/16:*, [::]/0:1";
        let list: Allowlist = list.parse().unwrap();
        for (host, address, is_allowed) in [
            ("kafka-1.EXAMPLE.", "192.0.2.1:9092", true),
            ("kafka-1.example", "192.0.2.1:9093", false),
            ("b.old.example", "192.0.2.1:9094", true),
            ("bold.example", "192.0.2.1:9094", false),
            ("any", "10.1.255.3:1", true),
            ("any", "[::ffff:10.1.0.1]:80", true),
            ("any", "10.2.0.1:9092", false),
            ("any", "[2001:db8:1::1]:9092", true),
            ("localhost", "127.0.0.1:9092", false),
            ("kafka-1.example", "169.254.1.1:9092", false),
            ("kafka-1.example", "[::ffff:169.254.1.1]:9092", false),
            ("kafka-1.example", "0.0.0.0:9092", false),
            ("any", "[fe80::1]:1", false),
        ] {
            assert_eq!(
                list.allows(host, address.parse().unwrap()),
                is_allowed,
                "{host} {address}"
            );
        }
    }

    #[test]
    fn loopback_has_both_families_and_nothing_else() {
        let allows =
            |address: &str| Allowlist::loopback().allows("localhost", address.parse().unwrap());
        assert!(allows("127.3.0.1:9") && allows("[::1]:9"));
        assert!(!allows("128.0.0.1:9") && !allows("[::]:9") && !allows("[::3]:9"));
    }

    #[test]
    fn a_wrong_entry_is_named() {
        for entry in [
            "kafka",
            ":9092",
            "*:9092",
            "a:0x",
            "a:9-1",
            "10.0.0.0/33:1",
            "a/8:1",
            "SSL://a",
        ] {
            assert_eq!(
                format!("a:1,{entry}").parse::<Allowlist>(),
                Err(InvalidEntry(entry.to_owned()))
            );
        }
    }
}
