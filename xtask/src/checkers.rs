//! The checkers of the Python, Go and C files and of GitHub's workflows. They are installed into the target directory.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dlog_test_clients::process::must;
use dlog_test_clients::python;

const ACTIONLINT: &str = "github.com/rhysd/actionlint/cmd/actionlint@v1.7.12";

/// The checkers, and the libraries that the checked files import.
const REQUIREMENTS: [&str; 2] = ["xtask/requirements.txt", "deploy/grafana/requirements.txt"];

/// The Python files below these folders are tests, which need no types.
const TESTS: [&str; 2] = ["tests/", "crates/console/web/ui/"];

/// Runs ruff on all Python files, and mypy on those that are not tests.
pub fn python(root: &Path) -> Result<()> {
    let requirements = REQUIREMENTS.map(|file| root.join(file));
    let python = python::environment(&root.join("target/tools/python"), &requirements)?;
    let files = must(
        Command::new("git")
            .args(["ls-files", "*.py"])
            .current_dir(root),
    )?;
    let module = |arguments: &[&str]| {
        let mut command = Command::new(&python);
        command.arg("-m").args(arguments).current_dir(root);
        command
    };
    run(module(&["ruff", "check", "--no-cache"]).args(files.lines()))?;
    let sources = files
        .lines()
        .filter(|file| !TESTS.iter().any(|folder| file.starts_with(folder)));
    run(module(&["mypy"]).args(sources))
}

/// Runs actionlint on the workflows.
pub fn workflows(root: &Path) -> Result<()> {
    let folder = root.join("target/tools/bin");
    must(
        Command::new("go")
            .args(["install", ACTIONLINT])
            .env("GOBIN", &folder),
    )?;
    run(Command::new(folder.join("actionlint")).current_dir(root))
}

/// Runs gofmt and go vet on the NATS client, and the compiler's checks on `syncs.c`. Older Go and C files are exempt.
pub fn go_and_c(root: &Path) -> Result<()> {
    let module = root.join("tests/compat/nats");
    let unformatted = must(Command::new("gofmt").args(["-l", "."]).current_dir(&module))?;
    ensure!(unformatted.is_empty(), "run gofmt on {unformatted}");
    run(Command::new("go")
        .args(["vet", "./..."])
        .current_dir(&module))?;
    let mut compiler = Command::new("cc");
    compiler.args(["-std=gnu23", "-fsyntax-only", "-Wall", "-Wextra", "-Werror"]);
    run(compiler.arg(root.join("tests/clients/src/faults/syncs.c")))
}

/// Runs a checker, with its findings on the terminal.
fn run(checker: &mut Command) -> Result<()> {
    let status = checker
        .status()
        .with_context(|| format!("cannot start {checker:?}"))?;
    ensure!(status.success(), "there are findings ({status})");
    Ok(())
}
