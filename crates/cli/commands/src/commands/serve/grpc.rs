//! The gRPC port of a server. Its services are Kafka clients of the cluster, and ask this node first.

use std::sync::Arc;

use anyhow::anyhow;
use dlog_broker::Broker;
use dlog_broker_cluster::bracketed;
use dlog_broker_context::BrokerState;
use dlog_broker_context::access::{PortClients, PortLogins};
use dlog_client::ClientConfig;
use dlog_grpc::{Answer, Backend, GrpcPort, GrpcServer, Node, RecordLimits};
use dlog_metadata::configs::topic::TopicValues;
use dlog_security::act_for::ActFor;
use dlog_security::http::{HttpLogin, Refusal};

use super::another_address;
use crate::config::PortAddress;

/// Binds the port, if one is configured. This happens early: a second server with the same port
/// must fail before it touches the data.
///
/// # Errors
/// When the address cannot be listened on.
pub async fn bind(at: Option<PortAddress>) -> anyhow::Result<Option<(GrpcPort, PortAddress)>> {
    let Some(at) = at else {
        return Ok(None);
    };
    match GrpcPort::bind(at.address).await {
        Ok(port) => Ok(Some((port, at))),
        Err(error) => Err(anyhow!("{error}{}", another_address(&error.source, "grpc"))),
    }
}

/// Starts to serve clients. Call it when the broker serves them.
pub async fn serve(port: Option<(GrpcPort, PortAddress)>, broker: &Broker) -> Option<GrpcServer> {
    let (port, at) = port?;
    let backend = Backend::new(ThisNode::new(broker)?);
    // Without certificates a port with TLS stays closed.
    let tls = match at.has_tls {
        true => Some(broker.tls()?),
        false => None,
    };
    let limit = broker
        .state()
        .settings()
        .clients
        .grpc_max_connections_per_ip
        .0;
    let port = port.with_max_per_address(limit.map(|limit| limit as usize));
    Some(port.serve(backend, tls).await)
}

/// The broker of this process.
struct ThisNode {
    broker: Arc<BrokerState>,
    logins: PortLogins,
    /// The first listener for clients.
    listener: String,
    clients: PortClients,
}

impl ThisNode {
    fn new(broker: &Broker) -> Option<Self> {
        Some(Self {
            broker: broker.state().clone(),
            logins: PortLogins::new(broker.state()),
            listener: broker.kafka_addrs().first()?.0.clone(),
            clients: broker.port_clients("grpc")?,
        })
    }
}

impl Node for ThisNode {
    fn admit<'a>(&'a self, login: &'a HttpLogin) -> Answer<'a, Result<ClientConfig, Refusal>> {
        Box::pin(async { Ok(self.clients.config(self.logins.admit(login).await?)) })
    }

    fn until_ended<'a>(&'a self, caller: &'a ActFor) -> Answer<'a, ()> {
        Box::pin(self.logins.until_ended(caller))
    }

    fn metadata_version(&self) -> u64 {
        self.broker.cluster.applied_index()
    }

    fn controller(&self) -> Option<i32> {
        let leader = self.broker.cluster.controller.leader();
        leader.map(|leader| leader.node)
    }

    fn kafka_address(&self, node: i32) -> Option<String> {
        let image = self.broker.image();
        let endpoint = image.broker(node)?.endpoint(&self.listener)?;
        Some(format!("{}:{}", bracketed(&endpoint.host), endpoint.port))
    }

    fn record_limits(&self, topic: &str) -> RecordLimits {
        let (image, settings) = (self.broker.image(), self.broker.settings());
        let own = image.topic(topic).map(|topic| &topic.configs);
        let node = self.broker.node_id();
        let values = TopicValues::resolve(own, &image, node, &settings.given);
        let is_compact = |policy: &String| policy == "compact";
        RecordLimits {
            max_batch_bytes: values.max_message_bytes as usize,
            needs_keys: values.cleanup_policy.iter().any(is_compact),
            has_conditions: values.dlog_append_condition != "off",
        }
    }
}
