//! Searches the partitions of one request for a key, within limits of time and bytes.
//!
//! *A search covers only offsets that were readable when the request arrived, and its result counts only if this node has led the
//! partition in one epoch throughout.* Other nodes confirm that epoch while the search runs, so the result includes every record that
//! any leader had committed by then.

use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use dlog_broker_node::partitions::{HostedTopic, Partition, ServedBy, Waiting};
use dlog_broker_uploads::{ReadRequest, RecordRead, Remote, read_records};
pub use dlog_key_index::{Match, Query};
use dlog_key_index::{Search, Source, Step};
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::topic::has_key_index;
use dlog_protocol::key_search::SearchProgress;
use dlog_storage::{Committed, Log, ReadLimit, StorageError};
use futures_util::future::join;
use kafka_protocol::ResponseError;
use tokio::time::{Instant, timeout_at};

use crate::reads::read::refusal;
use crate::reads::wanted::Wanted;
use crate::state::HostState;

/// A request stops searching after this time.
const SEARCH_TIME: Duration = Duration::from_millis(250);

/// The least share of a partition in the bytes that a request may read.
const MIN_SHARE_BYTES: u64 = 4 << 20;

/// The size limit of the records of a response, and of those of one partition. Each is exceeded by at most the next one.
const MAX_RESPONSE_BYTES: usize = 8 << 20;

/// The result for a partition.
#[derive(Debug)]
pub struct Searched {
    pub matches: Vec<Match>,
    pub progress: SearchProgress,
    /// The log start offset at the end of the search.
    pub log_start: i64,
    /// The ends of the log when the request arrived.
    pub last_stable: i64,
    pub high_watermark: i64,
    pub topic: Arc<HostedTopic>,
}

/// The search of one partition.
#[derive(Debug)]
pub struct PartitionSearch {
    topic: Arc<HostedTopic>,
    partition: Arc<Partition>,
    leader_epoch: i32,
    last_stable: i64,
    high_watermark: i64,
    unindexed_bytes: Option<u64>,
    search: Search,
    /// The offsets that were left to search at first.
    offsets: Range<i64>,
    /// The result of the last step; `None` before the first one.
    last_step: Option<Result<Step, ResponseError>>,
}

/// The bytes that a request may still read from logs, and add to its response.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    pub read_bytes: u64,
    pub response_bytes: usize,
}

/// The searches of a request, or the reasons why they cannot begin.
pub type Searches = Vec<Result<PartitionSearch, ResponseError>>;

impl PartitionSearch {
    /// Fixes the offsets to search: those from the fetch offset up to `end` that a consumer can read now.
    ///
    /// # Errors
    /// If this node does not lead the partition, or may not know its high watermark yet.
    pub fn new(
        state: &HostState,
        query: &Arc<Query>,
        wanted: &Wanted,
        end: i64,
    ) -> Result<Self, ResponseError> {
        let (topic, partition) = state.find_partition(wanted.topic.as_ref(), wanted.index)?;
        let leader_epoch = partition.leader_epoch();
        partition.check_readable(wanted.current_leader_epoch, ServedBy::Leader)?;
        if !partition.is_settled() {
            return Err(ResponseError::OffsetNotAvailable);
        }
        let log = partition.log()?;
        let (last_stable, high_watermark) = (log.last_stable_offset(), log.high_watermark());
        let end = end.min(if query.includes_aborted {
            high_watermark
        } else {
            last_stable
        });
        let offsets = wanted.offset.max(log.log_start_offset())..end.max(0);
        let index = state.key_indexes.of(&partition);
        let is_enabled = || {
            let image = state.image();
            image
                .topic_by_id(topic.id)
                .is_some_and(|it| has_key_index(&it.configs))
        };
        let unindexed_bytes = match &index {
            Some(index) => Some(index.unindexed_bytes),
            None => is_enabled().then(|| log.size_bytes()),
        };
        let max_bytes = wanted.max_bytes.min(MAX_RESPONSE_BYTES);
        let search = Search::new(query.clone(), (log, index), offsets, max_bytes);
        Ok(Self {
            offsets: search.rest(),
            topic,
            partition,
            leader_epoch,
            last_stable,
            high_watermark,
            unindexed_bytes,
            search,
            last_step: None,
        })
    }

    fn has_progressed(&self) -> bool {
        self.search.rest() != self.offsets
    }

    fn is_pending(&self) -> bool {
        self.last_step == Some(Ok(Step::Pending))
    }

    /// Searches until `may_stop` allows it, but at least until the range has shrunk. `may_stop` gets the bytes that were read.
    fn advance(&mut self, state: &HostState, may_stop: impl Fn(u64) -> bool) {
        let before = self.search.read_bytes;
        loop {
            let step = self.step(state);
            self.last_step = Some(step);
            if step != Ok(Step::Continues)
                || (self.has_progressed() && may_stop(self.search.read_bytes - before))
            {
                return;
            }
        }
    }

