//! A file system in memory that loses unsynced changes when the power fails.
//!
//! Model: a write changes 512-byte sectors in the cache; `sync_data` makes a file's sectors and size
//! durable; `sync_dir` makes a folder's names durable. On [`SimDisk::power_loss`] any subset of the
//! unsynced sectors, any of the sizes a file had or could have on the way, and any subset of the unsynced
//! name changes (a rename whole or not at all) survive, drawn from a seed. Faults that are not power loss
//! (a failing sync, a full disk, power that goes at the n-th change) are set with [`SimDisk::set_fault`].

mod content;
mod names;
mod random;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::interface::create_missing_dirs;
use crate::{DirEntry, DirHandle, DirLock, Disk, DiskFile, ExpectedUse, Mapping, OpenMode, Space};
use content::{Content, SECTOR};
use names::{Names, Node, NodeId};
pub use random::{SplitMix, each_seed};

/// Faults of a simulated disk, besides power loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimFault {
    /// After this many changes (writes, syncs, name changes) every call fails: the power is gone.
    pub power_fails_after: Option<u64>,
    /// Every sync from the n-th on fails with an I/O error.
    pub sync_fails_after: Option<u64>,
    /// The n-th sync of a file (from 0) fails, and as under Linux the kernel then takes what it
    /// could not write for clean: later syncs succeed without it ("fsyncgate").
    pub sync_loses_at: Option<u64>,
    /// Size of the disk. Beyond it writes fail with "no space", after writing as many bytes as fit.
    pub capacity_bytes: Option<u64>,
    /// A range of opens (of files and folders, counted from 0) that fail because the process has no
    /// descriptor left.
    pub no_descriptors: Option<(u64, u64)>,
}

/// A simulated disk. Clones share the same content.
#[derive(Clone, Debug, Default)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<NodeId, Content>,
    names: Names,
    /// Number of the newest file or folder.
    newest: NodeId,
    locks: BTreeSet<PathBuf>,
    fault: SimFault,
    space: Option<Space>,
    changes: u64,
    syncs: u64,
    file_syncs: u64,
    opens: u64,
    open_files: usize,
    before_read: Option<Hook>,
    before_sync: Option<Hook>,
}

/// A function that a test runs in the middle of another thread's work.
struct Hook(Box<dyn FnOnce() + Send>);

impl std::fmt::Debug for Hook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hook")
    }
}

impl SimDisk {
    /// An empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the faults from now on, and resets the counters.
    pub fn set_fault(&self, fault: SimFault) {
        let mut state = self.state.lock();
        state.fault = fault;
        state.changes = 0;
        state.syncs = 0;
        state.file_syncs = 0;
        state.opens = 0;
    }

    /// Sets the answer of [`Disk::space`] until the next kill or power loss. It does not limit writes.
    pub fn report_space(&self, space: Space) {
        self.state.lock().space = Some(space);
    }

    /// Runs `hook` just before the next read of a file, to produce a race reliably.
    pub fn before_next_read(&self, hook: impl FnOnce() + Send + 'static) {
        self.state.lock().before_read = Some(Hook(Box::new(hook)));
    }

    /// Runs `hook` at the beginning of the next sync of a file, to produce a race reliably.
    pub fn before_next_sync(&self, hook: impl FnOnce() + Send + 'static) {
        self.state.lock().before_sync = Some(Hook(Box::new(hook)));
    }

    /// Number of opens of files and folders since the fault was set.
    pub fn opens(&self) -> u64 {
        self.state.lock().opens
    }

    /// Number of open files.
    pub fn open_files(&self) -> usize {
        self.state.lock().open_files
    }

    /// Number of changes since the fault was set.
    pub fn changes(&self) -> u64 {
        self.state.lock().changes
    }

    /// The disk that the next boot finds, drawn by `seed` from what may have survived.
    pub fn power_loss(&self, seed: u64) -> Self {
        let state = self.state.lock();
        let mut random = SplitMix(seed);
        let names = state.names.after_power_loss(&mut random);
        let mut files = BTreeMap::new();
        for id in names.files() {
            let file = state.files.get(&id);
            let bytes = file.map(|file| file.after_power_loss(&mut random));
            files.insert(id, Content::synced(bytes.unwrap_or_default()));
        }
        Self::from_state(State {
            files,
            names,
            newest: state.newest,
            ..State::default()
        })
    }

    /// The disk as a killed process leaves it: the cache survives, the process's locks do not.
    pub fn process_kill(&self) -> Self {
        let state = self.state.lock();
        Self::from_state(State {
            files: state.files.clone(),
            names: state.names.clone(),
            newest: state.newest,
            ..State::default()
        })
    }

