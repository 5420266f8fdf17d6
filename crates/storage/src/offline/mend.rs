//! Makes a log whole whose segments are damaged, shortened or missing, without the records that are lost.
//!
//! Batches without records take the place of the lost ones, as compaction leaves them: readers pass over them, and no later
//! record gets an offset that an acknowledged one had. Lost end markers of transactions are written again. Only what was known to
//! be on the disk is mended. What was written after the recovery point belongs to the next open, which recovers it.
//!
//! Invariants: the removed bytes are in a salvage file, and durable, before a segment is replaced; a segment is replaced
//! as compaction replaces one, so a crash leaves either the old one or the new one.

mod endings;
mod survey;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::convert::write_batches;
use super::output::Output;
use super::{finish_compaction, lock_log, segments_of};
use crate::compaction::swap::{self, Swap};
use crate::config::Format;
use crate::disk::{Disk, OpenMode, RealDisk, open_dir, read_exact_at};
use crate::error::{IoContext, Result};
use crate::integrity::completeness;
use crate::record::control::EndTxnMarker;
use crate::record::{BatchBuilder, Compression, patch_base_offset_and_epoch};
use crate::salvage::{self, Cut, CutFrom};
use crate::segment::{Segment, log_file_name};
use endings::Ending;
use survey::{Gap, Last, Part, Survey};

/// Bytes that are copied at once.
const COPY_BYTES: u64 = 1 << 20;

/// Records that are lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The segment file.
    pub path: PathBuf,
    /// Where in it the lost bytes begin.
    pub position: u64,
    /// How many bytes are removed.
    pub bytes: u64,
    /// The lost offsets.
    pub offsets: Range<i64>,
    /// The damage.
    pub reason: String,
}

/// The treatment of the records after a damaged place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behind {
    /// Those that are sound stay.
    Keep,
    /// They are given up, too: the log is what it was before the first damaged record.
    Remove,
}

/// The result of [`mend`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mended {
    /// The offsets that the log has lost.
    pub losses: Vec<Loss>,
    /// The file with the bytes that were removed, if there were any.
    pub kept: Option<PathBuf>,
}

/// The records that [`mend`] would give up. Changes nothing.
///
/// # Errors
/// An I/O error, or [`crate::StorageError::Damaged`] for damage that cannot be mended.
pub fn losses(dir: &Path, behind: Behind, progress: impl FnMut(u64)) -> Result<Vec<Loss>> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    losses_on(&disk, dir, behind, progress)
}

pub(super) fn losses_on(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    behind: Behind,
    progress: impl FnMut(u64),
) -> Result<Vec<Loss>> {
    let surveys = survey::log(disk, dir, behind, progress)?;
    Ok(surveys.into_iter().flat_map(|one| one.losses).collect())
}

/// Gives the damaged records up, so that the log can be opened and read without them.
///
/// # Errors
/// [`crate::StorageError::Locked`] while the log is open, [`crate::StorageError::Damaged`] for damage that cannot be mended, or
/// an I/O error, also when there is no room for the removed bytes.
pub fn mend(dir: &Path, behind: Behind, now_ms: i64) -> Result<Mended> {
    mend_on(&(Arc::new(RealDisk) as Arc<dyn Disk>), dir, behind, now_ms)
}

/// As [`mend`], on a given file system.
///
/// # Errors
/// As [`mend`].
pub fn mend_on(disk: &Arc<dyn Disk>, dir: &Path, behind: Behind, now_ms: i64) -> Result<Mended> {
    let _lock = lock_log(&**disk, dir)?;
    finish_compaction(&**disk, dir)?;
    let mut surveys = survey::log(disk, dir, behind, |_| {})?;
    surveys.retain(|one| !one.losses.is_empty());
    let Some(first) = surveys.first() else {
        return Ok(Mended::default());
    };
    let from = CutFrom {
        disk: &**disk,
        dir,
        offset: first.losses[0].offsets.start,
        reason: &first.losses[0].reason.clone(),
        now_ms,
    };
    let kept = set_aside(disk, &from, &surveys)?;
    if behind == Behind::Remove {
        // After a crash, the first damage must still be there, and with it all that has to go.
        surveys.reverse();
    }
    // Otherwise from the start on: what the indexes of later segments say of transactions is needed until those before
    // them are whole.
    for survey in &surveys {
        replace(disk, dir, survey)?;
    }
    surveys.sort_by_key(|survey| survey.base_offset);
    Ok(Mended {
        losses: surveys.into_iter().flat_map(|one| one.losses).collect(),
        kept,
    })
}

