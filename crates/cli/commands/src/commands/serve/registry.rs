//! The schema registry of a server: its connection to the broker, and its own port.

use std::sync::Arc;

use anyhow::anyhow;
use dlog_broker::Broker;
use dlog_broker_context::BrokerState;
use dlog_broker_context::access::PortRights;
use dlog_broker_context::schema_registry::{RegistryRequest, RegistryResponse, SchemaRegistry};
use dlog_client::ClientConfig;
use dlog_console::{Answer, Console, ConsolePort, ConsoleState, Limits};
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::topic::TopicValues;
use dlog_metadata::schemas_topic::{self, SchemaChecks};
use dlog_registry::{Call, Caller, Node, Registry};
use dlog_storage::record::Batch;
use tokio::time::Instant;

use super::{another_address, http};
use crate::config::PortAddress;

/// Each serializer of each application keeps a connection.
const MAX_CONNECTIONS: usize = 10_000;

/// Binds the registry's own port, if one is configured.
///
/// # Errors
/// When the address cannot be listened on.
pub async fn bind(at: Option<PortAddress>) -> anyhow::Result<Option<(ConsolePort, PortAddress)>> {
    let Some(at) = at else {
        return Ok(None);
    };
    let bound = http::bind_or_fall_back(at, ConsolePort::bind).await;
    let port = bound.map_err(|error| {
        let (address, source) = (error.address, &error.source);
        anyhow!(
            "cannot listen on {address} (registry): {source}{}",
            another_address(source, "registry")
        )
    })?;
    Ok(Some((port, at)))
}

/// Creates the registry, and lets the HTTP ports and the commands reach it. Call it when the broker serves clients.
pub fn connect(console: &ConsoleState, broker: &Broker) {
    let Some(clients) = broker.port_clients(schemas_topic::CLIENT_ID) else {
        return;
    };
    let node = ThisNode {
        broker: broker.state().clone(),
        client: clients.as_node(),
    };
    let registry = Registry::new(node, &mut broker.registry().lock());
    console.set_schema_registry(registry.clone());
    let broker = broker.state().clone();
    // Fails only if it was set before, and this server is new.
    drop(
        broker
            .clone()
            .registry
            .set(Box::new(ForBroker { broker, registry })),
    );
}

/// Starts to answer requests on the registry's own port.
pub fn serve(
    port: Option<(ConsolePort, PortAddress)>,
    state: &Arc<ConsoleState>,
    broker: &Broker,
) -> Option<Console> {
    let (port, at) = port?;
    // Without certificates a port with TLS stays closed.
    let tls = match at.has_tls {
        true => Some(broker.tls()?),
        false => None,
    };
    let limits = Limits {
        max_connections: MAX_CONNECTIONS,
        ..http::limits(&broker.state().settings().given)
    };
    Some(port.serve_registry(state.clone(), tls, limits))
}

struct ThisNode {
    broker: Arc<BrokerState>,
    client: ClientConfig,
}

impl Node for ThisNode {
    fn image(&self) -> Arc<MetadataImage> {
        self.broker.image()
    }

    fn catch_up(&self) -> Answer<'_, bool> {
        Box::pin(self.broker.cluster.has_majority())
    }

    fn client_config(&self) -> ClientConfig {
        self.client.clone()
    }

    fn delete_retention_ms(&self) -> i64 {
        let (image, settings) = (self.broker.image(), self.broker.settings());
        let own = image.topic(schemas_topic::NAME).map(|topic| &topic.configs);
        TopicValues::resolve(own, &image, self.broker.node_id(), &settings.given)
            .delete_retention_ms
    }
}

/// Checks produced records, and answers the commands, whose requests arrive on Kafka's port.
struct ForBroker {
    broker: Arc<BrokerState>,
    registry: Arc<Registry>,
}

impl SchemaRegistry for ForBroker {
    fn answer(
        &self,
        request: RegistryRequest,
        caller: dlog_security::Caller,
    ) -> Answer<'_, RegistryResponse> {
        let call = Call {
            method: request.method,
            target: request.target,
            body: request.body.into_bytes(),
            accepts_unknown_fields: true,
        };
        let caller = Caller {
            principal: caller.principal().to_string(),
            host: caller.host(),
            rights: Arc::new(PortRights::new(&self.broker, Some(caller))),
            read_only_by: None,
        };
        Box::pin(async move {
            let answer = self.registry.answer(call, caller).await;
            RegistryResponse {
                status: answer.status,
                body: String::from_utf8_lossy(&answer.body).into_owned(),
            }
        })
    }

    fn check<'a>(
        &'a self,
        topic: &'a str,
        checks: SchemaChecks,
        batch: Batch,
        deadline: Instant,
    ) -> Answer<'a, Result<Vec<(i32, String)>, String>> {
        Box::pin(async move {
            let checking = self.registry.check(topic, checks, batch, deadline);
            checking.await.map_err(|error| error.message)
        })
    }
}
