//! Runs the command of `dlog dev -- COMMAND`, and passes signals on to it.
//!
//! In the foreground of a terminal, SIGINT and SIGQUIT are not forwarded, because the terminal sends them to the command itself.
//! A signal to the whole process group reaches the command twice. SIGKILL stops only the node.

use std::ffi::OsString;
use std::fs::File;
use std::future::poll_fn;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitCode, ExitStatus};
use std::task::Poll;

use dlog_cli_common::connection::note;
use rustix::process::{Pid, Resource, Rlimit, Signal, getpgrp, getrlimit, kill_process, setrlimit};
use tokio::signal::unix::{self, SignalKind};

/// The exit codes of a shell for a command that cannot be run, and for one that does not exist.
const NOT_RUNNABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

/// The signals that would end this process, with their names.
const PASSED_ON: [(Signal, &str); 6] = [
    (Signal::INT, "SIGINT"),
    (Signal::TERM, "SIGTERM"),
    (Signal::HUP, "SIGHUP"),
    (Signal::QUIT, "SIGQUIT"),
    (Signal::USR1, "SIGUSR1"),
    (Signal::USR2, "SIGUSR2"),
];

/// Receives the signals of [`PASSED_ON`]. While it exists, they do not end the process.
pub struct Signals(Vec<(unix::Signal, (Signal, &'static str))>);

impl Signals {
    pub fn new() -> io::Result<Self> {
        let listen = |named: (Signal, _)| {
            let stream = unix::signal(SignalKind::from_raw(named.0.as_raw()))?;
            Ok((stream, named))
        };
        // `nohup` has ignored the signal for this process, and so for the command too.
        let is_wanted = |(signal, _): &(Signal, _)| *signal != Signal::HUP || !is_ignored(*signal);
        let streams = PASSED_ON.into_iter().filter(is_wanted).map(listen);
        streams.collect::<io::Result<_>>().map(Self)
    }

    /// The next signal, with its name.
    pub async fn next(&mut self) -> (Signal, &'static str) {
        poll_fn(|context| {
            let mut all = self.0.iter_mut();
            let found = all
                .find_map(|(stream, named)| stream.poll_recv(context).is_ready().then_some(*named));
            found.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

#[expect(unsafe_code, reason = "no safe wrapper has this call")]
fn is_ignored(signal: Signal) -> bool {
    // SAFETY: zeros are a valid `sigaction`. Without a new action, the call only writes the current one to `action`.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal.as_raw(), std::ptr::null(), &raw mut action);
        action.sa_sigaction == libc::SIG_IGN
    }
}

/// The exit code that a shell reports for a program that this signal ended.
pub fn code_of_signal(signal: i32) -> ExitCode {
    ExitCode::from(u8::try_from(128 + signal).unwrap_or(u8::MAX))
}

/// Ends this process by SIGINT, if Ctrl-C has ended the command with this exit code. A shell stops its script only then.
#[expect(unsafe_code, reason = "no safe wrapper has these calls")]
pub fn end_by_interrupt(code: ExitCode) {
    if code == code_of_signal(libc::SIGINT) && is_from_terminal(Signal::INT) {
        // SAFETY: the default action runs no code of this process.
        unsafe {
            libc::signal(libc::SIGINT, libc::SIG_DFL);
            libc::raise(libc::SIGINT);
        }
    }
}

/// A program with its arguments.
pub struct UserCommand<'a> {
    program: &'a OsString,
    arguments: &'a [OsString],
    /// The limit that this process began with. The server raises its own one, and some programs fail with so many descriptors.
    open_files: Rlimit,
}

impl<'a> UserCommand<'a> {
    /// `None` without words. Call it before the server starts.
    pub fn new(words: &'a [OsString]) -> Option<Self> {
        let (program, arguments) = words.split_first()?;
        Some(Self {
            program,
            arguments,
            open_files: getrlimit(Resource::Nofile),
        })
    }

    /// Runs it with those variables that have a value, and returns its exit code as a shell would.
    pub async fn run(self, variables: &[(&str, Option<&str>)], signals: &mut Signals) -> ExitCode {
        tokio::select! {
            biased;
            // It came while the server was starting.
            (signal, _) = signals.next() => return code_of_signal(signal.as_raw()),
            () = std::future::ready(()) => {}
        }
        match self.run_to_end(variables, signals).await {
            Ok(status) => match status.code() {
                Some(code) => ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX)),
                None => code_of_signal(status.signal().unwrap_or_default()),
            },
            Err(error) => {
                note(&format!("cannot run {}: {error}", self.program.display()));
                let is_missing = error.kind() == io::ErrorKind::NotFound;
                ExitCode::from(if is_missing { NOT_FOUND } else { NOT_RUNNABLE })
            }
        }
    }

    async fn run_to_end(
        &self,
        variables: &[(&str, Option<&str>)],
        signals: &mut Signals,
    ) -> io::Result<ExitStatus> {
        let mut ends = unix::signal(SignalKind::child())?;
        let mut child = self.spawn(variables)?;
        loop {
            // The id of the child stays reserved until this call has returned its status. So no other process gets its signals.
            if let Some(status) = child.try_wait()? {
                return Ok(status);
            }
            tokio::select! {
                _ = ends.recv() => {}
                (signal, _) = signals.next() => if !is_from_terminal(signal) {
                    // It fails only for a command that has changed its user.
                    _ = kill_process(Pid::from_child(&child), signal);
                },
            }
        }
    }

    #[expect(
        unsafe_code,
        reason = "only `pre_exec` sets a limit for the child alone"
    )]
    fn spawn(&self, variables: &[(&str, Option<&str>)]) -> io::Result<Child> {
        let mut command = Command::new(self.program);
        command.args(self.arguments);
        for (name, value) in variables {
            // An inherited address would send the command to another cluster.
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        let open_files = self.open_files;
        // SAFETY: the closure makes one system call. It neither allocates nor takes a lock.
        unsafe { command.pre_exec(move || Ok(setrlimit(Resource::Nofile, open_files)?)) };
        command.spawn()
    }
}

/// Whether a key of the terminal has probably sent this signal. The command has then got it too, and would take a second one as a
/// request to stop without cleaning up.
fn is_from_terminal(signal: Signal) -> bool {
    let is_in_foreground = |terminal| rustix::termios::tcgetpgrp(terminal) == Ok(getpgrp());
    [Signal::INT, Signal::QUIT].contains(&signal)
        && File::open("/dev/tty").is_ok_and(is_in_foreground)
}
