//! `dlog log replay`, and the journal for the other commands of `dlog log`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use dlog_broker::OfflineJournal;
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
    let opened = OfflineJournal::open(&dir)?;
    let (journal, bytes) = (&opened.journal, opened.report.bytes);
    let (mut logs, deleted): (BTreeSet<_>, BTreeSet<_>) = journal
        .unreplayed_logs()
        .into_iter()
        .partition(|log| log.exists());
    deleted.iter().for_each(|log| journal.discard_log(log));
    for entry in dir
        .read_dir()
        .with_context(|| format!("cannot list {}", dir.display()))?
    {
        let log = entry?.path();
        if log.is_dir() && needs_journal(&log).unwrap_or(false) {
            logs.insert(log);
        }
    }
    let errors = logs.iter().filter_map(|log| journal.detach_log(log).err());
    let damaged: Vec<_> = errors.map(|error| error.to_string()).collect();
    let is_empty = opened.close()?;
    if args.json {
        let deleted: Vec<_> = deleted
            .iter()
            .map(|log| log.display().to_string())
            .collect();
        let object =
            json!({ "bytes": bytes, "empty": is_empty, "deleted": deleted, "damaged": damaged });
        writeln!(out, "{object}")?;
    } else {
        for log in &deleted {
            writeln!(
                out,
                "{} is gone: its records in the journal were dropped",
                log.display()
            )?;
        }
        for damage in &damaged {
            writeln!(out, "not replayed: {damage}")?;
        }
        let rest = if is_empty {
            "is empty"
        } else {
            "still has records"
        };
        writeln!(out, "replayed {}; the journal {rest}", render::bytes(bytes))?;
    }
    Ok(is_empty && damaged.is_empty())
}

/// Completes logs from the journals of their data folders, before a command changes them.
pub(super) fn replay_before_change(logs: &[PathBuf], unfit: Unfit) -> Result<()> {
    for (dir, logs) in by_data_folder(logs)? {
        let has_id = |log: &PathBuf| needs_journal(log).unwrap_or(false);
        if !Journal::is_in_use(&RealDisk, &dir)? && !logs.iter().any(has_id) {
            continue;
        }
        let opened = OfflineJournal::open(&dir)?;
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
