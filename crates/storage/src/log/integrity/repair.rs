//! Rebuilds a damaged segment from its own sound batches and those of other replicas.
//!
//! Invariants:
//! - A batch is accepted only with a valid checksum, the next offset, and the leader epoch that this log has stored for that offset.
//!   Offset and epoch identify an uncompacted batch, so the new file equals the original. Indexes and the manifest stay valid.
//! - The old file is replaced only when the new one is complete and durable.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::checkpoint;
use crate::config::Format;
use crate::disk::{self, Disk, DiskFile, OpenMode};
use crate::error::{IoContext, Result};
use crate::leader_epoch::LeaderEpochs;
use crate::log::Log;
use crate::manifest::Listed;
use crate::planted::{Fault, is_planted};
use crate::record::{Batch, BatchHeader};
use crate::segment::{Segment, log_file_name};
use crate::walk::{Depth, Step, Walker};

/// Bytes that one step copies from the old file.
const STEP_BYTES: usize = 4 << 20;

/// A repair in progress. Dropping it removes the new file.
pub struct SegmentRepair {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    new_path: PathBuf,
    new: Arc<dyn DiskFile>,
    epochs: LeaderEpochs,
    /// The bytes that the segment is known to have had.
    len: u64,
    position: u64,
    next_offset: i64,
    /// The log if it is open, with the segment and the number of truncations at the start of the repair.
    open: Option<(Arc<Log>, Arc<Segment>, u64)>,
}

impl SegmentRepair {
    /// Begins to repair a segment of an open log. `None` if the segment is compacted or no longer exists.
    ///
    /// # Errors
    /// An I/O error.
    pub fn of_open_log(log: &Arc<Log>, base_offset: i64) -> Result<Option<Self>> {
        let truncations = log.offsets.truncations();
        let (segment, epochs) = {
            let (mut writer, segments) = (log.writer.lock(), log.segments.load_full());
            log.context.check_open()?;
            let segment = segments[segments.containing(base_offset)].clone();
            let is_compacted =
                base_offset < log.holes_before() && !is_planted(Fault::CompactedSegmentRepaired);
            let is_original = segment.format() == Format::V2 && !is_compacted;
            if segment.base_offset() != base_offset || segment.size() == 0 || !is_original {
                return Ok(None);
            }
            if Arc::ptr_eq(&segment, writer.active()) {
                writer.roll_at_end(log.write_parts(), &log.config(), Format::V2)?;
            }
            (segment, writer.epochs().clone())
        };
        log.checkpoint()?;
        let mut repair = Self::new(
            &log.context.env().disk,
            log.context.dir(),
            base_offset,
            segment.size(),
            epochs,
        )?;
        repair.open = Some((log.clone(), segment, truncations));
        Ok(Some(repair))
    }

    /// Begins to repair a segment that keeps a log from opening. `None` if the segment is compacted, or its size is unknown.
    ///
    /// The last segment is known only up to the recovery point. It is repaired only with `may_lose_tail`.
    ///
    /// # Errors
    /// An I/O error.
    pub fn of_closed_log(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        base_offset: i64,
        may_lose_tail: bool,
    ) -> Result<Option<Self>> {
        let stored = checkpoint::read(&**disk, dir)?.whole();
        let stored = stored.filter(|it| base_offset >= it.holes_before);
        let Some((stored, epochs)) = stored.zip(LeaderEpochs::load(&**disk, dir)?) else {
            return Ok(None);
        };
        let len = if base_offset < stored.segment {
            let listed = Listed::load(&**disk, dir, Some(stored))?;
            listed.segments.get(&base_offset).map(|it| it.size)
        } else {
            (base_offset == stored.segment && may_lose_tail).then_some(stored.position)
        };
        len.map(|len| Self::new(disk, dir, base_offset, len, epochs))
            .transpose()
    }

