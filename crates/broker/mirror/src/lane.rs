//! The copy of one partition in one leader epoch: what it fetches next, and what an answer does to its log.
//!
//! A lane *doubts* its source at its start, after each error, and after each change of the leader there. It then waits for
//! newer metadata, which have the id of the topic, and fetches its last offset again to compare the records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_broker_hosting::HostState;
use dlog_broker_node::partitions::Partition;
use dlog_broker_node::partitions::filler::is_at_epoch_start;
use dlog_storage::record::Batch;
use dlog_storage::{AppendMode, Log, ReadLimit, StorageError};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::batches::{Answered, Fault};
use super::gap::Gap;
use super::leader::{Slot, filling};

/// After this time without an answer, the source may have replaced the topic unnoticed.
const MAX_SILENCE: Duration = Duration::from_secs(30);

/// The pause after an error that does not end by itself.
const LONG_PAUSE: Duration = Duration::from_secs(1);

/// The pause after an error that only new settings of the source end. Each attempt fetches the same large batch.
const SETTINGS_PAUSE: Duration = Duration::from_secs(15);

/// After this time of empty answers below its high watermark, the source has no batch for those offsets.
const MAX_EMPTY: Duration = Duration::from_secs(3);

/// The status of a lane that reads ahead for a [`Gap`].
const SEARCHING: &str = "the source has deleted records of open transactions before they were copied: the copy waits for the end of these transactions";

/// The pause of a lane that cannot fill a [`Gap`] yet.
const GAP_PAUSE: Duration = Duration::from_millis(50);

/// The answer of the source for one partition.
pub(super) enum Outcome {
    Records {
        bytes: Bytes,
        start: i64,
        high_watermark: i64,
    },
    /// The source has no batch from the fetch offset up to this high watermark.
    NoBatch {
        start: i64,
        high_watermark: i64,
    },
    /// The fetch offset is outside of this start and high watermark.
    OutOfRange {
        start: i64,
        high_watermark: i64,
    },
    Refused(ResponseError),
    /// The answer lacks the partition. A broker that throttles its client answers so.
    Skipped,
    /// The request has failed, for this reason.
    Failed(String),
}

/// Why a lane does not go on.
enum Setback {
    /// It tries again later.
    Wait(String),
    /// It tries again much later.
    WaitForSettings(String),
    /// It needs an operator.
    Stop(String),
}

impl From<Fault> for Setback {
    fn from(fault: Fault) -> Self {
        Self::Stop(fault.to_string())
    }
}

impl From<StorageError> for Setback {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::TooLarge { .. } => {
                Self::WaitForSettings(format!("{error}: raise segment.bytes at the source"))
            }
            _ => Self::Wait(error.to_string()),
        }
    }
}

pub(super) struct Lane {
    pub partition: Arc<Partition>,
    pub epoch: i32,
    /// The id of the topic at the source, or nil.
    pub source_id: Uuid,
    pub slot: Arc<Mutex<Slot>>,
    log: Arc<Log>,
    /// The time of the last reason for a doubt, until a comparison has ended it.
    pub doubt: Option<Instant>,
    /// The leader epoch at the source, in the last metadata.
    source_epoch: Option<i32>,
    /// The source's log start, and the time when it was seen. It is acted on after newer metadata.
    source_start: Option<(i64, Instant)>,
    /// The source has deleted the records before this offset.
    resume_at: i64,
    /// The deleted offsets after the end of the log, until they are filled. A doubt voids the search.
    gap: Option<Gap>,
    /// The end of the log before the last append.
    before_append: i64,
    /// A high watermark of the source that the log has not reached, and its time in Unix ms.
    goal: Option<(i64, i64)>,
    /// The fetch offset and the high watermark of the last answers, if they were empty, and the time of the first one.
    empty_since: Option<((i64, i64), Instant)>,
    answered_at: Instant,
    /// The time of its last records. The lane that has waited longest is first in a fetch, where any size fits.
    pub served_at: Instant,
    pub paused_until: Instant,
    /// The reason why it must stop.
    pub stop: Option<String>,
}

