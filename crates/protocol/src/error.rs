//! The errors of reading and writing messages.

use kafka_protocol::messages::ApiKey;
use thiserror::Error;

/// A message cannot be read or written. If the message came from a client, the server closes the connection without an answer,
/// because the client does not follow Kafka's protocol.
#[derive(Debug, Error)]
pub enum ProtocolError {
    /// No API has this key, or the server does not serve it.
    #[error("api key {0} is not served")]
    UnknownApi(i16),
    /// The version of the API is not served.
    #[error("version {version} of {api:?} is not served")]
    UnsupportedVersion {
        /// The API.
        api: ApiKey,
        /// The version.
        version: i16,
        /// The correlation id of the request. A request for ApiVersions is answered even in an unknown version.
        correlation_id: i32,
    },
    /// A length or count does not fit the bytes.
    #[error("malformed {api:?} v{version}: {reason}")]
    Malformed {
        /// The API.
        api: ApiKey,
        /// The version.
        version: i16,
        /// The field, and its fault.
        reason: String,
    },
    /// The header of a request cannot be read, or a message of an API that `ApiKey` lacks is malformed.
    #[error("malformed {0}")]
    Header(String),
    /// A message cannot be encoded. This is an error in the program that built it.
    #[error("{api:?} v{version} cannot be encoded: {reason}")]
    Encoding {
        /// The API.
        api: ApiKey,
        /// The version.
        version: i16,
        /// The message of the encoder.
        reason: String,
    },
}
