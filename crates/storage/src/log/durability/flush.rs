//! Direct flushes, which sync the segments, and the requests for them.
//!
//! A flush has two halves: it syncs the files, and then acknowledges the records. A flush that found no free file descriptor has
//! synced nothing, so it is repeated.

use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::{Durability, FlushParts};
use crate::error::{Result, StorageError};
use crate::flush::Work;
use crate::log::context::LogContext;
use crate::log::notifier::LogEvent;
use crate::log::offsets::{FlushPoint, PublishedOffsets};
use crate::log::segments::SyncTarget;
use crate::threads::Threads;

/// How long to wait before trying again when no file descriptor was free.
pub(crate) const SHORTAGE_PAUSE: Duration = Duration::from_millis(100);

/// The result of the first half of a flush.
#[derive(Clone, Copy, Debug)]
pub(super) struct Synced {
    point: FlushPoint,
    /// Number of truncations before the flush.
    truncations: u64,
}

/// Lets one of the threads that block in [`Durability::flush_in_group`] flush for all.
#[derive(Default)]
pub(super) struct FlushGroup {
    /// One of the threads is flushing.
    busy: Mutex<bool>,
    done: Condvar,
}

impl Durability {
    /// See [`crate::LogCore::flush`].
    pub(crate) fn flush(&self, parts: FlushParts<'_>) -> Result<()> {
        let guard = self.flushing.lock();
        self.flush_locked(parts, &guard, false)
    }

    /// Blocks until `is_done` (group commit): one of the waiting threads flushes for all appends so far, while the others sleep.
    /// Fails as soon as `check_kept` does.
    pub(crate) fn flush_in_group(
        &self,
        parts: FlushParts<'_>,
        is_done: impl Fn() -> bool,
        check_kept: impl Fn() -> Result<()>,
    ) -> Result<()> {
        let mut busy = self.group.busy.lock();
        while !is_done() {
            check_kept()?;
            if *busy {
                self.group.done.wait(&mut busy);
                continue;
            }
            *busy = true;
            drop(busy);
            let result = self.flush_for_commits(parts);
            busy = self.group.busy.lock();
            *busy = false;
            self.group.done.notify_all();
            match result {
                // The record is in the log and will be on the disk. A caller that got an error now would find the
                // record there later.
                Err(error) if may_repeat(&error) && parts.context.offline_reason().is_none() => {
                    drop(busy);
                    if !parts.context.threads().sleep(SHORTAGE_PAUSE) {
                        return Err(error);
                    }
                    busy = self.group.busy.lock();
                }
                flushed => flushed?,
            }
        }
        Ok(())
    }

    /// Runs a flush that was queued for a flusher thread. Returns its result and the next work for the log, or `None` if another
    /// thread is running a queued flush.
    pub(crate) fn run_queued_flush(
        &self,
        parts: FlushParts<'_>,
    ) -> Option<(Result<()>, Option<Work>)> {
        // A swap, not a store: it makes this flush see the append of a thread that found the flag
        // still set and so queued no timer.
        self.timer_queued.swap(false, Ordering::AcqRel);
        if !self.flush_queue.begin() {
            return None;
        }
        let result = if self.request_entry(parts.offsets) {
            // The previous direct flush has anchored the buffer.
            Ok(())
        } else if matches!(parts.context.threads(), Threads::Simulated(_)) {
            return Some(self.flush_in_halves(parts));
        } else {
            self.flush_for_commits(parts)
        };
        Some((result, self.flush_queue.end().then_some(Work::Flush)))
    }

    /// As [`Self::flush`], and registers its [waits](crate::DiskWaits) if the policy lets commits wait for flushes.
    fn flush_for_commits(&self, parts: FlushParts<'_>) -> Result<()> {
        let is_awaited = parts.context.awaits_flushes();
        let guard = self.flushing.try_lock().unwrap_or_else(|| {
            // A checkpoint or a pass of the journal may hang with the lock.
            let _wait = is_awaited.then(|| parts.context.waits().indirect());
            self.flushing.lock()
        });
        self.flush_locked(parts, &guard, is_awaited)
    }

    fn flush_locked(
        &self,
        parts: FlushParts<'_>,
        flushing: &MutexGuard<'_, ()>,
        is_awaited: bool,
    ) -> Result<()> {
        if let Some(synced) = self.sync_appended(parts, flushing, is_awaited)? {
            self.acknowledge_synced(parts.context, parts.offsets, synced);
        }
        Ok(())
    }

