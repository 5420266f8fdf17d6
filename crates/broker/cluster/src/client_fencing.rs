//! Disconnects the clients of a node that may have lost its partitions but cannot receive the metadata that would say so.
//!
//! Kafka's clients wait 30 s or longer for a response. When a connection ends, they ask another node for the metadata at once.
//! `net::outdated` in `dlog-broker-records` decides which requests of new connections the node still handles.
//!
//! *No method waits for a disk or for a worker. The gate reaches sockets through weak references, never by their numbers.*

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Weak};

use dlog_env::Listener;
use parking_lot::Mutex;

/// The node's ability to serve clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum GateState {
    /// The node serves all requests.
    Open = 0,
    /// Other nodes say that this one is degraded or fenced, and its metadata are behind theirs.
    Outdated = 1,
    /// Other nodes say that this one is degraded or fenced, and its workers do not run.
    Blocked = 2,
}

/// Shuts one connection, without waiting.
type Shut = Box<dyn FnOnce() + Send>;

/// The listeners for clients, and all connections that speak Kafka's protocol.
#[derive(Default)]
pub struct ClientGate {
    state: AtomicU8,
    connections: Mutex<BTreeMap<u64, Shut>>,
    listeners: Mutex<Vec<Weak<Listener>>>,
}

impl ClientGate {
    /// The state that was set last.
    #[inline]
    pub fn state(&self) -> GateState {
        match self.state.load(Ordering::Relaxed) {
            0 => GateState::Open,
            1 => GateState::Outdated,
            _ => GateState::Blocked,
        }
    }

    /// Sets the state, and ends the connections that could wait forever in it. The watchdog calls this on each tick.
    pub(crate) fn set(&self, state: GateState) {
        let was_open = self.state.swap(state as u8, Ordering::Relaxed) == GateState::Open as u8;
        if state == GateState::Open {
            return;
        }
        if was_open || state == GateState::Blocked {
            // The lock orders this with `add_connection`: a later connection sees the new state.
            let connections = std::mem::take(&mut *self.connections.lock());
            for shut in connections.into_values() {
                shut();
            }
        }
        // Also in the state `Outdated`: workers hang for a while before they count as blocked. Running workers leave no backlog.
        for listener in self.listeners.lock().iter().filter_map(Weak::upgrade) {
            listener.close_backlog();
        }
    }

    /// Adds a listener. The gate does not keep it open.
    pub fn add_listener(&self, listener: &Arc<Listener>) {
        self.listeners.lock().push(Arc::downgrade(listener));
    }

    /// Adds a connection, until the returned entry is dropped. `shut` runs on the watchdog's thread.
    pub fn add_connection(self: &Arc<Self>, id: u64, shut: Shut) -> GateEntry {
        self.connections.lock().insert(id, shut);
        GateEntry {
            gate: self.clone(),
            id,
        }
    }
}

/// Removes a connection from the gate when it is dropped.
pub struct GateEntry {
    gate: Arc<ClientGate>,
    id: u64,
}

impl Drop for GateEntry {
    fn drop(&mut self) {
        let removed = self.gate.connections.lock().remove(&self.id);
        // The destructors of the captured values run without the lock.
        drop(removed);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read as _};
    use std::sync::mpsc;
    use std::time::{Duration, Instant};

    use dlog_env::Net;

    use super::GateState::{Blocked, Open, Outdated};
    use super::*;

    #[test]
    fn connections_are_shut_when_the_gate_closes_and_while_workers_are_blocked() {
        for (before, after, is_shut) in [
            (Open, Open, false),
            (Open, Outdated, true),
            (Open, Blocked, true),
            (Outdated, Outdated, false),
            (Outdated, Blocked, true),
            (Blocked, Blocked, true),
            (Blocked, Outdated, false),
            (Blocked, Open, false),
        ] {
            let gate = Arc::new(ClientGate::default());
            gate.set(before);
            let (shut, calls) = mpsc::channel();
            let _entry = gate.add_connection(1, Box::new(move || shut.send(()).unwrap()));
            drop(gate.add_connection(2, Box::new(|| panic!("this one has ended"))));
            gate.set(after);
            assert_eq!(gate.state(), after);
            assert_eq!(calls.try_recv().is_ok(), is_shut, "{before:?}, {after:?}");
        }
    }

    /// The test never awaits, so its runtime is blocked.
    #[tokio::test]
    async fn the_backlog_is_closed_without_a_worker() {
        let listener = Arc::new(Net::Tcp.listen(([127, 0, 0, 1], 0).into()).unwrap());
        let gate = ClientGate::default();
        gate.add_listener(&listener);
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.set_nonblocking(true).unwrap();
        let mut read = || client.read_exact(&mut [0]).unwrap_err().kind();
        gate.set(Open);
        assert_eq!(read(), ErrorKind::WouldBlock);
        let began = Instant::now();
        while read() == ErrorKind::WouldBlock {
            assert!(began.elapsed() < Duration::from_secs(60));
            gate.set(Blocked);
        }
    }
}
