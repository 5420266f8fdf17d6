//! Truncation: a follower whose log has diverged from the leader's removes its end, or all of it.
//!
//! First everything that must be read is read, while appends and flushes go on. Then:
//!
//! | step | on the disk | a crash after it leaves |
//! |---|---|---|
//! | 1 | the part that stays is synced, with its indexes, leader epochs, and a producer snapshot at the new end | the old end |
//! | 2 | the checkpoint has the new end as recovery point, the mark `truncating`, and no stream id | **the new end**: the next open goes on with step 3 |
//! | 3 | later segments are removed, the last one is truncated, the folder is synced | the same |
//! | 4 | the checkpoint loses the mark `truncating` | the new end |
//!
//! Appends wait during steps 3 and 4. After a crash the next open repeats step 3, which would remove an
//! append made in between.
//!
//! Invariant: after a truncation, too, everything before the recovery point is on the disk, so that
//! recovery refuses damage there instead of truncating it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use super::context::LogContext;
use super::durability::{FlushParts, SHORTAGE_PAUSE};
use super::notifier::Operation;
use super::segments::{Segments, drain};
use super::snapshots::{self, Snapshots};
use super::transactions::aborted_of;
use super::writer::WriterGuard;
use super::{LogCore, LogEvent};
use crate::checkpoint::{self, Checkpoint, Offloaded};
use crate::disk::{self, DirEntry, Disk, OpenMode};
use crate::error::{IoContext, Result, StorageError};
use crate::index::{AbortedTransaction, facts_with};
use crate::journal_faults::{JournalFault, is_planted};
use crate::leader_epoch;
use crate::position::{LogPosition, position_of};
use crate::producer_state::{AbortedFacts, ProducerStates, Snapshot};
use crate::replay::Replay;
use crate::segment::{
    IndexBuilder, IndexPace, Segment, SegmentList, log_file_name, parse_base_offset,
    remove_if_there, remove_index_files, remove_segment_files,
};
use crate::threads::Threads;

/// How often a decided step is tried again when no file descriptor is free.
const SHORTAGE_TRIES: usize = 50;

/// The new end of a log, with the producers, aborted transactions and index as of there.
struct TruncationTarget {
    end: LogPosition,
    /// The segment that becomes the last one.
    segment: Arc<Segment>,
    producers: ProducerStates,
    /// The aborted transactions whose markers stay in that segment.
    aborted: Vec<AbortedTransaction>,
    index: IndexBuilder,
}

