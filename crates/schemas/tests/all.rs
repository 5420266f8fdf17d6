//! The tests of this crate, as one program. To run one module: `cargo test -p dlog-schemas --test all NAME::`.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers, and fails by panics.

#[path = "avro/main.rs"]
mod avro;
#[path = "json_schema/main.rs"]
mod json_schema;
#[path = "protobuf/main.rs"]
mod protobuf;
