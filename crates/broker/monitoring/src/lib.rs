//! Answers to operators about a running node and its cluster: commands of `dlog`, and metrics.
//!
//! * `admin`: the messages of the commands of `dlog`. `api::operator` answers them, and makes their changes.
//! * `status` computes the state of the cluster from the inputs that `quorum` collects. `offline` lists replicas that cannot be
//!   used, `verify` compares replicas.
//! * `registry`: passes the requests of `dlog schema` on.
//! * `in_sync`: whether the replicas of this node have caught up since its start.
//! * `lag`: consumer lag by group, for the metrics.
//! * `probe`: writes a record through this node and reads it back, for the metrics.
//! * `node`: what `/metrics` reads from the state of this node; `cluster` reads the metadata, `coordinators` groups and
//!   transactions, `partitions` each partition, `copies` object storage. `details` has what `/metrics/partitions` shows.
//! * `throttled`: the clients that quotas have throttled.
//! * `vitals`: the metrics of the watchdog.
//!
//! *A scrape waits for no disk and for no other node. `lag` and `probe` pause while nothing scrapes.*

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
