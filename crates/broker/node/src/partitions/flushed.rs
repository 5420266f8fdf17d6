//! The partitions of this node that were ever flushed: the file `flushed-partitions` in the data folder.
//!
//! *A partition is on this list, durably, before any of its records is acknowledged as being on the disk.* So a missing
//! folder is a loss if its partition is on the list. Otherwise the folder has not been created yet: that is why a new
//! partition does not wait for the disk. An entry is written once in a partition's life; partitions that need one at
//! the same time share the flush.
//!
//! Each line has a topic id, an index, and the CRC32C of both. A line with all bits of the index inverted removes the
//! entry: the partition has moved to other nodes. Zeros follow the last line, so that there is room for entries on a
//! full disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dlog_storage::disk::{self, DirHandle, Disk, DiskFile, OpenMode};
use dlog_storage::record::crc32c;
use dlog_storage::{StorageError, integrity};
use parking_lot::{Condvar, Mutex};
use uuid::Uuid;

use crate::identity::{kafka_uuid, parse_kafka_uuid};

/// Name of the file.
const FILE: &str = "flushed-partitions";

/// Bytes of a line: an id, a number of ten digits, a checksum, and what separates them.
const LINE_BYTES: usize = 22 + 1 + 10 + 1 + 8 + 1;

/// The file grows by this many lines at a time.
const LINES_AHEAD: u64 = 1500;

/// Largest file that is read: more partitions than a node can have.
const MAX_BYTES: u64 = 1 << 30;

type Entry = (Uuid, i32);

/// The partitions that were ever flushed.
#[derive(Debug)]
pub struct FlushedPartitions {
    data_dir: PathBuf,
    /// The data folder. It stays open like the file: an entry that cannot be written for want of a descriptor
    /// would be the last one until the server is restarted.
    folder: Box<dyn DirHandle>,
    file: Arc<dyn DiskFile>,
    state: Mutex<State>,
    written: Condvar,
}

#[derive(Debug, Default)]
struct State {
    known: BTreeMap<Uuid, BTreeSet<i32>>,
    /// Lines in the file.
    lines: u64,
    /// Lines that the file has room for.
    room: u64,
    /// Lines that partitions without an entry will need.
    reserved: u64,
    /// Entries that the next flush writes, and whether they are added or taken back.
    queued: Vec<(Entry, bool)>,
    is_writing: bool,
    /// Why no entry can be written any more.
    failed: Option<String>,
}

impl State {
    fn knows(&self, (id, index): Entry) -> bool {
        self.known
            .get(&id)
            .is_some_and(|known| known.contains(&index))
    }
}

impl FlushedPartitions {
    /// Reads the list. Entries for which `exists` is false are dropped. Where there is no list, an earlier release
    /// had the folder: then it begins with `found`, the partitions that have a folder.
    ///
    /// # Errors
    /// When the file cannot be read or written.
    pub fn open(
        disk: &Arc<dyn Disk>,
        data_dir: &Path,
        exists: impl Fn(Uuid, i32) -> bool,
        found: impl FnOnce() -> io::Result<Vec<Entry>>,
    ) -> io::Result<Self> {
        let path = data_dir.join(FILE);
        integrity::reconcile_file(&**disk, &path);
        let mut is_new = false;
        let (entries, is_tidy) = match disk::read_file(&**disk, &path, MAX_BYTES) {
            Ok(bytes) => {
                let read = parse(&bytes);
                if read.damaged > 0 {
                    tracing::warn!(event = "file_damaged", path = %path.display(), lines = read.damaged, "the file has damaged lines: if one of these partitions loses its directory, the loss will not be noticed");
                }
                let mut kept = BTreeSet::new();
                for (id, index) in read.entries {
                    match index {
                        0.. if exists(id, index) => kept.insert((id, index)),
                        0.. => false,
                        _ => kept.remove(&(id, !index)),
                    };
                }
                let kept: Vec<_> = kept.into_iter().collect();
                // No gaps, nothing damaged, nothing of topics that are gone.
                let is_tidy = kept.len() == read.lines;
                (kept, is_tidy)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                is_new = true;
                (found()?, false)
            }
            Err(error) if integrity::is_media_error(&error) => {
                tracing::warn!(event = "file_damaged", path = %path.display(), %error, "the disk cannot read the file, so it is rebuilt from the partition directories");
                (found()?, false)
            }
            Err(error) => return Err(error),
        };
        if is_new && entries.is_empty() {
            disk.open(&path, OpenMode::Create)?;
        } else if !is_tidy {
            let lines: String = entries.iter().map(|entry| line(*entry)).collect();
            disk::replace_file(&**disk, &path, lines.as_bytes())?;
        }
        let file = disk.open(&path, OpenMode::ReadWrite)?;
        if is_tidy {
            // A killed process may have written entries without syncing them.
            file.sync_data()?;
        }
        // If a power loss kept the directory of a new partition but not this file, the partition would count as flushed.
        let folder = disk.open_dir(data_dir)?;
        folder.sync()?;
        let mut state = State {
            lines: entries.len() as u64,
            room: file.len()? / LINE_BYTES as u64,
            ..State::default()
        };
        for (id, index) in entries {
            state.known.entry(id).or_default().insert(index);
        }
        Ok(Self {
            data_dir: data_dir.to_path_buf(),
            folder,
            file,
            state: Mutex::new(state),
            written: Condvar::new(),
        })
    }

