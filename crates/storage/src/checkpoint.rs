//! The checkpoint: a small file with the recovery point, up to which a log is known to be on the disk.
//!
//! `checkpoint` in the partition's folder, replaced atomically:
//!
//! ```text
//! dlog-checkpoint 1
//! recovery_point <offset>
//! segment <base offset of the segment that holds it>
//! position <byte position in that segment>
//! log_start <first offset that may be read from the disk>
//! snapshot <offset of the producer snapshot that belongs to it, -1 when there were no producers>
//! clean <1 after an orderly close, else 0>
//! holes_before <offsets before this may be missing: compaction removed them>
//! compacted_before <end of the compacted section>
//! truncating <1 while a truncation to the recovery point is under way, else 0>
//! manifest <1 when the manifest lists all segments before that one>
//! deleted_before <compaction removed tombstones or end markers before this offset>
//! unchecked_before <the header of a batch before this offset may have a wrong timestamp; without the line, any may>
//! stream <16 hex digits: the id of the log's entries in the journal; the line is missing if it has none>
//! offloaded <the log start, if it is before that offset> <the largest timestamp in between>
//! crc <CRC32C of all above, 8 hex digits>
//! ```
//!
//! It is written when the log is created (durable with the first flush), at each roll, after every
//! `checkpoint_bytes`, when nothing was appended between two runs of retention, when the log start rises, for a
//! truncation, and at an orderly close.
//!
//! `holes_before` tells removed records from damage. It is raised before compaction replaces a segment, to the log end
//! when `cleanup.policy` stops being `compact`, and on a follower to the leader's value. `compacted_before` may be too
//! low, which only makes a compaction run longer. A replica that ends before its leader's `deleted_before` has missed
//! deletions that have left no record, so it copies the partition again from the start.
//!
//! A log that starts again at another offset ([`LogCore::reset_to`](crate::LogCore::reset_to)) writes `position 0` of a
//! segment that need not exist yet.
//!
//! Invariants: every byte before (`segment`, `position`) was synced before the file was written; a
//! truncation writes a checkpoint with `truncating 1` before it removes the first byte, and one with
//! `truncating 0` before anything is appended; the log start is raised durably before anything below it is
//! removed; `holes_before` and `deleted_before` are raised durably before compaction replaces a segment;
//! `unchecked_before` is raised durably before an unchecked batch is appended. Files of older versions
//! lack up to eight of the last lines, and older versions ignore them.

use std::fmt::Write;
use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::disk::{Disk, OpenMode, parent_of, read_file, replace_file_named, sync_dir};
use crate::error::{IoContext, Result, StorageError};
use crate::record::crc32c;

pub(crate) const FILE_NAME: &str = "checkpoint";
const MAGIC: &str = "dlog-checkpoint 1";
const MAX_BYTES: u64 = 4096;

/// The content of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// First offset that may not be on the disk.
    pub recovery_point: i64,
    /// Base offset of the segment with the recovery point.
    pub segment: i64,
    /// Byte position of the recovery point in that segment.
    pub position: u64,
    /// First offset that may be read from the disk: the local start.
    pub log_start: i64,
    /// Offset of the producer snapshot that belongs to this checkpoint; `None` when there were no
    /// producers.
    pub snapshot: Option<i64>,
    /// Written by a close, when everything was on the disk.
    pub clean: bool,
    /// Offsets before this one may be missing because of compaction, whatever the cleanup policy is now.
    pub holes_before: i64,
    /// End of the compacted section, where the next run begins. A value that is too small only costs time.
    pub compacted_before: i64,
    /// A truncation to the recovery point has begun: the log ends there, whatever the files still contain
    /// behind it. The next open finishes it.
    pub truncating: bool,
    /// The manifest lists all segments before `segment`, so a missing one is an error.
    pub has_manifest: bool,
    /// Compaction removed tombstones or end markers before this offset. A replica with only older records could not learn from
    /// this log which keys were deleted and which transactions ended. Never above `holes_before`.
    pub deleted_before: i64,
    /// See [`LogCore::unchecked_before`](crate::LogCore::unchecked_before). A value that is too large only costs time.
    pub unchecked_before: i64,
    /// The records before `log_start` that still belong to the log.
    pub offloaded: Option<Offloaded>,
}

/// The oldest records of a log, which its owner keeps elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offloaded {
    /// The first offset: the log start.
    pub start: i64,
    /// No record has a larger timestamp, in Unix ms.
    pub max_timestamp_ms: i64,
}

impl Checkpoint {
    /// The log start.
    pub(crate) fn first_offset(&self) -> i64 {
        self.offloaded.map_or(self.log_start, |it| it.start)
    }
}

impl Default for Checkpoint {
    /// The checkpoint of a new log.
    fn default() -> Self {
        Self {
            recovery_point: 0,
            segment: 0,
            position: 0,
            log_start: 0,
            snapshot: None,
            clean: false,
            holes_before: 0,
            compacted_before: 0,
            truncating: false,
            // An empty manifest lists all segments of a new log.
            has_manifest: true,
            deleted_before: 0,
            unchecked_before: 0,
            offloaded: None,
        }
    }
}

