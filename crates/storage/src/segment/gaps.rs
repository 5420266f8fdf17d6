//! Loading, changing and writing the [gap index](GapIndex) of a segment.
//!
//! Unlike the other indexes, it cannot be rebuilt from the log, whose offsets it exists to verify. Without its file, a segment is
//! read unverified until the next compaction.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{MappedRwLockWriteGuard, RwLock, RwLockWriteGuard};

use super::{Segment, remove_if_there};
use crate::error::Result;
use crate::index::{GapIndex, IndexPaths};
use crate::record::BatchHeader;

/// A gap index in memory.
#[derive(Debug)]
pub(super) struct LoadedGaps {
    index: Arc<RwLock<GapIndex>>,
    /// Whether the file has the same entries.
    pub(super) is_stored: bool,
}

impl LoadedGaps {
    fn new(index: GapIndex, is_stored: bool) -> Self {
        Self {
            index: Arc::new(RwLock::new(index)),
            is_stored,
        }
    }
}

/// Compares the batches of a segment with its gap index. The default accepts every batch.
#[derive(Default)]
pub(crate) struct GapCheck {
    index: Option<Arc<RwLock<GapIndex>>>,
    cursor: usize,
}

impl GapCheck {
    /// The reason why this batch is damaged, if it is.
    pub(crate) fn mismatch(&mut self, position: u64, header: &BatchHeader) -> Option<String> {
        (self.index.as_ref()?.read()).mismatch(position, header, &mut self.cursor)
    }
}

impl Segment {
    fn may_have_gaps(&self) -> bool {
        self.holes.load(Ordering::Relaxed) || self.base_offset < self.holes_before
    }

    pub(crate) fn gap_check(&self) -> GapCheck {
        if !self.may_have_gaps() {
            return GapCheck::default();
        }
        let loaded = (self.indexes.gaps.read().as_ref()).map(|gaps| gaps.index.clone());
        GapCheck {
            index: loaded.or_else(|| self.load_gaps()),
            cursor: 0,
        }
    }

    /// `None` if the file cannot be read now.
    fn load_gaps(&self) -> Option<Arc<RwLock<GapIndex>>> {
        let loaded = self.read_gaps()?;
        let is_mapped = loaded.index.read().len() > 0;
        let index = self
            .indexes
            .gaps
            .write()
            .get_or_insert(loaded)
            .index
            .clone();
        if is_mapped {
            self.count_mapped();
        }
        Some(index)
    }

    fn read_gaps(&self) -> Option<LoadedGaps> {
        let path = IndexPaths::of(&self.path).gaps;
        let index = match GapIndex::load(&*self.disk, &path, self.base_offset) {
            Ok(index) => index,
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) => {
                GapIndex::empty(self.base_offset)
            }
            Err(_) => return None,
        };
        Some(LoadedGaps::new(index, true))
    }

    /// Locks the index for a change. An unreadable file is replaced, because its entries may no longer apply afterwards.
    fn lock_gaps(&self) -> MappedRwLockWriteGuard<'_, LoadedGaps> {
        RwLockWriteGuard::map(self.indexes.gaps.write(), |slot| {
            slot.get_or_insert_with(|| {
                let empty = || LoadedGaps::new(GapIndex::empty(self.base_offset), false);
                self.read_gaps().unwrap_or_else(empty)
            })
        })
    }

    /// Adds a batch that may be next to a gap.
    pub(crate) fn index_gap(&self, position: u64, header: &BatchHeader) {
        let mut gaps = self.lock_gaps();
        gaps.index.write().add(position, header);
        gaps.is_stored = false;
    }

    /// Removes the entries of the batches from `position` on.
    pub(crate) fn truncate_gaps(&self, position: u64) {
        if self.may_have_gaps() {
            let mut gaps = self.lock_gaps();
            let has_changed = gaps.index.write().truncate(position);
            gaps.is_stored &= !has_changed;
        }
    }

    /// Replaces the index by that of a compaction.
    pub(crate) fn set_gaps(&self, index: GapIndex) {
        *self.indexes.gaps.write() = Some(LoadedGaps::new(index, false));
    }

    pub(crate) fn has_gap_index(&self) -> bool {
        (self.gap_check().index).is_none_or(|index| index.read().len() > 0)
    }

    /// The number of entries in memory.
    pub(super) fn gap_entries(&self) -> usize {
        if !self.may_have_gaps() {
            return 0;
        }
        (self.indexes.gaps.read().as_ref()).map_or(0, |gaps| gaps.index.read().len())
    }

    /// Writes the file, unless it is up to date.
    pub(crate) fn store_gaps(&self) -> Result<()> {
        let mut slot = self.indexes.gaps.upgradable_read();
        let Some(gaps) = slot.as_ref().filter(|gaps| !gaps.is_stored) else {
            return Ok(());
        };
        let (index, path) = (gaps.index.read(), IndexPaths::of(&self.path).gaps);
        match index.len() {
            0 => remove_if_there(&*self.disk, &path)?,
            _ => index.store(&*self.disk, &path)?,
        }
        drop(index);
        slot.with_upgraded(|slot| slot.iter_mut().for_each(|gaps| gaps.is_stored = true));
        Ok(())
    }
}
