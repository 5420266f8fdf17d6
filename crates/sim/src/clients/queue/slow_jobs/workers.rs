//! Workers that imitate real clients. Each runs one job at a time, and restarts after a crash or an error.

use std::sync::Arc;
use std::time::Duration;

use dlog_client::{Acknowledgement, ClientError};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Load, NAME, PARTITIONS, SPECIAL_JOB, SlowJobs};
use crate::clients::Shared;
use crate::clients::queue::renewing;
use crate::clients::share_member::Member;
use crate::clients::share_session::{ACCEPT, Delivery, RecordId, Session};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
pub(super) enum WorkerKind {
    /// Like Java and franz-go: fetches batches from all leaders at once, also while it runs a job.
    Prefetching,
    /// Like a librdkafka consumer that closes after each poll: it leaves the group before its acknowledgements arrive.
    Closing,
    /// Like `dlog consume --exec`: fetches one record from one leader at a time, and renews its lock.
    Renewing,
}

impl WorkerKind {
    pub(super) const ALL: [Self; 3] = [Self::Prefetching, Self::Closing, Self::Renewing];
}

/// Why a worker restarts.
#[derive(Debug)]
enum Exit {
    Crashed,
    Failed,
}

impl From<ClientError> for Exit {
    fn from(error: ClientError) -> Self {
        tracing::debug!(%error, "a request of a slow worker failed");
        Self::Failed
    }
}

impl SlowJobs {
    pub(super) async fn work(self: Arc<Self>, shared: Arc<Shared>, kind: WorkerKind) {
        loop {
            let result = match kind {
                WorkerKind::Prefetching => self.prefetch(&shared).await,
                WorkerKind::Closing => self.poll_once(&shared).await,
                WorkerKind::Renewing => self.renew_locks(&shared).await,
            };
            tracing::debug!(?kind, ?result, "a slow worker restarts");
            shared.pause(50).await;
        }
    }

    async fn prefetch(self: &Arc<Self>, shared: &Arc<Shared>) -> Result<(), Exit> {
        let mut member = Member::new(shared, NAME, NAME).await?;
        member.heartbeat().await?;
        while member.partition_count() < PARTITIONS as usize {
            sleep(HEARTBEAT_INTERVAL).await;
            member.heartbeat().await?;
        }
        let (thread, mut tasks) = (Arc::new(Mutex::new(())), JoinSet::new());
        for session in member.new_sessions().await? {
            tasks.spawn(self.clone().serve(shared.clone(), session, thread.clone()));
        }
        tasks.spawn(async move {
            loop {
                sleep(HEARTBEAT_INTERVAL).await;
                member.heartbeat().await?;
            }
        });
        // Dropping the other tasks closes all connections.
        let first_exit = tasks.join_next().await.and_then(Result::ok);
        first_exit.unwrap_or(Err(Exit::Failed))
    }

    /// Runs the jobs of one leader. The sessions of a worker take turns on its `thread`.
    async fn serve(
        self: Arc<Self>,
        shared: Arc<Shared>,
        mut session: Session,
        thread: Arc<Mutex<()>>,
    ) -> Result<(), Exit> {
        loop {
            let jobs = session.fetch().await?;
            if !jobs.is_empty() {
                let turn = thread.lock().await;
                let acknowledgements = self.run_batch(&shared, &jobs).await?;
                drop(turn);
                session.acknowledge(&acknowledgements).await?;
            }
        }
    }

    async fn poll_once(&self, shared: &Shared) -> Result<(), Exit> {
        let mut member = Member::new(shared, NAME, NAME).await?;
        let jobs = loop {
            match member.prepare(shared).await? {
                Some(session) => break session.fetch().await?,
                None => sleep(HEARTBEAT_INTERVAL).await,
            }
        };
        let acknowledgements = self.run_batch(shared, &jobs).await?;
        if let Some(session) = member.leave_before_closing().await? {
            session.close(&acknowledgements).await?;
        }
        Ok(())
    }

    async fn renew_locks(&self, shared: &Shared) -> Result<(), Exit> {
        let (mut consumer, _) = renewing::join(shared, NAME, NAME).await?;
        loop {
            for (job, lock) in renewing::poll(&mut consumer, 1).await? {
                renewing::hold(&lock, self.start_job(shared, job.at)).await?;
                self.crash_if_poison(job.at)?;
                self.progress.lock().accepted.insert(job.at);
                lock.acknowledge(Acknowledgement::Accept, None).await?;
            }
        }
    }

    /// Runs jobs in turn, and returns their acknowledgements.
    async fn run_batch(
        &self,
        shared: &Shared,
        jobs: &[Delivery],
    ) -> Result<Vec<(RecordId, i8)>, Exit> {
        for job in jobs {
            sleep(Duration::from_millis(self.start_job(shared, job.at))).await;
            self.crash_if_poison(job.at)?;
        }
        let accepted = &mut self.progress.lock().accepted;
        accepted.extend(jobs.iter().map(|it| it.at));
        Ok(jobs.iter().map(|it| (it.at, ACCEPT)).collect())
    }

    /// Returns the duration of the job, in ms.
    fn start_job(&self, shared: &Shared, job: RecordId) -> u64 {
        let (now_ms, mut progress) = (shared.now_ms(), self.progress.lock());
        progress.starts_ms.entry(job).or_default().push(now_ms);
        progress.accepted.remove(&job);
        self.load.job_ms(job)
    }

    fn crash_if_poison(&self, job: RecordId) -> Result<(), Exit> {
        if self.load == Load::Poison && job == SPECIAL_JOB {
            return Err(Exit::Crashed);
        }
        Ok(())
    }
}
