//! Appending: one short critical section that assigns offsets, writes once, and publishes.

use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::MutexGuard;

use super::outgoing::{Outgoing, follower_offset, split_batches};
use super::places::BatchPlace;
use super::transactions::position_of;
use super::zeros::{ZEROS, zeros_ahead};
use super::{LogCore, LogEvent, LogPosition, WriterState};
use crate::config::{FlushPolicy, Format, LogConfig};
use crate::disk::DiskFile;
use crate::error::{Result, StorageError};
use crate::flush::Work;
use crate::index::AbortedTransaction;
use crate::planted::{Fault, is_planted};
use crate::producer_state::{Completed, Place, Verdict};
use crate::record::RecordError;
use crate::rolling::{ActiveFacts, NextFrame, is_too_young, should_roll};
use crate::segment::{IndexPace, NO_TIMESTAMP, Segment, SegmentList};

/// Whether this log assigns offsets or keeps those of its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendMode {
    /// This replica leads: it assigns the next offsets and checks producers' sequence numbers.
    Leader {
        /// The current leader epoch.
        leader_epoch: i32,
        /// When set (Unix ms), records get this timestamp (`LogAppendTime`).
        log_append_time: Option<i64>,
    },
    /// The leader that the batches come from: offsets and epochs are kept. Offsets must follow each
    /// other, or ascend where compaction took some; see [`LogCore::allow_holes_before`].
    Follower {
        /// Epoch of the leader that sent them.
        leader_epoch: i32,
    },
    /// This replica leads, and copies another cluster: see [`LogCore::set_mirrored`]. Offsets are kept as by a follower, and the
    /// batches get the leader epoch. Sequence numbers are recorded, and not checked.
    Mirror {
        /// The current leader epoch.
        leader_epoch: i32,
    },
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record.
    pub base_offset: i64,
    /// Offset of the last record.
    pub last_offset: i64,
    /// Largest timestamp, Unix ms.
    pub max_timestamp_ms: i64,
    /// The timestamp that the log assigned under `LogAppendTime`; for a duplicate, the largest timestamp of
    /// the stored batch.
    pub log_append_time_ms: Option<i64>,
    /// The batch is in the log already: an idempotent producer sent it again.
    pub duplicate: bool,
    /// First offset that can be read.
    pub log_start_offset: i64,
    /// Number of truncations before this append. A later one may have removed the records.
    pub(super) truncations: u64,
}

/// State before an append that takes more than one write, to undo the first writes when a later one fails.
struct UndoPoint {
    /// Kept open, because the undo must not fail for want of a file descriptor.
    _file: Arc<dyn DiskFile>,
    segments: Arc<SegmentList>,
    size: u64,
    pace: IndexPace,
}

impl LogCore {
    /// Appends whole v2 batches, whose checksums the caller verified, without waiting for a flush:
    /// see [`crate::LogCore::acknowledged_append`]. Record bytes are not copied. All batches are appended, or none.
    ///
    /// # Errors
    /// [`StorageError::Record`] for bytes that are no whole batches, [`StorageError::TooLarge`],
    /// [`StorageError::OutOfOrderSequence`], [`RecordError::DuplicateSequence`], [`StorageError::ProducerFenced`],
    /// [`StorageError::InvalidTxnState`], an I/O error (after which nothing was appended),
    /// [`StorageError::Offline`] or [`StorageError::Closed`].
    pub fn append_batches(&self, bytes: Bytes, mode: AppendMode) -> Result<Appended> {
        let appended = self.append_frames(split_batches(bytes)?, mode, |_| Ok(()))?;
        self.flush_if_waited_for();
        Ok(appended)
    }

    /// Requests a flush if the policy is `always`, where each append waits for one.
    pub(super) fn flush_if_waited_for(&self) {
        if self.config.load().flush == FlushPolicy::Always {
            self.request_flush();
        }
    }

