//! Builds the Rust tests, and lists them.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use cargo_metadata::Message;
use dlog_test_clients::process::must;
use dlog_test_clients::steps::cargo_command;

/// A test function.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Test {
    /// The folder of its package, relative to the workspace.
    pub folder: PathBuf,
    /// The test program that contains it.
    pub program: PathBuf,
    /// Its path in that program.
    pub name: String,
}

impl Test {
    /// Its name in the output and in the list of slow tests.
    pub fn id(&self) -> String {
        format!("{}::{}", self.folder.display(), self.name)
    }
}

/// Prepares `cargo test` for the workspace.
pub fn cargo_test(root: &Path, arguments: &[&str]) -> Command {
    cargo_command(
        root,
        &[&["test", "--workspace", "--locked"], arguments].concat(),
    )
}

/// Returns the tests that these options of cargo select. Cargo also builds `dlog`, because its package has integration tests.
pub fn build(root: &Path, selection: &[&str]) -> Result<Vec<Test>> {
    let format = "--message-format=json-render-diagnostics";
    let built = cargo_test(root, &[selection, &["--no-run", format]].concat())
        .stderr(Stdio::inherit())
        .output()
        .context("cannot start cargo")?;
    ensure!(
        built.status.success(),
        "cargo test failed ({})",
        built.status
    );
    let mut tests = Vec::new();
    for message in Message::parse_stream(built.stdout.as_slice()) {
        if let Message::CompilerArtifact(artifact) = message?
            && artifact.profile.test
            && let Some(program) = &artifact.executable
        {
            let manifest = artifact.manifest_path.as_std_path();
            let folder = manifest.parent().context("a manifest has no folder")?;
            tests.extend(list(folder.strip_prefix(root)?, program.as_std_path())?);
        }
    }
    tests.sort();
    Ok(tests)
}

fn list(folder: &Path, program: &Path) -> Result<Vec<Test>> {
    let listing = must(Command::new(program).args(["--list", "--format=terse"]))?;
    let mut tests = Vec::new();
    for line in listing.lines() {
        let name = line
            .strip_suffix(": test")
            .with_context(|| format!("{} lists {line:?}, which is no test", program.display()))?;
        tests.push(Test {
            folder: folder.to_owned(),
            program: program.to_owned(),
            name: name.to_owned(),
        });
    }
    Ok(tests)
}
