//! Converts records into messages that the client accepts. A gRPC client fails the whole call if one message exceeds its limit.
//!
//! Invariant: a record's content is omitted only for a client that has stated its limit. Other clients do not know
//! `Record.oversized`, and would take the record for an empty one.

use dlog_storage::record::Record;
use prost::Message as _;
use tonic::Status;

use crate::status::invalid;
use crate::v1;

/// The default limit of gRPC libraries.
const DEFAULT_BYTES: usize = 4 << 20;
const MIN_BYTES: usize = 4096;
/// Covers the other fields of a message with one record. The longest is the topic name, with up to 249 bytes.
const ENVELOPE_BYTES: usize = 512;

/// The `max_message_bytes` of a request.
#[derive(Clone, Copy, Debug)]
pub struct MessageLimit {
    stated_bytes: Option<usize>,
}

impl MessageLimit {
    pub fn new(max_message_bytes: i32) -> Result<Self, Status> {
        let stated_bytes = match usize::try_from(max_message_bytes) {
            Ok(0) => None,
            Ok(bytes @ MIN_BYTES..) => Some(bytes),
            _ => {
                return Err(invalid(&format!(
                    "max_message_bytes is {max_message_bytes}: it must be 0, or at least {MIN_BYTES}"
                )));
            }
        };
        Ok(Self { stated_bytes })
    }

    /// The size limit of a message with several records.
    pub fn message_bytes(self) -> usize {
        self.stated_bytes.unwrap_or(DEFAULT_BYTES)
    }

    /// The part of [`Self::message_bytes`] that records may take.
    pub fn records_bytes(self) -> usize {
        self.message_bytes() - ENVELOPE_BYTES
    }

    /// Converts a record. Omits its content if it does not fit into a message of its own.
    pub fn convert(self, record: Record) -> v1::Record {
        let headers = record.headers.into_iter().map(|header| v1::Header {
            // In Kafka, header names are UTF-8 only by convention.
            key: String::from_utf8_lossy(&header.key).into_owned(),
            value: header.value,
        });
        let mut message = v1::Record {
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key: record.key,
            value: record.value,
            headers: headers.collect(),
            oversized: None,
        };
        let required_bytes = message.encoded_len() + ENVELOPE_BYTES;
        self.omit_if_oversized(&mut message, required_bytes);
        message
    }

    /// Omits the content of a record whose message would take `required_bytes`, if that exceeds the stated limit.
    pub fn omit_if_oversized(self, record: &mut v1::Record, required_bytes: usize) {
        if record.oversized.is_none() && self.stated_bytes.is_some_and(|it| it < required_bytes) {
            *record = v1::Record {
                offset: record.offset,
                timestamp_ms: record.timestamp_ms,
                oversized: Some(v1::OversizedRecord {
                    required_message_bytes: required_bytes as i64,
                }),
                ..v1::Record::default()
            };
        }
    }
}
