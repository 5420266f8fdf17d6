//! The manifest: the sealed segments of a log, with their sizes and timestamps.
//!
//! Retention, lookups by timestamp and the start need a few facts about each sealed segment. They are kept
//! in memory and in the file `manifest`. Without it, a log with thousands of segments would have to open
//! each of them, and a missing segment file would not be noticed.
//!
//! ```text
//! "dlogman1", then entries of 64 bytes, big-endian:
//!   i64 base offset
//!   i64 end: the entry replaces all earlier ones with a base offset from its own to before this
//!   u64 size in bytes
//!   i64 youngest timestamp (Unix ms), i64 last offset of the first batch that has it
//!   i64 timestamp of the first batch
//!   u8  format (1 or 2), u8 whether the timestamps are known, u16 zero
//!   u32 entries of its .txnindex, u32 CRC32C of these entries
//!   u32 CRC32C of all above
//! ```
//!
//! A log does not open if the file of a listed segment between the log start and the recovery point is missing or too short.
//! If the manifest itself is damaged, it is rewritten from the segments that are there.
//!
//! Invariants: a segment is listed before the recovery point passes it, so the manifest is complete up to
//! the recovery point's segment; entries of later segments are ignored. The entry of a newly sealed segment
//! replaces all entries from its base offset on, which a truncation may have left. The entry of a compacted
//! segment replaces those of its originals. Entries of segments below the log start stay until the file is
//! rewritten.
//!
//! The youngest timestamp is -1 if the segment contains no record.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::checkpoint::Checkpoint;
use crate::config::Format;
use crate::disk::{DirEntry, Disk, DiskFile, OpenMode, read_file, replace_file_named};
use crate::error::{IoContext, Result, StorageError};
use crate::index::TimeEntry;
use crate::producer_state::AbortedFacts;
use crate::record::crc32c;
use crate::segment::{SealedSegment, SegmentTimes, log_file_name, parse_base_offset};

const FILE_NAME: &str = "manifest";
const MAGIC: &[u8; 8] = b"dlogman1";
const ENTRY_BYTES: usize = 64;
/// Largest file that is read: sixteen million segments in one log.
const MAX_BYTES: u64 = 1 << 30;
/// How many outdated entries, besides as many as there are segments, the file may have before it is
/// rewritten.
const SPARE_ENTRIES: usize = 64;

/// The sealed segments of a log, by base offset.
pub(crate) type SealedSegments = BTreeMap<i64, SealedSegment>;

/// A listed segment whose file is missing or too short.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Missing {
    pub(crate) base_offset: i64,
    pub(crate) file: String,
    /// Current size of the file.
    pub(crate) position: u64,
    pub(crate) reason: String,
}

impl Missing {
    /// The error with which opening the log fails.
    pub(crate) fn into_error(self, dir: &Path) -> StorageError {
        StorageError::Damaged {
            path: dir.join(self.file),
            position: self.position,
            reason: self.reason,
        }
    }
}

/// Path of a log's manifest.
pub(crate) fn path(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
}