impl LogCore {
    /// Removes all records from `offset` on; when this returns, a crash cannot bring them back. If `offset`
    /// is inside a batch, the whole batch is removed, as in Kafka. Returns the new log end offset.
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`] below the local start, [`StorageError::Damaged`] when what stays
    /// cannot be read, or an I/O error; the log is as it was, unless it went offline.
    pub fn truncate_to(&self, offset: i64) -> Result<i64> {
        let mut checkpoint = self.durability.lock_checkpoint();
        // Checked under the lock, because the log may have been abandoned while this waited for it.
        self.context.check_open()?;
        let (start, end) = (self.local_start_offset(), self.log_end_offset());
        if offset >= end {
            return Ok(end);
        }
        if offset < start {
            return Err(StorageError::OffsetOutOfRange {
                requested: offset,
                start,
                end,
            });
        }
        let new_end = self
            .context
            .offline_on_failed_sync(self.truncate_at(offset, &mut checkpoint))?;
        self.context.notifier().wake_all();
        self.context
            .notifier()
            .notify(LogEvent::HighWatermark(self.high_watermark()));
        Ok(new_end.offset)
    }

    /// Removes all records and starts the log again at `offset`, as Kafka's `truncateFullyAndStartAt`: for
    /// a follower whose log end offset is below the leader's log start.
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`] for a negative offset, or an I/O error; the log is as it was,
    /// unless it went offline.
    pub fn reset_to(&self, offset: i64) -> Result<()> {
        let mut checkpoint = self.durability.lock_checkpoint();
        self.context.check_open()?;
        if offset < 0 {
            return Err(StorageError::OffsetOutOfRange {
                requested: offset,
                start: self.log_start_offset(),
                end: self.log_end_offset(),
            });
        }
        self.reset(offset, None, &mut checkpoint)
    }

    /// Begins the log again at an offset. `earlier` describes the offloaded records before it; their leader epochs and the producer
    /// snapshot are on the disk already.
    pub(super) fn reset(
        &self,
        offset: i64,
        earlier: Option<(Offloaded, Replay)>,
        checkpoint: &mut Checkpoint,
    ) -> Result<()> {
        self.context
            .offline_on_failed_sync(self.reset_at(offset, earlier, checkpoint))?;
        self.context.notifier().wake_all();
        self.context
            .notifier()
            .notify(LogEvent::HighWatermark(self.high_watermark()));
        Ok(())
    }

    /// The checkpoint's lock is held: nothing else trims, compacts or truncates the log meanwhile.
    fn truncate_at(&self, offset: i64, checkpoint: &mut Checkpoint) -> Result<LogPosition> {
        let target = TruncationTarget::find(
            &self.context,
            &self.segments,
            &self.snapshots,
            offset,
            checkpoint,
        );
        let target =
            target.inspect_err(|error| self.context.report_failure(Operation::Read, error))?;
        let end = target.end;
        // A flush from here on could acknowledge records that are about to be removed.
        let _flushing = self.durability.lock_flushing();
        self.durability.withdraw_stream(&self.offsets);
        self.context.check_online()?;
        target.store_kept_part(self.flush_parts(), checkpoint)?;
        let snapshot = target.store_snapshot(&self.context, &self.snapshots)?;
        let decided = Checkpoint {
            recovery_point: end.offset,
            segment: end.segment,
            position: end.position,
            // The log start may be inside the batch that is removed.
            log_start: checkpoint.log_start.min(end.offset),
            holes_before: checkpoint.holes_before.min(end.offset),
            compacted_before: checkpoint.compacted_before.min(end.offset),
            deleted_before: checkpoint.deleted_before.min(end.offset),
            snapshot,
            clean: false,
            truncating: true,
            has_manifest: true,
            ..*checkpoint
        };
        let stream = self.durability.stored_stream();
        self.durability
            .write_checkpoint(&self.context, checkpoint, decided)?;
        let mut writer = self.writer.lock();
        let before = self.segments.load_full();
        self.publish_target(&mut writer, target);
        if !Arc::ptr_eq(before.last(), writer.active()) {
            // Its readers keep their bytes, as those of any deleted segment.
            before.last().stop_drains();
        } else if !is_planted(JournalFault::DrainAfterTruncation) {
            // Step 1 has drained the bytes that stay.
            before.last().discard_buffer();
        }
        self.finish_truncation(checkpoint, &before)?;
        if is_planted(JournalFault::IdKeptAfterTruncation) {
            self.durability
                .store_checkpoint(&self.context, checkpoint, *checkpoint, stream)?;
        }
        Ok(end)
    }

    /// Lets readers see the shorter log, and moves the writer to its end.
    fn publish_target(&self, writer: &mut WriterGuard<'_>, target: TruncationTarget) {
        let TruncationTarget { end, segment, .. } = target;
        self.offloaded.truncate(end.offset);
        self.compacted.truncate(end.offset);
        let first_open = target.producers.first_open().map(position_of);
        writer.hide_epochs();
        self.offsets.lock().truncate(end, end.offset, first_open);
        // Step 3 also removes the segments before the last one if the log starts in that.
        self.segments
            .truncate(end.segment, self.local_start_offset());
        let (index, pace) = target.index.into_parts();
        segment.reopen_truncated(index, end.position);
        segment.set_aborted(&target.aborted);
        writer.resume_after_truncation(end, segment, pace, target.producers);
    }

    fn reset_at(
        &self,
        offset: i64,
        earlier: Option<(Offloaded, Replay)>,
        checkpoint: &mut Checkpoint,
    ) -> Result<()> {
        let (offloaded, state) = earlier.unzip();
        let _flushing = self.durability.lock_flushing();
        self.durability.withdraw_stream(&self.offsets);
        self.context.check_online()?;
        let decided = Checkpoint {
            recovery_point: offset,
            segment: offset,
            log_start: offset,
            snapshot: offloaded.map(|_| offset),
            offloaded,
            truncating: true,
            has_manifest: true,
            ..Checkpoint::default()
        };
        self.durability
            .write_checkpoint(&self.context, checkpoint, decided)?;
        self.segments.clear_manifest();
        let mut writer = self.writer.lock();
        let before = self.segments.load_full();
        if !is_planted(JournalFault::DrainAfterReset) {
            // The new segment may have the same name, and so the same inode.
            writer.active().stop_drains();
        }
        if let Err(error) = self.publish_empty(&mut writer, &decided, state.unwrap_or_default()) {
            // Step 2 is done, so the next open finishes the truncation.
            self.context.go_offline(&error);
            return Err(error);
        }
        self.finish_truncation(checkpoint, &before)
    }

    fn publish_empty(
        &self,
        writer: &mut WriterGuard<'_>,
        decided: &Checkpoint,
        state: Replay,
    ) -> Result<()> {
        let (config, offset) = (self.context.config(), decided.log_start);
        let (format, interval) = (config.format, config.index_interval_bytes);
        let segment = retry_on_shortage(self.context.threads(), || {
            Segment::create(
                &self.context.env().disk,
                self.context.dir(),
                offset,
                format,
                interval,
            )
        })?;
        let segment = Arc::new(segment);
        segment.allow_holes(config.cleanup.compact);
        let end = LogPosition {
            offset,
            segment: offset,
            position: 0,
        };
        self.compacted.truncate(0);
        // Every pending append fails, since its record is gone, even if the log starts again at a higher
        // offset.
        let first_open = state.producers.first_open().map(position_of);
        writer.hide_epochs();
        self.offsets.lock().truncate(end, 0, first_open);
        self.offloaded.publish(decided);
        self.segments.reset(segment.clone());
        writer.resume_after_reset(end, segment, IndexPace::new(interval), state);
        Ok(())
    }

    /// Steps 3 and 4, after readers have switched to the shorter log. The caller holds the writer's lock.
    fn finish_truncation(&self, checkpoint: &mut Checkpoint, segments: &SegmentList) -> Result<()> {
        let bases = segments.iter().map(|segment| segment.base_offset());
        let snapshots = self.snapshots.take(|at| is_outdated(at, checkpoint));
        let finished = retry_on_shortage(self.context.threads(), || {
            let bases = bases.clone();
            finish(
                self.context.disk(),
                self.context.dir(),
                checkpoint,
                bases,
                &snapshots,
            )
        });
        let now = self.segments.load();
        for old in segments.iter() {
            if !Arc::ptr_eq(&now[now.containing(old.base_offset())], old) {
                old.mark_replaced();
            }
        }
        match finished {
            Ok(done) => {
                *checkpoint = done;
                Ok(())
            }
            Err(error) => {
                // Memory and files differ now: an append could be lost in the next recovery. The next open
                // finishes the truncation.
                self.context.go_offline(&error);
                Err(error)
            }
        }
    }
}

