//! Reads `_schemas` up to its high watermark, whenever a request needs that.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dlog_client::{Client, ClientError, ConsumerConfig, FetchAt, Fetched, Position};
use dlog_env::transfer::timeout;
use dlog_metadata::schemas_topic::NAME;
use parking_lot::RwLock;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::{LazyClient, View, await_metadata, failed, topic};
use crate::error::{Code, Error, Result};
use crate::metrics::Metrics;
use crate::node::Node;

/// Time limit for catching up. The next request continues where this one has stopped.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// Time limit for one request to the leader. Afterwards the reader looks for a new leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// With a shorter time between two reloads, a large topic would never be read to its end.
const MIN_RELOAD_INTERVAL: Duration = Duration::from_secs(60);

const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The most damaged records of one fetch that get a line in the log.
const MAX_LOGGED_RECORDS: usize = 10;

pub(crate) struct Reader {
    node: Arc<dyn Node>,
    metrics: Metrics,
    /// The result of the last complete catch-up.
    published: RwLock<Arc<View>>,
    progress: Mutex<Progress>,
    is_refreshing: AtomicBool,
}

struct Progress {
    client: LazyClient,
    view: View,
    /// `view` misses no tombstone that was written before this time.
    complete_at: Instant,
}

/// Why an attempt to catch up has failed.
enum Setback {
    Temporary(Error),
    Final(Error),
}

impl From<&ClientError> for Setback {
    fn from(error: &ClientError) -> Self {
        match error.is_retriable() {
            true => Self::Temporary(failed(error)),
            false => Self::Final(failed(error)),
        }
    }
}

impl From<ClientError> for Setback {
    fn from(error: ClientError) -> Self {
        Self::from(&error)
    }
}

impl Reader {
    pub fn new(node: Arc<dyn Node>, metrics: Metrics) -> Self {
        Self {
            progress: Mutex::new(Progress {
                client: LazyClient::new(node.clone()),
                view: View::default(),
                complete_at: Instant::now(),
            }),
            node,
            metrics,
            published: RwLock::default(),
            is_refreshing: AtomicBool::new(false),
        }
    }

    /// Returns the state that this node has read last, without a request.
    pub fn last(&self) -> Arc<View> {
        self.published.read().clone()
    }

    /// As [`Reader::last`], but empty if the topic was replaced since.
    pub fn last_valid(&self) -> Arc<View> {
        let last = self.last();
        match last.topic == topic(&*self.node).map(|topic| topic.id) {
            true => last,
            false => Arc::default(),
        }
    }

    /// As [`Reader::catch_up`], but fails at the deadline. The reading continues in a task.
    pub async fn catch_up_until(self: &Arc<Self>, deadline: Instant) -> Result<Arc<View>> {
        if Instant::now() >= deadline {
            return Err(still_reading());
        }
        let reader = self.clone();
        let reading = tokio::spawn(async move { reader.catch_up().await });
        let read = timeout_at(deadline, reading)
            .await
            .ok()
            .and_then(Result::ok);
        read.unwrap_or_else(|| Err(still_reading()))
    }

    /// Catches up in a task, unless such a task runs.
    pub fn refresh(self: &Arc<Self>) {
        if !self.is_refreshing.swap(true, Ordering::Relaxed) {
            let reader = self.clone();
            tokio::spawn(async move {
                if reader.catch_up().await.is_err() {
                    sleep(REQUEST_TIMEOUT).await;
                }
                reader.is_refreshing.store(false, Ordering::Relaxed);
            });
        }
    }

    /// Returns a state with each change that was acknowledged before this call. Concurrent calls share their requests.
    pub async fn catch_up(&self) -> Result<Arc<View>> {
        let arrival = Instant::now();
        let mut last_error = still_reading();
        let attempts = async {
            let mut progress = self.progress.lock().await;
            while progress.view.read_at.is_none_or(|start| start <= arrival) {
                match self.attempt(&mut progress).await {
                    Ok(()) => break,
                    Err(Setback::Final(error)) => return Err(error),
                    Err(Setback::Temporary(error)) => last_error = error,
                }
                // A new client looks for the leader again.
                progress.client = LazyClient::new(self.node.clone());
                sleep(RETRY_DELAY).await;
            }
            Ok(self.last())
        };
        let result = timeout(CATCH_UP_TIMEOUT, attempts).await;
        result.unwrap_or(Err(last_error))
    }

