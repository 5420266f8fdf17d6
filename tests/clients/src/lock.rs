//! Locks for installations that several processes of a test run need.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, Result};

use crate::steps::workspace_root;

/// The lock for apt, which fails if it runs twice.
pub(crate) const APT: &str = "target/apt";

/// The lock for Maven, which does not lock its local repository.
pub(crate) const MAVEN: &str = "target/maven";

/// Waits for the lock `PATH.lock`, and holds it until the file is dropped. A relative path begins in the workspace.
///
/// # Errors
/// When the file cannot be created or locked.
pub fn acquire(path: impl AsRef<Path>) -> Result<File> {
    let path = workspace_root()?.join(path).with_added_extension("lock");
    let failure = || format!("cannot lock {}", path.display());
    fs::create_dir_all(path.parent().with_context(failure)?).with_context(failure)?;
    let file = File::create(&path).with_context(failure)?;
    file.lock().with_context(failure)?;
    Ok(file)
}
