//! Kafka's error codes in plain words.

use kafka_protocol::ResponseError as E;

/// Kafka's message for a missing topic. It wrongly suggests that another server has the topic.
const NOT_HOSTED: &str = "This server does not host this topic-partition.";

/// The errors that a user can meet.
#[rustfmt::skip]
const MEANINGS: &[(E, &str)] = &[
    // Topics and partitions.
    (E::UnknownTopicOrPartition, "the topic or partition does not exist"),
    (E::UnknownTopicId, "the topic does not exist, or was deleted and created again"),
    (E::InconsistentTopicId, "the topic was deleted and created again"),
    (E::TopicAlreadyExists, "the topic already exists"),
    (E::InvalidTopicException, "the name of the topic is invalid, or the topic is internal"),
    (E::InvalidPartitions, "the number of partitions is invalid"),
    (E::InvalidReplicationFactor, "the number of replicas is below 1 or above the number of brokers"),
    (E::InvalidReplicaAssignment, "the list of replicas is invalid"),
    (E::InvalidConfig, "a setting is invalid"),
    (E::TopicDeletionDisabled, "topic deletion is disabled; see delete.topic.enable"),
    (E::ReassignmentInProgress, "the partition is being reassigned"),
    (E::NoReassignmentInProgress, "the partition is not being reassigned"),
    // Brokers and leaders.
    (E::LeaderNotAvailable, "the partition has no leader"),
    (E::NotLeaderOrFollower, "the broker does not lead the partition now"),
    (E::FencedLeaderEpoch, "the partition has a newer leader"),
    (E::UnknownLeaderEpoch, "the broker has not learned of the new leader yet"),
    (E::OffsetNotAvailable, "the new leader does not know the end of the partition yet"),
    (E::PreferredLeaderNotAvailable, "the preferred leader is down or not in sync"),
    (E::EligibleLeadersNotAvailable, "no replica can become the leader"),
    (E::ElectionNotNeeded, "the partition already has that leader"),
    (E::BrokerNotAvailable, "the broker is not available"),
    (E::ReplicaNotAvailable, "the replica is not available"),
    (E::BrokerIdNotRegistered, "the cluster has no such broker"),
    (E::NotController, "the broker is not the controller now"),
    (E::KafkaStorageError, "the broker cannot use its storage; its log says why"),
    (E::NetworkException, "a connection closed before the response arrived"),
    (E::RequestTimedOut, "the cluster did not finish the request in time"),
    (E::UnknownServerError, "the broker failed unexpectedly; its log says why"),
    // Records.
    (E::OffsetOutOfRange, "the offset is before the start or after the end of the partition"),
    (E::OffsetMovedToTieredStorage, "the records are only in tiered storage"),
    (E::CorruptMessage, "a batch of records is damaged"),
    (E::InvalidRecord, "the topic does not accept a record"),
    (E::InvalidTimestamp, "the topic does not accept the timestamp of a record"),
    (E::MessageTooLarge, "the batch is larger than max.message.bytes of the topic"),
    (E::RecordListTooLarge, "the batch is larger than segment.bytes of the topic"),
    (E::UnsupportedCompressionType, "the broker does not accept this compression"),
    (E::UnsupportedForMessageFormat, "the record format of the topic is too old for this request"),
    (E::NotEnoughReplicas, "fewer replicas are in sync than min.insync.replicas requires"),
    (E::NotEnoughReplicasAfterAppend, "the records reached fewer replicas than min.insync.replicas requires"),
    // Producers and transactions.
    (E::OutOfOrderSequenceNumber, "the broker lacks an earlier batch of this producer"),
    (E::DuplicateSequenceNumber, "the broker already has this batch"),
    (E::UnknownProducerId, "the broker no longer knows this producer"),
    (E::InvalidProducerEpoch, "the transaction has timed out, or a newer producer has replaced this one"),
    (E::ProducerFenced, "a newer producer uses the same transactional id"),
    (E::InvalidProducerIdMapping, "the transactional id has expired, or belongs to another producer"),
    (E::InvalidTxnState, "the state of the transaction does not allow this"),
    (E::InvalidTransactionTimeout, "the timeout is above transaction.max.timeout.ms, or below 1 ms"),
    (E::ConcurrentTransactions, "the previous transaction is still ending"),
    (E::TransactionCoordinatorFenced, "the transaction has a newer coordinator"),
    (E::TransactionAbortable, "the transaction has failed, and must be aborted"),
    (E::TransactionalIdNotFound, "the transactional id does not exist"),
    // Groups.
    (E::CoordinatorLoadInProgress, "the coordinator is still loading its state"),
    (E::CoordinatorNotAvailable, "the coordinator is not available"),
    (E::NotCoordinator, "another broker is the coordinator now"),
    (E::GroupIdNotFound, "the group does not exist"),
    (E::InvalidGroupId, "the name of the group is invalid"),
    (E::NonEmptyGroup, "the group still has members"),
    (E::GroupSubscribedToTopic, "members of the group still read the topic"),
    (E::GroupMaxSizeReached, "the group has reached its limit of members"),
    (E::UnknownMemberId, "the group accepts this only from its current members"),
    (E::RebalanceInProgress, "the group is rebalancing"),
    (E::IllegalGeneration, "the group has rebalanced without this member"),
    (E::FencedMemberEpoch, "the member has lost its partitions, and must join again"),
    (E::StaleMemberEpoch, "the member has a newer assignment"),
    (E::FencedInstanceId, "a newer member uses the same group.instance.id"),
    (E::UnreleasedInstanceId, "another member still uses this group.instance.id"),
    (E::InconsistentGroupProtocol, "the members of the group use another protocol or assignor"),
    (E::UnsupportedAssignor, "the broker does not have this assignor"),
    (E::InvalidSessionTimeout, "the session timeout is outside the limits of the broker"),
    (E::InvalidRegularExpression, "the regular expression is invalid"),
    (E::OffsetMetadataTooLarge, "the offset metadata is too large"),
    (E::InvalidCommitOffsetSize, "the commit is too large"),
    (E::UnstableOffsetCommit, "an open transaction has a commit for this partition"),
    // Logins and requests.
    (E::SaslAuthenticationFailed, "authentication failed"),
    (E::UnsupportedSaslMechanism, "the broker does not accept this SASL mechanism"),
    (E::IllegalSaslState, "the broker does not expect a SASL request at this point"),
    (E::UnacceptableCredential, "the broker does not accept this user name or password"),
    (E::SecurityDisabled, "the cluster does not use ACLs"),
    (E::ThrottlingQuotaExceeded, "the client has exceeded its quota"),
    (E::PolicyViolation, "a rule of the cluster forbids this"),
    (E::ResourceNotFound, "it does not exist"),
    (E::DuplicateResource, "it appears twice in the request"),
    (E::OperationNotAttempted, "another part of the request has failed"),
    (E::InvalidRequest, "the broker considers the request invalid"),
    (E::UnsupportedVersion, "the broker does not support this request"),
];

