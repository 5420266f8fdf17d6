//! The tests of this crate, as one program: it is built much faster than one for each file, and its tests share all cores.
//! One file: `cargo test -p dlog-groups --test all FILE::`.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers, and fails by panics.

mod common;
mod consumer_seeds;
mod copies;
mod errors;
mod golden;
mod golden_consumer;
mod golden_streams;
mod heartbeats;
mod offsets;
mod seeds;
mod share_group;
mod static_members;
mod storm;
mod streams_group;
mod streams_seeds;
mod transactional_offsets;
mod two_members;
mod visible_topics;
mod wall_clock;
