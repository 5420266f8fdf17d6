//! A log's part of the [journal](crate::journal): its stream id, and the buffer with the bytes of its next entry.
//!
//! A log opens without a stream id. After a small direct flush it *enrolls*: it writes a new id into its checkpoint, and then uses
//! it. Its flushes are journaled while it has a buffer that is *anchored*: a direct flush has ended that began when the buffer
//! did, or later. Whatever an entry cannot express drops the buffer, so that the next flush is direct: a roll, an undone write,
//! too many bytes, a journal without room.
//!
//! This buffer is not the write buffer of the segment: an entry has its own copy, so that it never waits for a drain.
//!
//! Invariants:
//! - a buffer has the bytes from its position to the log end, all in one segment;
//! - the bytes before an anchored buffer are durable, or in the frame that is being written;
//! - an id is in use only while it is durable in the checkpoint, and is withdrawn before the checkpoint loses it;
//! - the checkpoint loses or changes its id only when the bytes that stay in the log are synced.
//!
//! Write-back starts once per MiB of a log, so that a pass finds little to write. The positions differ between logs, because logs
//! that grow at the same rate would otherwise start together and stall the journal.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::ends::LogEnds;
use super::outgoing::Outgoing;
use super::places::RecentBatches;
use super::{LogCore, LogPosition, WriterState};
use crate::checkpoint::{self, Checkpoint};
use crate::config::FlushPolicy;
use crate::error::Result;
use crate::flush::Work;
use crate::journal::{
    Entry, FrameBuilder, JournalCore, JournalFault, Mode, Share, Stream, is_planted,
};
use crate::segment::Drain;

/// Write-back begins for each whole unit of this size in a segment.
const WRITE_BACK_BYTES: u64 = 1 << 20;

const PAGE_BYTES: u64 = 4096;

/// An empty buffer keeps this much memory until the next direct flush.
const KEPT_CAPACITY: usize = 4096;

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

/// The state of a log while it uses a stream id. The `ends` lock guards it.
#[derive(Debug)]
pub(super) struct Enrolled {
    stream: Arc<Stream>,
    max_bytes: usize,
    buffer: Option<Buffer>,
    /// Number of buffers that were begun.
    buffers: u64,
    /// Whether the writer will visit the log.
    is_queued: bool,
    /// The length of the buffer.
    buffered_bytes: Share,
    /// 1 from the request of an entry to the next direct flush.
    unsynced: Share,
    /// Only busy logs enroll, so idle ones do not pay for this.
    pub(super) recent: RecentBatches,
}

#[derive(Debug)]
struct Buffer {
    segment: i64,
    position: u64,
    bytes: Vec<u8>,
    is_anchored: bool,
}

/// Names the buffer that a log had when a direct flush began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BufferId {
    stream: u64,
    number: u64,
}

/// The part of a segment that an entry has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TakenEntry {
    start: u64,
    pub(crate) end: LogPosition,
}

impl TakenEntry {
    /// The unit of write-back that this entry completes. The units of each log begin at other positions: logs that grow at the
    /// same rate would otherwise all begin their write-back at once, and delay the syncs of the journal.
    pub(crate) fn write_back_range(&self, stream: &Stream) -> Option<Range<u64>> {
        let shift = u64::from(stream.folder_hash) % (WRITE_BACK_BYTES / PAGE_BYTES) * PAGE_BYTES;
        let end = (self.end.position + shift) / WRITE_BACK_BYTES * WRITE_BACK_BYTES;
        let end = end.saturating_sub(shift);
        (self.start < end).then(|| end.saturating_sub(WRITE_BACK_BYTES)..end)
    }
}

impl Enrolled {
    fn begin_buffer(&mut self, at: LogPosition, is_anchored: bool) {
        self.buffers += 1;
        self.buffer = Some(Buffer {
            segment: at.segment,
            position: at.position,
            bytes: Vec::new(),
            is_anchored,
        });
    }

    fn buffer_id(&self) -> Option<BufferId> {
        self.buffer.as_ref().map(|_| BufferId {
            stream: self.stream.id,
            number: self.buffers,
        })
    }

    fn drop_buffer(&mut self) {
        self.buffer = None;
        self.buffered_bytes.resize(0);
    }

    /// Copies frames that were just written. Returns `false` if the buffer cannot take them.
    fn extend(&mut self, frames: &[Outgoing]) -> bool {
        let (Some(buffer), Some(first), Some(last)) =
            (&mut self.buffer, frames.first(), frames.last())
        else {
            return false;
        };
        let (first, last) = (first.place.get(), last.place.get());
        if is_planted(JournalFault::JournaledAcrossRoll) && buffer.bytes.is_empty() {
            (buffer.segment, buffer.position) = (first.segment, first.position);
        }
        let continues = (first.segment, last.segment) == (buffer.segment, buffer.segment)
            && first.position == buffer.position + buffer.bytes.len() as u64;
        let added = frames.iter().map(|frame| frame.len() as usize).sum();
        let len = buffer.bytes.len().saturating_add(added);
        if !continues || len > self.max_bytes || !self.buffered_bytes.resize(len) {
            return false;
        }
        buffer.bytes.reserve(added);
        for part in frames.iter().flat_map(Outgoing::parts) {
            buffer.bytes.extend_from_slice(part);
        }
        true
    }
}

