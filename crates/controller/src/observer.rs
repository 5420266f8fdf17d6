//! Shows each applied entry to one observer. [`Published::watch`](crate::Published::watch) skips states; this does not.

use dlog_metadata::{MetadataImage, MetadataRecord};

/// One step of the state machine.
#[derive(Clone, Copy, Debug)]
pub struct Transition<'a> {
    /// Indexes of its first and its last entry. Only a snapshot has several.
    pub entries: (u64, u64),
    /// The metadata before it.
    pub before: &'a MetadataImage,
    /// The metadata after it.
    pub after: &'a MetadataImage,
    /// Its content.
    pub content: Content<'a>,
}

/// The content of a [`Transition`].
#[derive(Clone, Copy, Debug)]
pub enum Content<'a> {
    /// The records of a change. There are none if it was refused, or is about the members of the quorum.
    Records(&'a [MetadataRecord]),
    /// The first entry of a new controller.
    Election,
    /// A snapshot from the controller.
    Snapshot,
}

/// Runs on Raft's task, so it must not wait.
pub type Observer = Box<dyn Fn(Transition<'_>) + Send + Sync>;
