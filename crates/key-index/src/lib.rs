//! The key index of a partition, and the search for the records of one key.
//!
//! The index consists of *runs*. A run is an immutable file that covers a range of offsets within one segment, with a sorted entry
//! (keyed hash, offset) for each record that has a key.
//!
//! * [`Indexer`] builds, merges and discards the runs of one log, and publishes them as an [`Index`].
//! * [`Search`] reads the batches to which the runs point, and scans all other offsets.
//!
//! Invariants:
//! - The index is never needed for a correct result. A search compares the real keys, and scans the range of a run that it cannot read.
//! - A run lists every record of its range, and possibly others that compaction has removed since. Only a truncation can make it
//!   wrong, so it is not used after one until the log is known to contain the run's last batch still.
//! - Files are never synced. Their checksums detect the effects of a power loss.
//!
//! This crate is internal, and its API can change in any release.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod entry;
mod error;
mod index;
mod indexer;
mod matches;
mod plan;
mod reading;
mod run;
mod search;
#[cfg(test)]
mod tests;

pub use error::{Error, Result};
pub use index::Index;
pub use indexer::{Indexer, Scope, Work};
pub use matches::{Match, Query};
pub use search::{Search, Source, Step};