impl LogEnds {
    /// Copies frames into the buffer, or drops it. Call it whenever the log end moves on.
    pub(super) fn buffer(&mut self, frames: &[Outgoing]) {
        if let Some(enrolled) = &mut self.enrolled
            && !enrolled.extend(frames)
        {
            enrolled.drop_buffer();
        }
    }

    /// Whether the next flush can be journaled.
    pub(super) fn is_journaled(&self) -> bool {
        let buffer = self
            .enrolled
            .as_ref()
            .and_then(|enrolled| enrolled.buffer.as_ref());
        buffer.is_some_and(|buffer| buffer.is_anchored)
    }

    /// Makes the next flush a direct one that syncs, after a change of the files that no entry can express.
    pub(super) fn require_sync(&mut self) {
        self.synced = None;
        self.undos += 1;
        if let Some(enrolled) = &mut self.enrolled {
            enrolled.drop_buffer();
        }
    }

    /// Anchors the buffer that a direct flush began with, and removes the bytes that it has synced.
    pub(super) fn anchor(&mut self, id: Option<BufferId>, synced: LogPosition) {
        let Some(enrolled) = self.enrolled.as_mut().filter(|it| it.buffer_id() == id) else {
            return;
        };
        if let Some(buffer) = &mut enrolled.buffer {
            let done = synced.position.saturating_sub(buffer.position);
            let done = done.min(buffer.bytes.len() as u64);
            buffer.bytes = buffer.bytes.split_off(done as usize);
            buffer.position += done;
            buffer.is_anchored = true;
            enrolled.buffered_bytes.resize(buffer.bytes.len());
        }
    }

    /// The state of the log, if it still uses this stream.
    fn enrolled_in(&mut self, stream: &Stream) -> Option<&mut Enrolled> {
        self.enrolled
            .as_deref_mut()
            .filter(|enrolled| enrolled.stream.id == stream.id)
    }
}

impl LogCore {
    /// Whether small flushes go to a journal, or may soon. Zeros ahead of the appends would then be written in vain. Before a log's
    /// first flush that is not known: a wide request reaches many logs before their flushes ask for the journal.
    pub(super) fn expects_journal(&self, policy: FlushPolicy, writer: &WriterState) -> bool {
        let is_first = writer.last_flush_bytes == 0;
        let is_expected = |link: &JournalLink| is_first || link.journal.mode() != Mode::Off;
        policy == FlushPolicy::Always && self.journal.as_ref().is_some_and(is_expected)
    }

    /// Whether the bytes that are not durable yet would fill at most half of an entry. A log whose flushes are near the limit of an
    /// entry would otherwise change between both kinds all the time.
    pub(super) fn is_small_flush(&self, ends: &LogEnds) -> bool {
        let Some(link) = &self.journal else {
            return false;
        };
        let bytes = ends.end.position.saturating_sub(ends.durable.position);
        ends.end.segment == ends.durable.segment
            && (1..=link.journal.sizes.max_entry_bytes as u64 / 2).contains(&bytes)
            && self.context.flushes_always()
    }

    /// Notes that a direct flush begins. After a small one the appends are buffered, because the next flush is probably small, too.
    pub(super) fn begin_direct_flush(
        &self,
        ends: &mut LogEnds,
        is_small: bool,
    ) -> Option<BufferId> {
        let (link, enrolled) = (self.journal.as_ref()?, ends.enrolled.as_mut()?);
        enrolled.unsynced.resize(0);
        if is_small && enrolled.buffer.is_none() && link.journal.mode() == Mode::Open {
            enrolled.begin_buffer(ends.end, false);
        }
        enrolled.buffer_id()
    }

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
        if self.context.check_open().is_err() || self.ends.lock().enrolled.is_some() {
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
        let (buffered_bytes, unsynced) = link.journal.shares();
        let mut enrolled = Box::new(Enrolled {
            stream,
            max_bytes: link.journal.sizes.max_entry_bytes,
            buffer: None,
            buffers: 0,
            is_queued: false,
            buffered_bytes,
            unsynced,
            recent: RecentBatches::default(),
        });
        let mut ends = self.ends.lock();
        if ends.synced == Some(ends.end) && ends.durable == ends.end {
            enrolled.begin_buffer(ends.end, true);
        }
        // Checked under `ends`: a close that comes later finds the id, and withdraws it.
        if self.context.check_open().is_ok() {
            ends.enrolled = Some(enrolled);
        }
        Ok(())
    }

