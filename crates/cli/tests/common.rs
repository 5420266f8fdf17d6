//! The program that cargo has built, and its servers.

use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

use dlog_launch::server::Server as Process;
use rustix::process::Signal;
use tempfile::NamedTempFile;

/// The program, without settings from the environment.
pub fn dlog() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_dlog"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("DLOG_")
            || name.to_string_lossy().starts_with("KAFKA_")
        {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// A server of `dlog_launch` whose errors fail the test.
pub struct Server {
    pub process: Process,
    /// Dropped after the process, which prints the log of a failing test.
    _temporary_log: Option<NamedTempFile>,
}

impl Server {
    pub fn start(command: Command) -> Self {
        let log = NamedTempFile::new().unwrap();
        Self {
            process: Self::start_logging(command, log.path()).process,
            _temporary_log: Some(log),
        }
    }

    pub fn start_logging(command: Command, log: &Path) -> Self {
        Self {
            process: Process::start_command(command, log.to_owned()).unwrap(),
            _temporary_log: None,
        }
    }

    pub fn field(&self, name: &str) -> &str {
        self.process.field(name).unwrap()
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal).unwrap();
    }

    pub fn stop(self, signal: Signal) -> ExitStatus {
        self.signal(signal);
        self.process.wait().unwrap().0
    }
}
