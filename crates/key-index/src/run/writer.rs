//! Writes the file of a run.

use std::io::{self, IoSlice};
use std::path::Path;

use dlog_storage::disk::{Disk, OpenMode};

use super::Run;
use super::block::{self, BLOCK_ENTRIES};
use super::footer::Footer;

/// The size of a write, in bytes.
const WRITE_BYTES: usize = 256 << 10;

/// Writes sorted entries into a new file in `dir`, and counts them in the footer. Removes the file after a failure.
pub(crate) fn write(
    disk: &dyn Disk,
    dir: &Path,
    mut footer: Footer,
    entries: impl Iterator<Item = io::Result<u64>>,
) -> io::Result<Run> {
    let (start, id) = (footer.coverage.offsets.start, footer.id);
    let path = dir.join(format!("{start:020}-{id:016x}.keys"));
    if let Err(error) = fill(disk, &path, &mut footer, entries) {
        // If this fails too, the file is removed when the index is next opened.
        let _ = disk.remove_file(&path);
        return Err(error);
    }
    Ok(Run::new(path, footer))
}

fn fill(
    disk: &dyn Disk,
    path: &Path,
    footer: &mut Footer,
    mut entries: impl Iterator<Item = io::Result<u64>>,
) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Create)?;
    let (mut buffer, mut position) = (Vec::new(), 0);
    let mut block = Vec::with_capacity(BLOCK_ENTRIES);
    footer.entries = 0;
    for number in 0.. {
        block.clear();
        for entry in entries.by_ref().take(BLOCK_ENTRIES) {
            block.push(entry?);
        }
        if block.is_empty() {
            break;
        }
        block::encode(footer.id, number, &block, &mut buffer);
        footer.entries += block.len() as u64;
        if buffer.len() >= WRITE_BYTES {
            file.write_all_at(&mut [IoSlice::new(&buffer)], position)?;
            position += buffer.len() as u64;
            buffer.clear();
        }
    }
    footer.encode(&mut buffer);
    file.write_all_at(&mut [IoSlice::new(&buffer)], position)
}
