//! Loading, checking, rebuilding and writing the indexes of a segment.
//!
//! Invariants: an index is only a hint. An entry is compared with the log before it is used, and an index
//! that does not match is rebuilt from the log.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::RwLock;

use super::aborted::Aborted;
use super::gaps::LoadedGaps;
use super::pace::IndexBuilder;
use super::{NONE_STORED, Segment, remove_index_files};
use crate::config::Format;
use crate::disk::{DiskFile, Reopenable};
use crate::error::{IoContext, Result};
use crate::index::{IndexPaths, OffsetEntry, SegmentIndex, TimeEntry, is_indexable};
use crate::walk::{Depth, Frame, Step, Walker};

/// The indexes of a segment that are on the heap or memory-mapped.
#[derive(Debug, Default)]
pub(super) struct Indexes {
    /// `None` until first used.
    pub(super) index: RwLock<Option<SegmentIndex>>,
    /// The transactions that were aborted by markers in this segment.
    pub(super) aborted: RwLock<Aborted>,
    /// `None` until first used.
    pub(super) gaps: RwLock<Option<LoadedGaps>>,
    was_used: AtomicBool,
    /// Whether it is on the list of mapped indexes, from which some are unmapped when there are too many.
    is_counted: AtomicBool,
    is_pinned: AtomicBool,
}

impl Indexes {
    pub(super) fn pin(&self, is_pinned: bool) {
        self.is_pinned.store(is_pinned, Ordering::Release);
    }

    fn note_use(&self) {
        if !self.was_used.load(Ordering::Relaxed) {
            self.was_used.store(true, Ordering::Relaxed);
        }
    }
}

impl Reopenable for Indexes {
    /// Unmaps indexes. Those on the heap stay, because their files may be older.
    fn close_if_idle(&self) -> bool {
        if self.was_used.swap(false, Ordering::Relaxed) || self.is_pinned.load(Ordering::Acquire) {
            return false;
        }
        let (Some(mut index), Some(mut aborted), Some(mut gaps)) = (
            self.index.try_write(),
            self.aborted.try_write(),
            self.gaps.try_write(),
        ) else {
            return false;
        };
        if index.as_ref().is_some_and(SegmentIndex::is_mapped) {
            *index = None;
        }
        aborted.unmap();
        gaps.take_if(|it| it.is_stored);
        self.is_counted.store(false, Ordering::Release);
        true
    }
}

impl Segment {
    /// Adds the segment to the list of mapped indexes.
    pub(super) fn count_mapped(&self) {
        self.indexes.note_use();
        if let Some(kept) = self.disk.kept()
            && !self.indexes.is_counted.swap(true, Ordering::AcqRel)
        {
            let indexes: Weak<Indexes> = Arc::downgrade(&self.indexes);
            kept.indexes.add(indexes as Weak<dyn Reopenable>);
        }
    }

    /// Adds index entries for a frame.
    pub(crate) fn index_frame(&self, offset: Option<OffsetEntry>, time: Option<TimeEntry>) {
        let mut index = self.indexes.index.write();
        let index = index.get_or_insert_with(|| SegmentIndex::empty(self.base_offset));
        if let Some(entry) = offset {
            index.push_offset(entry);
        }
        if let Some(entry) = time {
            index.push_time(entry);
        }
    }

    /// Writes the index files, unless they are up to date.
    pub(crate) fn store_index(&self) -> Result<()> {
        if self.replaced.load(Ordering::Acquire) {
            return Ok(());
        }
        self.store_gaps()?;
        if let Some(index) = self.indexes.index.read().as_ref() {
            let entries = index.entries();
            if self.stored_entries.load(Ordering::Acquire) == entries {
                return Ok(());
            }
            index.store(&*self.disk, &IndexPaths::of(&self.path))?;
            self.note_stored(entries);
        }
        Ok(())
    }

    /// Notes how many entries the index files have.
    pub(crate) fn note_stored(&self, entries: usize) {
        self.stored_entries.store(entries, Ordering::Release);
    }

    /// Removes index files that may have entries behind the end of the log. Other frames will be written
    /// there, and the old entries would point into the middle of them.
    pub(crate) fn remove_stale_index(&self) -> Result<()> {
        if self.stored_entries.load(Ordering::Acquire) == NONE_STORED {
            remove_index_files(&*self.disk, &self.path)?;
        }
        Ok(())
    }

    /// Frees the heap memory of a sealed segment's index. It is in its files, and is mapped when needed.
    pub(crate) fn release_index(&self) {
        if self.replaced.load(Ordering::Acquire) {
            return;
        }
        if self.sealed.load(Ordering::Acquire) && self.format == Format::V2 {
            *self.indexes.index.write() = None;
            self.indexes.gaps.write().take_if(|it| it.is_stored);
            self.release_aborted();
        }
    }

    /// Number of entries in the offset index or the gap index, whichever has more.
    pub(crate) fn index_len(&self) -> usize {
        let gap_entries = self.gap_entries();
        let index = self.indexes.index.read();
        index.as_ref().map_or(0, SegmentIndex::len).max(gap_entries)
    }

    /// Bytes of the index entries, when loaded.
    pub(crate) fn index_bytes(&self) -> Result<u64> {
        self.with_index(SegmentIndex::size_bytes)
    }

    /// Runs `f` on the index, which is loaded or rebuilt first if necessary.
    pub(crate) fn with_index<T>(&self, f: impl FnOnce(&SegmentIndex) -> T) -> Result<T> {
        if let Some(index) = self.indexes.index.read().as_ref() {
            self.indexes.note_use();
            return Ok(f(index));
        }
        let loaded = match self.load_index()? {
            Some(index) => index,
            None => self.rebuild_index()?,
        };
        let result = f(self.indexes.index.write().get_or_insert(loaded));
        self.count_mapped();
        Ok(result)
    }

