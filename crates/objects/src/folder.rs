//! A folder as a store, for example on a network file system. Each object is a file with the same name and bytes.
//!
//! A write syncs a temporary file. Then it takes a lock, checks its condition, renames the file and syncs the folder. So an object
//! is complete or missing after a power loss, and a confirmed one is there.
//!
//! A folder that is missing or empty is a new store. If it had entries before, its disk is unmounted, and all operations fail.

use std::hash::Hasher;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use dlog_disk::{DirEntry, DirLock, Disk, OpenMode, RealDisk, system_time_ms};
use futures_util::FutureExt;
use siphasher::sip128::{Hasher128, SipHasher13};
use uuid::Uuid;

use crate::backend::{Backend, Listed, Object, Pending, Version};
use crate::error::{ErrorKind, Failure};
use crate::privacy;
use crate::progress::{BUFFERED_BYTES, IDLE_LIMIT, Progress, drain_time};

/// The folder of locks and temporary files. Lists leave out all names that begin with a dot.
const WORK: &str = ".work";

/// Number of lock files. The hash of a name chooses one.
const LOCKS: u64 = 64;

/// Pause between two attempts to take a lock.
const LOCK_PAUSE: Duration = Duration::from_millis(1);

/// Age from which a temporary file is the leftover of a crash, in ms.
const LEFTOVER_AGE_MS: i64 = 24 * 60 * 60 * 1000;

/// Attempts to name a file. A deletion may remove its empty folder just before.
const RENAME_ATTEMPTS: u32 = 5;

/// A read notes its progress after this many bytes.
const READ_BYTES: usize = 1 << 20;

/// A folder with objects.
#[derive(Debug)]
pub struct Folder {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    tidied: std::sync::Once,
    /// Whether the folder has had an entry.
    was_there: AtomicBool,
    /// Whether the disk is that of this machine, whose files have modes.
    has_modes: bool,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::new(ErrorKind::Disk, error.to_string())
    }
}

/// The failure of a write or a deletion.
fn change_failure(error: io::Error) -> Failure {
    let kind = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::Full,
        io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied => ErrorKind::ReadOnly,
        _ => ErrorKind::Disk,
    };
    Failure {
        kind,
        ..error.into()
    }
}

/// Turns a missing file or folder into `None`.
fn existing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn hash(bytes: &[u8]) -> u128 {
    let mut hasher = SipHasher13::new();
    hasher.write(bytes);
    hasher.finish128().as_u128()
}

fn version_of(bytes: &[u8]) -> Version {
    Version::of_tag(format!("{:x}", hash(bytes)))
}

impl Folder {
    /// A folder on a disk. The first write creates it.
    pub fn on(disk: Arc<dyn Disk>, root: &Path) -> Self {
        Self {
            disk,
            root: root.to_owned(),
            tidied: std::sync::Once::new(),
            was_there: AtomicBool::new(false),
            has_modes: false,
        }
    }

    pub(crate) fn real(root: &Path) -> Self {
        Self {
            has_modes: true,
            ..Self::on(Arc::new(RealDisk), root)
        }
    }

