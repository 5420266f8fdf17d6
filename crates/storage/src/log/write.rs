//! Storing the frames of an append: in the write buffer, or in segments, with rolls in between.
//!
//! Invariants: an append is stored whole or not at all; only the active segment has buffered bytes, and only under
//! [`FlushPolicy::Always`]; no write and no roll overtakes them.

use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::outgoing::Outgoing;
use super::segments::drain_for_append;
use super::zeros::{ZEROS, zeros_ahead};
use super::{LogCore, WriterState};
use crate::config::{FlushPolicy, Format, LogConfig};
use crate::disk::{self, DirHandle, DiskFile};
use crate::error::{IoContext, Result, StorageError};
use crate::flush::Work;
use crate::index::is_indexable;
use crate::journal::{self, JournalFault};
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

impl LogCore {
    /// Buffers frames, or writes them in as few calls as the segments' sizes allow.
    pub(super) fn write_frames(
        &self,
        writer: &mut WriterState,
        config: &LogConfig,
        frames: &[Outgoing],
        now_ms: i64,
    ) -> Result<()> {
        let mut rest = frames;
        let mut undo_point = None;
        while let Some(first) = rest.first() {
            let rolled = if must_roll(&writer.active, config, first, now_ms) {
                if undo_point.is_none() && first.base_offset > writer.next_offset {
                    // After a failed write, the next append may begin below the new segment's base offset.
                    undo_point = Some(self.undo_point(writer)?);
                }
                self.roll(writer, config, first.format(), first.base_offset)
            } else {
                Ok(())
            };
            let (group, later) = rest.split_at(fitting(&writer.active, config, rest));
            if undo_point.is_none() && !later.is_empty() && rolled.is_ok() {
                undo_point = Some(self.undo_point(writer)?);
            }
            let written = rolled.and_then(|()| {
                // An undo truncates files, so an append of several groups is not buffered.
                if undo_point.is_some() || !self.buffer_group(writer, config, group) {
                    self.write_group(writer, config, group)?;
                }
                self.index_group(writer, config, group, now_ms);
                Ok(())
            });
            if let Err(error) = written {
                if let Some(undo_point) = undo_point {
                    self.undo_groups(writer, undo_point);
                }
                return Err(error);
            }
            rest = later;
        }
        Ok(())
    }

