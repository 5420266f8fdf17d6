//! `dlog consume --share-group --exec`: a worker that runs a command for each record.
//!
//! It fetches only as many records as it can start immediately, so no record waits here while another worker is idle.

mod failures;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use dlog_cli_common::{connection, render};
use dlog_client::{Deliveries, ShareConsumer};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::job::{self, Failure, JobCommand};
use super::{ConsumeArgs, worker};
use failures::FailureStreak;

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
        streak: FailureStreak::default(),
        error: None,
    };
    let result = jobs.run(&mut member, &mut signals).await;
    jobs.running.shutdown().await;
    member.close().await;
    result
}

struct Jobs {
    command: Arc<JobCommand>,
    running: JoinSet<Result<Option<Failure>>>,
    parallel: usize,
    /// Number of further records to request.
    left: u64,
    streak: FailureStreak,
    /// The first error that stops the worker.
    error: Option<anyhow::Error>,
}

impl Jobs {
    async fn run(&mut self, member: &mut ShareConsumer, signals: &mut StopSignals) -> Result<()> {
        let mut is_signalled = false;
        while self.wants_jobs() || member.is_fetching() || !self.running.is_empty() {
            let now = Instant::now();
            let free = self.parallel.saturating_sub(self.running.len());
            let wanted = free
                .min(usize::try_from(self.left).unwrap_or(usize::MAX))
                .min(self.streak.allowed_jobs(now));
            let paused_until = self.streak.paused_until(now);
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
                Some(finished) = self.running.join_next() => {
                    let counted = finished?.map(|failure| self.count_outcome(failure));
                    self.stop_on_error(counted);
                }
                () = sleep_until(paused_until.unwrap_or(now)), if paused_until.is_some() => {}
                polled = member.poll(wanted), if wanted > 0 || member.is_fetching() => {
                    let started = polled.map_err(Into::into).and_then(|it| self.start(member, it));
                    self.stop_on_error(started);
                }
            }
        }
        self.error.take().map_or(Ok(()), Err)
    }

    fn wants_jobs(&mut self) -> bool {
        if self.left > 0 {
            self.stop_on_error(check_output());
        }
        self.left > 0
    }

    /// Starts a job for each record, even during a stop or a pause: releasing it would use up a delivery attempt.
    fn start(&mut self, member: &ShareConsumer, mut deliveries: Deliveries) -> Result<()> {
        let reported = worker::report_errors(&mut deliveries);
        for (delivery, lock) in member.split(deliveries) {
            self.left = self.left.saturating_sub(1);
            self.streak.record_start(Instant::now());
            let command = self.command.clone();
            self.running.spawn(job::run(command, delivery, lock));
        }
        reported
    }

    fn count_outcome(&mut self, failure: Option<Failure>) {
        let Some(Failure { job, status }) = failure else {
            if self.streak.record_success() {
                connection::note("a job has finished; continuing without pauses");
            }
            return;
        };
        if let Some(pause) = self.streak.record_failure(&job, Instant::now())
            && self.left > 0
        {
            connection::note(&format!(
                "pausing for {} s, because the last {} attempts failed (latest {status}); check the command and the services \
                 that it uses",
                pause.as_secs_f64(),
                self.streak.failures()
            ));
        }
    }

    fn stop_on_error(&mut self, result: Result<()>) {
        if let Err(error) = result {
            self.left = 0;
            self.error.get_or_insert(error);
        }
    }
}

/// Fails if standard output has no reader. Commands inherit it, so each one that prints would die of SIGPIPE.
fn check_output() -> Result<()> {
    let stdout = std::io::stdout();
    let mut polled = [PollFd::new(&stdout, PollFlags::OUT)];
    let is_closed = poll(&mut polled, Some(&Timespec::default())).is_ok()
        && polled[0]
            .revents()
            .intersects(PollFlags::ERR | PollFlags::HUP);
    ensure!(
        !is_closed,
        "stopped, because standard output is closed; the remaining jobs stay in the queue"
    );
    Ok(())
}
