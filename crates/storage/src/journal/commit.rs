//! Group commit: one thread writes the buffers of many logs as one frame, syncs it, and acknowledges them.
//!
//! Invariants: a frame is synced and acknowledged before the next one is begun; a file gets no frame after a failed one; the
//! writer takes no lock of a log that is held during disk I/O, so a slow log delays no other; a log that the writer cannot serve is
//! flushed directly.
//!
//! The writer uses no timer. A produce request or a follower's fetch response wakes it once, after all of its appends. It builds
//! a frame only after the previous sync, so that the frame includes all appends that arrived meanwhile. If the next file is still
//! being prepared, the writer waits for it, because direct flushes of all logs at once would take longer.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::IoSlice;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::frame::{FrameBuilder, HEADER_BYTES, MAX_ENTRY_HEADER_BYTES, MAX_FRAME_BYTES};
use super::state::{self, Listed};
use super::stream::Stream;
use super::{JournalCore, JournaledLog, Mode, TakenEntry};
use crate::disk::{DiskFile, OpenMode};
use crate::error::{IoContext, Result};
use crate::journal_faults::{JournalFault, is_planted};

use crate::threads::Threads;
use crate::waits::INDIRECT_GRACE;

/// Another thread reports a frame with this many entries, while the writer goes on. Fewer take less time than its wake-up.
const MIN_HANDED_OVER: usize = 64;

/// State of the writer. Its lock is held while a frame is written.
#[derive(Default)]
pub(super) struct Writer {
    /// Logs with buffered bytes, in the order of their requests.
    waiting: VecDeque<Arc<Stream>>,
    current: Option<CurrentFile>,
    frame: FrameBuilder,
    /// The entries of the last frame, until they are acknowledged.
    entries: Vec<Pending>,
}

struct CurrentFile {
    file: Arc<dyn DiskFile>,
    listed: Listed,
}

impl CurrentFile {
    /// Limit of the next frame.
    fn room(&self) -> usize {
        let room = self.listed.size - self.listed.synced_bytes;
        room.min(MAX_FRAME_BYTES as u64) as usize
    }
}

/// An entry that is not acknowledged yet.
pub(super) struct Pending {
    stream: Arc<Stream>,
    log: Arc<dyn JournaledLog>,
    taken: TakenEntry,
}

thread_local! {
    /// The journal whose writer this thread does not wake for now, and whether a log has asked for it since.
    static DEFERRED: Cell<Option<(*const JournalCore, bool)>> = const { Cell::new(None) };
}

/// Keeps the appends of this thread from waking the writer of a journal, until it is dropped. They then share one frame.
#[must_use = "the writer is woken when this is dropped"]
pub struct DeferredCommit<'a> {
    journal: &'a JournalCore,
    outer: Option<(*const JournalCore, bool)>,
    /// It belongs to its thread, so it must not be held across an `await`.
    _not_send: PhantomData<*const ()>,
}

impl<'a> DeferredCommit<'a> {
    pub(super) fn new(journal: &'a JournalCore) -> Self {
        Self {
            journal,
            outer: DEFERRED.replace(Some((journal, false))),
            _not_send: PhantomData,
        }
    }
}

impl Drop for DeferredCommit<'_> {
    fn drop(&mut self) {
        if let Some((_, true)) = DEFERRED.replace(self.outer) {
            self.journal.wake_writer();
        }
    }
}

impl JournalCore {
    /// Asks for an entry with the buffered bytes of a stream's log.
    pub(crate) fn enqueue(&self, stream: Arc<Stream>) {
        self.queue.lock().push_back(stream);
        match DEFERRED.get() {
            Some((journal, _)) if std::ptr::eq(journal, self) => {
                DEFERRED.set(Some((journal, true)));
            }
            _ => self.wake_writer(),
        }
    }

    pub(crate) fn wake_writer(&self) {
        self.jobs.commit.request();
    }

    /// Writes and acknowledges one frame. In a simulation these are two runs, so that records are appended in between.
    pub(super) fn commit(&self) {
        self.release_descriptors();
        let mut writer = self.writer.lock();
        if writer.entries.is_empty() {
            writer.waiting.append(&mut self.queue.lock());
            if writer.waiting.is_empty() || !self.write_next(&mut writer) {
                return;
            }
            if matches!(self.env.threads, Threads::Simulated(_)) {
                return self.wake_writer();
            }
        }
        let has_more = !writer.waiting.is_empty() || !self.queue.lock().is_empty();
        self.acknowledge(&mut writer.entries, has_more);
        if has_more {
            self.wake_writer();
        }
    }

    /// Writes a frame for the logs that wait. Returns `false` if there is no file for it, or the write failed.
    fn write_next(&self, writer: &mut Writer) -> bool {
        let written = self.find_room(writer).and_then(|has_room| {
            if has_room {
                self.fill_frame(writer);
                self.write_frame(writer)?;
            }
            Ok(has_room)
        });
        match written {
            Ok(true) => return true,
            // The preparation wakes the writer when it has ended.
            Ok(false) if self.mode() == Mode::Open => {
                let begin = || self.env.flusher.waits().begin(INDIRECT_GRACE);
                self.state.lock().writer_wait.get_or_insert_with(begin);
                self.jobs.prepare.request();
                return false;
            }
            Ok(false) => {}
            Err(error) if error.is_shortage() => {}
            Err(error) => {
                self.fail(&error);
                self.close_file(writer);
            }
        }
        self.refuse_waiting(writer);
        false
    }