/// Lets a replica open although it cannot prove that it has all its segments. It can then lead, and its followers delete the
/// records that precede its first segment. Without this call, it waits to be copied from an in-sync replica.
///
/// # Errors
/// [`crate::StorageError::Locked`] while the log is open, or an I/O error.
pub fn accept_incomplete(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let _lock = lock_log(disk, dir)?;
    completeness::accept(disk, dir)
}

/// Saves the bytes that will be removed.
fn set_aside(
    disk: &Arc<dyn Disk>,
    from: &CutFrom<'_>,
    surveys: &[Survey],
) -> Result<Option<PathBuf>> {
    let mut cuts = Vec::new();
    for survey in surveys {
        for loss in survey.losses.iter().filter(|loss| loss.bytes > 0) {
            cuts.push(Cut {
                file: disk
                    .open(&loss.path, OpenMode::Read)
                    .context("open", &loss.path)?,
                segment: survey.base_offset,
                format: survey.format.unwrap_or_default(),
                position: loss.position,
                end: loss.position + loss.bytes,
                next_offset: loss.offsets.start,
            });
        }
    }
    match cuts.is_empty() {
        true => Ok(None),
        false => salvage::set_aside(from, &cuts).map(Some),
    }
}

/// Writes a segment without what is lost, and puts it in the place of the old one.
fn replace(disk: &Arc<dyn Disk>, dir: &Path, survey: &Survey) -> Result<()> {
    let base = survey.base_offset;
    let path = dir.join(log_file_name(base));
    let source = match survey.format {
        Some(_) => segments_of(disk, &path)?.pop(),
        None => None,
    };
    let mut output = Output::create(&**disk, dir.join(Swap::cleaned_name(base)))?;
    for part in &survey.parts {
        match (part, &source) {
            (Part::Sound(range), Some(source)) => copy(source, range.clone(), &mut output)?,
            (Part::Sound(_), None) => {}
            (Part::Lost(gap), _) => fill(gap, &mut output)?,
        }
    }
    output.finish()?;
    let folder = open_dir(&**disk, dir)?;
    let swap = Swap {
        base,
        end: survey.next_base.unwrap_or(base + 1),
    };
    swap::commit(&**disk, &*folder, dir, swap)?;
    finish_compaction(&**disk, dir)
}

fn copy(source: &Segment, range: Range<u64>, output: &mut Output) -> Result<()> {
    if source.format() == Format::V1 {
        // Only the part before the first damage is sound. The original format has no way to leave offsets out.
        return write_batches(source, range.end, Compression::Lz4, output, |_| {}).map(|_| ());
    }
    let file = source.file()?;
    let mut position = range.start;
    let mut chunk = Vec::new();
    while position < range.end {
        chunk.resize(COPY_BYTES.min(range.end - position) as usize, 0);
        read_exact_at(&*file, &mut chunk, position).context("read", source.path())?;
        output.append(&chunk)?;
        position += chunk.len() as u64;
    }
    Ok(())
}

/// Writes batches without records at lost offsets, and between them the end markers that are known to have been there.
fn fill(gap: &Gap, output: &mut Output) -> Result<()> {
    let mut next = gap.offsets.start;
    for ending in &gap.endings {
        output.append(&without_records(next..ending.offset, gap.like)?)?;
        output.append(&marker(ending, gap.like)?)?;
        next = ending.offset + 1;
    }
    output.append(&without_records(next..gap.offsets.end, gap.like)?)
}

fn without_records(offsets: Range<i64>, like: Last) -> Result<Bytes> {
    if offsets.is_empty() {
        return Ok(Bytes::new());
    }
    // The offsets of a segment have 31 bits, so this is exact.
    let last_delta = i32::try_from(offsets.end - offsets.start - 1).unwrap_or(i32::MAX);
    let batch = BatchBuilder::new()
        .base_offset(offsets.start)
        .leader_epoch(like.leader_epoch)
        .max_timestamp(like.max_timestamp_ms)
        .last_offset_delta(last_delta);
    Ok(batch.build()?)
}

fn marker(ending: &Ending, like: Last) -> Result<Vec<u8>> {
    let marker = EndTxnMarker {
        committed: ending.committed,
        // The real epoch is lost. The lowest one fences no coordinator.
        coordinator_epoch: 0,
    };
    let (id, epoch) = (ending.producer_id, ending.producer_epoch);
    let mut batch = marker.to_batch(id, epoch, like.max_timestamp_ms)?.to_vec();
    if let Some(head) = batch.first_chunk_mut() {
        patch_base_offset_and_epoch(head, ending.offset, like.leader_epoch);
    }
    Ok(batch)
}
