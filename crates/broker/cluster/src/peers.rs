//! Connections that speak Kafka's protocol to other brokers, on their peer ports.
//!
//! Answers of one connection come in the order of its requests. So a request that may wait there, for a disk or for other
//! replicas, has a connection to itself for as long as it takes: a [`Lane`].

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use dlog_client::{ClientError, Connection};
use dlog_env::Net;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Time limit for opening a connection, and for the answer to a request that does not wait for anything.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The purpose of a connection. Requests of one connection are answered in their order, so those that wait have their
/// own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// Fetches of a follower, which wait for more records.
    Fetches,
    /// Everything else that is answered at once.
    Requests,
}

/// Largest number of lanes to one broker. A request that needs one more waits.
const MAX_LANES: usize = 64;

/// The lanes to one broker.
struct Lanes {
    /// Unused connections. The last one is taken first, so that spare ones end.
    idle: Mutex<Vec<Connection>>,
    room: Arc<Semaphore>,
}

impl Default for Lanes {
    fn default() -> Self {
        Self {
            idle: Mutex::default(),
            room: Arc::new(Semaphore::new(MAX_LANES)),
        }
    }
}

/// A connection for exclusive use until this is dropped.
pub struct Lane {
    connection: Option<Connection>,
    lanes: Arc<Lanes>,
    _room: Option<OwnedSemaphorePermit>,
}

impl Deref for Lane {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection.as_ref().expect("taken when dropped")
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        let connection = self.connection.take();
        // A connection whose answer was not awaited is closed instead.
        let idle = connection.filter(Connection::is_idle);
        self.lanes.idle.lock().extend(idle);
    }
}

type Slot = Arc<tokio::sync::Mutex<Option<Arc<Connection>>>>;

/// Connections to other brokers.
#[derive(Default)]
pub struct Peers {
    net: Net,
    open: Mutex<BTreeMap<(String, Traffic), Slot>>,
    lanes: Mutex<BTreeMap<String, Arc<Lanes>>>,
}

impl Peers {
    /// Connections over a network.
    pub fn new(net: Net) -> Self {
        Self {
            net,
            ..Self::default()
        }
    }

    /// A connection to the peer port at an address: the one that is open, or a new one.
    ///
    /// # Errors
    /// When the broker cannot be reached.
    pub async fn connection(
        &self,
        address: &str,
        traffic: Traffic,
    ) -> Result<Arc<Connection>, ClientError> {
        let slot = {
            let mut open = self.open.lock();
            open.entry((address.to_owned(), traffic))
                .or_default()
                .clone()
        };
        let mut slot = slot.lock().await;
        if let Some(open) = slot.as_ref().filter(|open| !open.is_closed()) {
            return Ok(open.clone());
        }
        *slot = None;
        let opened = Connection::open(&self.net, address, "dlog-broker", ANSWER_TIMEOUT).await?;
        Ok(slot.insert(Arc::new(opened)).clone())
    }

    /// A connection to the peer port at an address for one request after the other.
    ///
    /// # Errors
    /// When the broker cannot be reached.
    pub async fn lane(&self, address: &str) -> Result<Lane, ClientError> {
        let lanes = {
            let mut lanes = self.lanes.lock();
            lanes.entry(address.to_owned()).or_default().clone()
        };
        // The semaphore is never closed.
        let room = lanes.room.clone().acquire_owned().await.ok();
        let idle = {
            let mut idle = lanes.idle.lock();
            idle.retain(|connection| !connection.is_closed());
            idle.pop()
        };
        let connection = match idle {
            Some(connection) => connection,
            None => Connection::open(&self.net, address, "dlog-broker", ANSWER_TIMEOUT).await?,
        };
        Ok(Lane {
            connection: Some(connection),
            lanes,
            _room: room,
        })
    }
}
