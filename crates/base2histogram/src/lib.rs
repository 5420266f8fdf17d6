//! A histogram of `u64` values, in place of the crate of the same name that openraft depends on.
//!
//! The server does not use it: openraft 0.10 creates histograms only with its feature `runtime-stats`. The manifests of programs
//! for 0.3.0 and earlier name this directory in `[patch.crates-io]`, so openraft must still compile with it.
//!
//! It has the types and methods that openraft calls. Counts and totals are the same as with the published crate;
//! percentiles may differ within the width of a bucket.

mod chart;
mod histogram;

pub use chart::AsciiChart;
pub use histogram::{Histogram, PercentileStats};