/// Says in plain words what an error code of Kafka means. A code of an internal request, or an unknown one, keeps its number.
pub fn explain_code(code: i16) -> String {
    if let Some(resource) = denied_resource(code) {
        return format!("access to the {resource} is denied");
    }
    match MEANINGS.iter().find(|(error, _)| error.code() == code) {
        Some((_, meaning)) => (*meaning).to_owned(),
        None => format!("the broker refused the request with Kafka's error code {code}"),
    }
}

/// The reason of a refusal. The broker's message is usually more exact than its code.
pub(super) fn reason(code: i16, message: Option<&str>) -> String {
    // These messages do not name the kind of resource, or the setting.
    let needs_both = denied_resource(code).is_some() || code == E::MessageTooLarge.code();
    match message.filter(|text| !["", NOT_HOSTED].contains(text)) {
        None => explain_code(code),
        Some(text) if needs_both => format!("{}: {text}", explain_code(code)),
        Some(text) => text.to_owned(),
    }
}

fn denied_resource(code: i16) -> Option<&'static str> {
    match E::try_from_code(code)? {
        E::TopicAuthorizationFailed => Some("topic"),
        E::GroupAuthorizationFailed => Some("group"),
        E::ClusterAuthorizationFailed => Some("cluster"),
        E::TransactionalIdAuthorizationFailed => Some("transactional id"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_the_message_of_the_broker_or_the_meaning_of_its_code() {
        for (code, message, expected) in [
            (3, None, "the topic or partition does not exist"),
            (3, Some(""), "the topic or partition does not exist"),
            (3, Some(NOT_HOSTED), "the topic or partition does not exist"),
            (40, Some("no.such is no setting"), "no.such is no setting"),
            (30, None, "access to the group is denied"),
            (29, Some("no"), "access to the topic is denied: no"),
        ] {
            assert_eq!(reason(code, message), expected);
        }
        assert!(reason(9999, None).ends_with("error code 9999"));
    }
}