impl TruncationTarget {
    /// Finds the new end, and rebuilds producer state up to there, from the newest snapshot on.
    fn find(
        context: &LogContext,
        segments: &Segments,
        snapshots: &Snapshots,
        offset: i64,
        checkpoint: &Checkpoint,
    ) -> Result<Self> {
        let segments = segments.load_full();
        let at = segments.containing(offset);
        let segment = segments[at].clone();
        let (offset, position) = match segment.find(offset)? {
            Some(frame) => (frame.base_offset.min(offset), frame.position),
            None => (offset, segment.size()),
        };
        let end = LogPosition {
            offset,
            segment: segment.base_offset(),
            position,
        };
        let mut aborted = aborted_of(&segments, at)?;
        aborted.retain(|transaction| transaction.last_offset < offset);
        Ok(Self {
            end,
            producers: snapshots.producers_before(context, &segments, at, end, checkpoint)?,
            aborted,
            index: segment.growing_index_up_to(offset, position)?,
            segment,
        })
    }

    /// Step 1: makes the part that stays durable, with indexes and epochs, or the next open would have to
    /// rebuild them.
    fn store_kept_part(&self, parts: FlushParts<'_>, checkpoint: &Checkpoint) -> Result<()> {
        let (unsynced, unstored) = parts.writer.lock().pending_before(self.end.segment);
        drain(parts.context, &self.segment)?;
        for segment in unsynced.iter().chain([&self.segment]) {
            parts.segments.sync_one(parts.context, segment)?;
        }
        parts
            .segments
            .store_sealed(parts.context, &unstored.sealed, checkpoint)?;
        self.segment.store_aborted()?;
        if let Some(epochs) = unstored.epochs {
            // Including epochs of records that are to be removed: until step 2 a crash leaves the old end.
            epochs.store(parts.context.disk(), parts.context.dir())?;
        }
        disk::sync_dir(parts.context.disk(), parts.context.dir())
    }

