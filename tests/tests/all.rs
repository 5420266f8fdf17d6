//! The system tests in one program, which builds much faster than one program per file, and whose tests share all cores. To run
//! one file: `cargo test -p dlog-system-tests --test all FILE::`.
//!
//! `embedded` is a separate program, because it starts itself again.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers, and fails by panics.

mod audit;
mod backups;
mod batches;
mod bench;
mod cli;
mod cli_failures;
mod cluster;
mod command_guards;
mod command_hints;
mod committed;
mod compaction;
mod complete_restores;
mod crash;
mod degraded;
mod deleted_keys;
mod deletion_safeguards;
mod disk;
mod disk_guard;
mod documented;
mod everyday;
mod failed_sync;
mod faulty_disks;
mod files;
mod footprint;
mod foreign_names;
mod history_crash;
mod history_generated;
mod history_planted;
mod hostile;
mod journal;
mod key_lookup;
mod lag;
mod log_command;
mod lost_copies;
mod mirror;
mod node_changes;
mod open_files;
mod permissions;
mod queue_commands;
mod quorum;
mod quotas;
mod redrive;
mod refused_apis;
mod released;
mod replica_counts;
mod restored;
mod room;
mod salvage;
mod schemas;
mod secured;
mod securing;
mod settings;
mod shutdown;
mod supervised;
mod tiered;
mod topic_deletion;
mod transaction_command;
mod transaction_crash;
