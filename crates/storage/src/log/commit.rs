//! The high watermark of a replicated log: records before it are on all in-sync replicas, and consumers may read them.
//!
//! The owner of the log sets the high watermark with [`LogCore::advance_high_watermark`]: on the leader from the reports of the
//! followers, on a follower from the answers of the leader. In a log without replicas, a record is committed when its flush
//! policy acknowledges it.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use super::notifier::WaiterKey;
use super::{Acknowledged, Appended, LogCore, LogEvent, Role};
use crate::config::FlushPolicy;
use crate::error::Result;
use crate::planted::{Fault, is_planted};
use crate::position::LogPosition;
use crate::record::RecordError;
use crate::segment::SegmentList;

impl LogCore {
    /// Whether records wait for other replicas before they are committed.
    pub fn is_replicated(&self) -> bool {
        self.offsets.is_replicated()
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
            .offsets
            .committed()
            .is_none_or(|committed| committed >= offset)
        {
            return Ok(self.high_watermark());
        }
        let mut ends = self.offsets.lock();
        if let Some(position) = ends.remembered_end(offset) {
            ends.commit_to(position);
        } else {
            let truncations = ends.truncations();
            drop(ends);
            let position = self
                .reader()
                .retry_if_replaced(|segments| position_at(segments, offset))?;
            ends = self.offsets.lock();
            // After a truncation the position may be another record's; the next report comes soon.
            if ends.truncations() == truncations {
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
