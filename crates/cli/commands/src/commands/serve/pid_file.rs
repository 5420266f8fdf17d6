//! The PID file: written when the server is ready, removed when it stops.

use std::path::PathBuf;

use anyhow::Context as _;

/// Removes the file when dropped.
#[derive(Debug)]
pub struct PidFile(PathBuf);

impl PidFile {
    /// Writes the id of this process. Overwrites the file of a server that was killed. The lock on
    /// the data folder prevents two servers, not this file.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write(path: PathBuf) -> anyhow::Result<Self> {
        let text = format!("{}\n", std::process::id());
        std::fs::write(&path, text)
            .with_context(|| format!("cannot write the PID file {}", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.0) {
            tracing::warn!(event = "output_failed", path = %self.0.display(), %error, "the PID file could not be removed");
        }
    }
}
