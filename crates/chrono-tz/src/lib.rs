//! Replaces the published crate, which generates and compiles the tables of all time zones.
//!
//! Nothing uses it. The manifests of programs for 0.3.0 and earlier name this directory in `[patch.crates-io]`, so it must exist.
