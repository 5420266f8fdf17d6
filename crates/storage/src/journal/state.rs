//! `journal/state`: the files that replay reads, in order. It is replaced atomically.
//!
//! ```text
//! dlog-journal 1
//! file <number> <salt, 16 hex digits> <size in bytes> <bytes of frames that are known to be synced>
//! crc <CRC32C of all above, 8 hex digits>
//! ```
//!
//! Later versions keep the first word and the last line, so that a newer version is not taken for damage.
//!
//! The synced length of a closed file reveals a damaged last frame or an emptied file, and lets the writer close a file without a
//! sync.

use std::fmt::Write;
use std::io;
use std::path::{Path, PathBuf};

use crate::checkpoint::{with_checksum, without_checksum};
use crate::disk::{Disk, replace_file_named};
use crate::error::{IoContext, Result, StorageError};
use crate::unreadable::read_or_zeros;

const FILE_NAME: &str = "state";
const MAGIC: &str = "dlog-journal ";
const VERSION: &str = "1";
const EXTENSION: &str = "journal";

/// Limit of the file: the lines of more than 10 TiB of journal.
const MAX_BYTES: u64 = 32 << 20;

/// A file as the state lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Listed {
    pub(super) number: u64,
    pub(super) salt: u64,
    pub(super) size: u64,
    /// The frames before this position were synced. Later ones may be there, too.
    pub(super) synced_bytes: u64,
}

/// The result of reading the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Whole(Vec<Listed>),
    Missing,
    Unreadable,
}

pub(super) fn path(folder: &Path) -> PathBuf {
    folder.join(FILE_NAME)
}

/// `{number, 10 digits}.journal`
pub(super) fn file_path(folder: &Path, number: u64) -> PathBuf {
    folder.join(format!("{number:010}.{EXTENSION}"))
}

/// The number in the name of a file, and whether the file is a journal file that was not set aside.
pub(super) fn parse_file_name(name: &str) -> Option<(u64, bool)> {
    let (number, extension) = name.split_once('.')?;
    Some((number.parse().ok()?, extension == EXTENSION))
}

/// Replaces the state durably.
pub(super) fn write(disk: &dyn Disk, folder: &Path, files: &[Listed]) -> Result<()> {
    replace_file_named(disk, &path(folder), encode(files).as_bytes())
}

/// Reads the state.
///
/// # Errors
/// An I/O error, also for the state of a newer version.
pub(super) fn read(disk: &dyn Disk, folder: &Path) -> Result<Found> {
    let path = path(folder);
    let bytes = match read_or_zeros(disk, &path, MAX_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Missing),
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => return Ok(Found::Unreadable),
        read => read.context("read", &path)?,
    };
    let text = without_checksum(&bytes).and_then(|text| text.strip_prefix(MAGIC));
    match text.and_then(|text| text.split_once('\n')) {
        Some((VERSION, lines)) => {
            let files = lines.lines().map(parse_line).collect::<Option<_>>();
            Ok(files.map_or(Found::Unreadable, Found::Whole))
        }
        Some((version, _)) => {
            let reason = format!(
                "the journal has version {version:?}, and this release reads version {VERSION}: run `dlog log replay` of the release that wrote it"
            );
            let source = io::Error::new(io::ErrorKind::Unsupported, reason);
            Err(StorageError::io("read", &path, source))
        }
        None => Ok(Found::Unreadable),
    }
}

fn encode(files: &[Listed]) -> String {
    let mut text = format!("{MAGIC}{VERSION}\n");
    for file in files {
        let Listed {
            number,
            salt,
            size,
            synced_bytes,
        } = file;
        // Writing to a String cannot fail.
        let _ = writeln!(text, "file {number} {salt:016x} {size} {synced_bytes}");
    }
    with_checksum(text)
}

fn parse_line(line: &str) -> Option<Listed> {
    let mut fields = line.strip_prefix("file ")?.split(' ');
    Some(Listed {
        number: fields.next()?.parse().ok()?,
        salt: u64::from_str_radix(fields.next()?, 16).ok()?,
        size: fields.next()?.parse().ok()?,
        synced_bytes: fields.next()?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::SimDisk;

    fn read_text(text: &[u8]) -> Result<Found> {
        let disk = SimDisk::new();
        disk.set_content(&path(Path::new("/")), text.to_vec());
        read(&disk, Path::new("/"))
    }

    #[test]
    fn every_damage_is_noticed() {
        let files = vec![Listed {
            number: 3,
            salt: 0x1234,
            size: 1 << 20,
            synced_bytes: 8192,
        }];
        let text = encode(&files).into_bytes();
        let whole = Found::Whole(files);
        assert_eq!(read_text(&text).unwrap(), whole);
        for bit in 0..text.len() * 8 {
            assert_eq!(read_text(&text[..bit / 8]).unwrap(), Found::Unreadable);
            let mut flipped = text.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            // The case of a hex digit does not matter.
            let found = read_text(&flipped).unwrap();
            assert!(found == Found::Unreadable || found == whole, "bit {bit}");
        }
    }

    #[test]
    fn a_newer_version_is_refused() {
        let text = with_checksum("dlog-journal 2\nsomething new\n".to_owned());
        let error = read_text(text.as_bytes()).unwrap_err();
        assert!(error.to_string().contains("version \"2\""), "{error}");
    }
}