    /// Whether the file exists without a damaged line. Otherwise a lost log may be taken for a new one.
    pub fn is_intact(disk: &dyn Disk, data_dir: &Path) -> bool {
        disk::read_file(disk, &data_dir.join(FILE), MAX_BYTES)
            .is_ok_and(|it| parse(&it).damaged == 0)
    }

    /// Whether something of the partition was ever flushed.
    pub fn contains(&self, id: Uuid, index: i32) -> bool {
        self.state.lock().knows((id, index))
    }

    /// Keeps room for the entry of a partition that has none yet.
    ///
    /// # Errors
    /// When the disk is full.
    pub(crate) fn reserve(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.lines + state.reserved >= state.room {
            let room = state.room + LINES_AHEAD;
            self.file.allocate(room * LINE_BYTES as u64)?;
            state.room = room;
        }
        state.reserved += 1;
        Ok(())
    }

    /// Adds a partition; when this returns, that is durable, and so is the name of its folder.
    ///
    /// # Errors
    /// When the disk fails.
    pub(crate) fn add(&self, id: Uuid, index: i32) -> Result<(), StorageError> {
        self.note((id, index), true)
    }

    /// Removes a partition that has moved to other nodes; durable when this returns.
    ///
    /// # Errors
    /// When the disk is full, or fails.
    pub fn remove(&self, id: Uuid, index: i32) -> Result<(), StorageError> {
        if !self.contains(id, index) {
            let mut state = self.state.lock();
            state.reserved = state.reserved.saturating_sub(1);
            return Ok(());
        }
        let full = |error| StorageError::io("extend", &self.data_dir.join(FILE), error);
        self.reserve().map_err(full)?;
        self.note((id, index), false)
    }

    fn note(&self, entry: Entry, is_flushed: bool) -> Result<(), StorageError> {
        let path = self.data_dir.join(FILE);
        let failed =
            |reason: &str| StorageError::io("sync", &path, io::Error::other(reason.to_owned()));
        let mut state = self.state.lock();
        if state.knows(entry) == is_flushed {
            return Ok(());
        }
        state.queued.push((entry, is_flushed));
        while state.knows(entry) != is_flushed {
            if let Some(reason) = &state.failed {
                return Err(failed(reason));
            }
            if state.is_writing {
                self.written.wait(&mut state);
                continue;
            }
            state.is_writing = true;
            let batch = std::mem::take(&mut state.queued);
            let first_line = state.lines;
            drop(state);
            let result = self.write(&batch, first_line);
            state = self.state.lock();
            state.is_writing = false;
            match result {
                Ok(()) => {
                    state.lines += batch.len() as u64;
                    state.reserved = state.reserved.saturating_sub(batch.len() as u64);
                    for ((id, index), is_flushed) in batch {
                        let known = state.known.entry(id).or_default();
                        match is_flushed {
                            true => known.insert(index),
                            false => known.remove(&index),
                        };
                    }
                }
                // The state after a failed sync is unknown, and another sync would not reveal it.
                Err(error) => state.failed = Some(error.to_string()),
            }
            self.written.notify_all();
        }
        Ok(())
    }

    fn write(&self, batch: &[(Entry, bool)], first_line: u64) -> io::Result<()> {
        // The folders' names first: an entry without a folder is a loss.
        self.folder.sync()?;
        let lines = batch
            .iter()
            .map(|((id, index), is_flushed)| match is_flushed {
                true => line((*id, *index)),
                false => line((*id, !*index)),
            });
        let lines: String = lines.collect();
        let position = first_line * LINE_BYTES as u64;
        self.file
            .write_all_at(&mut [IoSlice::new(lines.as_bytes())], position)?;
        self.file.sync_data()
    }

    /// Removes a deleted topic with this number of partitions. The next start removes its lines.
    pub fn forget(&self, id: Uuid, partitions: usize) {
        let mut state = self.state.lock();
        let known = state.known.remove(&id).map_or(0, |known| known.len());
        let unused = partitions.saturating_sub(known) as u64;
        state.reserved = state.reserved.saturating_sub(unused);
    }
}

fn line((id, index): Entry) -> String {
    let text = format!("{} {index:010}", kafka_uuid(id));
    format!("{text} {:08x}\n", crc32c(text.as_bytes()))
}

/// The content of a file.
#[derive(Debug, Default, PartialEq, Eq)]
struct ParsedFile {
    entries: Vec<Entry>,
    damaged: usize,
    /// Lines up to the last one that is not only zeros.
    lines: usize,
}

