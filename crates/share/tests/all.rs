//! The tests of this crate, as one program. To run one module: `cargo test -p dlog-share --test all NAME::`.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers, and fails by panics.

mod golden;
mod last_attempts;
mod partition_seeds;
mod state;
