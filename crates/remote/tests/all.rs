//! The tests of this crate, as one program. To run one module: `cargo test -p dlog-remote --test all NAME::`.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers, and fails by panics.

mod every_order;
mod stored;