    /// Loads the index files; `None` when the index must be rebuilt.
    fn load_index(&self) -> Result<Option<SegmentIndex>> {
        // A v1 message does not contain its offset, so a wrong entry could not be noticed.
        if self.format == Format::V1 {
            return Ok(None);
        }
        let file = self.file()?;
        let paths = IndexPaths::of(&self.path);
        let index = match SegmentIndex::load(&*self.disk, &paths, self.base_offset, false) {
            Ok(index) => index,
            // Rebuilding would need a descriptor, too.
            Err(error) if error.is_shortage() => return Err(error),
            Err(_) => return Ok(None),
        };
        let plausible = index.is_sane(self.size()) && self.index_samples_hold(&file, &index);
        // A sealed segment with records has at least one time entry, unless the index was lost.
        let complete = index.last_time().is_some() || self.size() == 0;
        Ok((plausible && complete).then_some(index))
    }

    /// Whether a few sampled entries match the batches that they point at.
    fn index_samples_hold(&self, file: &Arc<dyn DiskFile>, index: &SegmentIndex) -> bool {
        let len = index.len();
        [0, len / 2, len.saturating_sub(1)]
            .into_iter()
            .take(len)
            .all(|i| {
                let Some(entry) = index.offset_entry(i) else {
                    return false;
                };
                let mut walker = Walker::new(
                    file.clone(),
                    self.format,
                    Depth::Header,
                    entry.position,
                    self.size(),
                    self.base_offset,
                );
                matches!(walker.step(), Ok(Step::Frame(frame)) if frame.last_offset == entry.offset)
            })
    }

    /// Rebuilds the index from the log, and writes it.
    fn rebuild_index(&self) -> Result<SegmentIndex> {
        tracing::warn!(event = "log_rebuilt", path = %self.path.display(), "rebuilding the indexes of a segment");
        let mut walker = self.walker(0)?;
        let mut builder = IndexBuilder::new(self.base_offset, self.index_interval_bytes);
        while let Step::Frame(frame) = walker.step().context("read", &self.path)? {
            builder.add(&frame);
        }
        let index = builder.finish();
        if self.replaced.load(Ordering::Acquire) {
            return Ok(index);
        }
        // If it cannot be written (read-only folder, full disk), it is used from memory.
        if let Err(error) = index.store(&*self.disk, &IndexPaths::of(&self.path)) {
            tracing::warn!(event = "log_upkeep_failed", %error, "the rebuilt index stays in memory");
        }
        Ok(index)
    }

    /// Walks from an offset entry on, if the batch there has the entry's offset. Otherwise the index is
    /// rebuilt, and the walk begins at the start of the segment.
    pub(super) fn trusted_walker(&self, entry: Option<OffsetEntry>) -> Result<Walker> {
        let Some(entry) = entry else {
            return self.walker(0);
        };
        let mut walker = self.walker(entry.position)?;
        if self.format == Format::V1 {
            return Ok(walker);
        }
        match walker.look_ahead().context("read", &self.path)? {
            Step::Frame(frame) if frame.last_offset == entry.offset => Ok(walker),
            _ => {
                self.distrust_index()?;
                self.walker(0)
            }
        }
    }

    /// The frame that a time entry points at, if its timestamp is that of the entry. Otherwise the index is
    /// rebuilt.
    pub(super) fn trusted_time(&self, entry: TimeEntry) -> Result<Option<Frame>> {
        if !is_indexable(self.base_offset, entry.offset) {
            return Ok(None);
        }
        match self.find(entry.offset)? {
            Some(frame)
                if frame.last_offset == entry.offset
                    && frame.max_timestamp_ms == entry.timestamp_ms =>
            {
                Ok(Some(frame))
            }
            _ => {
                self.distrust_index()?;
                Ok(None)
            }
        }
    }

    fn distrust_index(&self) -> Result<()> {
        let rebuilt = self.rebuild_index()?;
        *self.indexes.index.write() = Some(rebuilt);
        Ok(())
    }

    /// A copy of the index up to `position`, where `offset` follows, to which new entries can be added.
    /// Frames behind its last entries are read again.
    pub(crate) fn growing_index_up_to(&self, offset: i64, position: u64) -> Result<IndexBuilder> {
        let known = self.with_index(|index| index.up_to(offset, position))?;
        let known = known.filter(|index| self.vouches_for(index));
        let from = known.as_ref().map_or(0, SegmentIndex::uncovered_from);
        let index = known.unwrap_or_else(|| SegmentIndex::empty(self.base_offset));
        let mut builder = IndexBuilder::resume(index, self.index_interval_bytes);
        let mut walker = self.walker(from)?;
        while walker.position() < position {
            match walker.step().context("read", &self.path)? {
                Step::Frame(frame) => builder.add_again(&frame),
                Step::End => break,
                Step::Bad { reason } => return Err(self.damaged(walker.position(), reason)),
            }
        }
        Ok(builder)
    }

    /// Whether the last entry of an index matches the batch that it points at.
    pub(crate) fn vouches_for(&self, index: &SegmentIndex) -> bool {
        let Some(entry) = index.last_offset() else {
            return true;
        };
        let Ok(mut walker) = self.walker(entry.position) else {
            return false;
        };
        matches!(walker.step(), Ok(Step::Frame(frame)) if frame.last_offset == entry.offset)
    }
}
