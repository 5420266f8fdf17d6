//! Runs the Rust test of the manual in a project of its own, which gets the last commit by a git URL. Neither the `[patch]` nor
//! the lock file of this workspace applies there.

use std::fs;
use std::path::Path;

use anyhow::Result;

use crate::steps::cargo;

pub fn run(root: &Path) -> Result<()> {
    let project = tempfile::tempdir()?;
    let project = project.path();
    let dependencies = super::example(root, "toml", "dlog-broker")?;
    let dependencies = dependencies.replace("URL", &format!("file://{}", root.display()));
    let package =
        "[package]\nname = \"shop\"\nedition = \"2024\"\n\n[profile.dev]\ndebug = false\n";
    fs::write(
        project.join("Cargo.toml"),
        format!("{package}\n{dependencies}"),
    )?;
    fs::create_dir(project.join("src"))?;
    fs::write(
        project.join("src/lib.rs"),
        super::example(root, "rust,test_harness", "DevBroker")?,
    )?;
    let target = root.join("target/dev/library").display().to_string();
    cargo(
        project,
        &["test", "--lib"],
        &[("CARGO_TARGET_DIR", &target)],
    )
}
