//! Delays single syncs of servers, without slowing their other system calls (`syncs.c`).

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use crate::eos::clients::now;
use crate::process::{must, write_script};

/// Controls the syncs of the processes that execute [`Self::program`].
pub(crate) struct SyncDelays {
    directory: PathBuf,
    /// A script that executes the server.
    pub(crate) program: PathBuf,
}

impl SyncDelays {
    /// No sync is delayed at first. All files that are needed go into the directory.
    pub(crate) fn new(server: &Path, directory: &Path) -> Result<Self> {
        let (source, launcher) = (directory.join("syncs.c"), directory.join("syncs"));
        fs::write(&source, include_str!("syncs.c"))?;
        let mut compiler = Command::new("cc");
        compiler.args(["-std=gnu23", "-O2", "-pthread", "-Wall", "-Werror", "-o"]);
        must(compiler.arg(&launcher).arg(&source))?;
        let program = directory.join("server");
        let command = format!(
            "exec '{}' '{}' '{}' \"$@\"",
            launcher.display(),
            directory.join("orders").display(),
            server.display()
        );
        write_script(&program, &command)?;
        let directory = directory.to_owned();
        Ok(Self { directory, program })
    }

    /// Delays a random share of the syncs of a process from now on.
    pub(crate) fn delay_some(&self, pid: u32, percent: u8, delay: Duration) -> Result<()> {
        self.order(pid, &format!("{percent} {} 0", delay.as_nanos()))
    }

    /// Holds all syncs of a process until this time has passed.
    pub(crate) fn stall(&self, pid: u32, time: Duration) -> Result<()> {
        self.order(pid, &format!("0 0 {}", u128::from(now()) + time.as_nanos()))
    }

    fn order(&self, pid: u32, order: &str) -> Result<()> {
        let next = self.directory.join("next-order");
        fs::write(&next, order)?;
        Ok(fs::rename(
            next,
            self.directory.join(format!("orders.{pid}")),
        )?)
    }
}
