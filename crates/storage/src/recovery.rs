//! Decides which files and records to keep after a crash.
//!
//! [`plan`] is pure: from the list of files and the checkpoint it decides which segments are trusted, where
//! scanning begins, and which files are leftovers. [`scan`] reads batches and verifies their checksums,
//! from the recovery point on to the end or the first damaged batch.
//!
//! The rule: before the recovery point every byte was synced, so damage there is an error, and nothing is
//! truncated. Behind it a damaged batch is most likely a torn write, and the log is truncated before it. It
//! may also be damage to records that were acknowledged since the last checkpoint, so the removed bytes,
//! later segments included, are saved to a file; see [`crate::salvage`]. Without a checkpoint the whole log
//! is scanned, and damage before the last segment is an error, because a torn write can only be at the end.

use std::collections::BTreeSet;

use crate::checkpoint::{Checkpoint, Found};
use crate::disk::DirEntry;
use crate::epoch_check::EpochCheck;
use crate::error::{IoContext, Result};
use crate::page_cache;
use crate::replay::Replay;
use crate::segment::{IndexBuilder, Segment, parse_base_offset};
use crate::walk::{Depth, Step};

/// A segment file that was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FoundSegment {
    pub(crate) base_offset: i64,
    pub(crate) len: u64,
    /// Whether it has an index of aborted transactions.
    pub(crate) has_aborted: bool,
}

/// The plan for the files of a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Segments to keep, ascending. Those before `scan_from` are trusted and not scanned.
    pub(crate) segments: Vec<FoundSegment>,
    /// Index into `segments` of the first one to scan, and the position where scanning begins.
    pub(crate) scan_from: usize,
    pub(crate) scan_position: u64,
    /// Files that interrupted rolls, deletes and replacements left behind.
    pub(crate) leftovers: Vec<String>,
    /// Offsets of the valid producer snapshots.
    pub(crate) snapshots: Vec<i64>,
    /// Segment files below the log start.
    pub(crate) expired: Vec<FoundSegment>,
}

/// Why the folder cannot be opened without help.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unrecoverable {
    /// File name.
    pub(crate) file: String,
    pub(crate) position: u64,
    pub(crate) reason: String,
}

/// Decides what to keep of the files in a folder.
pub(crate) fn plan(files: &[DirEntry], found: Found) -> Result<Plan, Unrecoverable> {
    let checkpoint = match found {
        Found::Whole(checkpoint) => Some(checkpoint),
        Found::Missing | Found::Unreadable => None,
    };
    let (segments, leftovers) = sort_files(files, checkpoint);
    let first_kept = checkpoint.map_or(0, |checkpoint| first_kept(&segments, &checkpoint));
    let (expired, kept) = segments.split_at(first_kept);
    let (scan_from, scan_position) = match checkpoint {
        Some(checkpoint) => scan_start(kept, &checkpoint)?,
        // Nothing is known to be on the disk, so everything is scanned. `Recovery::recover` then refuses
        // damage before the last segment.
        None => (0, 0),
    };
    Ok(Plan {
        segments: kept.to_vec(),
        scan_from,
        scan_position,
        leftovers,
        snapshots: snapshots(files, checkpoint).collect(),
        expired: expired.to_vec(),
    })
}

/// Index of the first segment that is not completely below the log start. The segment of the recovery point
/// is always kept, because the scan starts in it.
fn first_kept(segments: &[FoundSegment], checkpoint: &Checkpoint) -> usize {
    segments
        .iter()
        .zip(segments.iter().skip(1))
        .take_while(|(segment, next)| {
            next.base_offset <= checkpoint.log_start && segment.base_offset < checkpoint.segment
        })
        .count()
}

fn scan_start(
    segments: &[FoundSegment],
    checkpoint: &Checkpoint,
) -> Result<(usize, u64), Unrecoverable> {
    let refuse = |position, reason: String| {
        Err(Unrecoverable {
            file: crate::segment::log_file_name(checkpoint.segment),
            position,
            reason,
        })
    };
    let Some(i) = segments
        .iter()
        .position(|segment| segment.base_offset == checkpoint.segment)
    else {
        return refuse(
            0,
            format!(
                "the segment that holds the recovery point {} is missing",
                checkpoint.recovery_point
            ),
        );
    };
    if segments[i].len < checkpoint.position {
        return refuse(
            segments[i].len,
            format!(
                "the file has {} bytes, but {} were on the disk at the last checkpoint",
                segments[i].len, checkpoint.position
            ),
        );
    }
    Ok((i, checkpoint.position))
}

/// Separates the segments from the leftovers.
fn sort_files(
    files: &[DirEntry],
    checkpoint: Option<Checkpoint>,
) -> (Vec<FoundSegment>, Vec<String>) {
    let mut segments: Vec<_> = files
        .iter()
        .filter(|file| !file.is_dir && file.name.ends_with(".log"))
        .filter_map(|file| {
            let base_offset = parse_base_offset(&file.name)?;
            let index = crate::segment::aborted_file_name(base_offset);
            // The list is sorted by name.
            let has_aborted = files
                .binary_search_by(|other| other.name.as_str().cmp(&index))
                .is_ok();
            Some(FoundSegment {
                base_offset,
                len: file.len,
                has_aborted,
            })
        })
        .collect();
    segments.sort_by_key(|segment| segment.base_offset);
    let mut bases: BTreeSet<i64> = BTreeSet::new();
    bases.extend(segments.iter().map(|segment| segment.base_offset));
    let snapshots: Vec<i64> = snapshots(files, checkpoint).collect();
    let leftovers = files
        .iter()
        .filter(|file| !file.is_dir)
        .filter(
            |file| match file.name.rsplit_once('.').map(|(_, extension)| extension) {
                Some("tmp" | "deleted" | "cleaned") => true,
                Some("index" | "timeindex" | "txnindex" | "gapindex") => {
                    parse_base_offset(&file.name).is_some_and(|base| !bases.contains(&base))
                }
                Some("snapshot") => {
                    parse_base_offset(&file.name).is_some_and(|offset| !snapshots.contains(&offset))
                }
                _ => false,
            },
        )
        .map(|file| file.name.clone())
        .collect();
    (segments, leftovers)
}

