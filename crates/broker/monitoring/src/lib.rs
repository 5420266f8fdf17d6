//! Reports the state of a running node and its cluster to operators.
//!
//! * [`metrics`] reads the state of the node for each scrape. [`lag`] and [`probe`] take the measurements that need other nodes.
//! * [`offline`], [`warnings`], [`throttled`] and [`in_sync`] supply the cluster status and the health checks.
//! * [`verify`] compares the replicas of a partition.
//! * [`view`] builds the snapshot of the cluster that the console shows.
//!
//! *A scrape waits for no disk and for no other node. `lag` and `probe` pause while nothing scrapes.*
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod in_sync;
pub mod lag;
pub mod metrics;
pub mod offline;
pub mod probe;
pub mod throttled;
pub mod verify;
pub mod view;
pub mod warnings;
