//! The tests of this crate, as one program: it is built much faster than one for each file, and its tests share all cores.
//! One file: `cargo test -p dlog-broker --test all FILE::`.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers, and fails by panics.

mod act_for;
mod as_kafka;
mod broker_settings;
mod clock_jumps;
mod cluster;
mod common;
mod compaction;
mod computed_defaults;
mod conditional_append;
mod connections;
mod consumer_groups;
mod coordinators;
mod copies;
mod data_folder;
mod empty_batches;
mod follower_reads;
mod health;
mod heartbeats;
mod internal_topics;
mod metrics;
mod named_settings;
mod newer_versions;
mod one_node;
mod out_of_descriptors;
mod permissions;
mod produce_fetch;
mod produce_timeout;
mod recompression;
mod refused_first_batch;
mod replication;
mod restores;
mod retention;
mod server;
mod share_as_kafka;
mod share_groups;
mod throttled_replicas;
mod tiering;
mod tokens;
mod topics_power_loss;
mod transactional;
mod transactions;
mod users_and_acls;
mod verdicts;
mod wall_clock;
