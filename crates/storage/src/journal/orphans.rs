//! Orphans: streams whose log is not open, and whose entries may be missing from its segments.
//!
//! A log leaves an orphan when it ends without a clean close, or when its replay fails.
//!
//! Invariant: an orphan keeps its files live until it is replayed, salvaged or discarded.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::frame::Entry;
use super::replay::{Replay, read_entries};
use super::stream::Stream;
use super::{Journal, JournalCore};
use crate::checkpoint;
use crate::error::{Result, StorageError};
use crate::history::History;

/// A failed replay answers one attempt to open its log within this time.
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);

/// Orphans by their folders.
pub(super) type Orphans = BTreeMap<String, Arc<Stream>>;

/// The last replay of all orphans. One reading of the files then serves an attempt to open each of them.
#[derive(Default)]
pub(super) struct OrphanReplay {
    ended_at: Duration,
    failures: BTreeMap<String, StorageError>,
}

impl JournalCore {
    /// Notes that a log has ended while its checkpoint had a stream id.
    pub(crate) fn add_orphan(&self, stream: Arc<Stream>) {
        self.state
            .lock()
            .orphans
            .insert(stream.folder.clone(), stream);
    }

    /// Makes the segments of a log complete before it is opened. The caller has locked its folder.
    pub(crate) fn replay_log(&self, folder: &str, history: &History) -> Result<()> {
        self.check_undamaged()?;
        if !self.state.lock().orphans.contains_key(folder) {
            return Ok(());
        }
        let mut last = self.orphan_replay.lock();
        // A log gets its first stream id after its first flush. So these would be the entries of a deleted log.
        if matches!(history, History::NeverFlushed(_)) {
            self.release_orphans(|other| other == folder);
            return Ok(());
        }
        let is_recent = self.env.threads.now() < last.ended_at + FAILURE_LIFETIME;
        if !is_recent || !last.failures.contains_key(folder) {
            last.failures = self.replay_orphans()?;
            last.ended_at = self.env.threads.now();
        }
        last.failures.remove(folder).map_or(Ok(()), Err)
    }

    /// Replays all orphans, and releases those for which that succeeds. Returns the errors of the others.
    fn replay_orphans(&self) -> Result<BTreeMap<String, StorageError>> {
        let orphans = self.state.lock().orphans.clone();
        let mut replay = Replay::new(&self.env, &self.data_dir);
        self.read_orphans(&orphans, |entries| replay.apply(entries))?;
        let failures = replay.finish();
        self.release_orphans(|folder| {
            orphans.contains_key(folder) && !failures.contains_key(folder)
        });
        Ok(failures)
    }

    pub(super) fn check_undamaged(&self) -> Result<()> {
        match self.state.lock().damage.clone() {
            Some(damage) => Err(self.damaged(&damage)),
            None => Ok(()),
        }
    }

    /// Refuses a checkpoint with a stream id if there is no state: the journal was removed, or the log was moved away from it. The
    /// journal then stays off, because a new state would hide the loss.
    pub(crate) fn check_has_state(&self) -> Result<()> {
        if self.folder_state.lock().has_state {
            return Ok(());
        }
        let error = self.damaged(
            "a log has used the journal, but its state is missing. Put the log and its journal back in the same data directory, or discard the journaled records with `dlog log replay DATA_DIR --accept-data-loss`",
        );
        self.fail(&error);
        Err(error)
    }

    fn damaged(&self, damage: &str) -> StorageError {
        let reason = format!("acknowledged records may be missing: {damage}");
        let source = std::io::Error::new(std::io::ErrorKind::InvalidData, reason);
        StorageError::io("replay", &self.folder, source)
    }

    /// Passes the entries in the folders of orphans to `take`, file by file.
    pub(super) fn read_orphans(
        &self,
        orphans: &Orphans,
        mut take: impl FnMut(Vec<Entry<'_>>),
    ) -> Result<()> {
        let is_orphan =
            |stream: &Stream| orphans.contains_key(&stream.folder) && !stream.is_released();
        let files = || self.state.lock().files.with_stream(is_orphan);
        let (disk, mut buffer) = (&*self.env.disk, Vec::new());
        for listed in files() {
            let damage = read_entries(disk, &self.folder, listed, &mut buffer, |mut entries| {
                entries.retain(|entry| orphans.contains_key(entry.folder));
                take(entries);
            })?;
            // A pass that synced a log just before its end may have freed the file meanwhile.
            let is_live = || files().iter().any(|live| live.salt == listed.salt);
            if let Some(damage) = damage.filter(|_| is_live()) {
                return Err(self.damaged(&damage));
            }
        }
        Ok(())
    }

    /// Releases the orphans of the chosen folders. The next pass frees their files.
    pub(super) fn release_orphans(&self, is_chosen: impl Fn(&str) -> bool) {
        let mut state = self.state.lock();
        let chosen = state.orphans.extract_if(.., |folder, _| is_chosen(folder));
        chosen.for_each(|(_, stream)| stream.release());
    }
}

impl Journal {
    /// Drops the entries of a log that is deleted, so that they keep no file live. The log must not be open.
    pub fn discard_log(&self, dir: &Path) {
        let core = &self.core;
        // A running replay must not write into the next folder of this name.
        let _replay = core.orphan_replay.lock();
        let orphan = core
            .folder_name(dir)
            .and_then(|folder| core.state.lock().orphans.remove(folder));
        if let Some(stream) = orphan {
            stream.release();
        }
    }

    /// Drops the entries of logs whose folder `exists` denies, and frees the files that replay no longer needs.
    ///
    /// # Errors
    /// An I/O error; a later pass frees the files.
    pub fn free_replayed(&self, exists: impl Fn(&str) -> bool) -> Result<()> {
        let core = &self.core;
        core.check_undamaged()?;
        core.release_orphans(|folder| !exists(folder));
        core.sync_logs();
        let freed = core.apply_plans(&mut core.folder_state.lock());
        if !core.state.lock().files.is_empty() {
            core.jobs.prepare.request();
        }
        freed
    }

    /// The folders of the logs that are not open, and whose entries may be missing from their segments.
    pub fn unreplayed_logs(&self) -> Vec<PathBuf> {
        let state = self.core.state.lock();
        let folders = state.orphans.keys();
        folders
            .map(|folder| self.core.data_dir.join(folder))
            .collect()
    }

    /// Replays a log that is not open, and removes the stream id from its checkpoint. Then the log opens without the journal.
    ///
    /// # Errors
    /// As [`Self::open_log`].
    pub fn detach_log(&self, dir: &Path) -> Result<()> {
        let core = &self.core;
        core.replay_log(core.expect_folder_name(dir)?, &History::Unknown)?;
        if checkpoint::read_with_stream(&*core.env.disk, dir)?
            .1
            .is_some()
        {
            core.check_has_state()?;
        }
        checkpoint::remove_stream(&*core.env.disk, dir)
    }
}
