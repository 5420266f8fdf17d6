//! TODO

pub mod accept;
mod backlog;
pub mod connection;
mod ending;
pub mod frame;
mod holding;
pub mod listener;
pub mod login;
mod outdated;
pub mod peer;
mod ranges;
mod request_quota;
mod system;
pub mod transport;
pub mod writer;
