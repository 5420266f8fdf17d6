//! The setting `max.connections.per.ip.overrides`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// The limits of connections for single addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressLimits(BTreeMap<IpAddr, u32>);

/// An invalid entry of [`AddressLimits`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not ADDRESS:COUNT, such as 10.0.0.5:200; the server does not resolve host names")]
pub struct AddressLimitError(String);

impl AddressLimits {
    /// The limit of an address, if it has its own.
    #[must_use]
    pub fn of(&self, address: IpAddr) -> Option<u32> {
        self.0.get(&address.to_canonical()).copied()
    }
}

/// Reads an IP address, which may stand in brackets. `::ffff:10.0.0.5` becomes 10.0.0.5.
pub(crate) fn parse_address(text: &str) -> Option<IpAddr> {
    let inner = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    Some(inner.unwrap_or(text).parse::<IpAddr>().ok()?.to_canonical())
}

impl FromStr for AddressLimits {
    type Err = AddressLimitError;

    fn from_str(value: &str) -> Result<Self, AddressLimitError> {
        let mut limits = BTreeMap::new();
        for entry in value.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let wrong = || AddressLimitError(entry.to_owned());
            let (host, count) = entry.rsplit_once(':').ok_or_else(wrong)?;
            let count: u32 = count.trim().parse().map_err(|_| wrong())?;
            let addresses = match host.trim() {
                "localhost" => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
                host => vec![parse_address(host).ok_or_else(wrong)?],
            };
            limits.extend(addresses.into_iter().map(|address| (address, count)));
        }
        Ok(Self(limits))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_an_address_finds_its_limit() {
        let limits: AddressLimits = " 10.0.0.5 : 7,[fd00::1]:0, fd00:0::2:9,localhost:3,"
            .parse()
            .unwrap();
        let found = ["::ffff:10.0.0.5", "fd00::1", "fd00::2", "::1", "10.0.0.6"]
            .map(|it| limits.of(it.parse().unwrap()));
        assert_eq!(found, [Some(7), Some(0), Some(9), Some(3), None]);
        for wrong in [
            "10.0.0.5",
            "10.0.0.5:-1",
            "app.example:5",
            ":5",
            "10.0.0.0/8:5",
        ] {
            assert!(wrong.parse::<AddressLimits>().is_err(), "{wrong}");
        }
    }
}
