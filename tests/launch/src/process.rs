//! Signals and ends child processes.

use std::ops::{Deref, DerefMut};
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

/// How long a process may take to end after SIGTERM.
const STOP_BOUND: Duration = Duration::from_secs(60);

/// A child process that does not outlive this value: dropping it kills the process.
#[derive(Debug)]
pub struct Guarded(pub Child);

impl Drop for Guarded {
    fn drop(&mut self) {
        // Already ended, or to be ended now: in both cases nothing more can be done about an error.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Deref for Guarded {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Guarded {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

/// Sends a signal to a child. Nothing has waited for the child yet, so its id is still valid.
///
/// # Errors
/// The operating system's error.
pub fn signal(child: &Child, signal: Signal) -> Result<()> {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    Ok(kill_process(pid.context("a process id")?, signal)?)
}

/// Sends SIGTERM and waits for the end of a process; kills it when it takes too long.
///
/// # Errors
/// When it had to be killed.
pub fn terminate(child: &mut Child) -> Result<()> {
    signal(child, Signal::TERM)?;
    ended(child).map(|_| ())
}

/// Waits for the end of a process that was asked to end; kills it when it takes too long.
///
/// # Errors
/// When it had to be killed.
pub fn ended(child: &mut Child) -> Result<ExitStatus> {
    let asked = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        if asked.elapsed() > STOP_BOUND {
            child.kill()?;
            child.wait()?;
            bail!("the process did not end within {STOP_BOUND:?} after SIGTERM");
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}
