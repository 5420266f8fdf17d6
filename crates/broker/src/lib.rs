//! The Kafka-protocol server: connections, one module per API, the partition registry.
//!
//! `docs/ARCHITECTURE.md` has the layers that these modules belong to.
//!
//! * [`net`]: listeners, framing, the loop of a connection, responses with `sendfile`.
//! * [`api`]: the table of served APIs and versions, and one file for each API. A handler is a function from a typed request to
//!   a typed response; `dlog-protocol` reads and writes their bytes.
//! * [`access`]: the permissions of callers, which handlers ask for.
//! * [`observe`]: status, metrics, consumer lag and verification, for operators.
//! * [`view`]: the snapshot of the cluster that the console shows.
//! * [`coordinator`]: the shell around the state machines of groups and transactions. [`internal_topics`] are the topics of
//!   their state.
//! * [`topics`]: creates, grows, configures and deletes topics, for every API that does so.
//! * `reconcile`: opens, leads, follows and closes partitions as the metadata say.
//! * `repair`: finds damaged or failing replicas, and repairs them from other replicas.
//! * [`backup`]: makes backups, cleans the store, and answers operators about both.
//! * [`remote`]: copies partitions to object storage, and restores them from there.
//! * [`replication`]: copies partitions from their leaders, and tells leaders how far their followers are.
//! * [`compaction`], [`upkeep`]: background threads for compaction, retention, the disk and deleted topics.
//! * [`cluster`]: the metadata, the controller and the other nodes.
//! * [`partitions`]: the partitions of this node, found without a lock.
//! * `tiering`: the rules of tiered storage, which all other modules ask.
//! * `certificates`: those of the ports, which can be replaced.
//! * [`expiry_clock`]: the time for everything that is deleted by age.
//! * [`node`], [`host`], [`state`]: the state of a running server, by layer.
//! * `opening`: the start, from the data folder to the first client. [`preset`]: topics and users that exist by then.
//! * [`dev`]: the settings of a node for development, and a broker for tests.
//!
//! Invariants: nothing that waits for a disk runs on a tokio worker (an append is one write into the
//! page cache); record bytes are slices of the receive buffer on the way in and file ranges on the
//! way out; responses leave a connection in the order of its requests.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod broker;
mod compat;
pub mod dev;
pub mod force_quorum;
pub mod preset;
pub mod recover;
mod startup;

/// The configuration of a broker.
pub mod config {
    pub use dlog_broker_node::config::{BrokerConfig, ListenerConfig, Protocol, TLS_SCHEME};
}

/// The errors of a broker.
pub mod error {
    pub use dlog_broker_node::error::{BrokerError, Result, storage_error_code};
}

pub use broker::Broker;
pub use config::{BrokerConfig, ListenerConfig};
pub use dlog_broker_node::settings::Reloaded;
pub use error::{BrokerError, Result};
pub use startup::journal::OfflineJournal;

#[doc(hidden)]
pub use compat::*;

// The examples of the guide run as tests here, because this crate depends on all libraries that they use.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/LIBRARY.md")]
struct LibraryGuide;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/TESTING.md")]
struct TestingGuide;
