//! Errors for gRPC clients: a status with `ErrorInfo`, whose reason is Kafka's name of the error, and with `RetryInfo` if the
//! same call may succeed later.

use std::collections::HashMap;
use std::time::Duration;

use dlog_client::ClientError;
use kafka_protocol::ResponseError;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::v1::{ErrorDetail, RecordResult};

/// Domain of the reasons in `ErrorInfo`.
const DOMAIN: &str = "distributedlog";
/// Recommended delay before a retry. Elections take a fraction of a second.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The topic and partition of an error.
#[derive(Clone, Copy, Debug, Default)]
pub struct About<'a> {
    /// The topic.
    pub topic: Option<&'a str>,
    /// The partition.
    pub partition: Option<i32>,
}

impl<'a> About<'a> {
    /// An error about a topic.
    pub fn topic(topic: &'a str) -> Self {
        Self {
            topic: Some(topic),
            partition: None,
        }
    }

    /// An error about a partition.
    pub fn partition(topic: &'a str, partition: i32) -> Self {
        Self {
            topic: Some(topic),
            partition: Some(partition),
        }
    }
}

/// The status for an error of the Kafka client.
pub fn status(error: &ClientError, about: About<'_>) -> Status {
    let (code, reason) = classify(error);
    build_with(code, &error.to_string(), reason, about, Some(error))
}

/// The status for an invalid request.
pub fn invalid(message: &str) -> Status {
    let reason = ResponseError::InvalidRequest;
    refused(reason, message, About::default())
}

/// The status for one of Kafka's errors.
pub fn refused(error: ResponseError, message: &str, about: About<'_>) -> Status {
    build(code_of(error), message, name(error), about)
}

/// The status for a conditional append whose log ends at another offset.
pub fn conflict(topic: &str, expected: i64, log_end: i64) -> Status {
    let metadata = [
        ("topic", topic.to_owned()),
        ("log_end", log_end.to_string()),
    ];
    let metadata = HashMap::from(metadata.map(|(name, value)| (name.to_owned(), value)));
    let reason = name(ResponseError::InvalidRecord);
    let details = ErrorDetails::with_error_info(reason, DOMAIN, metadata);
    let message = format!("nothing was written: the log ends at {log_end}, not at {expected}");
    Status::with_error_details(Code::Aborted, message, details)
}

/// The status for a message that could not be read.
pub fn unreadable(status: Status) -> Status {
    match status.code() {
        Code::OutOfRange | Code::ResourceExhausted => {
            let message = "the message has more than 4 MiB: send fewer records in each message";
            refused(ResponseError::MessageTooLarge, message, About::default())
        }
        _ => status,
    }
}

/// The status of streams that end because this node is stopping.
pub fn stopping() -> Status {
    let message = "this node is stopping: continue on another one";
    let reason = "BROKER_NOT_AVAILABLE".to_owned();
    build(Code::Unavailable, message, reason, About::default())
}

/// The status for a call that wrote no record: the error of the first one.
pub fn all_refused(topic: &str, result: Option<&RecordResult>) -> Status {
    let partition = result.map_or(0, |result| result.partition);
    let error = result.and_then(|result| result.error.clone());
    let error = error.unwrap_or_default();
    let mut known = (1..200).filter_map(ResponseError::try_from_code);
    let code = known.find(|known| name(*known) == error.reason);
    let code = code.map_or(Code::Unknown, code_of);
    let about = About::partition(topic, partition);
    build(code, &error.message, error.reason, about)
}

/// The error as a part of an answer.
pub fn detail(error: &ClientError) -> ErrorDetail {
    let (code, reason) = classify(error);
    ErrorDetail {
        reason,
        message: error.to_string(),
        retriable: is_retriable_code(code),
    }
}

/// A status as a part of an answer, so that it does not end the stream.
pub fn status_detail(status: &Status) -> ErrorDetail {
    let info = status.get_details_error_info();
    ErrorDetail {
        reason: info.map_or_else(|| "UNKNOWN_SERVER_ERROR".to_owned(), |info| info.reason),
        message: status.message().to_owned(),
        retriable: is_retriable_code(status.code()),
    }
}

/// Whether the same call may succeed later.
fn is_retriable_code(code: Code) -> bool {
    matches!(code, Code::Unavailable | Code::ResourceExhausted)
}

fn build(code: Code, message: &str, reason: String, about: About<'_>) -> Status {
    build_with(code, message, reason, about, None)
}

