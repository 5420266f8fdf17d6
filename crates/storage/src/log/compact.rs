//! One compaction run of a log, while appends, fetches, retention and truncation go on.
//!
//! There is one run at a time. It reads and rewrites segments without a lock. Replacing a group of segments
//! on the disk happens under the `checkpoint` lock, which truncation, retention and delete-records hold
//! too, and only if all segments of the group are still there and the log was not truncated since the run
//! began. The segment list is replaced under the `writer` lock, in memory only. Only segments before the
//! recovery point's are replaced, so recovery never scans a segment that is being replaced.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use super::LogCore;
use crate::checkpoint::Checkpoint;
use crate::compaction::swap::{self, Swap};
use crate::compaction::{
    Bounds, Cleanable, CompactionEnd, CompactionMeter, CompactionOptions, CompactionReport,
    CompactionTimes, Discard, GroupLimits, Input, OffsetMap, Pass, Rules, SegmentView,
    Transactions, Written, cleanable,
};
use crate::config::LogConfig;
use crate::disk;
use crate::error::{Result, StorageError};
use crate::index::{AbortedTransaction, GapIndex};
use crate::segment::{NO_TIMESTAMP, Segment};

/// How often a run that is throttled checks whether it has to stop.
const PAUSE: Duration = Duration::from_millis(20);

/// One compaction run: its log, settings and range.
struct Run<'a> {
    log: &'a LogCore,
    config: Arc<LogConfig>,
    options: &'a CompactionOptions,
    range: Cleanable,
    times: CompactionTimes,
    /// Number of truncations when it began.
    truncations: u64,
    /// End of the last tombstone or end marker that it leaves out.
    deleted_before: Cell<i64>,
    /// Whether expired tombstones and end markers stay.
    keeps_tombstones: bool,
}

/// Why a run ended early.
enum Stop {
    /// The meter stopped the run, or the log was truncated or trimmed during it.
    Interrupted,
    Failed(StorageError),
}

impl From<StorageError> for Stop {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}

impl LogCore {
    /// The range that [`Self::compact`] would compact now, and how many bytes of it are dirty.
    ///
    /// # Errors
    /// An I/O error while timestamps are looked up.
    pub fn cleanable(&self, now_ms: i64) -> Result<Cleanable> {
        let config = self.context.config();
        let segments = self.segments.load();
        let (log_start, compacted_before) = (self.local_start_offset(), self.compacted_before());
        // Of the segments before it, which may be many, only the size matters.
        let first = segments.containing(compacted_before.max(log_start));
        let views: Vec<_> = segments
            .iter_from(first)
            .map(|segment| SegmentView {
                base_offset: segment.base_offset(),
                size_bytes: segment.size(),
            })
            .collect();
        let bounds = Bounds {
            log_start,
            compacted_before,
            last_stable: self.last_stable_offset().min(self.compacted.limit()),
            now_ms,
            min_lag_ms: config.min_compaction_lag_ms,
        };
        let clean_bytes = segments.bytes_before(first);
        let mut found = cleanable(clean_bytes, &views, bounds, |at| {
            let segment = &segments[first + at];
            let mut youngest = segment.max_timestamp()?.timestamp_ms;
            if self.time_rules().is_unchecked(segment) {
                // Its headers may hide younger records. Decoding it would be too slow for the metrics that call this.
                youngest = youngest.max(segment.written_ms()?.unwrap_or(NO_TIMESTAMP));
            }
            Ok::<_, StorageError>((youngest > NO_TIMESTAMP).then_some(youngest))
        })?;
        if config.max_compaction_lag_ms < i64::MAX {
            let dirty = segments.iter_from(first).zip(segments.iter_from(first + 1));
            let first_ms = dirty
                .filter(|(segment, next)| {
                    next.base_offset() > found.first_dirty && segment.base_offset() < found.end
                })
                .map(|(segment, _)| segment.first_timestamp())
                .filter_map(Result::transpose)
                .collect::<Result<Vec<_>>>()?;
            found.note_lag(first_ms, now_ms, config.max_compaction_lag_ms);
        }
        Ok(found)
    }