    async fn attempt(&self, progress: &mut Progress) -> Result<(), Setback> {
        let start = Instant::now();
        if topic(&*self.node).is_none() {
            // Another node may have just created it.
            await_metadata(&*self.node)
                .await
                .map_err(Setback::Temporary)?;
        }
        let found = topic(&*self.node);
        let id = found.map(|topic| topic.id);
        // Compaction may have removed tombstones that this node has never read. Half the time leaves room for the read itself.
        let retention = Duration::from_millis(self.node.delete_retention_ms().unsigned_abs());
        if progress.view.topic != id
            || progress.complete_at.elapsed() > MIN_RELOAD_INTERVAL.max(retention / 2)
        {
            progress.restart(id);
        }
        if id.is_some() {
            self.read_to_end(progress).await?;
        }
        if topic(&*self.node).map(|topic| topic.id) != id {
            return Err(Setback::Temporary(
                Code::Store.error(format!("The topic {NAME} was replaced. Try again.")),
            ));
        }
        (progress.view.read_at, progress.complete_at) = (Some(start), start);
        progress.view.is_owned = found.is_some_and(|topic| topic.is_owned);
        let state = &progress.view.state;
        self.metrics.ids.set(state.id_count() as i64);
        self.metrics.versions.set(state.version_count() as i64);
        *self.published.write() = Arc::new(progress.view.clone());
        Ok(())
    }

    async fn read_to_end(&self, progress: &mut Progress) -> Result<(), Setback> {
        let client = progress.client.get().await?;
        // A new leader answers this request only when its high watermark covers that of its predecessor. A fetch does not wait.
        let end = offset(&client, Position::End).await?;
        if end < progress.view.end {
            progress.restart(progress.view.topic);
        }
        if progress.view.end < end {
            let first = offset(&client, Position::Beginning).await?;
            progress.view.end = progress.view.end.max(first);
        }
        while progress.view.end < end {
            let fetched = fetch(&client, progress.view.end).await?;
            if !fetched.has_moved() {
                return Err(Setback::Temporary(
                    Code::Store.error(format!("The leader of {NAME} sends no records.")),
                ));
            }
            let (view, metrics) = (progress.view.clone(), self.metrics.clone());
            let applying = tokio::task::spawn_blocking(move || apply(view, &fetched, &metrics));
            let applied = applying
                .await
                .map_err(|error| Setback::Final(Code::Store.error(error.to_string())))?;
            progress.view = applied?;
        }
        Ok(())
    }
}

impl Progress {
    fn restart(&mut self, topic: Option<uuid::Uuid>) {
        self.view = View {
            topic,
            ..View::default()
        };
        self.complete_at = Instant::now();
    }
}

fn still_reading() -> Error {
    Code::Timeout.error(format!(
        "This node is still reading the topic {NAME}. Try again."
    ))
}

async fn offset(client: &Client, position: Position) -> Result<i64, Setback> {
    let silent = || {
        Setback::Temporary(
            Code::Timeout.error(format!("The leader of {NAME} does not respond. Try again.")),
        )
    };
    let asking = timeout(REQUEST_TIMEOUT, client.offsets(NAME, &[0], position, false));
    let offsets = asking.await.map_err(|_| silent())??;
    offsets.get(&0).copied().ok_or_else(silent)
}

async fn fetch(client: &Client, offset: i64) -> Result<Fetched, Setback> {
    let config = ConsumerConfig::default();
    let at = FetchAt {
        partition: 0,
        offset,
        max_bytes: config.partition_max_bytes,
    };
    match client
        .fetch_once(NAME, &[at], &config, REQUEST_TIMEOUT)
        .await
        .pop()
    {
        Some(result) => result.map_err(|error| Setback::from(&*error)),
        None => Err(Setback::Final(
            Code::Store.error(format!("The topic {NAME} has no partition.")),
        )),
    }
}

fn apply(mut view: View, fetched: &Fetched, metrics: &Metrics) -> Result<View, ClientError> {
    let mut skipped = 0;
    for record in fetched.records(NAME) {
        let record = record?;
        let key = record.key.as_deref().unwrap_or_default();
        if let Err(damage) = view.state.read(record.offset, key, record.value.as_deref()) {
            metrics.skipped_records.inc();
            skipped += 1;
            if skipped <= MAX_LOGGED_RECORDS {
                let reason: String = damage.to_string().escape_debug().take(300).collect();
                tracing::warn!(
                    event = "schema_record_skipped",
                    offset = record.offset,
                    reason,
                    "a record of _schemas cannot be read"
                );
            }
        }
    }
    view.end = fetched.next_offset();
    Ok(view)
}
