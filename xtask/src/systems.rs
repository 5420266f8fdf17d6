//! `cargo xtask systems`: checks the code for other systems and processors on this machine.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use dlog_test_clients::conda;
use dlog_test_clients::process::is_installed;
use dlog_test_clients::steps::{Outcome, Steps, forget_package};

use crate::test;

/// A toolchain with the standard library for macOS, and with the sources of that library for Arm. Zig compiles the C code.
/// It is older than the workspace's `rust-version`, so its builds need `--ignore-rust-version`.
const PACKAGES: [&str; 4] = [
    "rust=1.96.0",
    "rust-src=1.96.0",
    "rust-std-aarch64-apple-darwin=1.96.0",
    "zig=0.15.2",
];

pub const MACOS: &str = "aarch64-apple-darwin";
const ARM: &str = "aarch64-unknown-linux-gnu";
const ARM_COMPILER: &str = "aarch64-linux-gnu-gcc";

/// The program, and the tests that the workflow runs on macOS.
const SELECTED_ON_MACOS: [&str; 4] = ["--package=dlog", "--package=dlog-disk", "--bins", "--tests"];

const TRIALS: [&str; 3] = ["portable", "macos", "arm"];

/// Options of `cargo xtask systems`.
#[derive(Clone, Debug, Args)]
pub struct SystemsOptions {
    /// Run only this trial.
    #[arg(long, value_parser = TRIALS)]
    only: Option<String>,
}

/// Runs each trial.
pub fn run(steps: &mut Steps, options: &SystemsOptions) {
    let is_wanted = |trial: &&str| options.only.as_deref().is_none_or(|only| only == *trial);
    for trial in TRIALS.into_iter().filter(is_wanted) {
        match trial {
            "portable" => test::run_portable(steps),
            "macos" => steps.record("macOS, compiled", check_macos),
            _ => steps.record("Linux on Arm", run_arm),
        }
    }
}

/// The cargo of conda-forge, with a target folder of its own.
fn other_cargo(root: &Path) -> Result<Command> {
    let programs = conda::programs(&folder(root), &PACKAGES)?;
    let mut path = OsString::from(&programs);
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    let mut cargo = Command::new(programs.join("cargo"));
    forget_package(&mut cargo);
    cargo
        .current_dir(root)
        .env("PATH", path)
        .env_remove("CARGO");
    cargo
        .env("CARGO_TARGET_DIR", folder(root))
        .env("CARGO_INCREMENTAL", "0");
    Ok(cargo)
}

fn folder(root: &Path) -> PathBuf {
    root.join("target/systems")
}

fn must_pass(command: &mut Command) -> Result<Outcome> {
    let status = command
        .status()
        .with_context(|| format!("cannot start {command:?}"))?;
    ensure!(status.success(), "{command:?} failed ({status})");
    Ok(Outcome::Passed)
}

/// Checks the program for macOS. Linking would need Apple's frameworks.
fn check_macos(root: &Path) -> Result<Outcome> {
    if let Some(missing) = conda::missing() {
        return Ok(Outcome::Skipped(missing.to_owned()));
    }
    let mut cargo = other_cargo(root)?;
    cargo.env("CC_aarch64_apple_darwin", "zig cc -target aarch64-macos");
    cargo.env("AR_aarch64_apple_darwin", "zig ar");
    // The default flags name the target in a way that Zig refuses.
    cargo.env("CRATE_CC_NO_DEFAULTS", "1");
    must_pass(
        cargo
            .args([
                "check",
                "--locked",
                "--ignore-rust-version",
                "--target",
                MACOS,
            ])
            .args(SELECTED_ON_MACOS),
    )
}

/// Builds the program for Linux on Arm, and runs `.ci/smoke` with it in an emulator.
fn run_arm(root: &Path) -> Result<Outcome> {
    let has_tools = [ARM_COMPILER, "qemu-aarch64"]
        .iter()
        .all(|it| is_installed(it, "--version"));
    let packages = "install gcc-aarch64-linux-gnu, libc6-dev-arm64-cross and qemu-user";
    if let Some(missing) = conda::missing().or((!has_tools).then_some(packages)) {
        return Ok(Outcome::Skipped(missing.to_owned()));
    }
    let mut cargo = other_cargo(root)?;
    cargo.env(
        "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER",
        ARM_COMPILER,
    );
    // conda-forge has no standard library of this version for Arm, so cargo builds it.
    cargo.env("RUSTC_BOOTSTRAP", "1").arg("-Zbuild-std");
    cargo.args(["build", "--locked", "--ignore-rust-version"]);
    must_pass(cargo.args(["--package", "dlog", "--target", ARM]))?;
    let mut smoke = Command::new(root.join(".ci/smoke"));
    smoke.args(["qemu-aarch64", "-L", "/usr/aarch64-linux-gnu"]);
    must_pass(smoke.arg(folder(root).join(ARM).join("debug/dlog")))
}
