//! The resources that requests name, for DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and ListConfigResources.

pub(super) mod dead_letters;
pub(super) mod in_force;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use dlog_broker_context::access::Rights;
use dlog_broker_context::{BrokerState, Context};
use dlog_broker_coordinators::topics::TopicError;
use dlog_broker_node::loggers::Loggers;
use dlog_metadata::ConfigResource;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;

pub(super) use dlog_broker_node::loggers::BROKER_LOGGER;

/// Kafka's `ConfigResource.Type`.
pub const TOPIC: i8 = 2;
/// Kafka's `ConfigResource.Type`.
pub const BROKER: i8 = 4;
/// Kafka's `ConfigResource.Type`.
pub const CLIENT_METRICS: i8 = 16;
/// Kafka's `ConfigResource.Type`.
pub const GROUP: i8 = 32;

/// The resource that a request names.
///
/// # Errors
/// `INVALID_REQUEST` for a type that has no settings here, or a broker name that is no number.
pub fn resource(kind: i8, name: &str) -> Result<ConfigResource, TopicError> {
    match kind {
        TOPIC if name.is_empty() => Err(TopicError::new(
            ResponseError::InvalidRequest,
            "Default topic resources are not allowed.",
        )),
        TOPIC => {
            dlog_broker_coordinators::topics::check_name(name)?;
            Ok(ConfigResource::Topic(name.to_owned()))
        }
        BROKER if name.is_empty() => Ok(ConfigResource::Broker(None)),
        BROKER => match name.parse() {
            Ok(node) => Ok(ConfigResource::Broker(Some(node))),
            Err(_) => Err(TopicError::new(
                ResponseError::InvalidRequest,
                format!("Node id must be an integer, but it is: {name}"),
            )),
        },
        GROUP if name.is_empty() => Err(TopicError::new(
            ResponseError::InvalidRequest,
            "Default group resources are not allowed.",
        )),
        GROUP => Ok(ConfigResource::Group(name.to_owned())),
        CLIENT_METRICS if name.is_empty() => Err(TopicError::new(
            ResponseError::InvalidRequest,
            "Subscription name can't be empty",
        )),
        CLIENT_METRICS => Ok(ConfigResource::ClientMetrics(name.to_owned())),
        other => Err(TopicError::new(
            ResponseError::InvalidRequest,
            format!("Unexpected resource type {other}"),
        )),
    }
}

/// Checks whether the caller may do an operation on the settings of a resource. Those of brokers, their loggers and client
/// metrics belong to the cluster.
///
/// # Errors
/// The `…_AUTHORIZATION_FAILED` of topics, groups or the cluster.
pub fn check(
    rights: &Rights<'_>,
    operation: Operation,
    kind: i8,
    name: &str,
) -> Result<(), TopicError> {
    let on = match kind {
        TOPIC => Resource::topic(name),
        GROUP => Resource::group(name),
        BROKER | BROKER_LOGGER | CLIENT_METRICS => Resource::CLUSTER,
        // `resource` refuses it.
        _ => return Ok(()),
    };
    rights.check(operation, on)
}

/// The loggers that a request names by the id of this node.
///
/// # Errors
/// `INVALID_REQUEST` for another name.
pub fn loggers(state: &BrokerState, name: &str) -> Result<Option<Arc<dyn Loggers>>, TopicError> {
    let own = state.node_id();
    let refuse = |message| Err(TopicError::new(ResponseError::InvalidRequest, message));
    match name.parse::<i32>() {
        _ if name.is_empty() => refuse("Broker id must not be empty".to_owned()),
        Ok(node) if node == own => Ok(state.loggers.get().cloned()),
        Ok(node) => refuse(format!(
            "Unexpected broker id, expected {own} but received {node}"
        )),
        Err(_) => refuse(format!("Broker id must be an integer, but it is: {name}")),
    }
}

/// Calls `change` for each resource that the request names only once and that the caller may alter. Returns one result for each
/// resource, in the order of the request.
pub async fn alter_each<'a, T, F>(
    ctx: &Context,
    resources: &'a [T],
    named: impl Fn(&T) -> (i8, StrBytes),
    change: impl Fn(&'a T) -> F,
) -> Vec<Result<(), TopicError>>
where
    F: Future<Output = Result<(), TopicError>>,
{
    let rights = ctx.rights();
    let mut results = Vec::with_capacity(resources.len());
    for (asked, is_once) in once_each(resources, &named) {
        let (kind, name) = named(asked);
        let allowed = is_once.and_then(|()| check(&rights, Operation::AlterConfigs, kind, &name));
        results.push(match allowed {
            Ok(()) => change(asked).await,
            refused => refused,
        });
    }
    results
}

/// Sets or removes settings of a resource.
pub async fn apply(
    ctx: &Context,
    resource: &ConfigResource,
    mut changes: Vec<(String, Option<String>)>,
    validate_only: bool,
) -> Result<(), TopicError> {
    dead_letters::sign(ctx, resource, &mut changes).await?;
    ctx.state
        .change_configs(resource, &changes, validate_only)
        .await
}

/// The resources of a request in order, each with the error that it gets because the request names it more than once.
fn once_each<T>(
    resources: &[T],
    named: impl Fn(&T) -> (i8, StrBytes),
) -> Vec<(&T, Result<(), TopicError>)> {
    let mut counts: HashMap<(i8, StrBytes), usize> = HashMap::with_capacity(resources.len());
    for resource in resources {
        *counts.entry(named(resource)).or_default() += 1;
    }
    let each = resources.iter().map(|resource| {
        let is_repeated = counts.get(&named(resource)).is_some_and(|&count| count > 1);
        let message = "Each resource must appear at most once.";
        let allowed = match is_repeated {
            true => Err(TopicError::new(ResponseError::InvalidRequest, message)),
            false => Ok(()),
        };
        (resource, allowed)
    });
    each.collect()
}

/// Refuses a request that sets a setting of a resource twice.
///
/// # Errors
/// `INVALID_REQUEST`.
pub fn check_named_once<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), TopicError> {
    let mut seen = HashSet::new();
    for name in names {
        if !seen.insert(name) {
            return Err(TopicError::new(
                ResponseError::InvalidRequest,
                format!("Error due to duplicate config keys: {name}"),
            ));
        }
    }
    Ok(())
}

/// The error for a setting without a value.
pub fn null_value(name: &str) -> TopicError {
    TopicError::new(
        ResponseError::InvalidRequest,
        format!("Null value not supported for : {name}"),
    )
}