/// The result of reading the checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Whole(Checkpoint),
    Missing,
    Unreadable,
}

impl Found {
    /// The checkpoint, if it is whole.
    pub(crate) fn whole(self) -> Option<Checkpoint> {
        match self {
            Self::Whole(checkpoint) => Some(checkpoint),
            Self::Missing | Self::Unreadable => None,
        }
    }
}

/// Path of a partition's checkpoint.
pub(crate) fn path(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
}

/// Writes the checkpoint durably, without a stream id.
pub(crate) fn write(disk: &dyn Disk, dir: &Path, checkpoint: &Checkpoint) -> Result<()> {
    write_with_stream(disk, dir, checkpoint, None)
}

/// Writes the checkpoint durably. Entries of the journal count only while it has their stream id.
pub(crate) fn write_with_stream(
    disk: &dyn Disk,
    dir: &Path,
    checkpoint: &Checkpoint,
    stream: Option<u64>,
) -> Result<()> {
    replace_file_named(disk, &path(dir), encode(checkpoint, stream).as_bytes())
}

/// Removes the stream id from the checkpoint, if it has one. The entries of the stream must be replayed or given up.
pub(crate) fn remove_stream(disk: &dyn Disk, dir: &Path) -> Result<()> {
    match read_with_stream(disk, dir)? {
        (Found::Whole(checkpoint), Some(_)) => write(disk, dir, &checkpoint),
        _ => Ok(()),
    }
}

/// The error for a log that is opened or changed without its journal, although its checkpoint has a stream id.
pub(crate) fn needs_journal(dir: &Path) -> StorageError {
    let reason = format!(
        "its newest records may be only in the journal of its data directory: run `dlog log replay {}`, or use `Journal::open_log`",
        parent_of(dir).display()
    );
    StorageError::io("open", dir, std::io::Error::other(reason))
}

/// Moves the recovery point to the start of its segment, if that is replaced by one with other byte positions.
pub(crate) fn lower_into(disk: &dyn Disk, dir: &Path, replaced: &Range<i64>) -> Result<()> {
    let Some(found) = read(disk, dir)?.whole() else {
        return Ok(());
    };
    if !replaced.contains(&found.segment) || found.position == 0 {
        return Ok(());
    }
    let lowered = Checkpoint {
        recovery_point: replaced.start,
        segment: replaced.start,
        position: 0,
        // `None` would mean that there were no producers. One that is missing is rebuilt from the log.
        snapshot: Some(replaced.start),
        clean: false,
        // The files are whole again: to finish a truncation now would cut all that the segment has.
        truncating: false,
        ..found
    };
    write(disk, dir, &lowered)
}

/// Writes the first checkpoint of a log without syncing it. [`sync_first`] makes it durable.
pub(crate) fn write_lazily(disk: &dyn Disk, dir: &Path, checkpoint: &Checkpoint) -> Result<()> {
    let path = path(dir);
    let file = disk
        .open(&path, OpenMode::Create)
        .context("create", &path)?;
    let text = encode(checkpoint, None);
    file.write_all_at(&mut [IoSlice::new(text.as_bytes())], 0)
        .context("write", &path)
}

/// Makes the checkpoint of [`write_lazily`] durable. It is written again, because a power loss or a failed sync may have lost it.
pub(crate) fn sync_first(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let (path, first) = (path(dir), Checkpoint::default());
    let file = match disk.open(&path, OpenMode::ReadWrite) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return write(disk, dir, &first);
        }
        opened => opened.context("open", &path)?,
    };
    // A later checkpoint replaces the file, so a write to this handle cannot overwrite one that appears meanwhile.
    let mut stored = [0; MAX_BYTES as usize];
    let len = file.read_at(&mut stored, 0).context("read", &path)?;
    if decode(&stored[..len]).is_none_or(|it| it == (first, None)) {
        let text = encode(&first, None);
        file.write_all_at(&mut [IoSlice::new(text.as_bytes())], 0)
            .context("write", &path)?;
        if len > text.len() {
            file.set_len(text.len() as u64).context("truncate", &path)?;
        }
    }
    file.sync_data().context("sync", &path)?;
    sync_dir(disk, dir)
}

/// Reads the checkpoint.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Found> {
    Ok(read_with_stream(disk, dir)?.0)
}

/// Reads the checkpoint and its stream id.
pub(crate) fn read_with_stream(disk: &dyn Disk, dir: &Path) -> Result<(Found, Option<u64>)> {
    use std::io::ErrorKind::{FileTooLarge, NotFound};
    let path = path(dir);
    match read_file(disk, &path, MAX_BYTES).map(|bytes| decode(&bytes)) {
        Ok(Some((checkpoint, stream))) => Ok((Found::Whole(checkpoint), stream)),
        Ok(None) => Ok((Found::Unreadable, None)),
        Err(error) if error.kind() == NotFound => Ok((Found::Missing, None)),
        Err(error) if error.kind() == FileTooLarge => Ok((Found::Unreadable, None)),
        Err(error) => Err(error).context("read", &path),
    }
}

