//! The two processes of a run that are never killed: the loader of the inputs, and the follower of the outputs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use super::clients::{ended, signal};
use super::judge::Inputs;
use super::run::PREFIX;
use crate::process::Guarded;

/// The process that writes the inputs; it ends after its standard input.
pub struct Loader {
    child: Guarded,
    input: Option<ChildStdin>,
}

impl Loader {
    pub(super) fn start(command: &mut Command, folder: &Path) -> Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        command.stderr(File::create(folder.join("loader.err"))?);
        let mut child = Guarded(command.spawn().context("cannot start the loader")?);
        let input = child.stdin.take();
        Ok(Self { child, input })
    }

    /// Fails when the loader has ended by itself.
    pub fn must_run(&mut self) -> Result<()> {
        let ended = self.child.try_wait()?;
        ensure!(ended.is_none(), "the loader ended by itself ({ended:?})");
        Ok(())
    }

    /// Returns the inputs of all loaders of the run.
    pub fn stop(&mut self, folder: &Path) -> Result<Inputs> {
        drop(self.input.take());
        let status = ended(&mut self.child, "the loader to end")?;
        ensure!(
            status.success(),
            "the loader failed ({status}), see {}",
            folder.display()
        );
        Inputs::parse(&fs::read_to_string(folder.join("loaded"))?, PREFIX)
    }
}

/// The process that reads outputs while they are written, and reports its progress.
pub struct Follower {
    child: Guarded,
    counts: Arc<Mutex<BTreeMap<String, usize>>>,
}

impl Follower {
    pub(super) fn start(command: &mut Command, folder: &Path) -> Result<Self> {
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        command.stderr(File::create(folder.join("follower.err"))?);
        let mut child = Guarded(command.spawn().context("cannot start the follower")?);
        let output = child.stdout.take().context("the pipe was asked for")?;
        let counts: Arc<Mutex<BTreeMap<String, usize>>> = Arc::default();
        let kept = Arc::clone(&counts);
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if let Ok(counts) = serde_json::from_str(&line) {
                    *kept.lock().unwrap_or_else(PoisonError::into_inner) = counts;
                }
            }
        });
        Ok(Self { child, counts })
    }

    pub(super) fn counts(&self) -> BTreeMap<String, usize> {
        self.counts
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(super) fn stop(&mut self) -> Result<()> {
        signal(&self.child, Signal::TERM)?;
        let status = ended(&mut self.child, "the follower to end")?;
        ensure!(status.success(), "the follower failed ({status})");
        Ok(())
    }
}
