//! `dlog log replay`, and the journal for the other commands of `dlog log`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use dlog_broker::{OfflineJournal, folder_of_deleted};
use dlog_storage::disk::RealDisk;
use dlog_storage::offline::{is_log, needs_journal};
use dlog_storage::{Journal, StorageError};
use serde_json::json;

use super::{ReplayArgs, render};
use crate::commands::remote::note;

/// The treatment of records in the journal that do not fit their log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unfit {
    /// They stay in the journal, and the command fails.
    Refuse,
    /// They are moved to a `.salvage` file.
    Salvage,
}

/// Replays and empties the journal of a data folder. Returns whether it is empty.
pub(super) fn replay(args: &ReplayArgs, out: &mut impl Write) -> Result<bool> {
    let dir = full_path(&args.dir)?;
    ensure!(
        dir.is_dir() && !is_log(&dir)?,
        "{} is not a data folder: give the folder that has the logs and `journal`",
        args.dir.display()
    );
    let mut opened = OfflineJournal::open(&dir, args.accept_data_loss)?;
    let mut lost: Vec<_> = opened.report.damage.iter().cloned().collect();
    let mut damaged = Vec::new();
    for log in journaled_logs(&opened.journal, &dir)? {
        match opened.journal.detach_log(&log) {
            Ok(()) => {}
            Err(_) if args.accept_data_loss => {
                opened.give_up(&log)?;
                lost.push(format!(
                    "records of {} that only the journal had",
                    log.display()
                ));
            }
            Err(error) => damaged.push(error.to_string()),
        }
    }
    let (bytes, leaves_loss) = (opened.report.bytes, opened.leaves_loss());
    let is_empty = opened.close()?;
    if args.json {
        let object = json!({ "bytes": bytes, "empty": is_empty, "damaged": damaged, "lost": lost });
        writeln!(out, "{object}")?;
    } else {
        damaged
            .iter()
            .try_for_each(|damage| writeln!(out, "not replayed: {damage}"))?;
        lost.iter()
            .try_for_each(|loss| writeln!(out, "given up: {loss}"))?;
        let rest = if is_empty {
            "is empty"
        } else {
            "still has records"
        };
        writeln!(out, "replayed {}; the journal {rest}", render::bytes(bytes))?;
    }
    if leaves_loss {
        note(
            "the next start reports the loss to the cluster; until then, releases without a journal refuse the folder",
        );
    }
    Ok(is_empty && damaged.is_empty())
}

/// The logs that have a stream id, or entries that could not be replayed. Drops the entries of deleted partitions.
fn journaled_logs(journal: &Journal, dir: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut logs = BTreeSet::from_iter(journal.unreplayed_logs());
    let entries = dir
        .read_dir()
        .and_then(Iterator::collect::<io::Result<Vec<_>>>);
    for entry in entries.with_context(|| format!("cannot list {}", dir.display()))? {
        let (path, name) = (entry.path(), entry.file_name());
        let deleted = name
            .to_str()
            .and_then(folder_of_deleted)
            .map(|name| dir.join(name));
        if let Some(gone) = deleted.filter(|log| log.symlink_metadata().is_err()) {
            journal.discard_log(&gone);
            logs.remove(&gone);
        }
        if path.is_dir() && needs_journal(&path).unwrap_or(false) {
            logs.insert(path);
        }
    }
    Ok(logs)
}

/// Completes logs from the journals of their data folders, before a command changes them.
pub(super) fn replay_before_change(logs: &[PathBuf], unfit: Unfit) -> Result<()> {
    for (dir, logs) in by_data_folder(logs)? {
        let has_id = |log: &PathBuf| needs_journal(log).unwrap_or(false);
        if !Journal::is_in_use(&RealDisk, &dir)? && !logs.iter().any(has_id) {
            continue;
        }
        let opened = OfflineJournal::open(&dir, false)?;
        for log in &logs {
            match opened.journal.detach_log(log) {
                Err(StorageError::Damaged { reason, .. }) if unfit == Unfit::Salvage => {
                    if let Some(file) = opened.journal.salvage_log(log, &reason)? {
                        note(&format!(
                            "{} has the records of the journal that do not fit the log: {reason}",
                            file.display()
                        ));
                    }
                }
                detached => detached?,
            }
        }
        opened.close()?;
    }
    Ok(())
}

/// Warns that a command which only reads does not see the records in a journal.
pub(super) fn warn_of_unreplayed(paths: &[PathBuf]) {
    // The command itself reports a path that it cannot read.
    for (dir, logs) in by_data_folder(paths).unwrap_or_default() {
        let may_have_entries =
            |log: &PathBuf| !log.join("checkpoint").exists() || needs_journal(log).unwrap_or(false);
        if Journal::is_in_use(&RealDisk, &dir).unwrap_or(true) && logs.iter().any(may_have_entries)
        {
            note(&format!(
                "the journal is not read here, and after a power loss only it may have the newest records. Without a server, `dlog log replay {}` writes them into the logs; `dlog log salvage --skip` saves those that do not fit",
                dir.display()
            ));
        }
    }
}

/// The folders of logs or of their files, by the folder that they are in.
fn by_data_folder(paths: &[PathBuf]) -> Result<BTreeMap<PathBuf, Vec<PathBuf>>> {
    let mut folders: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for path in paths {
        let mut log = full_path(path)?;
        if log.is_file() {
            log.pop();
        }
        if let Some(dir) = log.parent() {
            folders.entry(dir.to_path_buf()).or_default().push(log);
        }
    }
    Ok(folders)
}

/// An absolute path without `..`. A link at its end stays, because the folder of a log may be a link out of its data folder.
fn full_path(path: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(path);
    let full = absolute.and_then(|absolute| match (absolute.parent(), absolute.file_name()) {
        (Some(parent), Some(name)) => Ok(parent.canonicalize()?.join(name)),
        _ => absolute.canonicalize(),
    });
    full.with_context(|| format!("cannot find {}", path.display()))
}