impl Lane {
    /// Returns `None` for a partition without a log.
    pub(super) fn new(
        partition: Arc<Partition>,
        source_id: Uuid,
        slot: Arc<Mutex<Slot>>,
    ) -> Option<Self> {
        let now = Instant::now();
        Some(Self {
            log: partition.log().ok()?.clone(),
            epoch: partition.leader_epoch(),
            partition,
            source_id,
            slot,
            doubt: Some(now),
            source_epoch: None,
            source_start: None,
            resume_at: 0,
            gap: None,
            before_append: 0,
            goal: None,
            empty_since: None,
            answered_at: now,
            served_at: now,
            paused_until: now,
            stop: None,
        })
    }

    /// Whether the replicas have kept up. The log is at most two appends ahead of them.
    pub(super) fn is_committed(&self) -> bool {
        self.log.high_watermark() >= self.before_append
    }

    /// Whether this node still leads in the epoch of the lane.
    pub(super) fn is_current(&self) -> bool {
        self.partition.leads() && self.partition.leader_epoch() == self.epoch
    }

    /// Pauses the lane, and shows the reason in the status.
    pub(super) fn wait_for(&mut self, reason: String) {
        self.set_back(&mut self.slot.clone().lock(), reason);
    }

    fn set_back(&mut self, slot: &mut Slot, reason: String) {
        (slot.problem, slot.agrees_in) = (Some(reason), None);
        (self.doubt, self.paused_until) = (Some(Instant::now()), Instant::now() + LONG_PAUSE);
    }

    /// Begins a doubt after a long silence.
    pub(super) fn check_silence(&mut self, now: Instant) {
        if self.doubt.is_none() && now - self.answered_at > MAX_SILENCE {
            self.doubt = Some(now);
        }
    }

    /// Begins a doubt if the source has a new leader epoch. No error shows an election between two fetches. `seen_at` is the time
    /// of the metadata.
    pub(super) fn check_epoch(&mut self, epoch: i32, seen_at: Instant) {
        if self
            .source_epoch
            .replace(epoch)
            .is_some_and(|before| before != epoch)
        {
            self.doubt.get_or_insert(seen_at);
        }
    }

    pub(super) fn fetch_offset(&self) -> i64 {
        let (start, end) = (self.log.local_start_offset(), self.log.log_end_offset());
        match self.doubt {
            Some(_) if start < end && self.resume_at < end => end - 1,
            // The source's log may start inside the first batch after the gap.
            None if let Some(offset) = self.gap.as_ref().and_then(Gap::search_offset) => {
                offset.max(self.resume_at)
            }
            _ => end.max(self.resume_at),
        }
    }

    /// Notes an answer that had room for a batch and has none, although the source ends later. Returns whether that has lasted.
    pub(super) fn note_empty(&mut self, asked: i64, high_watermark: i64) -> bool {
        let offsets = (asked, high_watermark);
        self.empty_since.take_if(|(before, _)| *before != offsets);
        let (_, since) = self.empty_since.get_or_insert((offsets, Instant::now()));
        since.elapsed() >= MAX_EMPTY
    }

    /// Whether [`Lane::follow_start`] has work, with metadata that were asked for at this time.
    pub(super) fn has_new_start(&self, confirmed_at: Instant) -> bool {
        self.source_start
            .is_some_and(|(_, seen_at)| seen_at < confirmed_at)
    }

    /// Deletes the records that the source has deleted. Waits for the disk.
    pub(super) fn follow_start(&mut self, state: &HostState) {
        let Some((start, _)) = self.source_start.take() else {
            return;
        };
        (self.resume_at, self.gap) = (self.resume_at.max(start), None);
        self.under_lock(state, |lane, _| Ok(lane.delete_before(lane.resume_at)?));
    }

    fn delete_before(&self, offset: i64) -> Result<(), StorageError> {
        // Until the log has passed the source's start, its records may be the only copy.
        let is_due = self.log.log_start_offset() < offset && offset <= self.log.high_watermark();
        if is_due && self.partition.may_delete_records() {
            debug_assert!(
                self.slot.is_locked(),
                "the lane deletes without the lock of a cut-over"
            );
            self.log.delete_records_before(offset)?;
            self.partition.notify_deletion();
        }
        Ok(())
    }