fn encode(end: i64, segment: &SealedSegment) -> [u8; ENTRY_BYTES] {
    let times = segment.times.unwrap_or(SegmentTimes {
        youngest: TimeEntry {
            timestamp_ms: 0,
            offset: 0,
        },
        first_ms: 0,
    });
    let numbers = [
        segment.base_offset,
        end,
        segment.size.cast_signed(),
        times.youngest.timestamp_ms,
        times.youngest.offset,
        times.first_ms,
    ];
    let mut bytes = [0; ENTRY_BYTES];
    for (field, number) in bytes.as_chunks_mut().0.iter_mut().zip(numbers) {
        *field = number.to_be_bytes();
    }
    bytes[48] = match segment.format {
        Format::V1 => 1,
        Format::V2 => 2,
    };
    bytes[49] = u8::from(segment.times.is_some());
    bytes[52..56].copy_from_slice(&segment.aborted.entries.to_be_bytes());
    bytes[56..60].copy_from_slice(&segment.aborted.crc.to_be_bytes());
    let crc = crc32c(&bytes[..60]);
    bytes[60..].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// An entry with its end; `None` when it is damaged.
fn decode(bytes: &[u8; ENTRY_BYTES]) -> Option<(i64, SealedSegment)> {
    let number = |i: usize| {
        let mut wide = [0; 8];
        wide.copy_from_slice(&bytes[i * 8..i * 8 + 8]);
        i64::from_be_bytes(wide)
    };
    let short = |at: usize| {
        let mut wide = [0; 4];
        wide.copy_from_slice(&bytes[at..at + 4]);
        u32::from_be_bytes(wide)
    };
    if short(60) != crc32c(&bytes[..60]) {
        return None;
    }
    let format = match bytes[48] {
        1 => Format::V1,
        2 => Format::V2,
        _ => return None,
    };
    let times = SegmentTimes {
        youngest: TimeEntry {
            timestamp_ms: number(3),
            offset: number(4),
        },
        first_ms: number(5),
    };
    let segment = SealedSegment {
        base_offset: number(0),
        size: u64::try_from(number(2)).ok()?,
        format,
        times: (bytes[49] == 1).then_some(times),
        aborted: AbortedFacts {
            entries: short(52),
            crc: short(56),
        },
    };
    let end = number(1);
    (end > segment.base_offset).then_some((end, segment))
}

/// Inserts an entry, and removes those that it replaces.
fn take(segments: &mut SealedSegments, end: i64, segment: SealedSegment) {
    let replaced = segments.range(segment.base_offset..end);
    let replaced: Vec<i64> = replaced.map(|(base, _)| *base).collect();
    for base in replaced {
        segments.remove(&base);
    }
    segments.insert(segment.base_offset, segment);
}

/// State of the manifest file.
#[derive(Debug, Default)]
pub(crate) struct Manifest {
    /// Number of entries; `None` when the file must be rewritten before entries can be appended.
    entries: Option<usize>,
}

impl Manifest {
    /// The manifest of a log without sealed segments. The file is created for the first one.
    pub(crate) fn empty() -> Self {
        Self { entries: Some(0) }
    }

    /// Whether entries can be appended.
    pub(crate) fn is_whole(&self) -> bool {
        self.entries.is_some()
    }

    /// Whether a file in this state has at least the entries that were written to `written`.
    pub(crate) fn has_entries_of(&self, written: &Self) -> bool {
        self.entries >= written.entries
    }

    /// Whether most entries are of segments that do not exist any more.
    pub(crate) fn is_mostly_leftovers(&self, segments: usize) -> bool {
        self.entries
            .is_some_and(|entries| entries > segments * 2 + SPARE_ENTRIES)
    }

    /// Opens the file to append entries. If it is missing or damaged, it is first written with `all`
    /// segments that should be in it already.
    pub(crate) fn open<I: Iterator<Item = SealedSegment>>(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        all: impl FnOnce() -> I,
    ) -> Result<OpenManifest<'_>> {
        if self.entries.is_none_or(|entries| entries == 0) {
            self.write(disk, dir, all())?;
        }
        let path = path(dir);
        let file = disk
            .open(&path, OpenMode::ReadWrite)
            .context("open", &path)?;
        Ok(OpenManifest {
            entries: self.entries.unwrap_or_default(),
            manifest: self,
            file,
            path,
        })
    }

    /// Rewrites the file with exactly these segments.
    pub(crate) fn write(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        segments: impl Iterator<Item = SealedSegment>,
    ) -> Result<()> {
        let mut bytes = MAGIC.to_vec();
        for segment in segments {
            bytes.extend_from_slice(&encode(i64::MAX, &segment));
        }
        let entries = (bytes.len() - MAGIC.len()) / ENTRY_BYTES;
        // After a failure either the old or the new file may be there, so nothing may be appended until a
        // later write succeeds.
        self.entries = None;
        replace_file_named(disk, &path(dir), &bytes)?;
        self.entries = Some(entries);
        Ok(())
    }
}

