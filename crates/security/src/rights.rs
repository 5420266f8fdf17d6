//! The rights of one caller, for the parts of a server that are no Kafka handlers.

use crate::acl::{Operation, Resource};

/// The rights of a caller. The broker implements this trait from its ACLs.
pub trait Rights: Send + Sync {
    /// Whether the caller may do an operation on a resource. No denial is recorded.
    fn may(&self, operation: Operation, on: Resource<'_>) -> bool;

    /// As [`Rights::may`], for an operation that the caller has asked for. A denial is recorded.
    fn check(&self, operation: Operation, on: Resource<'_>) -> bool;

    /// Whether the caller may do an operation on any topic, existing or not.
    fn may_on_any_topic(&self, operation: Operation) -> bool;

    /// The name of the person in the caller's token, for the audit log.
    fn person(&self) -> Option<&str> {
        None
    }
}
