//! The common end of all objects: a footer, and a trailer that says where the footer begins.
//!
//! ```text
//! body | footer: JSON, compressed with zstd | footer length u32 | CRC32C u32 | kind u16 | version u16 | "dlog"
//! ```
//!
//! The checksum covers the footer and its length. A footer has the checksums of its body. Readers skip fields that they do not know,
//! and refuse a newer version.

use std::io::Read;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Size of the trailer.
pub const TRAILER_BYTES: usize = 16;

/// The newest version of all formats.
const VERSION: u16 = 2;

/// Returns the version of a manifest or backup. Older releases would drop the fields of released segments, so they must refuse them.
pub(crate) fn version_with(has_released: bool) -> u16 {
    if has_released { VERSION } else { 1 }
}

const MAGIC: &[u8; 4] = b"dlog";

/// Largest footer after decompression. A manifest of this size lists more than 100 TB.
const MAX_JSON_BYTES: u64 = 1 << 30;

/// The kinds of objects. Their numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A remote segment.
    Segment = 1,
    /// A manifest.
    Manifest = 2,
    /// A tail.
    Tail = 3,
    /// The metadata of the cluster.
    Metadata = 4,
    /// The object that completes a backup.
    Backup = 5,
    /// A part of a backup.
    BackupPart = 6,
    /// The mark of a deleted topic.
    Deleted = 7,
    /// The mark of a cluster that was recovered elsewhere.
    Recovered = 8,
    /// The id of the store.
    StoreId = 9,
}

/// The footer of one kind of object.
pub trait Footer: Serialize + DeserializeOwned {
    /// The kind.
    const KIND: Kind;

    /// The oldest version of the format whose readers may use this footer.
    fn version(&self) -> u16 {
        1
    }
}

/// An object that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// Its bytes are not those that were written.
    #[error("it is truncated or was changed: {0}")]
    Damaged(String),
    /// A newer release wrote it.
    #[error(
        "it has version {0} of the format, and this release reads version {VERSION}: use the release that wrote it"
    )]
    Newer(u16),
}

impl FormatError {
    /// A damaged object.
    pub fn damaged(reason: impl Into<String>) -> Self {
        Self::Damaged(reason.into())
    }
}

/// Appends footer and trailer to a body.
pub fn seal<F: Footer>(mut body: Vec<u8>, footer: &F) -> Vec<u8> {
    let json = serde_json::to_vec(footer).expect("footers have only numbers, texts and lists");
    let mut end = compress(&json);
    let len = u32::try_from(end.len()).expect("a footer is far below 4 GiB");
    end.extend(len.to_be_bytes());
    end.extend(crc32c::crc32c(&end).to_be_bytes());
    end.extend((F::KIND as u16).to_be_bytes());
    end.extend(footer.version().to_be_bytes());
    end.extend(MAGIC);
    body.reserve_exact(end.len());
    body.extend(end);
    body
}

/// Compresses a footer or a body of text.
pub fn compress(text: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(text, 1).expect("the buffer has the size of the worst case")
}

/// Reverses [`compress`].
///
/// # Errors
/// [`FormatError::Damaged`].
pub fn decompress(bytes: &[u8]) -> Result<Vec<u8>, FormatError> {
    let mut text = Vec::new();
    let read = zstd::Decoder::with_buffer(bytes)
        .and_then(|it| it.take(MAX_JSON_BYTES).read_to_end(&mut text));
    read.map_err(|error| FormatError::damaged(error.to_string()))?;
    Ok(text)
}

/// The size of footer and trailer, from the last bytes of an object.
///
/// # Errors
/// When these bytes do not end with the trailer of such an object.
pub fn end_bytes<F: Footer>(last: &[u8]) -> Result<usize, FormatError> {
    let trailer = last
        .last_chunk::<TRAILER_BYTES>()
        .filter(|trailer| trailer.ends_with(MAGIC));
    let [a, b, c, d, _, _, _, _, k0, k1, v0, v1, ..] =
        *trailer.ok_or_else(|| FormatError::damaged("its end is missing"))?;
    match (u16::from_be_bytes([k0, k1]), u16::from_be_bytes([v0, v1])) {
        (_, version) if version > VERSION => Err(FormatError::Newer(version)),
        (kind, 1..) if kind == F::KIND as u16 => {
            Ok(u32::from_be_bytes([a, b, c, d]) as usize + TRAILER_BYTES)
        }
        _ => Err(FormatError::damaged("it is an object of another kind")),
    }
}

/// Reads the footer from an object or from its end. Also returns the bytes before the footer.
///
/// # Errors
/// [`FormatError`].
pub fn open<F: Footer>(bytes: &[u8]) -> Result<(F, &[u8]), FormatError> {
    let body_bytes = bytes.len().checked_sub(end_bytes::<F>(bytes)?);
    let (body, end) =
        bytes.split_at(body_bytes.ok_or_else(|| FormatError::damaged("its beginning is missing"))?);
    let footer_bytes = end.len() - TRAILER_BYTES;
    let (covered, rest) = end.split_at(footer_bytes + size_of::<u32>());
    if !rest.starts_with(&crc32c::crc32c(covered).to_be_bytes()) {
        return Err(FormatError::damaged("the checksum of its footer is wrong"));
    }
    let footer = serde_json::from_slice(&decompress(&end[..footer_bytes])?);
    Ok((
        footer.map_err(|error| FormatError::damaged(error.to_string()))?,
        body,
    ))
}

/// The checksum in the trailer of an object that [`seal`] has made.
pub fn footer_checksum(object: &[u8]) -> u32 {
    let trailer = object.last_chunk::<TRAILER_BYTES>();
    trailer.map_or(0, |[_, _, _, _, a, b, c, d, ..]| {
        u32::from_be_bytes([*a, *b, *c, *d])
    })
}

/// Compares bytes with their size and checksum.
///
/// # Errors
/// [`FormatError::Damaged`].
pub fn check_bytes(bytes: &[u8], size_bytes: u64, crc32c: u32) -> Result<(), FormatError> {
    if bytes.len() as u64 != size_bytes {
        return Err(FormatError::damaged(format!(
            "{} bytes were read instead of {size_bytes}",
            bytes.len()
        )));
    }
    match crc32c::crc32c(bytes) == crc32c {
        true => Ok(()),
        false => Err(FormatError::damaged("a checksum is wrong")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DeletedMark, RecoveredMark};

    #[test]
    fn each_cut_and_each_changed_bit_of_the_end_is_refused() {
        let mark = DeletedMark { noticed_ms: 7 };
        let bytes = seal(b"body".to_vec(), &mark);
        assert_eq!(open(&bytes), Ok((mark, &b"body"[..])));
        open::<RecoveredMark>(&bytes).unwrap_err();
        for at in 4..bytes.len() {
            open::<DeletedMark>(&bytes[..at]).unwrap_err();
            open::<DeletedMark>(&bytes[at + 1..]).unwrap_err();
            for bit in 0..8 {
                let mut changed = bytes.clone();
                changed[at] ^= 1 << bit;
                open::<DeletedMark>(&changed).unwrap_err();
            }
        }
    }

    #[test]
    fn a_newer_version_is_refused_by_name() {
        let mut bytes = seal(Vec::new(), &DeletedMark { noticed_ms: 7 });
        let at = bytes.len() - MAGIC.len() - 1;
        bytes[at] = 3;
        assert_eq!(open::<DeletedMark>(&bytes), Err(FormatError::Newer(3)));
    }
}
