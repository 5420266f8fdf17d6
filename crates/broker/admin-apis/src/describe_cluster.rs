//! DescribeCluster (key 60): the brokers of the cluster (KIP-700).

use dlog_broker_client_apis::authorized;
use dlog_broker_context::Context;
use dlog_broker_context::endpoints::reachable_brokers;
use dlog_security::acl::Resource;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use kafka_protocol::protocol::StrBytes;

/// The request asks for brokers; controllers are not reachable by clients (KIP-919).
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Answers DescribeCluster.
pub async fn handle(ctx: &Context, request: DescribeClusterRequest) -> DescribeClusterResponse {
    ctx.open();
    if ctx.version >= 1 && request.endpoint_type != BROKERS {
        let (code, message) = match request.endpoint_type {
            CONTROLLERS => (
                MISMATCHED_ENDPOINT_TYPE,
                "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER".to_owned(),
            ),
            other => (
                UNSUPPORTED_ENDPOINT_TYPE,
                format!("Unsupported endpoint type {other}"),
            ),
        };
        return DescribeClusterResponse::default()
            .with_error_code(code)
            .with_error_message(Some(StrBytes::from_string(message)))
            .with_endpoint_type(BROKERS)
            .with_cluster_id(StrBytes::from_string(ctx.state.identity.cluster_id.clone()));
    }
    let rights = ctx.rights();
    let brokers = reachable_brokers(ctx, rights.image()).map(|(broker, endpoint)| {
        DescribeClusterBroker::default()
            .with_broker_id(BrokerId(broker.node_id))
            .with_host(StrBytes::from_string(endpoint.host.clone()))
            .with_port(i32::from(endpoint.port))
            .with_rack(broker.rack.clone().map(StrBytes::from_string))
    });
    let wants_operations = request.include_cluster_authorized_operations;
    DescribeClusterResponse::default()
        .with_endpoint_type(BROKERS)
        .with_cluster_id(StrBytes::from_string(ctx.state.identity.cluster_id.clone()))
        .with_controller_id(dlog_broker_client_apis::metadata::controller_for(
            ctx,
            rights.image(),
        ))
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(authorized::operations(
            &rights,
            wants_operations,
            Resource::CLUSTER,
        ))
}

/// Kafka's error for a request sent to the wrong kind of endpoint.
const MISMATCHED_ENDPOINT_TYPE: i16 = 114;
/// Kafka's error for a kind of endpoint that does not exist.
const UNSUPPORTED_ENDPOINT_TYPE: i16 = 115;
