//! `cargo xtask deny`: checks the dependencies against `deny.toml` with cargo-deny.
//!
//! cargo-deny is built into the target folder the first time, without optimisation, which takes about three minutes of processor
//! time; the check itself takes seconds. Advisories are not checked: their database is a Git repository that a build machine may
//! not reach. `deny.toml` bans versions with known faults instead.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use dlog_test_clients::lock;
use dlog_test_clients::process::must;
use dlog_test_clients::steps::{Steps, cargo};

const VERSION: &str = "0.22.2";

/// Checks the dependencies of the workspace.
pub fn run(steps: &mut Steps) {
    steps.step("cargo-deny", |root| {
        let folder = root.join("target/tools");
        install(root, &folder)?;
        let program = folder.join("bin/cargo-deny");
        let status = Command::new(program)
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

fn install(root: &Path, folder: &Path) -> Result<()> {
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
