//! The tests of the `dlog` program, as one test program. One file: `cargo test -p dlog --test all FILE::`.
#![allow(missing_docs, clippy::unwrap_used, reason = "tests")]

mod common;
mod demo;
mod dev;
mod kafka_tools;
mod logins;
mod serve;
