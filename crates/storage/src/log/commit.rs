//! The high watermark of a replicated log: records before it are on all in-sync replicas, and consumers may read them.
//!
//! The owner of the log sets the high watermark with [`LogCore::advance_high_watermark`]: on the leader from the reports of the
//! followers, on a follower from the answers of the leader. In a log without replicas, a record is committed when its flush
//! policy acknowledges it.
//!
//! Invariants: the high watermark never falls, unless a truncation removes records below it; it lies between two batches.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use super::ends::LogEnds;
use super::notifier::WaiterKey;
use super::places::BatchPlace;
use super::{Acknowledged, Appended, LogCore, LogEvent, LogPosition, Role};
use crate::config::FlushPolicy;
use crate::error::Result;
use crate::planted::{Fault, is_planted};
use crate::record::RecordError;
use crate::segment::SegmentList;

/// How many appends are remembered. When followers are further behind, the index is asked.
const MAX_PENDING: usize = 1024;

/// How far a replicated log is committed.
#[derive(Clone, Debug)]
pub(super) struct CommitMark {
    committed: LogPosition,
    /// The appends behind it. The high watermark moves on, and followers read, without a lookup.
    pending: VecDeque<PendingAppend>,
    /// Where the last stable offset stays until the high watermark reaches the second offset: after a start it is not
    /// known which of the transactions that ended before have an end marker that is not committed.
    unsettled: Option<(LogPosition, i64)>,
}

/// An append that is not committed.
#[derive(Clone, Copy, Debug)]
struct PendingAppend {
    end: LogPosition,
    /// Its first batch, if that is in the same segment as its end.
    first: Option<BatchPlace>,
}

impl CommitMark {
    /// The high watermark.
    pub(super) fn offset(&self) -> i64 {
        self.committed.offset
    }

    /// Notes an append that begins with the batch `first`, and ends at `end`.
    pub(super) fn note_append(&mut self, first: Option<BatchPlace>, end: LogPosition) {
        if self.pending.len() == MAX_PENDING {
            self.pending.pop_front();
        }
        self.pending.push_back(PendingAppend { end, first });
    }

    /// Where a batch ends at `offset`, if that is remembered.
    fn end_at(&self, offset: i64) -> Option<LogPosition> {
        let at = self.pending.partition_point(|it| it.end.offset < offset);
        let found = self.pending.get(at).map(|it| it.end);
        found.filter(|end| end.offset == offset)
    }

    /// The batch that begins at `offset` in this segment, if that is remembered.
    fn batch_at(&self, segment: i64, offset: i64) -> Option<BatchPlace> {
        let at = self.pending.partition_point(|it| it.end.offset <= offset);
        let append = self
            .pending
            .get(at)
            .filter(|it| it.end.segment == segment)?;
        append.first.filter(|batch| batch.base_offset == offset)
    }

    fn advance(&mut self, to: LogPosition) {
        if to.offset <= self.committed.offset {
            return;
        }
        self.committed = to;
        let done = self
            .pending
            .partition_point(|it| it.end.offset <= to.offset);
        self.pending.drain(..done);
        self.unsettled = self.unsettled.filter(|(_, until)| to.offset < *until);
    }

    /// Records that the log now ends at `end`, and that records from `first_cut` on were removed: all records if the log was
    /// reset.
    pub(super) fn truncate(&mut self, end: LogPosition, first_cut: i64) {
        self.pending.retain(|it| it.end.offset < first_cut);
        if self.committed.offset >= first_cut {
            self.committed = end;
        }
        if let Some((at, until)) = &mut self.unsettled {
            *until = end.offset.min(*until);
            self.unsettled = (self.committed.offset < *until).then_some((*at, *until));
        }
    }
}

impl LogEnds {
    /// The high watermark. `always` says that the flush policy is [`FlushPolicy::Always`].
    pub(super) fn acknowledged(&self, always: bool) -> LogPosition {
        match &self.commit {
            Some(commit) => commit.committed,
            None if always => self.durable,
            None => self.end,
        }
    }

    /// The batch that begins at `offset` in this segment, if it needs no lookup. Followers and consumers at the end ask for these.
    pub(super) fn remembered_batch(&self, segment: i64, offset: i64) -> Option<BatchPlace> {
        let uncommitted = self
            .commit
            .as_ref()
            .and_then(|commit| commit.batch_at(segment, offset));
        uncommitted.or_else(|| self.enrolled.as_ref()?.recent.find(segment, offset))
    }

    /// The position of a high watermark at `offset`, if it needs no lookup.
    fn remembered_end(&self, offset: i64) -> Option<LogPosition> {
        let commit = self.commit.as_ref().filter(|_| offset < self.end.offset);
        match commit {
            Some(commit) if offset <= commit.offset() => Some(commit.committed),
            Some(commit) => commit.end_at(offset),
            None => Some(self.end),
        }
    }

    /// Raises the high watermark of a replicated log.
    fn commit_to(&mut self, position: LogPosition) {
        if let Some(commit) = &mut self.commit {
            commit.advance(position);
            let high_watermark = commit.offset();
            self.forget_markers_before(high_watermark);
        }
    }

    /// The position that limits the last stable offset, apart from open transactions.
    pub(super) fn unsettled(&self) -> Option<LogPosition> {
        let commit = self.commit.as_ref()?;
        commit.unsettled.map(|(at, _)| at)
    }

    /// From here on records wait for other replicas. `committed` is what this log committed alone, or, after a start,
    /// `None`: then nothing above `start` is known to be committed.
    pub(super) fn replicate(&mut self, committed: Option<LogPosition>, start: LogPosition) {
        let end = self.end.offset;
        let unsettled = committed.is_none() && start.offset < end;
        self.commit.get_or_insert_with(|| CommitMark {
            committed: committed.unwrap_or(start),
            pending: VecDeque::new(),
            unsettled: unsettled.then_some((start, end)),
        });
    }