    /// Stops using the stream id. No entry is acknowledged or reported from here on.
    pub(super) fn withdraw_stream(&self) {
        let _reporting = self.durability.reporting.lock();
        self.ends.lock().enrolled = None;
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
        let mut ends = self.ends.lock();
        let Some(enrolled) = &mut ends.enrolled else {
            return false;
        };
        let Some(buffer) = enrolled.buffer.as_ref().filter(|buffer| buffer.is_anchored) else {
            return false;
        };
        if enrolled.is_queued || buffer.bytes.is_empty() {
            return true;
        }
        if link.journal.mode() != Mode::Open || !enrolled.unsynced.resize(1) {
            enrolled.drop_buffer();
            return false;
        }
        enrolled.is_queued = true;
        let stream = enrolled.stream.clone();
        drop(ends);
        link.journal.enqueue(stream);
        true
    }

    /// As [`Self::request_entry`], for a thread that blocks until the entry is acknowledged.
    pub(super) fn request_entry_at_once(&self) -> bool {
        let link = self.journal.as_ref().filter(|_| self.request_entry());
        link.inspect(|link| link.journal.wake_writer()).is_some()
    }

    /// Moves the buffered bytes into a frame. Without such bytes it asks for a direct flush, if one is needed.
    pub(crate) fn take_entry(
        &self,
        stream: &Stream,
        frame: &mut FrameBuilder,
    ) -> Option<TakenEntry> {
        let mut ends = self.ends.lock();
        let (end, is_durable) = (ends.end, ends.durable.offset >= ends.end.offset);
        if let Some(enrolled) = ends.enrolled_in(stream) {
            enrolled.is_queued = false;
            let buffer = enrolled.buffer.as_mut();
            if let Some(buffer) = buffer.filter(|it| it.is_anchored && !it.bytes.is_empty()) {
                debug_assert_eq!(
                    (buffer.segment, buffer.position + buffer.bytes.len() as u64),
                    (end.segment, end.position),
                    "an entry does not reach the end of its log"
                );
                frame.push(&Entry {
                    folder: &stream.folder,
                    stream: stream.id,
                    segment: buffer.segment,
                    position: buffer.position,
                    bytes: &buffer.bytes,
                });
                let start = std::mem::replace(&mut buffer.position, end.position);
                buffer.bytes.clear();
                if buffer.bytes.capacity() > KEPT_CAPACITY {
                    buffer.bytes = Vec::new();
                }
                enrolled.buffered_bytes.resize(0);
                return Some(TakenEntry { start, end });
            }
        }
        drop(ends);
        if !is_durable {
            self.request_direct_flush();
        }
        None
    }

    /// Moves the durable end behind an entry that is synced. Returns whether it has moved.
    pub(crate) fn acknowledge_entry(&self, stream: &Stream, taken: &TakenEntry) -> bool {
        let mut ends = self.ends.lock();
        if ends.enrolled_in(stream).is_none()
            && !is_planted(JournalFault::AcknowledgedAfterWithdrawal)
        {
            drop(ends);
            // A truncation that fails leaves the records, and appends wait for them.
            self.request_direct_flush();
            return false;
        }
        let is_overstated = is_planted(JournalFault::AcknowledgedBeyondEntry);
        let end = if is_overstated { ends.end } else { taken.end };
        let is_newer = end.offset > ends.durable.offset && self.context.offline_reason().is_none();
        if is_newer {
            debug_assert!(
                !stream.is_released(),
                "the checkpoint lacks the id of an acknowledged entry"
            );
            debug_assert!(
                (taken.end.segment, taken.start) <= (ends.durable.segment, ends.durable.position),
                "an entry leaves a gap behind the durable end"
            );
            ends.raise_durable(end);
        }
        is_newer
    }

    /// Reports the durable end after an entry has moved it. A truncation may have begun since: it must not be followed by the
    /// report of an earlier end.
    pub(crate) fn report_entry(&self, stream: &Stream) {
        let reporting = self.durability.reporting.lock();
        if self.ends.lock().enrolled_in(stream).is_some() {
            self.report_durable(&reporting);
        } else {
            self.request_direct_flush();
        }
    }

    /// Flushes directly what the journal has not made durable.
    pub(crate) fn flush_directly(&self, stream: &Stream) {
        if let Some(enrolled) = self.ends.lock().enrolled_in(stream) {
            enrolled.is_queued = false;
            enrolled.drop_buffer();
        }
        self.request_direct_flush();
    }

    /// Syncs the segments, so that the journal can free the entries that it has so far.
    pub(crate) fn sync_journaled(&self) -> Result<()> {
        self.context.check_open()?;
        self.flush()
    }

    /// Starts the write-back of a range, if it is in the active segment. A roll syncs the others.
    pub(crate) fn start_write_back(&self, segment: i64, range: Range<u64>) {
        let active = self.segments.load().last().clone();
        if active.base_offset() == segment
            && active.drain(Drain::FullPages).is_ok()
            && let Ok(file) = active.file()
        {
            file.start_write_back(range.start, range.end - range.start);
        }
    }
}
