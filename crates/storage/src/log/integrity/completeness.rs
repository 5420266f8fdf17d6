//! Refuses a replica that cannot prove that it has all records before its end.
//!
//! Elections compare only the ends of logs. If a replica that has lost older records became the leader, it would serve a log with
//! gaps, and its followers would delete the records before its log start.

use std::path::Path;

use crate::checkpoint::{self, Checkpoint, Found};
use crate::disk::{DirEntry, Disk, replace_file_named};
use crate::error::{IoContext, Result, StorageError};
use crate::manifest::{self, Listed};
use crate::recovery::{self, FoundSegment};

/// An empty file that suspends the check once. Recovery removes files with this extension.
const ACCEPTED_FILE: &str = "salvaged.tmp";

/// What the cluster knows about a replica that is being opened.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicaContext {
    /// The current epoch of a replicated partition. Recovery corrects a damaged leader epoch above it.
    pub max_epoch: Option<i32>,
    /// Another replica is in sync, so this one can be copied again if it may be incomplete.
    pub has_in_sync_peer: bool,
}

/// Fails if the checkpoint is lost, or the manifest of a compacted log, in which a missing segment would look like removed records.
pub(crate) fn check(
    dir: &Path,
    files: &[DirEntry],
    stored: Option<Checkpoint>,
    listed: &Listed,
) -> Result<()> {
    let path = match stored {
        _ if files.iter().any(|it| it.name == ACCEPTED_FILE) => return Ok(()),
        None => checkpoint::path(dir),
        Some(it) if it.holes_before > it.log_start && has_unlisted_segment(files, it, listed) => {
            manifest::path(dir)
        }
        Some(_) => return Ok(()),
    };
    Err(StorageError::Damaged {
        path,
        position: 0,
        reason: "the file is missing or incomplete, so segments of this replica may be missing too"
            .to_owned(),
    })
}

fn has_unlisted_segment(files: &[DirEntry], stored: Checkpoint, listed: &Listed) -> bool {
    let is_unlisted =
        |it: &FoundSegment| it.len > 0 && !listed.segments.contains_key(&it.base_offset);
    stored.has_manifest
        && recovery::plan(files, Found::Whole(stored))
            .is_ok_and(|plan| plan.segments[..plan.scan_from].iter().any(is_unlisted))
}

/// Whether a closed log lacks the files that would reveal a missing segment.
///
/// # Errors
/// An I/O error.
pub fn may_be_incomplete(disk: &dyn Disk, dir: &Path) -> Result<bool> {
    let files = disk.list(dir).context("list", dir)?;
    let stored = checkpoint::read(disk, dir)?.whole();
    let mut listed = Listed::load(disk, dir, stored)?;
    if let Some(stored) = &stored {
        // This drops the entries that recovery would not use.
        listed.compare(stored, &files);
    }
    Ok(check(dir, &files, stored, &listed).is_err())
}

/// Lets the next recovery accept a log that [`check`] refuses.
pub(crate) fn accept(disk: &dyn Disk, dir: &Path) -> Result<()> {
    if may_be_incomplete(disk, dir)? {
        replace_file_named(disk, &dir.join(ACCEPTED_FILE), &[])?;
    }
    Ok(())
}
