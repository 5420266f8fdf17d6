//! Opening a log: creates the folder, or recovers what is in it and reports what was done.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use dlog_disk::Clock;

use super::compacted::Compacted;
use super::context::LogContext;
use super::durability::Durability;
use super::integrity::{ReplicaContext, completeness};
use super::offloaded_range::{self, OffloadedRange};
use super::offsets::PublishedOffsets;
use super::report::{RecoveryReport, Truncation, log_report};
use super::segments::Segments;
use super::snapshots::{self, Snapshots, snapshot_of};
use super::writer::{Unstored, Writer, WriterState};
use super::{Log, LogCore, truncate};
use crate::checkpoint::{self, Checkpoint, Found};
use crate::compaction::swap;
use crate::config::{Format, LogConfig};
use crate::disk::{self, DirEntry, Disk, OpenMode, replace_file_named};
use crate::env::{LogEnv, lock_dir};
use crate::epoch_check::EpochCheck;
use crate::error::{IoContext, Result, StorageError};
use crate::history::History;
use crate::journal::{Journal, JournalCore};
use crate::manifest::{Listed, Manifest};
use crate::planted::{Fault, is_planted};
use crate::position::{LogPosition, position_of};
use crate::producer_state::AbortedFacts;
use crate::recovery::{self, FoundSegment, Plan, Scanned};
use crate::replay::Replay;
use crate::salvage::{self, Cut, CutFrom};
use crate::segment::{
    IndexBuilder, Segment, SegmentList, detect_segment_format, log_file_name, parse_base_offset,
    remove_segment_files,
};

/// The state of a log after recovery.
struct Recovered {
    segments: SegmentList,
    first_open: Option<LogPosition>,
    writer: WriterState,
    end: LogPosition,
    checkpoint: Checkpoint,
    /// Offsets of the producer snapshots.
    snapshots: Vec<i64>,
    manifest: Manifest,
    report: RecoveryReport,
}

impl Log {
    /// As [`Log::open`], on a given file system, flusher and clock, with a report.
    ///
    /// # Errors
    /// As [`crate::Log::open`].
    pub fn open_with(
        env: &LogEnv,
        dir: impl AsRef<Path>,
        config: LogConfig,
    ) -> Result<(Arc<Self>, RecoveryReport)> {
        Self::open_known(env, dir.as_ref(), config, &History::Unknown)
    }

    /// As [`Log::open_with`], for an owner that remembers which logs it has. A log of which something was
    /// flushed is then not silently created again when its folder is missing.
    ///
    /// # Errors
    /// As [`crate::Log::open`], and [`StorageError::Damaged`] when something was flushed but the folder or its
    /// segments are missing.
    pub fn open_known(
        env: &LogEnv,
        dir: &Path,
        config: LogConfig,
        history: &History,
    ) -> Result<(Arc<Self>, RecoveryReport)> {
        Self::open_in(env, dir, config, history, None, ReplicaContext::default())
    }

    /// As [`Log::open_known`], with the journal that the log uses.
    fn open_in(
        env: &LogEnv,
        dir: &Path,
        config: LogConfig,
        history: &History,
        journal: Option<&Arc<JournalCore>>,
        replica: ReplicaContext,
    ) -> Result<(Arc<Self>, RecoveryReport)> {
        config.validate()?;
        let disk = &env.disk;
        match history {
            History::Unknown => {
                disk.create_dir_all(dir).context("create", dir)?;
                // Releases up to 0.4.0 created it for all to read. Only its owner can change that.
                let _ = disk.make_private(dir);
            }
            History::NeverFlushed(_) => disk.create_dir(dir).context("create", dir)?,
            // Creating the folder would hide that the log is lost.
            History::Flushed => {}
        }
        let lock = if env.take_lock {
            Some(lock_dir(&**disk, dir)?)
        } else {
            None
        };
        let (found, has_stream) = replay_journal(&**disk, dir, history, journal)?;
        let recovered = Recovery {
            disk,
            dir,
            config: &config,
            clock: &env.clock,
            history,
            listed: RefCell::default(),
        }
        .run(found, replica)?;
        let report = recovered.report.clone();
        if has_stream
            && report
                .truncation
                .as_ref()
                .is_some_and(|cut| cut.sound.is_some())
        {
            checkpoint::remove_stream(&**disk, dir)?;
        }
        let core = Arc::new_cyclic(|this: &Weak<LogCore>| LogCore {
            context: LogContext::new(env, dir, config, journal, lock, this.clone()),
            segments: Segments::new(recovered.segments, recovered.manifest),
            writer: Writer::new(recovered.writer),
            offsets: PublishedOffsets::new(recovered.end, recovered.first_open),
            offloaded: OffloadedRange::new(&recovered.checkpoint),
            compacted: Compacted::new(&recovered.checkpoint),
            appended_before: AtomicU64::new(u64::MAX),
            durability: Durability::new(recovered.checkpoint, history, journal),
            snapshots: Snapshots::new(recovered.snapshots),
            recovery_cut: report.truncation.clone().map(Box::new),
            this: this.clone(),
        });
        let log = Arc::new(Self { core });
        if log.log_end_offset() > 0 {
            // Recovery synced these records, and readers can see them from now on.
            log.durability.note_first_flush(&log.context)?;
        }
        Ok((log, report))
    }

