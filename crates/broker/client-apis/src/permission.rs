//! The permissions that several handlers of groups and transactions ask for, with the errors of their protocols.

use dlog_broker_context::access::Rights;
use dlog_groups::GroupError;
use dlog_security::acl::{Operation, Resource};
use dlog_transactions::TransactionError;
use kafka_protocol::ResponseError;

/// Checks that the caller may do an operation on a group.
pub fn check_group(
    rights: &Rights<'_>,
    operation: Operation,
    group_id: &str,
) -> Result<(), GroupError> {
    let is_allowed = rights.may(operation, Resource::group(group_id));
    is_allowed
        .then_some(())
        .ok_or(GroupError::GroupAuthorizationFailed)
}

/// Checks that the caller may see all topics of a group or subscription. The first forbidden one ends the check, so that
/// a request causes one denial at most.
pub(super) fn check_topics<'a>(
    rights: &Rights<'_>,
    names: impl IntoIterator<Item = &'a str>,
) -> Result<(), GroupError> {
    let mut names = names.into_iter();
    let are_allowed = names.all(|name| rights.may(Operation::Describe, Resource::topic(name)));
    are_allowed
        .then_some(())
        .ok_or(GroupError::TopicAuthorizationFailed)
}

/// Checks that the caller may do an operation on a transactional id.
pub fn check_transactional_id(
    rights: &Rights<'_>,
    operation: Operation,
    id: &str,
) -> Result<(), TransactionError> {
    let is_allowed = rights.may(operation, Resource::transactional_id(id));
    is_allowed
        .then_some(())
        .ok_or(TransactionError::TransactionalIdAuthorizationFailed)
}

/// Checks that the caller may commit offsets of a group in a transaction. The error is a code.
pub(super) fn check_offsets_in_transaction(
    rights: &Rights<'_>,
    transactional_id: &str,
    group_id: &str,
) -> Result<(), i16> {
    check_transactional_id(rights, Operation::Write, transactional_id)
        .map_err(TransactionError::code)?;
    check_group(rights, Operation::Read, group_id).map_err(GroupError::code)
}

/// The number of partitions of a topic whose offsets the caller may change, and the error for all others.
pub fn open_partitions(rights: &Rights<'_>, topic: &str) -> (usize, ResponseError) {
    if !rights.may(Operation::Read, Resource::topic(topic)) {
        return (0, ResponseError::TopicAuthorizationFailed);
    }
    let known = rights.image().topic(topic);
    let count = known.map_or(0, |known| known.partitions.len());
    (count, ResponseError::UnknownTopicOrPartition)
}