    /// Runs an operation on a thread that may wait for the disk. Names come from objects too, so they must not leave the folder.
    fn run<T: Send + 'static>(
        self: Arc<Self>,
        name: String,
        idle_limit: Duration,
        operation: impl FnOnce(&Self, &str, &Progress) -> Result<T, Failure> + Send + 'static,
    ) -> Pending<T> {
        async move {
            if name.starts_with('/') || name.split('/').any(|part| part.starts_with('.')) {
                return Err(Failure::not_found());
            }
            let progress = Progress::default();
            let noted = progress.clone();
            let done = tokio::task::spawn_blocking(move || {
                self.check_is_there()?;
                let result = operation(&self, &name, &noted);
                self.check_is_there().and(result)
            });
            let done = async { done.await.map_err(io::Error::other)? };
            progress.watch(idle_limit, done).await
        }
        .boxed()
    }

    /// Fails if the folder has vanished as a whole. Its objects are not absent then, and a write would go to another disk.
    fn check_is_there(&self) -> Result<(), Failure> {
        let was_there = self.was_there.load(Ordering::Acquire);
        let has_entries = self.disk.open_dir(&self.root.join(WORK)).is_ok()
            || existing(self.disk.list(&self.root))?.is_some_and(|all| !all.is_empty());
        if has_entries {
            self.was_there.store(true, Ordering::Release);
        } else if was_there {
            let detail = format!(
                "the directory has vanished with all its objects (only a restart creates a new store in {})",
                self.root.display()
            );
            return Err(Failure::new(ErrorKind::Disk, detail));
        }
        Ok(())
    }

    /// Creates the folders that a write needs first. They get all records, and the hashes of passwords.
    fn prepare(&self) -> io::Result<()> {
        if existing(self.disk.open_dir(&self.root))?.is_none() {
            if let Some(parent) = self.root.parent().filter(|it| it.file_name().is_some()) {
                self.disk.create_shared_dir_all(parent)?;
            }
            self.disk.create_dir_all(&self.root)?;
        }
        let work = self.root.join(WORK);
        self.disk.create_shared_dir_all(&work)?;
        self.make_private(&work);
        self.tidied.call_once(|| self.remove_leftovers(&work));
        Ok(())
    }

    /// Closes a folder directly below that of the store. That one may be a mount point with other files, and keeps its mode.
    fn make_private(&self, dir: &Path) {
        if self.has_modes {
            // Some network file systems have no modes, and only the owner may change them.
            let _ = privacy::close(dir);
        }
    }

    /// Returns whether the condition has held.
    fn write(
        &self,
        name: &str,
        bytes: &[u8],
        replaces: Option<&Version>,
        progress: &Progress,
    ) -> io::Result<bool> {
        self.prepare()?;
        let temporary = self.root.join(WORK).join(format!("{}.tmp", Uuid::new_v4()));
        let written = (|| {
            self.write_file(&temporary, bytes, progress)?;
            let _lock = self.lock(name)?;
            let holds = match replaces {
                Some(version) => self
                    .read(name, None, progress)?
                    .is_some_and(|found| found.version == *version),
                None => self.read(name, Some(0..1), progress)?.is_none(),
            };
            if holds {
                self.rename(&temporary, name)?;
            }
            Ok(holds)
        })();
        if !matches!(written, Ok(true)) {
            // A file that stays is removed as a leftover.
            let _ = self.disk.remove_file(&temporary);
        }
        written
    }

    /// Only a sync shows the progress of a write, so a large file is synced in parts.
    fn write_file(&self, path: &Path, bytes: &[u8], progress: &Progress) -> io::Result<()> {
        let file = self.disk.open(path, OpenMode::Create)?;
        for start in (0..bytes.len().max(1)).step_by(BUFFERED_BYTES) {
            let part = &bytes[start..bytes.len().min(start + BUFFERED_BYTES)];
            file.write_all_at(&mut [IoSlice::new(part)], start as u64)?;
            file.sync_data()?;
            progress.note();
        }
        Ok(())
    }

    fn rename(&self, temporary: &Path, name: &str) -> io::Result<()> {
        let path = &self.root.join(name);
        let dir = path.parent().unwrap_or(&self.root);
        for _ in 0..RENAME_ATTEMPTS {
            let renamed = self.disk.create_shared_dir_all(dir).and_then(|()| {
                if let Some((cluster, _)) = name.split_once('/') {
                    self.make_private(&self.root.join(cluster));
                }
                self.disk.rename(temporary, path)
            });
            if existing(renamed)?.is_some() {
                // Another writer may have created any of these folders, and not synced its name yet.
                let mut dirs = dir
                    .ancestors()
                    .take_while(|dir| dir.starts_with(&self.root));
                return dirs.try_for_each(|dir| self.disk.sync_dir(dir));
            }
        }
        Err(io::ErrorKind::NotFound.into())
    }

    fn lock(&self, name: &str) -> io::Result<Box<dyn DirLock>> {
        let number = hash(name.as_bytes()) as u64 % LOCKS;
        let path = self.root.join(WORK).join(format!("{number}.lock"));
        let deadline = Instant::now() + IDLE_LIMIT;
        while Instant::now() < deadline {
            match self.disk.try_lock(&path)? {
                Some(lock) => return Ok(lock),
                None => std::thread::sleep(LOCK_PAUSE),
            }
        }
        Err(io::Error::other(format!(
            "another process holds {}",
            path.display()
        )))
    }

    /// Errors are ignored, because leftovers only take room.
    fn remove_leftovers(&self, work: &Path) {
        let entries = self.disk.list(work).unwrap_or_default();
        for entry in entries.iter().filter(|entry| entry.name.ends_with(".tmp")) {
            let path = work.join(&entry.name);
            if self
                .written_ms(&path)
                .is_ok_and(|ms| system_time_ms() - ms > LEFTOVER_AGE_MS)
            {
                let _ = self.disk.remove_file(&path);
            }
        }
    }

    fn written_ms(&self, path: &Path) -> io::Result<i64> {
        Ok(self.disk.modified_ms(path)?.unwrap_or_else(system_time_ms))
    }

    fn read(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        progress: &Progress,
    ) -> io::Result<Option<Object>> {
        let path = self.root.join(name);
        let Some(file) = existing(self.disk.open(&path, OpenMode::Read))? else {
            return Ok(None);
        };
        let Range { start, end } = range.clone().unwrap_or(0..u64::MAX);
        let mut bytes = vec![0; end.min(file.len()?).saturating_sub(start) as usize];
        let mut len = 0;
        for part in bytes.chunks_mut(READ_BYTES) {
            let read = file.read_at(part, start + len as u64)?;
            len += read;
            progress.note();
            if read < part.len() {
                break;
            }
        }
        bytes.truncate(len);
        let version = range.map_or_else(|| version_of(&bytes), |_| Version::default());
        let written_ms = existing(self.written_ms(&path))?;
        Ok(written_ms.map(|written_ms| Object {
            bytes: bytes.into(),
            version,
            written_ms,
        }))
    }

    fn entries(&self, folder: &str) -> io::Result<Vec<DirEntry>> {
        let mut entries = existing(self.disk.list(&self.root.join(folder)))?.unwrap_or_default();
        entries.retain(|entry| !entry.name.starts_with('.') && entry.name != "lost+found");
        Ok(entries)
    }

    fn walk(&self, folder: &str, progress: &Progress) -> io::Result<Vec<Listed>> {
        let (mut folders, mut listed) = (vec![folder.to_owned()], Vec::new());
        while let Some(folder) = folders.pop() {
            for entry in self.entries(&folder)? {
                progress.note();
                let name = format!("{folder}/{}", entry.name)
                    .trim_start_matches('/')
                    .to_owned();
                if entry.is_dir {
                    folders.push(name);
                } else if let Some(written_ms) = existing(self.written_ms(&self.root.join(&name)))?
                {
                    listed.push(Listed {
                        name,
                        size_bytes: entry.len,
                        written_ms,
                    });
                }
            }
        }
        Ok(listed)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.root.join(name);
        let dir = path.parent().unwrap_or(&self.root);
        existing(
            self.disk
                .remove_file(&path)
                .and_then(|()| self.disk.sync_dir(dir)),
        )?;
        let mut dirs = dir.ancestors().take_while(|dir| *dir != self.root);
        // This ends at the first folder that has entries.
        let _ = dirs.try_for_each(|dir| self.disk.remove_empty_dir(dir));
        Ok(())
    }
}

