//! Tests of the gRPC port through real clients and a real broker.
#![allow(missing_docs, clippy::unwrap_used, reason = "tests")]

mod admin;
mod common;
mod consume;
mod lookup;
mod produce;
mod queue;
mod quotas;
mod released;
