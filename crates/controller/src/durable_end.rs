//! The file `durable-end`, which distinguishes a damaged log from a torn write.
//!
//! Invariant: the recorded entry is at or after each entry that was reported as flushed, and at or before the end of a sound log.
//! Entries are compared by term first, so the second half also holds after an earlier release has replaced entries. If the file
//! itself is missing or damaged, it is rebuilt from the log.

use std::path::Path;

use dlog_storage::disk::Disk;
use dlog_storage::planted::{Fault, is_planted};

use crate::error::{ControllerError, Result, failed};
use crate::id_file::IdFile;
use crate::types::LogId;

/// The open file with its content.
pub(crate) struct DurableEnd {
    file: IdFile,
    recorded: Option<LogId>,
}

impl DurableEnd {
    /// Checks that a recovered log that ends at `last` has lost no flushed entry, and records that end.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path, last: Option<LogId>) -> Result<Self> {
        let file = IdFile::open(disk, dir.join("durable-end"))?;
        let recorded = file.read()?;
        match recorded {
            Some(end) if recorded > last && !is_planted(Fault::UncheckedDurableEnd) => {
                let first = last.map_or(0, |it| it.index + 1);
                return Err(ControllerError::Incomplete {
                    dir: dir.to_path_buf(),
                    reason: format!(
                        "the flushed entries {first} to {} are damaged or missing (see docs/RUNBOOKS.md#the-metadata-is-damaged)",
                        end.index
                    ),
                });
            }
            Some(_) => {}
            None => disk.sync_dir(dir).map_err(failed("sync", dir))?,
        }
        let mut opened = Self { file, recorded };
        opened.record(last)?;
        Ok(opened)
    }

    /// Records that an entry is on the disk.
    pub(crate) fn raise(&mut self, flushed: LogId) -> Result<()> {
        self.record(self.recorded.max(Some(flushed)))
    }

    /// Prepares the removal of the entries after `last`.
    pub(crate) fn lower(&mut self, last: Option<LogId>) -> Result<()> {
        if is_planted(Fault::UnloweredDurableEnd) {
            return Ok(());
        }
        self.record(self.recorded.min(last))
    }

    fn record(&mut self, end: Option<LogId>) -> Result<()> {
        if end != self.recorded {
            self.file.write(end)?;
            self.file.sync()?;
            self.recorded = end;
        }
        Ok(())
    }
}
