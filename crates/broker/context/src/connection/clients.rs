//! Lists the connected clients, with their topics and their throughput.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{PeerAnswer, PeerRequest};
use dlog_security::Principal;
use tokio::time::Instant;

pub use super::registry::Clients;
pub use super::usage::{Meter, TransferredBytes, UsedTopics};
use crate::state::BrokerState;
pub use dlog_broker_cluster::message::{Connected, ConnectedClient};

/// How long the throughput of connections is measured.
const MEASURE_TIME: Duration = Duration::from_secs(1);

/// Maximum number of connections that a node names: the busiest. The others are counted.
const MAX_NAMED: usize = 1_000;

/// Maximum number of topic names in the answer of a node, over all its connections. Connections that use further topics are
/// marked.
const MAX_TOPIC_NAMES: usize = 100_000;

/// The clients that are connected to this node. Takes as long as their throughput is measured.
pub async fn connected_here(state: &BrokerState) -> Connected {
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