    /// Applies the answer to a fetch at the offset `asked`, which was sent at `sent_ms`. Waits for the disk.
    pub(super) fn take(
        &mut self,
        state: &HostState,
        (asked, sent_ms): (i64, i64),
        outcome: Outcome,
    ) {
        self.under_lock(state, |lane, slot| {
            slot.problem = None;
            lane.gap.take_if(|_| lane.doubt.is_some());
            match outcome {
                Outcome::Records {
                    bytes,
                    start,
                    high_watermark,
                } => {
                    slot.note_source_end(high_watermark, sent_ms);
                    if !bytes.is_empty() {
                        lane.empty_since = None;
                    }
                    let answered = Answered::read(bytes, asked, lane.log.log_end_offset())?;
                    lane.take_records(state, slot, &answered, high_watermark)?;
                    lane.note_answer(slot, (start, high_watermark), sent_ms);
                    Ok(())
                }
                Outcome::NoBatch {
                    start,
                    high_watermark,
                } => {
                    lane.take_no_batch(state, slot, high_watermark)?;
                    lane.note_answer(slot, (start, high_watermark), sent_ms);
                    Ok(())
                }
                Outcome::OutOfRange {
                    start,
                    high_watermark,
                } => {
                    slot.note_source_end(high_watermark, sent_ms);
                    lane.take_range(asked, start, high_watermark)
                }
                Outcome::Refused(error) if is_about_leaders(error) => {
                    lane.doubt = Some(Instant::now());
                    Ok(())
                }
                Outcome::Refused(ResponseError::TopicAuthorizationFailed) => Err(Setback::Wait(
                    "the mirror lacks the READ permission at the source".to_owned(),
                )),
                Outcome::Refused(error) => Err(Setback::Wait(format!(
                    "the source refuses the fetch: {}",
                    dlog_client::explain_code(error.code())
                ))),
                Outcome::Skipped => Ok(()),
                Outcome::Failed(reason) => Err(Setback::Wait(reason)),
            }
        });
    }

    /// Runs a step if the mirror may still change the log. A cut-over takes the same lock.
    fn under_lock(
        &mut self,
        state: &HostState,
        step: impl FnOnce(&mut Self, &mut Slot) -> Result<(), Setback>,
    ) {
        let slot = self.slot.clone();
        let mut slot = slot.lock();
        if !self.is_current() || !slot.may_append(&state.image(), self.partition.topic_id) {
            self.paused_until = Instant::now() + LONG_PAUSE;
            return;
        }
        match step(self, &mut slot) {
            Ok(()) => {}
            Err(Setback::Wait(reason)) => self.set_back(&mut slot, reason),
            Err(Setback::WaitForSettings(reason)) => {
                self.set_back(&mut slot, reason);
                self.paused_until = Instant::now() + SETTINGS_PAUSE;
            }
            Err(Setback::Stop(reason)) => self.stop = Some(reason),
        }
        slot.agrees_in = (self.doubt.is_none() && self.stop.is_none()).then_some(self.epoch);
    }

    fn take_range(&mut self, asked: i64, start: i64, high_watermark: i64) -> Result<(), Setback> {
        let (own_start, end) = (self.log.log_start_offset(), self.log.log_end_offset());
        if high_watermark < end {
            return Err(Setback::Stop(format!(
                "the source ends at offset {high_watermark}, and the copy at {end}, for example after an unclean election"
            )));
        }
        if start > end && own_start < end && self.source_id.is_nil() {
            return Err(Setback::Stop(format!(
                "the source begins at offset {start}, after the end of the copy, and has no topic id to show that it is the same topic"
            )));
        }
        // If the source has deleted exactly the records of the copy, nothing is left to compare.
        (self.doubt, self.answered_at) = (
            (start != end || asked >= start).then(Instant::now),
            Instant::now(),
        );
        if start > self.resume_at && asked < start {
            self.source_start = Some((start, self.doubt.unwrap_or(self.answered_at)));
        }
        Ok(())
    }

