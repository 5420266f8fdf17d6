//! The commands of `dlog` that records pass through. Unlike the other commands, they are optimised in the `release` profile.
//!
//! This crate is internal to the binary.

#![allow(missing_docs, reason = "an internal crate has no public API")]

pub mod bench;
pub mod consume;
pub mod get;
pub mod produce;
