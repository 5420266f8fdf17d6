//! What every request handler needs: the state of the broker, the connection of the request, and the caller's permissions.
//!
//! * [`Context`] is passed to each handler. It contains the [`BrokerState`], which all connections share.
//! * [`connection`] describes the open connections, and [`access`] checks permissions and applies quotas.
//! * [`served`] lists the supported API versions, and [`operator_messages`] defines the JSON API of the `dlog` commands.
//! * [`handlers`] and [`reply`] define how handlers are called and what they return.
//! * [`lag`], [`view_state`] and [`schema_registry`] hold state that higher crates maintain.
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![allow(missing_docs, reason = "an internal crate has no public API")]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod access;
pub mod compat;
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
