//! Salvage files: the bytes that recovery removed from the end of a log.
//!
//! `{offset, 20 digits}.{checksum}.salvage` in the log's folder. The file begins with lines of text, and
//! then has the bytes of all pieces, one after the other:
//!
//! ```text
//! dlog-salvage 1
//! log <the folder>
//! cut_at_ms <Unix ms>
//! offset <the log was cut before this offset>
//! reason <what was wrong with the first bytes>
//! piece <base offset of the segment> <position in it> <bytes> <format: 1 or 2> <CRC32C of the bytes, 8 hex digits>
//! …
//! crc <CRC32C of all lines above, 8 hex digits>
//! ```
//!
//! Invariants: the file is complete and durable before the log is truncated, so a crash in between loses
//! nothing, but may save some bytes twice; there are at most [`MOST_FILES`] files, with at most
//! [`MOST_BYTES`] together unless the newest one alone is larger.

mod keep;
mod search;

use std::fmt::Write;
use std::path::{Path, PathBuf};

pub(crate) use keep::{Cut, CutFrom, examine, is_unfinished_frame, set_aside};
pub(crate) use search::{Place, sound_frames};

use crate::config::Format;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::{IoContext, Result, StorageError};
use crate::record::crc32c;

const MAGIC: &str = "dlog-salvage 1";
pub(crate) const EXTENSION: &str = "salvage";
/// How many files are kept per log. The oldest are removed first.
pub(crate) const MOST_FILES: usize = 8;
/// How large all files of a log may be together.
pub(crate) const MOST_BYTES: u64 = 1 << 30;
/// Largest size of the text at the beginning, enough for some ten thousand pieces.
const MOST_HEADER_BYTES: usize = 1 << 20;

/// A removed part of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SalvagedPiece {
    /// Base offset of the segment.
    pub segment: i64,
    /// Its position in the segment file.
    pub position: u64,
    /// Its size.
    pub bytes: u64,
    /// The segment's format.
    pub format: Format,
    /// Checksum of the bytes.
    pub crc: u32,
}

/// The outcome for the bytes that recovery removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kept {
    /// They were not saved, because they were an incomplete batch at the end of the file, which was never
    /// flushed.
    Nothing,
    /// They were saved to this file, which [`crate::offline::salvage`] reads.
    File(PathBuf),
    /// They could not be saved, for this reason, and are lost.
    Failed(String),
}

/// Sound batches (or v1 messages) behind the damage where recovery truncated a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SoundBatches {
    /// How many were found.
    pub batches: u64,
    /// First offset of the first one. For v1 messages, which do not contain their offset, it is a guess.
    pub first_offset: i64,
    /// Last offset of the last one.
    pub last_offset: i64,
}

/// The text at the beginning of a salvage file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SalvageFile {
    /// The file.
    pub path: PathBuf,
    /// The folder of the log.
    pub log: String,
    /// Time of the recovery, Unix ms.
    pub cut_at_ms: i64,
    /// The log was truncated to this offset.
    pub offset: i64,
    /// The fault in the first bytes.
    pub reason: String,
    /// The pieces, in the log's order.
    pub pieces: Vec<SalvagedPiece>,
    /// Position of the first piece's bytes in the file.
    pub data_start: u64,
}

impl SalvageFile {
    /// Bytes of all pieces.
    pub fn bytes(&self) -> u64 {
        let sizes = self.pieces.iter().map(|piece| piece.bytes);
        sizes.fold(0, u64::saturating_add)
    }

    /// The text at the beginning of the file.
    fn encode(&self) -> String {
        let (log, reason) = (one_line(&self.log), one_line(&self.reason));
        let mut text = format!(
            "{MAGIC}\nlog {log}\ncut_at_ms {}\noffset {}\nreason {reason}\n",
            self.cut_at_ms, self.offset
        );
        for piece in &self.pieces {
            let format = match piece.format {
                Format::V1 => 1,
                Format::V2 => 2,
            };
            // Writing to a String cannot fail.
            let _ = writeln!(
                text,
                "piece {} {} {} {format} {:08x}",
                piece.segment, piece.position, piece.bytes, piece.crc
            );
        }
        let crc = crc32c(text.as_bytes());
        let _ = writeln!(text, "crc {crc:08x}");
        text
    }

