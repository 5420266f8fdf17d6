//! Decides whether removed bytes are worth saving, and writes the salvage file.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::search::{Place, claimed_bytes, sound_frames};
use super::{
    EXTENSION, Kept, MOST_BYTES, MOST_FILES, MOST_HEADER_BYTES, SalvageFile, SalvagedPiece,
    SoundBatches, list,
};
use crate::config::Format;
use crate::disk::{Disk, DiskFile, OpenMode, sync_dir};
use crate::error::{IoContext, Result, StorageError};
use crate::record::{BATCH_HEADER_BYTES, v1};

const CHUNK_BYTES: usize = 1 << 20;
/// A file is only written if this much, and once more its own size, stays free on the disk.
const LEAVE_FREE_BYTES: u64 = 64 << 20;

/// A part of a segment that is about to be removed.
pub(crate) struct Cut {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) segment: i64,
    pub(crate) format: Format,
    /// First removed byte, and the offset that is expected there.
    pub(crate) position: u64,
    pub(crate) next_offset: i64,
    /// Behind the last removed byte.
    pub(crate) end: u64,
}

/// Where and why a log is truncated.
pub(crate) struct CutFrom<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) dir: &'a Path,
    /// The offset that the next record gets.
    pub(crate) offset: i64,
    pub(crate) reason: &'a str,
    pub(crate) now_ms: i64,
}

/// Looks for sound batches in the bytes that are removed, and saves the bytes unless they are certainly
/// useless. The first cut begins at the damage, the others are whole segments behind it.
pub(crate) fn examine(from: &CutFrom<'_>, cuts: &[Cut]) -> (Kept, Option<SoundBatches>) {
    let kept = sound(cuts)
        .context("read", from.dir)
        .and_then(|sound| Ok((keep(from, cuts, sound.is_some())?, sound)));
    // A failure to save must not keep the log from opening. The report and an error message mention it.
    kept.unwrap_or_else(|error| (Kept::Failed(error.to_string()), sound(cuts).ok().flatten()))
}

fn keep(from: &CutFrom<'_>, cuts: &[Cut], is_sound: bool) -> Result<Kept> {
    if !is_sound
        && let [only] = cuts
        && is_torn_off(only).context("read", from.dir)?
    {
        return Ok(Kept::Nothing);
    }
    set_aside(from, cuts).map(Kept::File)
}

/// Saves the bytes to a salvage file; returns its path.
///
/// # Errors
/// An I/O error, also when the file would leave too little room on the disk.
pub(crate) fn set_aside(from: &CutFrom<'_>, cuts: &[Cut]) -> Result<PathBuf> {
    let pieces = cuts.iter().map(piece_of).collect::<io::Result<Vec<_>>>();
    let pieces = pieces.context("read", from.dir)?;
    // The same bytes get the same name, so that a recovery that is repeated after a crash writes no second
    // file.
    let crc = pieces.iter().fold(0, |crc, piece| {
        ::crc32c::crc32c_append(crc, &piece.crc.to_be_bytes())
    });
    let name = format!("{:020}.{crc:08x}.{EXTENSION}", from.offset);
    let file = SalvageFile {
        path: from.dir.join(name),
        log: from.dir.display().to_string(),
        cut_at_ms: from.now_ms,
        offset: from.offset,
        reason: from.reason.to_owned(),
        pieces,
        data_start: 0,
    };
    write(from, &file, cuts)?;
    remove_oldest(from, &file)?;
    Ok(file.path)
}

/// Finds the sound batches in the removed bytes.
fn sound(cuts: &[Cut]) -> io::Result<Option<SoundBatches>> {
    let mut all: Option<SoundBatches> = None;
    for cut in cuts {
        let place = Place {
            file: &cut.file,
            format: cut.format,
            start: cut.position,
            end: cut.end,
            next_offset: cut.next_offset,
        };
        sound_frames(place, |_, frame| {
            let found = all.get_or_insert(SoundBatches {
                batches: 0,
                first_offset: frame.base_offset,
                last_offset: frame.last_offset,
            });
            found.batches += 1;
            // A damaged offset may be too high, so take the lowest.
            found.first_offset = found.first_offset.min(frame.base_offset);
            found.last_offset = frame.last_offset;
            Ok(true)
        })?;
    }
    Ok(all)
}

/// Whether the bytes are only the beginning of one frame, which recovery removes without saving it.
pub(crate) fn is_unfinished_frame(cut: &Cut) -> io::Result<bool> {
    Ok(is_torn_off(cut)? && sound(std::slice::from_ref(cut))?.is_none())
}

