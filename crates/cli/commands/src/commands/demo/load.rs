//! The clients of the demo: for each partition one task that writes numbers, and one that reads them back.
//!
//! *Each has its own connections*: on a shared one, a request that waits for a hanging node would delay the others.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use dlog_cli_common::connection::now_ms;
use dlog_client::{
    Client, ClientConfig, ClientError, Consumer, ConsumerConfig, Outgoing, Position, Producer,
    ProducerConfig,
};
use dlog_env::task::boxed;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::numbers::{Ledger, Totals, totals};
use super::writes::{SLICE, Writes};

/// The topic.
pub const TOPIC: &str = "numbers";
/// Its partitions: one for each node to lead.
pub const PARTITIONS: i32 = 3;

const BATCH: u64 = 10;
/// Time between two batches of a partition. Three nodes flush each of them, so a shorter time would overload a slow disk.
const BATCH_INTERVAL: Duration = Duration::from_millis(25);
/// Records per time slice when there are no delays.
pub const STEADY: u64 =
    BATCH * PARTITIONS as u64 * SLICE.as_millis() as u64 / BATCH_INTERVAL.as_millis() as u64;
/// Timeout of a request. After it, the client tries another node.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The shared records of writers and readers.
#[derive(Debug)]
pub struct Statistics {
    began: Instant,
    notes: Mutex<(Vec<Ledger>, Writes)>,
}

impl Statistics {
    /// Empty statistics. Time begins now.
    pub fn new() -> Self {
        let partitions = usize::try_from(PARTITIONS).unwrap_or(0);
        let ledgers = vec![Ledger::default(); partitions];
        Self {
            began: Instant::now(),
            notes: Mutex::new((ledgers, Writes::new(partitions))),
        }
    }

    /// Time since the demo began.
    pub fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// The records so far.
    pub fn totals(&self) -> Totals {
        totals(&self.notes.lock().0)
    }

    /// Reads or updates the statistics of writes.
    pub fn writes<T>(&self, look: impl FnOnce(&mut Writes) -> T) -> T {
        look(&mut self.notes.lock().1)
    }
}

/// Connects a client to these nodes, with a timeout for each request.
///
/// # Errors
/// When none of them answers.
pub async fn connect(bootstrap: &str, timeout: Duration) -> Result<Client, ClientError> {
    let mut config = ClientConfig::new(bootstrap);
    config.timeout = timeout;
    Client::connect(config).await
}

/// Retries until `attempt` succeeds or fails with an error that is not retriable.
async fn retry<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    loop {
        match attempt().await {
            Err(error) if error.is_retriable() => sleep(RETRY_PAUSE).await,
            done => return done,
        }
    }
}

/// The tasks. Dropping it ends them.
#[derive(Debug)]
pub struct Load {
    writers: JoinSet<Result<()>>,
    readers: JoinSet<Result<()>>,
}

impl Load {
    /// Begins to write and to read.
    pub fn start(bootstrap: &str, statistics: &Arc<Statistics>) -> Self {
        let (mut writers, mut readers) = (JoinSet::new(), JoinSet::new());
        for partition in 0..PARTITIONS {
            writers.spawn(boxed(write(
                bootstrap.to_owned(),
                partition,
                statistics.clone(),
            )));
            readers.spawn(boxed(read(
                bootstrap.to_owned(),
                partition,
                statistics.clone(),
            )));
        }
        Self { writers, readers }
    }

    /// Stops all writers. Records in flight may still arrive, but their acknowledgements are
    /// ignored.
    pub fn stop_writing(&mut self) {
        self.writers = JoinSet::new();
    }

    /// # Errors
    /// When a task has ended. Tasks end only after an error.
    pub fn check_tasks(&mut self) -> Result<()> {
        for (what, tasks) in [("write", &mut self.writers), ("read", &mut self.readers)] {
            if let Some(ended) = tasks.try_join_next() {
                let error = ended.map_err(anyhow::Error::from).and_then(|done| done);
                return Err(error.err().unwrap_or_else(|| anyhow!("it ended")))
                    .with_context(|| format!("cannot {what} records any more"));
            }
        }
        Ok(())
    }
}

async fn write(bootstrap: String, partition: i32, statistics: Arc<Statistics>) -> Result<()> {
    let at = usize::try_from(partition)?;
    let client = retry(|| connect(&bootstrap, REQUEST_TIMEOUT)).await?;
    let producer = || Producer::new(client.clone(), TOPIC, ProducerConfig::default());
    let mut producer = retry(producer).await?;
    let mut pace = interval(BATCH_INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for first in (0..).step_by(BATCH as usize) {
        pace.tick().await;
        let (numbers, sent) = (first..first + BATCH, statistics.now());
        for number in numbers.clone() {
            let value = number.to_string();
            let record = Outgoing {
                value: Some(value.as_bytes()),
                timestamp_ms: now_ms(),
                partition: Some(partition),
                ..Outgoing::default()
            };
            producer.send(record).await?;
        }
        // A failed batch was not acknowledged, so it cannot count as lost. The next one follows.
        if producer.flush().await.is_ok() {
            let (ledgers, writes) = &mut *statistics.notes.lock();
            ledgers[at].acknowledged.add(numbers);
            writes.acknowledged(at, BATCH, sent, statistics.now());
        }
    }
    Ok(())
}

async fn read(bootstrap: String, partition: i32, statistics: Arc<Statistics>) -> Result<()> {
    let at = usize::try_from(partition)?;
    let client = retry(|| connect(&bootstrap, REQUEST_TIMEOUT)).await?;
    let consumer = || {
        let (from, config) = (Position::Beginning, ConsumerConfig::default());
        Consumer::new(
            client.clone(),
            TOPIC,
            slice::from_ref(&partition),
            from,
            config,
        )
    };
    let mut consumer = retry(consumer).await?;
    loop {
        let fetched = match consumer.poll().await {
            Err(error) if error.is_retriable() => {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            fetched => fetched?,
        };
        for record in fetched.iter().flat_map(|fetched| fetched.records(TOPIC)) {
            let value = record?.value.context("a record without a number")?;
            let number: u64 = std::str::from_utf8(&value)?.parse()?;
            statistics.notes.lock().0[at].read.add(number..number + 1);
        }
    }
}