    /// Appends frames if `allowed` agrees. It is called under the writer's lock, so that no other append
    /// comes between the check and the write.
    pub(super) fn append_frames(
        &self,
        mut frames: Vec<Outgoing>,
        mode: AppendMode,
        allowed: impl FnOnce(&WriterState) -> Result<()>,
    ) -> Result<Appended> {
        self.check_open()?;
        let config = self.config.load();
        for frame in &frames {
            if frame.len() > config.segment_bytes {
                return Err(StorageError::TooLarge {
                    bytes: frame.len(),
                    limit: config.segment_bytes,
                });
            }
        }
        let mut writer = self.writer.lock();
        // The log may have been closed or failed while we waited for the lock, or have got another leader.
        self.check_open()?;
        writer.role.check(mode, writer.is_mirrored)?;
        if matches!(mode, AppendMode::Leader { .. })
            && let Some(duplicate) = self.check_producers(&writer, &frames)?
        {
            return Ok(duplicate);
        }
        allowed(&writer)?;
        let mut next = writer.next_offset;
        for frame in &mut frames {
            let base = match mode {
                AppendMode::Leader { .. } => next,
                AppendMode::Follower { .. } | AppendMode::Mirror { .. } => {
                    follower_offset(frame, next, frame.base_offset <= self.holes_before())?
                }
            };
            frame.assign(base, mode);
            next = frame.last_offset + 1;
        }
        self.write_frames(&mut writer, &config, &frames)?;
        let appended = self.summary(&frames, mode);
        self.after_append(writer, &config, appended.last_offset);
        Ok(appended)
    }

    /// Refuses sequence numbers that are out of order. For a batch that is in the log already, returns its
    /// offsets.
    fn check_producers(
        &self,
        writer: &WriterState,
        frames: &[Outgoing],
    ) -> Result<Option<Appended>> {
        for header in frames.iter().filter_map(|frame| frame.header.as_ref()) {
            match writer.producers.check(header)? {
                Verdict::Append => {}
                Verdict::Duplicate {
                    base_offset,
                    last_offset,
                    timestamp_ms,
                } => {
                    return Ok(Some(Appended {
                        base_offset,
                        last_offset,
                        max_timestamp_ms: timestamp_ms,
                        // Kafka answers this for duplicates with `CreateTime`, too.
                        log_append_time_ms: Some(timestamp_ms),
                        duplicate: true,
                        log_start_offset: self.log_start_offset(),
                        truncations: self.truncations(),
                    }));
                }
                Verdict::Forgotten { before } => {
                    return Err(StorageError::Record(RecordError::DuplicateSequence {
                        producer_id: header.producer_id,
                        got: header.base_sequence,
                        is_committed: self.high_watermark() >= before,
                    }));
                }
            }
        }
        Ok(None)
    }

    /// Writes frames in as few calls as the segments' sizes allow.
    fn write_frames(
        &self,
        writer: &mut WriterState,
        config: &LogConfig,
        frames: &[Outgoing],
    ) -> Result<()> {
        let mut rest = frames;
        let mut undo_point = None;
        while let Some(first) = rest.first() {
            let rolled = if self.must_roll(writer, config, first) {
                self.roll(writer, config, first.format(), first.base_offset)
            } else {
                Ok(())
            };
            let mut room = config.segment_bytes.saturating_sub(writer.active.size());
            let first_ms = match writer.active.size() {
                0 => first.max_timestamp_ms,
                _ => writer.active.first_timestamp_of_active(),
            };
            let fit = rest
                .iter()
                .take_while(|frame| {
                    let fits = frame.len() <= room
                        && frame.format() == first.format()
                        && !is_too_young(first_ms, frame.max_timestamp_ms, config);
                    room = room.saturating_sub(frame.len());
                    fits
                })
                .count()
                .max(1);
            let (group, later) = rest.split_at(fit);
            if undo_point.is_none() && !later.is_empty() && rolled.is_ok() {
                undo_point = Some(UndoPoint {
                    // An error here is harmless, since nothing is written yet.
                    _file: writer.active.file()?,
                    segments: self.segments.load_full(),
                    size: writer.active.size(),
                    pace: writer.pace.clone(),
                });
            }
            let written = rolled.and_then(|()| self.write_group(writer, config, group));
            if let Err(error) = written {
                if let Some(undo_point) = undo_point {
                    self.undo_groups(writer, undo_point);
                }
                return Err(error);
            }
            rest = later;
        }
        self.publish(writer, config, frames);
        Ok(())
    }