    fn new(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        base_offset: i64,
        len: u64,
        epochs: LeaderEpochs,
    ) -> Result<Self> {
        let path = dir.join(log_file_name(base_offset));
        // Recovery removes files with this extension.
        let new_path = path.with_extension("repair.tmp");
        Ok(Self {
            new: disk
                .open(&new_path, OpenMode::Create)
                .context("create", &new_path)?,
            disk: disk.clone(),
            path,
            new_path,
            epochs,
            len,
            position: 0,
            next_offset: base_offset,
            open: None,
        })
    }

    /// The offset of the next batch that is needed.
    pub fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// The number of bytes that are still needed.
    pub fn missing_bytes(&self) -> u64 {
        self.len - self.position
    }

    /// Copies the next sound batches from the old file. Returns `false` if the next batch must come from another replica.
    ///
    /// # Errors
    /// If the new file cannot be written.
    pub fn copy_own(&mut self) -> Result<bool> {
        let Ok(old) = self.disk.open(&self.path, OpenMode::Read) else {
            return Ok(false);
        };
        let end = old.len().unwrap_or(0).min(self.len);
        let mut walker = Walker::new(
            old,
            Format::V2,
            Depth::Checksum,
            self.position,
            end,
            self.next_offset,
        );
        let mut batches = Vec::new();
        while batches.len() < STEP_BYTES
            && let Ok(Step::Frame(frame)) = walker.step()
            && let Ok(bytes) = walker.frame_bytes(&frame)
        {
            batches.extend_from_slice(bytes);
        }
        self.append(&batches.into())
    }

    /// Appends the leading batches that belong next in the segment. Returns whether there were any.
    ///
    /// # Errors
    /// If the new file cannot be written. The repair must then be dropped.
    pub fn append(&mut self, batches: &Bytes) -> Result<bool> {
        let (start, mut rest) = (self.position, batches.clone());
        while let Ok(Some(batch)) = Batch::split_first(&mut rest)
            && self.is_next(batch.header())
            && batch.verify_crc().is_ok()
        {
            self.position += batch.bytes().len() as u64;
            self.next_offset = batch.header().next_offset();
        }
        let accepted = &batches[..(self.position - start) as usize];
        if accepted.is_empty() {
            return Ok(false);
        }
        self.new
            .write_all_at(&mut [IoSlice::new(accepted)], start)
            .context("write", &self.new_path)?;
        self.new.start_write_back(start, accepted.len() as u64);
        Ok(true)
    }

    fn is_next(&self, header: &BatchHeader) -> bool {
        // Records before the log start have no stored epoch. They were committed, so all replicas agree on them.
        let epoch = self.epochs.epoch_at(header.base_offset);
        header.base_offset == self.next_offset
            && epoch.is_none_or(|it| it == header.partition_leader_epoch)
            && header.total_bytes() as u64 <= self.missing_bytes()
    }

    /// Replaces the old file, unless the log has changed the segment meanwhile.
    ///
    /// # Errors
    /// An I/O error.
    ///
    /// # Panics
    /// If bytes are missing.
    pub fn finish(self) -> Result<()> {
        assert_eq!(self.missing_bytes(), 0);
        self.new.sync_data().context("sync", &self.new_path)?;
        let rename = || {
            self.disk
                .rename(&self.new_path, &self.path)
                .context("replace", &self.path)
        };
        let sync_dir = || disk::sync_dir(&*self.disk, disk::parent_of(&self.path));
        let Some((log, segment, truncations)) = &self.open else {
            return rename().and_then(|()| sync_dir());
        };
        let _unchanged = log.durability.lock_checkpoint();
        log.context.check_open()?;
        if !log.segments.contains(segment) || log.offsets.truncations() != *truncations {
            return Ok(());
        }
        rename()?;
        segment.reopen_file();
        log.context.offline_on_failed_sync(sync_dir())
    }
}

impl Drop for SegmentRepair {
    fn drop(&mut self) {
        // The file is gone after a completed repair. If the removal fails otherwise, the next recovery repeats it.
        let _ = self.disk.remove_file(&self.new_path);
    }
}
