//! Runs the commands of the `dlog` binary that talk to a broker, as users and scripts do.

use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, ensure};
pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};
use serde_json::Value;

use crate::server::binary;

/// Runs `dlog` against one broker.
#[derive(Clone, Copy, Debug)]
pub struct Cli {
    broker: SocketAddr,
}

impl Cli {
    /// Commands for the broker at this address.
    pub fn new(broker: SocketAddr) -> Self {
        Self { broker }
    }

    /// A command with these arguments, not started yet. It finds the broker in the environment.
    ///
    /// # Errors
    /// When the binary does not exist.
    pub fn command(&self, args: &[&str]) -> Result<Command> {
        let mut command = Command::new(binary()?);
        command
            .args(args)
            .env("DLOG_BOOTSTRAP", self.broker.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Ok(command)
    }

    /// Runs a command to its end.
    ///
    /// # Errors
    /// When it cannot be run.
    pub fn output(&self, args: &[&str]) -> Result<Output> {
        Ok(self.command(args)?.output()?)
    }

    /// Runs a command that must succeed. Returns its standard output.
    ///
    /// # Errors
    /// When it fails, with its output.
    pub fn run(&self, args: &[&str]) -> Result<String> {
        self.run_with(args, b"")
    }

    /// As [`Cli::run`], with this standard input.
    ///
    /// # Errors
    /// As [`Cli::run`].
    pub fn run_with(&self, args: &[&str], input: &[u8]) -> Result<String> {
        let mut child = self.command(args)?.stdin(Stdio::piped()).spawn()?;
        let mut stdin = child.stdin.take().context("standard input is piped")?;
        let output = std::thread::scope(|scope| {
            // In a thread of its own, so that writing and reading do not wait for each other. The
            // command may end early.
            scope.spawn(move || stdin.write_all(input).and_then(|()| stdin.flush()));
            child.wait_with_output()
        })?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "{args:?}: {}\n{stderr}",
            output.status
        );
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs a line of arguments, which spaces separate. Returns the exit code and standard error.
    ///
    /// # Errors
    /// When it cannot be run, or a signal ends it.
    pub fn outcome(&self, line: &str) -> Result<(i32, String)> {
        let output = self.output(&Vec::from_iter(line.split(' ')))?;
        let code = output.status.code().context("an exit code")?;
        Ok((code, String::from_utf8(output.stderr)?))
    }

    /// Runs a line of arguments on a pseudo-terminal, and types an answer. Returns the exit code and all output.
    ///
    /// # Errors
    /// As [`Cli::outcome`].
    pub fn on_terminal(&self, line: &str, answer: &str) -> Result<(i32, String)> {
        let mut script = Command::new("script")
            .args(["-qec", &format!("exec \"$DLOG\" {line}"), "/dev/null"])
            .env("DLOG", binary()?)
            .env("DLOG_BOOTSTRAP", self.broker.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut stdin = script.stdin.take().context("standard input is piped")?;
        // The command may have ended without a question.
        let _ = writeln!(stdin, "{answer}");
        let output = script.wait_with_output()?;
        let code = output.status.code().context("an exit code")?;
        Ok((code, String::from_utf8(output.stdout)?))
    }

    /// As [`Cli::run`], for a command that prints one JSON value per line.
    ///
    /// # Errors
    /// As [`Cli::run`], or when a line is not JSON.
    pub fn json(&self, args: &[&str]) -> Result<Vec<Value>> {
        json_lines(&self.run(args)?)
    }

    /// Number of records that a topic has now, over all partitions.
    ///
    /// # Errors
    /// When it cannot be described.
    pub fn records_of(&self, topic: &str) -> Result<u64> {
        let described = self.json(&["topic", "describe", topic, "--json"])?;
        let partitions = described
            .first()
            .and_then(|topic| topic["partitions"].as_array())
            .context("partitions")?;
        let count = |partition: &Value| {
            let next = partition["next_offset"].as_u64()?;
            Some(next - partition["first_offset"].as_u64()?)
        };
        partitions
            .iter()
            .map(|partition| count(partition).context("offsets"))
            .sum()
    }
}

/// The JSON values of lines.
///
/// # Errors
/// When a line is not JSON.
pub fn json_lines(text: &str) -> Result<Vec<Value>> {
    let lines = text.lines();
    lines
        .map(|line| serde_json::from_str(line).with_context(|| line.to_owned()))
        .collect()
}

/// Sends a signal to a process.
///
/// # Errors
/// The operating system's error.
pub fn signal(pid: u32, signal: Signal) -> Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    Ok(kill_process(pid.context("a process id")?, signal)?)
}