    /// This is the only replica: what it has durably is committed.
    pub(super) fn stop_replicating(&mut self) {
        if self.commit.take().is_some() {
            self.forget_markers_before(self.durable.offset);
        }
    }
}

impl LogCore {
    /// Whether records wait for other replicas before they are committed.
    pub fn is_replicated(&self) -> bool {
        self.ends.committed().is_some()
    }

    /// The flush policy of [`Self::config`], without the cost of a counted reference.
    pub fn flush_policy(&self) -> FlushPolicy {
        self.context.config().flush
    }

    /// Records that all offsets before `offset` are committed, and returns the high watermark. It never falls, and stays within
    /// the log: the leader's high watermark may be beyond the end of a follower. Does nothing in a log without replicas.
    ///
    /// # Errors
    /// An I/O error or [`crate::StorageError::Damaged`] when the batch at `offset` has to be looked up and cannot be.
    pub fn advance_high_watermark(&self, offset: i64) -> Result<i64> {
        if self
            .ends
            .committed()
            .is_none_or(|committed| committed >= offset)
        {
            return Ok(self.high_watermark());
        }
        let mut ends = self.ends.lock();
        if let Some(position) = ends.remembered_end(offset) {
            ends.commit_to(position);
        } else {
            let truncations = ends.truncations;
            drop(ends);
            let position = self.retry_if_replaced(|segments| position_at(segments, offset))?;
            ends = self.ends.lock();
            // After a truncation the position may be another record's; the next report comes soon.
            if ends.truncations == truncations {
                ends.commit_to(position);
            }
        }
        drop(ends);
        let high_watermark = self.high_watermark();
        self.context
            .notifier()
            .commit_waiters()
            .wake(high_watermark);
        self.context
            .notifier()
            .notify(LogEvent::HighWatermark(high_watermark));
        Ok(high_watermark)
    }

    /// Waits until an append is committed: until the high watermark has passed it. In a log without replicas that is
    /// when the flush policy acknowledges it. Fails when this log follows another leader meanwhile.
    pub fn committed_append(&self, appended: &Appended) -> CommittedAppend {
        CommittedAppend::after(self.acknowledged_append(appended))
    }

    /// As [`Self::committed_append`], for the record that is at `last_offset` now.
    pub fn committed(&self, last_offset: i64) -> CommittedAppend {
        CommittedAppend::after(self.acknowledged(last_offset))
    }
}

/// Where the batch begins that holds `offset`, or is next.
fn position_at(segments: &SegmentList, offset: i64) -> Result<LogPosition> {
    let segment = &segments[segments.containing(offset)];
    let frame = segment.find(offset)?;
    Ok(LogPosition {
        // Inside a batch the high watermark stays before it.
        offset: frame
            .as_ref()
            .map_or(offset, |frame| frame.base_offset.min(offset)),
        segment: segment.base_offset(),
        position: frame.map_or(segment.size(), |frame| frame.position),
    })
}

/// Resolves when an append is committed.
#[must_use = "an append is not committed before this resolves"]
#[derive(Debug)]
pub struct CommittedAppend {
    local: Acknowledged,
    key: Option<WaiterKey>,
}

impl CommittedAppend {
    pub(super) fn after(local: Acknowledged) -> Self {
        Self { local, key: None }
    }

    /// Whether the append is committed already.
    pub fn is_ready(&self) -> bool {
        match self.local.log.is_replicated() {
            true => matches!(self.look(), Some(Ok(()))),
            false => self.local.is_ready(),
        }
    }

    /// `None` while there is something to wait for.
    fn look(&self) -> Option<Result<()>> {
        let (log, last_offset) = (&self.local.log, self.local.last_offset);
        // Read first: a reset can raise the high watermark past a record that it removes.
        let is_committed = log.high_watermark() > last_offset;
        if let Err(error) = log.check_not_truncated(last_offset, self.local.truncations) {
            return Some(Err(error));
        }
        if is_committed {
            return Some(Ok(()));
        }
        // The new leader may never have had the record, and decides whether it stays.
        if let Role::Follower { epoch } = log.role() {
            if is_planted(Fault::DeposedAcknowledgement) {
                return Some(Ok(()));
            }
            return Some(Err(RecordError::NotLeader { epoch }.into()));
        }
        log.context.check_open().err().map(Err)
    }

    fn unregister(&mut self) {
        if let Some(key) = self.key.take() {
            self.local
                .log
                .context
                .notifier()
                .commit_waiters()
                .remove(key);
        }
    }
}

impl Future for CommittedAppend {
    type Output = Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        self.unregister();
        if self.local.log.is_replicated() {
            if let Some(result) = self.look() {
                return Poll::Ready(result);
            }
            // Register before the second check, so that a later change of the high watermark or of the role wakes this future.
            let needed = self.local.last_offset + 1;
            let waiters = self.local.log.context.notifier().commit_waiters();
            self.key = Some(waiters.register(needed, context.waker().clone()));
            if let Some(result) = self.look() {
                self.unregister();
                return Poll::Ready(result);
            }
            if self.local.log.is_replicated() {
                return Poll::Pending;
            }
        }
        // A record that a leader without replicas has acknowledged is committed, even if replicas are added meanwhile.
        self.unregister();
        Pin::new(&mut self.local).poll(context)
    }
}

impl Drop for CommittedAppend {
    fn drop(&mut self) {
        self.unregister();
    }
}
