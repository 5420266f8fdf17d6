//! How the gRPC and HTTP ports reach the cluster. They are Kafka clients that ask this node first.

use std::time::Duration;

use dlog_client::{ClientClock, ClientConfig};
use dlog_env::Net;
use dlog_security::act_for::ActFor;
use dlog_storage::Clock;

/// Shorter than the default, because clients of these ports cannot try another node while this one waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The configurations of the clients of one port.
#[derive(Clone, Debug)]
pub struct PortClients {
    /// For a cluster without logins. The other nodes are reached at what the first address of `kafka` advertises.
    open: ClientConfig,
    /// For requests that this node sends for a caller.
    inside: ClientConfig,
}

impl PortClients {
    /// `kafka` is this node's first address for clients. `inside` is the network inside this process, and this node's address there.
    pub fn new(
        client_id: &str,
        node: i32,
        kafka: String,
        inside: (Net, String),
        clock: &Clock,
    ) -> Self {
        let config = |address: String| ClientConfig {
            client_id: client_id.to_owned(),
            timeout: TIMEOUT,
            clock: ClientClock(clock.clone()),
            own: Some((node, address.clone())),
            ..ClientConfig::new(address)
        };
        let (net, own) = inside;
        Self {
            open: config(kafka),
            inside: ClientConfig { net, ..config(own) },
        }
    }

    /// The configuration of a client with the rights of this node.
    pub fn as_node(&self) -> ClientConfig {
        self.inside.clone()
    }

    /// The configuration for a caller that [`PortLogins`](super::PortLogins) has admitted.
    pub fn config(&self, caller: Option<ActFor>) -> ClientConfig {
        match caller {
            None => self.open.clone(),
            act_for => ClientConfig {
                act_for,
                ..self.inside.clone()
            },
        }
    }
}
