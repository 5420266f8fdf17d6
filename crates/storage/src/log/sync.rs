//! Making appends durable: flush and checkpoint.
//!
//! Invariants: a failed sync is never repeated, because a later one could succeed without writing the lost pages; the
//! log goes offline instead. A flush that found no free file descriptor has synced nothing, so it is repeated.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::acknowledge::FlushGroup;
use super::notifier::Operation;
use super::offloaded_range::update_mark_around;
use super::offsets::FlushPoint;
use super::segments::SyncTarget;
use super::snapshots::snapshot_of;
use super::writer::Unstored;
use super::{LogCore, LogEvent};
use crate::checkpoint::Checkpoint;
use crate::disk;
use crate::error::{Result, StorageError};
use crate::flush::{FlushQueue, Flushable, Work};
use crate::position::LogPosition;
use crate::producer_state::Snapshot;
use crate::segment::Segment;
use crate::threads::Threads;

/// How long to wait before trying again when no file descriptor was free.
pub(super) const SHORTAGE_PAUSE: Duration = Duration::from_millis(100);

/// The locks and queues of a log's flushes.
#[derive(Default)]
pub(super) struct Durability {
    /// One flush at a time.
    pub(super) flushing: Mutex<()>,

    /// One report of the durable end at a time.
    pub(super) reporting: Mutex<()>,
    /// In a simulation: what was synced, but not acknowledged yet.
    synced: Mutex<Option<Box<Synced>>>,
    /// Threads that wait for a flush; one of them does it for all.
    pub(super) group: FlushGroup,
    flush_queue: FlushQueue,
    timer_queued: AtomicBool,
}

/// The result of the first half of a flush.
#[derive(Clone, Copy, Debug)]
struct Synced {
    point: FlushPoint,
    /// Number of truncations before the flush.
    truncations: u64,
}

/// The data that one checkpoint writes.
struct CheckpointWork {
    end: LogPosition,
    active: Arc<Segment>,
    unstored: Unstored,
    /// Producer states, and the checksum of the active segment's aborted transactions. A copy, so that
    /// appends need not wait while it is encoded.
    snapshot: Option<Snapshot>,
}

impl LogCore {
    /// Makes all that was appended durable. It syncs the segments, also in a log that uses a journal.
    ///
    /// # Errors
    /// [`crate::StorageError::Io`] when the flush fails, after which the log is offline for good. The
    /// exception is a [shortage](crate::StorageError::is_shortage), say of file descriptors, or a full disk
    /// that cannot take a write buffer: nothing was synced then, and a later flush does it.
    pub fn flush(&self) -> Result<()> {
        let guard = self.durability.flushing.lock();
        self.flush_locked(&guard, false)
    }

    /// As [`Self::flush`], and registers its [waits](crate::DiskWaits) if the policy lets commits wait for flushes.
    pub(super) fn flush_for_commits(&self) -> Result<()> {
        let is_awaited = self.context.awaits_flushes();
        let guard = self.durability.flushing.try_lock().unwrap_or_else(|| {
            // A checkpoint or a pass of the journal may hang with the lock.
            let _wait = is_awaited.then(|| self.context.waits().indirect());
            self.durability.flushing.lock()
        });
        self.flush_locked(&guard, is_awaited)
    }

    fn flush_locked(&self, flushing: &MutexGuard<'_, ()>, is_awaited: bool) -> Result<()> {
        if let Some(synced) = self.sync_appended(flushing, is_awaited)? {
            self.acknowledge_synced(synced);
        }
        Ok(())
    }

    /// The first half of a flush: syncs what was appended, without acknowledging it. `None` if there was nothing to
    /// sync.
    fn sync_appended(
        &self,
        _flushing: &MutexGuard<'_, ()>,
        is_awaited: bool,
    ) -> Result<Option<Synced>> {
        self.context.check_not_abandoned()?;
        let truncations = self.offsets.truncations();
        let (target, point) = self.flush_target(is_awaited);
        let is_synced = self.offsets.lock().is_synced(point.end_offset());
        if is_synced && target.segments.len() == 1 && !target.sync_dir {
            return Ok(None);
        }
        let open = match target.open(&self.context) {
            Ok(open) => open,
            Err(error) => {
                // Before anything else, or the next flush would skip these segments and report them as
                // durable.
                self.writer.lock().restore_unsynced(target);
                if !may_repeat(&error) {
                    self.context.go_offline(&error);
                }
                return Err(error);
            }
        };
        let started = self.context.threads().now();
        let result = self
            .segments
            .sync(&self.context, &target, &open)
            .and_then(|()| {
                let has_syncs = is_awaited && self.first_flush.is_pending();
                let _wait = has_syncs.then(|| self.context.waits().indirect());
                self.note_first_flush()
            });
        let elapsed = self.context.threads().now().saturating_sub(started);
        self.context.env().flusher.report(elapsed, result.is_ok());
        if let Err(error) = result {
            if error.is_shortage() {
                // The owner could not note the first flush, so the flush does not count yet. The next one
                // syncs all of it again.
                self.writer.lock().restore_unsynced(target);
            } else {
                self.context.go_offline(&error);
            }
            return Err(error);
        }
        Ok(Some(Synced { point, truncations }))
    }

