//! Tools for a log's folder while no process has it open: verify, dump, mend, repair the indexes, convert
//! v1 segments to v2.
//!
//! Tools that only read need no lock. The others lock the folder, and the data folder around it as a broker does, so
//! that they refuse a log that is in use.
//!
//! [`verify`], [`dump`] and [`losses`] read only the folder of the log. A [`JournalReader`] adds the records in its journal.

mod convert;
mod listed;
mod mend;
mod output;
mod salvage;
mod transactions;
mod view;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use convert::{ConvertReport, convert, convert_on};
pub use mend::{Behind, Loss, Mended, accept_incomplete, losses, mend, mend_on};
pub use salvage::{salvage, salvage_files, salvage_on};
pub use transactions::aborted_transactions;
pub use view::{JournalReader, LogView};

pub use crate::journal::JournalProblem;

use crate::checkpoint::{self, Found};
use crate::compaction::swap;
use crate::config::{Format, LogConfig};
use crate::disk::{DirLock, Disk, OpenMode, RealDisk, parent_of, sync_dir};
use crate::env::lock_dir;
use crate::error::{IoContext, Result, StorageError};
use crate::index::IndexPaths;
use crate::manifest::{Listed, Missing};
use crate::record::BatchHeader;
use crate::replay::Replay;
use crate::segment::{IndexBuilder, Segment, detect_segment_format};
use crate::walk::{Depth, Frame, Step, Walker};

/// The findings of [`verify`] for one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentReport {
    /// The file.
    pub path: PathBuf,
    /// Bytes of sound frames.
    pub bytes: u64,
    /// Number of batches (v2) or messages (v1).
    pub frames: u64,
    /// Number of records.
    pub records: u64,
    /// First offset, and the offset behind the last.
    pub offsets: (i64, i64),
    /// Number of offsets that compaction removed, between batches and before the first one.
    pub missing_offsets: u64,
    /// Number of zeros behind the last frame.
    pub zero_bytes: u64,
    /// Where frames stop being sound, and why.
    pub damage: Option<(u64, String)>,
    /// Transactions that were aborted by markers in this segment.
    pub aborted: u64,
    /// The fault in the index of aborted transactions. It is harmless, because the index is rebuilt
    /// when it is needed, and normal after a crash, for markers since the last checkpoint.
    pub index_fault: Option<String>,
}

impl SegmentReport {
    /// The report of a segment before it is read.
    fn empty(path: PathBuf, base_offset: i64) -> Self {
        Self {
            path,
            bytes: 0,
            frames: 0,
            records: 0,
            offsets: (base_offset, base_offset),
            missing_offsets: 0,
            zero_bytes: 0,
            damage: None,
            aborted: 0,
            index_fault: None,
        }
    }
}

/// A frame as [`dump`] shows it.
#[derive(Clone, Debug)]
pub struct DumpedFrame {
    /// The segment file.
    pub path: PathBuf,
    /// Byte position in it.
    pub position: u64,
    /// Size in bytes.
    pub bytes: u64,
    /// First and last offset.
    pub offsets: (i64, i64),
    /// Largest timestamp, Unix ms.
    pub max_timestamp_ms: i64,
    /// The header of a v2 batch; `None` for a v1 message.
    pub header: Option<BatchHeader>,
    /// The frame itself.
    pub content: bytes::Bytes,
    /// Whether the checksum is right.
    pub sound: bool,
}

/// Whether a folder is that of a log: it has segments, or still the checkpoint of those that it had.
///
/// # Errors
/// An I/O error.
pub fn is_log(dir: &Path) -> Result<bool> {
    let files = RealDisk.list(dir).context("list", dir)?;
    let mut names = files.iter().map(|file| &*file.name);
    Ok(names.any(|name| name.ends_with(".log") || name == checkpoint::FILE_NAME))
}

/// Whether the checkpoint of a log has a stream id. Then its newest records may be only in the [journal](crate::Journal), and the
/// tools that change the log refuse it until [`Journal::detach_log`](crate::Journal::detach_log).
///
/// # Errors
/// An I/O error.
pub fn needs_journal(dir: &Path) -> Result<bool> {
    needs_journal_on(&RealDisk, dir)
}

/// The offsets of a log whose records are offloaded, so that its folder lacks them.
///
/// # Errors
/// An I/O error.
pub fn offloaded(dir: &Path) -> Result<Option<Range<i64>>> {
    let found = checkpoint::read_with_stream(&RealDisk, dir)?.0.whole();
    Ok(found.and_then(|it| Some(it.offloaded?.start..it.log_start)))
}