    fn from_state(state: State) -> Self {
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Content of a file, for tests that damage it.
    ///
    /// # Errors
    /// `NotFound`.
    pub fn content(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = self.state.lock();
        let node = state.names.find(path).ok_or(io::ErrorKind::NotFound)?;
        let file = state.files.get(&node.id);
        file.map(|file| file.cached.clone())
            .ok_or_else(|| io::ErrorKind::IsADirectory.into())
    }

    /// Flips one bit of a file durably, as a failing disk does.
    ///
    /// # Panics
    /// When the file is missing or too short.
    pub fn flip_bit(&self, path: &Path, bit: usize) {
        let mut bytes = self.content(path).expect("the file is there");
        bytes[bit / 8] ^= 1 << (bit % 8);
        self.set_content(path, bytes);
    }

    /// Replaces the content of a file durably, for tests that damage it.
    ///
    /// # Panics
    /// When there is no folder for it.
    pub fn set_content(&self, path: &Path, bytes: Vec<u8>) {
        let mut state = self.state.lock();
        let name = state.names.name(path).expect("the directory is there");
        let node = match state.names.find(path) {
            Some(node) => node,
            None => state.create(name.clone(), false),
        };
        state.names.make_durable(name, node);
        state.files.insert(node.id, Content::synced(bytes));
    }
}

impl State {
    fn power(&self) -> io::Result<()> {
        match self.fault.power_fails_after {
            Some(n) if self.changes >= n => Err(io::Error::other("the power is gone")),
            _ => Ok(()),
        }
    }

    fn change(&mut self) -> io::Result<()> {
        self.power()?;
        self.changes += 1;
        Ok(())
    }

    /// Takes a file descriptor, or fails as the fault demands.
    fn descriptor(&mut self) -> io::Result<()> {
        self.power()?;
        let this = self.opens;
        self.opens += 1;
        match self.fault.no_descriptors {
            Some((from, to)) if (from..to).contains(&this) => {
                Err(io::Error::from_raw_os_error(libc::EMFILE))
            }
            _ => Ok(()),
        }
    }

    fn sync_fault(&mut self) -> io::Result<()> {
        self.change()?;
        self.syncs += 1;
        match self.fault.sync_fails_after {
            Some(n) if self.syncs > n => Err(io::Error::other("simulated I/O error on sync")),
            _ => Ok(()),
        }
    }

    fn space_for(&self, more: u64) -> io::Result<()> {
        if more > self.room() {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    }

    /// Free bytes.
    fn room(&self) -> u64 {
        let Some(capacity) = self.fault.capacity_bytes else {
            return u64::MAX / 2;
        };
        let files = self.names.files();
        let used: u64 = files.map(|id| self.files[&id].cached.len() as u64).sum();
        capacity.saturating_sub(used)
    }

    fn create(&mut self, name: names::Name, is_dir: bool) -> Node {
        self.newest += 1;
        let node = Node {
            id: self.newest,
            is_dir,
        };
        if !is_dir {
            self.files.insert(node.id, Content::default());
        }
        self.names.link(name, node);
        node
    }

    fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        let dir = self.names.dir(dir)?;
        self.sync_fault()?;
        self.names.sync(dir);
        Ok(())
    }

