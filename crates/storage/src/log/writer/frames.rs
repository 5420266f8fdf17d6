//! Storing the frames of an append: in the write buffer, or in segments, with rolls in between.
//!
//! Invariants: an append is stored whole or not at all; only the active segment has buffered bytes, and only under
//! [`FlushPolicy::Always`]; no write and no roll overtakes them.

use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::zeros::{ZEROS, zeros_ahead};
use super::{WriteParts, WriterState};
use crate::config::{FlushPolicy, Format, LogConfig};
use crate::disk::{self, DirHandle, DiskFile};
use crate::error::{IoContext, Result, StorageError};
use crate::flush::Work;
use crate::index::is_indexable;
use crate::journal::{JournalCore, Mode};
use crate::journal_faults::{self, JournalFault};
use crate::log::context::LogContext;
use crate::log::outgoing::Outgoing;
use crate::log::segments::{drain, drain_for_append};
use crate::planted::{Fault, is_planted};
use crate::producer_state::Place;
use crate::rolling::{ActiveFacts, NextFrame, is_too_young, should_roll};
use crate::segment::{IndexPace, NO_TIMESTAMP, Segment, SegmentList};

/// State before an append that takes more than one write, to undo the first writes when a later one fails.
struct UndoPoint<'a> {
    /// Kept open like `dir`, because the undo must not fail for want of a file descriptor.
    _file: Arc<dyn DiskFile>,
    dir: Box<dyn DirHandle + 'a>,
    segments: Arc<SegmentList>,
    size: u64,
    pace: IndexPace,
}

impl WriterState {
    /// Buffers frames, or writes them in as few calls as the segments' sizes allow.
    pub(super) fn write_frames(
        &mut self,
        parts: WriteParts<'_>,
        config: &LogConfig,
        frames: &[Outgoing],
        now_ms: i64,
    ) -> Result<()> {
        let mut rest = frames;
        let mut undo_point = None;
        while let Some(first) = rest.first() {
            let rolled = if must_roll(&self.active, config, first, now_ms) {
                if undo_point.is_none() && first.base_offset > self.next_offset {
                    // After a failed write, the next append may begin below the new segment's base offset.
                    undo_point = Some(self.undo_point(parts)?);
                }
                self.roll(parts, config, first.format(), first.base_offset)
            } else {
                Ok(())
            };
            let (group, later) = rest.split_at(fitting(&self.active, config, rest));
            if undo_point.is_none() && !later.is_empty() && rolled.is_ok() {
                undo_point = Some(self.undo_point(parts)?);
            }
            let written = rolled.and_then(|()| {
                // An undo truncates files, so an append of several groups is not buffered.
                if undo_point.is_some() || !self.buffer_group(parts.context, config, group) {
                    self.write_group(parts, config, group)?;
                }
                self.index_group(parts, config, group, now_ms);
                Ok(())
            });
            if let Err(error) = written {
                if let Some(undo_point) = undo_point {
                    self.undo_groups(parts, undo_point);
                }
                return Err(error);
            }
            rest = later;
        }
        Ok(())
    }

