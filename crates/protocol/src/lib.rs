//! Kafka's wire format, for servers and clients. The types of the messages and their codecs come from the crate `kafka-protocol`.
//! This crate adds:
//!
//! * [`frame`]: the length in front of each message, and its bound.
//! * [`request`], [`client`]: convert frames to typed messages and back, for a server and for a client.
//! * [`shape`]: checks that bytes have the shape of their message.
//! * [`newer`]: versions that Kafka has and the generated codecs do not know yet.
//! * [`field`]: the primitive encodings, for messages that are written or read by hand.
//! * [`wire`]: structs that are encoded field by field, in the order of their declaration.
//! * [`codes`]: the error codes in a response.
//!
//! Invariants: this crate does no I/O. *No length or count is trusted: the shape of a message is checked before it is decoded, so
//! decoding takes memory in proportion to its size.*
//!
//! # Messages between the servers
//!
//! Servers use Kafka's messages among themselves where possible. Additional data is sent as a tagged field, which Kafka skips:
//!
//! ```
//! use dlog_protocol::{FieldReader, FieldWriter};
//! use kafka_protocol::messages::FetchRequest;
//!
//! /// Where the follower's log is durable. Numbers from 10,000 on are never Kafka's.
//! const DURABLE_END: i32 = 10_000;
//!
//! let mut content = FieldWriter::flexible(9);
//! content.i64(42);
//! content.end();
//! let request = FetchRequest::default().with_unknown_tagged_field(DURABLE_END, content.finish()?);
//!
//! let content = &request.unknown_tagged_fields[&DURABLE_END];
//! assert_eq!(FieldReader::flexible(content).i64("durable end")?, 42);
//! # Ok::<(), dlog_protocol::FieldError>(())
//! ```
//!
//! A message that Kafka does not have gets its own API key, and is written field by field:
//!
//! ```
//! use dlog_protocol::{FieldReader, FieldWriter, RequestHead};
//! use bytes::BytesMut;
//!
//! let mut frame = BytesMut::new();
//! RequestHead { key: 10_000, version: 0, correlation_id: 7 }.write(&mut frame);
//! let mut body = FieldWriter::flexible(64);
//! body.i64(3);
//! body.structs(["a", "b"].into_iter(), "voters", |out, host| out.str(host, "host"));
//! body.end();
//! frame.extend_from_slice(&body.finish()?);
//!
//! let mut reader = FieldReader::flexible(&frame);
//! assert_eq!(RequestHead::read(&mut reader)?.key, 10_000);
//! assert_eq!(reader.i64("term")?, 3);
//! assert_eq!(reader.structs("voters", |r| r.str("host"))?, ["a", "b"]);
//! // Skips tagged fields that a later version may add.
//! reader.end()?;
//! # Ok::<(), dlog_protocol::FieldError>(())
//! ```

pub mod client;
pub mod codes;
mod error;
pub mod field;
pub mod frame;
#[doc(hidden)]
pub mod key_search;
pub mod newer;
pub mod request;
pub mod shape;
pub mod wire;

pub use error::ProtocolError;
pub use field::{FieldError, FieldReader, FieldWriter, put_varint};
pub use request::{
    EncodedResponse, RawRequest, RequestHead, Served, encode_response, parse_request,
};
