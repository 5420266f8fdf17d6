//! The gRPC port, for programs without a Kafka client. `proto/distributedlog/v1` defines its services, and `docs/GRPC.md` has
//! examples.
//!
//! * `server`: the port itself, with health and reflection.
//! * `producer`, `consumer`, `lookup`, `queue`, `admin`: one module for each service.
//! * `streams`: the limits and the first message of streams that deliver records.
//! * `message_limit`: converts records into messages that the client accepts.
//! * `login`: the check before each call.
//! * `backend`: Kafka clients through which the services reach the cluster.
//! * `status`: errors.
//!
//! Invariants: the memory of each stream is bounded. A client that does not read delays only itself. Invalid input ends only its
//! own call.

#![deny(clippy::unwrap_used)]

mod admin;
mod backend;
mod connections;
mod consumer;
#[cfg(test)]
mod generate;
mod login;
mod lookup;
mod message_limit;
mod producer;
mod queue;
mod server;
mod status;
mod streams;

pub use backend::{Answer, Backend, Node, RecordLimits};
pub use server::{GrpcError, GrpcPort, GrpcServer};

/// The Rust types of `proto/distributedlog/v1`.
#[allow(
    missing_docs,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    reason = "generated"
)]
pub mod v1 {
    include!("../generated/distributedlog.v1.rs");

    /// Descriptors of the proto files, for reflection.
    pub const DESCRIPTORS: &[u8] = include_bytes!("../generated/descriptors.bin");
}
