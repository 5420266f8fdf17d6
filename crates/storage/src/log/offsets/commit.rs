//! The high watermark, with the positions of the uncommitted appends.
//!
//! Invariants: the high watermark never falls, unless a truncation removes records below it; it lies between two batches.

use std::collections::VecDeque;

use super::LogEnds;
use super::places::BatchPlace;
use crate::position::LogPosition;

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
    /// The high watermark. `always` says that the flush policy is `Always`.
    pub(crate) fn acknowledged(&self, always: bool) -> LogPosition {
        match &self.commit {
            Some(commit) => commit.committed,
            None if always => self.durable,
            None => self.end,
        }
    }

    /// The batch that begins at `offset` in this segment, if it needs no lookup. Followers and consumers at the end ask for these.
    pub(crate) fn remembered_batch(&self, segment: i64, offset: i64) -> Option<BatchPlace> {
        let uncommitted = self
            .commit
            .as_ref()
            .and_then(|commit| commit.batch_at(segment, offset));
        uncommitted.or_else(|| self.enrolled.as_ref()?.recent.find(segment, offset))
    }

    /// The position of a high watermark at `offset`, if it needs no lookup.
    pub(crate) fn remembered_end(&self, offset: i64) -> Option<LogPosition> {
        let commit = self.commit.as_ref().filter(|_| offset < self.end.offset);
        match commit {
            Some(commit) if offset <= commit.offset() => Some(commit.committed),
            Some(commit) => commit.end_at(offset),
            None => Some(self.end),
        }
    }

    /// Raises the high watermark of a replicated log.
    pub(crate) fn commit_to(&mut self, position: LogPosition) {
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
    pub(crate) fn replicate(&mut self, committed: Option<LogPosition>, start: LogPosition) {
        let end = self.end.offset;
        let unsettled = committed.is_none() && start.offset < end;
        self.commit.get_or_insert_with(|| CommitMark {
            committed: committed.unwrap_or(start),
            pending: VecDeque::new(),
            unsettled: unsettled.then_some((start, end)),
        });
    }

    /// This is the only replica: what it has durably is committed.
    pub(crate) fn stop_replicating(&mut self) {
        if self.commit.take().is_some() {
            self.forget_markers_before(self.durable.offset);
        }
    }
}
