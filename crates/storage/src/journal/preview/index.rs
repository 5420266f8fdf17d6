//! The places of entries in the files of a journal that a server may be writing. The index holds none of their bytes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::disk::Disk;
use crate::error::Result;
use crate::journal::frame::Entry;
use crate::journal::open::{LastUse, file_numbers, judge};
use crate::journal::replay::{runs, scan_file};
use crate::journal::state::{self, Found, Listed};

/// Limit of the reads of one file that looks damaged, each time in another way.
const MAX_READS: usize = 16;

/// The segment bytes of one entry.
#[derive(Debug)]
pub(super) struct Piece {
    /// Position in the segment.
    pub(super) position: u64,
    /// Position in the journal file.
    pub(super) stored_at: u64,
    pub(super) len: u32,
    /// Reveals that the journal file was used again.
    pub(super) crc: u32,
}

impl Piece {
    pub(super) fn end(&self) -> u64 {
        self.position.saturating_add(u64::from(self.len))
    }
}

/// Entries of one journal file that continue each other.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) file: Arc<Path>,
    pub(super) stream: u64,
    pub(super) segment: i64,
    pub(super) positions: Range<u64>,
    pub(super) pieces: Arc<[Piece]>,
}

impl Run {
    /// `entries` is not empty, and borrows from `content`, the bytes of `file`.
    fn new(file: Arc<Path>, content: &[u8], entries: &[Entry<'_>]) -> Self {
        let piece = |entry: &Entry<'_>| Piece {
            position: entry.position,
            stored_at: (entry.bytes.as_ptr().addr() - content.as_ptr().addr()) as u64,
            len: entry.bytes.len() as u32,
            crc: crc32c::crc32c(entry.bytes),
        };
        let (first, last) = (&entries[0], &entries[entries.len() - 1]);
        Self {
            file,
            stream: first.stream,
            segment: first.segment,
            positions: first.position..last.end(),
            pieces: entries.iter().map(piece).collect(),
        }
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.pieces)
    }
}

/// The runs of the logs whose folders are in a range of names.
#[derive(Debug)]
pub(super) struct Index {
    first_folder: String,
    /// The first folder for which the memory was not enough.
    end_folder: Option<String>,
    logs: BTreeMap<String, Vec<Run>>,
    bytes: usize,
    max_bytes: usize,
    pub(super) has_state: bool,
    pub(super) damage: Option<String>,
}

impl Index {
    /// Reads the journal in the folder `journal`, for `first_folder` and as many of the following logs as fit `max_bytes`.
    pub(super) fn read(
        disk: &dyn Disk,
        journal: &Path,
        first_folder: &str,
        max_bytes: usize,
    ) -> Result<Self> {
        // In this order, because a server creates the state before the first file.
        let has_files = !file_numbers(disk, journal)?.0.is_empty();
        let found = state::read(disk, journal)?;
        let mut index = Self {
            first_folder: first_folder.to_owned(),
            end_folder: None,
            logs: BTreeMap::new(),
            bytes: 0,
            max_bytes,
            has_state: found != Found::Missing,
            damage: judge(&found, LastUse::Unknown, has_files, journal),
        };
        let Found::Whole(files) = found else {
            return Ok(index);
        };
        let mut buffer = Vec::new();
        // Newest first: once a file has a frame, the earlier ones are complete. In the other order, the frames that a file gets
        // after its read would be a gap.
        for listed in files.into_iter().rev() {
            index.read_file(disk, journal, listed, &mut buffer)?;
        }
        index.logs.values_mut().for_each(|runs| runs.reverse());
        Ok(index)
    }

    /// Whether the index has all runs of a log.
    pub(super) fn covers(&self, folder: &str) -> bool {
        self.first_folder.as_str() <= folder
            && self.end_folder.as_deref().is_none_or(|end| folder < end)
    }

    /// The runs of a log, oldest first.
    pub(super) fn runs(&self, folder: &str) -> &[Run] {
        self.logs.get(folder).map_or(&[], Vec::as_slice)
    }

    /// Adds the runs of a file, newest first.
    ///
    /// A sound file looks damaged if the writer overtakes the read, or if the file was freed. So damage counts only if two reads
    /// agree on it, and the state still lists the file.
    fn read_file(
        &mut self,
        disk: &dyn Disk,
        journal: &Path,
        listed: Listed,
        buffer: &mut Vec<u8>,
    ) -> Result<()> {
        let file: Arc<Path> = state::file_path(journal, listed.number).into();
        let mut last_damage = None;
        for reads in 1..=MAX_READS {
            let mut scanned = scan_file(disk, journal, listed, buffer)?;
            if scanned.damage.is_some() {
                if is_freed(disk, journal, listed)? {
                    break;
                }
                if scanned.damage != last_damage && reads < MAX_READS {
                    last_damage = scanned.damage;
                    continue;
                }
                self.damage = scanned.damage;
            }
            for entries in runs(&mut scanned.entries).rev() {
                let folder = entries[0].folder;
                if self.covers(folder) {
                    self.add(folder, Run::new(file.clone(), scanned.content, entries));
                }
            }
            break;
        }
        Ok(())
    }

    /// Adds a run, and drops the last logs while the index is too large.
    fn add(&mut self, folder: &str, run: Run) {
        self.bytes += run.memory_bytes();
        self.logs.entry(folder.to_owned()).or_default().push(run);
        while self.bytes > self.max_bytes
            && let Some(last) = self.logs.last_entry()
            && *last.key() != self.first_folder
        {
            let (folder, runs) = last.remove_entry();
            self.bytes -= runs.iter().map(Run::memory_bytes).sum::<usize>();
            self.end_folder = Some(folder);
        }
    }
}

fn is_freed(disk: &dyn Disk, journal: &Path, listed: Listed) -> Result<bool> {
    let found = state::read(disk, journal)?;
    Ok(matches!(found, Found::Whole(files) if files.iter().all(|file| file.salt != listed.salt)))
}