/// The manifest as read at the start.
#[derive(Debug, Default)]
pub(crate) struct Listed {
    pub(crate) manifest: Manifest,
    pub(crate) segments: SealedSegments,
}

impl Listed {
    /// Reads the manifest of a log. It is empty if the checkpoint is lost, or was written by a version
    /// without manifests.
    pub(crate) fn load(
        disk: &dyn Disk,
        dir: &Path,
        checkpoint: Option<Checkpoint>,
    ) -> Result<Self> {
        let mut listed = Self::default();
        if !checkpoint.is_some_and(|checkpoint| checkpoint.has_manifest) {
            return Ok(listed);
        }
        let path = path(dir);
        let bytes = match read_file(disk, &path, MAX_BYTES) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                listed.manifest = Manifest::empty();
                return Ok(listed);
            }
            Err(error) => return Err(error).context("read", &path),
        };
        let Some(body) = bytes.strip_prefix(MAGIC) else {
            return Ok(listed);
        };
        let (entries, rest) = body.as_chunks::<ENTRY_BYTES>();
        let mut sound = 0;
        for (end, segment) in entries.iter().map_while(decode) {
            take(&mut listed.segments, end, segment);
            sound += 1;
        }
        // A torn entry at the end is ignored, but entries behind it could not be read, so the file must be
        // rewritten first.
        let is_whole = sound == entries.len() && rest.is_empty();
        listed.manifest.entries = is_whole.then_some(sound);
        Ok(listed)
    }

    /// Drops entries whose segments need not exist, and returns those of the others whose file is missing
    /// or too short. `files` must be sorted by name.
    pub(crate) fn compare(&mut self, checkpoint: &Checkpoint, files: &[DirEntry]) -> Vec<Missing> {
        let mut missing = self.compare_entries(checkpoint, files);
        if missing.is_empty() {
            missing.extend(missing_start(checkpoint, files));
        }
        missing
    }

    fn compare_entries(&mut self, checkpoint: &Checkpoint, files: &[DirEntry]) -> Vec<Missing> {
        self.segments = expected(std::mem::take(&mut self.segments), checkpoint);
        let segments = self.segments.values();
        let missing: Vec<_> = segments
            .filter_map(|one| what_is_missing(one, files))
            .collect();
        if missing.is_empty() || self.manifest.is_whole() {
            return missing;
        }
        // The damaged part may be the entry of a compacted segment. Its originals would then seem to be missing,
        // and a flipped bit in this file would take a sound partition offline. If a segment really is missing,
        // reads notice it.
        tracing::warn!(
            event = "log_rebuilt",
            segment = missing[0].file,
            "the manifest is damaged and is rewritten: segments that were missing before are noticed only by reads"
        );
        self.segments.clear();
        Vec::new()
    }

    /// Replaces the entries in a range of offsets by that of a compacted segment, when a crash interrupted
    /// the swap and only the size of the segment is known.
    pub(crate) fn replace_unseen(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        range: Range<i64>,
        size: u64,
    ) -> Result<()> {
        let segment = SealedSegment {
            base_offset: range.start,
            size,
            format: Format::V2,
            times: None,
            aborted: AbortedFacts::UNKNOWN,
        };
        take(&mut self.segments, range.end, segment);
        let segments = self.segments.values().copied();
        self.manifest.write(disk, dir, segments)
    }
}

/// The open file, to append entries.
pub(crate) struct OpenManifest<'a> {
    manifest: &'a mut Manifest,
    entries: usize,
    file: Arc<dyn DiskFile>,
    path: PathBuf,
}

