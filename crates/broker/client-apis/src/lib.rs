//! The handlers of the requests that producers and consumers send besides those with records: metadata, offset lookups, group
//! membership, offset commits and transactions.
//!
//! [`dispatch()`] selects the module of a request, or passes the request on to `dlog-broker-admin-apis`.
//!
//! A typical handler is `async fn handle(&Context, Request) -> Response`. It
//! checks the caller's permissions first, reports errors in the response, and never blocks its thread.
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![allow(missing_docs, reason = "an internal crate has no public API")]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod api_versions;
pub mod authorized;
mod commit_request;
pub mod consumer_group_heartbeat;
pub mod described_group;
mod dispatch;
pub mod end_txn;
pub mod find_coordinator;
pub mod heartbeat;
pub mod init_producer_id;
pub mod join_group;
pub mod leave_group;
pub mod list_offsets;
pub mod message_parts;
pub mod metadata;
pub mod offset_commit;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod permission;
pub mod sasl;
pub mod share_group_heartbeat;
pub mod share_group_state;
pub(crate) mod streams_group;
pub mod sync_group;
pub mod txn_offset_commit;
pub mod write_txn_markers;

pub use dispatch::{dispatch, dispatch_streams_group};
