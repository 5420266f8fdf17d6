//! The formats and rules for copies of partitions in object storage, without stores or clocks.
//!
//! | term | meaning |
//! |---|---|
//! | remote segment | an object with consecutive batches of one partition |
//! | [`Manifest`] | the object that lists the remote segments of a partition |
//! | remote end | the offset up to which the manifest lists all records |
//! | garbage | remote segments that the manifest lists for deletion |
//! | orphan | a remote segment that the manifest does not name |
//! | released | a remote segment whose records the replicas may delete; the *released end* follows the last one |
//! | borrowed | a released segment that is an object of another cluster |
//! | held | a released segment that a log has contradicted; it is never deleted by itself |
//! | [`Tail`] | an object with the newest committed batches of many partitions |
//! | tail end | the offset up to which a partition is in remote segments or tails |
//! | lineage | a random number in the manifest; only tails with this number continue its segments |
//! | [`Piece`] | the batches of one partition in one object |
//!
//! | module | job |
//! |---|---|
//! | [`names`], [`object`] | the names of all objects, and their common end |
//! | `manifest`, `writer` | the content of a manifest, and the steps of a change |
//! | `invariants` | checks a change of a manifest, for debug assertions |
//! | `index` | the index in the footer of a remote segment |
//! | `released` | the released segments of a manifest: the rules for releasing them, and estimates from their entries |
//! | `rebuild` | makes a manifest from footers |
//! | `agreement` | compares a manifest with the log of a new leader |
//! | `progress` | decides what a leader copies next |
//! | `tail` | the directory of a tail, and how tails continue the segments |
//! | `backup` | the objects of a backup |
//! | `periods` | all intervals, from three settings |
//!
//! # Invariant
//! *Each remote segment that the stored manifest lists is in the store*, also while a deposed leader goes on, answers get lost and
//! writes are delayed. Three rules keep it, and `tests/every_order.rs` shows that each of them is needed:
//!
//! 1. A leader replaces the manifest only if it has not changed since that leader read it ([`ManifestWriter`]).
//! 2. Only garbage of a stored manifest is deleted. An orphan becomes garbage first.
//! 3. A segment has the id of its change in its name. So a later change cannot list the upload of a refused one.
//!
//! *A released segment becomes garbage only below the log start, or when its replacement is listed.* [`Manifest`] keeps that rule.

mod agreement;
mod backup;
mod index;
mod invariants;
mod manifest;
pub mod names;
pub mod object;
mod periods;
mod progress;
mod rebuild;
mod released;
mod tail;
mod writer;

pub use agreement::{
    Agreement, LogFacts, SizeMatch, common_end_by_epochs, compare, needs_whole_copy,
};
pub use backup::{
    Backup, BackupKind, BackupPart, DeletedMark, MetadataFooter, PartEntry, PartitionCopy,
    PartitionId, Piece, RecoveredMark, ReleasedPiece, StoreMark,
};
pub use index::{Aborted, BatchFacts, Chunk, Indexer, SegmentIndex, Summary};
pub use manifest::{
    Content, EpochStart, LastBatch, Manifest, NotContiguous, Origin, RemoteSegment, SegmentFooter,
    SegmentName, TopicFacts,
};
pub use periods::Periods;
pub use progress::{Limits, Marks, Observed, Progress, Wanted};
pub use rebuild::{Chain, StoredSegment};
pub use released::{Decided, Release, Released};
pub use tail::{Tail, TailEnd, TailEntry, join};
pub use writer::{Fenced, ManifestWriter, Outcome};
