//! Reads batches for the repair of another replica. Compacted ranges are never returned, because they differ between replicas.

use std::path::Path;

use bytes::Bytes;

use crate::checkpoint;
use crate::config::Format;
use crate::disk::{Disk, OpenMode};
use crate::error::{IoContext, Result};
use crate::log::{LogCore, ReadLimit};
use crate::record::Batch;
use crate::segment::{log_file_name, parse_base_offset};
use crate::walk::{Depth, Step, Walker};

/// The batches from `offset` up to the first damaged one, or up to about `max_bytes`.
///
/// # Errors
/// If the offset is not in the log, or cannot be read.
pub fn sound_batches(log: &LogCore, offset: i64, max_bytes: usize) -> Result<Bytes> {
    let slice = log.read_range(offset, max_bytes, ReadLimit::End)?;
    let bytes = slice.to_bytes().context("read", log.context.dir())?;
    if offset < log.holes_before() {
        return Ok(Bytes::new());
    }
    Ok(bytes.slice(..sound_prefix_len(&bytes)))
}

/// The size of the leading batches that are complete and have a valid checksum.
fn sound_prefix_len(bytes: &Bytes) -> usize {
    let (mut rest, mut len) = (bytes.clone(), 0);
    while let Ok(Some(batch)) = Batch::split_first(&mut rest)
        && batch.verify_crc().is_ok()
    {
        len += batch.bytes().len();
    }
    len
}

/// As [`sound_batches`], from the directory of a log that is not open.
///
/// # Errors
/// An I/O error.
pub fn sound_batches_in(
    disk: &dyn Disk,
    dir: &Path,
    offset: i64,
    max_bytes: usize,
) -> Result<Bytes> {
    let stored = checkpoint::read(disk, dir)?.whole();
    let files = disk.list(dir).context("list", dir)?;
    let segments = files.iter().filter(|file| file.name.ends_with(".log"));
    let segments = segments.filter_map(|file| Some((parse_base_offset(&file.name)?, file.len)));
    let found = segments.filter(|(base, _)| *base <= offset).max();
    let (Some((base, len)), true) = (found, stored.is_some_and(|it| offset >= it.holes_before))
    else {
        return Ok(Bytes::new());
    };
    let path = dir.join(log_file_name(base));
    let file = disk.open(&path, OpenMode::Read).context("open", &path)?;
    let mut walker = Walker::new(file, Format::V2, Depth::Header, 0, len, base);
    let mut batches = Vec::new();
    while batches.len() < max_bytes
        && let Step::Frame(frame) = walker.step().context("read", &path)?
    {
        if frame.base_offset >= offset {
            let bytes = walker.frame_bytes(&frame).context("read", &path)?;
            if !frame.checksum_holds(bytes) {
                break;
            }
            batches.extend_from_slice(bytes);
        }
    }
    Ok(batches.into())
}
