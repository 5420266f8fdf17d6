//! The parts that the commands of `dlog` share: connections to a cluster, parsers for arguments, and safe terminal output.
//!
//! This crate is internal to the binary.

#![allow(missing_docs, reason = "an internal crate has no public API")]

pub mod connection;
pub mod jaas;
pub mod java_properties;
pub mod operator;
pub mod paths;
pub mod registry;
pub mod render;
pub mod similar_names;
pub mod system;
pub mod text;
pub mod times;
pub mod units;
