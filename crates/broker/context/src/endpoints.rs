//! Chooses the endpoints under which a response names brokers. They depend on the listener that the client has connected to.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use dlog_broker_hosting::reads::current_leader::CurrentLeader;
use dlog_broker_node::config::PEER_LISTENER;
use dlog_metadata::{BrokerImage, Endpoint, MetadataImage, schemas_topic};

use crate::context::Context;

/// The brokers that clients may connect to, with the endpoint for this client.
pub fn reachable_brokers<'a>(
    ctx: &'a Context,
    image: &'a MetadataImage,
) -> impl Iterator<Item = (&'a BrokerImage, &'a Endpoint)> {
    let cluster = &ctx.state.cluster;
    let named = image.brokers().filter(|one| cluster.is_named(image, one));
    named.filter_map(|broker| Some((broker, endpoint_for(ctx, broker)?)))
}

/// The endpoints of these leaders, each named once.
pub fn leader_endpoints(
    ctx: &Context,
    image: &MetadataImage,
    leaders: impl Iterator<Item = CurrentLeader>,
) -> Vec<(BrokerImage, Endpoint)> {
    let mut leader_ids = BTreeSet::new();
    leader_ids.extend(leaders.map(|leader| leader.node_id));
    reachable_brokers(ctx, image)
        .filter(|(broker, _)| leader_ids.contains(&broker.node_id))
        .map(|(broker, endpoint)| (broker.clone(), endpoint.clone()))
        .collect()
}

/// The endpoint of a broker for this client. It is the listener for other nodes only if a node acts for the client or its registry.
/// That node reaches itself without a port, so the endpoint of a broker without that listener is never used, but names the broker.
pub fn endpoint_for<'a>(ctx: &Context, broker: &'a BrokerImage) -> Option<&'a Endpoint> {
    let connection = &ctx.connection;
    let listener = &connection.endpoint.listener;
    let is_registry =
        || ctx.is_from_node() && ctx.client_id.as_deref() == Some(schemas_topic::CLIENT_ID);
    if connection.is_for_client.load(Ordering::Relaxed) || is_registry() {
        let peer = broker.endpoint(PEER_LISTENER);
        return peer.or(broker.endpoints.first());
    }
    match listener == PEER_LISTENER {
        true => {
            let mut endpoints = broker.endpoints.iter();
            endpoints.find(|endpoint| endpoint.listener != PEER_LISTENER)
        }
        false => broker.endpoint(listener),
    }
}