/// Removes the stream id from the checkpoint of a log, and so gives up the records that only its journal has. The caller has locked
/// the data folder.
///
/// # Errors
/// An I/O error.
pub fn give_up_journal(dir: &Path) -> Result<()> {
    checkpoint::remove_stream(&RealDisk, dir)
}

fn needs_journal_on(disk: &dyn Disk, dir: &Path) -> Result<bool> {
    Ok(checkpoint::read_with_stream(disk, dir)?.1.is_some())
}

/// The segment files of a log's folder, ascending; or one file, if `path` is that of a segment.
fn segments_of(disk: &Arc<dyn Disk>, path: &Path) -> Result<Vec<Segment>> {
    let (dir, only) = if is_one_segment(path) {
        (parent_of(path), path.file_name())
    } else {
        (path, None)
    };
    let mut segments = Vec::new();
    let files = disk.list(dir).context("list", dir)?;
    let holes_before = holes_before(&**disk, path)?;
    // After an interrupted compaction, this returns the valid segments, with their present names.
    for (name, base_offset, len) in swap::settled_segments(&files) {
        if only.is_some_and(|only| only != name.as_str()) {
            continue;
        }
        let path = dir.join(&name);
        let handle = disk.open(&path, OpenMode::Read).context("open", &path)?;
        let format =
            detect_segment_format(&*handle, base_offset, Format::V2).context("read", &path)?;
        let interval = LogConfig::default().index_interval_bytes;
        let segment = Segment::existing(disk, path, base_offset, format, len, interval);
        segments.push(segment.with_holes_before(holes_before));
    }
    // A log that has lost all of them still says what it had.
    let was_log = only.is_none() && files.iter().any(|file| file.name == checkpoint::FILE_NAME);
    if segments.is_empty() && !was_log {
        return Err(StorageError::io(
            "find segments in",
            path,
            std::io::ErrorKind::NotFound.into(),
        ));
    }
    Ok(segments)
}

/// Finishes an interrupted compaction. The caller has locked the folder.
fn finish_compaction(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let files = disk.list(dir).context("list", dir)?;
    let stored = checkpoint::read(disk, dir)?.whole();
    let mut listed = Listed::load(disk, dir, stored)?;
    swap::finish_pending(disk, dir, &files, &mut listed).map(|_| ())
}

/// Bytes of all segment files of a folder.
///
/// # Errors
/// An I/O error, or `NotFound` when there is no segment.
pub fn total_bytes(path: &Path) -> Result<u64> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    Ok(segments_of(&disk, path)?.iter().map(Segment::size).sum())
}

/// Reads all frames of a folder (or one segment file) and verifies their checksums. `progress` is called
/// with the number of bytes read since the last call.
///
/// # Errors
/// An I/O error; damage is part of the reports.
pub fn verify(path: &Path, progress: impl FnMut(u64)) -> Result<Vec<SegmentReport>> {
    LogView::without_journal(path).verify(progress)
}

fn verify_view(view: &LogView, mut progress: impl FnMut(u64)) -> Result<Vec<SegmentReport>> {
    let (disk, path) = (view.preview.disk.clone(), view.path.as_path());
    let mut reports: Vec<SegmentReport> = Vec::new();
    let holes_before = holes_before(&*disk, path)?;
    let mut replay = Replay::default();
    let segments = segments_of(&disk, path)?;
    for segment in &segments {
        let mut report = verify_segment(view, segment, holes_before, &mut replay, &mut progress)?;
        report.aborted = u64::from(segment.aborted_facts().entries);
        // With a single segment, transactions that began before it are unknown.
        if segments.len() > 1 || !path.is_file() {
            let expected = segment.all_aborted();
            report.index_fault = transactions::fault(&*disk, segment, &expected);
        }
        reports.push(report);
    }
    if !is_one_segment(path) {
        for missing in listed::missing(&*disk, path)? {
            note_missing(&mut reports, path.join(&missing.file), missing);
        }
    }
    check_sequence(&mut reports, holes_before);
    Ok(reports)
}

