//! A log's use of the [journal](crate::journal): its stream id, and the requests for its entries.
//!
//! A log opens without a stream id. After a small direct flush it *enrolls*: it writes a new id into its checkpoint, and then uses
//! the id for its entries.
//!
//! Invariants:
//! - an id is in use only while it is durable in the checkpoint, and is withdrawn before the checkpoint loses it;
//! - the checkpoint loses or changes its id only when the bytes that stay in the log are synced.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{Durability, FlushParts};
use crate::checkpoint::Checkpoint;
use crate::error::Result;
use crate::flush::Work;
use crate::journal::{FrameBuilder, JournalCore, JournaledLog, Mode, Stream, TakenEntry};
use crate::journal_faults::{JournalFault, is_planted};
use crate::log::context::LogContext;
use crate::log::offsets::{Enrolled, EntryRequest, PublishedOffsets};

/// Time until a failed enrollment is tried again, in ms.
const ENROLL_PAUSE_MS: u64 = 30_000;

/// The journal of a log, and the stream id on the disk.
pub(super) struct JournalLink {
    journal: Arc<JournalCore>,
    /// The stream whose id is in the checkpoint. It changes only while `checkpoint` is locked.
    stored: Mutex<Option<Arc<Stream>>>,
    /// Monotonic time in ms before which the log does not enroll; the maximum while an enrollment is queued.
    enrolls_from_ms: AtomicU64,
}

impl JournalLink {
    pub(super) fn new(journal: &Arc<JournalCore>) -> Self {
        Self {
            journal: journal.clone(),
            stored: Mutex::new(None),
            enrolls_from_ms: AtomicU64::new(0),
        }
    }

    /// Records the stream whose id the checkpoint now contains.
    pub(super) fn set_stored(&self, stream: Option<Arc<Stream>>) {
        *self.stored.lock() = stream;
    }
}

impl Durability {
    /// Counts a small direct flush, and has the log enroll if the journal is in use.
    pub(super) fn after_small_flush(&self, context: &LogContext, is_enrolled: bool) {
        let Some(link) = &self.journal else { return };
        link.journal.note_small_flush();
        if is_enrolled || link.journal.mode() != Mode::Open {
            return;
        }
        let now_ms = context.threads().now().as_millis() as u64;
        let queue = |from_ms| (from_ms <= now_ms).then_some(u64::MAX);
        if link
            .enrolls_from_ms
            .try_update(Ordering::AcqRel, Ordering::Acquire, queue)
            .is_ok()
        {
            context.submit(Work::Enroll);
        }
    }

    /// Writes a new stream id into the checkpoint, and then uses it.
    pub(crate) fn enroll(&self, parts: FlushParts<'_>, log: Weak<dyn JournaledLog>) -> Result<()> {
        let Some(link) = &self.journal else {
            return Ok(());
        };
        let enrolled = parts
            .context
            .offline_on_failed_sync(self.enroll_in(parts, link, log));
        let pause_ms = if enrolled.is_ok() { 0 } else { ENROLL_PAUSE_MS };
        let now_ms = parts.context.threads().now().as_millis() as u64;
        link.enrolls_from_ms
            .store(now_ms + pause_ms, Ordering::Release);
        enrolled
    }

    fn enroll_in(
        &self,
        parts: FlushParts<'_>,
        link: &JournalLink,
        log: Weak<dyn JournaledLog>,
    ) -> Result<()> {
        // Truncations hold this lock, so only the end of the log can withdraw an id meanwhile.
        let mut checkpoint = self.checkpoint.lock();
        if parts.context.check_open().is_err() || parts.offsets.lock().is_enrolled() {
            return Ok(());
        }
        if link.stored.lock().is_some() {
            // A truncation has withdrawn the old id and then failed. Its entries stop counting now.
            self.flush(parts)?;
        }
        let folder = link.journal.expect_folder_name(parts.context.dir())?;
        let stream = link.journal.new_stream(folder, log);
        let next = Checkpoint {
            clean: false,
            ..*checkpoint
        };
        self.store_checkpoint(parts.context, &mut checkpoint, next, Some(stream.clone()))?;
        let enrolled = Enrolled::new(&link.journal, stream);
        let mut ends = parts.offsets.lock();
        // Checked under `ends`: a close that comes later finds the id, and withdraws it.
        if parts.context.check_open().is_ok() {
            ends.enroll(enrolled);
        }
        Ok(())
    }

