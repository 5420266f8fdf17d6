//! Verifies the small files that a log needs in order to open, and rewrites damaged ones from memory.
//!
//! An open log never reads these files. Without this check, their damage would stay hidden until the next start, when another
//! replica may be faulty too.

use std::path::{Path, PathBuf};

use crate::checkpoint::{self, Checkpoint};
use crate::disk::{Disk, ExpectedUse, OpenMode};
use crate::error::Result;
use crate::leader_epoch::{self, LeaderEpochs};
use crate::log::LogCore;
use crate::manifest::{self, Listed};
use crate::unreadable::is_unreadable;

/// Rewrites the checkpoint, the manifest and the leader epochs if they are damaged, and returns the paths of those that were.
/// Blocks on the disk.
///
/// # Errors
/// If the log is closed or offline, a write fails, or a read fails for a reason other than damage.
pub fn repair_state_files(log: &LogCore) -> Result<Vec<PathBuf>> {
    log.context.offline_on_failed_sync(repair(log))
}

fn repair(log: &LogCore) -> Result<Vec<PathBuf>> {
    let (disk, dir) = (log.context.disk(), log.context.dir());
    let mut repaired = Vec::new();
    // Until the first flush, the files are not durable, and recovery does not need them.
    if log.durability.is_first_flush_pending() {
        return Ok(repaired);
    }
    let current = log.durability.lock_checkpoint();
    log.context.check_open()?;
    log.context.check_online()?;

    let path = checkpoint::path(dir);
    if is_damaged(disk, &path, || {
        Ok(checkpoint::read(disk, dir)?.whole().is_some())
    })? {
        let stream = log.durability.stored_stream().map(|it| it.id);
        checkpoint::write_with_stream(disk, dir, &current, stream)?;
        repaired.push(path);
    }
    repaired.extend(repair_manifest(log, &current)?);

    // Recovery rebuilds epochs that are missing or invalid, so only an unreadable file matters.
    let path = leader_epoch::path(dir);
    if is_damaged(disk, &path, || LeaderEpochs::load(disk, dir).map(|_| true))? {
        log.writer.lock().mark_epochs_changed();
        drop(current);
        log.checkpoint()?;
        repaired.push(path);
    }
    Ok(repaired)
}

fn repair_manifest(log: &LogCore, current: &Checkpoint) -> Result<Option<PathBuf>> {
    let (disk, dir) = (log.context.disk(), log.context.dir());
    let (path, mut manifest) = (manifest::path(dir), log.segments.lock_manifest());
    let is_complete = || {
        let stored = Listed::load(disk, dir, Some(*current))?.manifest;
        Ok(!current.has_manifest || stored.has_entries_of(&manifest))
    };
    if !is_damaged(disk, &path, is_complete)? {
        return Ok(None);
    }
    manifest.write(disk, dir, log.segments.sealed_before(current.segment))?;
    Ok(Some(path))
}

/// Whether a file is unreadable, or fails the check `is_valid`, which reads it.
fn is_damaged(
    disk: &dyn Disk,
    path: &Path,
    is_valid: impl FnOnce() -> Result<bool>,
) -> Result<bool> {
    // A cached copy would hide the damage. If the file does not open, the check finds that too.
    if let Ok(file) = disk.open(path, OpenMode::Read) {
        file.advise(ExpectedUse::NotSoon, 0, 0);
    }
    match is_valid() {
        Err(error) if is_unreadable(&error) => Ok(true),
        result => result.map(|is_valid| !is_valid),
    }
}
