//! The commands of `dlog` that records pass through. Unlike the other commands, they are optimised in the `release` profile.
//!
//! This crate is internal to the binary.

pub mod bench;
pub mod consume;
pub mod produce;
