//! Builds the `dlog` program, and exports its launcher.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
pub use dlog_launch::server::{
    Launched, Server, ServerOptions, binary, http_answer, on_one_port, value_in,
};

use crate::process::must;
use crate::steps::cargo;

/// Builds the unoptimised binary that the Rust tests use.
///
/// # Errors
/// When cargo fails.
pub fn build(root: &Path) -> Result<PathBuf> {
    // Cargo compiles a crate again if its features differ. With the workspace and one small example, it selects the features of
    // `cargo xtask test`, including those of dev-dependencies.
    cargo(
        root,
        &[
            "build",
            "--locked",
            "--workspace",
            "--bin=dlog",
            "--bin=xtask",
            "--example=embedded",
        ],
        &[],
    )?;
    Ok(binary_in(root, "debug"))
}

/// Builds an optimised binary incrementally, for tests whose load is too heavy for [`build`].
///
/// # Errors
/// When cargo fails.
pub fn build_for_load(root: &Path) -> Result<PathBuf> {
    build_profile(root, "load")
}

/// Builds the binary of `cargo build --release`, for measurements whose baseline uses that profile.
///
/// # Errors
/// When cargo fails.
pub fn build_release(root: &Path) -> Result<PathBuf> {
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
    Ok(binary_in(root, profile))
}

/// The path of the binary in the output directory of a profile.
pub fn binary_in(root: &Path, directory: &str) -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or(root.join("target"), PathBuf::from);
    target.join(directory).join("dlog")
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
