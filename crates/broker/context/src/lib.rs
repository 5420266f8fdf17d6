//! The state of a running broker.

#![allow(missing_docs, reason = "an internal crate has no public API")]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod access;
pub mod connection;
mod context;
pub mod endpoints;
pub mod handlers;
pub mod lag;
pub mod operator_messages;
pub mod reply;
pub mod schema_registry;
pub mod served;
pub mod state;
pub mod view_state;

pub use context::Context;
pub use state::BrokerState;
