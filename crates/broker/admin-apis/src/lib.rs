//! The handlers of the requests that administration tools send: topics, settings, ACLs, quotas, reassignments and descriptions of
//! groups. `operator` handles the JSON API of the `dlog` commands.
//!
//! [`Handlers`] receives the requests that no other crate handles, and selects their module. A new API also needs an entry in
//! [`SERVED`](dlog_broker_context::served::SERVED).
//!
//! The handlers follow the rules of [`dlog_broker_client_apis`]. No record passes
//! through this crate, so the `release` profile does not optimise it.
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod acls;
pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub mod client_quotas;
mod configs;
pub mod consumer_group_describe;
pub mod create_partitions;
pub mod create_topics;
pub mod delegation_tokens;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_topics;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_topic_partitions;
pub mod describe_transactions;
mod dispatch;
pub mod elect_leaders;
pub mod incremental_alter_configs;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_partition_reassignments;
pub mod list_transactions;
pub mod offset_delete;
pub mod operator;
pub mod scram_credentials;
pub mod share_group;
pub mod unregister_broker;
pub mod update_features;
pub mod voters;

pub use dispatch::Handlers;