    /// The first half of a flush: syncs what was appended, without acknowledging it. `None` if there was nothing to
    /// sync.
    fn sync_appended(
        &self,
        parts: FlushParts<'_>,
        _flushing: &MutexGuard<'_, ()>,
        is_awaited: bool,
    ) -> Result<Option<Synced>> {
        parts.context.check_not_abandoned()?;
        let truncations = parts.offsets.truncations();
        let (target, point) = flush_target(parts, is_awaited);
        let is_synced = parts.offsets.lock().is_synced(point.end_offset());
        if is_synced && target.segments.len() == 1 && !target.sync_dir {
            return Ok(None);
        }
        let open = match target.open(parts.context) {
            Ok(open) => open,
            Err(error) => {
                // Before anything else, or the next flush would skip these segments and report them as
                // durable.
                parts.writer.lock().restore_unsynced(target);
                if !may_repeat(&error) {
                    parts.context.go_offline(&error);
                }
                return Err(error);
            }
        };
        let started = parts.context.threads().now();
        let result = parts
            .segments
            .sync(parts.context, &target, &open)
            .and_then(|()| {
                let has_syncs = is_awaited && self.first_flush.is_pending();
                let _wait = has_syncs.then(|| parts.context.waits().indirect());
                self.first_flush.note(parts.context)
            });
        let elapsed = parts.context.threads().now().saturating_sub(started);
        parts.context.env().flusher.report(elapsed, result.is_ok());
        if let Err(error) = result {
            if error.is_shortage() {
                // The owner could not note the first flush, so the flush does not count yet. The next one
                // syncs all of it again.
                parts.writer.lock().restore_unsynced(target);
            } else {
                parts.context.go_offline(&error);
            }
            return Err(error);
        }
        Ok(Some(Synced { point, truncations }))
    }

    /// The second half of a flush: acknowledges what the first half synced.
    fn acknowledge_synced(&self, context: &LogContext, offsets: &PublishedOffsets, synced: Synced) {
        debug_assert!(
            !self.first_flush.is_pending(),
            "a flush is acknowledged before the owner has noted it"
        );
        let is_enrolled = {
            let mut ends = offsets.lock();
            ends.complete_flush(synced.point);
            ends.is_enrolled()
        };
        self.report_durable(context, offsets, &self.reporting.lock());
        if synced.point.is_small() {
            self.after_small_flush(context, is_enrolled);
        }
    }

    /// Wakes the appends that the durable end has passed, and informs the listener.
    pub(super) fn report_durable(
        &self,
        context: &LogContext,
        offsets: &PublishedOffsets,
        _reporting: &MutexGuard<'_, ()>,
    ) {
        let durable_end = offsets.durable();
        context.notifier().flush_waiters().wake(durable_end);
        if offsets.is_replicated() {
            context.notifier().notify(LogEvent::Durable(durable_end));
        } else if context.flushes_always() {
            context
                .notifier()
                .notify(LogEvent::HighWatermark(durable_end));
        }
    }

    /// The first half of a flush in a simulation. The second half follows as work of its own, so that records are
    /// appended in between. On a flusher thread that happens by itself.
    fn flush_in_halves(&self, parts: FlushParts<'_>) -> (Result<()>, Option<Work>) {
        let synced =
            self.sync_appended(parts, &self.flushing.lock(), parts.context.awaits_flushes());
        let next = match &synced {
            Ok(Some(_)) => Some(Work::Acknowledge),
            Ok(None) | Err(_) => self.flush_queue.end().then_some(Work::Flush),
        };
        let result = synced.map(|synced| *self.synced.lock() = synced.map(Box::new));
        (result, next)
    }

    /// The second half of a flush in a simulation. Returns the next work for the log.
    pub(crate) fn second_half(
        &self,
        context: &LogContext,
        offsets: &PublishedOffsets,
    ) -> Option<Work> {
        if let Some(synced) = self.synced.lock().take() {
            if synced.truncations != offsets.truncations() {
                // Other records may have the offsets that were synced, so sync again.
                self.flush_queue.request();
            } else {
                self.acknowledge_synced(context, offsets, *synced);
            }
        }
        self.flush_queue.end().then_some(Work::Flush)
    }

    /// Queues a journal entry or a direct flush. One flush serves all requests made before it starts.
    pub(crate) fn request_flush(&self, context: &LogContext, offsets: &PublishedOffsets) {
        if !self.request_entry(offsets) {
            self.request_direct_flush(context);
        }
    }

    pub(super) fn request_direct_flush(&self, context: &LogContext) {
        if self.flush_queue.request() {
            context.submit(Work::Flush);
        }
    }

    /// Queues a flush that is due after `delay`, unless a delayed flush is queued already.
    pub(crate) fn request_flush_after(&self, context: &LogContext, delay: Duration) {
        if !self.timer_queued.swap(true, Ordering::AcqRel) {
            context.submit_flush_after(delay);
        }
    }
}

/// Takes the files and the offsets that a flush covers, both under the `writer` lock.
fn flush_target(parts: FlushParts<'_>, is_awaited: bool) -> (SyncTarget, FlushPoint) {
    let mut writer = parts.writer.lock();
    let mut target = writer.take_unsynced();
    let mut ends = parts.offsets.lock();
    if ends.end().offset > ends.durable().offset {
        writer.record_flush_bytes(ends.unflushed_bytes(ends.end().position));
    }
    target.awaited_from = is_awaited.then_some(ends.durable());
    (target, ends.begin_flush(parts.context))
}

/// Whether a flush has failed before its first sync, for a reason that can pass.
pub(crate) fn may_repeat(error: &StorageError) -> bool {
    error.is_shortage() || (error.is_disk_full() && !error.is_failed_sync())
}
