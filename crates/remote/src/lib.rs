//! The rules for copies of partitions in object storage, without stores or clocks.
//!
//! | term | meaning |
//! |---|---|
//! | remote segment | an object with consecutive batches of one partition |
//! | [`Manifest`] | the object that lists the remote segments of a partition |
//! | remote end | the offset up to which the manifest lists all records |
//! | garbage | remote segments that the manifest lists for deletion |
//! | orphan | a remote segment that the manifest does not name |
//!
//! # Invariant
//! *Each remote segment that the stored manifest lists is in the store*, also while a deposed leader goes on, answers get lost and
//! writes are delayed. Three rules keep it, and `tests/every_order.rs` shows that each of them is needed:
//!
//! 1. A leader replaces the manifest only if it has not changed since that leader read it ([`ManifestWriter`]).
//! 2. Only garbage of a stored manifest is deleted. An orphan becomes garbage first.
//! 3. A segment has the id of its change in its name. So a later change cannot list the upload of a refused one.

mod manifest;
mod writer;

pub use manifest::{Manifest, NotContiguous, RemoteSegment, SegmentName};
pub use writer::{Fenced, ManifestWriter, Outcome};
