//! Opening a journal: replays what an earlier run has left, and finds damage.
//!
//! Invariant: opening changes no file with frames, nor the state. Damage stays visible to each start until the owner accepts the loss.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use super::files::Files;
use super::options::Sizes;
use super::orphans::Orphans;
use super::replay::{Replay, read_entries};
use super::state::{self, Found, Listed};
use super::stream::Stream;
use super::{FOLDER, Journal, JournalCore, JournalOptions, State, WriteGuard};
use crate::disk::{self, Disk};
use crate::env::{LogEnv, lock_dir};
use crate::error::{IoContext, Result};
use crate::journal_faults::{JournalFault, is_planted};

/// What the owner of a data folder knows of its last use. The owner keeps that in a *guard*: a file outside the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LastUse {
    /// Nothing.
    #[default]
    Unknown,
    /// The guard was written, so the state of the journal must be there.
    Guarded,
    /// A program has run without writing the guard, so the state must list no file. Otherwise that program has ignored the journal.
    Unguarded,
}

/// The result of [`Journal::open`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayReport {
    /// Number of files that the state listed.
    pub files: usize,
    /// Bytes that were written to segments.
    pub bytes: u64,
    /// Why acknowledged records may be missing. No log opens before [`Journal::accept_loss`].
    pub damage: Option<String>,
}

/// The files of an earlier run after their replay.
#[derive(Default)]
struct Replayed {
    /// Each file with the folders that have entries in it.
    files: Vec<(Listed, BTreeSet<String>)>,
    /// The folders that could not be replayed.
    failed: Vec<String>,
    report: ReplayReport,
}

impl Journal {
    /// Opens the journal of the logs in the subfolders of `data_dir`, and replays what an earlier run has left. Creates no file
    /// and no thread before the logs flush often.
    ///
    /// # Errors
    /// [`crate::StorageError::Locked`], or an I/O error, also for the journal of a newer version. Damage is part of the report,
    /// and a log that cannot be replayed fails in [`Self::open_log`].
    pub fn open(
        env: &LogEnv,
        data_dir: &Path,
        options: JournalOptions,
    ) -> Result<(Self, ReplayReport)> {
        Self::open_guarded(
            env,
            data_dir,
            options,
            LastUse::Unknown,
            Box::new(|| Ok(())),
        )
    }

    /// As [`Self::open`], for an owner that keeps a guard. The journal calls `write_guard` before it lists the first file of this
    /// run. The owner may remove the guard after [`Self::close`].
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_guarded(
        env: &LogEnv,
        data_dir: &Path,
        options: JournalOptions,
        last_use: LastUse,
        write_guard: WriteGuard,
    ) -> Result<(Self, ReplayReport)> {
        let (disk, folder) = (&*env.disk, data_dir.join(FOLDER));
        disk.create_dir_all(data_dir).context("create", data_dir)?;
        let lock = env
            .take_lock
            .then(|| lock_dir(disk, data_dir))
            .transpose()?;
        let found = state::read(disk, &folder)?;
        if found != Found::Missing {
            // Releases up to 0.4.0 created it for all to read. Only its owner can change that.
            let _ = disk.make_private(&folder);
            // Replay may need the space.
            super::reserve::remove(disk, &folder);
            // After a kill, the rename of the state may not be synced yet. The guard has to agree with the durable state.
            disk::sync_dir(disk, &folder)?;
        } else if last_use == LastUse::Guarded {
            // This fails for a link to a disk that is not mounted, which is no loss.
            disk.create_dir(&folder).context("open", &folder)?;
        }
        let (numbers, next_number) = file_numbers(disk, &folder)?;
        let damage = judge(&found, last_use, !numbers.is_empty(), &folder);
        let replayed = match &found {
            Found::Whole(listed) => replay(env, data_dir, listed, damage)?,
            Found::Missing | Found::Unreadable => replay(env, data_dir, &[], damage)?,
        };
        let disk_bytes = disk.space(data_dir).ok().map(|space| space.total_bytes);
        let sizes = Sizes::new(&options, disk_bytes);
        let report = replayed.report.clone();
        let state = first_state(
            replayed,
            numbers,
            Files::new(sizes.max_files, next_number),
            &options,
        );
        let folder_state = super::FolderState {
            has_state: matches!(found, Found::Whole(_)),
            is_failing: false,
            write_guard: Some(write_guard),
        };
        let core = JournalCore::new(env, data_dir, (options, sizes), state, folder_state);
        let journal = Self { core, _lock: lock };
        if is_planted(JournalFault::DamageForgottenEarly) {
            journal.accept_loss()?;
        }
        Ok((journal, report))
    }