    /// Has all logs flush directly that wait for an entry or for its acknowledgement.
    pub(super) fn refuse_waiting(&self, writer: &mut Writer) {
        writer.waiting.append(&mut self.queue.lock());
        let unwritten = writer.entries.drain(..).map(|entry| entry.stream);
        for stream in unwritten.chain(writer.waiting.drain(..)) {
            if let Some(log) = stream.log() {
                log.flush_directly(&stream);
            }
        }
    }

    /// Makes sure that the current file has room for the largest entry. Returns `false` if no file is ready.
    fn find_room(&self, writer: &mut Writer) -> Result<bool> {
        if self.mode() == Mode::Off {
            return Ok(false);
        }
        let needed = HEADER_BYTES + self.max_entry_len();
        if writer
            .current
            .as_ref()
            .is_some_and(|file| file.room() < needed)
        {
            self.close_file(writer);
        }
        while writer.current.is_none() {
            let Some(listed) = self.state.lock().files.next_ready() else {
                return Ok(false);
            };
            let path = state::file_path(&self.folder, listed.number);
            let opening = self.env.flusher.waits().direct(0);
            let opened = self.env.disk.open(&path, OpenMode::ReadWrite);
            drop(opening);
            let mut state = self.state.lock();
            // The file may have expired meanwhile.
            if state.files.next_ready() == Some(listed) {
                let file = opened.context("open", &path)?;
                state.files.begin_next();
                writer.current = Some(CurrentFile { file, listed });
                self.jobs.prepare.request();
            }
        }
        Ok(true)
    }

    /// Limit of the bytes that one entry adds to a frame.
    fn max_entry_len(&self) -> usize {
        self.sizes.max_entry_bytes + MAX_ENTRY_HEADER_BYTES
    }

    /// Gives the current file to the next pass.
    pub(super) fn close_file(&self, writer: &mut Writer) {
        if writer.current.take().is_some() {
            let mut state = self.state.lock();
            state.files.close_current();
            if state.files.needs_pass() {
                self.jobs.pass.request();
            }
        }
    }

    /// Takes the buffers of waiting logs while the frame has room.
    fn fill_frame(&self, writer: &mut Writer) {
        let room = writer.current.as_ref().map_or(0, CurrentFile::room);
        debug_assert!(
            writer.entries.is_empty(),
            "a frame begins before the last one is acknowledged"
        );
        writer.frame.begin();
        while writer.frame.len() + self.max_entry_len() <= room
            && let Some(stream) = writer.waiting.pop_front()
        {
            let Some(log) = stream.log() else {
                continue;
            };
            if let Some(taken) = log.take_entry(&stream, &mut writer.frame) {
                writer.entries.push(Pending { stream, log, taken });
            }
        }
    }

    /// Writes the frame behind the last one, and syncs it.
    fn write_frame(&self, writer: &mut Writer) -> Result<()> {
        let current = writer.current.as_mut();
        let Some(CurrentFile { file, listed }) = current.filter(|_| !writer.entries.is_empty())
        else {
            return Ok(());
        };
        let path = || state::file_path(&self.folder, listed.number);
        let frame = writer.frame.finish(listed.salt, listed.synced_bytes);
        let started = self.env.threads.now();
        let (waits, bytes) = (self.env.flusher.waits(), frame.len() as u64);
        let writing = waits.direct(bytes);
        let written = file.write_all_at(&mut [IoSlice::new(frame)], listed.synced_bytes);
        drop(writing);
        let synced = match written {
            Ok(()) if is_planted(JournalFault::UnsyncedFrame) => Ok(()),
            Ok(()) => waits
                .sync(bytes, || file.sync_data())
                .or_else(|error| Err(error).context("sync", &path())),
            Err(error) => Err(error).context("write", &path()),
        };
        let now = self.env.threads.now();
        self.env
            .flusher
            .report(now.saturating_sub(started), synced.is_ok());
        synced?;
        listed.synced_bytes += bytes;
        let mut state = self.state.lock();
        let streams = writer.entries.iter().map(|entry| &entry.stream);
        state.files.note_frame(streams, listed.synced_bytes);
        state.demand.count(writer.entries.len() as u64, now);
        state.counts.frames += 1;
        state.counts.entries += writer.entries.len() as u64;
        state.counts.written_bytes += bytes;
        Ok(())
    }

    /// Moves the durable ends first, and wakes afterwards. So a request for many logs wakes once.
    fn acknowledge(&self, entries: &mut Vec<Pending>, has_more: bool) {
        entries.retain(|entry| entry.log.acknowledge_entry(&entry.stream, &entry.taken));
        // A simulation has few logs, and must take both ways.
        let is_simulated = matches!(self.env.threads, Threads::Simulated(_));
        if has_more && (is_simulated || entries.len() >= MIN_HANDED_OVER) {
            self.unreported.lock().append(entries);
            self.jobs.report.request();
        } else {
            self.report(entries);
        }
    }

    /// Reports the entries that the writer has handed over.
    pub(super) fn report_handed_over(&self) {
        let mut entries = std::mem::take(&mut *self.unreported.lock());
        self.report(&mut entries);
    }

    /// Wakes the appends of acknowledged entries, and calls the listeners of their logs.
    fn report(&self, entries: &mut Vec<Pending>) {
        for Pending { stream, log, taken } in entries.drain(..) {
            // The panic of one listener must not end the only writer. The panic hook has reported it.
            let _ = catch_unwind(AssertUnwindSafe(|| log.report_entry(&stream)));
            let dirty_bytes =
                stream.add_dirty_bytes(taken.end.position.saturating_sub(taken.start));
            let pacer = self.env.flusher.pacer();
            if let Some(range) =
                taken.write_back_range(&stream, dirty_bytes, || pacer.pause().is_zero())
            {
                pacer.spend(stream.take_dirty_bytes());
                self.write_back(&log, taken.end.segment, range);
            }
        }
    }
}
