//! Delays system calls of a process with strace.
//!
//! The kernel resumes all held calls as soon as strace ends. Until then strace also stops each other call for a moment.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::process::Guarded;
use crate::wait_for;

/// Delays each of the `calls`, which commas separate. If there are `files`, it delays only calls on them.
///
/// The delay ends with the returned process, or with the calling thread.
pub(super) fn delay(pid: u32, calls: &str, time: Duration, files: &[PathBuf]) -> Result<Guarded> {
    let messages = tempfile::NamedTempFile::new()?;
    let mut command = Command::new("setpriv");
    command
        .args(["--pdeathsig", "KILL", "strace", "-f", "-o", "/dev/null"])
        .args([
            "-p",
            &pid.to_string(),
            "-e",
            &format!("trace={calls}"),
            "-e",
        ])
        .arg(format!("inject={calls}:delay_enter={}ms", time.as_millis()));
    for file in files {
        command.arg("-P").arg(file);
    }
    command.stdin(Stdio::null()).stderr(messages.reopen()?);
    let mut strace = Guarded(command.spawn().context("cannot start setpriv")?);
    let attached = format!("Process {pid} attached");
    let text = wait_for("strace to attach", || {
        let has_ended = !matches!(strace.try_wait(), Ok(None));
        let text = fs::read_to_string(messages.path()).ok()?;
        (has_ended || text.contains(&attached)).then_some(text)
    })?;
    ensure!(text.contains(&attached), "strace failed: {}", text.trim());
    Ok(strace)
}

/// The files below `folder` that a process has open.
pub(super) fn open_files(pid: u32, folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd"))?;
    let files = entries.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    let files: Vec<_> = files.filter(|file| file.starts_with(folder)).collect();
    ensure!(!files.is_empty(), "no file in {} is open", folder.display());
    Ok(files)
}
