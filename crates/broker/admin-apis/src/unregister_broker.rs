//! UnregisterBroker (key 64, KIP-631): removes a broker that will not come back.

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_cluster::Command;
use dlog_broker_context::Context;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

/// Answers UnregisterBroker.
pub async fn handle(ctx: &Context, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse {
    let node = request.broker_id.0;
    let response = UnregisterBrokerResponse::default();
    let command = Command::Unregister {
        node,
        directory_id: None,
    };
    let unregistered = match ctx.rights().check(Operation::Alter, Resource::CLUSTER) {
        Ok(()) => ctx.state.cluster.submit(command).await,
        Err(denied) => Err(denied),
    };
    match unregistered {
        Ok(_) => response.with_error_message(None),
        Err(error) => response
            .with_error_code(error.code.code())
            .with_error_message(Some(text(error.message))),
    }
}