fn build_with(
    code: Code,
    message: &str,
    reason: String,
    about: About<'_>,
    cause: Option<&ClientError>,
) -> Status {
    let throttle = cause.and_then(ClientError::throttle);
    let uncertain = matches!(cause, Some(ClientError::Uncertain { .. }));
    let uncertain = uncertain.then(|| ("uncertain".to_owned(), "true".to_owned()));
    let quota = throttle.map(|it| ("quota".to_owned(), it.quota.name().to_owned()));
    let topic = about
        .topic
        .map(|topic| ("topic".to_owned(), topic.to_owned()));
    let partition = about.partition;
    let partition = partition.map(|index| ("partition".to_owned(), index.to_string()));
    let metadata: HashMap<String, String> = topic
        .into_iter()
        .chain(partition)
        .chain(quota)
        .chain(uncertain)
        .collect();
    let mut details = ErrorDetails::with_error_info(reason, DOMAIN, metadata);
    if is_retriable_code(code) {
        details.set_retry_info(Some(throttle.map_or(RETRY_AFTER, |it| it.retry_after)));
    }
    Status::with_error_details(code, message, details)
}

fn classify(error: &ClientError) -> (Code, String) {
    if let Some(error) = error.response_error() {
        return (code_of(error), name(error));
    }
    let (code, reason) = match error {
        ClientError::Unreachable { .. } | ClientError::Disconnected { .. } => {
            (Code::Unavailable, "NETWORK_EXCEPTION")
        }
        ClientError::Timeout { .. } | ClientError::Uncertain { .. } => {
            (Code::Unavailable, "REQUEST_TIMED_OUT")
        }
        ClientError::Usage(_) => (Code::InvalidArgument, "INVALID_REQUEST"),
        ClientError::Record { .. } => (Code::DataLoss, "CORRUPT_MESSAGE"),
        _ => (Code::Internal, "UNKNOWN_SERVER_ERROR"),
    };
    (code, reason.to_owned())
}

fn code_of(error: ResponseError) -> Code {
    use ResponseError as E;
    match error {
        E::TopicAlreadyExists => Code::AlreadyExists,
        E::UnknownTopicOrPartition | E::UnknownTopicId | E::GroupIdNotFound => Code::NotFound,
        E::OffsetOutOfRange => Code::OutOfRange,
        E::CorruptMessage => Code::DataLoss,
        E::ThrottlingQuotaExceeded | E::GroupMaxSizeReached => Code::ResourceExhausted,
        E::TopicAuthorizationFailed
        | E::GroupAuthorizationFailed
        | E::ClusterAuthorizationFailed
        | E::TransactionalIdAuthorizationFailed => Code::PermissionDenied,
        E::SaslAuthenticationFailed => Code::Unauthenticated,
        E::UnknownMemberId
        | E::FencedMemberEpoch
        | E::StaleMemberEpoch
        | E::IllegalGeneration
        | E::NonEmptyGroup
        | E::InconsistentGroupProtocol
        | E::TopicDeletionDisabled
        | E::PolicyViolation => Code::FailedPrecondition,
        E::UnsupportedVersion => Code::Unimplemented,
        // Another stream has replaced the member.
        E::FencedInstanceId | E::UnreleasedInstanceId => Code::Aborted,
        E::UnknownServerError => Code::Internal,
        error if error.is_retriable() => Code::Unavailable,
        _ => Code::InvalidArgument,
    }
}

/// Kafka's name of an error, for example UNKNOWN_TOPIC_OR_PARTITION for `UnknownTopicOrPartition`.
pub fn name(error: ResponseError) -> String {
    let mut name = String::new();
    for letter in format!("{error:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttled_write_that_may_have_had_an_effect_is_marked() {
        let refused = || ClientError::Refused {
            what: "produce".to_owned(),
            code: ResponseError::ThrottlingQuotaExceeded.code(),
            message: Some("producer_byte_rate: try again in 7 s".to_owned()),
        };
        let uncertain = ClientError::Uncertain {
            what: "produce".to_owned(),
            source: Box::new(refused()),
        };
        for (error, is_uncertain) in [(refused(), false), (uncertain, true)] {
            let status = status(&error, About::default());
            assert_eq!(status.code(), Code::ResourceExhausted);
            let metadata = status.get_details_error_info().unwrap().metadata;
            assert_eq!(metadata["quota"], "producer_byte_rate");
            assert_eq!(metadata.contains_key("uncertain"), is_uncertain);
        }
    }

    #[test]
    fn clients_learn_which_error_it_is_and_whether_to_try_again() {
        let error = ClientError::Refused {
            what: "produce to orders-3".to_owned(),
            code: ResponseError::NotLeaderOrFollower.code(),
            message: None,
        };
        let status = status(&error, About::partition("orders", 3));
        assert_eq!(status.code(), Code::Unavailable);
        let details = status.get_error_details();
        let info = details.error_info().unwrap();
        assert_eq!(info.reason, "NOT_LEADER_OR_FOLLOWER");
        assert_eq!(info.metadata["topic"], "orders");
        assert_eq!(info.metadata["partition"], "3");
        assert!(details.retry_info().is_some());

        let status = refused(
            ResponseError::TopicAlreadyExists,
            "it exists",
            About::default(),
        );
        assert_eq!(status.code(), Code::AlreadyExists);
        assert!(status.get_error_details().retry_info().is_none());
    }
}
