//! Saves the entries of a log that cannot be replayed as a [salvage file](crate::salvage).

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use super::Journal;
use super::frame::Entry;
use super::orphans::Orphans;
use crate::checkpoint;
use crate::config::Format;
use crate::disk::{Disk, OpenMode};
use crate::error::{IoContext, Result};
use crate::record::Batch;
use crate::salvage::{self, Cut, CutFrom};
use crate::segment::{log_file_name, remove_if_there};

impl Journal {
    /// Moves the entries of a log that cannot be replayed to a salvage file in its folder, and returns that file. The log then
    /// opens without them: a missing segment of theirs is created empty.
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
        let (found, id) = checkpoint::read_with_stream(disk, dir)?;
        let mut copies = Copies {
            disk,
            dir,
            stream: id,
            first_segment: found.whole().map_or(0, |found| found.segment),
            cuts: BTreeMap::new(),
        };
        let mut orphans = Orphans::new();
        orphans.insert(folder.to_owned(), stream);
        let mut copied = Ok(());
        core.read_orphans(&orphans, |entries| {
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
    /// The segment with the recovery point. Retention may have deleted earlier ones.
    first_segment: i64,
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
            if self.stream.is_some() && self.first_segment <= key.0 {
                create_if_missing(self.disk, &self.dir.join(log_file_name(key.0)))?;
            }
        }
        Ok(Some(file))
    }
}

/// The name is durable with the next checkpoint.
fn create_if_missing(disk: &dyn Disk, path: &Path) -> Result<()> {
    let opened = match disk.open(path, OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => disk.open(path, OpenMode::Create),
        opened => opened,
    };
    opened.map(drop).context("create", path)
}
