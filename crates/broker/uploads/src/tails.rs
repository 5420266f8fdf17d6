//! Writes the newest records of all led partitions into one object, or into several if they are many.
//!
//! *A tail end moves only after the store has confirmed the object. A failed attempt is repeated under the next number.*

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dlog_remote::{Periods, Tail, TailEnd, TailEntry, object};
use dlog_storage::planted::{Fault, is_planted};
use futures_util::{StreamExt, stream};

use super::led::Led;
use super::{Failed, Remote, Session, blocking, complete, periods, read, sleep_ms};

/// The name of the problems of tails.
pub(super) const WORK: &str = "tails";

/// Number of objects that are uploaded at a time.
const PARALLEL_OBJECTS: usize = 3;

/// The size of the buffer, divided by this, is the largest size of an object.
const OBJECTS_PER_BUFFER: u64 = 8;

/// Records that wait for a tail.
struct Waiting {
    led: Arc<Led>,
    lineage: u32,
    offsets: Range<i64>,
}

/// The batches of one object, and its entries with their partitions.
#[derive(Default)]
struct Filled {
    body: Vec<u8>,
    entries: Vec<(Arc<Led>, TailEntry)>,
}

/// Never returns.
pub(super) async fn run(remote: &Arc<Remote>, session: &Session) {
    let (mut tried_ms, mut written_ms) = (None::<i64>, None::<i64>);
    let mut all_ends_ms = remote.node.monotonic_ms();
    loop {
        let (periods, now_ms) = (periods(&remote.node), remote.node.monotonic_ms());
        let wait_ms = tried_ms.map_or(0, |ms| ms + periods.tail_ms - now_ms);
        if wait_ms > 0 || !session.is_writable(remote) {
            sleep_ms(if wait_ms > 0 {
                wait_ms.min(periods.tick_ms())
            } else {
                periods.tick_ms()
            })
            .await;
            continue;
        }
        tried_ms = Some(now_ms);
        let answered = session.answers.load(Ordering::Acquire);
        let waiting = waiting(remote, session, now_ms);
        let complete_ms = complete::until_ms(remote, session);
        let is_silent = written_ms
            .is_none_or(|ms| now_ms - ms + periods.tail_ms / 2 >= periods.sign_of_life_ms());
        let is_withdrawn = complete_ms.is_none();
        if waiting.is_empty() && answered && !is_silent && !is_withdrawn {
            continue;
        }
        let has_all_ends = now_ms - all_ends_ms >= periods.all_ends_ms();
        let ends = if has_all_ends {
            session.tail_ends()
        } else {
            session.tail_ends_beyond_segments()
        };
        let written = write(remote, session, &periods, (waiting, ends), complete_ms).await;
        let answers = remote.note(WORK, written).is_some();
        if answers && has_all_ends {
            all_ends_ms = now_ms;
        }
        // A tail that promises nothing is soon followed by another one.
        written_ms = (answers && complete_ms.is_some()).then_some(now_ms);
        session.answers.store(answers, Ordering::Release);
        if answers && !answered {
            // The store is back. Changes need not wait for the end of their pauses.
            session
                .all_led()
                .iter()
                .for_each(|led| led.state.lock().not_before_ms = now_ms);
        }
    }
}

/// Writes the waiting records, also those of busy partitions.
pub(super) async fn write_last(remote: &Arc<Remote>, session: &Session) {
    let periods = periods(&remote.node);
    let waiting = waiting(
        remote,
        session,
        remote.node.monotonic_ms() + periods.busy_wait_ms(),
    );
    if !waiting.is_empty() {
        let complete_ms = complete::until_ms(remote, session);
        let ends = session.tail_ends_beyond_segments();
        // The records are in the logs, and the next leader copies them.
        let _ = write(remote, session, &periods, (waiting, ends), complete_ms).await;
    }
}

/// The records that wait for a tail at this time.
fn waiting(remote: &Remote, session: &Session, at_ms: i64) -> VecDeque<Waiting> {
    let (limits, now_ms) = (session.limits(remote), remote.node.monotonic_ms());
    let waiting = session.all_led().into_iter().filter_map(|led| {
        led.observe(now_ms);
        if is_planted(Fault::MissingTail) && led.epoch > 0 {
            return None;
        }
        let (lineage, offsets) = led.state.lock().progress.next_tail(&limits, at_ms)?;
        Some(Waiting {
            led,
            lineage,
            offsets,
        })
    });
    waiting.collect()
}

