//! The bytes of a simulated file: what is in the cache, and what a power loss leaves of it.

use super::SplitMix;
use crate::zeros;
use std::collections::BTreeSet;
use std::ops::Range;

pub(super) const SECTOR: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    pub(super) cached: Vec<u8>,
    durable: Vec<u8>,
    dirty: BTreeSet<usize>,
    /// Sizes the file had since the last sync.
    lengths: Vec<usize>,
}

impl Content {
    /// Bytes that are on the disk.
    pub(super) fn synced(bytes: Vec<u8>) -> Self {
        Self {
            cached: bytes.clone(),
            durable: bytes,
            ..Self::default()
        }
    }

    pub(super) fn write(&mut self, position: usize, bytes: &[u8]) {
        let end = position + bytes.len();
        if end > self.cached.len() {
            zeros::resize(&mut self.cached, end);
            self.lengths.push(end);
        }
        self.cached[position..end].copy_from_slice(bytes);
        self.dirty.extend(position / SECTOR..end.div_ceil(SECTOR));
    }

    pub(super) fn set_len(&mut self, len: usize) {
        let old = self.cached.len();
        zeros::resize(&mut self.cached, len);
        self.lengths.push(len);
        // Truncated bytes must read as zeros if the file grows again.
        self.dirty
            .extend(len.min(old) / SECTOR..len.max(old).div_ceil(SECTOR));
    }

    /// Makes dirty sectors durable. Sectors that an earlier sync failed to write are not dirty any more,
    /// and are left out.
    pub(super) fn sync(&mut self) {
        zeros::resize(&mut self.durable, self.cached.len());
        for sector in std::mem::take(&mut self.dirty) {
            let start = sector * SECTOR;
            let end = (start + SECTOR).min(self.cached.len());
            if start < end {
                self.durable[start..end].copy_from_slice(&self.cached[start..end]);
            }
        }
        self.lengths.clear();
    }

    /// A failed sync: the kernel marks the pages clean although they were not written.
    pub(super) fn lose(&mut self) {
        self.dirty.clear();
    }

    /// Drops the clean sectors that lie wholly in a range from the cache. Reads then return the bytes on the disk.
    pub(super) fn evict(&mut self, range: Range<usize>) {
        let sectors = self.cached.chunks_mut(SECTOR).enumerate();
        for (sector, cached) in sectors.skip(range.start.div_ceil(SECTOR)) {
            let start = sector * SECTOR;
            if start + cached.len() > range.end {
                break;
            }
            if !self.dirty.contains(&sector) {
                let durable = self.durable.get(start..).unwrap_or_default();
                let (stored, missing) = cached.split_at_mut(durable.len().min(cached.len()));
                stored.copy_from_slice(&durable[..stored.len()]);
                missing.fill(0);
            }
        }
    }

    /// The content of the file after a power loss.
    pub(super) fn after_power_loss(&self, random: &mut SplitMix) -> Vec<u8> {
        let mut sizes = vec![self.durable.len()];
        sizes.extend(&self.lengths);
        let mut len = sizes[random.index(sizes.len())];
        // A growing file may also stop at any sector in between.
        if len > self.durable.len() && random.index(3) == 0 {
            len = self.durable.len() + random.index(len - self.durable.len() + 1);
        }
        let mut bytes = self.durable.clone();
        zeros::resize(&mut bytes, len);
        for sector in &self.dirty {
            let start = sector * SECTOR;
            let end = (start + SECTOR).min(len).min(self.cached.len());
            if start < end && random.index(2) == 0 {
                bytes[start..end].copy_from_slice(&self.cached[start..end]);
            }
        }
        bytes
    }
}