    /// Keeps compaction from changing segments with records from this offset on, until the next call. A run that reaches further
    /// ends after the group of segments that it is replacing. A log opens without a limit.
    pub fn limit_compaction(&self, offset: i64) {
        self.compacted.set_limit(offset);
    }

    /// Whether the limit of [`Self::limit_compaction`] lies before the high watermark.
    pub fn is_compaction_limited(&self) -> bool {
        self.compacted.limit() < self.high_watermark()
    }

    /// A number that changes whenever compaction replaces segments. It begins at 0 when the log is opened, and is odd during a
    /// replacement.
    pub fn compaction_version(&self) -> u64 {
        self.compacted.version()
    }

    /// A number that rises whenever compaction removes tombstones or end markers, even below [`Self::deleted_before`]. It begins
    /// at 0 when the log is opened. For the broker's replication.
    #[doc(hidden)]
    pub fn tombstone_removals(&self) -> u64 {
        self.compacted.tombstone_removals()
    }

    /// End of the section that earlier runs have compacted.
    pub fn compacted_before(&self) -> i64 {
        self.compacted.compacted_before()
    }

    /// Compacts the log, whatever its dirty ratio is. Call it from a background thread: it reads all
    /// segments before the active one. Appends, fetches and trims go on meanwhile.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when a segment cannot be read: its group stays unchanged, and the next run
    /// will fail in the same way. [`StorageError::InvalidConfig`] when the map is too small for the keys of
    /// one batch. An I/O error.
    pub fn compact(
        &self,
        now_ms: i64,
        options: &CompactionOptions,
        meter: &dyn CompactionMeter,
    ) -> Result<CompactionReport> {
        self.compact_by(CompactionTimes::at(now_ms), options, meter)
    }

    /// As [`Self::compact`], for a program that does not trust its clock.
    ///
    /// # Errors
    /// As [`Self::compact`].
    pub fn compact_by(
        &self,
        times: CompactionTimes,
        options: &CompactionOptions,
        meter: &dyn CompactionMeter,
    ) -> Result<CompactionReport> {
        let Some(_only_one) = self.compacted.try_lock() else {
            return Ok(CompactionReport::default());
        };
        self.context.check_open()?;
        let mut report = CompactionReport {
            compacted_before: self.compacted_before(),
            ..CompactionReport::default()
        };
        let Some((run, inputs)) = Run::prepare(self, times, options, meter.keeps_tombstones())?
        else {
            return Ok(report);
        };
        match run.execute(inputs, meter, &mut report) {
            Ok(()) => Ok(report),
            Err(Stop::Interrupted) => {
                report.end = CompactionEnd::Interrupted;
                Ok(report)
            }
            Err(Stop::Failed(error)) => self.context.offline_on_failed_sync(Err(error)),
        }
    }
}

impl<'a> Run<'a> {
    /// Decides on the range of a run and its segments; `None` when there is nothing to do.
    fn prepare(
        log: &'a LogCore,
        times: CompactionTimes,
        options: &'a CompactionOptions,
        keeps_tombstones: bool,
    ) -> Result<Option<(Self, Vec<Input>)>> {
        let truncations = log.offsets.truncations();
        let config = log.context.config_full();
        let range = log.cleanable(times.now_ms)?;
        if range.dirty_bytes == 0 {
            return Ok(None);
        }
        if log.durability.lock_checkpoint().segment < range.end {
            // Move the recovery point behind the segments first: recovery must not scan a segment that is
            // being replaced.
            log.checkpoint()?;
        }
        let segments = log.segments.load();
        let inputs: Vec<_> = segments
            .iter()
            .zip(segments.iter().skip(1))
            .filter(|(segment, _)| segment.base_offset() < range.end)
            .map(|(segment, next)| Input {
                segment: segment.clone(),
                end: next.base_offset(),
            })
            .collect();
        // Retention or DeleteRecords may have deleted the whole range meanwhile.
        if inputs.is_empty() {
            return Ok(None);
        }
        let run = Self {
            log,
            config,
            options,
            range,
            times,
            truncations,
            deleted_before: Cell::new(0),
            keeps_tombstones,
        };
        Ok(Some((run, inputs)))
    }

