//! The buffer with the bytes of a log's next [journal](crate::journal) entry. It moves with the log end, so the `ends` lock guards it.
//!
//! Flushes are journaled while the log has a buffer that is *anchored*: a direct flush has ended that began when the buffer did, or
//! later. Whatever an entry cannot express drops the buffer, so that the next flush is direct: a roll, an undone write, too many
//! bytes, or a full journal.
//!
//! This buffer is not the write buffer of the segment: an entry has its own copy, so that it never waits for a drain.
//!
//! Invariants:
//! - a buffer contains the bytes from its position to the log end, all in one segment;
//! - the bytes before an anchored buffer are durable, or in the frame that is being written.

use std::sync::Arc;

use super::LogEnds;
use super::places::RecentBatches;
use crate::budget::Share;
use crate::journal::{Entry, FrameBuilder, JournalCore, Mode, Stream, TakenEntry};
use crate::journal_faults::{JournalFault, is_planted};
use crate::log::context::LogContext;
use crate::log::outgoing::Outgoing;
use crate::position::LogPosition;

/// An empty buffer keeps this much memory until the next direct flush.
const KEPT_CAPACITY: usize = 4096;

/// The state of a log while it uses a stream id. The `ends` lock guards it.
#[derive(Debug)]
pub(crate) struct Enrolled {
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

/// What a flush request has to do to reach the journal.
pub(crate) enum EntryRequest {
    /// The journal cannot take the appends, so the flush has to be direct.
    Refused,
    /// The journal has the appends already, or will visit the log.
    Covered,
    /// The caller has to add this stream to the journal's queue.
    Enqueue(Arc<Stream>),
}

impl Enrolled {
    pub(crate) fn new(journal: &JournalCore, stream: Arc<Stream>) -> Box<Self> {
        let (buffered_bytes, unsynced) = journal.shares();
        Box::new(Self {
            stream,
            max_bytes: journal.sizes.max_entry_bytes,
            buffer: None,
            buffers: 0,
            is_queued: false,
            buffered_bytes,
            unsynced,
            recent: RecentBatches::default(),
        })
    }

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
    pub(crate) fn require_sync(&mut self) {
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

    /// Whether the log uses a stream id.
    pub(crate) fn is_enrolled(&self) -> bool {
        self.enrolled.is_some()
    }

    /// Whether the log still uses this stream.
    pub(crate) fn uses_stream(&self, stream: &Stream) -> bool {
        self.enrolled
            .as_ref()
            .is_some_and(|enrolled| enrolled.stream.id == stream.id)
    }

    /// Starts to use a stream id that is durable in the checkpoint.
    pub(crate) fn enroll(&mut self, mut enrolled: Box<Enrolled>) {
        debug_assert!(!self.is_enrolled(), "a log uses two stream ids");
        if self.synced == Some(self.end) && self.durable == self.end {
            enrolled.begin_buffer(self.end, true);
        }
        self.enrolled = Some(enrolled);
    }

    /// Stops using the stream id.
    pub(crate) fn withdraw_stream(&mut self) {
        self.enrolled = None;
    }

    /// Whether the bytes that are not durable yet would fill at most half of an entry. A log whose flushes are near the limit of an
    /// entry would otherwise alternate between direct and journaled flushes.
    pub(super) fn is_small_flush(&self, journal: &JournalCore) -> bool {
        let bytes = self.end.position.saturating_sub(self.durable.position);
        self.end.segment == self.durable.segment
            && (1..=journal.sizes.max_entry_bytes as u64 / 2).contains(&bytes)
    }

    /// Notes that a direct flush begins. After a small one the appends are buffered, because the next flush is probably small, too.
    pub(super) fn begin_direct_flush(
        &mut self,
        journal: &JournalCore,
        is_small: bool,
    ) -> Option<BufferId> {
        let enrolled = self.enrolled.as_mut()?;
        enrolled.unsynced.resize(0);
        if is_small && enrolled.buffer.is_none() && journal.mode() == Mode::Open {
            enrolled.begin_buffer(self.end, false);
        }
        enrolled.buffer_id()
    }

    /// Decides whether a journal entry can make all appends durable.
    pub(crate) fn request_entry(&mut self, journal: &JournalCore) -> EntryRequest {
        let Some(enrolled) = &mut self.enrolled else {
            return EntryRequest::Refused;
        };
        let Some(buffer) = enrolled.buffer.as_ref().filter(|buffer| buffer.is_anchored) else {
            return EntryRequest::Refused;
        };
        if enrolled.is_queued || buffer.bytes.is_empty() {
            return EntryRequest::Covered;
        }
        if journal.mode() != Mode::Open || !enrolled.unsynced.resize(1) {
            enrolled.drop_buffer();
            return EntryRequest::Refused;
        }
        enrolled.is_queued = true;
        EntryRequest::Enqueue(enrolled.stream.clone())
    }

    /// Moves the buffered bytes into a frame of the journal. Returns `None` if there are none that an entry can take.
    pub(crate) fn take_entry(
        &mut self,
        stream: &Stream,
        frame: &mut FrameBuilder,
    ) -> Option<TakenEntry> {
        let end = self.end;
        let enrolled = self.enrolled_in(stream)?;
        enrolled.is_queued = false;
        let buffer = enrolled.buffer.as_mut();
        let buffer = buffer.filter(|it| it.is_anchored && !it.bytes.is_empty())?;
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
        Some(TakenEntry { start, end })
    }

    /// Moves the durable end past an entry that the journal has synced, unless the log is offline. Returns whether it has moved.
    pub(crate) fn acknowledge_entry(
        &mut self,
        context: &LogContext,
        stream: &Stream,
        taken: &TakenEntry,
    ) -> bool {
        let is_overstated = is_planted(JournalFault::AcknowledgedBeyondEntry);
        let end = if is_overstated { self.end } else { taken.end };
        let is_newer = end.offset > self.durable.offset && context.offline_reason().is_none();
        if is_newer {
            debug_assert!(
                !stream.is_released(),
                "the checkpoint lacks the id of an acknowledged entry"
            );
            debug_assert!(
                (taken.end.segment, taken.start) <= (self.durable.segment, self.durable.position),
                "an entry leaves a gap behind the durable end"
            );
            self.raise_durable(end);
        }
        is_newer
    }

    /// Drops the buffer after the journal has refused the stream, so that the next flush is direct.
    pub(crate) fn cancel_entry(&mut self, stream: &Stream) {
        if let Some(enrolled) = self.enrolled_in(stream) {
            enrolled.is_queued = false;
            enrolled.drop_buffer();
        }
    }

    /// The state of the log, if it still uses this stream.
    fn enrolled_in(&mut self, stream: &Stream) -> Option<&mut Enrolled> {
        self.enrolled
            .as_deref_mut()
            .filter(|enrolled| enrolled.stream.id == stream.id)
    }
}
