//! The coordinators that run on a node: those of groups, of transactions and of share groups.
//!
//! Their decisions are state machines in `dlog-groups`, `dlog-transactions` and `dlog-share`. This crate connects them to logs,
//! timers and other nodes.
//!
//! * [`CoordinatorState`] adds the coordinators to the state of the hosted partitions.
//! * [`coordinator`] loads a state machine from a partition of one of the [`internal_topics`], and appends its changes there.
//! * [`groups`], [`transactions`] and [`share`] contain what is specific to each kind.
//! * [`topics`] creates, configures and deletes topics, and [`producer_ids`] allocates producer ids.
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![allow(missing_docs, reason = "an internal crate has no public API")]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod coordinator;
pub mod groups;
pub mod internal_topics;
pub mod producer_ids;
pub mod share;
mod state;
pub mod topics;
pub mod transactions;

pub use state::CoordinatorState;
