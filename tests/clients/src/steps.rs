//! Runs the steps of a command, one after the other, and prints the outcome of each at the end.
//!
//! Output of the tools goes straight to the terminal. A failed step does not stop the next one, so
//! that one run shows all failures. Steps that run side by side have their own [`Steps`], which are appended afterwards.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

/// The outcome of a step.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It succeeded.
    Passed,
    /// It was not needed or not possible here, for this reason. The run does not fail.
    Skipped(String),
    /// It failed, for this reason.
    Failed(String),
}

#[derive(Serialize, Deserialize)]
struct Finished {
    name: String,
    outcome: Outcome,
    took: Duration,
}

/// The steps of one run.
pub struct Steps {
    root: PathBuf,
    finished: Vec<Finished>,
    /// The text below the summary.
    hint: Option<&'static str>,
}

/// The folder of the workspace.
///
/// # Errors
/// When this program was moved out of its workspace.
pub fn workspace_root() -> Result<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    root.canonicalize()
        .with_context(|| format!("{} is gone", root.display()))
}

impl Steps {
    /// No step has run yet.
    pub fn new(root: PathBuf) -> Self {
        Self {
            root,
            finished: Vec::new(),
            hint: None,
        }
    }

    /// The folder of the workspace.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Runs a step that passes or fails.
    pub fn step(&mut self, name: &str, step: impl FnOnce(&Path) -> Result<()>) {
        self.record(name, |root| step(root).map(|()| Outcome::Passed));
    }

    /// Runs a step that decides its own outcome.
    pub fn record(&mut self, name: &str, step: impl FnOnce(&Path) -> Result<Outcome>) {
        println!("\n==> {name}");
        let started = Instant::now();
        let outcome =
            step(&self.root).unwrap_or_else(|error| Outcome::Failed(format!("{error:#}")));
        match &outcome {
            Outcome::Passed => {}
            Outcome::Skipped(reason) => println!("skipped: {reason}"),
            Outcome::Failed(reason) => println!("FAILED: {reason}"),
        }
        self.finished.push(Finished {
            name: name.to_owned(),
            outcome,
            took: started.elapsed(),
        });
    }

    /// Adds the finished steps of another thread or process to the summary.
    pub fn append(&mut self, other: Self) {
        self.finished.extend(other.finished);
    }

    /// Writes the finished steps into a file, for [`Self::load`] in another process.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn save(&self, file: &Path) -> Result<()> {
        fs::write(file, serde_json::to_vec(&self.finished)?)
            .with_context(|| format!("cannot write {}", file.display()))
    }

    /// Adds the steps of a file from [`Self::save`] to the summary.
    ///
    /// # Errors
    /// When the file is missing or incomplete.
    pub fn load(&mut self, file: &Path) -> Result<()> {
        let json = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        self.finished
            .extend(serde_json::from_slice::<Vec<Finished>>(&json)?);
        Ok(())
    }

    /// Sets a text that follows the summary.
    pub fn set_hint(&mut self, hint: &'static str) {
        self.hint = Some(hint);
    }

    /// Whether a step has failed so far.
    pub fn has_failed(&self) -> bool {
        self.finished
            .iter()
            .any(|step| matches!(step.outcome, Outcome::Failed(_)))
    }

    /// Prints the summary; the exit code is that of the whole run.
    pub fn finish(self) -> ExitCode {
        println!("\nSummary");
        for step in &self.finished {
            let seconds = step.took.as_secs_f64();
            let (word, reason) = match &step.outcome {
                Outcome::Passed => ("ok", ""),
                Outcome::Skipped(reason) => ("skipped", reason.as_str()),
                Outcome::Failed(reason) => ("FAILED", reason.as_str()),
            };
            println!("  {word:<8}{:<36}{seconds:>8.1} s  {reason}", step.name);
        }
        if let Some(hint) = self.hint {
            println!("{hint}");
        }
        if self.has_failed() {
            println!("Some steps failed.");
            ExitCode::FAILURE
        } else {
            println!("All steps passed.");
            ExitCode::SUCCESS
        }
    }
}

/// Prints a command of cargo, and prepares it to run in the workspace.
pub fn cargo_command(root: &Path, arguments: &[&str]) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    println!("$ cargo {}", arguments.join(" "));
    let mut command = Command::new(cargo);
    forget_package(&mut command);
    command.args(arguments).current_dir(root);
    command
}

/// Removes the variables that `cargo run` has set for xtask from a command that builds. The build script of ring watches them, so
/// it and all that uses it would be built again.
pub fn forget_package(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
}

/// Runs cargo in the workspace, with its output on the terminal.
///
/// # Errors
/// When it cannot be started or fails.
pub fn cargo(root: &Path, arguments: &[&str], environment: &[(&str, &str)]) -> Result<()> {
    let mut command = cargo_command(root, arguments);
    command.envs(environment.iter().copied());
    let status = command.status().context("cannot start cargo")?;
    if !status.success() {
        bail!(
            "cargo {} failed ({status})",
            arguments.first().unwrap_or(&"")
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failure_fails_the_run_but_not_the_next_step() {
        let mut steps = Steps::new(workspace_root().unwrap());
        steps.step("breaks", |_| bail!("on purpose"));
        assert!(steps.has_failed());
        let mut ran = false;
        steps.step("runs", |_| {
            ran = true;
            Ok(())
        });
        assert!(ran);
        assert_eq!(steps.finish(), ExitCode::FAILURE);
    }

    #[test]
    fn a_failure_in_another_process_fails_the_run() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let new = || Steps::new(workspace_root().unwrap());
        let (mut child, mut worker, mut run) = (new(), new(), new());
        assert!(worker.load(file.path()).is_err());
        child.step("breaks", |_| bail!("on purpose"));
        child.save(file.path()).unwrap();
        worker.load(file.path()).unwrap();
        run.append(worker);
        assert!(run.has_failed());
    }

    #[test]
    fn a_skip_is_no_failure() {
        let mut steps = Steps::new(workspace_root().unwrap());
        steps.record("absent", |_| {
            Ok(Outcome::Skipped("no toolchain".to_owned()))
        });
        assert!(!steps.has_failed());
        assert_eq!(steps.finish(), ExitCode::SUCCESS);
    }
}