    fn execute(
        &self,
        inputs: Vec<Input>,
        meter: &dyn CompactionMeter,
        report: &mut CompactionReport,
    ) -> Result<(), Stop> {
        let stopped = Cell::new(false);
        let go_on = |bytes| self.throttle(meter, bytes, &stopped);
        let pass = Pass {
            disk: &self.log.context.env().disk,
            dir: self.log.context.dir(),
            index_interval_bytes: self.config.index_interval_bytes,
            go_on: &go_on,
            reads_ahead: Cell::new(false),
        };
        let done = self.run_pass(inputs, &pass, report);
        match done {
            Err(Stop::Failed(_)) if stopped.get() => Err(Stop::Interrupted),
            done => done,
        }
    }

    fn run_pass(
        &self,
        mut inputs: Vec<Input>,
        pass: &Pass<'_>,
        report: &mut CompactionReport,
    ) -> Result<(), Stop> {
        let filled = self.fill_map(&inputs, pass, report);
        let (map, mapped_end) = filled.map_err(|error| self.blame(&inputs, error))?;
        // Compaction keeps the last batch of each producer, even without records, so that sequence numbers survive when producer
        // state is rebuilt from the log.
        let producers = self.log.writer.lock().producers().last_of_each();
        let epoch_starts = self.log.writer.lock().epochs().later_starts();
        let rules = Rules {
            map: &map,
            mapped: self.range.first_dirty..mapped_end,
            end: self.range.end,
            times: self.times,
            // No run removes offloaded records, so the tombstones and markers that end them stay.
            keeps_tombstones: self.keeps_tombstones || self.log.has_offloaded(),
            delete_retention_ms: self.config.delete_retention_ms,
            producers: &producers,
            epoch_starts: &epoch_starts,
            deleted_before: &self.deleted_before,
        };
        let reached = inputs.partition_point(|input| input.segment.base_offset() < mapped_end);
        inputs.truncate(reached);
        let limits = GroupLimits {
            max_bytes: self.config.segment_bytes,
            max_index_bytes: u64::from(self.config.max_index_bytes),
        };
        let aborted = self.log.aborted_transactions(0, self.range.end)?;
        let mut transactions = Transactions::new(aborted);
        let mut discard = Discard::new(self.log.context.threads());
        let mut old = Vec::new();
        while let Some(first) = inputs.first() {
            // Delete replaced segments along the way: space comes back early, and one large delete at the
            // end would slow other I/O.
            discard.free(std::mem::take(&mut old), pass.go_on)?;
            // Retention may have deleted the oldest segments meanwhile.
            let count = if self.log.segments.contains(&first.segment) {
                self.replace_group(pass, &rules, &inputs, limits, &mut transactions, report)?
            } else {
                1
            };
            old.extend(inputs.drain(..count).map(|input| input.segment));
        }
        self.note_compacted(mapped_end)?;
        report.compacted_before = mapped_end;
        report.end = if mapped_end < self.range.end {
            CompactionEnd::MapFull
        } else {
            CompactionEnd::Complete
        };
        // The run is complete; an error here only means that old files are deleted later.
        let _ = discard.free(old, pass.go_on);
        Ok(())
    }

    fn fill_map(
        &self,
        inputs: &[Input],
        pass: &Pass<'_>,
        report: &mut CompactionReport,
    ) -> Result<(OffsetMap, i64)> {
        let (range, options) = (self.range, self.options);
        // There is at most one key per offset.
        let most_keys = range.end.saturating_sub(range.first_dirty).max(0);
        let mut map = OffsetMap::new(
            options.map_bytes,
            options.map_load_factor,
            most_keys.cast_unsigned(),
            options.hash_key,
        );
        let aborted = self
            .log
            .aborted_transactions(range.first_dirty, range.end)?;
        let transactions = Transactions::new(aborted);
        let mapped_end = pass.fill(&mut map, inputs, range.first_dirty, transactions, report)?;
        if mapped_end <= range.first_dirty {
            return Err(StorageError::InvalidConfig {
                name: "log.cleaner.dedupe.buffer.size",
                reason: format!(
                    "{} bytes do not hold the keys of the batch at offset {}",
                    options.map_bytes, range.first_dirty
                ),
            });
        }
        Ok((map, mapped_end))
    }