/// Reads all lines. A power loss may destroy a line whose flush had not ended, and leave later ones.
fn parse(bytes: &[u8]) -> ParsedFile {
    let mut read = ParsedFile::default();
    for (at, line) in bytes.chunks(LINE_BYTES).enumerate() {
        match parse_line(line) {
            Some(entry) => read.entries.push(entry),
            None if line.iter().all(|byte| *byte == 0) => continue,
            None => read.damaged += 1,
        }
        read.lines = at + 1;
    }
    read
}

fn parse_line(bytes: &[u8]) -> Option<Entry> {
    let text = str::from_utf8(bytes).ok()?.strip_suffix('\n')?;
    let (text, crc) = text.rsplit_once(' ')?;
    if u32::from_str_radix(crc, 16).ok()? != crc32c(text.as_bytes()) {
        return None;
    }
    let (id, index) = text.split_once(' ')?;
    Some((parse_kafka_uuid(id)?, index.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use dlog_storage::disk::{SimDisk, SimFault};

    use super::*;

    fn id(n: u128) -> Uuid {
        Uuid::from_u128(n)
    }

    fn open(disk: &SimDisk) -> FlushedPartitions {
        open_with(disk, vec![(id(7), 1)])
    }

    fn open_with(disk: &SimDisk, found: Vec<Entry>) -> FlushedPartitions {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let dir = Path::new("/data");
        disk.create_dir_all(dir).unwrap();
        FlushedPartitions::open(&disk, dir, |id, _| id.as_u128() != 9, || Ok(found)).unwrap()
    }

    #[test]
    fn the_first_entry_of_a_new_node_survives_power_loss() {
        for seed in 0..20 {
            let disk = SimDisk::new();
            let list = open_with(&disk, Vec::new());
            list.reserve().unwrap();
            list.add(id(1), 2).unwrap();
            let list = open_with(&disk.power_loss(seed), Vec::new());
            assert!(list.contains(id(1), 2), "{seed}");
        }
    }

    #[test]
    fn a_power_loss_on_a_new_node_does_not_mark_its_partitions_as_flushed() {
        let disk = SimDisk::new();
        open_with(&disk, Vec::new());
        for seed in 0..20 {
            let list = open_with(&disk.power_loss(seed), vec![(id(1), 2)]);
            assert!(!list.contains(id(1), 2), "{seed}");
        }
    }

    #[test]
    fn an_unsynced_entry_is_durable_once_the_next_process_has_read_it() {
        let disk = SimDisk::new();
        let list = open(&disk);
        list.reserve().unwrap();
        // The process ends after the sync of the directory and the write.
        disk.set_fault(SimFault {
            power_fails_after: Some(2),
            ..SimFault::default()
        });
        list.add(id(1), 2).unwrap_err();
        let disk = disk.process_kill();
        assert!(open(&disk).contains(id(1), 2));
        for seed in 0..20 {
            assert!(open(&disk.power_loss(seed)).contains(id(1), 2), "{seed}");
        }
    }

    #[test]
    fn entries_survive_power_loss_and_others_are_not_invented() {
        for seed in 0..20 {
            let disk = SimDisk::new();
            let list = open(&disk);
            assert!(list.contains(id(7), 1) && !list.contains(id(7), 0));
            for n in 0..40 {
                list.reserve().unwrap();
                list.add(id(n), n as i32).unwrap();
            }
            let list = open(&disk.power_loss(seed));
            for n in 0..40 {
                assert_eq!(list.contains(id(n), n as i32), n != 9, "{n}");
                assert!(!list.contains(id(n), 77));
            }
        }
    }

    #[test]
    fn a_partition_that_moved_away_is_forgotten_until_it_comes_back() {
        let disk = SimDisk::new();
        let list = open(&disk);
        let next = |list: FlushedPartitions| {
            drop(list);
            open(&disk)
        };
        list.reserve().unwrap();
        list.add(id(1), 3).unwrap();
        list.remove(id(1), 3).unwrap();
        assert!(!list.contains(id(1), 3));
        let list = next(list);
        assert!(!list.contains(id(1), 3) && list.contains(id(7), 1));
        list.reserve().unwrap();
        list.add(id(1), 3).unwrap();
        assert!(next(list).contains(id(1), 3));
    }

    /// One failure would be the end of every new partition until the server is restarted.
    #[test]
    fn an_entry_needs_no_descriptor() {
        let disk = SimDisk::new();
        let list = open(&disk);
        list.reserve().unwrap();
        disk.set_fault(SimFault {
            no_descriptors: Some((0, u64::MAX)),
            ..SimFault::default()
        });
        list.add(id(1), 0).unwrap();
        assert!(list.contains(id(1), 0));
    }

    #[test]
    fn damaged_lines_cost_only_themselves() {
        let mut text: String = (0..3).map(|n| line((id(n), 5))).collect();
        text.push_str(&"\0".repeat(3 * LINE_BYTES + 1));
        let mut bytes = text.into_bytes();
        bytes[LINE_BYTES + 30] ^= 1;
        let read = parse(&bytes);
        assert_eq!(read.entries, [(id(0), 5), (id(2), 5)]);
        assert_eq!((read.damaged, read.lines), (1, 3));
    }
}