fn encode(checkpoint: &Checkpoint, stream: Option<u64>) -> String {
    let Checkpoint {
        recovery_point,
        segment,
        position,
        log_start,
        snapshot,
        clean,
        holes_before,
        compacted_before,
        truncating,
        has_manifest,
        deleted_before,
        unchecked_before,
        offloaded,
    } = checkpoint;
    let snapshot = snapshot.unwrap_or(-1);
    let mut text = format!(
        "{MAGIC}\nrecovery_point {recovery_point}\nsegment {segment}\nposition {position}\nlog_start {log_start}\nsnapshot {snapshot}\nclean {}\nholes_before {holes_before}\ncompacted_before {compacted_before}\ntruncating {}\nmanifest {}\ndeleted_before {deleted_before}\nunchecked_before {unchecked_before}\n",
        u8::from(*clean),
        u8::from(*truncating),
        u8::from(*has_manifest)
    );
    if let Some(stream) = stream {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "stream {stream:016x}");
    }
    if let Some(offloaded) = offloaded {
        let (start, max_ms) = (offloaded.start, offloaded.max_timestamp_ms);
        let _ = writeln!(text, "offloaded {start} {max_ms}");
    }
    with_checksum(text)
}

/// Adds the line with the checksum to the lines of a small file.
pub(crate) fn with_checksum(text: String) -> String {
    let crc = crc32c(text.as_bytes());
    text + &format!("crc {crc:08x}\n")
}

/// The lines of a small file before its checksum, if that is right.
pub(crate) fn without_checksum(bytes: &[u8]) -> Option<&str> {
    let text = str::from_utf8(bytes).ok()?;
    let body = text.len().checked_sub("crc 00000000\n".len())?;
    let (body, crc) = text.split_at_checked(body)?;
    let crc = u32::from_str_radix(crc.strip_prefix("crc ")?.strip_suffix('\n')?, 16).ok()?;
    (crc == crc32c(body.as_bytes())).then_some(body)
}

fn decode(bytes: &[u8]) -> Option<(Checkpoint, Option<u64>)> {
    let mut lines = without_checksum(bytes)?.lines();
    if lines.next()? != MAGIC {
        return None;
    }
    let mut field = |name: &str| {
        lines
            .next()?
            .strip_prefix(name)?
            .trim_start()
            .parse::<i64>()
            .ok()
    };
    let mut checkpoint = Checkpoint {
        recovery_point: field("recovery_point")?,
        segment: field("segment")?,
        position: u64::try_from(field("position")?).ok()?,
        log_start: field("log_start")?,
        snapshot: Some(field("snapshot")?).filter(|offset| *offset >= 0),
        clean: field("clean")? == 1,
        holes_before: field("holes_before").unwrap_or(0),
        compacted_before: field("compacted_before").unwrap_or(0),
        truncating: field("truncating") == Some(1),
        has_manifest: field("manifest") == Some(1),
        deleted_before: field("deleted_before").unwrap_or(0),
        unchecked_before: i64::MAX,
        offloaded: None,
    };
    let mut stream = None;
    for line in lines {
        if let Some(offset) = line.strip_prefix("unchecked_before ") {
            checkpoint.unchecked_before = offset.parse().ok()?;
        } else if let Some(digits) = line.strip_prefix("stream ") {
            stream = Some(u64::from_str_radix(digits, 16).ok()?);
        } else if let Some(numbers) = line.strip_prefix("offloaded ") {
            let (start, max_ms) = numbers.split_once(' ')?;
            checkpoint.offloaded = Some(Offloaded {
                start: start.parse().ok()?,
                max_timestamp_ms: max_ms.parse().ok()?,
            });
        }
    }
    // If there are bytes before the recovery point, they contain at least the segment's first offset.
    let least = checkpoint
        .segment
        .saturating_add(i64::from(checkpoint.position > 0));
    (checkpoint.recovery_point >= least).then_some((checkpoint, stream))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_damage_is_noticed() {
        let checkpoint = Checkpoint {
            recovery_point: 12,
            segment: 10,
            position: 4711,
            log_start: 3,
            snapshot: Some(12),
            clean: true,
            holes_before: 9,
            compacted_before: 7,
            truncating: true,
            has_manifest: true,
            deleted_before: 6,
            unchecked_before: 5,
            offloaded: Some(Offloaded {
                start: 1,
                max_timestamp_ms: 8,
            }),
        };
        let text = encode(&checkpoint, Some(0x51d));
        let whole = Some((checkpoint, Some(0x51d)));
        assert_eq!(decode(text.as_bytes()), whole);
        for i in 0..text.len() {
            assert_eq!(decode(&text.as_bytes()[..i]), None, "cut at {i}");
            for bit in 0..8 {
                let mut bytes = text.clone().into_bytes();
                bytes[i] ^= 1 << bit;
                let decoded = decode(&bytes);
                assert!(
                    decoded.is_none() || decoded == whole,
                    "bit {bit} of byte {i}"
                );
            }
        }
    }
}
