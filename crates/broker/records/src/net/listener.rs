//! Binds the sockets of listeners, and chooses the endpoints that are advertised for them.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use dlog_broker_node::config::{ListenerConfig, Protocol};
use dlog_broker_node::error::{BrokerError, Result};
use dlog_env::tls::{PlaintextPeers, TlsServer};
use dlog_env::{Listener, Net, Stream};
use dlog_metadata::Endpoint;

/// Maximum number of attempts to find a port that is free at all addresses of a host.
const MAX_PORT_ATTEMPTS: usize = 20;

/// A bound listener with the endpoint that is advertised to its clients.
#[derive(Debug)]
pub struct BoundListener {
    pub(super) socket: Arc<Listener>,
    /// Address that was bound, with the port that was taken.
    pub address: SocketAddr,
    /// The endpoint that is advertised to clients.
    pub endpoint: Arc<Endpoint>,
    /// The protocol of its connections.
    pub protocol: Protocol,
    /// The TLS of its connections, if they have it.
    pub tls: Option<TlsServer>,
    /// For the peer port: the nodes that may connect without TLS all the same.
    pub plaintext: Option<PlaintextPeers>,
}

impl BoundListener {
    /// The next connection.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        self.socket.accept().await
    }
}

/// Binds the listeners, and returns one group of sockets for each.
///
/// A host with several addresses is in `configs` once for each of them, under one name. They are one listener: they get the same port,
/// and one endpoint is advertised. Afterwards `configs` has one entry for each listener.
///
/// # Errors
/// [`BrokerError::Listen`] for the first address that is taken, or when none of a host belongs to this machine.
pub fn bind_all(net: &Net, configs: &mut Vec<ListenerConfig>) -> Result<Vec<Vec<BoundListener>>> {
    let same = |one: &ListenerConfig, other: &ListenerConfig| one.name == other.name;
    let bound = configs
        .chunk_by(same)
        .map(|addresses| bind_host(net, addresses));
    let bound: Vec<_> = bound.collect::<Result<_>>()?;
    *configs = bound.iter().map(|(config, _)| config.clone()).collect();
    Ok(bound.into_iter().map(|(_, sockets)| sockets).collect())
}

/// Binds the addresses of one host. Returns the first that works with its settings.
fn bind_host(
    net: &Net,
    addresses: &[ListenerConfig],
) -> Result<(ListenerConfig, Vec<BoundListener>)> {
    let takes_any_port = addresses.iter().any(|config| config.bind.port() == 0);
    let mut tries = 1..=MAX_PORT_ATTEMPTS;
    loop {
        let is_last = tries.next().is_none() || !takes_any_port;
        match bind_addresses(net, addresses) {
            // The port that was free at one address is taken at another one.
            Err(BrokerError::Listen { source, .. })
                if !is_last && source.kind() == io::ErrorKind::AddrInUse => {}
            bound => return bound,
        }
    }
}

fn bind_addresses(
    net: &Net,
    addresses: &[ListenerConfig],
) -> Result<(ListenerConfig, Vec<BoundListener>)> {
    let mut first: Option<(ListenerConfig, Vec<BoundListener>)> = None;
    let mut missing = None;
    for config in addresses {
        // Release 0.3.0 bound only IPv4 for "all interfaces", so it started while another process used this port for IPv6.
        let may_be_taken =
            first.is_some() && config.bind.ip().is_unspecified() && config.bind.port() != 0;
        let mut config = config.clone();
        if let Some((_, bound)) = &first {
            config.bind.set_port(bound[0].address.port());
        }
        let has_ipv4 = addresses.iter().any(|other| other.bind.is_ipv4());
        match (bind_socket(net, &config, has_ipv4), &mut first) {
            (Ok(listener), None) => first = Some((config, vec![listener])),
            (Ok(mut listener), Some((_, bound))) => {
                listener.endpoint = bound[0].endpoint.clone();
                bound.push(listener);
            }
            (Err(BrokerError::Listen { source, .. }), _)
                if addresses.len() > 1 && is_unusable(&source)
                    || may_be_taken && source.kind() == io::ErrorKind::AddrInUse =>
            {
                tracing::info!(listener = config.name, address = %config.bind, error = %source, "not listening on one address of a host");
                missing = missing.or(Some(config));
            }
            (Err(error), _) => return Err(error),
        }
    }
    match (first, missing) {
        (Some((config, mut bound)), _) => {
            advertise_localhost(&config, &mut bound);
            Ok((config, bound))
        }
        // Bind again to get the error.
        (None, Some(config)) => bind(net, &config).map(|listener| (config, vec![listener])),
        (None, None) => Err(BrokerError::Config {
            name: "listeners",
            reason: "at least one address is needed".to_owned(),
        }),
    }
}