    /// Updates producers, epochs and the log end offset after all frames were written. From here on readers
    /// can see them.
    fn publish(&self, writer: &mut WriterState, config: &LogConfig, frames: &[Outgoing]) {
        let mut completed = None;
        let now_ms = self.now_ms();
        for frame in frames {
            if let Some(header) = &frame.header {
                if writer
                    .epochs
                    .note(header.partition_leader_epoch, frame.base_offset)
                {
                    writer.epochs_changed = true;
                    self.publish_leadership(writer);
                }
                if let Some(marker) = frame.marker {
                    if let Some(ended) = writer.producers.record_marker(header, marker) {
                        self.note_aborted(frame, ended.aborted());
                        completed.get_or_insert_with(Vec::new).push(ended);
                    }
                } else {
                    writer.producers.record(header, frame.place.get(), now_ms);
                }
            }
            writer.next_offset = frame.last_offset + 1;
        }
        let bytes = frames.iter().map(Outgoing::len).sum();
        self.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
        if config.cleanup.compact {
            let compacted = &self.env.shared.appended_to_compacted;
            compacted.fetch_add(bytes, Ordering::Relaxed);
        }
        let most = config.max_producers as usize;
        if most > 0 && writer.producers.evict(most) > 0 {
            tracing::debug!(dir = %self.dir.display(), most, "forgot the longest idle producers");
        }
        let is_buffered = config.flush == FlushPolicy::Always;
        self.move_end_past(writer, &completed.unwrap_or_default(), frames, is_buffered);
    }

    /// Adds an aborted transaction to the index of the segment that its marker was written to.
    fn note_aborted(&self, frame: &Outgoing, aborted: Option<AbortedTransaction>) {
        if let Some(transaction) = aborted {
            let segments = self.segments.load();
            let at = segments.containing(frame.place.get().segment);
            segments[at].note_aborted(&transaction);
        }
    }

    /// Moves the log end offset to where the writer is.
    pub(super) fn move_end(&self, writer: &WriterState) {
        self.move_end_past(writer, &[], &[], false);
    }

    fn move_end_past(
        &self,
        writer: &WriterState,
        completed: &[Completed],
        frames: &[Outgoing],
        is_buffered: bool,
    ) {
        let mut ends = self.ends.lock();
        ends.buffer(if is_buffered { frames } else { &[] });
        // Note the markers before `first_open` moves on. Otherwise the last stable offset could pass these
        // transactions before their markers are durable.
        for ended in completed {
            ends.note_marker(ended);
        }
        ends.first_open = writer.producers.first_open().map(position_of);
        let end = LogPosition {
            offset: writer.next_offset,
            segment: writer.active.base_offset(),
            position: writer.active.size(),
        };
        ends.end = end;
        let first = frames
            .first()
            .and_then(|frame| BatchPlace::of_appended(frame, end.segment));
        if let Some((enrolled, first)) = ends.enrolled.as_mut().zip(first) {
            enrolled.recent.note(end.segment, first);
        }
        if let Some(commit) = &mut ends.commit {
            commit.note_append(first, end);
        }
    }

    /// Removes frames that were written before a later one of the same append failed. No reader has seen
    /// them. If they cannot be removed, the log goes offline.
    fn undo_groups(&self, writer: &mut WriterState, undo_point: UndoPoint) {
        self.ends.lock().require_sync();
        let active = undo_point.segments.last().clone();
        let now = self.segments.load_full();
        let later: Vec<_> = now.iter_from(undo_point.segments.len()).collect();
        let undone = later
            .into_iter()
            .rev()
            .try_for_each(|later| later.remove())
            .and_then(|()| active.truncate(writer.next_offset, undo_point.size))
            .and_then(|()| self.sync_alone(|| active.sync()));
        if let Err(error) = undone {
            self.go_offline(&error);
        }
        let stays = |segment: &Arc<Segment>| segment.base_offset() < active.base_offset();
        writer.unsynced.retain(stays);
        writer.unstored.retain(stays);
        writer.written_ahead = undo_point.size;
        writer.pace = undo_point.pace;
        writer.active = active;
        self.segments.store(undo_point.segments);
    }

    fn must_roll(&self, writer: &WriterState, config: &LogConfig, next: &Outgoing) -> bool {
        let active = &writer.active;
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
        should_roll(&active, &next, config, self.now_ms())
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
        let interval = config.index_interval_bytes;
        if old.size() > 0 && base_offset <= self.holes_before() {
            let _wait = self.env.flusher.waits().direct(old.size());
            self.sync_before_roll(writer)?;
        }
        let _wait = self.env.flusher.waits().direct(0);
        // Create the new segment before sealing the old one: if that fails (disk full), smaller appends
        // still fit in the old one.
        let new = Arc::new(Segment::create(
            &self.env.disk,
            &self.dir,
            base_offset,
            format,
            interval,
        )?);
        new.allow_holes(self.may_have_holes(base_offset));
        if old.size() > 0 {
            old.index_frame(None, writer.pace.youngest());
            if let Err(error) = old.seal() {
                // If the file stays, the next roll truncates it.
                let _ = new.remove();
                return Err(error);
            }
            if !is_planted(Fault::ForgottenSegment) {
                writer.unsynced.push(old.clone());
            }
            writer.unstored.push(old.clone());
        }
        let segments = self.segments.load();
        let end = segments.len();
        // An empty segment has no records to keep, so the new one takes its place in the list.
        let from = if old.size() > 0 { end } else { end - 1 };
        let next = segments.with(from..end, [new.clone()]);
        self.segments.store(Arc::new(next));
        writer.active = new;
        writer.pace = IndexPace::new(interval);
        writer.written_ahead = 0;
        writer.dir_changed = true;
        self.queue_checkpoint(writer);
        Ok(())
    }

