//! The tests of this crate, as one program: it is built much faster than one for each file, and its tests share all cores.
//! One file: `cargo test -p dlog-storage --test all FILE::`.
//!
//! Tests that need their own process are separate programs, which `Cargo.toml` lists.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers, and fails by panics.

mod append_errors;
mod common;
mod compaction;
mod compaction_crash;
mod compaction_races;
mod crash_points;
mod damage;
mod distant_offsets;
mod follower_faults;
mod follower_model;
mod gap_index;
mod history;
mod integrity;
mod late_records;
mod leadership;
mod log;
mod manifest;
mod mend;
mod offloading;
mod power_loss;
mod races;
mod record_golden;
mod record_properties;
mod record_reader;
mod record_v1;
mod record_validate;
mod released;
mod salvage;
mod shortage;
mod silent_gaps;
mod times;
mod transaction_model;
mod transaction_races;
mod transactions;
mod truncation;
mod wrong_headers;