impl OpenManifest<'_> {
    /// Appends segments that were just sealed, in their order. The entries are on the disk when this
    /// returns.
    pub(crate) fn add_sealed(self, segments: &[SealedSegment]) -> Result<()> {
        let entries = segments.iter().map(|segment| encode(i64::MAX, segment));
        self.add(&entries.collect::<Vec<_>>())
    }

    /// Appends a segment that replaces all from its base offset to before `end`.
    pub(crate) fn add_compacted(self, end: i64, segment: &SealedSegment) -> Result<()> {
        self.add(&[encode(end, segment)])
    }

    fn add(self, entries: &[[u8; ENTRY_BYTES]]) -> Result<()> {
        // After a failure part of the entries may be in the file.
        self.manifest.entries = None;
        let position = (MAGIC.len() + self.entries * ENTRY_BYTES) as u64;
        self.file
            .write_all_at(&mut [IoSlice::new(entries.as_flattened())], position)
            .context("append to", &self.path)?;
        self.file.sync_data().context("sync", &self.path)?;
        self.manifest.entries = Some(self.entries + entries.len());
        Ok(())
    }
}

/// The segments that must exist: those before the recovery point's that are not completely below the log
/// start.
fn expected(mut segments: SealedSegments, checkpoint: &Checkpoint) -> SealedSegments {
    drop(segments.split_off(&checkpoint.segment));
    // The last segment with a base offset at or below the log start contains it, unless that is the
    // recovery point's segment.
    let start = checkpoint.log_start;
    let first = match segments.range(..=start).next_back() {
        Some((base, _)) if start < checkpoint.segment => *base,
        _ => start,
    };
    segments.split_off(&first)
}

/// Checks that a segment contains the log start. This detects the loss of the oldest segments together with their entries.
fn missing_start(checkpoint: &Checkpoint, files: &[DirEntry]) -> Option<Missing> {
    let mut segments = files.iter().filter(|it| it.name.ends_with(".log"));
    let first = segments.find_map(|it| parse_base_offset(&it.name))?;
    let (start, end) = (checkpoint.log_start, first.min(checkpoint.segment));
    (checkpoint.has_manifest && start < end).then(|| Missing {
        base_offset: start,
        file: log_file_name(start),
        position: 0,
        reason: format!(
            "the segments with offsets {start} to {} are missing",
            end - 1
        ),
    })
}

