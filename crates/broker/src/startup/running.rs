//! The file `running`: it exists while a server runs, and after a stop that was not in order.
//!
//! It names the boot of the machine, so the next start can tell whether the power was lost since. While the journal may have
//! entries, the file is also its *guard*: it has more than 1 KiB, and releases without a journal refuse to start with such a file.

use std::io;
use std::path::Path;

use dlog_controller::elections::LostData;
use dlog_storage::disk::{self, Disk};
use dlog_storage::integrity::read_or_zeros;
use dlog_storage::{LastUse, StorageError};

const FILE: &str = "running";

/// Releases without a journal read at most this much of the file, and fail if it has more.
const OLD_MAX_BYTES: usize = 1 << 10;

const MAX_BYTES: u64 = 64 << 10;

const EXPLANATION: &str = "
Some acknowledged records of this data directory may exist only in its journal.
This file is too large for releases without a journal, so that they do not start and lose those records.
Do not remove it. To downgrade to such a release, shut the server down cleanly, or run: dlog log replay DATA_DIR
";

/// Takes the place of the boot after an orderly stop that has to leave the guard.
pub(super) const STOPPED: &str = "stopped";

/// Takes the place of the boot after an offline tool has given up records of the journal.
pub(super) const LOST: &str = "lost";

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) boot: String,
    pub(super) is_guard: bool,
}

impl Mark {
    /// Reads the file; `None` after an orderly stop.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, StorageError> {
        let path = dir.join(FILE);
        let bytes = match read_or_zeros(disk, &path, MAX_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| StorageError::io("read", &path, error))?,
        };
        let text = String::from_utf8_lossy(&bytes);
        Ok(Some(Self {
            boot: text.lines().next().unwrap_or_default().to_owned(),
            is_guard: bytes.len() > OLD_MAX_BYTES,
        }))
    }

    /// Replaces the file durably.
    pub(super) fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        let (path, mut text) = (dir.join(FILE), self.boot.clone());
        if self.is_guard {
            text = format!("{text}{EXPLANATION}{:OLD_MAX_BYTES$}\n", "");
        }
        let written = disk::replace_file(disk, &path, text.as_bytes());
        written.map_err(|error| StorageError::io("write", &path, error))
    }

    pub(super) fn remove(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        disk.remove_file(&dir.join(FILE))
    }
}

/// What the mark of the last server says about the journal.
pub(super) fn last_use(mark: Option<&Mark>) -> LastUse {
    match mark {
        None => LastUse::Unknown,
        Some(mark) if mark.is_guard => LastUse::Guarded,
        Some(_) => LastUse::Unguarded,
    }
}

/// The loss that the last server may have had with a sound journal.
pub(super) fn lost_since(mark: Option<&Mark>, boot: &str) -> LostData {
    match mark {
        Some(mark) if mark.boot == LOST => LostData::RolledBack,
        Some(mark) if mark.boot != boot && mark.boot != STOPPED => LostData::Unflushed,
        _ => LostData::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use dlog_storage::disk::SimDisk;

    use super::*;

    #[test]
    fn a_guard_keeps_the_boot_and_is_too_large_for_old_releases() {
        let (disk, dir) = (SimDisk::new(), Path::new("/"));
        assert_eq!(Mark::read(&disk, dir).unwrap(), None);
        for is_guard in [true, false] {
            let boot = "5b1c".to_owned();
            let mark = Mark { boot, is_guard };
            mark.write(&disk, dir).unwrap();
            assert_eq!(Mark::read(&disk, dir).unwrap(), Some(mark));
            let as_old_releases = disk::read_file(&disk, &dir.join(FILE), 1 << 10);
            assert_eq!(as_old_releases.ok(), (!is_guard).then(|| b"5b1c".to_vec()));
        }
    }
}