    /// Rewrites the first of `inputs`, with the following ones if all fit into one segment, and replaces
    /// them by the result. Returns how many were replaced.
    fn replace_group(
        &self,
        pass: &Pass<'_>,
        rules: &Rules<'_>,
        inputs: &[Input],
        limits: GroupLimits,
        transactions: &mut Transactions,
        report: &mut CompactionReport,
    ) -> Result<usize, Stop> {
        let base = inputs[0].segment.base_offset();
        let remove_unfinished = || {
            // Frees the space now. If that fails, the next open removes the file.
            let _ = self
                .log
                .context
                .disk()
                .remove_file(&pass.cleaned_path(base));
        };
        let rewritten = pass.rewrite(inputs, limits, rules, transactions, report);
        let rewritten = rewritten.map_err(|error| {
            remove_unfinished();
            self.blame(inputs, error)
        })?;
        let group = &inputs[..rewritten.count];
        let aborted = transactions.take_ended();
        let before: u64 = group.iter().map(|input| input.segment.size()).sum();
        let mut after = before;
        if let Some(written) = rewritten.written {
            after = written.size;
            if !self.swap_in(group, written, rewritten.gaps, &aborted)? {
                remove_unfinished();
                return Err(Stop::Interrupted);
            }
        } else if let Some(gaps) = rewritten.gaps {
            self.restore_gap_index(&group[0], gaps);
        }
        report.segments_before += group.len();
        report.segments_after += 1;
        report.bytes_before += before;
        report.bytes_after += after;
        Ok(group.len())
    }

    /// Replaces the old segments by the rewritten one, in the steps of [`swap`]; readers switch between the
    /// second and the third step. False when the log was truncated or trimmed meanwhile.
    fn swap_in(
        &self,
        old: &[Input],
        written: Written,
        gaps: Option<GapIndex>,
        aborted: &[AbortedTransaction],
    ) -> Result<bool> {
        let mut checkpoint = self.log.durability.lock_checkpoint();
        self.log.context.check_open()?;
        let swap = Swap {
            base: old[0].segment.base_offset(),
            end: old[old.len() - 1].end,
        };
        let deleted_before = self.deleted_before.get();
        // Records were offloaded during the run, and may need its tombstones.
        let is_outdated = deleted_before > 0 && self.log.has_offloaded();
        if checkpoint.segment < swap.end || is_outdated || !self.is_undisturbed(old) {
            return Ok(false);
        }
        if checkpoint.holes_before < self.range.end || checkpoint.deleted_before < deleted_before {
            // Note the gaps before there are any. If the policy changes later, they would otherwise be
            // taken for damage.
            let next = Checkpoint {
                holes_before: checkpoint.holes_before.max(self.range.end),
                deleted_before: checkpoint.deleted_before.max(deleted_before),
                clean: false,
                ..*checkpoint
            };
            self.log
                .durability
                .write_checkpoint(&self.log.context, &mut checkpoint, next)?;
            self.log.compacted.publish_holes(&next);
        }
        // Open everything before the first step, so that the swap never fails half way for want of a file
        // descriptor.
        let (disk, dir) = (self.log.context.disk(), self.log.context.dir());
        let folder = disk::open_dir(disk, dir)?;
        let mut manifest = self.log.segments.lock_manifest();
        let manifest = manifest.open(disk, dir, || {
            self.log.segments.sealed_before(checkpoint.segment)
        })?;
        let path = old[0].segment.path().to_path_buf();
        let new = Segment::replacing(
            &self.log.context.env().disk,
            path,
            written.index,
            written.file,
            written.size,
            self.config.index_interval_bytes,
        );
        let new = Arc::new(new.with_holes_before(swap.end));
        new.set_aborted(aborted);
        new.set_gaps(gaps.unwrap_or_else(|| GapIndex::empty(swap.base)));
        new.learn_times()?;
        let summary = new.summary();
        // Readers may go on using the old segments, so open their files now: their names are about to
        // belong to the new one.
        let held = old
            .iter()
            .try_for_each(|input| input.segment.open_and_pin());
        if let Err(error) = held.and_then(|()| swap::commit(disk, &*folder, dir, swap)) {
            old.iter().for_each(|input| input.segment.unpin());
            return Err(error);
        }
        self.publish_in_place(old, new.clone(), deleted_before > 0);
        old.iter().for_each(|input| input.segment.mark_replaced());
        let bases: Vec<_> = old.iter().map(|i| i.segment.base_offset()).collect();
        let finished = swap::finish(disk, &*folder, dir, swap, &bases, || {
            manifest.add_compacted(swap.end, &summary)
        });
        if let Err(error) = finished {
            // File names and segments in memory do not match any more. The next open finishes the swap.
            self.log.context.go_offline(&error);
            return Err(error);
        }
        new.unpin();
        match new.store_index().and_then(|()| new.store_aborted()) {
            Ok(()) => new.release_index(),
            Err(error) => {
                tracing::warn!(event = "log_upkeep_failed", %error, "a compacted segment's indexes stay in memory");
            }
        }
        Ok(true)
    }