    /// Removes entry by entry, as the real one does, so that the power may fail in the middle.
    fn remove_dir(&mut self, name: names::Name, dir: NodeId) -> io::Result<()> {
        let entries: Vec<_> = self
            .names
            .entries(dir)
            .map(|(n, e)| (n.clone(), e))
            .collect();
        for (name, entry) in entries {
            if entry.is_dir {
                self.remove_dir(name, entry.id)?;
            } else {
                self.change()?;
                self.names.unlink(name)?;
            }
        }
        self.change()?;
        self.names.unlink(name)?;
        Ok(())
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        state.descriptor()?;
        let id = match (state.names.find(path), mode) {
            (Some(node), _) if node.is_dir => return Err(io::ErrorKind::IsADirectory.into()),
            (Some(node), OpenMode::Read | OpenMode::ReadWrite) => node.id,
            (None, OpenMode::Read | OpenMode::ReadWrite) => {
                return Err(io::ErrorKind::NotFound.into());
            }
            (Some(node), OpenMode::Create) => {
                state.change()?;
                state.files.entry(node.id).or_default().set_len(0);
                node.id
            }
            (None, OpenMode::Create) => {
                let name = state.names.name(path)?;
                state.change()?;
                state.create(name, false).id
            }
        };
        state.open_files += 1;
        Ok(Arc::new(SimFile {
            disk: self.clone(),
            id,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let (from, to) = (state.names.name(from)?, state.names.name(to)?);
        state.change()?;
        state.names.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let name = state.names.name(path)?;
        state.change()?;
        state.names.unlink(name).map(|_| ())
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let name = state.names.name(path)?;
        match state.names.find(path) {
            Some(node) if node.is_dir => Ok(()),
            Some(_) => Err(io::ErrorKind::AlreadyExists.into()),
            None => {
                state.change()?;
                state.create(name, true);
                Ok(())
            }
        }
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.state.lock().power()?;
        let exists = |path: &Path| self.state.lock().names.dir(path).is_ok();
        create_missing_dirs(self, path, &exists, &|path| self.create_dir(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let (name, dir) = (state.names.name(path)?, state.names.dir(path)?);
        state.remove_dir(name, dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut state = self.state.lock();
        state.descriptor()?;
        let dir = state.names.dir(dir)?;
        let entries = state.names.entries(dir).map(|((_, name), node)| {
            let file = state.files.get(&node.id);
            DirEntry {
                name: name.clone(),
                len: file.map_or(0, |file| file.cached.len() as u64),
                is_dir: node.is_dir,
            }
        });
        Ok(entries.collect())
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn DirHandle>> {
        self.state.lock().descriptor()?;
        Ok(Box::new(SimDir {
            disk: self.clone(),
            dir: dir.to_path_buf(),
        }))
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        let mut state = self.state.lock();
        if !state.locks.insert(path.to_path_buf()) {
            return Ok(None);
        }
        Ok(Some(Box::new(SimLock {
            disk: self.clone(),
            path: path.to_path_buf(),
        })))
    }

    fn space(&self, _: &Path) -> io::Result<Space> {
        let space = self.state.lock().space;
        space.ok_or_else(|| io::ErrorKind::Unsupported.into())
    }
}

#[derive(Debug)]
struct SimDir {
    disk: SimDisk,
    dir: PathBuf,
}

impl DirHandle for SimDir {
    fn sync(&self) -> io::Result<()> {
        self.disk.state.lock().sync_dir(&self.dir)
    }
}

#[derive(Debug)]
struct SimLock {
    disk: SimDisk,
    path: PathBuf,
}

impl DirLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.disk.state.lock().locks.remove(&self.path);
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    id: NodeId,
}

impl SimFile {
    fn with<T>(&self, f: impl FnOnce(&mut Content) -> T) -> T {
        f(self.disk.state.lock().files.entry(self.id).or_default())
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        self.disk.state.lock().open_files -= 1;
    }
}

impl DiskFile for SimFile {
    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        state.change()?;
        let mut bytes: Vec<u8> = Vec::new();
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        let have = state
            .files
            .get(&self.id)
            .map_or(0, |file| file.cached.len() as u64);
        let end = position + bytes.len() as u64;
        let written = state.space_for(end.saturating_sub(have));
        if written.is_err() {
            let fits = (have + state.room()).saturating_sub(position);
            bytes.truncate(fits as usize);
        }
        if !bytes.is_empty() {
            let file = state.files.entry(self.id).or_default();
            file.write(position as usize, &bytes);
        }
        written
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let hook = self.disk.state.lock().before_read.take();
        if let Some(Hook(run)) = hook {
            run();
        }
        self.disk.state.lock().power()?;
        Ok(self.with(|file| {
            let start = (position as usize).min(file.cached.len());
            let len = buffer.len().min(file.cached.len() - start);
            buffer[..len].copy_from_slice(&file.cached[start..start + len]);
            len
        }))
    }

    fn sync_data(&self) -> io::Result<()> {
        let hook = self.disk.state.lock().before_sync.take();
        if let Some(Hook(run)) = hook {
            run();
        }
        let mut state = self.disk.state.lock();
        state.sync_fault()?;
        let loses = state.fault.sync_loses_at == Some(state.file_syncs);
        state.file_syncs += 1;
        let file = state.files.entry(self.id).or_default();
        if loses {
            file.lose();
            return Err(io::Error::other("simulated I/O error on sync"));
        }
        file.sync();
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        state.change()?;
        state
            .files
            .entry(self.id)
            .or_default()
            .set_len(len as usize);
        Ok(())
    }

    fn free_tail(&self) -> io::Result<Option<u64>> {
        let mut state = self.disk.state.lock();
        if state.names.files().any(|id| id == self.id) {
            return Ok(None);
        }
        let len = state.files.entry(self.id).or_default().cached.len();
        let left = len.saturating_sub(1) / SECTOR * SECTOR;
        if left < len {
            state.change()?;
            state.files.entry(self.id).or_default().set_len(left);
        }
        Ok(Some(left as u64))
    }

    fn len(&self) -> io::Result<u64> {
        self.disk.state.lock().power()?;
        Ok(self.with(|file| file.cached.len() as u64))
    }

    fn map(&self, len: usize) -> io::Result<Mapping> {
        Ok(Mapping::of_bytes(self.with(|file| {
            file.cached[..len.min(file.cached.len())].to_vec()
        })))
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn advise(&self, expected: ExpectedUse, position: u64, len: u64) {
        if expected == ExpectedUse::NotSoon {
            // As with `posix_fadvise`, a length of 0 means the rest of the file.
            let end = position.saturating_add(if len == 0 { u64::MAX } else { len });
            self.with(|file| file.evict(position as usize..end as usize));
        }
    }
}