    /// Gives up the records that a damaged journal has lost, and lets logs open. The files stay as `*.damaged`. Does nothing if
    /// the journal is not damaged.
    ///
    /// # Errors
    /// An I/O error; the next start finds the damage again.
    pub fn accept_loss(&self) -> Result<()> {
        let core = &self.core;
        let mut folder = core.folder_state.lock();
        if core.state.lock().damage.is_none() {
            return Ok(());
        }
        let disk = &*core.env.disk;
        for number in file_numbers(disk, &core.folder)?.0 {
            let path = state::file_path(&core.folder, number);
            disk.rename(&path, &path.with_extension("damaged"))
                .context("rename", &path)?;
        }
        // The old state is replaced.
        folder.has_state = false;
        core.create_state(&mut folder)?;
        let mut state = core.state.lock();
        state.files.clear();
        state.orphans.clear();
        (state.damage, state.was_damaged) = (None, true);
        Ok(())
    }
}

/// The numbers of the journal files in the folder, and a number that no file has, also none that was set aside.
pub(super) fn file_numbers(disk: &dyn Disk, folder: &Path) -> Result<(BTreeSet<u64>, u64)> {
    let entries = match disk.list(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.context("list", folder)?,
    };
    let all = entries
        .iter()
        .filter_map(|entry| state::parse_file_name(&entry.name));
    let next = all
        .clone()
        .map(|(number, _)| number.saturating_add(1))
        .max();
    let mut numbers = BTreeSet::new();
    numbers.extend(all.filter_map(|(number, is_journal)| is_journal.then_some(number)));
    Ok((numbers, next.unwrap_or(0)))
}

/// Decides whether the state and the last use prove a loss. Then no entry is replayed.
pub(super) fn judge(
    found: &Found,
    last_use: LastUse,
    has_files: bool,
    folder: &Path,
) -> Option<String> {
    let path = state::path(folder);
    let must_be_there = last_use == LastUse::Guarded || has_files;
    match found {
        Found::Missing if must_be_there => Some(format!("{} is missing", path.display())),
        Found::Unreadable if must_be_there => Some(format!("{} is damaged", path.display())),
        Found::Whole(listed) if !listed.is_empty() && last_use == LastUse::Unguarded => {
            Some(format!(
                "a release without a journal has run while {} had records",
                folder.display()
            ))
        }
        _ => None,
    }
}

fn replay(
    env: &LogEnv,
    data_dir: &Path,
    listed: &[Listed],
    damage: Option<String>,
) -> Result<Replayed> {
    let mut replayed = Replayed::default();
    replayed.report.files = listed.len();
    if damage.is_some() || listed.is_empty() {
        replayed.report.damage = damage;
        return Ok(replayed);
    }
    let (disk, folder) = (&*env.disk, data_dir.join(FOLDER));
    let (mut replay, mut buffer) = (Replay::new(env, data_dir), Vec::new());
    for file in listed {
        let mut folders = BTreeSet::new();
        let damage = read_entries(disk, &folder, *file, &mut buffer, |entries| {
            let mut names = BTreeSet::new();
            names.extend(entries.iter().map(|entry| entry.folder));
            folders.extend(names.into_iter().map(str::to_owned));
            replay.apply(entries);
        })?;
        replayed.report.damage = replayed.report.damage.or(damage);
        replayed.files.push((*file, folders));
    }
    replayed.report.bytes = replay.bytes;
    replayed.failed = replay.finish().into_keys().collect();
    Ok(replayed)
}

/// The state of a journal whose files are all of an earlier run. The logs that could not be replayed hold their files.
fn first_state(
    replayed: Replayed,
    mut unlisted: BTreeSet<u64>,
    mut files: Files,
    options: &JournalOptions,
) -> State {
    let orphan = |folder: String| (folder.clone(), Stream::new(0, folder, None));
    let mut orphans = Orphans::new();
    orphans.extend(replayed.failed.into_iter().map(orphan));
    for (listed, folders) in replayed.files {
        unlisted.remove(&listed.number);
        let streams = folders.iter().filter_map(|folder| orphans.get(folder));
        files.add_replayed(listed, streams.cloned().collect());
    }
    unlisted
        .into_iter()
        .for_each(|number| files.add_leftover(number));
    State::new(files, orphans, replayed.report.damage, options)
}
