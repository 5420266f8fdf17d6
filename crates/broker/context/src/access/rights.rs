//! The rights of the caller of a request.

use std::sync::Arc;
#[cfg(debug_assertions)]
use std::sync::atomic::Ordering;

use arc_swap::Guard;
use dlog_metadata::{MetadataImage, schemas_topic};
use dlog_security::acl::{Operation, Resource, ResourceType};
use dlog_security::{AccessMode, AllowRule, Caller, Decision, DenyRule, Principal};
use kafka_protocol::ResponseError;

use crate::context::Context;
use dlog_broker_coordinators::topics::TopicError;
use dlog_broker_node::partitions::TopicRef;
use dlog_broker_node::settings::CurrentSettings;

/// The rights of the caller of one request. All answers are based on the same ACLs.
pub struct Rights<'a> {
    pub(super) context: &'a Context,
    pub(super) image: Arc<MetadataImage>,
}

impl Context {
    /// The principal and the address of the client.
    pub fn caller(&self) -> &Caller {
        self.connection.caller()
    }

    /// Whether a node of this cluster sent the request.
    pub fn is_from_node(&self) -> bool {
        *self.caller().principal() == Principal::Node
    }

    /// States that the caller needs no ACL for this request: everybody may send it, or the caller is a node.
    pub fn open(&self) {
        self.note_asked();
    }

    /// The rights of the caller.
    pub fn rights(&self) -> Rights<'_> {
        self.note_asked();
        Rights {
            context: self,
            image: self.state.image(),
        }
    }

    /// Whether the caller may do an operation on a resource. A denial is recorded.
    pub fn may(&self, operation: Operation, on: Resource<'_>) -> bool {
        self.rights().may(operation, on)
    }

    /// Records that the ACLs deny an operation of the caller.
    pub(super) fn record_denial(&self, operation: Operation, on: Resource<'_>, is_enforced: bool) {
        let client_id = self.client_id.as_deref().unwrap_or_default();
        let (denials, now_ms) = (&self.state.denials, self.state.now_ms());
        let rights = self.rights();
        denials.record(
            self.caller(),
            client_id,
            (operation, on),
            rights.decide(operation, on).denying_acl(),
            is_enforced,
            now_ms,
        );
    }

    fn note_asked(&self) {
        #[cfg(debug_assertions)]
        self.has_asked.store(true, Ordering::Relaxed);
    }

    /// Whether the handler has asked for a permission, or stated that it needs none. A release does not check it.
    pub fn has_asked(&self) -> bool {
        #[cfg(debug_assertions)]
        return self.has_asked.load(Ordering::Relaxed);
        #[cfg(not(debug_assertions))]
        true
    }
}

