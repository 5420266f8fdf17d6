//! A Kafka-compatible broker that runs inside your process.
//!
//! Start one with [`Broker::start`] and a [`BrokerConfig`], or use [`dev::DevBroker`] in tests. `docs/LIBRARY.md` has complete
//! examples.
//!
//! This crate contains only the startup and shutdown of a node, and the public API. The rest of the broker is in the internal crates
//! below its directory, which `docs/ARCHITECTURE.md` describes. Items that are hidden from this documentation are not part of the API,
//! except that those of release 0.3.0 remain available.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod broker;
mod compat;
pub mod dev;
#[doc(hidden)]
pub mod force_quorum;
pub mod preset;
#[doc(hidden)]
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
#[doc(hidden)]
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

#[cfg(doctest)]
#[doc = include_str!("../../../tests/released/e5d09b35/rust-programs.md")]
struct ReleasedGuides;
