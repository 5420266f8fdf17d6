//! FindCoordinator (key 10): the node that leads the partition of a name in the topic of its coordinators. The first
//! request for a kind of coordinator creates the topic.

use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_context::endpoints::endpoint_for;
use dlog_broker_node::identity::parse_kafka_uuid;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
/// The key type for the share coordinator, which stores the state of share-partitions (KIP-932).
const SHARE: i8 = 2;

/// Requests may ask for share coordinators from this version on.
const SHARE_PARTITIONS: i16 = 6;

/// Versions from this one on ask for several coordinators at once (KIP-699).
const BATCHED: i16 = 4;

/// Answers FindCoordinator.
pub async fn handle(ctx: &Context, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    ctx.state.cluster.until_replaced().await;
    let rights = ctx.rights();
    if ctx.version >= BATCHED {
        let mut found = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            found.push(find(ctx, &rights, request.key_type, key).await);
        }
        return FindCoordinatorResponse::default().with_coordinators(found);
    }
    let found = find(ctx, &rights, request.key_type, request.key).await;
    FindCoordinatorResponse::default()
        .with_error_code(found.error_code)
        .with_error_message(found.error_message)
        .with_node_id(found.node_id)
        .with_host(found.host)
        .with_port(found.port)
}

async fn find(ctx: &Context, rights: &Rights<'_>, key_type: i8, key: StrBytes) -> Coordinator {
    if let Err((error, message)) = check(rights, ctx.version, key_type, &key) {
        return refuse(key, error, message);
    }
    let state = &ctx.state;
    let place = match key_type {
        GROUP => state.groups.place(state, &key).await.ok(),
        TRANSACTION => state.transactions.place(state, &key).await.ok(),
        _ => state.share_states.place(state, &key).await.ok(),
    };
    let image = state.image();
    let leader = place.and_then(|place| image.broker(place.leader?));
    match leader.and_then(|leader| Some((leader, endpoint_for(ctx, leader)?))) {
        Some((leader, endpoint)) => Coordinator::default()
            .with_key(key)
            .with_node_id(BrokerId(leader.node_id))
            .with_host(StrBytes::from_string(endpoint.host.clone()))
            .with_port(i32::from(endpoint.port))
            .with_error_message((ctx.version >= BATCHED).then(StrBytes::new)),
        None => refuse(key, ResponseError::CoordinatorNotAvailable, None),
    }
}

/// Checks that the caller may look for a coordinator, and that the key is valid.
fn check(
    rights: &Rights<'_>,
    version: i16,
    key_type: i8,
    key: &str,
) -> Result<(), (ResponseError, Option<&'static str>)> {
    use ResponseError::InvalidRequest;
    let (operation, on) = match key_type {
        GROUP => (Operation::Describe, Resource::group(key)),
        TRANSACTION => (Operation::Describe, Resource::transactional_id(key)),
        SHARE if version >= SHARE_PARTITIONS => (Operation::ClusterAction, Resource::CLUSTER),
        SHARE => return Err((InvalidRequest, None)),
        _ => {
            let message = "There is no coordinator of this type.";
            return Err((InvalidRequest, Some(message)));
        }
    };
    let allowed = rights.check(operation, on);
    allowed.map_err(|denied| (denied.code, None))?;
    match key_type == SHARE && !names_share_partition(key) {
        true => Err((InvalidRequest, None)),
        false => Ok(()),
    }
}

fn refuse(key: StrBytes, error: ResponseError, message: Option<&'static str>) -> Coordinator {
    Coordinator::default()
        .with_key(key)
        .with_node_id(BrokerId(-1))
        .with_port(-1)
        .with_error_code(error.code())
        .with_error_message(message.map(StrBytes::from_static_str))
}

/// Whether a key is `group:topic id:partition`.
fn names_share_partition(key: &str) -> bool {
    let mut words = key.rsplitn(3, ':');
    let partition = words.next().and_then(|word| word.parse::<i32>().ok());
    let topic = words.next().and_then(parse_kafka_uuid);
    let group = words.next().filter(|group| !group.is_empty());
    partition.is_some_and(|partition| partition >= 0) && topic.is_some() && group.is_some()
}