    /// Kafka's compaction can remove the last batch of a log. Without compaction, missing offsets are never skipped.
    fn take_no_batch(
        &mut self,
        state: &HostState,
        slot: &mut Slot,
        high_watermark: i64,
    ) -> Result<(), Setback> {
        let end = self.log.log_end_offset();
        if end < high_watermark && !self.log.config().cleanup.compact {
            slot.problem = Some(format!(
                "the source sends no batch for the offsets {end} to {high_watermark}: write one more record to the partition there"
            ));
            self.paused_until = Instant::now() + LONG_PAUSE;
            return Ok(());
        }
        let answered = Answered {
            empty_until: Some(high_watermark),
            ..Answered::default()
        };
        self.take_records(state, slot, &answered, high_watermark)
    }

    fn take_records(
        &mut self,
        state: &HostState,
        slot: &mut Slot,
        answered: &Answered,
        high_watermark: i64,
    ) -> Result<(), Setback> {
        let end = self.log.log_end_offset();
        if answered.skips_beyond(end.max(self.fetch_offset()), high_watermark) {
            return Err(Setback::Wait(format!(
                "the source has sent a damaged batch: it begins after the high watermark {high_watermark}"
            )));
        }
        if self.doubt.is_some() && self.fetch_offset() < end {
            if answered.is_empty() {
                // Other partitions have filled the answer, or a new leader has not raised its high watermark yet.
                let behind =
                    || format!("the source ends at offset {high_watermark}, and the copy at {end}");
                return if high_watermark < end {
                    Err(Setback::Wait(behind()))
                } else {
                    Ok(())
                };
            }
            self.last_batch()?
                .map_or(Ok(()), |last| answered.compare(&last))?;
        }
        (self.doubt, self.answered_at) = (None, Instant::now());
        if let Some(gap) = self.gap.as_mut().filter(|it| it.search_offset().is_some()) {
            gap.search(answered);
            slot.problem = gap.search_offset().map(|_| SEARCHING.to_owned());
            return Ok(());
        }
        let first = answered.new.first().map(|it| it.header().base_offset);
        let empty_until = answered
            .empty_until
            .or((high_watermark == self.resume_at).then_some(high_watermark));
        if let Some(next) = first
            .or(empty_until)
            .filter(|next| end < self.resume_at.min(*next))
            && !self.skip_deleted(state, slot, next)?
        {
            return Ok(());
        }
        if let Some(next) = empty_until.filter(|next| first.is_none() && end < *next) {
            filling(&self.log, self.epoch, state.now_ms(), |filler| {
                filler.skip_to(next)
            })?;
        }
        if first.is_some() {
            self.append(state, answered, high_watermark)?;
        }
        Ok(self.delete_before(self.resume_at)?)
    }

    fn last_batch(&self) -> Result<Option<Batch>, StorageError> {
        let slice = self.log.read_range(
            self.log.log_end_offset() - 1,
            i32::MAX as usize,
            ReadLimit::End,
        )?;
        let bytes = slice
            .to_bytes()
            .map_err(|error| StorageError::io("read", self.log.dir(), error));
        Ok(Batch::split_first(&mut bytes?)?)
    }

    /// Prepares for records at `next`, after offsets that the source has deleted before they were copied. Markers may be among
    /// those, so open transactions end here. Their records are about to be deleted too. Returns whether the log is ready.
    fn skip_deleted(
        &mut self,
        state: &HostState,
        slot: &mut Slot,
        next: i64,
    ) -> Result<bool, Setback> {
        let (end, open) = (self.log.log_end_offset(), self.log.open_transactions());
        let producers = || open.iter().map(|(id, ..)| *id);
        let gap = self.gap.take().unwrap_or_else(|| {
            let mut producer_ids = BTreeSet::new();
            producer_ids.extend(producers());
            Gap::new(end, next, producer_ids)
        });
        let leaves_open = !producers().all(|id| gap.aborts(id));
        let can_delete = self.log.high_watermark() >= end && self.partition.may_delete_records();
        if gap.search_offset().is_some() || leaves_open && !can_delete {
            (self.gap, self.paused_until) = (Some(gap), Instant::now() + GAP_PAUSE);
            return Ok(false);
        }
        if leaves_open {
            // The next marker of a producer may be that of a later transaction. It must not commit the old records.
            self.delete_before(end)?;
        }
        // A log that was never complete begins where the source does.
        if end > 0 || slot.complete_ms.is_some() {
            slot.missed = Some((slot.missed.map_or(end, |(start, _)| start), self.resume_at));
            let (topic, partition) = (&self.partition.topic, self.partition.index);
            tracing::warn!(event = "mirror_records_missed", %topic, partition, from = end, to = self.resume_at, "the source has deleted these offsets before they were copied");
        }
        filling(&self.log, self.epoch, state.now_ms(), |filler| {
            filler.abort_selected(0, |id| gap.aborts(id))
        })?;
        Ok(true)
    }

