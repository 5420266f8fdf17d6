//! The frames of a journal file, and the entries in them. All numbers are big-endian.
//!
//! | part | fields |
//! |---|---|
//! | frame, padded with zeros to 4 KiB | salt (8 bytes), length of the entries (4), CRC32C (4), entries |
//! | entry | length of the folder name (1), folder name, stream id (8), segment base offset (8), position (8), length (4), segment bytes |
//!
//! The checksum covers the position of the frame in its file, and the entries. Each use of a file has a new random salt. So
//! neither a frame of an earlier use nor the content of a record passes for a frame.
//!
//! The frame's position enters the checksum as 8 bytes, before the entries.

use bytes::{Buf, BufMut};

use crate::journal_faults::{JournalFault, is_planted};

/// Frames begin at multiples of this, so that a torn write damages no earlier frame.
pub(super) const BLOCK_BYTES: usize = 4096;

/// Limit of a frame, with its header.
pub(super) const MAX_FRAME_BYTES: usize = 1 << 20;

/// Bytes of a frame before its entries.
pub(super) const HEADER_BYTES: usize = 16;

/// Limit of the bytes of an entry before its segment bytes.
pub(super) const MAX_ENTRY_HEADER_BYTES: usize = 1 + u8::MAX as usize + 8 + 8 + 8 + 4;

/// Bytes that belong at a position of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    /// Name of the log's folder in the data folder, of at most 255 bytes.
    pub(crate) folder: &'a str,
    pub(crate) stream: u64,
    pub(crate) segment: i64,
    pub(crate) position: u64,
    pub(crate) bytes: &'a [u8],
}

impl<'a> Entry<'a> {
    /// The position behind its last byte.
    pub(super) fn end(&self) -> u64 {
        self.position.saturating_add(self.bytes.len() as u64)
    }

    fn split_first(rest: &mut &'a [u8]) -> Option<Self> {
        let name_bytes = usize::from(rest.try_get_u8().ok()?);
        let folder = str::from_utf8(rest.split_off(..name_bytes)?).ok()?;
        let (stream, segment) = (rest.try_get_u64().ok()?, rest.try_get_i64().ok()?);
        let (position, len) = (rest.try_get_u64().ok()?, rest.try_get_u32().ok()?);
        let bytes = rest.split_off(..len as usize)?;
        is_folder_name(folder).then_some(Self {
            folder,
            stream,
            segment,
            position,
            bytes,
        })
    }
}

/// Whether an entry can have this name, which cannot lead out of the data folder.
pub(super) fn is_folder_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && name.len() <= usize::from(u8::MAX) && !name.contains('/')
}

/// A frame that is being built. Its memory is used again for the next one.
#[derive(Debug, Default)]
pub(crate) struct FrameBuilder(Vec<u8>);

impl FrameBuilder {
    pub(super) fn begin(&mut self) {
        self.0.clear();
        self.0.resize(HEADER_BYTES, 0);
    }

    /// Bytes so far, without the padding.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn push(&mut self, entry: &Entry<'_>) {
        self.0.put_u8(entry.folder.len() as u8);
        self.0.put_slice(entry.folder.as_bytes());
        self.0.put_u64(entry.stream);
        self.0.put_i64(entry.segment);
        self.0.put_u64(entry.position);
        self.0.put_u32(entry.bytes.len() as u32);
        self.0.put_slice(entry.bytes);
    }

    /// The whole frame, for this position in a file with this salt.
    pub(super) fn finish(&mut self, salt: u64, position: u64) -> &[u8] {
        let (mut header, entries) = self.0.split_at_mut(HEADER_BYTES);
        header.put_u64(salt);
        header.put_u32(entries.len() as u32);
        header.put_u32(checksum(position, entries));
        self.0.resize(self.0.len().next_multiple_of(BLOCK_BYTES), 0);
        &self.0
    }
}

fn checksum(position: u64, entries: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&position.to_be_bytes()), entries)
}

/// The content of a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Scanned<'a> {
    /// The entries of all sound frames, in order.
    pub(super) entries: Vec<Entry<'a>>,
    /// The end of the last sound frame.
    pub(super) end: u64,
    /// The position of the first frame that was synced and is not sound.
    pub(super) damaged_at: Option<u64>,
}

