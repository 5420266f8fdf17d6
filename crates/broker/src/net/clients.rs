//! The open connections, with their topics and their throughput.
//!
//! *Each connection has its own counters, so that requests on several cores share no memory. The totals never fall: the counts of
//! a connection that ends are kept.*

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dlog_security::Principal;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::ConnectionInfo;
pub use crate::cluster::message::{Connected, ConnectedClient};
use crate::cluster::{PEER_LISTENER, PeerAnswer, PeerRequest};
use crate::config::Protocol;
use crate::partitions::HostedTopic;
use crate::state::BrokerState;

/// How long the throughput of connections is measured.
const MEASURE_TIME: Duration = Duration::from_secs(1);

/// Maximum number of connections that a node names: the busiest. The others are counted.
const MAX_NAMED: usize = 1_000;

/// Maximum number of topics that are remembered for a connection.
const MAX_TOPICS: usize = 1_000;

/// Maximum number of topic names in the answer of a node, over all its connections. Connections that use further topics are
/// marked.
const MAX_TOPIC_NAMES: usize = 100_000;

/// Bytes received from and sent to clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferredBytes {
    /// Of requests.
    pub received: u64,
    /// Of replies.
    pub sent: u64,
}

/// Counts the bytes of a connection.
#[derive(Debug, Default)]
pub struct Meter {
    received: AtomicU64,
    sent: AtomicU64,
}

impl Meter {
    /// A request came.
    pub fn received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Replies were sent.
    pub fn sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The bytes so far.
    pub fn transferred(&self) -> TransferredBytes {
        TransferredBytes {
            received: self.received.load(Ordering::Relaxed),
            sent: self.sent.load(Ordering::Relaxed),
        }
    }
}

/// The topics that a client produced to or fetched from.
#[derive(Debug, Default)]
pub struct UsedTopics {
    /// Half of the last topic's id. Most requests use the same topic as the one before, and cost only a plain load.
    last: AtomicU64,
    names: Mutex<BTreeSet<Arc<str>>>,
}

impl UsedTopics {
    /// Notes that a request uses this topic.
    pub fn note(&self, topic: &HostedTopic) {
        let (_, id) = topic.id.as_u64_pair();
        if self.last.load(Ordering::Relaxed) == id {
            return;
        }
        self.last.store(id, Ordering::Relaxed);
        let mut names = self.names.lock();
        if names.len() < MAX_TOPICS && !names.contains(&topic.name) {
            names.insert(topic.name.clone());
        }
    }

    /// Whether a request may have used one of these topics.
    pub(crate) fn has_any(&self, topics: &[Arc<str>]) -> bool {
        let names = self.names.lock();
        names.len() == MAX_TOPICS || topics.iter().any(|it| names.contains(it))
    }

    /// Up to `most` names, and whether there may be more.
    fn names(&self, most: usize) -> (Vec<String>, bool) {
        let names = self.names.lock();
        let has_more = names.len() > most || names.len() == MAX_TOPICS;
        let names = names.iter().take(most).map(|name| name.to_string());
        (names.collect(), has_more)
    }
}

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
    pub(super) fn add(&self, connection: &Arc<ConnectionInfo>) {
        let mut known = self.0.lock();
        known.open.insert(connection.id, connection.clone());
    }

    /// A connection has ended.
    pub(super) fn remove(&self, connection: &ConnectionInfo) {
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
    pub(super) fn all(&self) -> Vec<Arc<ConnectionInfo>> {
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
    pub(crate) fn count_plaintext_peers(&self) -> usize {
        self.plaintext_peers().len()
    }

    /// Ends these connections.
    pub(crate) fn end_plaintext_peers(&self) {
        for connection in self.plaintext_peers() {
            connection.revoke();
        }
    }

    /// The connections of clients, not those of other nodes.
    pub(crate) fn open(&self) -> Vec<Arc<ConnectionInfo>> {
        let known = self.0.lock();
        let of_clients = known
            .open
            .values()
            .filter(|connection| connection.endpoint.listener != PEER_LISTENER);
        of_clients.cloned().collect()
    }
}

/// The clients that are connected to this node. Takes as long as their throughput is measured.
pub(crate) async fn connected_here(state: &BrokerState) -> Connected {
    let open = state.clients.open();
    let (before, began): (Vec<_>, _) = (
        open.iter().map(|one| one.meter.transferred()).collect(),
        Instant::now(),
    );
    tokio::time::sleep(MEASURE_TIME).await;
    let seconds = began.elapsed().as_secs_f64();
    let mut room = MAX_TOPIC_NAMES;
    let clients = open.iter().zip(before).map(|(connection, before)| {
        let now = connection.meter.transferred();
        let (topics, has_more_topics) = connection.topics.names(room);
        room -= topics.len();
        ConnectedClient {
            node: state.node_id(),
            connection: connection.id,
            address: connection.peer.to_string(),
            client_id: connection.client_id.get().cloned(),
            software: connection.software.get().cloned(),
            user: match connection.caller().principal() {
                Principal::User(name) => Some(name.to_string()),
                _ => None,
            },
            // A connection from inside this process has no port, and uses no listener.
            protocol: (connection.peer.port() != 0).then(|| connection.protocol.name().to_owned()),
            topics,
            has_more_topics,
            connected_s: connection.since.elapsed().as_secs(),
            received_per_s: (now.received - before.received) as f64 / seconds,
            sent_per_s: (now.sent - before.sent) as f64 / seconds,
        }
    });
    let mut connected = Connected {
        clients: clients.collect(),
        ..Connected::default()
    };
    connected.sort();
    connected.others = connected.clients.len().saturating_sub(MAX_NAMED);
    connected.clients.truncate(MAX_NAMED);
    connected
}

/// The clients that are connected to any node of the cluster. Other nodes have `time_limit` for their answers.
pub async fn connected(state: &Arc<BrokerState>, time_limit: Duration) -> Connected {
    let others = state.cluster.ask_others(&PeerRequest::Clients, time_limit);
    let (mut all, others) = tokio::join!(connected_here(state), others);
    for (node, answer) in others {
        match answer {
            Some(PeerAnswer::Clients(other)) => {
                all.clients.extend(other.clients);
                all.others += other.others;
            }
            _ => all.silent.push(node),
        }
    }
    all.sort();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_come_first() {
        let client = |connection, sent_per_s| ConnectedClient {
            node: 1,
            connection,
            address: String::new(),
            client_id: None,
            software: None,
            user: None,
            protocol: None,
            topics: Vec::new(),
            has_more_topics: false,
            connected_s: 0,
            received_per_s: 1.0,
            sent_per_s,
        };
        let mut connected = Connected {
            clients: vec![
                client(1, 0.0),
                client(3, 0.0),
                client(2, 0.0),
                client(4, 9.0),
            ],
            ..Connected::default()
        };
        connected.sort();
        let order: Vec<_> = connected.clients.iter().map(|one| one.connection).collect();
        assert_eq!(order, [4, 1, 2, 3]);
    }
}