/// Checks that each segment begins where the previous one ends, unless that one is damaged.
fn check_sequence(reports: &mut [SegmentReport], holes_before: i64) {
    for at in 1..reports.len() {
        let (before, rest) = reports.split_at_mut(at);
        let (before, report) = (&before[at - 1], &mut rest[0]);
        if before.damage.is_some() {
            continue;
        }
        let (expected, found) = (before.offsets.1, report.offsets.0);
        match hole(expected, found, holes_before) {
            Some(missing) => report.missing_offsets += missing,
            None => report.damage = Some((0, jump(expected, found))),
        }
    }
}

/// Adds to the reports that a segment, or its end, is missing.
fn note_missing(reports: &mut Vec<SegmentReport>, path: PathBuf, missing: Missing) {
    let damage = Some((missing.position, missing.reason));
    let at = reports.partition_point(|report| report.offsets.0 < missing.base_offset);
    match reports.get_mut(at) {
        Some(report) if report.path == path => {
            report.damage = report.damage.take().or(damage);
        }
        _ => {
            let mut report = SegmentReport::empty(path, missing.base_offset);
            report.damage = damage;
            reports.insert(at, report);
        }
    }
}

/// Whether a path names a segment, not the folder of a log.
fn is_one_segment(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension == "log" || extension == "swap")
}

/// The offset before which compaction may have removed records.
fn holes_before(disk: &dyn Disk, path: &Path) -> Result<i64> {
    let dir = if is_one_segment(path) {
        parent_of(path)
    } else {
        path
    };
    Ok(match checkpoint::read(disk, dir)? {
        Found::Whole(checkpoint) => checkpoint.holes_before,
        Found::Missing | Found::Unreadable => 0,
    })
}

/// The number of offsets that compaction removed between `expected` and `found`; `None` when the gap has
/// another cause.
fn hole(expected: i64, found: i64, holes_before: i64) -> Option<u64> {
    (found == expected || (expected..=holes_before).contains(&found))
        .then(|| (found - expected).cast_unsigned())
}

/// The checksum does not cover offsets, so the only check is that each follows the one before.
fn jump(expected: i64, found: i64) -> String {
    format!(
        "found offset {found} in place of {expected}: records are missing, or an offset was changed"
    )
}

fn verify_segment(
    view: &LogView,
    segment: &Segment,
    holes_before: i64,
    replay: &mut Replay,
    progress: &mut impl FnMut(u64),
) -> Result<SegmentReport> {
    let (path, len) = (segment.path(), segment.size());
    let mut walker = segment.walker_over(
        segment.file()?,
        Depth::Checksum,
        0..len,
        segment.base_offset(),
    );
    let mut report = SegmentReport::empty(path.to_path_buf(), segment.base_offset());
    loop {
        let expected = walker.next_offset();
        match walker.step().context("read", path)? {
            Step::Frame(frame) => {
                let Some(missing) = hole(expected, frame.base_offset, holes_before) else {
                    report.damage = Some((frame.position, jump(expected, frame.base_offset)));
                    report.offsets.1 = expected;
                    progress(len - report.bytes);
                    return Ok(report);
                };
                report.missing_offsets += missing;
                note_aborted(segment, replay, &mut walker, &frame)?;
                report.frames += 1;
                report.records += frame
                    .batch
                    .as_ref()
                    .map_or(1, |header| header.record_count.max(0) as u64);
                report.bytes = frame.end();
                progress(frame.len);
            }
            Step::End => {
                report.zero_bytes = len - walker.position();
                break;
            }
            // If a segment follows, `check_sequence` reports the missing offsets.
            Step::Bad { .. }
                if view.is_unfinished_append(segment, walker.position(), expected)? =>
            {
                break;
            }
            Step::Bad { reason } => {
                report.damage = Some((walker.position(), reason));
                break;
            }
        }
    }
    progress(len - report.bytes);
    report.offsets.1 = walker.next_offset();
    Ok(report)
}

/// Counts the transaction that a frame aborts.
fn note_aborted(
    segment: &Segment,
    replay: &mut Replay,
    walker: &mut Walker,
    frame: &Frame,
) -> Result<()> {
    let taken = replay.take(segment.base_offset(), walker, frame);
    if let Some(transaction) = taken.context("read", segment.path())? {
        segment.note_aborted(&transaction);
    }
    Ok(())
}

/// Calls `show` with the frames from offset `from` on, until it returns false.
///
/// # Errors
/// An I/O error, or [`StorageError::Damaged`] where a frame cannot even be delimited.
pub fn dump(path: &Path, from: i64, show: impl FnMut(DumpedFrame) -> bool) -> Result<()> {
    LogView::without_journal(path).dump(from, show)
}

