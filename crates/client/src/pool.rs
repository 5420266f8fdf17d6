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
}

impl Pool {
    /// A pool with a limit of clients in use.
    pub fn new(max_clients: usize) -> Self {
        Self {
            max_clients,
            places: Arc::new(Semaphore::new(max_clients)),
            idle: Idle::default(),
        }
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
    /// Returns the client to the pool, for the next call with the same rights.
    pub fn done(self) {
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
