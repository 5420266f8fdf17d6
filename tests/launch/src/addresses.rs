//! Ports and loopback addresses for servers that cannot use port 0, because they restart or name each other before they start.
//!
//! A reservation is a UDP socket on the reserved address. The system binds only one such socket, among all threads and processes
//! of a network namespace, and TCP can still use the port. A reservation lasts until its process ends.
//! `crates/console/web/ui/cluster.ts` reserves ports in the same way.

use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};
use std::ops::Range;

use anyhow::{Context, Result};

/// Below the ports of `dlog demo` and those of outgoing connections. Both could take the port of a server that is down.
const PORTS: Range<u16> = 12_000..19_000;

/// A reservation of this port on the first of the [`Hosts`] reserves all of them.
const HOSTS_PORT: u16 = PORTS.start - 1;

/// Number of random addresses that one reservation tries.
const MAX_TRIES: usize = 100;

/// Reserves a port of 127.0.0.1.
///
/// # Errors
/// When no port is free.
pub fn free_port() -> Result<u16> {
    let random = || SocketAddrV4::new(Ipv4Addr::LOCALHOST, rand::random_range(PORTS));
    Ok(reserve_any(random).context("no port is free")?.port())
}

/// The reserved loopback addresses 127.X.Y.1 to 127.X.Y.254, with all their ports.
#[derive(Clone, Copy, Debug)]
pub struct Hosts {
    first: Ipv4Addr,
}

impl Hosts {
    /// Reserves addresses for the nodes of one cluster.
    ///
    /// # Errors
    /// When the system has no free loopback addresses.
    pub fn reserve() -> Result<Self> {
        let random = || {
            let first = Ipv4Addr::new(127, rand::random_range(1..=u8::MAX), rand::random(), 1);
            SocketAddrV4::new(first, HOSTS_PORT)
        };
        let reserved = reserve_any(random).context("no loopback address is free")?;
        Ok(Self {
            first: *reserved.ip(),
        })
    }

    /// The address of a host. The first host is 0.
    ///
    /// # Panics
    /// When `host` is above 253.
    pub fn address(self, host: usize) -> Ipv4Addr {
        assert!(host < 254, "a cluster has at most 254 hosts");
        Ipv4Addr::from_bits(self.first.to_bits() + host as u32)
    }
}

fn reserve_any(random: fn() -> SocketAddrV4) -> Option<SocketAddrV4> {
    let mut candidates = std::iter::repeat_with(random).take(MAX_TRIES);
    candidates.find(|address| try_reserve(*address))
}

fn try_reserve(address: SocketAddrV4) -> bool {
    // UDP comes first: the check with TCP could block the restart of another test's server.
    let Ok(reservation) = UdpSocket::bind(address) else {
        return false;
    };
    let is_free = TcpListener::bind(address).is_ok();
    if is_free {
        std::mem::forget(reservation);
    }
    is_free
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_stays_reserved_while_its_server_is_down() {
        let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, free_port().unwrap());
        drop(TcpListener::bind(address).unwrap());
        assert!(!try_reserve(address));
    }

    #[test]
    fn the_port_of_another_program_is_not_free() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(!try_reserve(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)));
    }

    #[test]
    fn hosts_are_reserved_once() {
        let hosts = Hosts::reserve().unwrap();
        assert!(!try_reserve(SocketAddrV4::new(
            hosts.address(0),
            HOSTS_PORT
        )));
        let [_, x, y, _] = hosts.address(0).octets();
        assert_eq!(hosts.address(253), Ipv4Addr::new(127, x, y, 254));
    }
}
