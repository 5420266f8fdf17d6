//! One file of the index: its sorted entries in [`block`]s, followed by its [`footer`].

mod block;
pub(crate) mod footer;
mod merge;
mod writer;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use dlog_storage::disk::{Disk, OpenMode, is_shortage, read_exact_at};

use crate::entry;
use block::Block;
use footer::{Coverage, FOOTER_BYTES, Footer};
pub(crate) use merge::merge;
pub(crate) use writer::write;

/// The number of blocks that a search chooses by interpolation. It then bisects, because a frequent key skews the hashes.
const INTERPOLATIONS: u32 = 4;

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) path: PathBuf,
    pub(crate) footer: Footer,
    is_damaged: AtomicBool,
}

impl Run {
    fn new(path: PathBuf, footer: Footer) -> Self {
        Self {
            path,
            footer,
            is_damaged: AtomicBool::new(false),
        }
    }

    /// Reads the footer of a file. Returns `None` if the file is incomplete or not a run.
    pub(crate) fn open(disk: &dyn Disk, path: &Path) -> io::Result<Option<Self>> {
        let file = disk.open(path, OpenMode::Read)?;
        let len = file.len()?;
        let Some(position) = len.checked_sub(FOOTER_BYTES as u64) else {
            return Ok(None);
        };
        let mut bytes = [0; FOOTER_BYTES];
        read_exact_at(&*file, &mut bytes, position)?;
        let run = Footer::decode(&bytes).map(|footer| Self::new(path.to_owned(), footer));
        Ok(run.filter(|run| run.file_bytes() == len))
    }

    pub(crate) fn coverage(&self) -> &Coverage {
        &self.footer.coverage
    }

    pub(crate) fn offsets(&self) -> &Range<i64> {
        &self.footer.coverage.offsets
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        block::total_bytes(self.footer.entries) + FOOTER_BYTES as u64
    }

    /// Whether a read of the file has failed. The run must then be built again.
    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Passes on the result of a read, and records its failure.
    fn checked<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if result.as_ref().is_err_and(|error| !is_shortage(error)) {
            self.is_damaged.store(true, Ordering::Relaxed);
        }
        result
    }

    /// The first or last of these offsets whose key has this hash. The run must cover them.
    pub(crate) fn find(
        &self,
        disk: &dyn Disk,
        hash: u32,
        offsets: &Range<i64>,
        is_last: bool,
    ) -> io::Result<Option<i64>> {
        let segment = self.coverage().segment;
        let first = entry::new(hash, offsets.start - segment);
        let last = entry::new(hash, offsets.end - 1 - segment);
        let found = if is_last {
            // No entry is `u64::MAX`, because the offset after a run is also addressable.
            self.checked(self.around(disk, last + 1))?.0
        } else {
            self.checked(self.around(disk, first))?.1
        };
        let found = found.filter(|entry| (first..=last).contains(entry));
        Ok(found.map(|entry| segment + entry::delta_of(entry)))
    }

    /// The last entry below `target`, and the entry after it. Hashes are uniform, so this usually reads one or two blocks.
    fn around(&self, disk: &dyn Disk, target: u64) -> io::Result<(Option<u64>, Option<u64>)> {
        let file = disk.open(&self.path, OpenMode::Read)?;
        // `below` and `above` are the entries next to the blocks that remain.
        let (mut blocks, mut below, mut above) = (0..block::count(self.footer.entries), None, None);
        let mut reads = 0;
        while !blocks.is_empty() {
            let count = blocks.end - blocks.start;
            let skipped = if reads < INTERPOLATIONS {
                let (low, high) = (below.unwrap_or(0), above.unwrap_or(u64::MAX));
                let share = (target - low) as f64 / (high - low) as f64;
                ((share * count as f64) as u64).min(count - 1)
            } else {
                count / 2
            };
            let number = blocks.start + skipped;
            match Block::read(&*file, &self.footer, number)?.around(target) {
                (last, None) => (blocks.start, below) = (number + 1, last),
                (None, first) => (blocks.end, above) = (number, first),
                both => return Ok(both),
            }
            reads += 1;
        }
        Ok((below, above))
    }
}
