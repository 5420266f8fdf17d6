//! Orphans: streams whose log is not open, and whose entries may be missing from its segments.
//!
//! A log leaves an orphan when it ends without a clean close, or when its replay fails.
//!
//! Invariant: an orphan keeps its files live until it is replayed, salvaged or discarded.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::frame::Entry;
use super::replay::{Replay, read_entries};
use super::stream::Stream;
use super::{Journal, JournalCore};
use crate::checkpoint;
use crate::config::Format;
use crate::disk::{Disk, OpenMode};
use crate::error::{IoContext, Result, StorageError};
use crate::log::History;
use crate::record::Batch;
use crate::salvage::{self, Cut, CutFrom};
use crate::segment::remove_if_there;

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
        let Some(stream) = self.state.lock().orphans.get(folder).cloned() else {
            return Ok(());
        };
        // A log gets its first stream id after its first flush. So these would be the entries of a deleted log.
        if !matches!(history, History::NeverFlushed(_)) {
            let mut replay = Replay::new(&self.env, &self.data_dir);
            self.read_stream(&stream, |entries| replay.apply(entries))?;
            if let Some(error) = replay.finish().remove(folder) {
                return Err(error);
            }
        }
        self.release_orphans(|other| other == folder);
        Ok(())
    }

    pub(super) fn check_undamaged(&self) -> Result<()> {
        match self.state.lock().damage.clone() {
            Some(damage) => Err(self.damaged(&damage)),
            None => Ok(()),
        }
    }

    /// Refuses a checkpoint with a stream id if there is no state: the journal was removed, or is in another data folder.
    pub(crate) fn check_has_state(&self) -> Result<()> {
        match self.folder_state.lock().has_state {
            true => Ok(()),
            false => Err(self.damaged("its state is missing")),
        }
    }

    fn damaged(&self, damage: &str) -> StorageError {
        let reason = format!("acknowledged records may be missing: {damage}");
        let source = std::io::Error::new(std::io::ErrorKind::InvalidData, reason);
        StorageError::io("replay", &self.folder, source)
    }

    /// Passes the entries in the folder of a stream to `take`, file by file.
    fn read_stream(
        &self,
        stream: &Arc<Stream>,
        mut take: impl FnMut(Vec<Entry<'_>>),
    ) -> Result<()> {
        // No file is used again or deleted meanwhile.
        let _folder = self.folder_state.lock();
        let files = self.state.lock().files.of_stream(stream);
        let mut buffer = Vec::new();
        for listed in files {
            let damage = read_entries(
                &*self.env.disk,
                &self.folder,
                listed,
                &mut buffer,
                |mut entries| {
                    entries.retain(|entry| entry.folder == stream.folder);
                    take(entries);
                },
            )?;
            if let Some(damage) = damage {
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
        checkpoint::remove_stream(&*core.env.disk, dir)
    }

    /// Moves the entries of a log that cannot be replayed to a salvage file in its folder, and returns that file. The log then
    /// opens without them.
    ///
    /// # Errors
    /// An I/O error, also when the folder is missing.
    pub fn salvage_log(&self, dir: &Path, reason: &str) -> Result<Option<PathBuf>> {
        let (core, disk) = (&self.core, &*self.core.env.disk);
        core.check_undamaged()?;
        let folder = core.expect_folder_name(dir)?;
        let Some(stream) = core.state.lock().orphans.get(folder).cloned() else {
            return Ok(None);
        };
        let mut copies = Copies {
            disk,
            dir,
            stream: checkpoint::read_with_stream(disk, dir)?.1,
            cuts: BTreeMap::new(),
        };
        let mut copied = Ok(());
        core.read_stream(&stream, |entries| {
            if copied.is_ok() {
                copied = entries.iter().try_for_each(|entry| copies.add(entry));
            }
        })?;
        copied?;
        let file = copies.set_aside(reason, (core.env.clock)())?;
        checkpoint::remove_stream(disk, dir)?;
        self.discard_log(dir);
        Ok(file)
    }
}

/// The entries of a log in temporary files, at their positions: one sparse file for each segment of each stream.
struct Copies<'a> {
    disk: &'a dyn Disk,
    dir: &'a Path,
    /// The id in the checkpoint. Without one, all streams of the folder are saved.
    stream: Option<u64>,
    cuts: BTreeMap<(i64, u64), Cut>,
}

impl Copies<'_> {
    fn path(&self, (segment, stream): (i64, u64)) -> PathBuf {
        self.dir
            .join(format!("journal-{segment}-{stream:016x}.tmp"))
    }

    fn add(&mut self, entry: &Entry<'_>) -> Result<()> {
        if self.stream.is_some_and(|stream| stream != entry.stream) {
            return Ok(());
        }
        let key = (entry.segment, entry.stream);
        let path = self.path(key);
        let mut cut = match self.cuts.remove(&key) {
            Some(cut) => cut,
            None => self.begin(entry, &path)?,
        };
        let written = cut
            .file
            .write_all_at(&mut [IoSlice::new(entry.bytes)], entry.position);
        written.context("write", &path)?;
        cut.end = cut.end.max(entry.end());
        self.cuts.insert(key, cut);
        Ok(())
    }

    fn begin(&self, entry: &Entry<'_>, path: &Path) -> Result<Cut> {
        let batch = Batch::split_first(&mut bytes::Bytes::copy_from_slice(entry.bytes));
        let batch = batch
            .ok()
            .flatten()
            .filter(|batch| batch.verify_crc().is_ok());
        Ok(Cut {
            file: self
                .disk
                .open(path, OpenMode::Create)
                .context("create", path)?,
            segment: entry.segment,
            format: if batch.is_some() {
                Format::V2
            } else {
                Format::V1
            },
            position: entry.position,
            // A v1 message does not have its offset.
            next_offset: batch.map_or(entry.segment, |batch| batch.header().base_offset),
            end: entry.position,
        })
    }

    fn set_aside(mut self, reason: &str, now_ms: i64) -> Result<Option<PathBuf>> {
        let (keys, cuts): (Vec<_>, Vec<_>) = std::mem::take(&mut self.cuts).into_iter().unzip();
        let Some(offset) = cuts.iter().map(|cut| cut.next_offset).min() else {
            return Ok(None);
        };
        let from = CutFrom {
            disk: self.disk,
            dir: self.dir,
            offset,
            reason,
            now_ms,
        };
        let file = salvage::set_aside(&from, &cuts)?;
        for key in keys {
            remove_if_there(self.disk, &self.path(key))?;
        }
        Ok(Some(file))
    }
}
