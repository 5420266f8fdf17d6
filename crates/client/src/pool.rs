//! Clients for the gRPC and HTTP ports, which serve many callers.
//!
//! Invariants: a connection answers in the order of its requests, so a client serves only one call at a time. *It serves only calls
//! with the same rights.* The number of clients is bounded, because each has connections.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;

use dlog_security::act_for::ActFor;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::cluster::{Client, ClientConfig};
use crate::error::ClientError;
use crate::throttle::{Quota, UserPauses};

/// Limit of idle clients that are kept for later calls.
const MAX_IDLE_CLIENTS: usize = 64;

/// Idle clients with their rights. The one that has been idle for the longest time is first.
type Idle = Arc<Mutex<VecDeque<(Option<ActFor>, Client)>>>;

/// Why a call gets no client.
#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    /// All clients are in use.
    #[error("this node already serves {0} calls")]
    Busy(usize),
    /// No node answers.
    #[error(transparent)]
    Connect(#[from] ClientError),
}

/// A bounded number of clients. Clones share them.
#[derive(Clone)]
pub struct Pool {
    max_clients: usize,
    places: Arc<Semaphore>,
    idle: Idle,
    pauses: Arc<UserPauses>,
}

impl Pool {
    /// A pool with a limit of clients in use.
    pub fn new(max_clients: usize) -> Self {
        Self {
            max_clients,
            places: Arc::new(Semaphore::new(max_clients)),
            idle: Idle::default(),
            pauses: Arc::default(),
        }
    }

    /// Checks that this quota does not pause the user of `config` for more than another second. Call it before [`Pool::lease`], so that a
    /// throttled call fails before it has any effect, instead of avoiding the pause on a new connection.
    ///
    /// # Errors
    /// An error with a [`ClientError::throttle`].
    #[doc(hidden)]
    pub fn check_quota(&self, config: &ClientConfig, quota: Quota) -> Result<(), ClientError> {
        let pause = self.pauses.get(config.principal(), quota);
        pause.map_or(Ok(()), |pause| Err(pause.error()))
    }

    /// A client for the exclusive use of one call: an idle one with the rights of `config`, or a new one.
    ///
    /// # Errors
    /// [`LeaseError`].
    pub async fn lease(&self, config: &ClientConfig) -> Result<Lease, LeaseError> {
        let place = self.place()?;
        let idle = {
            let mut idle = self.idle.lock();
            // The newest: its connections are the last ones to be closed.
            let found = idle.iter().rposition(|idle| idle.0 == config.act_for);
            found.and_then(|at| idle.remove(at))
        };
        let client = match idle {
            Some((_, client)) => client,
            None => Client::connect(config.clone()).await?,
        };
        client.share_pauses(&self.pauses);
        Ok(self.leased(config, client, place))
    }

    /// As [`Pool::lease`], but always a new client, for example with a client id of its own.
    ///
    /// # Errors
    /// [`LeaseError`].
    pub async fn lease_new(&self, config: &ClientConfig) -> Result<Lease, LeaseError> {
        let place = self.place()?;
        Ok(self.leased(config, Client::connect(config.clone()).await?, place))
    }

    fn place(&self) -> Result<OwnedSemaphorePermit, LeaseError> {
        let place = self.places.clone().try_acquire_owned();
        place.map_err(|_| LeaseError::Busy(self.max_clients))
    }

    fn leased(&self, config: &ClientConfig, client: Client, place: OwnedSemaphorePermit) -> Lease {
        Lease {
            client,
            rights: config.act_for.clone(),
            idle: self.idle.clone(),
            _place: place,
        }
    }
}

/// A client for one call or stream. If the call fails or is dropped, the client is dropped too, because an answer may still be in
/// flight.
pub struct Lease {
    client: Client,
    rights: Option<ActFor>,
    idle: Idle,
    _place: OwnedSemaphorePermit,
}

impl Lease {
    /// Returns the client to the pool, for the next call with the same rights. If [`Pool::check_quota`] enforces the client's
    /// pause, the client is dropped instead, because it would delay calls that its quota does not limit.
    pub fn done(self) {
        if self.client.is_rejected_by_pool() {
            return;
        }
        let mut idle = self.idle.lock();
        if idle.len() >= MAX_IDLE_CLIENTS {
            idle.pop_front();
        }
        idle.push_back((self.rights, self.client));
    }
}

impl Deref for Lease {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}
