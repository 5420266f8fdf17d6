//! The requests of operators about ACLs and the access mode.

use std::net::Ipv4Addr;

use dlog_broker_context::Context;
use dlog_broker_context::operator_messages::{AclCheck, Reply};
use dlog_broker_coordinators::topics::TopicError;
use dlog_security::acl::{Operation, Resource};
use dlog_security::{Caller, GroupName, Principal, Profile};
use kafka_protocol::ResponseError;

/// Checks that the caller may change the access mode. *The right is needed in each mode, also in `off`.*
pub(crate) fn check_may_set_mode(ctx: &Context) -> Result<(), TopicError> {
    if ctx.rights().is_granted(Operation::Alter, Resource::CLUSTER) {
        return Ok(());
    }
    let solution = match ctx.state.settings().access.super_users.is_empty() {
        true => {
            "there is none: set super.users to User:NAME on all nodes, have the server create this user with dlog.admin.file, and \
             authenticate as this user"
        }
        false => "authenticate as a super user",
    };
    let message = format!(
        "only a super user, or a user with an ACL for ALTER on the cluster, changes the access mode; {solution}"
    );
    Err(TopicError::new(
        ResponseError::ClusterAuthorizationFailed,
        message,
    ))
}

/// Returns the decision of the ACLs, in any access mode.
pub(super) fn check_acls(
    ctx: &Context,
    question: &AclCheck,
    groups: Vec<GroupName>,
) -> Result<Reply, TopicError> {
    let principal: Principal =
        question
            .principal
            .parse()
            .map_err(|error: dlog_security::PrincipalError| {
                TopicError::new(ResponseError::InvalidRequest, error.to_string())
            })?;
    let host = question.host.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    let on = Resource {
        resource_type: question.resource_type,
        name: &question.resource,
    };
    let caller = Caller::new(principal, host).with_profile(Profile::of_groups(groups));
    Ok(decision(ctx, &caller, question.operation, on))
}

pub(super) fn decision(
    ctx: &Context,
    caller: &Caller,
    operation: Operation,
    on: Resource<'_>,
) -> Reply {
    let rights = ctx.rights();
    let decision = rights.decision_about(caller, operation, on);
    Reply::Decision {
        is_allowed: decision.is_allowed(),
        rule: decision.to_string(),
        mode: rights.mode(),
    }
}

pub(super) fn access_mode(ctx: &Context) -> Reply {
    let image = ctx.state.image();
    let security = image.security();
    let users = security.users.iter().map(|(user, _)| user.to_string());
    let mut users: Vec<_> = users.collect();
    users.dedup();
    Reply::AccessMode {
        mode: security.mode,
        users,
        acls: security.acls.iter().cloned().collect(),
    }
}
