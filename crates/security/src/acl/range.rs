//! Ranges of IP addresses in ACLs (KIP-1276).

use std::fmt;
use std::net::IpAddr;

/// The addresses with a common prefix, such as `10.0.0.0/8`. A range has addresses of one family only.
///
/// As in Kafka, `10.1.2.3/8` includes the same addresses, and is listed and removed as it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AddressRange {
    address: IpAddr,
    prefix_bits: u8,
}

impl AddressRange {
    /// Reads `ADDRESS/BITS`. It refuses an IPv4 address in IPv6 form, because no caller has one.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/')?;
        let (address, prefix_bits): (IpAddr, u8) = (address.parse().ok()?, bits.parse().ok()?);
        let max_bits = if address.is_ipv4() { 32 } else { 128 };
        let is_valid =
            prefix_bits <= max_bits && !bits.starts_with('+') && address == address.to_canonical();
        is_valid.then_some(Self {
            address,
            prefix_bits,
        })
    }

    /// Whether the range has this address.
    #[must_use]
    pub fn includes(&self, host: IpAddr) -> bool {
        let common_bits = match (self.address, host) {
            (IpAddr::V4(own), IpAddr::V4(host)) => (own.to_bits() ^ host.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(host)) => (own.to_bits() ^ host.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= u32::from(self.prefix_bits)
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix_bits)
    }
}

#[cfg(test)]
mod tests {
    use crate::acl::AclHost;

    #[test]
    fn a_range_has_its_first_and_last_address_and_one_family() {
        for (text, inside, outside) in [
            ("10.0.0.0/8", "10.0.0.0", "9.255.255.255"),
            ("10.1.2.3/8", "10.255.255.255", "11.0.0.0"),
            ("10.0.0.128/25", "10.0.0.128", "10.0.0.127"),
            ("10.0.0.4/32", "10.0.0.4", "10.0.0.5"),
            ("0.0.0.0/0", "255.255.255.255", "::1"),
            ("2001:db8::/32", "2001:db8:ffff::1", "2001:db9::"),
            ("::1/128", "::1", "::"),
            ("::/0", "ffff::", "10.0.0.1"),
        ] {
            let range: AclHost = text.parse().unwrap();
            assert_eq!(range.to_string(), text);
            assert!(range.includes(inside.parse().unwrap()), "{text}");
            assert!(!range.includes(outside.parse().unwrap()), "{text}");
        }
    }

    #[test]
    fn other_forms_are_refused() {
        let texts = "10.0.0.0/33 ::/129 ::/256 ::/ /8 10/8 ::/+8 ::/-1 ::/8/8 */0 db/8 ::ffff:10.0.0.0/104 10.0.0.0/255.0.0.0";
        for text in texts.split(' ') {
            text.parse::<AclHost>().expect_err(text);
        }
    }
}