/// Advertises `localhost` for a host that is bound at both loopback addresses, so that clients of this machine find it with IPv4
/// alone and with IPv6 alone. The name stands for no other addresses than these two.
fn advertise_localhost(config: &ListenerConfig, bound: &mut [BoundListener]) {
    let local: [IpAddr; 2] = [
        std::net::Ipv4Addr::LOCALHOST.into(),
        std::net::Ipv6Addr::LOCALHOST.into(),
    ];
    let is_local = bound.iter().all(|one| local.contains(&one.address.ip()));
    if bound.len() > 1 && is_local && config.advertised_host.is_none() {
        let endpoint = Arc::new(Endpoint {
            host: "localhost".to_owned(),
            ..(*bound[0].endpoint).clone()
        });
        for listener in bound {
            listener.endpoint = endpoint.clone();
        }
    }
}

/// Whether nothing can listen on an address here. `localhost` often has an IPv6 address on machines that have turned IPv6 off, and
/// names of machines stand for link-local addresses too.
fn is_unusable(error: &io::Error) -> bool {
    use io::ErrorKind::{AddrNotAvailable, InvalidInput};
    let no_family = rustix::io::Errno::AFNOSUPPORT.raw_os_error();
    matches!(error.kind(), AddrNotAvailable | InvalidInput)
        || error.raw_os_error() == Some(no_family)
}

/// Binds a listener.
///
/// # Errors
/// [`BrokerError::Listen`].
pub fn bind(net: &Net, config: &ListenerConfig) -> Result<BoundListener> {
    bind_socket(net, config, false)
}

fn bind_socket(net: &Net, config: &ListenerConfig, excludes_ipv4: bool) -> Result<BoundListener> {
    let failed = |source| BrokerError::Listen {
        listener: config.name.clone(),
        address: config.bind,
        source,
    };
    let socket = net.listen_with(config.bind, excludes_ipv4);
    let socket = socket.map_err(failed)?;
    let address = socket.local_addr().map_err(failed)?;
    let host = match &config.advertised_host {
        Some(host) => host.clone(),
        // Until the node knows under which name others reach it.
        None if address.ip().is_unspecified() => "localhost".to_owned(),
        None => address.ip().to_string(),
    };
    let endpoint = Endpoint {
        listener: config.name.clone(),
        host,
        port: config.advertised_port.unwrap_or(address.port()),
    };
    Ok(BoundListener {
        socket: Arc::new(socket),
        address,
        endpoint: Arc::new(endpoint),
        protocol: Protocol::Plaintext,
        tls: None,
        plaintext: None,
    })
}

/// Raises the limit of open files to what the system allows; returns the limit that holds.
pub fn raise_open_file_limit() -> u64 {
    if let Err(error) = dlog_storage::system::raise_open_file_limit() {
        tracing::warn!(event = "limit_unchanged", %error, "the limit of open files could not be raised");
    }
    dlog_storage::disk::max_open_files()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str, bind: &str) -> ListenerConfig {
        ListenerConfig {
            name: name.to_owned(),
            bind: bind.parse().expect("an address"),
            advertised_host: None,
            advertised_port: None,
        }
    }

    #[tokio::test]
    async fn a_host_is_listened_on_at_all_its_addresses() {
        // Addresses for documentation belong to no machine.
        let mut configs = vec![
            config("A", "[2001:db8::1]:0"),
            config("A", "127.54.0.2:0"),
            config("A", "127.54.0.3:0"),
            config("B", "127.54.0.2:0"),
        ];
        let bound = bind_all(&Net::Tcp, &mut configs).unwrap();
        let ips = |group: &[BoundListener]| -> Vec<_> {
            group
                .iter()
                .map(|one| one.address.ip().to_string())
                .collect()
        };
        assert_eq!(ips(&bound[0]), ["127.54.0.2", "127.54.0.3"]);
        assert_eq!(ips(&bound[1]), ["127.54.0.2"]);
        assert_eq!(
            configs,
            [config("A", "127.54.0.2:0"), config("B", "127.54.0.2:0")]
        );
        let port = bound[0][0].address.port();
        for listener in &bound[0] {
            assert_eq!(listener.address.port(), port);
            assert_eq!(
                (&*listener.endpoint.host, listener.endpoint.port),
                ("127.54.0.2", port)
            );
        }
        let mut local = vec![config("L", "[::1]:0"), config("L", "127.0.0.1:0")];
        let local = bind_all(&Net::Tcp, &mut local).unwrap();
        let advertised = match local[0].len() {
            2 => "localhost",
            // IPv6 is turned off.
            _ => "127.0.0.1",
        };
        assert_eq!(local[0][0].endpoint.host, advertised);
        assert_eq!(bound[1][0].endpoint.host, "127.54.0.2");
        // A port that something else has at the second address is no port of this host.
        let mut taken = vec![config("C", "127.54.0.4:0"), config("C", "127.54.0.3:0")];
        taken.iter_mut().for_each(|one| one.bind.set_port(port));
        let error = bind_all(&Net::Tcp, &mut taken).unwrap_err().to_string();
        assert!(error.contains("127.54.0.3"), "{error}");
        let mut elsewhere = vec![
            config("D", "[2001:db8::1]:0"),
            config("D", "[2001:db8::2]:0"),
        ];
        bind_all(&Net::Tcp, &mut elsewhere).unwrap_err();
    }
}