/// Reads the frames of a file, of which at least `synced_bytes` were synced.
///
/// A frame is synced before the next one is written. So a bad frame is damage if a sound one follows it. Otherwise it is a torn
/// write, or the unused part of the file.
pub(super) fn scan(file: &[u8], salt: u64, synced_bytes: u64) -> Scanned<'_> {
    let mut scanned = Scanned::default();
    let mut position = 0;
    while position < file.len() {
        let Some((entries, len)) = parse(&file[position..], salt, position as u64) else {
            position += BLOCK_BYTES;
            continue;
        };
        if position as u64 > scanned.end && !is_planted(JournalFault::DamageTakenForTear) {
            scanned.damaged_at.get_or_insert(scanned.end);
        }
        scanned.entries.extend(entries);
        position += len;
        scanned.end = position as u64;
    }
    if scanned.end < synced_bytes {
        scanned.damaged_at.get_or_insert(scanned.end);
    }
    scanned
}

/// The entries and the padded length of the frame at the start of `rest`, if it is sound.
fn parse(mut rest: &[u8], salt: u64, position: u64) -> Option<(Vec<Entry<'_>>, usize)> {
    if rest.try_get_u64().ok()? != salt {
        return None;
    }
    let (len, crc) = (rest.try_get_u32().ok()? as usize, rest.try_get_u32().ok()?);
    let mut body = rest.get(..len)?;
    if len > MAX_FRAME_BYTES || checksum(position, body) != crc {
        return None;
    }
    let mut entries = Vec::new();
    while !body.is_empty() {
        entries.push(Entry::split_first(&mut body)?);
    }
    Some((entries, (HEADER_BYTES + len).next_multiple_of(BLOCK_BYTES)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SALT: u64 = 0x5a17;

    fn entry(bytes: &[u8]) -> Entry<'_> {
        Entry {
            folder: "orders-3",
            stream: 7,
            segment: 100,
            position: 4711,
            bytes,
        }
    }

    /// A file with one frame for each content.
    fn file(salt: u64, contents: &[&[u8]]) -> Vec<u8> {
        let (mut file, mut frame) = (Vec::new(), FrameBuilder::default());
        for bytes in contents {
            frame.begin();
            frame.push(&entry(bytes));
            file.extend(frame.finish(salt, file.len() as u64));
        }
        file
    }

    #[test]
    fn frames_are_read_back_and_those_of_an_earlier_use_are_not() {
        let mut bytes = file(SALT + 1, &[b"a", b"b", b"c", b"d", b"e"]);
        let new = file(SALT, &[b"one", &[2; 5000]]);
        bytes[..new.len()].copy_from_slice(&new);
        let expected = Scanned {
            entries: vec![entry(b"one"), entry(&[2; 5000])],
            end: 3 * BLOCK_BYTES as u64,
            damaged_at: None,
        };
        assert_eq!(scan(&bytes, SALT, 0), expected);
    }

    #[test]
    fn a_flipped_bit_is_damage_unless_it_is_in_the_last_frame_and_that_is_not_known_as_synced() {
        let sound = file(SALT, &[b"one", b"two"]);
        let used = HEADER_BYTES + 1 + 8 + 28 + 3;
        for bit in 0..used * 8 {
            let flipped = |frame: usize| {
                let mut bytes = sound.clone();
                bytes[frame * BLOCK_BYTES + bit / 8] ^= 1 << (bit % 8);
                bytes
            };
            let (first, last) = (flipped(0), flipped(1));
            let found = scan(&first, SALT, 0);
            assert_eq!(
                (found.damaged_at, found.entries),
                (Some(0), vec![entry(b"two")])
            );
            let found = scan(&last, SALT, 0);
            assert_eq!(
                (found.damaged_at, found.entries),
                (None, vec![entry(b"one")])
            );
            let found = scan(&last, SALT, sound.len() as u64);
            assert_eq!(found.damaged_at, Some(BLOCK_BYTES as u64));
        }
    }

    #[test]
    fn a_frame_counts_only_at_its_own_position() {
        let mut bytes = vec![0; BLOCK_BYTES];
        bytes.extend(file(SALT, &[b"one"]));
        assert_eq!(scan(&bytes, SALT, 0), Scanned::default());
    }

    #[test]
    fn a_folder_name_cannot_leave_the_data_folder() {
        for folder in ["", ".", "..", "../t-0", "/etc"] {
            let mut frame = FrameBuilder::default();
            frame.begin();
            frame.push(&Entry {
                folder,
                ..entry(b"x")
            });
            assert!(scan(frame.finish(SALT, 0), SALT, 0).entries.is_empty());
        }
    }
}
