//! Checks what a healthy cluster promises to slow workers. Each run draws one [`Load`], and its `workers`.
//!
//! Under faults any job may run again, so the other checks of queues cannot see a job that repeats or waits without need.

mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use dlog_client::{ClientError, Producer, ProducerConfig};
use dlog_env::SplitMix;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use self::workers::WorkerKind;
use super::letters::dead_lettered;
use crate::clients::share_member::configure;
use crate::clients::share_session::RecordId;
use crate::clients::{Shared, keyed, numbered, owned};

/// The name of the topic and of the group.
const NAME: &str = "renders";
const DEAD_LETTER_TOPIC: &str = "dlq.renders";

const PARTITIONS: i32 = 6;
const LOCK_MS: u64 = 2_000;
const MAX_DELIVERIES: i16 = 3;

/// The poison job or the long job.
const SPECIAL_JOB: RecordId = (0, 3);

const LONG_JOB_MS: u64 = 3 * LOCK_MS;

/// Time limit for the first job, in ms. A group waits 30 s before it repeats an initialization that has no result.
const FIRST_JOB_LIMIT_MS: i64 = 10_000;

/// Time limit for each job of a skewed load, in ms. An empty fetch at another leader could take 500 ms.
const SKEWED_JOB_LIMIT_MS: i64 = 300;

/// The jobs, and the promise that they check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    /// A full fetch would outlast its locks. No job runs twice.
    Healthy,
    /// One job crashes each worker that runs it. Only that job becomes a dead letter.
    Poison,
    /// One job lasts three lock durations. It runs once, and no other job waits for it.
    LongJob,
    /// All jobs are in one partition. The worker does not wait at the other leaders.
    Skewed,
}

impl Load {
    /// The number of partitions with jobs, and the number of jobs in each.
    fn size(self) -> (i32, i64) {
        match self {
            Self::Healthy => (PARTITIONS, 8),
            Self::Poison | Self::LongJob => (PARTITIONS, 5),
            Self::Skewed => (1, 20),
        }
    }

    fn job_ms(self, job: RecordId) -> u64 {
        match self {
            Self::Healthy => 200,
            Self::LongJob if job == SPECIAL_JOB => LONG_JOB_MS,
            // Meanwhile its worker prefetches other jobs.
            Self::Poison if job == SPECIAL_JOB => 200,
            Self::Poison => 50,
            Self::LongJob | Self::Skewed => 20,
        }
    }
}

/// What the workers have done.
#[derive(Debug, Default)]
struct Progress {
    /// The start times of each job's runs.
    starts_ms: BTreeMap<RecordId, Vec<i64>>,
    /// The jobs whose last run has ended with an acceptance. A crash may have lost its response.
    accepted: BTreeSet<RecordId>,
}

/// A load with its workers.
#[derive(Debug)]
pub struct SlowJobs {
    load: Load,
    is_ordered: bool,
    workers: Vec<WorkerKind>,
    progress: Mutex<Progress>,
}

impl SlowJobs {
    /// A random load.
    pub fn draw(random: &mut SplitMix) -> Arc<Self> {
        let load = [Load::Healthy, Load::Poison, Load::LongJob, Load::Skewed][random.index(4)];
        let mut any_kind = || WorkerKind::ALL[random.index(WorkerKind::ALL.len())];
        let workers = match load {
            Load::Healthy | Load::Poison => vec![any_kind(), any_kind(), any_kind()],
            // The other kinds keep jobs that they have not started.
            Load::LongJob => vec![WorkerKind::Renewing; 3],
            Load::Skewed => vec![WorkerKind::Renewing],
        };
        Arc::new(Self {
            load,
            is_ordered: random.chance(50),
            workers,
            progress: Mutex::default(),
        })
    }

