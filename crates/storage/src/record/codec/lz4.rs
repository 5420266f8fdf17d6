//! LZ4: one frame of version 1, with independent blocks of 64 KiB and no checksum of the content,
//! as Kafka writes it; frames with other options are read.
//!
//! | bytes | field | |
//! |---|---|---|
//! | 4 | magic | 0x184D2204, little-endian as all integers here |
//! | 1 | flags | bits 6–7 version 1, 5 independent blocks, 4 block checksums, 3 content size, 2 content checksum, 0 dictionary |
//! | 1 | block size | bits 4–6: 4 for 64 KiB, 5 for 256 KiB, 6 for 1 MiB, 7 for 4 MiB |
//! | 0 or 8 | content size | |
//! | 1 | header checksum | second byte of xxHash32 |
//! | 4 | block length | 0 ends the frame; the highest bit marks a block that is not compressed |
//! | … | block | followed by its checksum, if the frame has them; then the next block's length |
//! | 0 or 4 | content checksum | |
//!
//! Kafka's default level, 9, is the fast compressor, which is `lz4_flex` here; every other level is high
//! compression, of the C library as in Kafka's own clients (KIP-390).
//!
//! A frame without its end mark is cut off, and nothing may follow it (Kafka's reader would not see it).
//!
//! The frame decoder of `lz4_flex` zeroes a whole block for each frame, and franz-go declares blocks of 4 MiB for the smallest
//! batch. So this module reads the frame, and the library decodes its blocks.

use std::io::{self, Write};

use dlog_disk::zeros;
use lz4::block::CompressionMode;
use lz4_flex::block::{DecompressError, decompress_into, decompress_into_with_dict};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use twox_hash::XxHash32;

use super::Stop;

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
const VERSION_MASK: u8 = 0xc0;
const VERSION_1: u8 = 0x40;
const INDEPENDENT_BLOCKS: u8 = 0x20;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CONTENT_SIZE: u8 = 0x08;
const CONTENT_CHECKSUM: u8 = 0x04;
const RESERVED: u8 = 0x02;
const DICTIONARY: u8 = 0x01;
const UNCOMPRESSED_BLOCK: u32 = 1 << 31;
/// The first attempt to decode a block expects at most this ratio. Each further attempt multiplies its room by it.
const EXPECTED_RATIO: usize = 8;

/// The level that means the fast compressor.
const DEFAULT_LEVEL: i32 = 9;
/// The highest level that the C library has; Kafka's levels beyond it mean the same.
const MAX_LEVEL: i32 = 12;
const BLOCK_BYTES: usize = 64 << 10;
/// Version 1, independent blocks, no checksums; blocks of 64 KiB; the second byte of their xxHash32.
const HEADER: [u8; 3] = [0x60, 0x40, 0x82];

pub(super) fn compress(level: Option<i32>, bytes: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    match level {
        None | Some(DEFAULT_LEVEL) => compress_fast(bytes, out),
        Some(level) => compress_high(level.min(MAX_LEVEL), bytes, out),
    }
}

fn compress_high(level: i32, bytes: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&HEADER);
    for block in bytes.chunks(BLOCK_BYTES) {
        let mode = CompressionMode::HIGHCOMPRESSION(level);
        let packed = lz4::block::compress(block, Some(mode), false)?;
        // A block that does not get smaller is kept as it is.
        let (block, flag) = if packed.len() < block.len() {
            (&packed[..], 0)
        } else {
            (block, UNCOMPRESSED_BLOCK)
        };
        // At most 64 KiB.
        let length = block.len() as u32 | flag;
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(block);
    }
    out.extend_from_slice(&[0; 4]);
    Ok(())
}

fn compress_fast(bytes: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let info = FrameInfo::new()
        .block_size(BlockSize::Max64KB)
        .block_mode(BlockMode::Independent);
    let mut encoder = FrameEncoder::with_frame_info(info, out);
    encoder.write_all(bytes)?;
    encoder.finish().map_err(io::Error::other)?;
    Ok(())
}