/// Checks that the file of a segment exists and is long enough.
fn what_is_missing(segment: &SealedSegment, files: &[DirEntry]) -> Option<Missing> {
    let file = log_file_name(segment.base_offset);
    let found = files.binary_search_by(|other| other.name.as_str().cmp(&file));
    let position = found.map_or(0, |at| files[at].len);
    let size = segment.size;
    let what = match found {
        Err(_) => "the file is missing",
        Ok(_) if position < size => "the file ends here",
        Ok(_) => return None,
    };
    Some(Missing {
        base_offset: segment.base_offset,
        file,
        position,
        reason: format!(
            "{what}; it had {size} bytes when it was sealed (`dlog log salvage` shows which records are missing, and can skip them)"
        ),
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::disk::SimDisk;

    const DIR: &str = "/d";

    fn sealed(base_offset: i64, size: u64) -> SealedSegment {
        SealedSegment {
            base_offset,
            size,
            format: Format::V2,
            times: Some(SegmentTimes {
                youngest: TimeEntry {
                    timestamp_ms: 1_000 + base_offset,
                    offset: base_offset + 3,
                },
                first_ms: -1,
            }),
            aborted: AbortedFacts { entries: 2, crc: 9 },
        }
    }

    fn checkpoint(segment: i64, log_start: i64) -> Checkpoint {
        Checkpoint {
            recovery_point: segment,
            segment,
            log_start,
            has_manifest: true,
            ..Checkpoint::default()
        }
    }

    /// A disk with the log's folder.
    fn folder() -> SimDisk {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new(DIR)).unwrap();
        disk
    }

    fn load(disk: &SimDisk) -> (Manifest, Vec<SealedSegment>) {
        let listed = Listed::load(disk, Path::new(DIR), Some(checkpoint(0, 0))).unwrap();
        (listed.manifest, listed.segments.into_values().collect())
    }

    fn add(manifest: &mut Manifest, disk: &SimDisk, segments: &[SealedSegment]) {
        let open = manifest
            .open(disk, Path::new(DIR), std::iter::empty)
            .unwrap();
        open.add_sealed(segments).unwrap();
    }

    #[test]
    fn entries_take_the_place_of_what_was_cut_or_compacted() {
        let disk = folder();
        let mut manifest = Manifest::empty();
        add(
            &mut manifest,
            &disk,
            &[sealed(0, 10), sealed(20, 11), sealed(40, 12)],
        );
        // The log was truncated in the second one, and went on.
        add(&mut manifest, &disk, &[sealed(20, 13), sealed(30, 14)]);
        let three = [sealed(0, 10), sealed(20, 13), sealed(30, 14)];
        assert_eq!(load(&disk).1, three);
        let open = manifest
            .open(&disk, Path::new(DIR), std::iter::empty)
            .unwrap();
        open.add_compacted(30, &sealed(0, 5)).unwrap();
        let (mut manifest, found) = load(&disk);
        assert_eq!(found, [sealed(0, 5), sealed(30, 14)]);
        assert!(manifest.is_whole() && !manifest.is_mostly_leftovers(2));
        manifest
            .write(&disk, Path::new(DIR), found.iter().copied())
            .unwrap();
        assert_eq!(load(&disk).1, found);
        assert_eq!(load(&disk).0.entries, Some(2));
    }

    #[test]
    fn every_damage_ends_the_list_before_it() {
        let disk = folder();
        let all = [sealed(0, 10), sealed(20, 11)];
        add(&mut Manifest::empty(), &disk, &all);
        let path = path(Path::new(DIR));
        let whole = disk.content(&path).unwrap();
        for i in 0..whole.len() {
            let mut cut = whole.clone();
            cut.truncate(i);
            let mut flipped = whole.clone();
            flipped[i] ^= 1;
            for bytes in [cut, flipped] {
                disk.set_content(&path, bytes);
                let (manifest, found) = load(&disk);
                let sound = i.saturating_sub(MAGIC.len()) / ENTRY_BYTES;
                assert_eq!(found, all[..sound], "byte {i}");
                let is_cut_between = i == MAGIC.len() + sound * ENTRY_BYTES;
                assert!(!manifest.is_whole() || is_cut_between, "byte {i}");
            }
        }
    }

    #[test]
    fn what_lies_between_log_start_and_recovery_point_must_be_there() {
        let of = |bases: &[i64]| -> SealedSegments {
            bases
                .iter()
                .map(|base| (*base, sealed(*base, 10)))
                .collect()
        };
        let all = of(&[0, 10, 20, 30]);
        let bases = |segment, log_start| -> Vec<i64> {
            let expected = expected(all.clone(), &checkpoint(segment, log_start));
            expected.into_keys().collect()
        };
        assert_eq!(bases(40, 0), [0, 10, 20, 30]);
        assert_eq!(bases(40, 10), [10, 20, 30]);
        assert_eq!(bases(40, 19), [10, 20, 30]);
        assert_eq!(bases(30, 19), [10, 20]);
        assert_eq!(bases(40, 40), [0_i64; 0]);
        assert_eq!(bases(0, 0), [0_i64; 0]);

        let file = |base: i64, len| DirEntry {
            name: log_file_name(base),
            len,
            is_dir: false,
        };
        let missing = |files: &[DirEntry]| -> Vec<(i64, u64)> {
            let segments = of(&[10, 20]);
            let found = segments
                .values()
                .filter_map(|one| what_is_missing(one, files));
            found.map(|one| (one.base_offset, one.position)).collect()
        };
        let files = [file(10, 10), file(20, 12), file(30, 0)];
        assert_eq!(missing(&files), []);
        assert_eq!(missing(&files[1..]), [(10, 0)]);
        assert_eq!(missing(&[file(10, 9), file(30, 0)]), [(10, 9), (20, 0)]);
    }
}
