//! Requests to create a topic, and the reasons why a request is refused.

use dlog_metadata::MetadataError;
use dlog_metadata::configs::ConfigError;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};

/// Longest name of a topic, in bytes.
const MAX_NAME_BYTES: usize = 249;

/// Why a topic was not changed; the text goes to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct TopicError {
    /// Kafka's error.
    pub code: ResponseError,
    /// The fault, and the allowed values.
    pub message: String,
}

impl TopicError {
    /// An error with its text.
    pub fn new(code: ResponseError, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// A request names a topic more than once.
    pub fn duplicate_topic() -> Self {
        Self::new(ResponseError::InvalidRequest, "Duplicate topic name.")
    }
}

impl From<dlog_backup::Error> for TopicError {
    fn from(error: dlog_backup::Error) -> Self {
        let code = match &error {
            dlog_backup::Error::NotFound(_) => ResponseError::ResourceNotFound,
            _ => ResponseError::InvalidRequest,
        };
        Self::new(code, error.to_string())
    }
}

impl From<MetadataError> for TopicError {
    fn from(error: MetadataError) -> Self {
        Self::new(ResponseError::KafkaStorageError, error.to_string())
    }
}

impl From<ConfigError> for TopicError {
    fn from(error: ConfigError) -> Self {
        let code = match error {
            ConfigError::ReadOnly(_)
            | ConfigError::Fixed(..)
            | ConfigError::PerListener(_)
            | ConfigError::ClientMetrics(_)
            | ConfigError::UnknownClientMetricsConfig(_) => ResponseError::InvalidRequest,
            _ => ResponseError::InvalidConfig,
        };
        Self::new(code, error.to_string())
    }
}

/// A topic to be created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// Name.
    pub name: String,
    /// Number of partitions; -1 takes the server's default. Must be -1 with `assignments`.
    pub partitions: i32,
    /// Number of replicas; -1 takes the server's default. Must be -1 with `assignments`.
    pub replication_factor: i16,
    /// Replicas of each partition, in order of the index; empty lets the server choose.
    pub assignments: Vec<Vec<i32>>,
    /// Settings.
    pub configs: Vec<(String, String)>,
}

/// Checks the name of a topic.
///
/// # Errors
/// `INVALID_TOPIC_EXCEPTION` with the reason.
pub fn check_name(name: &str) -> Result<(), TopicError> {
    let wrong = |reason: &str| {
        Err(TopicError::new(
            ResponseError::InvalidTopicException,
            format!("Topic name is invalid: {reason}"),
        ))
    };
    if name.is_empty() {
        return wrong("the empty string is not allowed");
    }
    if name == "." || name == ".." {
        return wrong(&format!("'{name}' is not allowed"));
    }
    if name.len() > MAX_NAME_BYTES {
        return wrong(&format!(
            "the length of '{name}' is longer than the max allowed length {MAX_NAME_BYTES}"
        ));
    }
    if !name
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'))
    {
        return wrong(&format!(
            "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
        ));
    }
    Ok(())
}
