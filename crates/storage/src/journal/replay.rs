//! Replay: writes the entries of journal files back into their segments, and syncs these.
//!
//! It also runs after a mere kill, because cached pages may have failed their write-back.
//!
//! Invariants: an entry counts only if its folder's checkpoint has its stream id; replay creates no segment and leaves no gap
//! behind the end of one, which would hide that the segment has lost bytes; an error in one log does not stop the others.

use std::collections::{BTreeMap, btree_map};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dlog_disk::zeros;
use parking_lot::Mutex;

use super::frame::{self, Entry};
use super::state::{self, Listed};
use crate::checkpoint::{self, Checkpoint, Found};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::env::LogEnv;
use crate::error::{IoContext, Result, StorageError};
use crate::journal_faults::{JournalFault, is_planted};
use crate::segment::log_file_name;

/// Number of segments that are synced at a time.
const SYNC_THREADS: usize = 16;

/// Limit of a file that is read. It is above the size of all files that this version writes.
const MAX_FILE_BYTES: u64 = 1 << 30;

/// Reads a listed file into `buffer`, and passes its entries to `take`. Returns the damage in the file.
///
/// # Errors
/// When the file is there, and cannot be opened.
pub(super) fn read_entries(
    disk: &dyn Disk,
    folder: &Path,
    listed: Listed,
    buffer: &mut Vec<u8>,
    take: impl FnOnce(Vec<Entry<'_>>),
) -> Result<Option<String>> {
    let scanned = scan_file(disk, folder, listed, buffer)?;
    take(scanned.entries);
    Ok(scanned.damage)
}

/// A listed file in memory.
pub(super) struct ScannedFile<'a> {
    pub(super) content: &'a [u8],
    /// The entries of the sound frames in `content`.
    pub(super) entries: Vec<Entry<'a>>,
    pub(super) damage: Option<String>,
}

/// Reads a listed file into `buffer`.
///
/// # Errors
/// As [`read_entries`].
pub(super) fn scan_file<'a>(
    disk: &dyn Disk,
    folder: &Path,
    listed: Listed,
    buffer: &'a mut Vec<u8>,
) -> Result<ScannedFile<'a>> {
    let path = state::file_path(folder, listed.number);
    buffer.clear();
    let damage = match disk.open(&path, OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some("is missing".to_owned()),
        opened => {
            let file = opened.context("open", &path)?;
            zeros::resize(buffer, listed.size.min(MAX_FILE_BYTES) as usize);
            read_what_is_left(&*file, buffer)
        }
    };
    let scanned = frame::scan(buffer, listed.salt, listed.synced_bytes);
    let bad_frame = scanned
        .damaged_at
        .map(|at| format!("has a damaged frame at byte {at}"));
    Ok(ScannedFile {
        content: buffer,
        entries: scanned.entries,
        damage: damage
            .or(bad_frame)
            .map(|what| format!("{} {what}", path.display())),
    })
}

/// Fills a buffer of zeros with the readable blocks of a file. Returns what is wrong with the file.
fn read_what_is_left(file: &dyn DiskFile, buffer: &mut [u8]) -> Option<String> {
    match file.read_at(buffer, 0) {
        Ok(read) if read == buffer.len() => None,
        Ok(read) => Some(format!("has {read} of its {} bytes", buffer.len())),
        Err(_) => {
            let mut damage = None;
            let blocks = buffer.chunks_mut(frame::BLOCK_BYTES);
            for (position, block) in (0..).step_by(frame::BLOCK_BYTES).zip(blocks) {
                if let Err(error) = file.read_at(block, position) {
                    block.fill(0);
                    damage.get_or_insert(format!("cannot be read at byte {position}: {error}"));
                }
            }
            damage
        }
    }
}

/// A log that has entries.
pub(super) enum Target {
    /// The checkpoint has this stream id.
    Stream(u64, Checkpoint),
    /// The checkpoint has no stream id: no entry counts.
    Outdated,
    Failed(StorageError),
}

impl Target {
    /// Reads the checkpoint of the log in `dir`.
    pub(super) fn find(disk: &dyn Disk, dir: &Path) -> Self {
        match checkpoint::read_with_stream(disk, dir) {
            Ok((Found::Whole(checkpoint), Some(id))) => Self::Stream(id, checkpoint),
            Ok((Found::Whole(_), None)) => Self::Outdated,
            Ok((Found::Missing | Found::Unreadable, _)) => {
                let fault = match disk.list(dir) {
                    Ok(_) => "the file is missing or unreadable",
                    Err(_) => {
                        "its directory is missing (restore the directory, or delete the topic)"
                    }
                };
                Self::Failed(StorageError::Damaged {
                    path: checkpoint::path(dir),
                    position: 0,
                    reason: format!("the journal has records of this log, but {fault}"),
                })
            }
            Err(error) => Self::Failed(error),
        }
    }

    /// Whether entries that end at the position `end` have the id of their log, and reach behind its recovery point.
    pub(super) fn counts(&self, stream: u64, segment: i64, end: u64) -> bool {
        matches!(self, Self::Stream(id, checkpoint)
            if *id == stream && (segment, end) > (checkpoint.segment, checkpoint.position))
    }
}

/// A segment that gets entries.
pub(super) struct OpenSegment {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    /// Includes the entries so far.
    len: u64,
}

