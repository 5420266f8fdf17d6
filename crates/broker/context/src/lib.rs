//! The state of a running broker.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod access;
pub mod backup;
pub mod certificates;
pub mod cluster;
pub mod compaction;
pub mod config;
pub mod connection;
pub mod context;
pub mod coordinator;
mod deletions;
pub mod disk_faults;
pub mod disk_space;
pub mod disk_watch;
pub mod endpoints;
pub mod error;
pub mod expiry_clock;
pub mod features;
pub mod groups;
pub mod handlers;
pub mod host;
pub mod identity;
pub mod internal_topics;
pub mod lag;
pub mod loggers;
pub mod maintenance;
pub mod metrics;
pub mod mirror;
pub mod mounted_credentials;
pub mod node;
pub mod partitions;
pub mod producer_ids;
pub mod reads;
pub mod reconcile;
pub mod remote;
pub mod repair;
pub mod replication;
pub mod reply;
pub mod request_id;
pub mod run_history;
pub mod schema_registry;
pub mod served;
pub mod settings;
pub mod share;
pub mod state;
pub mod tests;
mod throttle;
pub mod tiering;
pub mod topics;
pub mod transactions;
pub mod view_state;

pub use context::Context;
pub use state::BrokerState;
