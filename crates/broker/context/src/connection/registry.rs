//! The open connections.
//!
//! *The totals never fall: the counts of a connection that ends are kept.*

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_broker_node::config::{PEER_LISTENER, Protocol};
use dlog_security::Proof;
use parking_lot::Mutex;

use super::ConnectionInfo;
use super::usage::TransferredBytes;

/// All open connections.
#[derive(Debug, Default)]
pub struct Clients(Mutex<ConnectionTable>);

#[derive(Debug, Default)]
struct ConnectionTable {
    open: BTreeMap<u64, Arc<ConnectionInfo>>,
    /// The bytes of connections that have ended.
    ended: TransferredBytes,
}

impl Clients {
    /// A connection begins.
    pub fn add(&self, connection: &Arc<ConnectionInfo>) {
        let mut known = self.0.lock();
        known.open.insert(connection.id, connection.clone());
    }

    /// A connection has ended.
    pub fn remove(&self, connection: &ConnectionInfo) {
        let mut known = self.0.lock();
        if let Some(ended) = known.open.remove(&connection.id) {
            let TransferredBytes { received, sent } = ended.meter.transferred();
            known.ended.received += received;
            known.ended.sent += sent;
        }
    }

    /// The bytes of all connections since the start.
    pub fn transferred(&self) -> TransferredBytes {
        let known = self.0.lock();
        let open = known
            .open
            .values()
            .map(|connection| connection.meter.transferred());
        open.fold(known.ended, |sum, transferred| TransferredBytes {
            received: sum.received + transferred.received,
            sent: sum.sent + transferred.sent,
        })
    }

    /// All connections, also those of other nodes.
    pub fn all(&self) -> Vec<Arc<ConnectionInfo>> {
        self.0.lock().open.values().cloned().collect()
    }

    /// The connections of other nodes that speak Kafka's protocol without TLS.
    fn plaintext_peers(&self) -> Vec<Arc<ConnectionInfo>> {
        let mut all = self.all();
        all.retain(|connection| {
            connection.endpoint.listener == PEER_LISTENER
                && connection.protocol == Protocol::Plaintext
        });
        all
    }

    /// Number of connections of other nodes that speak Kafka's protocol without TLS.
    pub fn count_plaintext_peers(&self) -> usize {
        self.plaintext_peers().len()
    }

    /// Ends the connections that have logged in with a token, so that their groups are read again.
    pub fn end_token_logins(&self) {
        for connection in self.all() {
            let proof = connection.login.lock().as_ref().map(|login| login.proof);
            if matches!(proof, Some(Proof::Token { .. })) {
                connection.revoke();
            }
        }
    }

    /// Ends these connections.
    pub fn end_plaintext_peers(&self) {
        for connection in self.plaintext_peers() {
            connection.revoke();
        }
    }

    /// The connections of clients, not those of other nodes.
    pub fn open(&self) -> Vec<Arc<ConnectionInfo>> {
        let known = self.0.lock();
        let of_clients = known
            .open
            .values()
            .filter(|connection| connection.endpoint.listener != PEER_LISTENER);
        of_clients.cloned().collect()
    }
}
