//! The lowest layer of the broker: what one node is and stores, without knowledge of other nodes or of clients.
//!
//! * [`NodeState`] contains the parts that all higher layers use: [`config`], [`settings`], [`identity`], the clocks and
//!   [`metrics`].
//! * [`partitions`] opens the local partitions, finds them without a lock, and holds the role of this node in each.
//! * [`disk_space`], [`disk_watch`] and [`disk_faults`] watch the free space, the latency and the errors of the disk.
//! * [`cluster_clock`] outvotes a wrong clock, and [`expiry_clock`] protects deletion by age from clock jumps.
//! * [`queue_backlog`] tells retention which records share groups have not finished.
//! * [`run_history`] detects a restored data directory.
//! * [`certificates`] loads and rotates TLS certificates. The remaining modules are small helpers.
//! * [`tiering`] contains the rules of tiered storage as pure functions. `dlog-broker-uploads` performs the I/O.
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![allow(missing_docs, reason = "an internal crate has no public API")]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod certificates;
pub mod cluster_clock;
#[warn(missing_docs, reason = "dlog-broker exports it")]
pub mod config;
pub mod disk_faults;
pub mod disk_space;
pub mod disk_watch;
#[warn(missing_docs, reason = "dlog-broker exports it")]
pub mod error;
pub mod expiry_clock;
pub mod features;
pub mod identity;
pub mod loggers;
pub mod metrics;
pub mod mounted_credentials;
pub mod partitions;
pub mod queue_backlog;
pub mod request_id;
pub mod run_history;
pub mod settings;
pub mod state;
pub mod throttle;
pub mod tiering;

pub use state::NodeState;