pub(super) fn decompress(mut bytes: &[u8], max_bytes: usize) -> Result<Vec<u8>, Stop> {
    let rest = &mut bytes;
    let header = Header::read(rest)?;
    let mut out = Vec::new();
    loop {
        let length = u32::from_le_bytes(take_array(rest)?);
        if length == 0 {
            break;
        }
        let block = take(rest, (length & !UNCOMPRESSED_BLOCK) as usize)?;
        if block.len() > header.block_bytes {
            return Err(block_too_large());
        }
        if header.has(BLOCK_CHECKSUMS) {
            verify(rest, block)?;
        }
        if length & UNCOMPRESSED_BLOCK == 0 {
            decode_block(&header, block, &mut out, max_bytes)?;
        } else if block.len() > max_bytes - out.len() {
            return Err(Stop::TooLarge);
        } else {
            reserve(&mut out, block.len(), max_bytes);
            out.extend_from_slice(block);
        }
    }
    if header.has(CONTENT_CHECKSUM) {
        verify(rest, &out)?;
    }
    if header
        .content_bytes
        .is_some_and(|it| it != out.len() as u64)
    {
        return Err(damaged("the content does not have the declared size"));
    }
    if !rest.is_empty() {
        return Err(damaged("bytes follow the frame"));
    }
    // A cache may keep the buffer, and counts only its length.
    if out.capacity() / 2 > out.len() {
        out.shrink_to_fit();
    }
    Ok(out)
}

/// The header of a frame.
struct Header {
    flags: u8,
    /// The largest size of a block, compressed or not.
    block_bytes: usize,
    content_bytes: Option<u64>,
}

impl Header {
    fn read(rest: &mut &[u8]) -> Result<Self, Stop> {
        if take_array(rest)? != MAGIC {
            return Err(damaged("it does not begin with an LZ4 frame"));
        }
        let described = *rest;
        let [flags, block_size] = take_array(rest)?;
        if flags & VERSION_MASK != VERSION_1 {
            return Err(damaged("the frame's version is not 1"));
        }
        if flags & DICTIONARY != 0 {
            return Err(damaged("the frame needs a dictionary"));
        }
        if flags & RESERVED != 0 || !matches!(block_size, 0x40 | 0x50 | 0x60 | 0x70) {
            return Err(damaged("the frame has an unknown option or block size"));
        }
        let content_bytes = (flags & CONTENT_SIZE != 0).then(|| take_array(rest));
        let content_bytes = content_bytes.transpose()?.map(u64::from_le_bytes);
        let described = &described[..described.len() - rest.len()];
        if take_array(rest)? != [checksum(described)[1]] {
            return Err(damaged("the checksum of the frame's header is wrong"));
        }
        Ok(Self {
            flags,
            block_bytes: 1 << (8 + 2 * (block_size >> 4)),
            content_bytes,
        })
    }

    fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// Appends the content of a compressed block to `out`, which stays within `max_bytes`.
fn decode_block(
    header: &Header,
    block: &[u8],
    out: &mut Vec<u8>,
    max_bytes: usize,
) -> Result<(), Stop> {
    let filled = out.len();
    let max_room = header.block_bytes.min(max_bytes - filled);
    let mut room = block.len();
    loop {
        room = (room * EXPECTED_RATIO).min(max_room);
        out.truncate(filled);
        reserve(out, room, max_bytes);
        zeros::resize(out, filled + room);
        let (before, target) = out.split_at_mut(filled);
        let decoded = if header.has(INDEPENDENT_BLOCKS) {
            decompress_into(block, target)
        } else {
            decompress_into_with_dict(block, target, before)
        };
        match decoded {
            Ok(count) => {
                out.truncate(filled + count);
                return Ok(());
            }
            Err(DecompressError::OutputTooSmall { .. }) if room < max_room => {}
            Err(DecompressError::OutputTooSmall { .. }) if room < header.block_bytes => {
                return Err(Stop::TooLarge);
            }
            Err(DecompressError::OutputTooSmall { .. }) => return Err(block_too_large()),
            Err(error) => return Err(Stop::Damaged(error.to_string())),
        }
    }
}

/// Makes room for `more` bytes. The capacity at least doubles, up to `max_bytes`.
fn reserve(out: &mut Vec<u8>, more: usize, max_bytes: usize) {
    if out.capacity() - out.len() < more {
        out.reserve_exact(more.max(out.len()).min(max_bytes - out.len()));
    }
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    XxHash32::oneshot(0, bytes).to_le_bytes()
}

/// Takes a checksum, and compares it with that of `bytes`.
fn verify(rest: &mut &[u8], bytes: &[u8]) -> Result<(), Stop> {
    let is_right = take_array(rest)? == checksum(bytes);
    is_right
        .then_some(())
        .ok_or_else(|| damaged("a checksum is wrong"))
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Result<&'a [u8], Stop> {
    rest.split_off(..count).ok_or_else(cut_off)
}

fn take_array<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], Stop> {
    let (array, tail) = rest.split_first_chunk().ok_or_else(cut_off)?;
    *rest = tail;
    Ok(*array)
}

fn cut_off() -> Stop {
    damaged("the frame is cut off")
}

fn block_too_large() -> Stop {
    damaged("a block is larger than the frame declares")
}

fn damaged(reason: &str) -> Stop {
    Stop::Damaged(reason.into())
}
