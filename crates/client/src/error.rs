//! The errors of this client. Each message says what to do about it where that is known.

mod words;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;

use dlog_protocol::ProtocolError;
use dlog_storage::record::RecordError;

pub use words::explain_code;

/// Result of a client operation.
pub type Result<T, E = ClientError> = std::result::Result<T, E>;

/// Why a client operation failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// None of the brokers could be reached.
    #[error("cannot reach {address}: {reason} (is the broker running, and is the address right?)")]
    Unreachable {
        /// The address, or the list of them.
        address: String,
        /// The last reason.
        reason: String,
    },
    /// The connection failed in TLS. A retry cannot help.
    #[error("cannot connect to {address}: {reason}")]
    Tls {
        /// The address.
        address: String,
        /// The reason, with the solution where it is known.
        reason: String,
    },
    /// The login failed. A retry cannot help.
    #[error("cannot authenticate to {address}: {reason}")]
    Login {
        /// The address.
        address: String,
        /// The reason, in the words of the server if it has refused the login.
        reason: String,
    },
    /// The connection ended before the answer came.
    #[error("the connection to {address} ended: {reason}")]
    Disconnected {
        /// The address.
        address: String,
        /// The reason.
        reason: String,
    },
    /// The broker did not answer in time.
    #[error("{address} did not respond to {api:?} within {timeout_ms} ms{}", why_silent(*api))]
    Timeout {
        /// The address.
        address: String,
        /// The request.
        api: ApiKey,
        /// How long the client waited.
        timeout_ms: u64,
    },
    /// The broker serves no version of a request that this client speaks.
    #[error("{address} does not serve a version of {api:?} that this client speaks")]
    Unsupported {
        /// The address.
        address: String,
        /// The request.
        api: ApiKey,
    },
    /// The broker refused the request.
    #[error("{what}: {}", words::reason(*code, message.as_deref()))]
    Refused {
        /// The operation, with its topic and partition.
        what: String,
        /// Kafka's error code.
        code: i16,
        /// The message that the broker sent.
        message: Option<String>,
    },
    /// The broker refused some records of a batch, and has written none of the batch.
    #[error("{what}: {}", words::reason(*code, message.as_deref()))]
    RefusedRecords {
        /// The operation, with its topic and partition.
        what: String,
        /// Kafka's error code.
        code: i16,
        /// The message that the broker sent about the first of them.
        message: Option<String>,
        /// Positions of the refused records in the batch.
        records: Vec<usize>,
    },
    /// The answer does not follow the protocol.
    #[error("{address} sent a response that cannot be read: {source}")]
    Malformed {
        /// The address.
        address: String,
        /// The fault in the answer.
        source: ProtocolError,
    },
    /// A record batch is damaged.
    #[error("{topic}-{partition} at offset {offset}: {source}")]
    Record {
        /// Topic.
        topic: String,
        /// Partition.
        partition: i32,
        /// The requested offset.
        offset: i64,
        /// The damage.
        source: RecordError,
    },
    /// The answer lacks the requested topic, partition or group.
    #[error("{what}: missing from the broker's response")]
    Incomplete {
        /// The operation.
        what: String,
    },
    /// The producer gave up, and the broker may or may not have written the records.
    #[error("{what}: gave up, and the records may or may not have been written: {source}")]
    Uncertain {
        /// The operation.
        what: String,
        /// The last reason.
        source: Box<ClientError>,
    },
    /// The caller asked for something impossible.
    #[error("{0}")]
    Usage(String),
}

impl ClientError {
    /// The broker's error for `what`, if `code` is one.
    ///
    /// # Errors
    /// [`ClientError::Refused`] unless `code` is 0.
    pub fn check(code: i16, what: impl FnOnce() -> String, message: Option<&str>) -> Result<()> {
        if code == 0 {
            return Ok(());
        }
        Err(Self::Refused {
            what: what(),
            code,
            message: message.map(str::to_owned),
        })
    }

    /// Kafka's error, when the broker refused.
    pub fn response_error(&self) -> Option<ResponseError> {
        match self {
            Self::Refused { code, .. } | Self::RefusedRecords { code, .. } => {
                ResponseError::try_from_code(*code)
            }
            Self::Uncertain { source, .. } => source.response_error(),
            _ => None,
        }
    }

    /// Whether the same request may succeed after a refresh of the metadata.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Disconnected { .. } | Self::Timeout { .. } | Self::Unreachable { .. } => true,
            Self::Uncertain { .. } => false,
            _ => self
                .response_error()
                .is_some_and(|error| error.is_retriable()),
        }
    }
}

/// A hint for the first request on a connection. A server that starts accepts connections, and answers later.
fn why_silent(api: ApiKey) -> &'static str {
    match api {
        ApiKey::ApiVersions => {
            " (it may still be starting, or be waiting for a controller: its log says why)"
        }
        _ => "",
    }
}