    fn append(
        &mut self,
        state: &HostState,
        answered: &Answered,
        high_watermark: i64,
    ) -> Result<(), Setback> {
        let mut malformed = None;
        let bytes = answered.to_append(|offset, error| {
            malformed.get_or_insert((offset, error));
        })?;
        if let Some((offset, error)) = malformed {
            let (topic, partition) = (&self.partition.topic, self.partition.index);
            tracing::warn!(event = "mirror_batch_malformed", %topic, partition, offset, %error, "the records of a source batch cannot be read; it is copied unchanged");
        }
        let end = self.log.log_end_offset();
        debug_assert!(
            self.doubt.is_none() && self.stop.is_none(),
            "the lane appends in doubt"
        );
        let admitted = state.guard.admit(state, bytes.len());
        let pause =
            admitted.map_err(|_| Setback::Wait("the disk is full: free up space".to_owned()))?;
        self.paused_until = Instant::now() + pause;
        if let Some(first) = answered.new.first().map(Batch::header)
            && end < first.base_offset
            && is_at_epoch_start(&self.log)
        {
            // In an empty log, the current time would delay the retention of old records.
            filling(&self.log, self.epoch, first.max_timestamp, |filler| {
                filler.skip_to(first.base_offset)
            })?;
        }
        if let Some(hole) = answered
            .last_hole(end)
            .filter(|hole| *hole > self.log.holes_before())
        {
            // Each call flushes, so one call covers all that the source may have compacted.
            let is_compacted = self.log.config().cleanup.compact;
            self.log.allow_holes_before(if is_compacted {
                hole.max(high_watermark)
            } else {
                hole
            })?;
        }
        let appended = self.log.append_batches(
            bytes,
            AppendMode::Mirror {
                leader_epoch: self.epoch,
            },
        )?;
        debug_assert_eq!(
            answered.new.last().map(|it| it.header().last_offset()),
            Some(appended.last_offset),
            "the records have other offsets than at the source"
        );
        (self.before_append, self.served_at) = (end, Instant::now());
        Ok(())
    }

    fn note_answer(&mut self, slot: &mut Slot, (start, high_watermark): (i64, i64), sent_ms: i64) {
        if self.doubt.is_some() {
            return;
        }
        self.note_progress(slot, high_watermark, sent_ms);
        if self.source_start.is_none() && start > self.resume_at.max(self.log.log_start_offset()) {
            self.source_start = Some((start, Instant::now()));
        }
    }

    fn note_progress(&mut self, slot: &mut Slot, high_watermark: i64, sent_ms: i64) {
        let end = self.log.log_end_offset();
        for (offset, time_ms) in self
            .goal
            .take()
            .into_iter()
            .chain([(high_watermark, sent_ms)])
        {
            if end < offset {
                self.goal = Some((offset, time_ms));
                return;
            }
            slot.complete_ms = Some(time_ms);
        }
    }
}

/// Whether newer metadata of the source end an error, or show why it lasts.
fn is_about_leaders(error: ResponseError) -> bool {
    use ResponseError as E;
    matches!(
        error,
        E::NotLeaderOrFollower
            | E::FencedLeaderEpoch
            | E::UnknownLeaderEpoch
            | E::OffsetNotAvailable
            | E::OffsetOutOfRange
            | E::UnknownTopicOrPartition
            | E::UnknownTopicId
            | E::InconsistentTopicId
            | E::LeaderNotAvailable
    )
}