    /// Creates an empty log whose first record will have `offset`, without opening it. The folder must not exist, or be empty.
    ///
    /// The log is durable when this returns. A crash before that can leave any part of it: the caller then removes the folder.
    /// That is why this waits for the disk less often than [`Log::open`] and [`reset_to`](super::LogCore::reset_to) do.
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`] for a negative offset, or an I/O error.
    pub fn create_at(env: &LogEnv, dir: &Path, config: &LogConfig, offset: i64) -> Result<()> {
        config.validate()?;
        if offset < 0 {
            return Err(StorageError::OffsetOutOfRange {
                requested: offset,
                start: 0,
                end: 0,
            });
        }
        let (disk, interval) = (&env.disk, config.index_interval_bytes);
        disk.create_dir_all(dir).context("create", dir)?;
        Segment::create(disk, dir, offset, config.format, interval)?;
        let checkpoint = Checkpoint {
            recovery_point: offset,
            segment: offset,
            log_start: offset,
            clean: true,
            ..Checkpoint::default()
        };
        // It syncs the folder, and with it the name of the segment.
        checkpoint::write(&**disk, dir, &checkpoint)
    }
}

impl Journal {
    /// As [`Log::open_known`], for a log that uses this journal. `dir` is a folder directly in the data folder.
    ///
    /// # Errors
    /// As [`Log::open_known`], also when the log's entries cannot be replayed or the journal is damaged.
    /// [`StorageError::InvalidConfig`] for a folder in another place.
    pub fn open_log(
        &self,
        dir: &Path,
        config: LogConfig,
        history: &History,
    ) -> Result<(Arc<Log>, RecoveryReport)> {
        self.open_replica(dir, config, history, ReplicaContext::default())
    }

    /// As [`Self::open_log`], for a replica of a partition.
    #[doc(hidden)]
    pub fn open_replica(
        &self,
        dir: &Path,
        config: LogConfig,
        history: &History,
        replica: ReplicaContext,
    ) -> Result<(Arc<Log>, RecoveryReport)> {
        let journal = self.core();
        journal.expect_folder_name(dir)?;
        Log::open_in(journal.env(), dir, config, history, Some(journal), replica)
    }
}

/// Completes the segments from the journal, and removes the stream id: recovery may cut the log, and other records then get the
/// positions of its entries. Returns the checkpoint, and whether it still has the id because the disk is full. The log opens then,
/// too: its entries have the same bytes as its segments, unless recovery cuts sound batches.
fn replay_journal(
    disk: &dyn Disk,
    dir: &Path,
    history: &History,
    journal: Option<&Arc<JournalCore>>,
) -> Result<(Found, bool)> {
    if let Some(journal) = journal {
        journal.replay_log(journal.expect_folder_name(dir)?, history)?;
    }
    let (found, stream) = checkpoint::read_with_stream(disk, dir)?;
    if let (Found::Whole(stored), Some(_)) = (found, stream) {
        let journal = journal.ok_or_else(|| checkpoint::needs_journal(dir))?;
        journal.check_has_state()?;
        match checkpoint::write(disk, dir, &stored) {
            Err(error) if error.is_disk_full() && !error.is_failed_sync() => {
                return Ok((found, true));
            }
            written => written?,
        }
    }
    Ok((found, false))
}

const NO_SUCCESSOR: &str = "the next segment does not begin where this one ends";

/// The recovery of one folder.
pub(super) struct Recovery<'a> {
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) dir: &'a Path,
    pub(super) config: &'a LogConfig,
    clock: &'a Clock,
    pub(super) history: &'a History,
    /// The manifest; recovery updates it.
    listed: RefCell<Listed>,
}

impl Recovery<'_> {
    fn run(&self, mut found: Found, replica: ReplicaContext) -> Result<Recovered> {
        let mut files = match self.disk.list(self.dir) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Err(self.lost()),
            listed => listed.context("list", self.dir)?,
        };
        // The owner's list of flushed logs may be damaged.
        let has_synced_records = found.whole().is_some_and(|it| it.recovery_point > 0);
        if self.is_never_flushed() && !has_synced_records {
            if !files.iter().any(|file| file.name == log_file_name(0)) {
                found = Found::Missing;
                self.begin_anew(&mut files)?;
            } else if !matches!(found, Found::Whole(_)) {
                // Nothing was ever flushed, so no checkpoint promises anything: the tail may be torn at any
                // point.
                found = Found::Whole(Checkpoint::default());
            }
        }
        let manifest = crate::manifest::path(self.dir);
        if files.iter().any(|file| manifest.ends_with(&file.name)) {
            crate::page_cache::reconcile_file(&**self.disk, &manifest);
        }
        let mut listed = Listed::load(&**self.disk, self.dir, found.whole())?;
        if swap::finish_pending(&**self.disk, self.dir, &files, &mut listed)? {
            files = self.disk.list(self.dir).context("list", self.dir)?;
            if !self.is_never_flushed() || has_synced_records {
                // The recovery point may have been in a replaced segment.
                found = checkpoint::read(&**self.disk, self.dir)?;
            }
        }
        // Refuse a folder with missing segments before anything in it is changed.
        let stored = found.whole();
        let missing = stored.map(|stored| listed.compare(&stored, &files));
        if let Some(first) = missing.into_iter().flatten().next() {
            return Err(first.into_error(self.dir));
        }
        if replica.has_in_sync_peer
            && (matches!(self.history, History::Flushed) || has_synced_records)
            && !is_planted(Fault::IncompleteReplicaOpens)
        {
            completeness::check(self.dir, &files, stored, &listed)?;
        }
        self.listed.replace(listed);
        if let Found::Whole(decided) = found
            && decided.truncating
        {
            let done = truncate::finish_pending(&**self.disk, self.dir, &decided, &files)?;
            found = Found::Whole(done);
            files = self.disk.list(self.dir).context("list", self.dir)?;
        }
        let plan = recovery::plan(&files, found).map_err(|refusal| StorageError::Damaged {
            path: self.dir.join(refusal.file),
            position: refusal.position,
            reason: refusal.reason,
        })?;
        self.clean_up(&plan)?;
        if plan.segments.is_empty() {
            if matches!(self.history, History::Flushed) {
                return Err(self.lost());
            }
            return self.create(plan);
        }
        let recovered = self.recover(&plan, found, replica.max_epoch)?;
        if recovered.checkpoint.offloaded.is_some() {
            offloaded_range::restore_mark(&**self.disk, self.dir, &files);
        }
        log_report(self.dir, &recovered.report);
        Ok(recovered)
    }

    fn is_never_flushed(&self) -> bool {
        matches!(self.history, History::NeverFlushed(_))
    }

    fn lost(&self) -> StorageError {
        StorageError::Damaged {
            path: self.dir.join(log_file_name(0)),
            position: 0,
            reason: "the log had records, but its segments are missing (if its whole directory is missing, restore the directory or delete the topic)"
                .to_owned(),
        }
    }

    /// Removes the segments of a log whose first one is missing. Nothing of it was ever flushed.
    fn begin_anew(&self, files: &mut Vec<DirEntry>) -> Result<()> {
        for file in files.extract_if(.., |file| parse_base_offset(&file.name).is_some()) {
            let path = self.dir.join(&file.name);
            self.disk.remove_file(&path).context("remove", &path)?;
        }
        Ok(())
    }

    fn clean_up(&self, plan: &Plan) -> Result<()> {
        for name in &plan.leftovers {
            let path = self.dir.join(name);
            self.disk.remove_file(&path).context("remove", &path)?;
        }
        if !plan.expired.is_empty() {
            // After a kill, the rename of the checkpoint may not be synced yet. A power loss could bring
            // the previous checkpoint back, which says that these segments must be there.
            disk::sync_dir(&**self.disk, self.dir)?;
        }
        for segment in &plan.expired {
            remove_segment_files(&**self.disk, &self.path_of(segment))?;
        }
        Ok(())
    }

    fn path_of(&self, segment: &FoundSegment) -> PathBuf {
        self.dir.join(log_file_name(segment.base_offset))
    }

    /// Creates a new log. Its first segment and checkpoint are durable before the first append, or, if the
    /// owner notes the first flush, before that note.
    fn create(&self, plan: Plan) -> Result<Recovered> {
        let interval = self.config.index_interval_bytes;
        let active = Arc::new(Segment::create(
            self.disk,
            self.dir,
            0,
            self.config.format,
            interval,
        )?);
        active.allow_holes(self.config.cleanup.compact);
        let checkpoint = Checkpoint::default();
        if self.is_never_flushed() {
            checkpoint::write_lazily(&**self.disk, self.dir, &checkpoint)?;
            return Ok(self.created(active, plan));
        }
        // Sync the segment's name first: a checkpoint without its segment is refused as damage.
        disk::sync_dir(&**self.disk, self.dir)?;
        // An earlier process may have created the folder and ended before its name was durable.
        let parent = disk::parent_of(self.dir);
        disk::sync_dir(&**self.disk, parent)?;
        checkpoint::write(&**self.disk, self.dir, &checkpoint)?;
        Ok(self.created(active, plan))
    }

    fn created(&self, active: Arc<Segment>, plan: Plan) -> Recovered {
        let report = RecoveryReport {
            clean: true,
            leftovers: plan.leftovers,
            ..RecoveryReport::default()
        };
        let index = IndexBuilder::new(0, self.config.index_interval_bytes);
        let writer = WriterState::new(active.clone(), index, 0, 0, Replay::default());
        let end = LogPosition {
            offset: 0,
            segment: 0,
            position: 0,
        };
        Recovered {
            segments: SegmentList::new(vec![active]),
            first_open: None,
            writer,
            end,
            checkpoint: Checkpoint::default(),
            snapshots: Vec::new(),
            manifest: Manifest::empty(),
            report,
        }
    }

    fn recover(&self, plan: &Plan, found: Found, max_epoch: Option<i32>) -> Result<Recovered> {
        let stored = found.whole();
        let mut segments = self.open_segments(plan, stored)?;
        let log_start = stored.map_or(segments[0].base_offset(), |checkpoint| checkpoint.log_start);
        let log_start = log_start.max(segments[0].base_offset());
        let first = segments[plan.scan_from].clone();
        // At the start of a segment the next offset is its base offset, unless compaction removed the first
        // records of the segment and a truncation all others. Then the log goes on at the recovery point.
        let start_offset = match stored {
            Some(found) if plan.scan_position > 0 || found.recovery_point <= found.holes_before => {
                found.recovery_point
            }
            _ => first.base_offset(),
        };
        let (scan_from, scan_position) = (plan.scan_from, plan.scan_position);
        let known = log_start..start_offset;
        let (epochs, is_epoch_file_stale) =
            self.epochs_at(&segments[..=scan_from], scan_position, known)?;
        let mut replay = Replay {
            epochs,
            producers: self.producers_at(&segments, scan_from, scan_position, stored)?,
        };
        let mut report = RecoveryReport {
            recovery_point: start_offset,
            leftovers: plan.leftovers.clone(),
            checkpoint_lost: stored.is_none(),
            ..RecoveryReport::default()
        };
        let index = self.index_up_to(&first, plan.scan_position, start_offset)?;
        let mut position = plan.scan_position;
        let mut next_offset = start_offset;
        let mut index = Some(index);
        // Compaction never reached behind the recovery point. A gap there is one that a follower took over from its
        // leader, and noted first; any other was made by the crash, and what follows it must go. The crash made none
        // before `holes_before`: see `Segments::sync_before_roll`.
        let holes_before = match stored {
            Some(stored) => stored.holes_before,
            None if self.config.cleanup.compact => i64::MAX,
            None => 0,
        };
        let mut active = plan.scan_from;
        let mut epochs = EpochCheck::new(replay.epochs.latest().map(|it| it.epoch));
        let scanned = loop {
            let segment = segments[active].clone();
            let builder = match index.take() {
                Some(index) => index,
                None => IndexBuilder::new(segment.base_offset(), self.config.index_interval_bytes),
            };
            let scanned = recovery::scan(
                &segment,
                holes_before,
                position,
                next_offset,
                builder,
                &mut replay,
                &mut epochs,
            )?;
            report.scanned_bytes += scanned.position - position;
            let last = active + 1 == segments.len();
            let hole = segments.get(active + 1).is_some_and(|next| {
                let (base, expected) = (next.base_offset(), scanned.next_offset);
                base < expected || (base != expected && base > holes_before)
            });
            if last || hole || scanned.damage.is_some() {
                if stored.is_none() && !last {
                    let reason = scanned.damage.unwrap_or_else(|| NO_SUCCESSOR.to_owned());
                    return Err(segment.damaged(scanned.position, reason));
                }
                break scanned;
            }
            self.finish_sealed(&segment, scanned)?;
            active += 1;
            position = 0;
            next_offset = segments[active].base_offset();
        };
        if let Some(field) = max_epoch.and_then(|max| epochs.finish(max)) {
            field.write(&**self.disk, self.dir)?;
            return self.recover(plan, found, None);
        }
        let dropped = segments.split_off(active + 1);
        self.truncate_tail(&segments[active], &scanned, &dropped, &mut report)?;
        let end = LogPosition {
            offset: scanned.next_offset,
            segment: segments[active].base_offset(),
            position: scanned.position,
        };
        let unchanged =
            report.scanned_bytes == 0 && report.truncation.is_none() && report.leftovers.is_empty();
        report.clean = unchanged && stored.is_some_and(|checkpoint| checkpoint.clean);
        segments[active].remove_stale_index()?;
        let (checkpoint, is_stored) =
            self.make_durable(&segments, end, log_start, stored, unchanged, &replay)?;
        let mut writer = WriterState::new(
            segments[active].clone(),
            scanned.index,
            end.offset,
            end.position,
            replay,
        );
        // A dropped epoch must leave the file before the recovery point passes its start, or the next open would accept it.
        if is_epoch_file_stale {
            writer.mark_epochs_changed();
        }
        if !is_stored {
            // The recovery point moves past what was read here with the next checkpoint, which has to store it.
            writer.mark_epochs_changed();
            writer.restore_unstored(Unstored {
                sealed: segments[plan.scan_from..active].to_vec(),
                epochs: None,
            });
        }
        // Only now: finding the transactions needs the index of the active segment, which was set just
        // before.
        let segments = SegmentList::new(segments);
        writer.locate_open_transactions(&segments);
        let first_open = writer.producers().first_open().map(position_of);
        Ok(Recovered {
            segments,
            first_open,
            writer,
            end,
            checkpoint,
            snapshots: plan
                .snapshots
                .iter()
                .copied()
                .chain(checkpoint.snapshot)
                .collect(),
            manifest: self.listed.take().manifest,
            report,
        })
    }

    fn may_have_holes(&self, base_offset: i64, holes_before: i64) -> bool {
        self.config.cleanup.compact || base_offset < holes_before
    }

    fn open_segments(&self, plan: &Plan, stored: Option<Checkpoint>) -> Result<Vec<Arc<Segment>>> {
        let holes_before = stored.map_or(0, |stored| stored.holes_before);
        let listed = self.listed.borrow();
        plan.segments
            .iter()
            .enumerate()
            .map(|(at, found)| {
                let next = plan.segments.get(at + 1);
                let holes_before = holes_before.min(next.map_or(i64::MAX, |it| it.base_offset));
                let path = self.path_of(found);
                if let Some(known) = listed.segments.get(&found.base_offset) {
                    let interval = self.config.index_interval_bytes;
                    let segment = Segment::listed(self.disk, path, known, interval);
                    segment.allow_holes(self.may_have_holes(found.base_offset, holes_before));
                    return Ok(Arc::new(segment.with_holes_before(holes_before)));
                }
                let format = self.format_of(&path, found.base_offset)?;
                let interval = self.config.index_interval_bytes;
                let segment = Segment::existing(
                    self.disk,
                    path,
                    found.base_offset,
                    format,
                    found.len,
                    interval,
                );
                segment.allow_holes(self.may_have_holes(found.base_offset, holes_before));
                let should_be_listed = stored.is_some_and(|stored| {
                    stored.has_manifest && found.base_offset < stored.segment && found.len > 0
                });
                if should_be_listed {
                    // The manifest does not list this segment, so nothing is known of its aborted
                    // transactions.
                    segment.expect_aborted(AbortedFacts::UNKNOWN);
                } else if found.has_aborted {
                    segment.suspect_aborted_file();
                }
                Ok(Arc::new(segment.with_holes_before(holes_before)))
            })
            .collect()
    }

    fn format_of(&self, path: &Path, base_offset: i64) -> Result<Format> {
        let file = self.disk.open(path, OpenMode::Read).context("open", path)?;
        detect_segment_format(&*file, base_offset, self.config.format).context("read", path)
    }

    /// Seals a segment that recovery scanned and that is not the last one.
    fn finish_sealed(&self, segment: &Segment, scanned: Scanned) -> Result<()> {
        let file = segment.file()?;
        file.set_len(scanned.position)
            .context("trim", segment.path())?;
        file.sync_data().context("sync", segment.path())?;
        segment.publish(scanned.position);
        segment.reopen_for_append(scanned.index.finish());
        segment.seal()?;
        match segment.store_index() {
            // Reads work without the index files; they only have to scan.
            Err(error) if error.is_disk_full() => Ok(()),
            stored => stored,
        }
    }

    /// Truncates the segment after its last sound frame, and removes later segments. The removed bytes are
    /// saved to a file first.
    fn truncate_tail(
        &self,
        segment: &Segment,
        scanned: &Scanned,
        dropped: &[Arc<Segment>],
        report: &mut RecoveryReport,
    ) -> Result<()> {
        let file = segment.file()?;
        let len = file.len().context("measure", segment.path())?;
        if scanned.damage.is_some() || !dropped.is_empty() {
            report.note_truncation(self.salvage_tail(segment, scanned, dropped)?);
        }
        for segment in dropped.iter().rev() {
            segment.remove()?;
        }
        if !dropped.is_empty() {
            // If a power loss brought one back after the cut, the missing records could look like a gap of compaction.
            disk::sync_dir(&**self.disk, self.dir)?;
        }
        if len != scanned.position {
            file.set_len(scanned.position)
                .context("cut", segment.path())?;
        }
        segment.publish(scanned.position);
        Ok(())
    }

    fn salvage_tail(
        &self,
        segment: &Segment,
        scanned: &Scanned,
        dropped: &[Arc<Segment>],
    ) -> Result<Truncation> {
        let cut_at = |segment: &Segment, position, next_offset| {
            let file = segment.file()?;
            let end = file.len().context("measure", segment.path())?;
            Ok::<_, StorageError>(Cut {
                file,
                end,
                segment: segment.base_offset(),
                format: segment.format(),
                position,
                next_offset,
            })
        };
        let mut cuts = Vec::with_capacity(1 + dropped.len());
        if scanned.damage.is_some() {
            cuts.push(cut_at(segment, scanned.position, scanned.next_offset)?);
        }
        for later in dropped {
            cuts.push(cut_at(later, 0, later.base_offset())?);
        }
        let bytes = cuts.iter().map(|cut| cut.end - cut.position).sum();
        let reason = scanned.damage.as_deref().unwrap_or(NO_SUCCESSOR);
        let from = CutFrom {
            disk: &**self.disk,
            dir: self.dir,
            offset: scanned.next_offset,
            reason,
            now_ms: (self.clock)(),
        };
        let (kept, sound) = salvage::examine(&from, &cuts);
        Ok(Truncation {
            path: segment.path().to_path_buf(),
            position: scanned.position,
            next_offset: scanned.next_offset,
            bytes,
            reason: reason.to_owned(),
            kept,
            sound,
        })
    }

    /// Makes the recovered log durable. Its records can be read from now on, so a power loss must not take
    /// them. False if the disk had no room for the epochs, indexes and checkpoint.
    fn make_durable(
        &self,
        segments: &[Arc<Segment>],
        end: LogPosition,
        log_start: i64,
        stored: Option<Checkpoint>,
        unchanged: bool,
        replay: &Replay,
    ) -> Result<(Checkpoint, bool)> {
        match (
            self.store_state(segments, end, log_start, stored, unchanged, replay),
            stored,
        ) {
            // No room for a new checkpoint on a full disk. The old one still holds, only with a lower
            // recovery point.
            (Err(error), Some(stored)) if error.is_disk_full() => {
                tracing::warn!(event = "log_upkeep_failed", dir = %self.dir.display(), %error, "opened with the old checkpoint: the disk is full");
                self.sync(segments)?;
                let old = Checkpoint {
                    log_start,
                    clean: false,
                    ..stored
                };
                Ok((old, false))
            }
            (written, _) => Ok((written?, true)),
        }
    }

    /// Syncs the active segment and the folder. Sealed segments were synced when they were scanned.
    fn sync(&self, segments: &[Arc<Segment>]) -> Result<()> {
        if let Some(active) = segments.last() {
            active.file()?.sync_data().context("sync", active.path())?;
        }
        disk::sync_dir(&**self.disk, self.dir)
    }

    fn store_state(
        &self,
        segments: &[Arc<Segment>],
        end: LogPosition,
        log_start: i64,
        stored: Option<Checkpoint>,
        unchanged: bool,
        replay: &Replay,
    ) -> Result<Checkpoint> {
        for segment in segments {
            segment.store_aborted()?;
        }
        self.store_manifest(segments)?;
        if let Some(stored) = stored
            && unchanged
            && stored.has_manifest
            && (stored.segment, stored.position) == (end.segment, end.position)
        {
            let is_as_new = self.is_never_flushed() && end.offset == 0;
            if !stored.clean && !is_as_new {
                // After a kill, file names may not be synced yet, that of the active segment among them,
                // and later flushes sync only the file. The removal of zeros behind the end is not synced
                // either, and a file with unsynced changes cannot be closed when descriptors run short.
                self.sync(segments)?;
            }
            return Ok(Checkpoint {
                log_start,
                ..stored
            });
        }
        self.sync(segments)?;
        replay.epochs.store(&**self.disk, self.dir)?;
        let found = snapshot_of(&replay.producers, segments.last());
        let snapshot = found.as_ref().map(|_| end.offset);
        if let Some(found) = found {
            let path = self.dir.join(snapshots::file_name(end.offset));
            replace_file_named(&**self.disk, &path, &found.encode())?;
        }
        let checkpoint = Checkpoint {
            recovery_point: end.offset,
            segment: end.segment,
            position: end.position,
            log_start: log_start.min(end.offset),
            snapshot,
            clean: false,
            holes_before: stored
                .map_or(0, |stored| stored.holes_before)
                .min(end.offset),
            compacted_before: stored
                .map_or(0, |stored| stored.compacted_before)
                .min(end.offset),
            truncating: false,
            has_manifest: true,
            deleted_before: stored
                .map_or(0, |stored| stored.deleted_before)
                .min(end.offset),
            unchecked_before: stored.map_or(i64::MAX, |stored| stored.unchecked_before),
            offloaded: match stored {
                Some(stored) => stored.offloaded,
                None => offloaded_range::without_checkpoint(&**self.disk, self.dir, log_start)?,
            },
        };
        checkpoint::write(&**self.disk, self.dir, &checkpoint)?;
        Ok(checkpoint)
    }

    /// Adds the sealed segments that the manifest does not list: those that recovery scanned, or all if
    /// there was no manifest.
    fn store_manifest(&self, segments: &[Arc<Segment>]) -> Result<()> {
        let mut listed = self.listed.borrow_mut();
        let sealed = &segments[..segments.len() - 1];
        // All listed segments exist (checked by `compare`), so equal counts mean that none is left out.
        if listed.manifest.is_whole() && listed.segments.len() == sealed.len() {
            return Ok(());
        }
        let sealed = sealed.iter().map(|segment| segment.summary());
        listed.manifest.write(&**self.disk, self.dir, sealed)
    }
}
