//! Changes of users, ACLs, the access mode and quotas, and the rights that they need.

use std::sync::Arc;

use dlog_broker_cluster::{Command, SecurityChange};
use dlog_broker_coordinators::topics::TopicError;
use dlog_metadata::MetadataImage;
use dlog_security::acl::{Operation, Resource, ResourceType};
use dlog_security::{AllowRule, Caller, Decision, Principal, UserName};
use kafka_protocol::ResponseError;

use super::rights::Rights;
use crate::context::Context;

impl Context {
    /// Begins a change of users or ACLs. Returns the metadata with all earlier changes.
    ///
    /// # Errors
    /// When the caller may not change them, or no controller answers.
    pub async fn begin_change(&self) -> Result<Arc<MetadataImage>, TopicError> {
        // First, so that a right counts no longer once it was taken away.
        let is_newest = self.state.cluster.catch_up_for_command().await;
        let rights = self.rights();
        if !rights.may_secure(Operation::Alter, Resource::CLUSTER) {
            return Err(rights.refusal(Operation::Alter, Resource::CLUSTER));
        }
        if !is_newest {
            let reason = "no controller responds: a majority of the voters must be running";
            return Err(TopicError::new(ResponseError::RequestTimedOut, reason));
        }
        Ok(rights.image().clone())
    }

    /// Carries out a change of users, ACLs, the access mode or quotas. Returns when the nodes that serve have it.
    ///
    /// # Errors
    /// When the change is refused, or there is no controller.
    pub async fn change_security(&self, change: SecurityChange) -> Result<(), TopicError> {
        if change.is_empty() {
            return Ok(());
        }
        let cluster = &self.state.cluster;
        cluster.submit(Command::ChangeSecurity(change)).await?;
        // Clients do not retry a failed login or a denied request.
        cluster.until_spread().await;
        Ok(())
    }

    /// Ends all sessions of the console, on all nodes.
    ///
    /// # Errors
    /// As [`Context::begin_change`] and [`Context::change_security`].
    pub async fn end_sessions(&self) -> Result<(), TopicError> {
        self.begin_change().await?;
        let change = SecurityChange::end_sessions(&self.state.random);
        self.change_security(change).await.map_err(|mut error| {
            if error.code == ResponseError::RequestTimedOut {
                error.message += "; a controller of a release before 0.2.0 cannot end sessions";
            }
            error
        })
    }
}

impl Rights<'_> {
    /// Whether the caller is a super user, or an ACL allows the operation, whatever the mode is. A denial is recorded.
    ///
    /// `allow.everyone.if.no.acl.found` counts only in `dlog dev`: each client could grant itself lasting rights.
    pub fn is_granted(&self, operation: Operation, on: Resource<'_>) -> bool {
        let decision = self.decide(operation, on);
        let is_granted = match decision {
            Decision::Allowed(AllowRule::NoAclFound) => {
                self.settings().development_access.follows_kafka
            }
            _ => decision.is_allowed(),
        };
        if !is_granted {
            self.deny_in_each_mode(operation, on);
        }
        is_granted
    }

    /// Whether the caller may change the passwords of a user. *Only a super user changes those of a super user, in each mode.* A
    /// denial is recorded.
    pub fn may_change_user(&self, user: &UserName) -> bool {
        let principal = Principal::User(user.clone());
        let settings = self.context.state.settings();
        if !settings.access.super_users.contains(&principal) || self.is_super() {
            return true;
        }
        let on = Resource {
            resource_type: ResourceType::User,
            name: user.as_str(),
        };
        self.deny_in_each_mode(Operation::Alter, on);
        false
    }

    /// What the ACLs decide about another caller, whatever the mode is.
    pub fn decision_about(
        &self,
        caller: &Caller,
        operation: Operation,
        on: Resource<'_>,
    ) -> Decision<'_> {
        let acls = &self.image.security().acls;
        let settings = self.context.state.settings();
        dlog_security::decide(acls, &settings.access, caller, operation, on)
    }

    fn deny_in_each_mode(&self, operation: Operation, on: Resource<'_>) {
        self.context.record_denial(operation, on, true);
    }
}