    /// Writes the producer snapshot at the new end; `None` when there are neither producers nor aborted
    /// transactions.
    fn store_snapshot(&self, context: &LogContext, snapshots: &Snapshots) -> Result<Option<i64>> {
        let last = self.aborted.iter().map(AbortedTransaction::encode);
        let last = last.fold(AbortedFacts::default(), |facts, entry| {
            facts_with(facts, &entry)
        });
        // The manifest has those of earlier segments.
        let last = (last.entries > 0).then_some((self.end.segment, last));
        let mut aborted: BTreeMap<i64, AbortedFacts> = BTreeMap::new();
        aborted.extend(last);
        if self.producers.is_empty() && aborted.is_empty() {
            return Ok(None);
        }
        let snapshot = Snapshot {
            states: self.producers.clone(),
            aborted,
        };
        snapshots.store(context, self.end.offset, &snapshot)?;
        Ok(Some(self.end.offset))
    }
}

/// Tries a decided step again while the process is out of descriptors. Repeating it must do no harm.
fn retry_on_shortage<T>(threads: &Threads, work: impl Fn() -> Result<T>) -> Result<T> {
    let mut done = work();
    for _ in 0..SHORTAGE_TRIES {
        if !matches!(&done, Err(error) if error.is_shortage()) {
            break;
        }
        threads.sleep(SHORTAGE_PAUSE);
        done = work();
    }
    done
}

/// Finishes a truncation that a crash interrupted; returns the new checkpoint.
pub(super) fn finish_pending(
    disk: &dyn Disk,
    dir: &Path,
    decided: &Checkpoint,
    files: &[DirEntry],
) -> Result<Checkpoint> {
    let last = log_file_name(decided.segment);
    let len = files.iter().find(|file| file.name == last).map(|f| f.len);
    if len.unwrap_or(0) < decided.position {
        // Synced bytes are missing. Change nothing: the open refuses such a log as damaged.
        return Ok(*decided);
    }
    tracing::info!(dir = %dir.display(), end = decided.recovery_point, "finishing a truncation");
    // After a kill, the rename of the checkpoint may not be synced yet. A power loss could bring the
    // previous checkpoint back, which promises the bytes that are removed now.
    disk::sync_dir(disk, dir)?;
    let of = |extension: &'static str| {
        let files = files.iter().filter(|file| !file.is_dir);
        files
            .filter(move |file| file.name.ends_with(extension))
            .filter_map(|file| parse_base_offset(&file.name))
    };
    let snapshots: Vec<_> = of(".snapshot")
        .filter(|at| is_outdated(*at, decided))
        .collect();
    finish(disk, dir, decided, of(".log"), &snapshots)
}

/// Whether a producer snapshot describes records that the truncation removes. One at the new end is the
/// truncation's own. When a log restarts at exactly that offset, it describes the log before, and is outdated too.
fn is_outdated(at: i64, decided: &Checkpoint) -> bool {
    at >= decided.recovery_point && decided.snapshot != Some(at)
}

/// Steps 3 and 4 on the disk. `segments` are the base offsets before the truncation, `snapshots` the
/// outdated producer snapshots.
fn finish(
    disk: &dyn Disk,
    dir: &Path,
    decided: &Checkpoint,
    segments: impl Iterator<Item = i64>,
    snapshots: &[i64],
) -> Result<Checkpoint> {
    let last = decided.segment;
    // Earlier segments are removed only if the log starts in the last one: after `reset_to`.
    let goes = |base: &i64| *base > last || (*base < last && last <= decided.log_start);
    for base in segments.filter(goes) {
        remove_segment_files(disk, &dir.join(log_file_name(base)))?;
    }
    for offset in snapshots {
        remove_if_there(disk, &dir.join(snapshots::file_name(*offset)))?;
    }
    let path = dir.join(log_file_name(last));
    let file = match disk.open(&path, OpenMode::ReadWrite) {
        // After a reset the segment may not exist yet.
        Err(error) if error.kind() == io::ErrorKind::NotFound && decided.position == 0 => {
            disk.open(&path, OpenMode::Create)
        }
        opened => opened,
    };
    let file = file.context("open", &path)?;
    file.set_len(decided.position).context("truncate", &path)?;
    file.sync_data().context("sync", &path)?;
    // New frames will follow, and the old index would point into the middle of them.
    remove_index_files(disk, &path)?;
    if decided.recovery_point <= decided.first_offset() {
        // An empty log has no epochs, but the file may still list one that began earlier.
        remove_if_there(disk, &leader_epoch::path(dir))?;
    }
    disk::sync_dir(disk, dir)?;
    let done = Checkpoint {
        truncating: false,
        ..*decided
    };
    checkpoint::write(disk, dir, &done)?;
    Ok(done)
}
