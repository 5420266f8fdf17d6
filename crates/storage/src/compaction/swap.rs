//! Replacing several segments by one compacted segment, so that a crash leaves either the old ones or the
//! new one.
//!
//! | step | on the disk | a crash after it leaves |
//! |---|---|---|
//! | 1 | `{base}.log.cleaned` is written and synced | the old segments, and a leftover |
//! | 2 | renamed to `{base}.{end}.swap`, folder synced | **the new segment**: the next open goes on with step 3 |
//! | 3 | the old segments' files but the first's log are removed, and the indexes; folder synced | the same |
//! | 4 | the manifest lists the new one in place of the old | the same |
//! | 5 | renamed to `{base}.log` | the new segment, under one name or the other |
//!
//! As in Kafka, the name `.swap` says that the new segment is valid. Here it also contains the offset `end`
//! (exclusive) up to which it replaces segments. So the next open knows from the names alone what to
//! remove, even if the new segment is empty or has lost its last records. The folder is synced between
//! steps 3 and 5: otherwise a power loss could keep the final name and bring an old segment back, and
//! nothing would say that the old one is obsolete. Segments are replaced in ascending order, and the folder
//! is synced each time, because a tombstone may be removed only when the older values of its key are gone
//! for good. The rename of step 5 needs no sync: if it is lost, the next open repeats it.

use std::path::Path;

use crate::checkpoint;
use crate::disk::{DirEntry, DirHandle, Disk, open_dir};
use crate::error::{IoContext, Result};
use crate::manifest::Listed;
use crate::segment::{log_file_name, parse_base_offset, remove_all_indexes, remove_segment_files};

/// One replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Swap {
    /// Base offset of the first old segment and of the new one.
    pub(crate) base: i64,
    /// Base offset of the segment behind the last old one.
    pub(crate) end: i64,
}

impl Swap {
    /// Name of a segment that is being written.
    pub(crate) fn cleaned_name(base: i64) -> String {
        format!("{}.cleaned", log_file_name(base))
    }

    /// Name of the new segment after step 2.
    pub(crate) fn name(self) -> String {
        format!("{:020}.{:020}.swap", self.base, self.end)
    }

    fn parse(name: &str) -> Option<Self> {
        let base = parse_base_offset(name)?;
        let end = parse_base_offset(name.split_once('.')?.1)?;
        let swap = Self { base, end };
        (swap.name() == name && base < end).then_some(swap)
    }

    fn replaces(self, base: i64) -> bool {
        (self.base..self.end).contains(&base)
    }
}

/// The replacements that a crash interrupted, ascending.
pub(crate) fn pending(files: &[DirEntry]) -> Vec<Swap> {
    let names = files.iter().filter(|file| !file.is_dir);
    let mut swaps: Vec<_> = names.filter_map(|file| Swap::parse(&file.name)).collect();
    swaps.sort_by_key(|swap| swap.base);
    swaps
}

/// The base offsets of the segments that a replacement removes.
fn replaced(files: &[DirEntry], swap: Swap) -> Vec<i64> {
    let logs = files.iter().filter(|file| !file.is_dir);
    logs.filter(|file| file.name.ends_with(".log"))
        .filter_map(|file| parse_base_offset(&file.name))
        .filter(|base| swap.replaces(*base))
        .collect()
}

/// The segments as they will be when all interrupted replacements are finished: names, base offsets and
/// sizes.
pub(crate) fn settled_segments(files: &[DirEntry]) -> Vec<(String, i64, u64)> {
    let swaps = pending(files);
    let mut segments: Vec<_> = files
        .iter()
        .filter(|file| !file.is_dir)
        .filter_map(|file| {
            if let Some(swap) = Swap::parse(&file.name) {
                return Some((file.name.clone(), swap.base, file.len));
            }
            let base = parse_base_offset(&file.name).filter(|_| file.name.ends_with(".log"))?;
            let stays = !swaps.iter().any(|swap| swap.replaces(base));
            stays.then(|| (file.name.clone(), base, file.len))
        })
        .collect();
    segments.sort_by_key(|(_, base, _)| *base);
    segments
}

/// Does steps 3 to 5 for every replacement that a crash interrupted; true when there was one.
pub(crate) fn finish_pending(
    disk: &dyn Disk,
    dir: &Path,
    files: &[DirEntry],
    listed: &mut Listed,
) -> Result<bool> {
    let swaps = pending(files);
    if swaps.is_empty() {
        return Ok(false);
    }
    let folder = open_dir(disk, dir)?;
    // After a kill, the rename of step 2 may not be synced yet. The new segment's name must be durable
    // before an old segment is removed.
    folder.sync().context("sync", dir)?;
    for swap in &swaps {
        tracing::info!(dir = %dir.display(), base = swap.base, end = swap.end, "finishing the replacement of segments by a new one");
        // Compaction never comes that far, but a segment that was mended offline may be the one with the recovery point.
        checkpoint::lower_into(disk, dir, &(swap.base..swap.end))?;
        let name = swap.name();
        let found = files.iter().find(|file| file.name == name);
        let size = found.map_or(0, |file| file.len);
        finish(disk, &*folder, dir, *swap, &replaced(files, *swap), || {
            listed.replace_unseen(disk, dir, swap.base..swap.end, size)
        })?;
    }
    Ok(true)
}

/// Step 2: from here on the new segment is the valid one. `folder` is `dir`, which the caller opens before
/// the first step.
pub(crate) fn commit(
    disk: &dyn Disk,
    folder: &dyn DirHandle,
    dir: &Path,
    swap: Swap,
) -> Result<()> {
    let cleaned = dir.join(Swap::cleaned_name(swap.base));
    disk.rename(&cleaned, &dir.join(swap.name()))
        .context("rename", &cleaned)?;
    folder.sync().context("sync", dir)
}

/// Steps 3 to 5; `old` are the base offsets of the old segments. `list` updates the manifest before the new
/// segment gets its final name: otherwise the next open would take it for an old segment that became
/// shorter.
pub(crate) fn finish(
    disk: &dyn Disk,
    folder: &dyn DirHandle,
    dir: &Path,
    swap: Swap,
    old: &[i64],
    list: impl FnOnce() -> Result<()>,
) -> Result<()> {
    for base in old {
        let log = dir.join(log_file_name(*base));
        if *base == swap.base {
            // Renaming replaces it.
            remove_all_indexes(disk, &log)?;
        } else {
            remove_segment_files(disk, &log)?;
        }
    }
    folder.sync().context("sync", dir)?;
    list()?;
    let from = dir.join(swap.name());
    disk.rename(&from, &dir.join(log_file_name(swap.base)))
        .context("rename", &from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_say_what_is_replaced() {
        let file = |name: &str| DirEntry {
            name: name.to_owned(),
            len: 7,
            is_dir: false,
        };
        let swap = Swap { base: 10, end: 40 };
        let files = [
            file(&log_file_name(0)),
            file(&log_file_name(10)),
            file(&swap.name()),
            file(&log_file_name(30)),
            file(&log_file_name(40)),
            file("00000000000000000030.index"),
            file("00000000000000000040.00000000000000000040.swap"),
            file("40.50.swap"),
            file(&Swap::cleaned_name(40)),
        ];
        assert_eq!(pending(&files), [swap]);
        assert_eq!(replaced(&files, swap), [10, 30]);
        let names: Vec<_> = settled_segments(&files).into_iter().map(|s| s.0).collect();
        assert_eq!(names, [log_file_name(0), swap.name(), log_file_name(40)]);
    }
}