    /// An error is harmless, since nothing is written yet.
    fn undo_point<'a>(&self, parts: WriteParts<'a>) -> Result<UndoPoint<'a>> {
        drain_for_append(parts.context, &self.active)?;
        Ok(UndoPoint {
            _file: self.active.file()?,
            dir: disk::open_dir(parts.context.disk(), parts.context.dir())?,
            segments: parts.segments.load_full(),
            size: self.active.size(),
            pace: self.pace.clone(),
        })
    }

    /// Removes frames that were written before a later one of the same append failed. No reader has seen
    /// them. If they cannot be removed, the log goes offline.
    fn undo_groups(&mut self, parts: WriteParts<'_>, undo_point: UndoPoint<'_>) {
        parts.offsets.lock().require_sync();
        let active = undo_point.segments.last().clone();
        let now = parts.segments.load_full();
        let later: Vec<_> = now.iter_from(undo_point.segments.len()).collect();
        // Recovery accepts gaps before `holes_before`, so a power loss must not keep a segment without all earlier records.
        // The first sync covers a segment that a failed roll has removed.
        let sync_dir = || undo_point.dir.sync().context("sync", parts.context.dir());
        let undone = later
            .into_iter()
            .rev()
            .try_for_each(|later| sync_dir().and_then(|()| later.remove()))
            .and_then(|()| sync_dir())
            .and_then(|()| active.truncate(self.next_offset, undo_point.size))
            .and_then(|()| parts.segments.sync_one(parts.context, &active));
        if let Err(error) = undone {
            parts.context.go_offline(&error);
        }
        let stays = |segment: &Arc<Segment>| segment.base_offset() < active.base_offset();
        self.unsynced.retain(stays);
        self.unstored.retain(stays);
        self.written_ahead = undo_point.size;
        self.pace = undo_point.pace;
        self.active = active;
        parts.segments.restore(undo_point.segments);
    }

    /// Seals the active segment, begins a new one at the log end, and publishes that.
    pub(crate) fn roll_at_end(
        &mut self,
        parts: WriteParts<'_>,
        config: &LogConfig,
        format: Format,
    ) -> Result<()> {
        self.roll(parts, config, format, self.next_offset)?;
        self.publish_end(parts.offsets, &[], &[], false, None);
        Ok(())
    }

    /// Seals the active segment and begins a new one at `base_offset`.
    fn roll(
        &mut self,
        parts: WriteParts<'_>,
        config: &LogConfig,
        format: Format,
        base_offset: i64,
    ) -> Result<()> {
        let old = self.active.clone();
        if !journal_faults::is_planted(JournalFault::RollOvertakesBuffer) {
            drain_for_append(parts.context, &old)?;
        }
        let interval = config.index_interval_bytes;
        // An empty segment stays unless the new one takes its file name: the checkpoint and the log start may refer to it.
        let keeps_old = old.base_offset() < base_offset;
        if keeps_old && base_offset <= parts.compacted.holes_before() {
            let _wait = parts.context.waits().direct(old.size());
            parts.segments.sync_before_roll(parts.context, &old)?;
        }
        let _wait = parts.context.waits().direct(0);
        // Create the new segment before sealing the old one: if that fails (disk full), smaller appends
        // still fit in the old one.
        let new = Arc::new(Segment::create(
            &parts.context.env().disk,
            parts.context.dir(),
            base_offset,
            format,
            interval,
        )?);
        new.allow_holes(parts.compacted.may_have_holes(parts.context, base_offset));
        if keeps_old {
            old.index_frame(None, self.pace.youngest());
            if let Err(error) = old.seal() {
                // If the file stays, the next roll truncates it.
                let _ = new.remove();
                return Err(error);
            }
            if !is_planted(Fault::ForgottenSegment) {
                self.unsynced.push(old.clone());
            }
            self.unstored.push(old);
        }
        parts.segments.add_active(new.clone());
        self.active = new;
        self.pace = IndexPace::new(interval);
        self.written_ahead = 0;
        self.dir_changed = true;
        self.queue_checkpoint(parts.context);
        Ok(())
    }

    /// Copies frames into the write buffer. Returns `false` if they have to be written instead.
    fn buffer_group(&self, context: &LogContext, config: &LogConfig, group: &[Outgoing]) -> bool {
        let Some(journal) = context.journal() else {
            return false;
        };
        let len = group.iter().map(Outgoing::len).sum();
        let bytes = group.iter().flat_map(Outgoing::parts);
        (config.flush == FlushPolicy::Always
            || journal_faults::is_planted(JournalFault::BufferedUnderOs))
            && self.is_journaled
            && journal.buffers_append(len)
            && self.active.buffer_at_end(len, bytes, &**journal)
    }

    /// Writes frames behind the buffered ones.
    fn write_group(
        &mut self,
        parts: WriteParts<'_>,
        config: &LogConfig,
        group: &[Outgoing],
    ) -> Result<()> {
        let active = self.active.clone();
        if !journal_faults::is_planted(JournalFault::AppendOvertakesBuffer) {
            drain_for_append(parts.context, &active)?;
        }
        let len: u64 = group.iter().map(Outgoing::len).sum();
        let _wait = parts.context.waits().direct(len);
        // Kept open until the end, because undoing a partial write must not fail for want of a file
        // descriptor.
        let _open = active.file()?;
        let start = active.size();
        let saves_space = parts
            .context
            .env()
            .shared
            .saves_space
            .load(Ordering::Relaxed);
        let mut zeros = if saves_space || self.expects_journal(parts.context, config.flush) {
            0
        } else {
            let unflushed = parts.offsets.lock().unflushed_bytes(start) + len;
            let flush_bytes = unflushed.max(self.last_flush_bytes);
            zeros_ahead(config, self.written_ahead, start, len, flush_bytes)
        };
        let mut written = write_with_zeros(&active, group, zeros);
        if zeros > 0 && written.as_ref().is_err_and(StorageError::is_disk_full) {
            // Zeros only save time. On a full disk, write the frames without them.
            self.undo_write(parts);
            parts.context.check_online()?;
            zeros = 0;
            written = write_with_zeros(&active, group, 0);
        }
        if let Err(error) = written {
            self.undo_write(parts);
            return Err(error);
        }
        if zeros > 0 {
            self.written_ahead = start + len + zeros as u64;
        }
        Ok(())
    }

    /// Whether small flushes go to a journal, or may soon. Zeros ahead of the appends would then be written in vain. Before a log's
    /// first flush that is not known: a wide request reaches many logs before their flushes ask for the journal.
    fn expects_journal(&self, context: &LogContext, policy: FlushPolicy) -> bool {
        let is_first = self.last_flush_bytes == 0;
        let is_expected = |journal: &Arc<JournalCore>| is_first || journal.mode() != Mode::Off;
        policy == FlushPolicy::Always && context.journal().is_some_and(is_expected)
    }

    /// Gives stored frames their places and index entries, and adds them to the segment's size.
    fn index_group(
        &mut self,
        parts: WriteParts<'_>,
        config: &LogConfig,
        group: &[Outgoing],
        now_ms: i64,
    ) {
        let (active, holes_before) = (&self.active, parts.compacted.holes_before());
        let start = active.size();
        if let (Some(first), 0) = (group.first(), start) {
            active.note_first_append(now_ms, first.max_timestamp_ms);
        }
        active.note_append(now_ms);
        let mut position = start;
        for frame in group {
            frame.place.set(Place {
                segment: active.base_offset(),
                position,
            });
            let (offset, time) = self.pace.note(
                position,
                frame.len(),
                frame.last_offset,
                frame.max_timestamp_ms,
            );
            if offset.is_some() {
                active.index_frame(offset, time);
            }
            if active.base_offset() < holes_before
                && frame.base_offset <= holes_before
                && let Some(header) = &frame.header
            {
                active.index_gap(position, header);
            }
            position += frame.len();
        }
        active.publish(position);
        self.bytes_since_checkpoint += position - start;
        if self.bytes_since_checkpoint >= config.checkpoint_bytes {
            self.queue_checkpoint(parts.context);
        }
    }

    /// Truncates the file after a failed write. Otherwise recovery could take the remains of the write for
    /// a batch that follows a later, shorter append. If truncating fails, the log goes offline.
    fn undo_write(&mut self, parts: WriteParts<'_>) {
        parts.offsets.lock().require_sync();
        let active = &self.active;
        let cut = active.file().and_then(|file| {
            file.set_len(active.size())
                .map_err(|source| StorageError::io("cut", active.path(), source))
        });
        self.written_ahead = 0;
        if let Err(cut_error) = cut {
            parts.context.go_offline(&cut_error);
        }
    }

    /// Removes the zeros after the last record, before a clean checkpoint.
    pub(crate) fn trim_zeros(&mut self, context: &LogContext) -> Result<()> {
        let active = self.active.clone();
        if self.written_ahead > active.size() {
            drain(context, &active)?;
            let file = active.file()?;
            file.set_len(active.size()).context("trim", active.path())?;
            self.written_ahead = 0;
            // A clean checkpoint promises this length, so it must be synced before.
            self.unsynced.push(active);
        }
        Ok(())
    }

    fn queue_checkpoint(&mut self, context: &LogContext) {
        if !self.checkpoint_queued {
            self.checkpoint_queued = true;
            context.submit(Work::Checkpoint);
        }
    }
}