/// `complete_ms` is the monotonic time until which the store has all records, if that is known.
async fn write(
    remote: &Arc<Remote>,
    session: &Session,
    periods: &Periods,
    (waiting, ends): (VecDeque<Waiting>, Vec<TailEnd>),
    complete_ms: Option<i64>,
) -> Result<(), Failed> {
    let store_ahead_ms = session.now_ms(&remote.node) - remote.node.monotonic_ms();
    let complete_until_ms = complete_ms.map_or(0, |ms| ms + store_ahead_ms);
    let max_bytes = (session.buffer_bytes / OBJECTS_PER_BUFFER) as usize;
    let filled = stream::unfold(Some(waiting), |waiting| async move {
        let mut waiting = waiting?;
        let filled = blocking(&remote.node, move || {
            Ok((fill(&mut waiting, max_bytes), waiting))
        })
        .await
        .ok()?;
        Some((filled.0, Some(filled.1).filter(|rest| !rest.is_empty())))
    });
    // Only the first object of a round has the ends.
    let ends = stream::iter([ends]).chain(stream::repeat(Vec::new()));
    let uploads = filled
        .zip(ends)
        .boxed()
        .map(|(Filled { body, entries }, ends)| async move {
            let footer = Tail {
                node: remote.node.node_id(),
                complete_until_ms,
                next_within_ms: periods.sign_of_life_ms(),
                backup_life_ms: Some(periods.backup_life_ms()),
                entries: entries.iter().map(|(_, entry)| entry.clone()).collect(),
                ends,
            };
            let object = blocking(&remote.node, move || Ok(object::seal(body, &footer))).await?;
            let number = session.next_tail.fetch_add(1, Ordering::Relaxed);
            let name = session
                .prompt
                .names
                .tail(remote.node.node_id(), session.run, number);
            session.prompt.put_once(&name, object.into()).await?;
            Ok::<_, Failed>(entries)
        });
    let mut uploads = uploads.buffered(PARALLEL_OBJECTS).boxed();
    while let Some(entries) = uploads.next().await {
        for (led, entry) in entries? {
            led.state
                .lock()
                .progress
                .note_tail(entry.lineage, &entry.offsets);
            remote.note_own_marks(&led);
        }
    }
    Ok(())
}

/// Takes waiting records until an object is full. Waits for the disk.
fn fill(waiting: &mut VecDeque<Waiting>, max_bytes: usize) -> Filled {
    let mut filled = Filled::default();
    while let Some(mut next) = waiting.pop_front() {
        let (begin, from) = (filled.body.len(), next.offsets.start);
        match read_entries(&next, max_bytes, &mut filled.body) {
            Ok(entries) => {
                next.offsets.start = entries.last().map_or(from, |last| last.offsets.end);
                filled
                    .entries
                    .extend(entries.into_iter().map(|entry| (next.led.clone(), entry)));
                // Even an empty object took nothing, if no batch has these offsets.
                if !next.offsets.is_empty() && !filled.body.is_empty() {
                    waiting.push_front(next);
                    break;
                }
            }
            // A change of the manifest handles the cause, or reports it. The other partitions go on.
            Err(_) => {
                filled.body.truncate(begin);
                // If the records were merely deleted, no segment has to be uploaded.
                if from >= next.led.log.log_start_offset() {
                    next.led.state.lock().progress.need(next.offsets.end);
                }
            }
        }
    }
    filled
}

/// Appends batches to a body, and returns one entry for each of their leader epochs.
fn read_entries(
    waiting: &Waiting,
    max_bytes: usize,
    body: &mut Vec<u8>,
) -> Result<Vec<TailEntry>, Failed> {
    let Waiting {
        led,
        lineage,
        offsets,
    } = waiting;
    let mut entries: Vec<TailEntry> = Vec::new();
    read::batches(led, offsets.clone(), max_bytes, body, |header, place| {
        let (epoch, end) = (header.partition_leader_epoch, header.next_offset());
        match entries.last_mut() {
            Some(last) if last.epoch == epoch => {
                (last.offsets.end, last.bytes.end) = (end, place.end as u64);
            }
            last => {
                let from = last.map_or(offsets.start, |last| last.offsets.end);
                let bytes = place.start as u64..place.end as u64;
                entries.push(TailEntry {
                    id: led.id(),
                    lineage: *lineage,
                    epoch,
                    offsets: from..end,
                    bytes,
                    crc32c: 0,
                });
            }
        }
    })?;
    if read::facts(led).has_passed(offsets.start) {
        return Err(Failed::Changed);
    }
    for entry in &mut entries {
        entry.crc32c = dlog_storage::record::crc32c(
            &body[entry.bytes.start as usize..entry.bytes.end as usize],
        );
    }
    Ok(entries)
}
