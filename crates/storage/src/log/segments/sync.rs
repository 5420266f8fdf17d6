//! Draining and syncing segments.
//!
//! Invariant: a failed sync is never repeated, because a later one could succeed without writing the lost pages. The log goes
//! offline before the next sync begins.

use std::sync::Arc;

use super::Segments;
use crate::disk::{self, DirHandle, DiskFile};
use crate::error::{IoContext, Result};
use crate::journal_faults::{self, JournalFault};
use crate::log::context::LogContext;
use crate::position::LogPosition;
use crate::segment::{Drain, Segment};

/// The files that one sync covers.
pub(crate) struct SyncTarget {
    /// The active segment is the last.
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) sync_dir: bool,
    /// The durable end before the sync, if commits wait for the sync.
    pub(crate) awaited_from: Option<LogPosition>,
}

/// The files of a [`SyncTarget`], drained and open.
pub(crate) struct OpenFiles<'a> {
    files: Vec<Arc<dyn DiskFile>>,
    dir: Option<Box<dyn DirHandle + 'a>>,
}

impl SyncTarget {
    /// Drains and opens all files before the first sync, so that a flush never fails halfway for lack of space or of a file
    /// descriptor.
    pub(crate) fn open<'a>(&self, context: &'a LogContext) -> Result<OpenFiles<'a>> {
        for segment in &self.segments {
            let bytes = segment.unwritten_bytes();
            if bytes > 0 && !journal_faults::is_planted(JournalFault::SyncWithoutDrain) {
                let _wait = self.awaited_from.map(|_| context.waits().direct(bytes));
                drain(context, segment)?;
            }
        }
        let files = self.segments.iter().map(|segment| segment.file());
        let dir = || disk::open_dir(context.disk(), context.dir());
        Ok(OpenFiles {
            files: files.collect::<Result<_>>()?,
            dir: self.sync_dir.then(dir).transpose()?,
        })
    }

    fn sync(&self, context: &LogContext, open: &OpenFiles<'_>) -> Result<()> {
        let waits = context.waits();
        for (segment, file) in self.segments.iter().zip(&open.files) {
            let synced = match self.awaited_from {
                Some(durable) => waits.sync(bytes_after(segment, durable), || file.sync_data()),
                None => file.sync_data(),
            };
            synced.context("sync", segment.path())?;
        }
        let Some(dir) = &open.dir else {
            return Ok(());
        };
        let _wait = self.awaited_from.is_some().then(|| waits.direct(0));
        dir.sync().context("sync", context.dir())
    }
}

impl Segments {
    /// Syncs the open files of a target.
    pub(crate) fn sync(
        &self,
        context: &LogContext,
        target: &SyncTarget,
        open: &OpenFiles<'_>,
    ) -> Result<()> {
        self.sync_exclusively(context, || target.sync(context, open))
    }

    /// Drains and syncs one segment.
    pub(crate) fn sync_one(&self, context: &LogContext, segment: &Segment) -> Result<()> {
        self.sync_exclusively(context, || segment.sync())
    }

    /// Syncs the segment that a roll is about to seal, and its name. Recovery accepts a gap before `holes_before`, so it could
    /// not distinguish the lost end of a segment from records that compaction removed.
    pub(crate) fn sync_before_roll(
        &self,
        context: &LogContext,
        active: &Arc<Segment>,
    ) -> Result<()> {
        let target = SyncTarget {
            segments: vec![active.clone()],
            sync_dir: true,
            awaited_from: None,
        };
        self.sync(context, &target, &target.open(context)?)
    }

    /// Runs a sync of segments while no other one runs. Each sync of a segment goes through this function, unless its caller holds
    /// both `flushing` and `writer`.
    fn sync_exclusively(
        &self,
        context: &LogContext,
        sync: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let _syncing = self.syncing.lock();
        context.check_online()?;
        context.offline_on_failed_sync(sync())
    }
}

/// Writes all buffered bytes of a segment. After an error the buffer keeps them.
pub(crate) fn drain(context: &LogContext, segment: &Segment) -> Result<()> {
    let Some(journal) = context.journal() else {
        return Ok(());
    };
    journal.drain_with_reserve(|| segment.drain(Drain::All))
}

/// As [`drain`], and registers that a commit waits for it.
pub(crate) fn drain_for_append(context: &LogContext, segment: &Segment) -> Result<()> {
    let bytes = segment.unwritten_bytes();
    if bytes == 0 {
        return Ok(());
    }
    let _wait = context.waits().direct(bytes);
    drain(context, segment)
}

/// Bytes of an unsynced segment that lie behind the durable end.
fn bytes_after(segment: &Segment, durable: LogPosition) -> u64 {
    if segment.base_offset() == durable.segment {
        segment.size().saturating_sub(durable.position)
    } else {
        segment.size()
    }
}