/// Writes frames at the end of a segment, with zeros behind them.
fn write_with_zeros(active: &Segment, frames: &[Outgoing], zeros: usize) -> Result<()> {
    let mut parts = Vec::with_capacity(frames.len() * 2 + 1);
    parts.extend(frames.iter().flat_map(Outgoing::parts).map(IoSlice::new));
    if zeros > 0 {
        parts.push(IoSlice::new(&ZEROS[..zeros]));
    }
    active.write_at_end(&mut parts)
}

fn must_roll(active: &Segment, config: &LogConfig, next: &Outgoing, now_ms: i64) -> bool {
    let active = ActiveFacts {
        format: active.format(),
        base_offset: active.base_offset(),
        size_bytes: active.size(),
        index_entries: active.index_len(),
        first_append_ms: active.first_append_ms(),
        first_timestamp_ms: match active.size() {
            0 => NO_TIMESTAMP,
            _ => active.first_timestamp_of_active(),
        },
    };
    let next = NextFrame {
        format: next.format(),
        size_bytes: next.len(),
        last_offset: next.last_offset,
        max_timestamp_ms: next.max_timestamp_ms,
    };
    should_roll(&active, &next, config, now_ms)
}

/// Number of frames that go into the active segment. The first one always does.
fn fitting(active: &Segment, config: &LogConfig, frames: &[Outgoing]) -> usize {
    let [first, _, ..] = frames else {
        return frames.len();
    };
    let mut room = config.segment_bytes.saturating_sub(active.size());
    let first_ms = match active.size() {
        0 => first.max_timestamp_ms,
        _ => active.first_timestamp_of_active(),
    };
    frames
        .iter()
        .take_while(|frame| {
            let fits = frame.len() <= room
                && frame.format() == first.format()
                && is_indexable(active.base_offset(), frame.last_offset)
                && !is_too_young(first_ms, frame.max_timestamp_ms, config);
            room = room.saturating_sub(frame.len());
            fits
        })
        .count()
        .max(1)
}
