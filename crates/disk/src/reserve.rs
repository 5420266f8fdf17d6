//! Files that exist only to occupy disk space, which their removal frees when the disk is full.
//!
//! On ZFS, `fallocate` succeeds without allocating blocks, and a file system that compresses stores no blocks for zeros.

use std::io::{self, IoSlice};

use crate::{DiskFile, SplitMix};

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

const WRITE_BYTES: u64 = 1 << 20;

/// Grows an empty file to `len` bytes that occupy disk space. Its content is unspecified.
///
/// # Errors
/// The operating system's error; the file may occupy less space.
pub fn reserve_space(file: &dyn DiskFile, len: u64) -> io::Result<()> {
    file.allocate(len)?;
    if !is_hollow(file)? {
        return Ok(());
    }
    // Neither compression nor deduplication can shrink random bytes that differ between files.
    let mut random = SplitMix(stat(file)?.map_or(0, |it| it.st_ino));
    let mut chunk = vec![0; WRITE_BYTES as usize];
    for position in (0..len).step_by(chunk.len()) {
        for word in chunk.as_chunks_mut().0 {
            *word = random.next().to_le_bytes();
        }
        let part = &chunk[..(len - position).min(WRITE_BYTES) as usize];
        file.write_all_at(&mut [IoSlice::new(part)], position)?;
    }
    // A file system may allocate blocks only now, and find that it has none.
    file.sync_data()
}

/// Whether a file occupies less disk space than its size. ZFS counts new blocks only after a few seconds.
///
/// # Errors
/// The operating system's error.
pub fn is_hollow(file: &dyn DiskFile) -> io::Result<bool> {
    Ok(stat(file)?.is_some_and(|stat| {
        stat.st_blocks.unsigned_abs() * STAT_BLOCK_BYTES < stat.st_size.unsigned_abs()
    }))
}

/// `None` for a simulated file.
fn stat(file: &dyn DiskFile) -> io::Result<Option<rustix::fs::Stat>> {
    Ok(file.descriptor().map(rustix::fs::fstat).transpose()?)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::HashSet;
    use std::os::fd::BorrowedFd;
    use std::sync::Arc;

    use super::*;
    use crate::{Disk, Mapping, OpenMode, RealDisk};

    /// A file for which `allocate` only sets the size, as on ZFS.
    #[derive(Debug)]
    struct Unallocated(Arc<dyn DiskFile>);

    impl DiskFile for Unallocated {
        fn allocate(&self, len: u64) -> io::Result<()> {
            self.0.set_len(len)
        }

        fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
            self.0.write_all_at(parts, position)
        }

        fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
            self.0.read_at(buffer, position)
        }

        fn sync_data(&self) -> io::Result<()> {
            self.0.sync_data()
        }

        fn set_len(&self, len: u64) -> io::Result<()> {
            self.0.set_len(len)
        }

        fn len(&self) -> io::Result<u64> {
            self.0.len()
        }

        fn map(&self, len: usize) -> io::Result<Mapping> {
            self.0.map(len)
        }

        fn descriptor(&self) -> Option<BorrowedFd<'_>> {
            self.0.descriptor()
        }
    }

    #[test]
    fn a_reserve_gets_incompressible_bytes_if_the_allocation_has_no_effect() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("reserve");
        let file = Unallocated(RealDisk.open(&path, OpenMode::Create).unwrap());
        let len = WRITE_BYTES + 4_000;
        reserve_space(&file, len).unwrap();
        let bytes = std::fs::read(path).unwrap();
        let words: HashSet<_> = bytes.chunks(8).collect();
        assert_eq!((bytes.len() as u64, words.len() as u64), (len, len / 8));
        file.allocate(100 * len).unwrap();
        assert!(is_hollow(&file).unwrap());
    }
}
