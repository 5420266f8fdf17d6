//! Builds the wheel, installs it from its file outside the checkout, and runs tests with its fixture.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::process::must;
use crate::python;

pub fn run(root: &Path) -> Result<()> {
    let (tests, outside) = (root.join("tests/dev/wheel"), tempfile::tempdir()?);
    let outside = outside.path();
    let python = python::environment(&outside.join("env"), &[tests.join("requirements.txt")])?;
    let module = |name: &str| {
        let mut command = Command::new(&python);
        command.args(["-m", name]).current_dir(outside);
        command
    };
    let wheels = outside.join("wheels");
    let mut maturin = module("maturin");
    maturin.current_dir(root.join("packages/python"));
    crate::steps::forget_package(&mut maturin);
    must(maturin.args(["build", "--out"]).arg(&wheels))?;
    let wheel = fs::read_dir(wheels)?
        .next()
        .context("maturin made no wheel")??;
    let (name, megabytes) = (wheel.file_name(), wheel.metadata()?.len() / 1_000_000);
    println!("  {}: {megabytes} MB", name.display());
    must(
        module("pip")
            .args(["install", "--no-index"])
            .arg(wheel.path()),
    )?;
    fs::copy(
        tests.join("test_fixture.py"),
        outside.join("test_fixture.py"),
    )?;
    let example = super::example(root, "python", "pytest.mark.dlog")?;
    fs::write(outside.join("test_manual.py"), example)?;
    let files = ["test_fixture.py", "test_manual.py"];
    let report = must(
        module("pytest")
            .args(["--quiet", "--strict-markers"])
            .args(files),
    )?;
    println!("{report}");
    Ok(())
}
