//! The work that a node does for the partitions that it hosts.
//!
//! * [`HostState`] adds the partitions and the cluster to the state of the node.
//! * [`reconcile`] opens, leads, follows and closes partitions as the metadata directs.
//! * [`replication`] copies partitions from their leaders, and reports the progress of followers.
//! * [`reads`] reads partitions for consumers and followers, and keeps their fetch sessions.
//! * [`keys`] maintains key indexes, and searches partitions for a key.
//! * [`repair`] finds damaged replicas, and repairs them from other replicas.
//! * [`compaction`] and [`maintenance`] are the background threads for compaction, retention and deleted topics.
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![allow(missing_docs, reason = "an internal crate has no public API")]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod compaction;
mod deletions;
pub mod keys;
pub mod maintenance;
pub mod reads;
pub mod reconcile;
pub mod repair;
pub mod replication;
pub mod state;

pub use state::HostState;