    fn write_group(
        &self,
        writer: &mut WriterState,
        config: &LogConfig,
        group: &[Outgoing],
    ) -> Result<()> {
        let active = writer.active.clone();
        let len: u64 = group.iter().map(Outgoing::len).sum();
        let _wait = self.env.flusher.waits().direct(len);
        // Kept open until the end, because undoing a partial write must not fail for want of a file
        // descriptor.
        let _open = active.file()?;
        let start = active.size();
        let saves_space = self.env.shared.saves_space.load(Ordering::Relaxed);
        let mut zeros = if saves_space || self.expects_journal(config.flush, writer) {
            0
        } else {
            let unflushed = self.ends.lock().unflushed_bytes(start) + len;
            let flush_bytes = unflushed.max(writer.last_flush_bytes);
            zeros_ahead(config, writer.written_ahead, start, len, flush_bytes)
        };
        let mut written = write_with_zeros(&active, group, zeros);
        if zeros > 0 && written.as_ref().is_err_and(StorageError::is_disk_full) {
            // Zeros only save time. On a full disk, write the frames without them.
            self.undo_write(writer);
            self.check_online()?;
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
        let now_ms = self.now_ms();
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
        writer.bytes_since_checkpoint += len;
        if writer.bytes_since_checkpoint >= config.checkpoint_bytes {
            self.queue_checkpoint(writer);
        }
        Ok(())
    }

    /// Truncates the file after a failed write. Otherwise recovery could take the remains of the write for
    /// a batch that follows a later, shorter append. If truncating fails, the log goes offline.
    fn undo_write(&self, writer: &mut WriterState) {
        self.ends.lock().require_sync();
        let active = &writer.active;
        let cut = active.file().and_then(|file| {
            file.set_len(active.size())
                .map_err(|source| StorageError::io("cut", active.path(), source))
        });
        writer.written_ahead = 0;
        if let Err(cut_error) = cut {
            self.go_offline(&cut_error);
        }
    }

    fn queue_checkpoint(&self, writer: &mut WriterState) {
        if !writer.checkpoint_queued {
            writer.checkpoint_queued = true;
            self.env.flusher.submit(self.this.clone(), Work::Checkpoint);
        }
    }

    fn summary(&self, frames: &[Outgoing], mode: AppendMode) -> Appended {
        let log_append_time_ms = match mode {
            AppendMode::Leader {
                log_append_time, ..
            } => log_append_time,
            AppendMode::Follower { .. } | AppendMode::Mirror { .. } => None,
        };
        Appended {
            base_offset: frames.first().map_or(-1, |frame| frame.base_offset),
            last_offset: frames.last().map_or(-1, |frame| frame.last_offset),
            max_timestamp_ms: frames
                .iter()
                .map(|frame| frame.max_timestamp_ms)
                .max()
                .unwrap_or(-1),
            log_append_time_ms,
            duplicate: false,
            log_start_offset: self.log_start_offset(),
            truncations: self.truncations(),
        }
    }

    /// Requests the flush that the policy wants, and reports the new high watermark.
    fn after_append(
        &self,
        writer: MutexGuard<'_, WriterState>,
        config: &LogConfig,
        last_offset: i64,
    ) {
        drop(writer);
        match config.flush {
            FlushPolicy::Always => {}
            FlushPolicy::Messages(n) => {
                let unflushed = (last_offset + 1).saturating_sub(self.durable_end());
                if unflushed >= i64::try_from(n).unwrap_or(i64::MAX) {
                    self.request_flush();
                }
            }
            FlushPolicy::Interval(after) => self.request_flush_after(after),
            FlushPolicy::Os => {}
        }
        if self.is_replicated() {
            self.tell(LogEvent::End(last_offset + 1));
        } else if config.flush != FlushPolicy::Always {
            self.tell(LogEvent::HighWatermark(last_offset + 1));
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
