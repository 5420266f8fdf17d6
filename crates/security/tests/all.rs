//! The tests of this crate, as one program. To run one module: `cargo test -p dlog-security --test all NAME::`.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers, and fails by panics.

mod conversation;
mod decide;
mod groups;
mod kafka_decisions;
mod login;
mod random_acls;
mod tokens;
