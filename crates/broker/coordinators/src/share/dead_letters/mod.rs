//! Writes the dead letters of share groups (KIP-1191).
//!
//! The leader of a share-partition sends them as a producer with `acks=all`, so they pass all checks of their topic. *A letter that
//! fails is tried again until it is written, or until the group has no dead letter topic.*
//!
//! * `originals` reads the records, `letter` makes their letters, and `round` chooses those of one request.
//! * `reasons` keeps the texts that members send with their rejections.
//! * `destination` checks the topic, and sends the letters. `automatic` has the settings of the topics that no user has configured.
//! * `resume` finds letters that wait for a leader without members.

pub(crate) mod automatic;
mod destination;
mod letter;
mod originals;
mod reasons;
mod resume;
mod round;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dlog_env::Net;
use dlog_env::task::BoxFuture;
use dlog_share::Events;
use dlog_storage::planted::{Fault, is_planted};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use self::destination::{Destination, Refusal, Sender};
pub(super) use self::originals::{Original, Originals};
pub(super) use self::reasons::RejectReasons;
pub use self::resume::resume_here;
use self::round::Entry;
use super::SharePart;
use crate::state::CoordinatorState;

/// The first and the longest pause after a failed attempt.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// The most requests with letters to other nodes. Writes of the state and markers of transactions use the same lanes.
const MAX_LANES: usize = 16;

/// The share-partitions that need a writer for their letters.
pub(super) struct LetterWriters {
    new: Mutex<Vec<Arc<SharePart>>>,
    added: Notify,
    lanes: Semaphore,
}

impl Default for LetterWriters {
    fn default() -> Self {
        Self {
            new: Mutex::default(),
            added: Notify::new(),
            lanes: Semaphore::new(MAX_LANES),
        }
    }
}

impl LetterWriters {
    pub(super) fn begin(&self, part: Arc<SharePart>) {
        self.new.lock().push(part);
        self.added.notify_one();
    }
}

/// Writes the letters of this node until it stops. `inside` leads to this node without its peer port.
pub fn run(state: Arc<CoordinatorState>, inside: Option<(Net, String)>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let writing = async {
            let (queue, mut writers) = (&state.share.letters, FuturesUnordered::new());
            loop {
                for part in std::mem::take(&mut *queue.new.lock()) {
                    writers.push(Box::pin(write_all(&state, inside.as_ref(), part)));
                }
                tokio::select! {
                    biased;
                    () = queue.added.notified() => {}
                    Some(()) = writers.next() => {}
                }
            }
        };
        tokio::select! {
            biased;
            () = state.stopping.cancelled() => {}
            () = writing => {}
            () = resume::watch(&state) => {}
        }
    })
}

/// Writes the letters of one share-partition until none is left.
async fn write_all(
    state: &Arc<CoordinatorState>,
    inside: Option<&(Net, String)>,
    part: Arc<SharePart>,
) {
    let (mut sender, mut pause) = (Sender::new(state, inside), PAUSES.0);
    loop {
        let error = write_round(state, &mut sender, &part).await.err();
        if let Some(error) = error
            .as_ref()
            .filter(|it| Some(*it) != part.letter_error().as_ref())
        {
            let (group, partition) = (&part.key().group, part.partition());
            tracing::warn!(event = "dead_letters_failed", %group, topic = %partition.topic, partition = partition.index, error, "dead letters cannot be written; their records stay unfinished");
        }
        let has_failed = error.is_some();
        if !part.note_letters(error) {
            return;
        }
        if has_failed {
            tokio::time::sleep(pause).await;
            part.retire_if_replaced(state).await;
        }
        pause = if has_failed {
            (pause * 2).min(PAUSES.1)
        } else {
            PAUSES.0
        };
    }
}

/// Writes the oldest letters. An error has the reason for an operator.
async fn write_round(
    state: &Arc<CoordinatorState>,
    sender: &mut Sender<'_>,
    part: &Arc<SharePart>,
) -> Result<(), String> {
    let settings = state.queue_settings(&part.key().group);
    let source = part.partition();
    let Some(target) = settings.target_for(&source.topic, source.topic_id) else {
        return give_up(state, part).await;
    };
    let destination = Destination::find(state, &target, source.index).await?;
    let reading = (
        state.clone(),
        part.clone(),
        settings.clone(),
        destination.max_bytes,
    );
    let entries =
        state.run_blocking(move || round::next(&reading.0, &reading.1, &reading.2, reading.3));
    let mut entries = entries.await.unwrap_or(Ok(Vec::new()))?;
    if entries.is_empty() {
        // The first record is being downloaded.
        tokio::time::sleep(PAUSES.0).await;
    }
    if is_planted(Fault::ArchiveBeforeLetter) {
        archive(state, part, &entries);
    }
    let (mut left, mut count) = (&mut entries[..], usize::MAX);
    while !left.is_empty() {
        count = count.min(left.len());
        match sender.send(&destination, &left[..count]).await {
            Ok(()) => {
                let (written, rest) = left.split_at_mut(count);
                count_letters(state, part, written, target.copies);
                archive(state, part, written);
                left = rest;
            }
            Err(Refusal::Content { named, reason }) => {
                count = round::after_refusal(&mut left[..count], &named).ok_or(reason)?;
            }
            Err(Refusal::Other(reason)) => return Err(reason),
        }
    }
    Ok(())
}

fn archive(state: &Arc<CoordinatorState>, part: &Arc<SharePart>, entries: &[Entry]) {
    part.step(state, |core, _| {
        entries
            .iter()
            .for_each(|it| core.archive(it.first, it.last));
    });
    let mut reasons = part.reject_reasons.lock();
    entries.iter().for_each(|it| reasons.remove(it.first));
}

fn count_letters(
    state: &CoordinatorState,
    part: &SharePart,
    written: &[Entry],
    wants_copies: bool,
) {
    let (counters, mut events) = (&state.share.counters, Events::default());
    for letter in written.iter().filter_map(|it| it.letter.as_ref()) {
        events.dead_letters += 1;
        counters.letters.fetch_add(1, Ordering::Relaxed);
        if wants_copies && !letter.has_copy() {
            counters
                .letters_without_copy
                .fetch_add(1, Ordering::Relaxed);
        }
    }
    part.record_events(state, events, state.monotonic_ms());
}

/// Finishes the records without letters, if the newest metadata confirm that the group has no topic for them.
async fn give_up(state: &Arc<CoordinatorState>, part: &Arc<SharePart>) -> Result<(), String> {
    if !state.cluster.catch_up().await {
        return Err("no controller confirms the settings of the group".to_owned());
    }
    let records = part.step(state, |core, now| {
        let letters = core.letters().filter(|_| !now.rules.has_dead_letters);
        let letters = Vec::from_iter(letters);
        letters
            .iter()
            .for_each(|it| core.archive(it.first, it.last));
        letters
            .iter()
            .map(|it| it.last.abs_diff(it.first) + 1)
            .sum::<u64>()
    });
    if let Some(records) = records.filter(|records| *records > 0) {
        state
            .share
            .counters
            .letters_given_up
            .fetch_add(records, Ordering::Relaxed);
        let mut events = Events::default();
        events.discarded = i64::try_from(records).unwrap_or(i64::MAX);
        part.record_events(state, events, state.monotonic_ms());
        let (group, partition) = (&part.key().group, part.partition());
        tracing::warn!(event = "dead_letters_given_up", %group, topic = %partition.topic, partition = partition.index, records, "dead letters were discarded, because their group no longer has a dead-letter topic");
    }
    Ok(())
}
