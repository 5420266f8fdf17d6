//! Programs that tests start: whether they are installed, their output, and their end.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
pub use dlog_launch::addresses::free_port;
pub use dlog_launch::process::{Guarded, ended, signal, terminate};

/// Whether a program can be started and prints its version.
pub fn is_installed(program: &str, version_flag: &str) -> bool {
    let output = Command::new(program).arg(version_flag).output();
    output.is_ok_and(|output| output.status.success())
}

/// Installs a package of Debian, and returns whether that has worked. It needs root on Debian or a derivative.
pub fn install_package(name: &str) -> bool {
    let apt = |arguments: &[&str]| {
        let _lock = crate::lock::acquire(crate::lock::APT)?;
        must(
            Command::new("apt-get")
                .env("DEBIAN_FRONTEND", "noninteractive")
                .args(arguments),
        )
    };
    // An old list of packages may still be good enough.
    drop(apt(&["update", "-q"]));
    apt(&["install", "-q", "-y", "--no-install-recommends", name]).is_ok()
}

/// Writes an executable shell script with one command.
pub(crate) fn write_script(path: &Path, command: &str) -> Result<()> {
    fs::write(path, format!("#!/bin/sh\n{command}\n"))?;
    Ok(fs::set_permissions(
        path,
        fs::Permissions::from_mode(0o755),
    )?)
}

/// Runs a program to its end. Returns its output without the last line end.
///
/// # Errors
/// With its output when it fails.
pub fn must(command: &mut Command) -> Result<String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command
        .output()
        .with_context(|| format!("cannot start {name}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if !output.status.success() {
        bail!(
            "{name} failed ({}): {} {}",
            output.status,
            text(&output.stdout),
            text(&output.stderr)
        );
    }
    Ok(text(&output.stdout))
}