    /// An error is harmless, since nothing is written yet.
    fn undo_point(&self, writer: &WriterState) -> Result<UndoPoint<'_>> {
        drain_for_append(&self.context, &writer.active)?;
        Ok(UndoPoint {
            _file: writer.active.file()?,
            dir: disk::open_dir(self.context.disk(), self.context.dir())?,
            segments: self.segments.load_full(),
            size: writer.active.size(),
            pace: writer.pace.clone(),
        })
    }

    /// Removes frames that were written before a later one of the same append failed. No reader has seen
    /// them. If they cannot be removed, the log goes offline.
    fn undo_groups(&self, writer: &mut WriterState, undo_point: UndoPoint<'_>) {
        self.offsets.lock().require_sync();
        let active = undo_point.segments.last().clone();
        let now = self.segments.load_full();
        let later: Vec<_> = now.iter_from(undo_point.segments.len()).collect();
        // Recovery accepts gaps before `holes_before`, so a power loss must not keep a segment without all earlier records.
        // The first sync covers a segment that a failed roll has removed.
        let sync_dir = || undo_point.dir.sync().context("sync", self.context.dir());
        let undone = later
            .into_iter()
            .rev()
            .try_for_each(|later| sync_dir().and_then(|()| later.remove()))
            .and_then(|()| sync_dir())
            .and_then(|()| active.truncate(writer.next_offset, undo_point.size))
            .and_then(|()| self.segments.sync_one(&self.context, &active));
        if let Err(error) = undone {
            self.context.go_offline(&error);
        }
        let stays = |segment: &Arc<Segment>| segment.base_offset() < active.base_offset();
        writer.unsynced.retain(stays);
        writer.unstored.retain(stays);
        writer.written_ahead = undo_point.size;
        writer.pace = undo_point.pace;
        writer.active = active;
        self.segments.restore(undo_point.segments);
    }

    /// Seals the active segment and begins a new one at `base_offset`.
    pub(super) fn roll(
        &self,
        writer: &mut WriterState,
        config: &LogConfig,
        format: Format,
        base_offset: i64,
    ) -> Result<()> {
        let old = writer.active.clone();
        if !journal::is_planted(JournalFault::RollOvertakesBuffer) {
            drain_for_append(&self.context, &old)?;
        }
        let interval = config.index_interval_bytes;
        // An empty segment stays unless the new one takes its file name: the checkpoint and the log start may refer to it.
        let keeps_old = old.base_offset() < base_offset;
        if keeps_old && base_offset <= self.holes_before() {
            let _wait = self.context.waits().direct(old.size());
            self.segments.sync_before_roll(&self.context, &old)?;
        }
        let _wait = self.context.waits().direct(0);
        // Create the new segment before sealing the old one: if that fails (disk full), smaller appends
        // still fit in the old one.
        let new = Arc::new(Segment::create(
            &self.context.env().disk,
            self.context.dir(),
            base_offset,
            format,
            interval,
        )?);
        new.allow_holes(self.compacted.may_have_holes(&self.context, base_offset));
        if keeps_old {
            old.index_frame(None, writer.pace.youngest());
            if let Err(error) = old.seal() {
                // If the file stays, the next roll truncates it.
                let _ = new.remove();
                return Err(error);
            }
            if !is_planted(Fault::ForgottenSegment) {
                writer.unsynced.push(old.clone());
            }
            writer.unstored.push(old);
        }
        self.segments.add_active(new.clone());
        writer.active = new;
        writer.pace = IndexPace::new(interval);
        writer.written_ahead = 0;
        writer.dir_changed = true;
        self.queue_checkpoint(writer);
        Ok(())
    }

    /// Copies frames into the write buffer. Returns `false` if they have to be written instead.
    fn buffer_group(&self, writer: &WriterState, config: &LogConfig, group: &[Outgoing]) -> bool {
        let Some(link) = &self.journal else {
            return false;
        };
        let len = group.iter().map(Outgoing::len).sum();
        let parts = group.iter().flat_map(Outgoing::parts);
        (config.flush == FlushPolicy::Always || journal::is_planted(JournalFault::BufferedUnderOs))
            && writer.is_journaled
            && link.journal.buffers_append(len)
            && writer.active.buffer_at_end(len, parts, &link.journal)
    }

    /// Writes frames behind the buffered ones.
    fn write_group(
        &self,
        writer: &mut WriterState,
        config: &LogConfig,
        group: &[Outgoing],
    ) -> Result<()> {
        let active = writer.active.clone();
        if !journal::is_planted(JournalFault::AppendOvertakesBuffer) {
            drain_for_append(&self.context, &active)?;
        }
        let len: u64 = group.iter().map(Outgoing::len).sum();
        let _wait = self.context.waits().direct(len);
        // Kept open until the end, because undoing a partial write must not fail for want of a file
        // descriptor.
        let _open = active.file()?;
        let start = active.size();
        let saves_space = self
            .context
            .env()
            .shared
            .saves_space
            .load(Ordering::Relaxed);
        let mut zeros = if saves_space || self.expects_journal(config.flush, writer) {
            0
        } else {
            let unflushed = self.offsets.lock().unflushed_bytes(start) + len;
            let flush_bytes = unflushed.max(writer.last_flush_bytes);
            zeros_ahead(config, writer.written_ahead, start, len, flush_bytes)
        };
        let mut written = write_with_zeros(&active, group, zeros);
        if zeros > 0 && written.as_ref().is_err_and(StorageError::is_disk_full) {
            // Zeros only save time. On a full disk, write the frames without them.
            self.undo_write(writer);
            self.context.check_online()?;
            zeros = 0;
            written = write_with_zeros(&active, group, 0);
        }
        if let Err(error) = written {
            self.undo_write(writer);
            return Err(error);
        }
        if zeros > 0 {
            writer.written_ahead = start + len + zeros as u64;
        }
        Ok(())
    }

    /// Gives stored frames their places and index entries, and adds them to the segment's size.
    fn index_group(
        &self,
        writer: &mut WriterState,
        config: &LogConfig,
        group: &[Outgoing],
        now_ms: i64,
    ) {
        let active = &writer.active;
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
            let (offset, time) = writer.pace.note(
                position,
                frame.len(),
                frame.last_offset,
                frame.max_timestamp_ms,
            );
            if offset.is_some() {
                active.index_frame(offset, time);
            }
            position += frame.len();
        }
        active.publish(position);
        writer.bytes_since_checkpoint += position - start;
        if writer.bytes_since_checkpoint >= config.checkpoint_bytes {
            self.queue_checkpoint(writer);
        }
    }

    /// Truncates the file after a failed write. Otherwise recovery could take the remains of the write for
    /// a batch that follows a later, shorter append. If truncating fails, the log goes offline.
    fn undo_write(&self, writer: &mut WriterState) {
        self.offsets.lock().require_sync();
        let active = &writer.active;
        let cut = active.file().and_then(|file| {
            file.set_len(active.size())
                .map_err(|source| StorageError::io("cut", active.path(), source))
        });
        writer.written_ahead = 0;
        if let Err(cut_error) = cut {
            self.context.go_offline(&cut_error);
        }
    }

    fn queue_checkpoint(&self, writer: &mut WriterState) {
        if !writer.checkpoint_queued {
            writer.checkpoint_queued = true;
            self.context.submit(Work::Checkpoint);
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