impl OpenSegment {
    /// Notes entries at these positions.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] if they would leave a gap.
    pub(super) fn extend(&mut self, positions: &Range<u64>) -> Result<()> {
        if positions.start > self.len && !is_planted(JournalFault::WrittenBehindEnd) {
            return Err(StorageError::Damaged {
                path: self.path.clone(),
                position: self.len,
                reason: format!(
                    "the file ends here, and the journal continues it at byte {}",
                    positions.start
                ),
            });
        }
        self.len = self.len.max(positions.end);
        Ok(())
    }
}

/// The replay of some files, in their order.
pub(super) struct Replay<'a> {
    env: &'a LogEnv,
    data_dir: &'a Path,
    targets: BTreeMap<String, Target>,
    /// The segments with replayed bytes that are not synced yet, by folder and base offset.
    segments: BTreeMap<(String, i64), OpenSegment>,
    max_segments: usize,
    /// Bytes that were written.
    pub(super) bytes: u64,
}

impl<'a> Replay<'a> {
    pub(super) fn new(env: &'a LogEnv, data_dir: &'a Path) -> Self {
        let kept = env.disk.kept();
        Self {
            env,
            data_dir,
            targets: BTreeMap::new(),
            segments: BTreeMap::new(),
            max_segments: kept.map_or(usize::MAX, |kept| kept.files.most()),
            bytes: 0,
        }
    }

    /// Writes the entries of one file. Entries that continue each other take one system call.
    pub(super) fn apply(&mut self, mut entries: Vec<Entry<'_>>) {
        for run in runs(&mut entries) {
            let first = &run[0];
            if !self.counts(first, run[run.len() - 1].end()) {
                continue;
            }
            if let Err(error) = self.write(run) {
                self.targets
                    .insert(first.folder.to_owned(), Target::Failed(error));
            }
            if self.segments.len() >= self.max_segments {
                self.sync();
            }
        }
    }

    /// As [`Target::counts`], for the entries from `first` to the position `end`.
    fn counts(&mut self, first: &Entry<'_>, end: u64) -> bool {
        if !self.targets.contains_key(first.folder) {
            let target = Target::find(&*self.env.disk, &self.data_dir.join(first.folder));
            self.targets.insert(first.folder.to_owned(), target);
        }
        self.targets[first.folder].counts(first.stream, first.segment, end)
    }

    fn write(&mut self, run: &[Entry<'_>]) -> Result<()> {
        let first = &run[0];
        let segment = match self
            .segments
            .entry((first.folder.to_owned(), first.segment))
        {
            btree_map::Entry::Occupied(open) => open.into_mut(),
            btree_map::Entry::Vacant(place) => {
                let path = self
                    .data_dir
                    .join(first.folder)
                    .join(log_file_name(first.segment));
                place.insert(open_segment(&*self.env.disk, path, OpenMode::ReadWrite)?)
            }
        };
        let end = run[run.len() - 1].end();
        segment.extend(&(first.position..end))?;
        let mut parts: Vec<_> = run.iter().map(|entry| IoSlice::new(entry.bytes)).collect();
        let written = segment.file.write_all_at(&mut parts, first.position);
        written.context("write", &segment.path)?;
        self.bytes += end - first.position;
        Ok(())
    }

    /// Syncs and closes the open segments.
    fn sync(&mut self) {
        let threads = self.segments.len().min(SYNC_THREADS);
        let left = Mutex::new(std::mem::take(&mut self.segments));
        let targets = Mutex::new(&mut self.targets);
        self.env.threads.side_by_side(threads, "dlog-replay", || {
            while let Some(((folder, _), segment)) = { left.lock().pop_first() } {
                if let Err(error) = segment.file.sync_data().context("sync", &segment.path) {
                    targets.lock().insert(folder, Target::Failed(error));
                }
            }
        });
    }

    /// Syncs what was written. Returns the logs that could not be replayed, by folder.
    pub(super) fn finish(mut self) -> BTreeMap<String, StorageError> {
        self.sync();
        let mut failed = BTreeMap::new();
        for (directory, target) in self.targets {
            if let Target::Failed(error) = target {
                failed.insert(directory, error);
            }
        }
        failed
    }
}

/// Groups the entries of one file into runs: entries of one log that continue each other.
pub(super) fn runs<'a, 'b>(
    entries: &'a mut [Entry<'b>],
) -> impl DoubleEndedIterator<Item = &'a [Entry<'b>]> {
    // The sort is stable: the entries of each log stay in order.
    entries.sort_by_key(|entry| entry.folder);
    entries.chunk_by(continues)
}

/// Whether `next` has the bytes that follow those of `entry`.
fn continues(entry: &Entry<'_>, next: &Entry<'_>) -> bool {
    (entry.folder, entry.stream, entry.segment, entry.end())
        == (next.folder, next.stream, next.segment, next.position)
}

pub(super) fn open_segment(disk: &dyn Disk, path: PathBuf, mode: OpenMode) -> Result<OpenSegment> {
    let file = match disk.open(&path, mode) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(StorageError::Damaged {
                path,
                position: 0,
                reason: "the journal has records of this segment, but the file is missing"
                    .to_owned(),
            });
        }
        opened => opened.context("open", &path)?,
    };
    let len = file.len().context("measure", &path)?;
    Ok(OpenSegment { file, path, len })
}
