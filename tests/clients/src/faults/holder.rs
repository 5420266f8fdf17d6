//! A process that makes a change, and undoes it when its standard input ends.
//!
//! *The input also ends when the test is killed, so no mount stays and no file system stays frozen.*

use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};

/// Keeps a change in effect. Dropping it waits until the change is undone.
#[derive(Debug)]
pub(crate) struct Holder(Child);

impl Holder {
    /// Runs the shell command `change` now, and `undo` at the end. Both get `arguments` from `$1` on.
    pub(crate) fn shell(
        mut shell: Command,
        change: &str,
        undo: &str,
        arguments: &[&OsStr],
    ) -> Result<Self> {
        let script =
            format!("trap '' HUP INT TERM PIPE; {change} || exit; echo held; read -r _; {undo}");
        shell.args(["-c", &script, "sh"]).args(arguments);
        Self::start(shell).with_context(|| format!("cannot run `{change}`"))
    }

    /// Starts a program, and waits for its line `held`.
    pub(super) fn start(mut command: Command) -> Result<Self> {
        // A signal to the test's process group must not end it.
        command.process_group(0).stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut holder = Self(command.spawn()?);
        let output = holder.0.stdout.take().context("the output is piped")?;
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        if line != "held\n" {
            drop(holder.0.stdin.take());
            let errors = holder.0.stderr.take().context("the errors are piped")?;
            bail!("{line}{}", std::io::read_to_string(errors)?.trim());
        }
        Ok(holder)
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // `wait` closes the input first.
        if !self.0.wait().is_ok_and(|status| status.success()) {
            let errors = self.0.stderr.take().map(std::io::read_to_string);
            eprintln!("a fault or a mount did not end cleanly: {errors:?}");
        }
    }
}
