//! The tests of this crate, as one program. To run one module: `cargo test -p dlog-metadata --test all NAME::`.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers, and fails by panics.

mod before_raft;
mod state;
