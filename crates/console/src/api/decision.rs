//! Shows the rule that decides a request.

use std::net::{IpAddr, Ipv4Addr};

use axum::Json;
use dlog_security::acl::{Operation, Resource};
use dlog_security::profile::MAX_GROUPS;
use dlog_security::{GroupName, Profile, decide};
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::error::{ApiError, Result};
use super::wire::{Body, check_count, check_name};

/// A request, with Kafka's names, such as `READ` and `TOPIC`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct AclQuestion {
    operation: String,
    resource_type: String,
    name: String,
    other: Option<OtherCaller>,
}

/// The principal to check instead of the caller.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct OtherCaller {
    /// For example `User:billing`.
    principal: String,
    groups: Vec<String>,
    /// Without an address, only ACLs for all addresses count.
    host: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct AclDecision {
    /// Whether the request is allowed in the mode `on`.
    is_allowed: bool,
    rule: String,
    /// `off`, `watch` or `on`.
    mode: String,
}

impl OtherCaller {
    fn read(&self) -> Result<dlog_security::Caller> {
        check_name("the principal", &self.principal)?;
        check_count("groups", self.groups.len(), MAX_GROUPS)?;
        let principal = self.principal.parse().map_err(ApiError::invalid)?;
        let host = self
            .host
            .as_deref()
            .map(str::parse::<IpAddr>)
            .transpose()
            .map_err(ApiError::invalid)?;
        let groups: Result<Vec<_>, _> = self.groups.iter().map(|it| GroupName::new(it)).collect();
        let caller =
            dlog_security::Caller::new(principal, host.unwrap_or(Ipv4Addr::UNSPECIFIED.into()));
        Ok(caller.with_profile(Profile::of_groups(groups.map_err(ApiError::invalid)?)))
    }
}

/// Shows the ACL that decides a request. Checking another principal requires DESCRIBE on the cluster.
#[cfg_attr(test, utoipa::path(post, path = "/acls/check", request_body = AclQuestion, responses((status = 200, body = AclDecision))))]
pub(super) async fn check(
    caller: Caller,
    Body(question): Body<AclQuestion>,
) -> Result<Json<AclDecision>> {
    let about = match &question.other {
        None => caller.identity(),
        Some(other) => {
            caller.require(Operation::Describe, Resource::CLUSTER)?;
            other.read()?
        }
    };
    let on = Resource {
        resource_type: question.resource_type.parse().map_err(ApiError::invalid)?,
        name: &question.name,
    };
    let operation = question.operation.parse().map_err(ApiError::invalid)?;
    let (image, settings) = (caller.node().image(), caller.node().access_settings());
    let decision = decide(&image.security().acls, &settings, &about, operation, on);
    Ok(Json(AclDecision {
        is_allowed: decision.is_allowed(),
        rule: decision.to_string(),
        mode: image.security().mode.to_string(),
    }))
}
