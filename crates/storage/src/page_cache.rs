//! Keeps recovery from trusting pages that never reached the disk.
//!
//! After a failed sync, Linux keeps the unwritten pages readable and marks them clean. No later sync writes them.

use std::io::IoSlice;
use std::ops::Range;
use std::path::Path;

use crate::disk::{Disk, DiskFile, ExpectedUse, OpenMode, read_exact_at};
use crate::planted::{Fault, is_planted};
use crate::system;

const CHUNK_BYTES: usize = 1 << 20;

/// Eviction skips a large page that the range covers only in part.
const MAX_PAGE_BYTES: u64 = 2 << 20;

/// Ensures that the next sync makes durable whatever can be read in this range. No other thread may use the file.
pub(crate) fn reconcile(file: &dyn DiskFile, range: Range<u64>) {
    // Eviction is the second choice, because ext4 may then fail reads of the lost pages until it is mounted again.
    if !range.is_empty() && rewrite_differences(file, range.clone()).is_none() {
        evict_from(file, range.start);
    }
}

/// Ensures that the next sync makes durable whatever can be read in a file. Errors are left to the read that follows.
pub fn reconcile_file(disk: &dyn Disk, path: &Path) {
    if let Ok(file) = disk.open(path, OpenMode::ReadWrite) {
        reconcile(&*file, 0..file.len().unwrap_or(0));
    }
}

/// Rewrites the chunks in which the disk differs from the cache. `None` if they cannot be compared or written.
fn rewrite_differences(file: &dyn DiskFile, range: Range<u64>) -> Option<()> {
    let descriptor = file.descriptor()?;
    for position in range.clone().step_by(CHUNK_BYTES) {
        let len = (range.end - position).min(CHUNK_BYTES as u64) as usize;
        let (mut cached, mut stored) = (vec![0; len], vec![0; len]);
        read_exact_at(file, &mut cached, position).ok()?;
        if system::read_uncached(descriptor, &mut stored, position)?.is_err() || stored != cached {
            file.write_all_at(&mut [IoSlice::new(&cached)], position)
                .ok()?;
        }
    }
    Some(())
}

/// Evicts the clean pages of a file from `position` on.
fn evict_from(file: &dyn DiskFile, position: u64) {
    if !is_planted(Fault::TrustedPageCache) {
        file.advise(
            ExpectedUse::NotSoon,
            position - position % MAX_PAGE_BYTES,
            0,
        );
    }
}