/// Whether the file ends in the middle of its last frame. A flush makes the file size durable together with
/// the bytes, so this frame was never flushed, and its beginning is useless.
fn is_torn_off(cut: &Cut) -> io::Result<bool> {
    let left = cut.end.saturating_sub(cut.position);
    let least = match cut.format {
        Format::V2 => BATCH_HEADER_BYTES,
        Format::V1 => v1::MIN_MESSAGE_BYTES,
    };
    if left < least as u64 {
        return Ok(true);
    }
    let claimed = claimed_bytes(&*cut.file, cut.format, cut.position)?;
    // A length above the largest segment is damaged.
    Ok(claimed.is_some_and(|len| len > left && len <= i32::MAX as u64))
}

fn piece_of(cut: &Cut) -> io::Result<SalvagedPiece> {
    let (mut crc, mut bytes) = (0, 0);
    read_chunks(&*cut.file, cut.position, cut.end, |chunk| {
        crc = ::crc32c::crc32c_append(crc, chunk);
        bytes += chunk.len() as u64;
        Ok(())
    })?;
    Ok(SalvagedPiece {
        segment: cut.segment,
        position: cut.position,
        bytes,
        format: cut.format,
        crc,
    })
}

fn read_chunks(
    file: &dyn DiskFile,
    mut position: u64,
    end: u64,
    mut take: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let room = end.saturating_sub(position).min(CHUNK_BYTES as u64);
    let mut chunk = vec![0; room as usize];
    while position < end {
        let want = (end - position).min(chunk.len() as u64) as usize;
        let read = file.read_at(&mut chunk[..want], position)?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        take(&chunk[..read])?;
        position += read as u64;
    }
    Ok(())
}

fn write(from: &CutFrom<'_>, file: &SalvageFile, cuts: &[Cut]) -> Result<()> {
    let (disk, text) = (from.disk, file.encode());
    let refuse = |source| Err(StorageError::io("write", &file.path, source));
    if text.len() > MOST_HEADER_BYTES {
        return refuse(io::Error::other("it would have too many pieces"));
    }
    let needed = file.bytes() + text.len() as u64;
    if let Ok(space) = disk.space(from.dir)
        && space.free_bytes < needed.saturating_mul(2).saturating_add(LEAVE_FREE_BYTES)
    {
        return refuse(io::ErrorKind::StorageFull.into());
    }
    let mut beside = file.path.as_os_str().to_owned();
    beside.push(".tmp");
    let beside = PathBuf::from(beside);
    let written = write_to(disk, &beside, &text, file, cuts);
    if written.is_err() {
        // Frees the space now. If that fails, the next open removes the file.
        let _ = disk.remove_file(&beside);
    }
    written?;
    disk.rename(&beside, &file.path)
        .context("replace", &file.path)?;
    sync_dir(disk, from.dir)
}

fn write_to(
    disk: &dyn Disk,
    path: &Path,
    text: &str,
    file: &SalvageFile,
    cuts: &[Cut],
) -> Result<()> {
    let out = disk.open(path, OpenMode::Create).context("create", path)?;
    let mut position = 0;
    let mut append = |bytes: &[u8]| {
        out.write_all_at(&mut [IoSlice::new(bytes)], position)?;
        position += bytes.len() as u64;
        Ok(())
    };
    append(text.as_bytes()).context("write", path)?;
    for (cut, piece) in cuts.iter().zip(&file.pieces) {
        let end = piece.position + piece.bytes;
        read_chunks(&*cut.file, piece.position, end, &mut append).context("write", path)?;
    }
    out.sync_data().context("sync", path)
}

/// Removes the oldest files until number and size are within the limits.
fn remove_oldest(from: &CutFrom<'_>, newest: &SalvageFile) -> Result<()> {
    let mut others = list(from.disk, from.dir)?;
    others.retain(|file| file.path != newest.path);
    let (mut files, mut bytes) = (1, newest.bytes());
    for file in others.iter().rev() {
        files += 1;
        bytes = bytes.saturating_add(file.bytes());
        if files > MOST_FILES || bytes > MOST_BYTES {
            tracing::warn!(event = "log_tail_lost", path = %file.path.display(), "deleting an old .salvage file to free space for a new one");
            from.disk
                .remove_file(&file.path)
                .context("remove", &file.path)?;
        }
    }
    Ok(())
}
