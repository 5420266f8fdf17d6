//! AlterConfigs (key 33): replaces all settings of a resource (KIP-133; superseded by
//! IncrementalAlterConfigs, but old tools send it).

use dlog_broker_client_apis::message_parts::outcome;
use dlog_broker_context::Context;
use dlog_broker_coordinators::topics::TopicError;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::configs::{alter_each, apply, check_named_once, null_value, resource};

const DELETION_PROTECTION: &str = "dlog.deletion.protection";

/// Answers AlterConfigs.
pub async fn handle(ctx: &Context, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let named = |asked: &AlterConfigsResource| (asked.resource_type, asked.resource_name.clone());
    let change = |asked| replace(ctx, asked, request.validate_only);
    let results = alter_each(ctx, &request.resources, named, change).await;
    let responses = request
        .resources
        .iter()
        .zip(results)
        .map(|(asked, result)| {
            let (code, message) = outcome(result);
            AlterConfigsResourceResponse::default()
                .with_resource_type(asked.resource_type)
                .with_resource_name(asked.resource_name.clone())
                .with_error_code(code)
                .with_error_message(message)
        });
    AlterConfigsResponse::default().with_responses(responses.collect())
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
    apply(ctx, &resource, changes, validate_only).await
}
