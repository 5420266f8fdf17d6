//! The path of a record through the network: the connection loop, and the handlers of Produce, Fetch, ShareFetch and ShareAcknowledge.
//!
//! [`net`] reads requests and writes responses. [`dispatch`] calls the handlers of this crate, and passes all other requests
//! to [`dlog_broker_client_apis`].
//!
//! Invariants:
//! 1. Nothing that waits for a disk runs on a Tokio worker. An append is one write into a buffer or the page cache.
//! 2. Record bytes arrive as slices of the receive buffer, and leave as ranges of files.
//! 3. Responses leave a connection in the order of its requests.
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![allow(missing_docs, reason = "an internal crate has no public API")]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod dispatch;
pub mod fetch;
pub mod net;
pub mod produce;
pub mod share_acknowledge;
pub mod share_fetch;