    /// The second half of a flush: acknowledges what the first half synced.
    fn acknowledge_synced(&self, synced: Synced) {
        let is_enrolled = {
            let mut ends = self.offsets.lock();
            ends.complete_flush(synced.point);
            ends.is_enrolled()
        };
        self.report_durable(&self.durability.reporting.lock());
        if synced.point.is_small() {
            self.after_small_flush(is_enrolled);
        }
    }

    /// Wakes the appends that the durable end has passed, and informs the listener.
    pub(super) fn report_durable(&self, _reporting: &MutexGuard<'_, ()>) {
        let durable_end = self.durable_end();
        self.context.notifier().flush_waiters().wake(durable_end);
        if self.is_replicated() {
            self.context
                .notifier()
                .notify(LogEvent::Durable(durable_end));
        } else if self.context.flushes_always() {
            self.context
                .notifier()
                .notify(LogEvent::HighWatermark(durable_end));
        }
    }

    /// The first half of a flush in a simulation. The second half follows as work of its own, so that records are
    /// appended in between. On a flusher thread that happens by itself.
    fn flush_in_halves(&self) -> (Result<()>, Option<Work>) {
        let synced = self.sync_appended(
            &self.durability.flushing.lock(),
            self.context.awaits_flushes(),
        );
        let next = match &synced {
            Ok(Some(_)) => Some(Work::Acknowledge),
            Ok(None) | Err(_) => self.durability.flush_queue.end().then_some(Work::Flush),
        };
        let result = synced.map(|synced| *self.durability.synced.lock() = synced.map(Box::new));
        (result, next)
    }

    fn second_half(&self) -> Option<Work> {
        if let Some(synced) = self.durability.synced.lock().take() {
            if synced.truncations != self.offsets.truncations() {
                // Other records may have the offsets that were synced, so sync again.
                self.durability.flush_queue.request();
            } else {
                self.acknowledge_synced(*synced);
            }
        }
        self.durability.flush_queue.end().then_some(Work::Flush)
    }

    fn flush_target(&self, is_awaited: bool) -> (SyncTarget, FlushPoint) {
        let mut writer = self.writer.lock();
        let mut target = writer.take_unsynced();
        let mut ends = self.offsets.lock();
        if ends.end().offset > ends.durable().offset {
            writer.record_flush_bytes(ends.unflushed_bytes(ends.end().position));
        }
        target.awaited_from = is_awaited.then_some(ends.durable());
        (target, ends.begin_flush(&self.context))
    }

    /// Has a background thread make all appends durable soon. One flush serves all requests made before it starts.
    pub fn request_flush(&self) {
        if !self.request_entry() {
            self.request_direct_flush();
        }
    }

    pub(super) fn request_direct_flush(&self) {
        if self.durability.flush_queue.request() {
            self.context.submit(Work::Flush);
        }
    }

    /// Has a background thread close some files, if unsynced ones exceed their share of the descriptors.
    pub(super) fn close_excess_files(&self) {
        let files = self.context.disk().kept().map(|kept| &kept.files);
        if files.is_some_and(disk::KeptOpen::take_has_excess) {
            self.context.submit(Work::CloseFiles);
        }
    }

    pub(super) fn request_flush_after(&self, delay: Duration) {
        if !self.durability.timer_queued.swap(true, Ordering::AcqRel) {
            self.context.submit_flush_after(delay);
        }
    }

    /// Flushes, then moves the recovery point to the log end offset. After a crash, recovery reads the log
    /// from the recovery point on.
    ///
    /// # Errors
    /// An I/O error; the log goes on with its old recovery point (a failed sync takes it offline).
    pub fn checkpoint(&self) -> Result<()> {
        self.context
            .offline_on_failed_sync(self.checkpoint_as(false))
    }

    pub(super) fn checkpoint_as(&self, clean: bool) -> Result<()> {
        let mut current = self.checkpoint.lock();
        if !clean {
            // The log may have been abandoned while this waited for the lock.
            self.context.check_open()?;
        }
        let work = self.checkpoint_work(clean);
        let written = self.write_checkpoint_files(&work, &mut current, clean);
        if written.is_err() {
            self.writer.lock().restore_unstored(work.unstored);
        }
        written
    }

