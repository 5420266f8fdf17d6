//! The manual and its example programs, as they are today and as the last release shipped them. The programs of both must work.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use tempfile::TempDir;

use crate::process::must;
use crate::upgrade::LAST_RELEASE;

/// A directory that contains `README.md`, `docs`, `examples` and `proto`.
#[derive(Debug)]
pub enum Manual {
    /// The root of the repository.
    Current(PathBuf),
    /// An unpacked copy of the last release's files.
    Released(TempDir),
}

impl Manual {
    /// Unpacks the manual of the last release.
    ///
    /// # Errors
    /// When `tar` fails.
    pub fn released(root: &Path) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let archive = root.join(format!("tests/released/{LAST_RELEASE}/manual.tar.gz"));
        let mut tar = Command::new("tar");
        tar.arg("xzf").arg(archive).arg("--no-same-owner");
        must(tar.arg("-C").arg(directory.path()))?;
        Ok(Self::Released(directory))
    }

    /// Its directory.
    pub fn path(&self) -> &Path {
        match self {
            Self::Current(root) => root,
            Self::Released(directory) => directory.path(),
        }
    }
}