    fn step(&mut self, state: &HostState) -> Result<Step, ResponseError> {
        let log = self.partition.log()?;
        let mut source = PartitionSource {
            partition: &self.partition,
            log,
            remote: &state.remote,
            last_stable: self.last_stable,
            last_offset: self.search.rest().end - 1,
            read_offset: self.search.rest().start,
        };
        let failure = match self.search.step(&*state.env.disk, &mut source) {
            Ok(step) => return Ok(step),
            Err(failure) => failure,
        };
        if self.search.rest().start < log.log_start_offset() {
            self.search.skip_to(log.log_start_offset());
            return Ok(Step::Continues);
        }
        let error = match failure {
            Failure::Refused(error) => return Err(error),
            Failure::Search(dlog_key_index::Error::Malformed { .. }) => {
                return Err(ResponseError::InvalidRecord);
            }
            Failure::Search(dlog_key_index::Error::Log(error)) => error,
            Failure::Search(dlog_key_index::Error::Io(source)) => StorageError::Io {
                operation: "read",
                path: log.dir().to_owned(),
                source,
            },
            Failure::Search(error @ dlog_key_index::Error::Batch { offset, .. }) => {
                let damaged = StorageError::Damaged {
                    path: log.dir().to_owned(),
                    position: 0,
                    reason: error.to_string(),
                };
                return Err(refusal(&self.topic, &self.partition, offset, &damaged));
            }
        };
        Err(refusal(
            &self.topic,
            &self.partition,
            source.read_offset,
            &error,
        ))
    }

    /// The result. An error is returned only if the search has not progressed; otherwise the next request meets it.
    ///
    /// # Errors
    /// If the records cannot be read, or this node no longer leads the partition.
    pub fn finish(self, image: &MetadataImage) -> Result<Searched, ResponseError> {
        if let (Some(Err(error)), false) = (self.last_step, self.has_progressed()) {
            return Err(error);
        }
        let log = self.partition.log()?;
        let aborted = self.search.matches.iter().filter(|it| it.is_aborted);
        let topic = image.topic_by_id(self.topic.id);
        let progress = SearchProgress {
            partition_count: topic.and_then(|it| it.partitions.len().try_into().ok()),
            rest: self.search.rest(),
            reached_ms: self.search.reached_ms,
            compacted_before: log.holes_before(),
            read_bytes: self.search.read_bytes as i64,
            log_bytes: log.size_bytes() as i64,
            unindexed_bytes: self.unindexed_bytes.map(|it| it as i64),
            aborted: aborted.map(|it| it.offset).collect(),
        };
        let log_start = log.log_start_offset();
        // This comes last, so that nothing stems from a later epoch.
        self.partition.check_leader(self.leader_epoch)?;
        Ok(Searched {
            matches: self.search.matches,
            progress,
            log_start,
            last_stable: self.last_stable,
            high_watermark: self.high_watermark,
            topic: self.topic,
        })
    }
}

/// Runs the searches of a request, and fails those whose leader epoch is not confirmed. Returns them with the time that they took
/// on a thread.
pub async fn run(
    state: &Arc<HostState>,
    searches: Searches,
    budget: Budget,
) -> (Searches, Duration) {
    let begun = searches.iter().flatten();
    let claims = Vec::from_iter(begun.map(|it| it.partition.claim(it.leader_epoch)));
    let confirming = state.replication.confirm(&claims);
    let (confirmed, (mut searches, thread_time)) =
        join(confirming, search_all(state, searches, budget)).await;
    for (search, is_confirmed) in searches.iter_mut().filter(|it| it.is_ok()).zip(confirmed) {
        if !is_confirmed {
            *search = Err(ResponseError::NotLeaderOrFollower);
        }
    }
    (searches, thread_time)
}

async fn search_all(
    state: &Arc<HostState>,
    mut searches: Searches,
    mut budget: Budget,
) -> (Searches, Duration) {
    budget.response_bytes = budget.response_bytes.min(MAX_RESPONSE_BYTES);
    let (deadline, waiting) = (Instant::now() + SEARCH_TIME, Waiting::default());
    let (mut thread_time, mut has_joined) = (Duration::ZERO, false);
    loop {
        // The semaphore is never closed.
        let permit = state.key_indexes.searches.clone().acquire_owned().await;
        let (host, time_left) = (state.clone(), SEARCH_TIME.saturating_sub(thread_time));
        let searching = state.spawn_blocking(move || {
            let began = host.env.threads.now();
            let elapsed = || host.env.threads.now().saturating_sub(began);
            advance_all(&host, &mut searches, &mut budget, || elapsed() >= time_left);
            drop(permit);
            (searches, budget, elapsed())
        });
        let took;
        (searches, budget, took) = match searching
            .await
            .map_err(tokio::task::JoinError::try_into_panic)
        {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // Only a runtime that is shutting down drops blocking work.
            Err(Err(_)) => std::future::pending().await,
        };
        thread_time += took;
        let pending = pending_partitions(&searches);
        if pending.is_empty() || budget.is_spent() || Instant::now() >= deadline {
            return (searches, thread_time);
        }
        // The end of a download wakes only those that joined before they looked.
        if has_joined && timeout_at(deadline, waiting.changed()).await.is_err() {
            return (searches, thread_time);
        }
        pending.iter().for_each(|it| waiting.join(it));
        has_joined = true;
    }
}