    /// Decodes the text at the beginning of a file; `None` when it is damaged.
    fn decode(path: &Path, bytes: &[u8]) -> Option<Self> {
        let last = bytes.windows(5).position(|bytes| bytes == b"\ncrc ")? + 1;
        let (body, rest) = bytes.split_at(last);
        let crc = str::from_utf8(rest.get(4..12)?).ok()?;
        if rest.get(12) != Some(&b'\n') || u32::from_str_radix(crc, 16).ok()? != crc32c(body) {
            return None;
        }
        let mut lines = str::from_utf8(body).ok()?.lines();
        if lines.next()? != MAGIC {
            return None;
        }
        let mut field = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
        let (log, cut_at_ms) = (field("log")?.to_owned(), field("cut_at_ms")?.parse().ok()?);
        let (offset, reason) = (field("offset")?.parse().ok()?, field("reason")?.to_owned());
        let pieces = lines.map(decode_piece).collect::<Option<Vec<_>>>()?;
        Some(Self {
            path: path.to_path_buf(),
            log,
            cut_at_ms,
            offset,
            reason,
            pieces,
            data_start: last as u64 + 13,
        })
    }
}

fn decode_piece(line: &str) -> Option<SalvagedPiece> {
    let mut fields = line.strip_prefix("piece ")?.split(' ');
    let piece = SalvagedPiece {
        segment: fields.next()?.parse().ok()?,
        position: fields.next()?.parse().ok()?,
        bytes: fields.next()?.parse().ok()?,
        format: match fields.next()? {
            "1" => Format::V1,
            "2" => Format::V2,
            _ => return None,
        },
        crc: u32::from_str_radix(fields.next()?, 16).ok()?,
    };
    fields.next().is_none().then_some(piece)
}

/// The name of a folder may contain line breaks.
fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Opens a salvage file and reads its text.
///
/// # Errors
/// An I/O error, or [`StorageError::Damaged`] when the text is damaged.
pub(crate) fn open(
    disk: &dyn Disk,
    path: &Path,
) -> Result<(SalvageFile, std::sync::Arc<dyn DiskFile>)> {
    let file = disk.open(path, OpenMode::Read).context("open", path)?;
    let len = file.len().context("measure", path)?;
    let mut head = vec![0; MOST_HEADER_BYTES.min(usize::try_from(len).unwrap_or(usize::MAX))];
    let read = file.read_at(&mut head, 0).context("read", path)?;
    match SalvageFile::decode(path, &head[..read]) {
        Some(found) => Ok((found, file)),
        None => Err(StorageError::Damaged {
            path: path.to_path_buf(),
            position: 0,
            reason: "it does not begin with the header of a .salvage file".to_owned(),
        }),
    }
}

/// The readable salvage files in a log's folder, oldest first.
pub(crate) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<SalvageFile>> {
    let files = disk.list(dir).context("list", dir)?;
    let mut found: Vec<_> = files
        .iter()
        .filter(|file| {
            !file.is_dir
                && Path::new(&file.name)
                    .extension()
                    .is_some_and(|e| e == EXTENSION)
        })
        .filter_map(|file| match open(disk, &dir.join(&file.name)) {
            Ok((found, _)) => Some(found),
            Err(error) => {
                tracing::warn!(event = "log_upkeep_failed", %error, "a .salvage file cannot be read");
                None
            }
        })
        .collect();
    found.sort_by_key(|file| file.cut_at_ms);
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_says_what_was_cut_and_damage_to_it_is_noticed() {
        let piece = SalvagedPiece {
            segment: 0,
            position: 85,
            bytes: 425,
            format: Format::V2,
            crc: 0xdead_beef,
        };
        let mut file = SalvageFile {
            path: "x".into(),
            log: "/data/a\nb-0".to_owned(),
            cut_at_ms: 1_766_000_000_000,
            offset: 1,
            reason: "checksum".to_owned(),
            pieces: vec![
                piece,
                SalvagedPiece {
                    format: Format::V1,
                    ..piece
                },
            ],
            data_start: 0,
        };
        let text = file.encode();
        (file.log, file.data_start) = ("/data/a b-0".to_owned(), text.len() as u64);
        let decode = |bytes: &[u8]| SalvageFile::decode(Path::new("x"), bytes);
        assert_eq!(decode(format!("{text}\ncrc 123").as_bytes()), Some(file));
        for i in 0..text.len() {
            assert_eq!(decode(&text.as_bytes()[..i]), None, "cut at {i}");
            let mut bytes = text.clone().into_bytes();
            bytes[i] ^= 1;
            assert_eq!(decode(&bytes), None, "flip at {i}");
        }
    }
}
