//! AlterConfigs (key 33): replaces all settings of a resource (KIP-133; superseded by
//! IncrementalAlterConfigs, but old tools send it).

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_context::Context;
use dlog_broker_coordinators::topics::TopicError;
use dlog_security::acl::Operation;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::configs::{check, check_named_once, dead_letters, null_value, once_each, resource};

const DELETION_PROTECTION: &str = "dlog.deletion.protection";

/// Answers AlterConfigs.
pub async fn handle(ctx: &Context, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let AlterConfigsRequest {
        resources,
        validate_only,
        ..
    } = request;
    let named = |asked: &AlterConfigsResource| (asked.resource_type, asked.resource_name.clone());
    let rights = ctx.rights();
    let mut responses = Vec::with_capacity(resources.len());
    for (asked, allowed) in once_each(&resources, named) {
        let (kind, name) = named(asked);
        let allowed = allowed.and_then(|()| check(&rights, Operation::AlterConfigs, kind, &name));
        let changed = match allowed {
            Ok(()) => replace(ctx, asked, validate_only).await,
            refused => refused,
        };
        responses.push(answer(asked, changed));
    }
    AlterConfigsResponse::default().with_responses(responses)
}

fn answer(
    asked: &AlterConfigsResource,
    changed: Result<(), TopicError>,
) -> AlterConfigsResourceResponse {
    let answer = AlterConfigsResourceResponse::default()
        .with_resource_type(asked.resource_type)
        .with_resource_name(asked.resource_name.clone());
    match changed {
        Ok(()) => answer.with_error_message(None),
        Err(error) => answer
            .with_error_code(error.code.code())
            .with_error_message(Some(text(&error.message))),
    }
}

async fn replace(
    ctx: &Context,
    asked: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), TopicError> {
    let resource = resource(asked.resource_type, &asked.resource_name)?;
    check_named_once(asked.configs.iter().map(|config| &*config.name))?;
    let state = &ctx.state;
    let image = state.image();
    let set = image.configs(&resource).into_iter().flatten();
    // Tools omit this setting because DescribeConfigs marks it as read-only. It must not be removed by accident.
    let mut changes: Vec<(String, Option<String>)> = set
        .filter(|(name, _)| *name != DELETION_PROTECTION)
        .filter(|(name, _)| asked.configs.iter().all(|config| *config.name != ***name))
        .map(|(name, _)| (name.clone(), None))
        .collect();
    for config in &asked.configs {
        let value = config.value.as_ref();
        let value = value.ok_or_else(|| null_value(&config.name))?;
        changes.push((config.name.to_string(), Some(value.to_string())));
    }
    dead_letters::sign(ctx, &resource, &mut changes).await?;
    state
        .change_configs(&resource, &changes, validate_only)
        .await
}