/// The partitions whose searches wait for a download.
fn pending_partitions(searches: &Searches) -> Vec<Arc<Partition>> {
    let pending = searches.iter().flatten().filter(|it| it.is_pending());
    pending.map(|it| it.partition.clone()).collect()
}

impl Budget {
    fn is_spent(self) -> bool {
        self.read_bytes == 0 || self.response_bytes == 0
    }
}

/// Advances the searches that have not begun or wait for a download, in the order of the request.
fn advance_all(
    state: &HostState,
    searches: &mut Searches,
    budget: &mut Budget,
    is_late: impl Fn() -> bool,
) {
    let is_due = |it: &&mut PartitionSearch| it.last_step.is_none() || it.is_pending();
    let mut due: Vec<_> = searches.iter_mut().flatten().filter(is_due).collect();
    let (count, mut has_progressed) = (due.len(), false);
    for (at, partition) in due.iter_mut().enumerate() {
        if budget.is_spent() || (has_progressed && is_late()) {
            return;
        }
        let share_bytes = (budget.read_bytes / (count - at) as u64)
            .max(MIN_SHARE_BYTES)
            .min(budget.read_bytes);
        let (read_before, matches_before) =
            (partition.search.read_bytes, partition.search.matches.len());
        partition.advance(state, |read_bytes| read_bytes >= share_bytes || is_late());
        let found = partition.search.matches[matches_before..].iter();
        budget.response_bytes = budget
            .response_bytes
            .saturating_sub(found.map(|it| it.batch.len()).sum());
        budget.read_bytes = budget
            .read_bytes
            .saturating_sub(partition.search.read_bytes - read_before);
        has_progressed |= partition.has_progressed();
    }
}

/// The reason why a step has failed.
enum Failure {
    Search(dlog_key_index::Error),
    /// The offloaded records are not available.
    Refused(ResponseError),
}

impl From<dlog_key_index::Error> for Failure {
    fn from(error: dlog_key_index::Error) -> Self {
        Self::Search(error)
    }
}

/// The records of a partition, on the disk or in object storage.
struct PartitionSource<'a> {
    partition: &'a Arc<Partition>,
    log: &'a Log,
    remote: &'a Remote,
    last_stable: i64,
    /// The last offset of the search.
    last_offset: i64,
    /// The offset of the last read.
    read_offset: i64,
}

impl PartitionSource<'_> {
    /// Whether the rest of the search has a batch. A consumer that cannot read it yet waits, so the search must not skip it.
    fn has_batch(&self, offset: i64) -> Result<bool, dlog_key_index::Error> {
        let next = self
            .log
            .read_range(offset, 0, ReadLimit::End)
            .map_err(dlog_key_index::Error::Log)?;
        Ok(!next.is_empty() && next.base_offset <= self.last_offset)
    }
}

impl Source for PartitionSource<'_> {
    type Error = Failure;

    fn read(&mut self, offset: i64, max_bytes: usize) -> Result<Poll<Committed>, Failure> {
        self.read_offset = offset;
        let from_disk = |offset: i64| {
            let stable = self.log.read_committed(offset, max_bytes)?;
            if !stable.records.is_empty() || self.last_offset < self.last_stable {
                return Ok(stable);
            }
            Ok(Committed {
                records: self
                    .log
                    .read_range(offset, max_bytes, ReadLimit::Acknowledged)?,
                aborted: Vec::new(),
            })
        };
        let request = ReadRequest {
            offset,
            last_offset: self.last_offset,
            max_bytes,
            is_first: true,
        };
        match read_records(Some(self.remote), self.partition, request, from_disk)
            .map_err(Failure::Refused)?
        {
            RecordRead::Disk(from, read) => {
                let read = read.map_err(dlog_key_index::Error::Log)?;
                if read.records.is_empty() && self.has_batch(from)? {
                    return Err(Failure::Refused(ResponseError::OffsetNotAvailable));
                }
                Ok(Poll::Ready(read))
            }
            RecordRead::Store(read) => Ok(Poll::Ready(read)),
            RecordRead::Loading => Ok(Poll::Pending),
        }
    }
}