/// The offsets of the valid producer snapshots. Those behind the recovery point are not: the records that
/// they describe may be truncated, and others written in their place.
fn snapshots(files: &[DirEntry], checkpoint: Option<Checkpoint>) -> impl Iterator<Item = i64> {
    let holds = move |offset: &i64| {
        checkpoint.is_some_and(|checkpoint| {
            *offset <= checkpoint.recovery_point || checkpoint.snapshot == Some(*offset)
        })
    };
    files
        .iter()
        .filter(|file| !file.is_dir && file.name.ends_with(".snapshot"))
        .filter_map(|file| parse_base_offset(&file.name))
        .filter(holds)
}

/// The result of scanning a segment.
pub(crate) struct Scanned {
    pub(crate) next_offset: i64,
    pub(crate) position: u64,
    pub(crate) index: IndexBuilder,
    /// Why the scan stopped before the end of the file.
    pub(crate) damage: Option<String>,
}

/// Scans a segment from `position` on, verifies checksums, and rebuilds the index and the state in
/// `replay`. Offsets must be contiguous unless the segment begins before `holes_before`.
pub(crate) fn scan(
    segment: &Segment,
    holes_before: i64,
    position: u64,
    next_offset: i64,
    index: IndexBuilder,
    replay: &mut Replay,
    epochs: &mut EpochCheck,
) -> Result<Scanned> {
    let contiguous = segment.base_offset() >= holes_before;
    let file = segment.file()?;
    let len = file.len().context("measure", segment.path())?;
    page_cache::reconcile(&*file, position..len);
    // Later entries may be those of batches that a truncation has removed.
    segment.truncate_gaps(position);
    let mut walker = segment
        .walker_over(file, Depth::Checksum, position..len, next_offset)
        .contiguous(contiguous);
    let mut scanned = Scanned {
        next_offset,
        position,
        index,
        damage: None,
    };
    loop {
        match walker.step().context("read", segment.path())? {
            Step::Frame(frame) => {
                scanned.index.add(&frame);
                if let Some(header) = frame
                    .batch
                    .filter(|it| it.base_offset <= holes_before && !contiguous)
                {
                    segment.index_gap(frame.position, &header);
                }
                epochs.add(segment.base_offset(), &frame);
                let aborted = replay
                    .take(segment.base_offset(), &mut walker, &frame)
                    .context("read", segment.path())?;
                if let Some(transaction) = aborted {
                    segment.note_aborted(&transaction);
                }
            }
            Step::End => break,
            Step::Bad { reason } => {
                scanned.damage = Some(reason);
                break;
            }
        }
        scanned.position = walker.position();
        scanned.next_offset = walker.next_offset();
    }
    Ok(scanned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str, len: u64) -> DirEntry {
        DirEntry {
            name: name.to_owned(),
            len,
            is_dir: false,
        }
    }

    fn log(base: i64, len: u64) -> DirEntry {
        file(&format!("{base:020}.log"), len)
    }

    fn checkpoint(segment: i64, position: u64, log_start: i64) -> Found {
        Found::Whole(Checkpoint {
            recovery_point: segment + 1,
            segment,
            position,
            log_start,
            clean: false,
            ..Checkpoint::default()
        })
    }

    #[test]
    fn reads_from_the_recovery_point_on() {
        let files = [log(0, 100), log(10, 100), log(20, 50)];
        let plan = plan(&files, checkpoint(10, 60, 0)).unwrap();
        assert_eq!(
            (plan.segments.len(), plan.scan_from, plan.scan_position),
            (3, 1, 60)
        );
        assert!(plan.expired.is_empty() && plan.leftovers.is_empty());
    }

    #[test]
    fn drops_what_is_below_the_log_start() {
        let files = [log(0, 100), log(10, 100), log(20, 50)];
        let plan = plan(&files, checkpoint(20, 50, 10)).unwrap();
        assert_eq!(
            plan.expired,
            [FoundSegment {
                base_offset: 0,
                len: 100,
                has_aborted: false,
            }]
        );
        assert_eq!((plan.segments.len(), plan.scan_from), (2, 1));
    }

    #[test]
    fn refuses_what_was_synced_and_is_gone() {
        assert!(
            plan(&[log(0, 100)], checkpoint(0, 101, 0))
                .unwrap_err()
                .reason
                .contains("101")
        );
        assert!(
            plan(&[log(0, 100)], checkpoint(10, 0, 0))
                .unwrap_err()
                .reason
                .contains("missing")
        );
    }

    #[test]
    fn names_leftovers() {
        let files = [
            log(0, 1),
            file("00000000000000000007.index", 8),
            file("checkpoint.tmp", 1),
            file("notes.txt", 1),
        ];
        let plan = plan(&files, Found::Missing).unwrap();
        assert_eq!(
            plan.leftovers,
            ["00000000000000000007.index", "checkpoint.tmp"]
        );
    }
}
