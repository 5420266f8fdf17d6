//! `dlog log replay`, and the journal for the other commands of `dlog log`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use dlog_broker::OfflineJournal;
use dlog_broker_node::partitions::directories::folder_of_deleted;
use dlog_cli_common::connection::note;
use dlog_cli_common::render;
use dlog_storage::disk::RealDisk;
use dlog_storage::offline::{JournalProblem, JournalReader, LogView, needs_journal};
use dlog_storage::{Journal, StorageError};
use serde_json::json;

use super::ReplayArgs;

const LOSS_NOTE: &str = "the next start reports a loss to the cluster; until then, releases without a journal refuse the directory";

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
    let is_data_folder = ["journal", "raft", "running"]
        .iter()
        .any(|name| dir.join(name).exists());
    ensure!(
        is_data_folder || (dir.is_dir() && !logs_with_ids(&dir)?.is_empty()),
        "{} is not a data directory: give the directory that has the logs and `journal`",
        args.dir.display()
    );
    let opened = OfflineJournal::open(&dir, args.accept_data_loss)?;
    let mut lost: Vec<_> = opened.report.damage.iter().cloned().collect();
    let mut damaged = Vec::new();
    discard_deleted(&opened.journal, &dir)?;
    let mut logs = logs_with_ids(&dir)?;
    logs.extend(opened.journal.unreplayed_logs());
    for log in logs {
        match opened.journal.detach_log(&log) {
            Ok(()) => {}
            Err(error) if args.accept_data_loss && is_loss(&error) => {
                opened.give_up(&log)?;
                lost.push(format!(
                    "records of {} that only the journal had",
                    log.display()
                ));
            }
            Err(error) => damaged.push(format!("{}: {error}", log.display())),
        }
    }
    let (bytes, leaves_loss) = (opened.report.bytes, opened.leaves_loss()?);
    let is_empty = opened.close()?;
    if args.json {
        let object = json!({ "bytes": bytes, "empty": is_empty, "damaged": damaged, "lost": lost });
        writeln!(out, "{object}")?;
    } else {
        damaged
            .iter()
            .try_for_each(|damage| writeln!(out, "not replayed: {damage}"))?;
        lost.iter()
            .try_for_each(|loss| writeln!(out, "discarded: {loss}"))?;
        let rest = if is_empty {
            "is empty"
        } else {
            "still has records"
        };
        writeln!(out, "replayed {}; the journal {rest}", render::bytes(bytes))?;
    }
    if leaves_loss {
        note(LOSS_NOTE);
    }
    Ok(is_empty && damaged.is_empty())
}

/// Whether a replay has failed because files are damaged or missing. After other errors it can be tried again.
fn is_loss(error: &StorageError) -> bool {
    error.is_damage()
        || matches!(error, StorageError::Io { source, .. } if source.kind() == io::ErrorKind::InvalidData)
}

fn entries_of(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = dir
        .read_dir()
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    entries.with_context(|| format!("cannot list {}", dir.display()))
}

/// The logs of a data folder whose checkpoints have a stream id.
fn logs_with_ids(dir: &Path) -> Result<BTreeSet<PathBuf>> {
    let has_id = |log: &PathBuf| {
        needs_journal(log).unwrap_or(false) && in_its_data_folder(log.clone()) == *log
    };
    Ok(entries_of(dir)?.into_iter().filter(has_id).collect())
}

/// Drops the entries of deleted partitions. Their folders have other names by now.
fn discard_deleted(journal: &Journal, dir: &Path) -> Result<()> {
    for path in entries_of(dir)? {
        let name = path
            .file_name()
            .and_then(|name| folder_of_deleted(name.to_str()?));
        if let Some(gone) = name
            .map(|name| dir.join(name))
            .filter(|log| log.symlink_metadata().is_err())
        {
            journal.discard_log(&gone);
        }
    }
    Ok(())
}

/// Completes logs from the journals of their data folders, before a command changes them. Returns whether records were salvaged.
pub(super) fn replay_before_change(logs: &[PathBuf], unfit: Unfit) -> Result<bool> {
    let mut has_salvaged = false;
    for (dir, logs) in by_data_folder(logs)? {
        let has_id = |log: &PathBuf| needs_journal(log).unwrap_or(false);
        if !Journal::is_in_use(&RealDisk, &dir)? && !logs.iter().any(has_id) {
            continue;
        }
        let opened = OfflineJournal::open(&dir, false)?;
        for log in &logs {
            match opened.journal.detach_log(log) {
                Err(StorageError::Damaged { reason, .. }) if unfit == Unfit::Salvage => {
                    has_salvaged = true;
                    if let Some(file) = opened.salvage(log, &reason)? {
                        note(&format!(
                            "{} has the records of the journal that cannot be replayed: {reason}. The log may still have some of these offsets, and uses the others again",
                            file.display()
                        ));
                    }
                }
                detached => detached?,
            }
        }
        if opened.leaves_loss()? {
            note(LOSS_NOTE);
        }
        opened.close()?;
    }
    Ok(has_salvaged)
}

/// The journals of data folders, for the commands that only read.
#[derive(Debug, Default)]
pub(super) struct Journals {
    /// The data folder of the last log, with its reader.
    current: Option<(PathBuf, JournalReader)>,
    problems: BTreeSet<JournalProblem>,
}

impl Journals {
    /// The log or segment at `path`, with its records in the journal.
    pub(super) fn view(&mut self, path: &Path) -> Result<LogView> {
        let log = log_folder(path)?;
        let dir = log.parent().unwrap_or(&log);
        self.current.take_if(|(current, _)| current != dir);
        let (_, reader) = self
            .current
            .get_or_insert_with(|| (dir.to_path_buf(), JournalReader::new(dir)));
        let view = reader.view(&log.file_name().unwrap_or_default().to_string_lossy(), path);
        self.problems.extend(view.problem().cloned());
        Ok(view)
    }

    /// Whether a view may lack records of its journal.
    pub(super) fn has_problems(&self) -> bool {
        !self.problems.is_empty()
    }

    /// Prints the problems of all views, each once. Returns those that are damage.
    pub(super) fn report(self) -> Vec<String> {
        for problem in &self.problems {
            note(&problem.to_string());
        }
        let damage = self.problems.iter().filter(|problem| problem.is_damage());
        damage.map(ToString::to_string).collect()
    }
}

/// The folder of a log or of one of its files, as a path in its data folder.
fn log_folder(path: &Path) -> Result<PathBuf> {
    let mut log = full_path(path)?;
    if log.is_file() {
        log.pop();
    }
    Ok(in_its_data_folder(log))
}

/// The folders of logs or of their files, by their data folders.
fn by_data_folder(paths: &[PathBuf]) -> Result<BTreeMap<PathBuf, Vec<PathBuf>>> {
    let mut folders: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for path in paths {
        let log = log_folder(path)?;
        if let Some(dir) = log.parent() {
            folders.entry(dir.to_path_buf()).or_default().push(log);
        }
    }
    Ok(folders)
}

/// Follows a link to a log, if only its target is beside a journal.
fn in_its_data_folder(log: PathBuf) -> PathBuf {
    let is_beside_journal = |log: &Path| log.with_file_name("journal").exists();
    match log.canonicalize() {
        Ok(target) if !is_beside_journal(&log) && is_beside_journal(&target) => target,
        _ => log,
    }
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
