//! Listeners and connections.
//!
//! Each connection is one task, which reads requests, handles them and writes the responses.
//!
//! * `listener` binds the ports, `accept` admits connections within their limits, and `login` authenticates them.
//! * `connection` is the loop, `frame` the receive buffer, and `writer` the sending half. `ending` logs why a connection has ended.
//! * `holding` and `request_quota` apply quotas, and `outdated` limits the requests of a node whose metadata is outdated.
//! * `memory` limits the memory of all receive buffers together.
//! * `peer` is the loop for the frames that nodes exchange.

pub mod accept;
mod backlog;
pub mod connection;
mod ending;
pub mod frame;
mod holding;
pub mod listener;
pub mod login;
mod memory;
mod outdated;
pub mod peer;
mod ranges;
mod request_quota;
mod system;
pub mod transport;
pub mod writer;