    /// Creates the topics and the jobs, and configures the group.
    ///
    /// # Errors
    /// If the jobs cannot be written.
    pub async fn set_up(self: Arc<Self>, shared: Arc<Shared>) -> Result<(), ClientError> {
        tracing::info!(load = ?self.load, workers = ?self.workers, self.is_ordered, "slow jobs begin");
        shared.create_topic(NAME, PARTITIONS, &[]).await;
        let enabled = owned(&[("errors.deadletterqueue.group.enable", "true")]);
        shared.create_topic(DEAD_LETTER_TOPIC, 1, &enabled).await;
        let order = if self.is_ordered { "key" } else { "none" };
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("share.record.lock.duration.ms", &LOCK_MS.to_string()),
            ("share.delivery.count.limit", &MAX_DELIVERIES.to_string()),
            ("dlog.share.order", order),
            ("dlog.share.retry.backoff.ms", "50"),
            ("errors.deadletterqueue.topic.name", DEAD_LETTER_TOPIC),
        ];
        configure(&shared, NAME, &settings).await;
        let client = shared.connect().await;
        let mut producer = Producer::new(client, NAME, ProducerConfig::default()).await?;
        let (partitions, jobs) = self.load.size();
        let mut records = numbered(&Vec::from_iter(0..jobs));
        records.iter_mut().for_each(|it| it.key = it.value.clone());
        let batch = |partition| records.iter().map(move |it| keyed::outgoing(it, partition));
        keyed::send(&mut producer, (0..partitions).flat_map(batch).collect()).await?;
        Ok(())
    }

    /// Runs the workers until each job is accepted or has a dead letter.
    ///
    /// # Errors
    /// If a promise was broken. A change of leaders excuses that.
    pub async fn run(self: Arc<Self>, shared: Arc<Shared>) -> Result<()> {
        let (began_ms, mut workers) = (shared.now_ms(), JoinSet::new());
        for kind in &self.workers {
            workers.spawn(self.clone().work(shared.clone(), *kind));
        }
        let (partitions, jobs) = self.load.size();
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let dead = dead_lettered(&shared.ledger.lock(), DEAD_LETTER_TOPIC);
            let progress = self.progress.lock();
            if progress.accepted.union(&dead).count() as i64 == i64::from(partitions) * jobs {
                return check(self.load, began_ms, &progress.starts_ms, &dead)
                    .map_err(|it| it.context(format!("{:?} with {:?}", self.load, self.workers)));
            }
        }
    }
}

fn check(
    load: Load,
    began_ms: i64,
    starts_ms: &BTreeMap<RecordId, Vec<i64>>,
    dead: &BTreeSet<RecordId>,
) -> Result<()> {
    let expected = BTreeSet::from_iter((load == Load::Poison).then_some(SPECIAL_JOB));
    ensure!(*dead == expected, "the jobs {dead:?} are dead letters");
    let times_ms = || starts_ms.values().flatten().copied();
    let first_ms = times_ms().min().unwrap_or(began_ms);
    let last_ms = times_ms().max().unwrap_or(began_ms);
    let wait_ms = first_ms - began_ms;
    ensure!(
        wait_ms < FIRST_JOB_LIMIT_MS,
        "the first job waited {wait_ms} ms"
    );
    // A crash loses the results that its worker has not acknowledged.
    if load != Load::Poison
        && let Some((job, runs)) = starts_ms.iter().find(|it| it.1.len() > 1)
    {
        anyhow::bail!("the healthy job {job:?} ran {} times", runs.len());
    }
    match load {
        Load::Healthy | Load::Poison => {}
        Load::LongJob => ensure!(
            last_ms < starts_ms[&SPECIAL_JOB][0] + LONG_JOB_MS as i64,
            "a short job waited for the long job"
        ),
        Load::Skewed => {
            let job_ms = (last_ms - first_ms) / load.size().1;
            ensure!(
                job_ms < SKEWED_JOB_LIMIT_MS,
                "the jobs of one partition took {job_ms} ms each"
            );
        }
    }
    Ok(())
}
