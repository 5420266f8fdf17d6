//! The state of client connections, which handlers and operators can see. The code that serves them is in `dlog-broker-records`.
//!
//! [`ConnectionInfo`] describes one connection, with its bytes and topics (`usage`) and its last fetches (`fetches`). `registry` contains
//! the open connections, `counts` and `request_memory` enforce their limits, and `clients` lists them for operators.

pub mod clients;
pub mod counts;
mod fetches;
pub mod log_limit;
pub mod refused_batches;
pub(crate) mod registry;
pub mod request_memory;
mod request_time;
pub mod usage;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use dlog_broker_cluster::client_fencing::{ClientGate, GateState};
use dlog_broker_node::config::Protocol;
use dlog_metadata::Endpoint;
use dlog_security::{Caller, Login, Principal};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use fetches::FetchNotes;
use usage::{Meter, UsedTopics};

/// The address at which this machine reaches a port that listens at `address`: the loopback address if the port is open on all
/// addresses.
pub fn from_here(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address.ip() {
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

/// A connection of a client or another node.
#[derive(Debug)]
pub struct ConnectionInfo {
    /// Number of the connection since the server started; in every log line about it.
    pub id: u64,
    /// The client's address.
    pub peer: SocketAddr,
    /// Principal and address of the client, from the moment when it has logged in.
    pub caller: OnceLock<Caller>,
    /// The login of the client, if it had to log in.
    pub login: Mutex<Option<Login>>,
    /// Ends the connection.
    pub stop: CancellationToken,
    /// Whether a node sends the requests, for a client of its gRPC or HTTP port.
    pub is_for_client: AtomicBool,
    /// Whether the connection ends because its caller is no longer admitted.
    pub is_revoked: AtomicBool,
    /// The protocol of the listener.
    pub protocol: Protocol,
    /// The listener that the client connected to: answers name brokers by this listener's endpoints.
    pub endpoint: Arc<Endpoint>,
    /// Name and version of the client software, after the client has sent them with ApiVersions (KIP-511).
    pub software: OnceLock<(String, String)>,
    /// How long to pause reading from the connection, in ms: see [`ConnectionInfo::mute`].
    pub muted_ms: AtomicU64,
    /// When it began.
    pub since: Instant,
    /// The first client id that the client has sent.
    pub client_id: OnceLock<String>,
    /// The topics that its requests use.
    pub topics: UsedTopics,
    /// Counts its bytes.
    pub meter: Meter,
    /// Its last fetches.
    pub fetches: FetchNotes,
    /// Its batches that wait for their retry.
    pub refused_batches: refused_batches::RefusedBatches,
    /// Called before the client's next request: see [`ConnectionInfo::before_next`].
    pub next: NextHook,
}

/// A function to call before the next request of a connection, or when the connection ends.
#[derive(Default)]
pub struct NextHook(Mutex<Option<Hook>>);

type Hook = Box<dyn FnOnce(Next) + Send>;

impl fmt::Debug for NextHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NextHook")
    }
}

/// The next event of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// A request. It is executed after the hook was called.
    Request,
    /// The connection has ended.
    End,
}

impl ConnectionInfo {
    /// Principal and address of the client. Before its login a client is anonymous.
    pub fn caller(&self) -> &Caller {
        static NOBODY: LazyLock<Caller> =
            LazyLock::new(|| Caller::new(Principal::Anonymous, Ipv4Addr::UNSPECIFIED.into()));
        self.caller.get().unwrap_or(&NOBODY)
    }

    /// Whether this connection may send only the few requests that a node with outdated metadata handles. Other nodes are exempt,
    /// because they choose the target of a request from their own metadata.
    #[inline]
    pub fn is_restricted_by(&self, gate: &ClientGate) -> bool {
        gate.state() != GateState::Open
            && (*self.caller().principal() != Principal::Node
                || self.is_for_client.load(Ordering::Relaxed))
    }

    /// Ends the connection, without executing further requests that have arrived.
    pub fn revoke(&self) {
        self.is_revoked.store(true, Ordering::Relaxed);
        self.stop.cancel();
    }

    /// Pauses reading from the connection for this long, after the current request was executed. This slows
    /// down a producer when the disk is nearly full.
    pub fn mute(&self, wait: Duration) {
        if !wait.is_zero() {
            let ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            self.muted_ms.fetch_max(ms, Ordering::Relaxed);
        }
    }

    /// The throttle time of the current produce request: the pause that will follow it, and a hold that has delayed later requests.
    pub fn take_throttle_time(&self) -> Duration {
        // Only the task that reads the connection uses this value, so it needs no atomic exchange.
        let held_ms = self.meter.held_ms.load(Ordering::Relaxed);
        self.meter.held_ms.store(0, Ordering::Relaxed);
        let pause_ms = self.muted_ms.load(Ordering::Relaxed);
        Duration::from_millis(pause_ms.saturating_add(held_ms))
    }

    /// Remembers the client id of the first request that has one.
    pub fn remember_client_id(&self, client_id: Option<&str>) {
        /// Maximum length of a remembered client id, in characters.
        const MAX_CHARS: usize = 200;
        if let (None, Some(name)) = (self.client_id.get(), client_id) {
            // Requests of a connection are handled one after the other, so the id is not set concurrently.
            let _ = self.client_id.set(name.chars().take(MAX_CHARS).collect());
        }
    }

    /// Whether the name of the client's software begins with one of these.
    pub fn uses_software(&self, names: &[&str]) -> bool {
        let software = self.software.get();
        software.is_some_and(|(name, _)| names.iter().any(|known| name.starts_with(known)))
    }

    /// Calls `hook` before the client's next request is executed, or when the connection ends. A request uses
    /// this when its reply is held back: the hook releases the reply, because replies leave in order and the
    /// next one would otherwise wait behind it.
    pub fn before_next(&self, hook: impl FnOnce(Next) + Send + 'static) {
        *self.next.0.lock() = Some(Box::new(hook));
    }

    /// Calls the hook, if there is one.
    pub fn call_hook(&self, next: Next) {
        let hook = self.next.0.lock().take();
        if let Some(hook) = hook {
            hook(next);
        }
    }

    /// How long to pause reading now. The next call returns `None`.
    pub fn take_mute(&self) -> Option<Duration> {
        // Fast path: a plain load. Swap only if the connection was muted.
        if self.muted_ms.load(Ordering::Relaxed) == 0 {
            return None;
        }
        Some(Duration::from_millis(
            self.muted_ms.swap(0, Ordering::Relaxed),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::from_here;

    #[test]
    fn a_port_on_all_addresses_is_reached_here() {
        for (listens, reached) in [
            ("0.0.0.0:9644", "127.0.0.1:9644"),
            ("[::]:9644", "[::1]:9644"),
            ("10.1.2.3:80", "10.1.2.3:80"),
        ] {
            assert_eq!(from_here(listens.parse().unwrap()).to_string(), reached);
        }
    }
}
