//! The signals that the server answers: the first SIGINT or SIGTERM stops it cleanly, the second one at once; SIGHUP reloads its
//! settings.

use std::process::ExitCode;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// A signal that asks the server to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// SIGINT, Ctrl-C.
    Interrupt,
    /// SIGTERM.
    Terminate,
}

impl Stop {
    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Interrupt => "SIGINT",
            Self::Terminate => "SIGTERM",
        }
    }
}

/// The request that a signal makes to a running server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignalRequest {
    /// To stop.
    Stop(Stop),
    /// To read its settings again: SIGHUP.
    Reload,
}

/// Receives signals. While it exists, they do not end the process.
#[derive(Debug)]
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl Signals {
    /// Installs the handlers.
    ///
    /// # Errors
    /// When the handlers cannot be installed.
    pub fn new() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// The next signal of any kind. A SIGHUP that came earlier, during the start, is not lost.
    pub async fn next(&mut self) -> SignalRequest {
        tokio::select! {
            _ = self.interrupt.recv() => SignalRequest::Stop(Stop::Interrupt),
            _ = self.terminate.recv() => SignalRequest::Stop(Stop::Terminate),
            _ = self.hangup.recv() => SignalRequest::Reload,
        }
    }

    /// The next signal to stop.
    pub async fn stop(&mut self) -> Stop {
        tokio::select! {
            _ = self.interrupt.recv() => Stop::Interrupt,
            _ = self.terminate.recv() => Stop::Terminate,
        }
    }
}

/// Stops without closing the logs: nothing acknowledged is lost, the next start recovers. The exit
/// code is that of a process ended by the signal.
pub fn end_at_once(signal: Stop) -> ExitCode {
    tracing::warn!(
        event = "stop_cut_short",
        signal = signal.name(),
        "stopping at once; the next start recovers"
    );
    ExitCode::from(match signal {
        Stop::Interrupt => 130,
        Stop::Terminate => 143,
    })
}