fn dump_view(view: &LogView, from: i64, mut show: impl FnMut(DumpedFrame) -> bool) -> Result<()> {
    let mut segments = segments_of(&view.preview.disk, &view.path)?
        .into_iter()
        .peekable();
    while let Some(segment) = segments.next() {
        let is_last = segments.peek().is_none();
        let mut walker = segment.walker(0)?;
        loop {
            let (position, next_offset) = (walker.position(), walker.next_offset());
            let is_unfinished = || view.is_unfinished_append(&segment, position, next_offset);
            match walker.step().context("read", segment.path())? {
                Step::Frame(frame) if frame.last_offset < from => {}
                Step::Frame(frame) => {
                    let frame = dumped(&segment, &mut walker, &frame)?;
                    if (!frame.sound && is_last && is_unfinished()?) || !show(frame) {
                        return Ok(());
                    }
                }
                Step::End => break,
                Step::Bad { .. } if is_last && is_unfinished()? => break,
                Step::Bad { reason } => return Err(segment.damaged(walker.position(), reason)),
            }
        }
    }
    Ok(())
}

fn dumped(segment: &Segment, walker: &mut Walker, frame: &Frame) -> Result<DumpedFrame> {
    let content = walker.frame_bytes(frame).context("read", segment.path())?;
    let content = bytes::Bytes::copy_from_slice(content);
    Ok(DumpedFrame {
        path: segment.path().to_path_buf(),
        position: frame.position,
        bytes: frame.len,
        offsets: (frame.base_offset, frame.last_offset),
        max_timestamp_ms: frame.max_timestamp_ms,
        header: frame.batch,
        sound: frame.checksum_holds(&content),
        content,
    })
}

/// Takes the exclusive right to a log: to its folder, and to the data folder around it, if there is one. A broker
/// locks that one alone; the log of its metadata is one folder deeper than the others.
///
/// # Errors
/// [`StorageError::Locked`] while the log is open.
fn lock_log(disk: &dyn Disk, dir: &Path) -> Result<Vec<Box<dyn DirLock>>> {
    let mut locks = vec![lock_dir(disk, dir)?];
    // Not `parent`, which knows nothing of `.` and of links.
    for around in ["..", "../.."] {
        let lock = dir.join(around).join(crate::disk::LOCK_FILE);
        match disk.open(&lock, OpenMode::Read) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(error) => return Err(StorageError::io("open", &lock, error)),
        }
        let taken = disk.try_lock(&lock).context("lock", &lock)?;
        locks.push(taken.ok_or_else(|| StorageError::Locked {
            dir: dir.to_path_buf(),
        })?);
    }
    if needs_journal_on(disk, dir)? {
        return Err(checkpoint::needs_journal(dir));
    }
    Ok(locks)
}

/// Rebuilds the indexes of all segments; returns the number of segments.
///
/// # Errors
/// [`StorageError::Locked`] while the log is open, [`StorageError::Damaged`] (also when a segment is missing;
/// the indexes of the others are made all the same), or an I/O error.
pub fn repair_index(
    dir: &Path,
    index_interval_bytes: u32,
    mut progress: impl FnMut(u64),
) -> Result<usize> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let _lock = lock_log(&*disk, dir)?;
    finish_compaction(&*disk, dir)?;
    let segments = segments_of(&disk, dir)?;
    let mut replay = Replay::default();
    for segment in &segments {
        let base = segment.base_offset();
        let mut builder = IndexBuilder::new(base, index_interval_bytes);
        let mut walker = segment.walker(0)?;
        loop {
            match walker.step().context("read", segment.path())? {
                Step::Frame(frame) => {
                    builder.add(&frame);
                    note_aborted(segment, &mut replay, &mut walker, &frame)?;
                    progress(frame.len);
                }
                Step::End => break,
                Step::Bad { reason } => return Err(segment.damaged(walker.position(), reason)),
            }
        }
        builder
            .finish()
            .store(&*disk, &IndexPaths::of(segment.path()))?;
        // Also without aborted transactions: a wrong file must be removed.
        segment.suspect_aborted_file();
        segment.store_aborted()?;
    }
    sync_dir(&*disk, dir)?;
    if let Some(first) = listed::missing(&*disk, dir)?.into_iter().next() {
        return Err(first.into_error(dir));
    }
    Ok(segments.len())
}
