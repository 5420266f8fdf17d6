//! The manual and its example programs, as they are today and as the last release shipped them. The programs of both must work.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use tempfile::TempDir;

use crate::process::must;
use crate::upgrade::LAST_RELEASE;

/// The changelog's upgrade steps that affect an example of the last release: its file, the released text, and the new text.
const UPGRADE_STEPS: [(&str, &str, &str); 1] = [(
    "docs/TRANSACTIONS.md",
    "dlog consume ledger --from beginning\n",
    "dlog consume ledger --from beginning --uncommitted\n",
)];

/// A directory that contains `README.md`, `docs`, `examples` and `proto`.
#[derive(Debug)]
pub enum Manual {
    /// The root of the repository.
    Current(PathBuf),
    /// An unpacked copy of the last release's files.
    Released(TempDir),
}

impl Manual {
    /// Unpacks the manual of the last release, and applies the upgrade steps.
    ///
    /// # Errors
    /// When `tar` fails, or a file is missing.
    pub fn released(root: &Path) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let archive = root.join(format!("tests/released/{LAST_RELEASE}/manual.tar.gz"));
        let mut tar = Command::new("tar");
        tar.arg("xzf").arg(archive).arg("--no-same-owner");
        must(tar.arg("-C").arg(directory.path()))?;
        for (file, released, upgraded) in UPGRADE_STEPS {
            let path = directory.path().join(file);
            fs::write(
                &path,
                fs::read_to_string(&path)?.replace(released, upgraded),
            )?;
        }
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
