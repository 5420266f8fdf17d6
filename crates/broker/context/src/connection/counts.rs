//! The limits of connections.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use dlog_metadata::configs::broker::ClientValues;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::log_limit::LogLimit;
use super::request_memory::RequestMemory;

/// Most connections that wait for their end because of a quota. Further ones end at once.
const MAX_THROTTLED: u32 = 256;

/// Counts connections, in total and by client address.
#[derive(Debug)]
pub struct ConnectionCounts {
    /// Maximum number of connections that the limit of open files allows, whatever `max.connections` says.
    most: u32,
    inner: Mutex<Counts>,
    last_id: AtomicU64,
    request_memory: OnceLock<RequestMemory>,
    /// Places for the connections above `connection_creation_rate`.
    pub throttled: Arc<Semaphore>,
    /// Limits the log lines about refused connections.
    pub refusals: LogLimit,
    /// The same for failed logins, on all ports.
    pub failed_logins: LogLimit,
    /// The same for failed TLS handshakes.
    pub failed_handshakes: LogLimit,
}

#[derive(Debug, Default)]
struct Counts {
    total: u32,
    /// Those that have not logged in yet.
    without_login: u32,
    by_address: HashMap<IpAddr, u32>,
}

/// Counts as one connection until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    counts: Arc<ConnectionCounts>,
    /// `None` for a node.
    address: Option<IpAddr>,
}

/// Counts as one connection without a login until it is dropped.
#[derive(Debug)]
pub struct PendingLogin(Arc<ConnectionCounts>);

impl Drop for PendingLogin {
    fn drop(&mut self) {
        self.0.inner.lock().without_login -= 1;
    }
}

impl ConnectionCounts {
    /// No connections yet, and never more than `most`.
    pub fn new(most: u32) -> Self {
        Self {
            most,
            inner: Mutex::default(),
            throttled: Arc::new(Semaphore::new(MAX_THROTTLED.min(most / 8) as usize)),
            last_id: AtomicU64::default(),
            request_memory: OnceLock::new(),
            refusals: LogLimit::default(),
            failed_logins: LogLimit::default(),
            failed_handshakes: LogLimit::default(),
        }
    }

    /// The memory for requests. Its limit does not change while the node runs.
    pub fn request_memory(&self, settings: &ClientValues) -> &RequestMemory {
        self.request_memory
            .get_or_init(|| RequestMemory::new(settings.queued_max_request_bytes))
    }

    /// Counts one more connection from `address`, unless a limit is reached.
    ///
    /// # Errors
    /// The name of the limit.
    pub fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        settings: &ClientValues,
    ) -> Result<ConnectionPermit, &'static str> {
        self.admit_from(Some(address), settings)
    }

    /// As [`Self::admit`]. The connection of a node has no address, so that a limit for clients never stops replication.
    pub fn admit_from(
        self: &Arc<Self>,
        address: Option<IpAddr>,
        settings: &ClientValues,
    ) -> Result<ConnectionPermit, &'static str> {
        let mut counts = self.inner.lock();
        if counts.total >= settings.max_connections {
            return Err("max_connections");
        }
        if counts.total >= self.most {
            return Err("open_files");
        }
        if let Some(address) = address {
            let (limit, name) = match settings.max_connections_per_ip_overrides.of(address) {
                Some(own) => (own, "max_connections_per_ip_overrides"),
                None => (settings.max_connections_per_ip, "max_connections_per_ip"),
            };
            if counts.by_address.get(&address).copied().unwrap_or(0) >= limit {
                return Err(name);
            }
            *counts.by_address.entry(address).or_insert(0) += 1;
        }
        counts.total += 1;
        Ok(ConnectionPermit {
            counts: self.clone(),
            address,
        })
    }

    /// Counts a connection as one that has not logged in, unless these are half of all that are allowed.
    ///
    /// # Errors
    /// The name of the limit.
    pub fn await_login(
        self: &Arc<Self>,
        settings: &ClientValues,
    ) -> Result<PendingLogin, &'static str> {
        let mut counts = self.inner.lock();
        if counts.without_login >= (settings.max_connections.min(self.most) / 2).max(1) {
            return Err("connections_without_login");
        }
        counts.without_login += 1;
        Ok(PendingLogin(self.clone()))
    }

    /// Connections at this moment.
    pub fn total(&self) -> u32 {
        self.inner.lock().total
    }

    pub fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.counts.inner.lock();
        counts.total -= 1;
        if let Some(address) = self.address
            && let Some(of_address) = counts.by_address.get_mut(&address)
        {
            *of_address -= 1;
            if *of_address == 0 {
                counts.by_address.remove(&address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use dlog_metadata::configs::broker::BrokerValues;

    use super::*;

    #[test]
    fn the_limit_of_open_files_bounds_connections_whatever_is_set() {
        let counts = Arc::new(ConnectionCounts::new(1));
        let settings = BrokerValues::default().clients;
        let admit = || counts.admit(Ipv4Addr::LOCALHOST.into(), &settings);
        let first = admit().expect("there is room");
        assert_eq!(admit().err(), Some("open_files"));
        drop(first);
        assert!(admit().is_ok());
    }
}
