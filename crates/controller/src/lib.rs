//! Controllers keep the cluster's metadata as a state machine that is replicated with Raft ([`openraft`]).
//!
//! This crate has Raft's storage on the disk of one node, the state machine, and the handle with which a broker uses them:
//!
//! * [`types`]: the identity of a voter ([`VoterId`]), the content of an entry ([`Change`]), and the type parameters of
//!   Raft ([`RaftTypes`]).
//! * [`log`]: Raft's log and vote ([`RaftLog`]) over one [`dlog_storage::Log`].
//! * [`state_machine`]: the metadata as of the last applied entry ([`StateMachine`]), and its snapshots.
//! * [`controller`]: the member of the quorum on this node ([`Controller`]), which reads and changes the metadata.
//! * [`network`]: Raft's requests to other controllers, over a [`Transport`].
//! * `serving`: the answers to these requests, also while the disk is slow.
//! * `succession`: replaces a leader that resigns or ends. `candidacy`: when this voter stands for election.
//! * [`founding`]: a new quorum of one voter.
//! * [`stored`]: reading the metadata in a folder before Raft starts on it.
//! * [`elections`]: the leaders of partitions when brokers start, stop or fail.
//!
//! ```text
//! <folder>/
//!   voter                     the owner of the folder, its vote, the first index of its log
//!   committed                 an entry that is known to be committed; a hint
//!   durable-end               the last entry that was reported as flushed
//!   snapshot-<offset>.jsonl   the metadata after all entries before this offset
//!   log/                      the entries: the index of an entry is its offset
//! ```
//!
//! `docs/STORAGE_FORMAT.md` has every byte.
//!
//! Invariants:
//! - A vote is on the disk before it is answered, and an entry before it is reported as flushed.
//! - A truncated entry never comes back.
//! - Entries are purged only when a snapshot that includes them is on the disk.
//! - Damaged or missing data is an error that tells the operator what to do. It never becomes an empty vote, log or cluster.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod candidacy;
mod codec;
pub mod controller;
mod durable_end;
pub mod elections;
mod error;
pub mod founding;
mod id_file;
pub mod log;
mod members;
pub mod network;
mod observer;
mod past;
mod proposals;
mod reader;
mod serving;
pub mod state_machine;
mod stop;
pub mod stored;
mod succession;
mod touched;
pub mod types;
mod voter;
mod wire;

#[cfg(test)]
mod tests;

use std::path::Path;

use dlog_storage::LogEnv;

pub use controller::{ChangeError, Controller, ENTRIES_PER_SNAPSHOT, Settings, cannot_answer};
pub use error::{ControllerError, Result};
pub use founding::{found_quorum, newest_snapshot, replaced_quorums, replay, voter_of};
pub use log::RaftLog;
pub use network::{NoPeers, Transport};
pub use observer::{Content, Observer, Transition};
pub use reader::LogReader;
pub use state_machine::{MetadataState, Published, SnapshotBuilder, StateMachine};
pub use stored::StoredMetadata;
pub use touched::Touched;
pub use types::{Change, Entry, LogId, Outcome, RaftTypes, Vote, VoterId};

/// Name of the folder inside the data folder.
pub const FOLDER: &str = "raft";

/// Whether a voter has run before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The voter has a new id: a missing folder is created. A crash may have left a part of the folder.
    First,
    /// The voter may have voted. Without its folder it could vote twice in one term, so a missing folder is an error.
    Again,
}

/// Opens Raft's log and the state machine in a folder. Blocks on the disk.
///
/// # Errors
/// When the folder belongs to another voter, when something in it is damaged or missing, or an I/O error.
pub fn open(
    env: &LogEnv,
    dir: &Path,
    voter: VoterId,
    start: Start,
) -> Result<(RaftLog, StateMachine)> {
    let disk = &*env.disk;
    if start == Start::Again && voter::VoterFile::read(disk, dir)?.is_none() {
        let path = voter::path(dir);
        return Err(ControllerError::MissingVote { path });
    }
    disk.create_dir_all(dir)
        .map_err(error::failed("create", dir))?;
    // It has the keys of users.
    if let Err(error) = disk.make_private(dir) {
        tracing::warn!(event = "folder_not_private", dir = %dir.display(), %error, "other users of this machine can read a directory that contains records or password hashes: set its mode to 0700");
    }
    let state_machine = StateMachine::open(env, dir)?;
    let log = RaftLog::open(env, dir, voter, state_machine.state().last_applied)?;
    Ok((log, state_machine))
}
