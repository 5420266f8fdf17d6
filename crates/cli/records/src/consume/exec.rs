//! `dlog consume --share-group --exec`: a worker that runs a command for each record.
//!
//! It fetches only as many records as it can start immediately, so no record waits here while another worker is idle.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use dlog_cli_common::{connection, render};
use dlog_client::ShareConsumer;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;

use super::job::{self, JobCommand};
use super::{ConsumeArgs, worker};

/// Signals within this time count as one. GNU `timeout` signals both its child and the process group.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);

/// SIGINT and SIGTERM. A signal that arrives between two waits is not lost.
struct StopSignals {
    signals: [Signal; 2],
    last_at: Option<Instant>,
}

impl StopSignals {
    fn new() -> Result<Self> {
        let signals = [
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
        ];
        Ok(Self {
            signals,
            last_at: None,
        })
    }

    async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.signals;
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            if self
                .last_at
                .is_none_or(|it| it.elapsed() >= SIGNAL_INTERVAL)
            {
                self.last_at = Some(Instant::now());
                return;
            }
        }
    }
}

/// Runs jobs until `--count` have run, a signal arrives, or an error occurs. Running jobs are finished in each case.
pub(super) async fn run(arguments: &ConsumeArgs, group: &str, command: &str) -> Result<()> {
    worker::check_options(arguments, group)?;
    if command.trim().is_empty() {
        bail!("--exec is empty, which would accept all records without processing them");
    }
    job::check_executable(command).await?;
    let mut signals = StopSignals::new()?;
    let (_, mut member) = tokio::select! {
        joined = worker::join(arguments, group) => joined?,
        () = signals.next() => return Ok(()),
    };
    let mut jobs = Jobs {
        command: Arc::new(JobCommand::new(command, group)),
        running: JoinSet::new(),
        parallel: usize::from(arguments.parallel.unwrap_or(1)),
        left: arguments.count.unwrap_or(u64::MAX),
        error: None,
    };
    let result = jobs.run(&mut member, &mut signals).await;
    jobs.running.shutdown().await;
    member.close().await;
    result
}

struct Jobs {
    command: Arc<JobCommand>,
    running: JoinSet<Result<()>>,
    parallel: usize,
    /// Number of further records to request.
    left: u64,
    /// The first error that stops the worker.
    error: Option<anyhow::Error>,
}

impl Jobs {
    async fn run(&mut self, member: &mut ShareConsumer, signals: &mut StopSignals) -> Result<()> {
        let mut is_signalled = false;
        while self.left > 0 || member.is_fetching() || !self.running.is_empty() {
            let free = self.parallel.saturating_sub(self.running.len());
            let wanted = free.min(usize::try_from(self.left).unwrap_or(usize::MAX));
            tokio::select! {
                biased;
                () = signals.next() => {
                    let running = render::count(self.running.len() as u64, "running job");
                    if std::mem::replace(&mut is_signalled, true) {
                        bail!("killed {running}; the group delivers unfinished records again");
                    }
                    self.left = 0;
                    connection::note(&format!("stopping after {running}; a second signal kills the commands"));
                }
                Some(finished) = self.running.join_next() => self.stop_on_error(finished?),
                polled = member.poll(wanted), if wanted > 0 || member.is_fetching() => {
                    let started = polled.map_err(Into::into).and_then(|it| self.start(member, it));
                    self.stop_on_error(started);
                }
            }
        }
        self.error.take().map_or(Ok(()), Err)
    }

    /// Starts a job for each record, even during a stop: releasing it would use up a delivery attempt.
    fn start(
        &mut self,
        member: &ShareConsumer,
        mut deliveries: dlog_client::Deliveries,
    ) -> Result<()> {
        let reported = worker::report_errors(&mut deliveries);
        for (delivery, lock) in member.split(deliveries) {
            self.left = self.left.saturating_sub(1);
            let command = self.command.clone();
            self.running.spawn(job::run(command, delivery, lock));
        }
        reported
    }

    fn stop_on_error(&mut self, result: Result<()>) {
        if let Err(error) = result {
            self.left = 0;
            self.error.get_or_insert(error);
        }
    }
}
