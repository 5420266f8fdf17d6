//! Damages the synced contents of a file.

use std::io;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use dlog_env::SplitMix;
use dlog_storage::disk::{Disk, SimDisk};
use dlog_storage::record::Batch;

/// The unit that a disk loses as a whole.
const SECTOR_BYTES: usize = 512;

/// The start of a batch that its checksum does not cover: base offset, length, leader epoch and magic byte.
const UNCHECKED_BYTES: usize = 17;

/// The content of a bad sector. It moves with its file and ends when it is overwritten, as a real one does.
pub(super) const BAD_SECTOR: &[u8] = b"\xbaBAD\x5e\xc7\x02\xff";

/// A part of a batch that decides what a consumer receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchField {
    /// The offset of its first record. The checksum does not cover it.
    BaseOffset,
    /// Its length. The checksum does not cover it.
    Length,
    /// The end of its last record, which is usually in the value.
    Value,
}

impl BatchField {
    /// All fields.
    pub const ALL: [Self; 3] = [Self::BaseOffset, Self::Length, Self::Value];

    /// Draws a position in this field of a batch. Half of those in a number are in its lowest byte, where damage looks plausible.
    fn draw_position(self, batch: Range<usize>, random: &mut SplitMix) -> usize {
        let (end, len) = match self {
            Self::BaseOffset => (batch.start + 8, 8),
            Self::Length => (batch.start + 12, 4),
            // The last byte is the number of headers.
            Self::Value => (batch.end - 1, 4),
        };
        end - 1
            - if random.chance(50) {
                0
            } else {
                random.index(len)
            }
    }
}

/// A change to a file that no process has made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// One bit is inverted.
    FlippedBit,
    /// One bit is inverted in the part of a batch that has no checksum. In other files, it is one of the first bits.
    FlippedHeaderBit,
    /// One bit is inverted in this field of a batch. The file must be a segment.
    FlippedBitIn(BatchField),
    /// One sector contains zeros.
    ZeroedSector,
    /// Reads of one place fail with `EIO`.
    BadSector,
    /// The file ends early.
    Truncated,
    /// The file ends at the start of a batch, so that it still looks valid. Other files become empty.
    TruncatedAtBatch,
    /// The file is missing.
    Deleted,
}

impl Damage {
    /// The kinds of damage that any file can have.
    pub const ALL: [Self; 7] = [
        Self::FlippedBit,
        Self::FlippedHeaderBit,
        Self::ZeroedSector,
        Self::BadSector,
        Self::Truncated,
        Self::TruncatedAtBatch,
        Self::Deleted,
    ];

    /// Damages a file that is not empty, both on the disk and in the page cache.
    ///
    /// # Errors
    /// If the file does not exist.
    pub fn apply(self, disk: &SimDisk, path: &Path, random: &mut SplitMix) -> io::Result<()> {
        let mut bytes = disk.content(path)?;
        let len = bytes.len();
        let position = match self {
            Self::FlippedHeaderBit => {
                (draw_batch(&bytes, random).start + random.index(UNCHECKED_BYTES)).min(len - 1)
            }
            Self::FlippedBitIn(field) => field.draw_position(draw_batch(&bytes, random), random),
            Self::TruncatedAtBatch => draw_batch(&bytes, random).start,
            _ => draw_position(&bytes, random),
        };
        tracing::info!(damage = ?self, ?path, position, len, "a file is damaged");
        match self {
            Self::FlippedBit | Self::FlippedHeaderBit | Self::FlippedBitIn(_) => {
                bytes[position] ^= 1 << random.below(8);
            }
            Self::ZeroedSector => {
                let start = position - position % SECTOR_BYTES;
                bytes[start..len.min(start + SECTOR_BYTES)].fill(0);
            }
            Self::BadSector => {
                let start = position.min(len.saturating_sub(BAD_SECTOR.len()));
                let end = len.min(start + BAD_SECTOR.len());
                bytes[start..end].copy_from_slice(&BAD_SECTOR[..end - start]);
            }
            Self::Truncated | Self::TruncatedAtBatch => bytes.truncate(position),
            Self::Deleted => {
                disk.remove_file(path)?;
                return disk.sync_dir(path.parent().ok_or(io::ErrorKind::InvalidInput)?);
            }
        }
        disk.set_content(path, bytes);
        Ok(())
    }
}

/// Draws a position before the preallocated zeros. Half of the positions are near that end, where damage resembles a torn write.
fn draw_position(bytes: &[u8], random: &mut SplitMix) -> usize {
    let last = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    let max_distance = if random.chance(50) {
        last.min(SECTOR_BYTES)
    } else {
        last
    };
    last - random.index(max_distance + 1)
}

/// Draws the bytes of a batch; the whole file if it is not a segment.
fn draw_batch(bytes: &[u8], random: &mut SplitMix) -> Range<usize> {
    let (mut rest, mut starts) = (Bytes::copy_from_slice(bytes), vec![0]);
    while let Ok(Some(_)) = Batch::split_first(&mut rest) {
        starts.push(bytes.len() - rest.len());
    }
    // The last position is the end of the last batch.
    let at = random.index((starts.len() - 1).max(1));
    starts[at]..starts.get(at + 1).copied().unwrap_or(bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_damage_durably_changes_the_used_part_of_a_preallocated_file() {
        let (path, used) = (Path::new("/file"), vec![7; 700]);
        for damage in Damage::ALL {
            for seed in 0..20 {
                let disk = SimDisk::new();
                disk.set_content(path, [used.clone(), vec![0; 5_000]].concat());
                damage.apply(&disk, path, &mut SplitMix(seed)).unwrap();
                let left = disk.power_loss(seed).content(path).unwrap_or_default();
                assert!(!left.starts_with(&used), "{damage:?}, seed {seed}");
            }
        }
    }
}