    fn checkpoint_work(&self, clean: bool) -> CheckpointWork {
        let mut writer = self.writer.lock();

        // Taken now, under the writer's lock: appends may add more aborted transactions before the file is
        // written.
        let snapshot = snapshot_of(writer.producers(), Some(writer.active()));
        // Without producers the snapshot is empty, but still useful: a truncation rebuilds producer state
        // from the newest snapshot on. A log of one segment is short enough to be read whole.
        let is_short = self.segment_count() == 1;
        let snapshot = snapshot.or_else(|| (!clean && !is_short).then(Snapshot::default));
        let unstored = writer.take_unstored();
        CheckpointWork {
            end: self.offsets.lock().end(),
            active: writer.active().clone(),
            unstored,
            snapshot,
        }
    }

    fn write_checkpoint_files(
        &self,
        work: &CheckpointWork,
        current: &mut Checkpoint,
        clean: bool,
    ) -> Result<()> {
        self.flush()?;
        if let Some(epochs) = &work.unstored.epochs {
            epochs.store(self.context.disk(), self.context.dir())?;
        }
        self.segments
            .store_sealed(&self.context, &work.unstored.sealed, current)?;
        work.active.store_index()?;
        work.active.store_aborted()?;
        let end = work.end;
        let snapshot = work.snapshot.as_ref().map(|_| end.offset);
        if let Some(snapshot) = &work.snapshot {
            // This also syncs the folder. The index files above must be durable before a snapshot with
            // their checksums is.
            self.snapshots.store(&self.context, end.offset, snapshot)?;
        }
        let next = Checkpoint {
            recovery_point: end.offset,
            segment: end.segment,
            position: end.position,
            log_start: self.local_start_offset(),
            snapshot,
            clean,
            has_manifest: true,
            ..*current
        };
        self.write_checkpoint(current, next)?;
        self.snapshots.prune(&self.context, &self.segments, current);
        Ok(())
    }

    /// Replaces the checkpoint on disk, then in memory. It keeps its stream id, except for a truncation or a close: these have
    /// withdrawn the id, and synced the bytes that stay.
    pub(super) fn write_checkpoint(
        &self,
        current: &mut Checkpoint,
        next: Checkpoint,
    ) -> Result<()> {
        let is_last = next.clean || next.truncating;
        let stream = if is_last { None } else { self.stored_stream() };
        let (was_offloaded, is_offloaded) = (current.offloaded.is_some(), next.offloaded.is_some());
        update_mark_around(&self.context, was_offloaded, is_offloaded, || {
            self.store_checkpoint(current, next, stream)
        })
    }
}

/// Whether a flush has failed before its first sync, for a reason that can pass.
pub(super) fn may_repeat(error: &StorageError) -> bool {
    error.is_shortage() || (error.is_disk_full() && !error.is_failed_sync())
}

impl Flushable for LogCore {
    fn work(&self, work: Work) -> Option<Work> {
        if self.context.check_open().is_err() {
            return None;
        }
        let (result, next) = match work {
            Work::Flush => {
                // A swap, not a store: it makes this flush see the append of a thread that found the flag
                // still set and so queued no timer.
                self.durability.timer_queued.swap(false, Ordering::AcqRel);
                if !self.durability.flush_queue.begin() {
                    return None;
                }
                if self.request_entry() {
                    // The previous direct flush has anchored the buffer.
                    (
                        Ok(()),
                        self.durability.flush_queue.end().then_some(Work::Flush),
                    )
                } else if matches!(self.context.threads(), Threads::Simulated(_)) {
                    self.flush_in_halves()
                } else {
                    let result = self.flush_for_commits();
                    (
                        result,
                        self.durability.flush_queue.end().then_some(Work::Flush),
                    )
                }
            }
            Work::Acknowledge => (Ok(()), self.second_half()),
            Work::Checkpoint => (self.checkpoint(), None),
            Work::Enroll => (self.enroll(), None),
            Work::CloseFiles => {
                self.context.disk().kept()?.files.close_excess();
                return None;
            }
        };
        match result {
            // Appends go on waiting for the flush. The disk layer logs the shortage, at a limited rate.
            Err(error)
                if may_repeat(&error)
                    && self.context.offline_reason().is_none()
                    && work == Work::Flush =>
            {
                tracing::debug!(dir = %self.context.dir().display(), %error, "a flush is postponed");
                self.context.report_failure(Operation::Write, &error);
                self.request_flush_after(SHORTAGE_PAUSE);
            }
            Err(error) => {
                tracing::warn!(event = "log_upkeep_failed", dir = %self.context.dir().display(), %error, ?work, "background work on a log failed");
            }
            Ok(()) => {}
        }
        next
    }

    fn is_awaited(&self) -> bool {
        self.context.awaits_flushes()
    }
}