impl Backend for Folder {
    fn put(
        self: Arc<Self>,
        name: String,
        bytes: Bytes,
        replaces: Option<Version>,
    ) -> Pending<Version> {
        let idle_limit = IDLE_LIMIT + drain_time(bytes.len());
        self.run(name, idle_limit, move |store, name, progress| {
            let written = store.write(name, &bytes, replaces.as_ref(), progress);
            if written.map_err(change_failure)? {
                Ok(version_of(&bytes))
            } else {
                Err(Failure::conflict())
            }
        })
    }

    fn get(self: Arc<Self>, name: String, range: Option<Range<u64>>) -> Pending<Object> {
        self.run(name, IDLE_LIMIT, |store, name, progress| {
            store
                .read(name, range, progress)?
                .ok_or_else(Failure::not_found)
        })
    }

    fn list(self: Arc<Self>, folder: String) -> Pending<Vec<Listed>> {
        self.run(folder, IDLE_LIMIT, |store, folder, progress| {
            Ok(store.walk(folder, progress)?)
        })
    }

    fn folders(self: Arc<Self>, folder: String) -> Pending<Vec<String>> {
        self.run(folder, IDLE_LIMIT, |store, folder, _| {
            let folders = store
                .entries(folder)?
                .into_iter()
                .filter(|entry| entry.is_dir);
            Ok(folders.map(|entry| entry.name).collect())
        })
    }

    fn delete(self: Arc<Self>, name: String) -> Pending<()> {
        self.run(name, IDLE_LIMIT, |store, name, _| {
            store.remove(name).map_err(change_failure)
        })
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_full_or_read_only_disk_is_a_refusal() {
        for (errno, kind) in [
            (Errno::NOSPC, ErrorKind::Full),
            (Errno::DQUOT, ErrorKind::Full),
            (Errno::ROFS, ErrorKind::ReadOnly),
            (Errno::ACCESS, ErrorKind::ReadOnly),
            (Errno::IO, ErrorKind::Disk),
        ] {
            assert_eq!(change_failure(errno.into()).kind, kind);
        }
    }
}
