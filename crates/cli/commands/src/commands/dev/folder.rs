//! The temporary data folder of `dlog dev`. A process that is killed cannot remove its folder, so the next one does.
//!
//! *A folder is removed only if it has the marker file, and no process has locked that file.*

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use tempfile::TempDir;

const PREFIX: &str = "dlog-dev-";

/// The file that marks a folder as temporary. It gets this name when it is locked.
const MARKER: &str = "temporary.lock";

/// A folder that is removed when this value is dropped.
pub struct TemporaryFolder {
    folder: TempDir,
    /// Dropped after the folder.
    _marker: File,
}

impl TemporaryFolder {
    /// Removes abandoned folders, and creates a new one that only this user can open.
    pub fn create() -> Result<Self> {
        let parent = std::env::temp_dir();
        remove_abandoned(&parent);
        Self::create_in(&parent).with_context(|| {
            let parent = parent.display();
            format!("cannot create a directory in {parent} (set TMPDIR, or give --data-dir)")
        })
    }

    fn create_in(parent: &Path) -> io::Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(fs::Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let unnamed = folder.path().join("new.lock");
        let marker = File::create(&unnamed)?;
        marker.lock()?;
        fs::rename(unnamed, folder.path().join(MARKER))?;
        Ok(Self {
            folder,
            _marker: marker,
        })
    }

    pub fn data_dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }
}

/// Errors are ignored: another process may remove the same folder.
fn remove_abandoned(parent: &Path) {
    let user = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_own = || {
            entry
                .metadata()
                .is_ok_and(|it| it.is_dir() && it.uid() == user)
        };
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && is_own()
            && let Ok(marker) = File::open(entry.path().join(MARKER))
            && marker.try_lock().is_ok()
        {
            drop(fs::remove_dir_all(entry.path()));
        }
    }
}