    /// Stops using the stream id. No entry is acknowledged or reported from here on.
    pub(crate) fn withdraw_stream(&self, offsets: &PublishedOffsets) {
        let _reporting = self.reporting.lock();
        offsets.lock().withdraw_stream();
    }

    /// The stream whose id is in the checkpoint.
    pub(crate) fn stored_stream(&self) -> Option<Arc<Stream>> {
        self.journal.as_ref()?.stored.lock().clone()
    }

    /// Leaves the entries that the log may still need to the journal, at the end of the log.
    pub(crate) fn leave_journal(&self) {
        if let Some((link, stream)) = self.journal.as_ref().zip(self.stored_stream()) {
            link.journal.add_orphan(stream);
        }
    }

    /// Asks the journal to make all appends durable. Returns `false` if the flush has to be direct.
    pub(super) fn request_entry(&self, offsets: &PublishedOffsets) -> bool {
        let Some(link) = &self.journal else {
            return false;
        };
        // The lock is released at the end of this statement.
        let request = offsets.lock().request_entry(&link.journal);
        match request {
            EntryRequest::Refused => false,
            EntryRequest::Covered => true,
            EntryRequest::Enqueue(stream) => {
                link.journal.enqueue(stream);
                true
            }
        }
    }

    /// As [`Self::request_entry`], for a thread that blocks until the entry is acknowledged.
    pub(crate) fn request_entry_at_once(&self, offsets: &PublishedOffsets) -> bool {
        let link = self
            .journal
            .as_ref()
            .filter(|_| self.request_entry(offsets));
        link.inspect(|link| link.journal.wake_writer()).is_some()
    }

    /// Moves the buffered bytes into a frame. Without such bytes it asks for a direct flush, if one is needed.
    pub(crate) fn take_entry(
        &self,
        context: &LogContext,
        offsets: &PublishedOffsets,
        stream: &Stream,
        frame: &mut FrameBuilder,
    ) -> Option<TakenEntry> {
        let mut ends = offsets.lock();
        let taken = ends.take_entry(stream, frame);
        let needs_flush = taken.is_none() && ends.durable().offset < ends.end().offset;
        drop(ends);
        if needs_flush {
            self.request_direct_flush(context);
        }
        taken
    }

    /// Moves the durable end past an entry that is synced. Returns whether it has moved.
    pub(crate) fn acknowledge_entry(
        &self,
        context: &LogContext,
        offsets: &PublishedOffsets,
        stream: &Stream,
        taken: &TakenEntry,
    ) -> bool {
        let mut ends = offsets.lock();
        if !ends.uses_stream(stream) && !is_planted(JournalFault::AcknowledgedAfterWithdrawal) {
            drop(ends);
            // A truncation that fails leaves the records, and appends wait for them.
            self.request_direct_flush(context);
            return false;
        }
        ends.acknowledge_entry(context, stream, taken)
    }

    /// Reports the durable end after an entry has moved it, unless a truncation has withdrawn the stream since.
    pub(crate) fn report_entry(
        &self,
        context: &LogContext,
        offsets: &PublishedOffsets,
        stream: &Stream,
    ) {
        let reporting = self.reporting.lock();
        if offsets.lock().uses_stream(stream) {
            self.report_durable(context, offsets, &reporting);
        } else {
            self.request_direct_flush(context);
        }
    }

    /// Requests a direct flush for the appends that the journal has not made durable.
    pub(crate) fn flush_directly(
        &self,
        context: &LogContext,
        offsets: &PublishedOffsets,
        stream: &Stream,
    ) {
        offsets.lock().cancel_entry(stream);
        self.request_direct_flush(context);
    }
}
