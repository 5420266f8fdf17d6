//! Verifies the checksums, offsets and leader epochs of an open log, in small steps.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::{Arc, Weak};

use crate::disk::OpenMode;
use crate::error::{IoContext, Result, StorageError};
use crate::leader_epoch::LeaderEpochs;
use crate::log::LogCore;
use crate::log::segments::drain;
use crate::planted::{Fault, is_planted};
use crate::segment::{Segment, log_file_name};
use crate::walk::{Depth, Frame, Step};

/// Bytes after which a step ends, unless its caller sets a lower limit.
const MAX_STEP_BYTES: u64 = 1 << 20;

/// A segment that cannot be read completely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedSegment {
    /// Its base offset.
    pub base_offset: i64,
    /// The offsets from the first damaged batch to the end of the segment.
    pub offsets: Range<i64>,
    /// The damage or I/O error.
    pub reason: String,
}

/// The result of a step.
#[derive(Debug, PartialEq, Eq)]
pub enum Scrubbed {
    /// This many bytes are sound.
    Sound(u64),
    /// The next step continues after this segment.
    Damaged(DamagedSegment),
    /// All requested segments were verified.
    Finished,
}

/// The verification of the segments that contain some offsets.
#[derive(Clone, Debug)]
pub struct Scrub {
    offsets: Range<i64>,
    /// The segment of the last step, and the number of truncations then. If either changes, the segment is verified from its start.
    current: (Weak<Segment>, u64),
    position: u64,
    next_offset: i64,
    step_bytes: u64,
}

impl Scrub {
    /// Begins at the start of the segment that contains the first offset.
    pub fn new(offsets: Range<i64>) -> Self {
        Self {
            offsets,
            current: (Weak::new(), 0),
            position: 0,
            next_offset: 0,
            step_bytes: MAX_STEP_BYTES,
        }
    }

    /// Limits the bytes that a step reads. A step verifies at least one batch.
    pub fn limit_step(&mut self, bytes: u64) {
        self.step_bytes = bytes.min(MAX_STEP_BYTES);
    }

    /// The offset at which a new verification would resume this one.
    pub fn resume_offset(&self) -> i64 {
        self.offsets.start
    }

    /// Verifies the next batches. Blocks on the disk.
    ///
    /// # Errors
    /// If the log is closed or offline, or an I/O error that does not indicate damage.
    pub fn step(&mut self, log: &LogCore) -> Result<Scrubbed> {
        let offsets = self.offsets.clone();
        let result = self.try_step(log)?;
        if !matches!(result, Scrubbed::Damaged(_)) {
            return Ok(result);
        }
        // Retention, compaction or a truncation may have changed the file during the read. This lock excludes them.
        let _unchanged = log.durability.lock_checkpoint();
        self.offsets = offsets;
        self.try_step(log)
    }

    fn try_step(&mut self, log: &LogCore) -> Result<Scrubbed> {
        log.context.check_open()?;
        let (segment, size, end) = {
            let (writer, segments) = (log.writer.lock(), log.segments.load());
            let at = segments.containing(self.offsets.start);
            let end = segments
                .get(at + 1)
                .map_or(writer.next_offset(), |it| it.base_offset());
            (segments[at].clone(), segments[at].size(), end)
        };
        let base_offset = segment.base_offset();
        if self.offsets.start.max(base_offset) >= self.offsets.end.min(end) {
            return Ok(Scrubbed::Finished);
        }
        let current = (Arc::downgrade(&segment), log.offsets.truncations());
        if !self.current.0.ptr_eq(&current.0) || self.current.1 != current.1 {
            (self.current, self.position, self.next_offset) = (current, 0, base_offset);
        }
        drain(&log.context, &segment)?;
        let start = self.position;
        let reason = match self.verify(log, &segment, size, end) {
            Ok(()) => return Ok(Scrubbed::Sound(self.position - start)),
            Err(StorageError::Damaged {
                reason, position, ..
            }) => format!(
                "{reason} (byte {position} of {})",
                log_file_name(base_offset)
            ),
            Err(error) if indicates_damage(&error) => error.to_string(),
            Err(error) => return Err(error),
        };
        segment.set_damaged(true);
        self.offsets.start = end;
        Ok(Scrubbed::Damaged(DamagedSegment {
            base_offset,
            offsets: self.next_offset.min(end - 1)..end,
            reason,
        }))
    }

    /// Verifies the next batches of a segment that ends at byte `size` and offset `end`.
    fn verify(&mut self, log: &LogCore, segment: &Segment, size: u64, end: i64) -> Result<()> {
        // The open handle of the segment would hide that the file is gone.
        let path = segment.path();
        let file = log
            .context
            .disk()
            .open(path, OpenMode::Read)
            .context("open", path)?;
        let is_contiguous = !log
            .compacted
            .may_have_holes(&log.context, segment.base_offset());
        let walker =
            segment.walker_over(file, Depth::Checksum, self.position..size, self.next_offset);
        let mut walker = walker
            .contiguous(is_contiguous)
            .bypassing_cache(self.step_bytes as usize);
        // Epochs matter only between replicas, and the history omits those of deleted records.
        let epochs = if log.is_replicated() && !is_planted(Fault::UncheckedEpochs) {
            log.writer.lock().epochs().clone()
        } else {
            LeaderEpochs::default()
        };
        let has_wrong_epoch = |frame: &Frame| {
            let both = epochs.epoch_at(frame.base_offset).zip(frame.batch.as_ref());
            both.is_some_and(|(known, batch)| ![known, -1].contains(&batch.partition_leader_epoch))
        };
        // Holes may end within the segment. A read fails at each gap after them.
        let is_invalid_gap = |gap: Range<i64>| {
            !gap.is_empty() && !log.compacted.may_have_holes(&log.context, gap.end - 1)
        };
        let (limit, mut batch_bytes) = (self.position + self.step_bytes, 0);
        // A batch that crosses the limit needs another read. The size of the previous batch predicts that.
        while self.position + batch_bytes <= limit {
            let is_complete = if is_contiguous {
                self.next_offset == end
            } else {
                self.position == size && !is_invalid_gap(self.next_offset..end)
            };
            let reason = match walker.step().context("read", path)? {
                Step::Frame(frame) if frame.last_offset >= end => {
                    "a batch has offsets beyond its segment".to_owned()
                }
                Step::Frame(frame) if is_invalid_gap(self.next_offset..frame.base_offset) => {
                    "offsets are missing before a batch".to_owned()
                }
                Step::Frame(frame) if has_wrong_epoch(&frame) => {
                    "a batch has the wrong leader epoch".to_owned()
                }
                Step::Frame(frame) => {
                    batch_bytes = frame.end() - self.position;
                    (self.position, self.next_offset) = (frame.end(), frame.last_offset + 1);
                    continue;
                }
                Step::End if is_complete => {
                    segment.set_damaged(false);
                    self.offsets.start = end;
                    break;
                }
                Step::End => "the end of the segment is missing".to_owned(),
                Step::Bad { reason } => reason,
            };
            return Err(segment.damaged(self.position, reason));
        }
        Ok(())
    }
}

/// Whether a failed read concerns the file, and not the permissions or resources of the process.
fn indicates_damage(error: &StorageError) -> bool {
    let StorageError::Io { source, .. } = error else {
        return false;
    };
    !error.is_shortage()
        && !matches!(
            source.kind(),
            ErrorKind::PermissionDenied | ErrorKind::OutOfMemory
        )
}
