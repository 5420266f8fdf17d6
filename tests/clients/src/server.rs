//! Builds the `dlog` program, and exports its launcher.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
pub use dlog_launch::server::{
    Launched, Server, ServerOptions, binary, http_answer, on_one_port, value_in,
};

use crate::process::must;
use crate::steps::cargo;

/// Builds the program for tests: optimised, but quick to build.
///
/// # Errors
/// When cargo fails.
pub fn build(root: &Path) -> Result<PathBuf> {
    build_profile(root, "release")
}

/// Builds the program as archives and containers have it. Measurements need this one.
///
/// # Errors
/// When cargo fails.
pub fn build_for_distribution(root: &Path) -> Result<PathBuf> {
    build_profile(root, "dist")
}

fn build_profile(root: &Path, profile: &str) -> Result<PathBuf> {
    let arguments = [
        "build",
        "--profile",
        profile,
        "--locked",
        "--package",
        "dlog",
    ];
    cargo(root, &arguments, &[])?;
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or(root.join("target"), PathBuf::from);
    Ok(target.join(profile).join("dlog"))
}

/// Creates a topic with the program's own command.
///
/// # Errors
/// When the command fails.
pub fn create_topic(program: &Path, bootstrap: &str, topic: &str, partitions: usize) -> Result<()> {
    let mut command = Command::new(program);
    command.args(["topic", "create", topic, "--bootstrap", bootstrap]);
    must(command.arg("--partitions").arg(partitions.to_string()))?;
    Ok(())
}
