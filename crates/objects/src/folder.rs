//! A folder as a store, for example on a network file system. Each object is a file with the same name and bytes.
//!
//! A write syncs a temporary file. Then it takes a lock, checks its condition, renames the file and syncs the folder. So an object
//! is complete or missing after a power loss, and a confirmed one is there.

use std::hash::Hasher;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use dlog_storage::disk::{DirEntry, DirLock, Disk, OpenMode, RealDisk};
use dlog_storage::system_time_ms;
use futures_util::FutureExt;
use siphasher::sip128::{Hasher128, SipHasher13};
use uuid::Uuid;

use crate::backend::{Backend, Listed, Object, Pending, Version};
use crate::error::{ErrorKind, Failure};
use crate::store::REQUEST_TIMEOUT;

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

/// A folder with objects.
#[derive(Debug)]
pub struct Folder {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    tidied: std::sync::Once,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::new(ErrorKind::Disk, error.to_string())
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
        }
    }

    pub(crate) fn real(root: &Path) -> Self {
        Self::on(Arc::new(RealDisk), root)
    }

    /// Runs an operation on a thread that may wait for the disk. Names come from objects too, so they must not leave the folder.
    fn run<T: Send + 'static>(
        self: Arc<Self>,
        name: String,
        operation: impl FnOnce(&Self, &str) -> Result<T, Failure> + Send + 'static,
    ) -> Pending<T> {
        async move {
            if name.starts_with('/') || name.split('/').any(|part| part.starts_with('.')) {
                return Err(Failure::not_found());
            }
            let done = tokio::task::spawn_blocking(move || operation(&self, &name)).await;
            done.map_err(io::Error::other)?
        }
        .boxed()
    }

    fn write(
        &self,
        name: &str,
        bytes: &[u8],
        replaces: Option<&Version>,
    ) -> Result<Version, Failure> {
        let work = self.root.join(WORK);
        if existing(self.disk.open_dir(&self.root))?.is_none() {
            self.disk.create_dir_all(&self.root)?;
            // It gets all records, and the hashes of passwords. Some network file systems have no modes.
            let _ = self.disk.make_private(&self.root);
        }
        self.disk.create_dir_all(&work)?;
        self.tidied.call_once(|| self.remove_leftovers(&work));
        let temporary = work.join(format!("{}.tmp", Uuid::new_v4()));
        let written = (|| {
            let file = self.disk.open(&temporary, OpenMode::Create)?;
            file.write_all_at(&mut [IoSlice::new(bytes)], 0)?;
            file.sync_data()?;
            let _lock = self.lock(name)?;
            let holds = match replaces {
                Some(version) => self
                    .read(name, None)?
                    .is_some_and(|found| found.version == *version),
                None => self.read(name, Some(0..1))?.is_none(),
            };
            match holds {
                true => Ok(self.rename(&temporary, &self.root.join(name))?),
                false => Err(Failure::conflict()),
            }
        })();
        if written.is_err() {
            // A file that stays is removed as a leftover.
            let _ = self.disk.remove_file(&temporary);
        }
        written.map(|()| version_of(bytes))
    }

    fn rename(&self, temporary: &Path, path: &Path) -> io::Result<()> {
        let dir = path.parent().unwrap_or(&self.root);
        for _ in 0..RENAME_ATTEMPTS {
            if existing(
                self.disk
                    .create_dir_all(dir)
                    .and_then(|()| self.disk.rename(temporary, path)),
            )?
            .is_some()
            {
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
        let deadline = Instant::now() + REQUEST_TIMEOUT;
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

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Option<Object>> {
        let path = self.root.join(name);
        let Some(file) = existing(self.disk.open(&path, OpenMode::Read))? else {
            return Ok(None);
        };
        let Range { start, end } = range.clone().unwrap_or(0..u64::MAX);
        let mut bytes = vec![0; end.min(file.len()?).saturating_sub(start) as usize];
        let len = file.read_at(&mut bytes, start)?;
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

    fn walk(&self, folder: &str) -> io::Result<Vec<Listed>> {
        let (mut folders, mut listed) = (vec![folder.to_owned()], Vec::new());
        while let Some(folder) = folders.pop() {
            for entry in self.entries(&folder)? {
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
        self.run(name, move |store, name| {
            store.write(name, &bytes, replaces.as_ref())
        })
    }

    fn get(self: Arc<Self>, name: String, range: Option<Range<u64>>) -> Pending<Object> {
        self.run(name, |store, name| {
            store.read(name, range)?.ok_or_else(Failure::not_found)
        })
    }

    fn list(self: Arc<Self>, folder: String) -> Pending<Vec<Listed>> {
        self.run(folder, |store, folder| Ok(store.walk(folder)?))
    }

    fn folders(self: Arc<Self>, folder: String) -> Pending<Vec<String>> {
        self.run(folder, |store, folder| {
            let folders = store
                .entries(folder)?
                .into_iter()
                .filter(|entry| entry.is_dir);
            Ok(folders.map(|entry| entry.name).collect())
        })
    }

    fn delete(self: Arc<Self>, name: String) -> Pending<()> {
        self.run(name, |store, name| Ok(store.remove(name)?))
    }
}