    /// Gives an unchanged segment a gap index, if release 0.4.0 or a crash left it without one.
    fn restore_gap_index(&self, input: &Input, gaps: GapIndex) {
        let (_unchanged, segment) = (self.log.durability.lock_checkpoint(), &input.segment);
        if self.log.context.check_open().is_err()
            || !self.is_undisturbed(std::slice::from_ref(input))
            || segment.has_gap_index()
        {
            return;
        }
        segment.set_gaps(gaps);
        match segment.store_index() {
            Ok(()) => segment.release_index(),
            Err(error) => {
                tracing::warn!(event = "log_upkeep_failed", %error, "a compacted segment's indexes stay in memory");
            }
        }
    }

    fn publish_in_place(&self, old: &[Input], new: Arc<Segment>, removes_tombstones: bool) {
        // The lock keeps a roll from adding a segment that the new list would omit.
        let _writer = self.log.writer.lock();
        self.log
            .compacted
            .count_replacement(removes_tombstones, || {
                self.log.segments.replace_compacted(old.len(), new);
            });
    }

    /// Whether the log was not truncated since the run began and still has these segments.
    fn is_undisturbed(&self, inputs: &[Input]) -> bool {
        self.log.offsets.truncations() == self.truncations
            && self.range.end <= self.log.compacted.limit()
            && inputs
                .iter()
                .all(|input| self.log.segments.contains(&input.segment))
    }

    /// Decides what an error means: if the segments were truncated or deleted during the run, it is no
    /// damage, and the run just stops.
    fn blame(&self, inputs: &[Input], error: StorageError) -> Stop {
        if self.log.context.check_open().is_ok() && !self.is_undisturbed(inputs) {
            Stop::Interrupted
        } else {
            Stop::Failed(error)
        }
    }

    /// Saves how far the log is compacted, in the checkpoint and in memory.
    fn note_compacted(&self, before: i64) -> Result<(), Stop> {
        let mut checkpoint = self.log.durability.lock_checkpoint();
        self.log.context.check_open()?;
        if self.log.offsets.truncations() != self.truncations {
            return Err(Stop::Interrupted);
        }
        let next = Checkpoint {
            compacted_before: before,
            clean: false,
            ..*checkpoint
        };
        self.log
            .durability
            .write_checkpoint(&self.log.context, &mut checkpoint, next)?;
        self.log.compacted.set_compacted_before(before);
        self.log
            .segments
            .tidy_manifest(&self.log.context, &checkpoint, false);
        Ok(())
    }

    /// Called by the pass after each read or write of `bytes`: waits as long as the throttle demands, and fails
    /// when the run has to stop. Returns whether the pass may read ahead.
    fn throttle(
        &self,
        meter: &dyn CompactionMeter,
        bytes: u64,
        stopped: &Cell<bool>,
    ) -> Result<bool> {
        let mut wait = if bytes > 0 {
            meter.spent(bytes)
        } else {
            Duration::ZERO
        };
        loop {
            self.log.context.check_open()?;
            if meter.is_stopped() {
                stopped.set(true);
                return Err(StorageError::Closed {
                    dir: self.log.context.dir().to_path_buf(),
                });
            }
            if wait.is_zero() {
                return Ok(meter.reads_ahead());
            }
            if !self.log.context.threads().sleep(wait.min(PAUSE)) {
                return Ok(meter.reads_ahead());
            }
            // The throttle may have changed meanwhile.
            wait = meter.spent(0);
        }
    }
}
