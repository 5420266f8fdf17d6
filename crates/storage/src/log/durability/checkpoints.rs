//! Writing the checkpoint, and the indexes, leader epochs and producer snapshot that it relies on.
//!
//! Invariant: the checkpoint is replaced last, after the records and files that it describes are durable.

use std::sync::Arc;

use super::{Durability, FlushParts};
use crate::checkpoint::{self, Checkpoint};
use crate::error::Result;
use crate::journal::Stream;
use crate::log::context::LogContext;
use crate::log::offloaded_range::{OffloadedRange, update_mark_around};
use crate::log::snapshots::{Snapshots, snapshot_of};
use crate::log::writer::Unstored;
use crate::position::LogPosition;
use crate::producer_state::Snapshot;
use crate::segment::Segment;

/// The data that one checkpoint writes.
struct CheckpointWork {
    end: LogPosition,
    active: Arc<Segment>,
    unstored: Unstored,
    /// Producer states, and the checksum of the active segment's aborted transactions. A copy, so that
    /// appends need not wait while it is encoded.
    snapshot: Option<Snapshot>,
}

impl Durability {
    /// Flushes, and moves the recovery point to the log end. `clean` marks the last checkpoint of a log that is being closed.
    pub(crate) fn checkpoint(
        &self,
        parts: FlushParts<'_>,
        offloaded: &OffloadedRange,
        snapshots: &Snapshots,
        clean: bool,
    ) -> Result<()> {
        let mut current = self.checkpoint.lock();
        if !clean {
            // The log may have been abandoned while this waited for the lock.
            parts.context.check_open()?;
        }
        let work = checkpoint_work(parts, clean);
        let written =
            self.write_checkpoint_files(parts, offloaded, snapshots, &work, &mut current, clean);
        if written.is_err() {
            parts.writer.lock().restore_unstored(work.unstored);
        }
        written
    }

    fn write_checkpoint_files(
        &self,
        parts: FlushParts<'_>,
        offloaded: &OffloadedRange,
        snapshots: &Snapshots,
        work: &CheckpointWork,
        current: &mut Checkpoint,
        clean: bool,
    ) -> Result<()> {
        self.flush(parts)?;
        debug_assert!(
            work.end.offset <= parts.offsets.durable(),
            "the recovery point passes the durable end"
        );
        if let Some(epochs) = &work.unstored.epochs {
            epochs.store(parts.context.disk(), parts.context.dir())?;
        }
        parts
            .segments
            .store_sealed(parts.context, &work.unstored.sealed, current)?;
        work.active.store_index()?;
        work.active.store_aborted()?;
        let end = work.end;
        let snapshot = work.snapshot.as_ref().map(|_| end.offset);
        if let Some(snapshot) = &work.snapshot {
            // This also syncs the directory. The index files above must be durable before a snapshot with
            // their checksums is.
            snapshots.store(parts.context, end.offset, snapshot)?;
        }
        let next = Checkpoint {
            recovery_point: end.offset,
            segment: end.segment,
            position: end.position,
            log_start: offloaded.local_start(),
            snapshot,
            clean,
            has_manifest: true,
            ..*current
        };
        self.write_checkpoint(parts.context, current, next)?;
        snapshots.prune(parts.context, parts.segments, current);
        Ok(())
    }

    /// Replaces the checkpoint on disk, then in memory. It keeps its stream id, except for a truncation or a close: these have
    /// withdrawn the id, and synced the bytes that stay.
    pub(crate) fn write_checkpoint(
        &self,
        context: &LogContext,
        current: &mut Checkpoint,
        next: Checkpoint,
    ) -> Result<()> {
        let is_last = next.clean || next.truncating;
        let stream = if is_last { None } else { self.stored_stream() };
        let (was_offloaded, is_offloaded) = (current.offloaded.is_some(), next.offloaded.is_some());
        update_mark_around(context, was_offloaded, is_offloaded, || {
            self.store_checkpoint(context, current, next, stream)
        })
    }

    /// Replaces the checkpoint on the disk, then in memory. Releases the entries of a stream that it no longer names.
    pub(crate) fn store_checkpoint(
        &self,
        context: &LogContext,
        current: &mut Checkpoint,
        next: Checkpoint,
        stream: Option<Arc<Stream>>,
    ) -> Result<()> {
        let next = Checkpoint {
            unchecked_before: self.unchecked_before(),
            ..next
        };
        let id = stream.as_ref().map(|stream| stream.id);
        let old = self.stored_stream();
        if *current == next && old.as_ref().map(|old| old.id) == id {
            return Ok(());
        }
        self.first_flush.note(context)?;
        checkpoint::write_with_stream(context.disk(), context.dir(), &next, id)?;
        *current = next;
        if let Some(link) = &self.journal {
            link.set_stored(stream);
        }
        if let Some(old) = old.filter(|old| Some(old.id) != id) {
            old.release();
        }
        Ok(())
    }
}

/// Takes the state that a checkpoint describes, all of it under the `writer` lock.
fn checkpoint_work(parts: FlushParts<'_>, clean: bool) -> CheckpointWork {
    let mut writer = parts.writer.lock();
    // Taken now, under the writer's lock: appends may add more aborted transactions before the file is
    // written.
    let snapshot = snapshot_of(writer.producers(), Some(writer.active()));
    // Without producers the snapshot is empty, but still useful: a truncation rebuilds producer state
    // from the newest snapshot on. A log of one segment is short enough to be read whole.
    let is_short = parts.segments.count() == 1;
    let snapshot = snapshot.or_else(|| (!clean && !is_short).then(Snapshot::default));
    let unstored = writer.take_unstored();
    CheckpointWork {
        end: parts.offsets.lock().end(),
        active: writer.active().clone(),
        unstored,
        snapshot,
    }
}