impl Rights<'_> {
    /// Whether the caller may do an operation on a resource. A denial is recorded. In the mode `watch` the answer is `true` all
    /// the same.
    pub fn may(&self, operation: Operation, on: Resource<'_>) -> bool {
        let mode = self.mode();
        if mode == AccessMode::Off || self.decide(operation, on).is_allowed() {
            return true;
        }
        self.deny(operation, on);
        mode == AccessMode::Watch
    }

    /// As [`Rights::may`], with the error for the client.
    ///
    /// # Errors
    /// The `…_AUTHORIZATION_FAILED` of the resource's type.
    pub fn check(&self, operation: Operation, on: Resource<'_>) -> Result<(), TopicError> {
        match self.may(operation, on) {
            true => self.check_owned_schemas(operation, on),
            false => Err(self.refusal(operation, on)),
        }
    }

    /// A direct change of the registry's topic also needs ALTER on the cluster. Otherwise WRITE on `*` could rewrite any id.
    fn check_owned_schemas(
        &self,
        operation: Operation,
        on: Resource<'_>,
    ) -> Result<(), TopicError> {
        use Operation::{Alter, AlterConfigs, Delete, Write};
        let is_change = matches!(operation, Write | Delete | Alter | AlterConfigs);
        let is_owned = || {
            self.image
                .topic(on.name)
                .is_some_and(|topic| schemas_topic::is_owned(topic))
        };
        let is_schemas = on.resource_type == ResourceType::Topic && on.name == schemas_topic::NAME;
        if !is_change || !is_schemas || !is_owned() || self.may(Alter, Resource::CLUSTER) {
            return Ok(());
        }
        let principal = self.context.caller().principal();
        let message = format!(
            "{principal} lacks the permission ALTER on the cluster, which a direct change of the schema registry's topic needs"
        );
        Err(TopicError::new(
            ResponseError::TopicAuthorizationFailed,
            message,
        ))
    }

    /// Returns the authorization error for a denied operation. The message omits the resource name, because a request may have
    /// only the topic id.
    pub(super) fn refusal(&self, operation: Operation, on: Resource<'_>) -> TopicError {
        let (code, what) = match on.resource_type {
            ResourceType::Topic => (ResponseError::TopicAuthorizationFailed, "topic"),
            ResourceType::Group => (ResponseError::GroupAuthorizationFailed, "group"),
            ResourceType::TransactionalId => (
                ResponseError::TransactionalIdAuthorizationFailed,
                "transactional id",
            ),
            _ => (ResponseError::ClusterAuthorizationFailed, "cluster"),
        };
        let what = match self.decide(operation, on) {
            Decision::Denied(DenyRule::SourceTopic) => "source of the dead-letter topic",
            Decision::Denied(DenyRule::SuperUsersOnly) => "topic, which is for super users only",
            _ => what,
        };
        let principal = self.context.caller().principal();
        let message = format!("{principal} lacks the permission {operation} on the {what}");
        TopicError::new(code, message)
    }

    /// As [`Rights::check`], for a topic that a request names by its name or id.
    ///
    /// # Errors
    /// `TOPIC_AUTHORIZATION_FAILED`, or `UNKNOWN_TOPIC_ID`. *A name that does not exist gets the same error as a forbidden one.*
    pub fn check_topic(&self, operation: Operation, topic: TopicRef<'_>) -> Result<(), TopicError> {
        // Each produce request gets here: without enforced ACLs, look nothing up.
        if self.mode() == AccessMode::Off || self.context.is_from_node() {
            return Ok(());
        }
        let name = match topic {
            TopicRef::Name(name) => name,
            TopicRef::Id(id) => match self.image.topic_by_id(id) {
                Some(topic) => &topic.name,
                None => {
                    let message = "This server does not host this topic ID.";
                    return Err(TopicError::new(ResponseError::UnknownTopicId, message));
                }
            },
        };
        self.check(operation, Resource::topic(name))
    }

    /// As [`Rights::check`], for an operation that needs the right on the cluster or on the topic. One denial is recorded, for
    /// the topic.
    ///
    /// # Errors
    /// `TOPIC_AUTHORIZATION_FAILED`.
    pub fn check_cluster_or_topic(
        &self,
        operation: Operation,
        topic: &str,
    ) -> Result<(), TopicError> {
        match self.decide(operation, Resource::CLUSTER) {
            // With `allow.everyone.if.no.acl.found`, a cluster without ACLs must not open topics that have some.
            Decision::Allowed(rule) if rule != AllowRule::NoAclFound => {
                self.check_owned_schemas(operation, Resource::topic(topic))
            }
            _ => self.check(operation, Resource::topic(topic)),
        }
    }

    /// As [`Rights::may`], but enforced in the mode `watch`, too: for changes of users and ACLs. Otherwise each client could
    /// grant itself lasting rights before the ACLs count.
    pub fn may_secure(&self, operation: Operation, on: Resource<'_>) -> bool {
        self.mode() == AccessMode::Off || self.is_granted(operation, on)
    }

    /// Whether the ACLs allow an operation. A denial is not recorded, because another right may suffice.
    pub fn has(&self, operation: Operation, on: Resource<'_>) -> bool {
        self.mode() == AccessMode::Off || self.decide(operation, on).is_allowed()
    }

    /// Whether a response may list a resource for this principal. This check records no denial, because the request did not name
    /// the resource.
    pub fn sees(&self, operation: Operation, on: Resource<'_>) -> bool {
        self.mode() != AccessMode::On || self.decide(operation, on).is_allowed()
    }

    /// As [`Rights::has`], for any topic, existing or not.
    pub fn has_on_any_topic(&self, operation: Operation) -> bool {
        let (acls, caller) = (&self.image.security().acls, self.context.caller());
        let decide = dlog_security::decide_any_topic;
        self.mode() == AccessMode::Off
            || decide(acls, &self.settings().access, caller, operation).is_allowed()
    }

    /// The operations that the caller may do on a resource, as a bit field of Kafka's protocol (KIP-430).
    pub fn operations(&self, on: Resource<'_>) -> i32 {
        match self.mode() {
            AccessMode::On => {
                let (acls, caller) = (&self.image.security().acls, self.context.caller());
                dlog_security::authorized_operations(acls, &self.settings().access, caller, on)
            }
            _ => {
                let all = on.resource_type.operations().iter();
                all.fold(0, |bits, operation| bits | 1 << operation.code())
            }
        }
    }

    /// Whether the caller is a super user or a node.
    pub fn is_super(&self) -> bool {
        self.context.is_from_node()
            || self
                .settings()
                .access
                .super_users
                .includes(self.context.caller())
    }

    /// The current mode.
    pub fn mode(&self) -> AccessMode {
        self.image.security().mode
    }

    /// The metadata that the answers are based on.
    pub fn image(&self) -> &Arc<MetadataImage> {
        &self.image
    }

    /// Loaded only when ACLs decide.
    pub(super) fn settings(&self) -> Guard<Arc<CurrentSettings>> {
        self.context.state.settings()
    }

    pub(super) fn decide(&self, operation: Operation, on: Resource<'_>) -> Decision<'_> {
        let (acls, caller) = (&self.image.security().acls, self.context.caller());
        dlog_security::decide(acls, &self.settings().access, caller, operation, on)
    }

    pub(super) fn deny(&self, operation: Operation, on: Resource<'_>) {
        self.context
            .record_denial(operation, on, self.mode() == AccessMode::On);
    }
}
