//! Programs that tests start: whether they are installed, their output, and their end.

use std::net::TcpListener;
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, ExitStatus};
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

/// Whether a program can be started and prints its version.
pub fn is_installed(program: &str, version_flag: &str) -> bool {
    let output = Command::new(program).arg(version_flag).output();
    output.is_ok_and(|output| output.status.success())
}

/// Installs a package of Debian, and returns whether that has worked. It needs root on Debian or a derivative.
pub fn install_package(name: &str) -> bool {
    let apt = |arguments: &[&str]| {
        must(
            Command::new("apt-get")
                .env("DEBIAN_FRONTEND", "noninteractive")
                .args(arguments),
        )
    };
    // An old list of packages may still be good enough.
    drop(apt(&["update", "-q"]));
    apt(&["install", "-q", "-y", "--no-install-recommends", name]).is_ok()
}

/// Runs a program to its end. Returns its output without the last line end.
///
/// # Errors
/// With its output when it fails.
pub fn must(command: &mut Command) -> Result<String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command
        .output()
        .with_context(|| format!("cannot start {name}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if !output.status.success() {
        bail!(
            "{name} failed ({}): {} {}",
            output.status,
            text(&output.stdout),
            text(&output.stderr)
        );
    }
    Ok(text(&output.stdout))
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

/// A free port, for a server that has to restart on the same port. It is below the range for outgoing connections, one of which
/// could take it while the server is down.
///
/// # Errors
/// When none is found.
pub fn free_port() -> Result<u16> {
    const TRIES: usize = 100;
    for _ in 0..TRIES {
        let port = rand::random_range(15_000..32_000);
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return Ok(port);
        }
    }
    bail!("{TRIES} ports between 15000 and 32000 are in use");
}
