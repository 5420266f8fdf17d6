//! DescribeAcls, CreateAcls and DeleteAcls (keys 29 to 31).
//!
//! In the access mode `off`, they answer like a Kafka broker without an authorizer. The mode `watch` is for preparing ACLs.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_broker_client_apis::message_parts::{outcome, text};
use dlog_broker_cluster::SecurityChange;
use dlog_broker_context::Context;
use dlog_broker_coordinators::topics::TopicError;
use dlog_metadata::MetadataImage;
use dlog_security::AccessMode;
use dlog_security::acl::{Acl, AclError, AclFields, AclFilter, Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};

/// Answers DescribeAcls.
pub async fn describe(ctx: &Context, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let found = describe_all(ctx, &request);
    let resources = found.as_ref().cloned().unwrap_or_default();
    let (code, message) = outcome(found.map(drop));
    DescribeAclsResponse::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_resources(resources)
}

/// The selected ACLs by the pattern of their resources.
fn describe_all(
    ctx: &Context,
    request: &DescribeAclsRequest,
) -> Result<Vec<DescribeAclsResource>, TopicError> {
    ctx.rights().check(Operation::Describe, Resource::CLUSTER)?;
    let image = ctx.state.image();
    check_mode(ctx, &image)?;
    let filter = AclFilter::from_fields(&AclFields {
        resource_type: request.resource_type_filter,
        pattern_type: request.pattern_type_filter,
        name: request.resource_name_filter.as_deref(),
        principal: request.principal_filter.as_deref(),
        host: request.host_filter.as_deref(),
        operation: request.operation,
        permission: request.permission_type,
    });
    let filter = filter.map_err(invalid)?;
    let mut patterns: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for acl in image.security().acls.select(&filter) {
        let pattern = (acl.resource_type, acl.pattern_type, &acl.name);
        let description = AclDescription::default()
            .with_principal(text(acl.principal.to_string()))
            .with_host(text(acl.host.to_string()))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code());
        patterns.entry(pattern).or_default().push(description);
    }
    let resources = patterns
        .into_iter()
        .map(|((resource_type, pattern_type, name), acls)| {
            DescribeAclsResource::default()
                .with_resource_type(resource_type.code())
                .with_pattern_type(pattern_type.code())
                .with_resource_name(text(&**name))
                .with_acls(acls)
        });
    Ok(resources.collect())
}

/// Answers CreateAcls. All valid ACLs are added together. One that exists already is a success.
pub async fn create(ctx: &Context, request: CreateAclsRequest) -> CreateAclsResponse {
    let newest = begin(ctx).await;
    let read = |creation: &AclCreation| match &newest {
        Ok(_) => new_acl(creation).map_err(invalid),
        Err(error) => Err(error.clone()),
    };
    let acls: Vec<_> = request.creations.iter().map(read).collect();
    let valid = acls.iter().flatten().cloned().collect();
    let added = ctx.change_security(SecurityChange::AddAcls(valid)).await;
    let results = acls.into_iter().map(|acl| {
        let (code, message) = outcome(acl.and_then(|_| added.clone()));
        AclCreationResult::default()
            .with_error_code(code)
            .with_error_message(message)
    });
    CreateAclsResponse::default().with_results(results.collect())
}

fn new_acl(creation: &AclCreation) -> Result<Acl, AclError> {
    Acl::from_fields(&AclFields {
        resource_type: creation.resource_type,
        pattern_type: creation.resource_pattern_type,
        name: Some(&creation.resource_name),
        principal: Some(&creation.principal),
        host: Some(&creation.host),
        operation: creation.operation,
        permission: creation.permission_type,
    })
}

/// Answers DeleteAcls with the ACLs that each filter selects. They are removed together.
pub async fn delete(ctx: &Context, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let newest = begin(ctx).await;
    let select = |filter: &DeleteAclsFilter| match &newest {
        Ok(image) => selected(image, filter).map_err(invalid),
        Err(error) => Err(error.clone()),
    };
    let selected: Vec<_> = request.filters.iter().map(select).collect();
    let all = selected.iter().flatten().flatten().cloned().collect();
    let removed = ctx.change_security(SecurityChange::RemoveAcls(all)).await;
    let results = selected.into_iter().map(|acls| {
        let acls = acls.and_then(|acls| removed.clone().map(|()| acls));
        let matching = acls.iter().flatten().map(deleted).collect();
        let (code, message) = outcome(acls.map(drop));
        DeleteAclsFilterResult::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_matching_acls(matching)
    });
    DeleteAclsResponse::default().with_filter_results(results.collect())
}

fn selected(image: &MetadataImage, filter: &DeleteAclsFilter) -> Result<Vec<Acl>, AclError> {
    let filter = AclFilter::from_fields(&AclFields {
        resource_type: filter.resource_type_filter,
        pattern_type: filter.pattern_type_filter,
        name: filter.resource_name_filter.as_deref(),
        principal: filter.principal_filter.as_deref(),
        host: filter.host_filter.as_deref(),
        operation: filter.operation,
        permission: filter.permission_type,
    })?;
    Ok(image.security().acls.select(&filter).cloned().collect())
}

fn deleted(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type.code())
        .with_resource_name(text(&*acl.name))
        .with_pattern_type(acl.pattern_type.code())
        .with_principal(text(acl.principal.to_string()))
        .with_host(text(acl.host.to_string()))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}

/// Begins a change of ACLs.
async fn begin(ctx: &Context) -> Result<Arc<MetadataImage>, TopicError> {
    let image = ctx.begin_change().await?;
    check_mode(ctx, &image)?;
    Ok(image)
}

/// Fails while ACLs are off. The message suggests the command that turns them on only if that would succeed for this caller.
fn check_mode(ctx: &Context, image: &MetadataImage) -> Result<(), TopicError> {
    if image.security().mode != AccessMode::Off {
        return Ok(());
    }
    let change = SecurityChange::SetMode(AccessMode::Watch);
    let allowed = crate::operator::check_may_set_mode(ctx)
        .and_then(|()| change.check(&ctx.state.cluster.planner(image)));
    let advice = match allowed {
        Ok(()) => "`dlog acl mode watch` turns ACLs on without denying anything yet".to_owned(),
        Err(obstacle) => obstacle.message,
    };
    let message = format!("the access mode is off; {advice}");
    Err(TopicError::new(ResponseError::SecurityDisabled, message))
}

fn invalid(error: impl std::error::Error) -> TopicError {
    TopicError::new(ResponseError::InvalidRequest, error.to_string())
}
