//! The connections without a request in progress. When the port is full, the one that has been idle longest makes room, so that
//! browsers cannot keep health checks out.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The idle connections of a port.
#[derive(Debug, Default)]
pub(crate) struct IdleConnections {
    queue: Mutex<Queue>,
    has_new: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    next_place: u64,
    /// The token that closes each connection, in the order in which they became idle.
    idle: BTreeMap<u64, CancellationToken>,
}

impl IdleConnections {
    /// Closes the connection that has been idle longest. Waits if all have a request in progress.
    pub(crate) async fn close_longest(&self) {
        loop {
            let longest = self.queue.lock().idle.pop_first();
            match longest {
                Some((_, close)) => return close.cancel(),
                None => self.has_new.notified().await,
            }
        }
    }
}

/// The entry of one connection. A new connection is idle.
#[derive(Debug)]
pub(crate) struct Activity {
    connections: Arc<IdleConnections>,
    place: Mutex<Option<u64>>,
    close: CancellationToken,
}

impl Activity {
    pub(crate) fn new(connections: &Arc<IdleConnections>) -> Self {
        let activity = Self {
            connections: connections.clone(),
            place: Mutex::new(None),
            close: CancellationToken::new(),
        };
        activity.set_idle();
        activity
    }

    /// A request has begun.
    pub(crate) fn set_busy(&self) {
        if let Some(place) = self.place.lock().take() {
            self.connections.queue.lock().idle.remove(&place);
        }
    }

    /// The answer is ready.
    pub(crate) fn set_idle(&self) {
        let mut place = self.place.lock();
        let mut queue = self.connections.queue.lock();
        queue.next_place += 1;
        let new = queue.next_place;
        if let Some(old) = place.replace(new) {
            queue.idle.remove(&old);
        }
        queue.idle.insert(new, self.close.clone());
        self.connections.has_new.notify_one();
    }

    /// Waits until the connection must make room.
    pub(crate) async fn until_closed(&self) {
        self.close.cancelled().await;
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.set_busy();
    }
}
