//! The connection loop, produce and fetch.

#![allow(missing_docs, reason = "an internal crate has no public API")]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod dispatch;
pub mod fetch;
pub mod net;
pub mod produce;
pub mod share_acknowledge;
pub mod share_fetch;
