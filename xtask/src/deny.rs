//! `cargo xtask deny`: checks the dependencies against `deny.toml` with cargo-deny.
//!
//! cargo-deny comes from conda-forge. Without micromamba it is compiled into the target directory once, which takes about three CPU
//! minutes. Advisories are not checked: their database is a Git repository that a build machine may not reach. `deny.toml` bans
//! versions with known faults instead.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use dlog_test_clients::process::must;
use dlog_test_clients::steps::{Steps, cargo};
use dlog_test_clients::{conda, lock};

const VERSION: &str = "0.22.2";

/// conda-forge does not have [`VERSION`]. Both versions read `deny.toml`.
const CONDA_PACKAGE: &str = "cargo-deny=0.19.0";

/// Checks the dependencies of the workspace.
pub fn run(steps: &mut Steps) {
    steps.step("cargo-deny", |root| {
        let folder = root.join("target/tools");
        let binaries = if conda::missing().is_none() {
            conda::programs(&folder.join("deny"), &[CONDA_PACKAGE])?
        } else {
            compile(root, &folder)?;
            folder.join("bin")
        };
        let status = Command::new(binaries.join("cargo-deny"))
            .args(["check", "bans", "licenses", "sources"])
            .current_dir(root)
            .status()
            .context("cannot start cargo-deny")?;
        if !status.success() {
            bail!("findings against deny.toml");
        }
        Ok(())
    });
}

fn compile(root: &Path, folder: &Path) -> Result<()> {
    let _lock = lock::acquire(folder.join("cargo-deny"))?;
    let found = must(Command::new(folder.join("bin/cargo-deny")).arg("--version"));
    if found.is_ok_and(|version| version.ends_with(VERSION)) {
        return Ok(());
    }
    let folder = folder.display().to_string();
    let build = format!("{folder}/build");
    let arguments = [
        "install",
        "--locked",
        "--debug",
        "--force",
        "--version",
        VERSION,
        "cargo-deny",
    ];
    let places = ["--root", &folder, "--target-dir", &build];
    let environment = [
        ("CARGO_PROFILE_DEV_DEBUG", "false"),
        ("CARGO_INCREMENTAL", "0"),
    ];
    cargo(root, &[&arguments[..], &places].concat(), &environment)?;
    // The build leaves hundreds of megabytes that are not needed any more.
    std::fs::remove_dir_all(build).context("cannot remove what the build left")
}
