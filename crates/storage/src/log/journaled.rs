//! A log's use of the [journal](crate::journal): its stream id, and the requests for its entries.
//!
//! A log opens without a stream id. After a small direct flush it *enrolls*: it writes a new id into its checkpoint, and then uses
//! the id for its entries.
//!
//! Invariants:
//! - an id is in use only while it is durable in the checkpoint, and is withdrawn before the checkpoint loses it;
//! - the checkpoint loses or changes its id only when the bytes that stay in the log are synced.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::LogCore;
use super::offsets::{Enrolled, EntryRequest};
use crate::checkpoint::{self, Checkpoint};
use crate::error::Result;
use crate::flush::Work;
use crate::journal::{
    FrameBuilder, JournalCore, JournalFault, JournaledLog, Mode, Stream, TakenEntry, is_planted,
};
use crate::segment::Drain;

/// Time until a failed enrollment is tried again, in ms.
const ENROLL_PAUSE_MS: u64 = 30_000;

/// The journal of a log, and the stream id on the disk.
pub(super) struct JournalLink {
    pub(super) journal: Arc<JournalCore>,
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
}

impl LogCore {
    /// Counts a small direct flush, and has the log enroll if the journal is in use.
    pub(super) fn after_small_flush(&self, is_enrolled: bool) {
        let Some(link) = &self.journal else { return };
        link.journal.note_small_flush();
        if is_enrolled || link.journal.mode() != Mode::Open {
            return;
        }
        let now_ms = self.context.threads().now().as_millis() as u64;
        let queue = |from_ms| (from_ms <= now_ms).then_some(u64::MAX);
        if link
            .enrolls_from_ms
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, queue)
            .is_ok()
        {
            self.context.submit(Work::Enroll);
        }
    }

    /// Writes a new stream id into the checkpoint, and then uses it.
    pub(super) fn enroll(&self) -> Result<()> {
        let Some(link) = &self.journal else {
            return Ok(());
        };
        let enrolled = self.context.offline_on_failed_sync(self.enroll_in(link));
        let pause_ms = if enrolled.is_ok() { 0 } else { ENROLL_PAUSE_MS };
        let now_ms = self.context.threads().now().as_millis() as u64;
        link.enrolls_from_ms
            .store(now_ms + pause_ms, Ordering::Release);
        enrolled
    }

    fn enroll_in(&self, link: &JournalLink) -> Result<()> {
        // Truncations hold this lock, so only the end of the log can withdraw an id meanwhile.
        let mut checkpoint = self.checkpoint.lock();
        if self.context.check_open().is_err() || self.offsets.lock().is_enrolled() {
            return Ok(());
        }
        if link.stored.lock().is_some() {
            // A truncation has withdrawn the old id and then failed. Its entries stop counting now.
            self.flush()?;
        }
        let folder = link.journal.expect_folder_name(self.context.dir())?;
        let stream = link.journal.new_stream(folder, self.this.clone());
        let next = Checkpoint {
            clean: false,
            ..*checkpoint
        };
        self.store_checkpoint(&mut checkpoint, next, Some(stream.clone()))?;
        let enrolled = Enrolled::new(&link.journal, stream);
        let mut ends = self.offsets.lock();
        // Checked under `ends`: a close that comes later finds the id, and withdraws it.
        if self.context.check_open().is_ok() {
            ends.enroll(enrolled);
        }
        Ok(())
    }

    /// Stops using the stream id. No entry is acknowledged or reported from here on.
    pub(super) fn withdraw_stream(&self) {
        let _reporting = self.durability.reporting.lock();
        self.offsets.lock().withdraw_stream();
    }

    /// The stream whose id is in the checkpoint.
    pub(super) fn stored_stream(&self) -> Option<Arc<Stream>> {
        self.journal.as_ref()?.stored.lock().clone()
    }

    /// Replaces the checkpoint on the disk, then in memory. Releases the entries of a stream that it no longer names.
    pub(super) fn store_checkpoint(
        &self,
        current: &mut Checkpoint,
        next: Checkpoint,
        stream: Option<Arc<Stream>>,
    ) -> Result<()> {
        let id = stream.as_ref().map(|stream| stream.id);
        let old = self.stored_stream();
        if *current == next && old.as_ref().map(|old| old.id) == id {
            return Ok(());
        }
        self.note_first_flush()?;
        checkpoint::write_with_stream(self.context.disk(), self.context.dir(), &next, id)?;
        *current = next;
        if let Some(link) = &self.journal {
            *link.stored.lock() = stream;
        }
        if let Some(old) = old.filter(|old| Some(old.id) != id) {
            old.release();
        }
        Ok(())
    }

    /// Leaves the entries that the log may still need to the journal, at the end of the log.
    pub(super) fn leave_journal(&self) {
        if let Some((link, stream)) = self.journal.as_ref().zip(self.stored_stream()) {
            link.journal.add_orphan(stream);
        }
    }

    /// Asks the journal to make all appends durable. Returns `false` if the flush has to be direct.
    pub(super) fn request_entry(&self) -> bool {
        let Some(link) = &self.journal else {
            return false;
        };
        // The lock is released at the end of this statement.
        let request = self.offsets.lock().request_entry(&link.journal);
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
    pub(super) fn request_entry_at_once(&self) -> bool {
        let link = self.journal.as_ref().filter(|_| self.request_entry());
        link.inspect(|link| link.journal.wake_writer()).is_some()
    }
}

impl JournaledLog for LogCore {
    fn take_entry(&self, stream: &Stream, frame: &mut FrameBuilder) -> Option<TakenEntry> {
        let mut ends = self.offsets.lock();
        let taken = ends.take_entry(stream, frame);
        let needs_flush = taken.is_none() && ends.durable().offset < ends.end().offset;
        drop(ends);
        if needs_flush {
            self.request_direct_flush();
        }
        taken
    }

    fn acknowledge_entry(&self, stream: &Stream, taken: &TakenEntry) -> bool {
        let mut ends = self.offsets.lock();
        if !ends.uses_stream(stream) && !is_planted(JournalFault::AcknowledgedAfterWithdrawal) {
            drop(ends);
            // A truncation that fails leaves the records, and appends wait for them.
            self.request_direct_flush();
            return false;
        }
        ends.acknowledge_entry(&self.context, stream, taken)
    }

    fn report_entry(&self, stream: &Stream) {
        let reporting = self.durability.reporting.lock();
        if self.offsets.lock().uses_stream(stream) {
            self.report_durable(&reporting);
        } else {
            self.request_direct_flush();
        }
    }

    fn flush_directly(&self, stream: &Stream) {
        self.offsets.lock().cancel_entry(stream);
        self.request_direct_flush();
    }

    fn sync_journaled(&self) -> Result<()> {
        self.context.check_open()?;
        self.flush()
    }

    fn start_write_back(&self, segment: i64, range: Range<u64>) {
        let active = self.segments.load().last().clone();
        if active.base_offset() == segment
            && active.drain(Drain::FullPages).is_ok()
            && let Ok(file) = active.file()
        {
            file.start_write_back(range.start, range.end - range.start);
        }
    }
}
