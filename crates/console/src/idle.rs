//! The connections without a request in progress. When the port is full, the one that has been idle longest makes room, so that
//! browsers cannot keep other clients out. Only connections in regular places count: ending another one would make no room.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_env::places::{NoPlace, Place};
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
    next_position: u64,
    /// The token that closes each connection, in the order in which they became idle.
    idle: BTreeMap<u64, CancellationToken>,
}

impl IdleConnections {
    /// Closes the connection that has been idle longest. Waits if all have a request in progress.
    async fn close_longest(&self) {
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
    place: Place,
    /// Its key in the queue, while it is idle.
    position: Mutex<Option<u64>>,
    close: CancellationToken,
}

impl Activity {
    pub(crate) fn new(connections: &Arc<IdleConnections>, place: Place) -> Self {
        let activity = Self {
            connections: connections.clone(),
            place,
            position: Mutex::new(None),
            close: CancellationToken::new(),
        };
        activity.set_idle();
        activity
    }

    /// The place of the connection.
    pub(crate) fn place(&self) -> &Place {
        &self.place
    }

    /// Takes a regular place, if necessary that of an idle connection.
    pub(crate) async fn take_regular_place(&self) -> Result<(), NoPlace> {
        let make_room = self.connections.close_longest();
        self.place.make_regular(make_room).await
    }

    /// A request has begun.
    pub(crate) fn set_busy(&self) {
        if let Some(position) = self.position.lock().take() {
            self.connections.queue.lock().idle.remove(&position);
        }
    }

    /// The answer is ready.
    pub(crate) fn set_idle(&self) {
        if !self.place.is_regular() {
            return;
        }
        let mut position = self.position.lock();
        let mut queue = self.connections.queue.lock();
        queue.next_position += 1;
        let new = queue.next_position;
        if let Some(old) = position.replace(new) {
            queue.idle.remove(&old);
        }
        queue.idle.insert(new, self.close.clone());
        self.connections.has_new.notify_one();
    }

    /// Waits until the connection must make room.
    pub(crate) async fn until_closed(&self) {
        self.close
            .run_until_cancelled(self.place.until_lost())
            .await;
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.set_busy();
    }
}
