//! Standard output for commands that handle SIGTERM and Ctrl-C.
//!
//! A write to a full pipe blocks until the reader continues, and a handled signal does not end it. So another thread writes, and
//! the command stops waiting for that thread shortly after a signal.

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use dlog_cli_common::connection;

/// The time after a signal within which the reader must accept the remaining output.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Interval at which a blocked write checks for a signal.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The cause of a write error after the grace period.
#[derive(Debug)]
struct Abandoned;

impl std::fmt::Display for Abandoned {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("interrupted while the output was blocked; its last record may be incomplete")
    }
}

impl std::error::Error for Abandoned {}

/// Whether the error is that a signal ended a blocked write.
pub(super) fn is_abandoned(error: &anyhow::Error) -> bool {
    let cause = error.downcast_ref().and_then(io::Error::get_ref);
    cause.is_some_and(|it| it.is::<Abandoned>())
}

/// The time of the first signal.
#[derive(Clone, Default)]
pub(super) struct SignalTime(Arc<OnceLock<Instant>>);

impl SignalTime {
    /// Starts to listen. The command must be listening already, or it could miss a signal that arrives here.
    pub(super) fn listen(&self) {
        let time = self.0.clone();
        tokio::spawn(async move {
            connection::stop_signal().await;
            time.get_or_init(Instant::now);
        });
    }

    fn is_grace_period_over(&self) -> bool {
        self.0.get().is_some_and(|it| it.elapsed() >= GRACE_PERIOD)
    }
}

/// See the [module](self). A write returns when the operating system has all its bytes.
pub(super) struct Stdout {
    signal: SignalTime,
    /// `None` after a write was abandoned.
    chunks: Option<Sender<Vec<u8>>>,
    results: Receiver<io::Result<()>>,
}

impl Stdout {
    pub(super) fn new(signal: SignalTime) -> io::Result<Self> {
        let (chunks, to_write) = channel::<Vec<u8>>();
        let (written, results) = channel();
        let write = |chunk: Vec<u8>| {
            let mut out = io::stdout().lock();
            out.write_all(&chunk).and_then(|()| out.flush())
        };
        std::thread::Builder::new()
            .name("dlog-output".to_owned())
            .spawn(move || {
                to_write
                    .into_iter()
                    .try_for_each(|it| written.send(write(it)))
            })?;
        Ok(Self {
            signal,
            chunks: Some(chunks),
            results,
        })
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(chunks) = &self.chunks {
            chunks.send(bytes.to_vec()).map_err(io::Error::other)?;
            loop {
                match self.results.recv_timeout(CHECK_INTERVAL) {
                    Ok(result) => return result.map(|()| bytes.len()),
                    Err(RecvTimeoutError::Timeout) if self.signal.is_grace_period_over() => break,
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(error) => return Err(io::Error::other(error)),
                }
            }
        }
        self.chunks = None;
        Err(io::Error::other(Abandoned))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
