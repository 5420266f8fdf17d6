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

use std::hash::Hasher;
use std::io;

use lz4::block::CompressionMode;
use lz4_flex::block::{DecompressError, decompress_into, decompress_into_with_dict};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use twox_hash::XxHash32;

use super::decoder::{Step, Stop};
use super::encoder::Compress;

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
/// A block that does not fit its output is tried again with this many times the space.
const GROWTH: usize = 8;
/// A linked block can refer to this many bytes before it.
const HISTORY_BYTES: usize = 64 << 10;

/// The level that means the fast compressor.
const DEFAULT_LEVEL: i32 = 9;
/// The highest level that the C library has; Kafka's levels beyond it mean the same.
const MAX_LEVEL: i32 = 12;
const BLOCK_BYTES: usize = 64 << 10;
/// Version 1, independent blocks, no checksums; blocks of 64 KiB; the second byte of their xxHash32.
const HEADER: [u8; 3] = [0x60, 0x40, 0x82];

pub(super) fn compressor(level: Option<i32>, out: &mut Vec<u8>) -> Box<dyn Compress + '_> {
    match level {
        None | Some(DEFAULT_LEVEL) => {
            let info = FrameInfo::new()
                .block_size(BlockSize::Max64KB)
                .block_mode(BlockMode::Independent);
            Box::new(FrameEncoder::with_frame_info(info, out))
        }
        Some(level) => {
            out.extend_from_slice(&MAGIC);
            out.extend_from_slice(&HEADER);
            let level = level.min(MAX_LEVEL);
            Box::new(HighCompressor { level, out })
        }
    }
}

impl Compress for FrameEncoder<&mut Vec<u8>> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        io::Write::write_all(self, bytes)
    }

    fn output_bytes(&self) -> usize {
        self.get_ref().len()
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        Self::finish(*self).map(drop).map_err(io::Error::other)
    }
}

struct HighCompressor<'a> {
    level: i32,
    out: &'a mut Vec<u8>,
}

impl Compress for HighCompressor<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        for block in bytes.chunks(BLOCK_BYTES) {
            let mode = CompressionMode::HIGHCOMPRESSION(self.level);
            let packed = lz4::block::compress(block, Some(mode), false)?;
            // A block that does not get smaller is kept as it is.
            let (block, flag) = if packed.len() < block.len() {
                (&packed[..], 0)
            } else {
                (block, UNCOMPRESSED_BLOCK)
            };
            // At most 64 KiB.
            let length = block.len() as u32 | flag;
            self.out.extend_from_slice(&length.to_le_bytes());
            self.out.extend_from_slice(block);
        }
        Ok(())
    }

    fn output_bytes(&self) -> usize {
        self.out.len()
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        self.out.extend_from_slice(&[0; 4]);
        Ok(())
    }
}

pub(super) struct Decoder<'a> {
    rest: &'a [u8],
    header: Option<Header>,
    /// The end of the content so far, if the blocks are linked.
    history: Vec<u8>,
    content_bytes: u64,
    content_hash: XxHash32,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(rest: &'a [u8]) -> Self {
        Self {
            rest,
            header: None,
            history: Vec::new(),
            content_bytes: 0,
            content_hash: XxHash32::with_seed(0),
        }
    }

    /// Decodes one block.
    pub(super) fn read(&mut self, out: &mut [u8]) -> Result<Step, Stop> {
        let header = match self.header {
            Some(header) => header,
            None => *self.header.insert(Header::read(&mut self.rest)?),
        };
        // A block that does not fit stays unread.
        let mut rest = self.rest;
        let length = u32::from_le_bytes(take_array(&mut rest)?);
        if length == 0 {
            return self.check_end(&header, rest).map(|()| Step::End);
        }
        let block = take(&mut rest, (length & !UNCOMPRESSED_BLOCK) as usize)?;
        if block.len() > header.block_bytes {
            return Err(block_too_large());
        }
        if header.has(BLOCK_CHECKSUMS) {
            verify(&mut rest, checksum(block))?;
        }
        let count = if length & UNCOMPRESSED_BLOCK == 0 {
            self.decode_block(&header, block, out)?
        } else {
            let (at_least, suggested) = (block.len(), block.len());
            let target = out.get_mut(..block.len());
            target
                .ok_or(Stop::BlockTooLarge {
                    at_least,
                    suggested,
                })?
                .copy_from_slice(block);
            block.len()
        };
        self.rest = rest;
        self.note_content(&header, &out[..count]);
        Ok(Step::Wrote(count))
    }

    fn decode_block(&self, header: &Header, block: &[u8], out: &mut [u8]) -> Result<usize, Stop> {
        let space = out.len().min(header.block_bytes);
        let decoded = if header.has(INDEPENDENT_BLOCKS) {
            decompress_into(block, &mut out[..space])
        } else {
            decompress_into_with_dict(block, &mut out[..space], &self.history)
        };
        decoded.map_err(|error| match error {
            DecompressError::OutputTooSmall { .. } if space < header.block_bytes => {
                Stop::BlockTooLarge {
                    at_least: space + 1,
                    suggested: (space.max(block.len()) * GROWTH).clamp(1, header.block_bytes),
                }
            }
            DecompressError::OutputTooSmall { .. } => block_too_large(),
            error => Stop::damaged(error),
        })
    }

    fn note_content(&mut self, header: &Header, content: &[u8]) {
        self.content_bytes += content.len() as u64;
        if header.has(CONTENT_CHECKSUM) {
            self.content_hash.write(content);
        }
        if !header.has(INDEPENDENT_BLOCKS) {
            let new = &content[content.len().saturating_sub(HISTORY_BYTES)..];
            // Trimmed rarely, so that many tiny blocks do not each move all of it.
            if self.history.len() + new.len() > 2 * HISTORY_BYTES {
                self.history
                    .drain(..self.history.len() + new.len() - HISTORY_BYTES);
            }
            self.history.extend_from_slice(new);
        }
    }

    /// Checks what follows the end mark.
    fn check_end(&self, header: &Header, mut rest: &[u8]) -> Result<(), Stop> {
        if header.has(CONTENT_CHECKSUM) {
            verify(&mut rest, self.content_hash.finish_32().to_le_bytes())?;
        }
        if header
            .content_bytes
            .is_some_and(|it| it != self.content_bytes)
        {
            return Err(Stop::damaged("the content does not have the declared size"));
        }
        if !rest.is_empty() {
            return Err(Stop::damaged("bytes follow the frame"));
        }
        Ok(())
    }
}

/// The header of a frame.
#[derive(Clone, Copy)]
struct Header {
    flags: u8,
    /// The largest size of a block, compressed or not.
    block_bytes: usize,
    content_bytes: Option<u64>,
}

impl Header {
    fn read(rest: &mut &[u8]) -> Result<Self, Stop> {
        if take_array(rest)? != MAGIC {
            return Err(Stop::damaged("it does not begin with an LZ4 frame"));
        }
        let described = *rest;
        let [flags, block_size] = take_array(rest)?;
        if flags & VERSION_MASK != VERSION_1 {
            return Err(Stop::damaged("the frame's version is not 1"));
        }
        if flags & DICTIONARY != 0 {
            return Err(Stop::damaged("the frame needs a dictionary"));
        }
        if flags & RESERVED != 0 || !matches!(block_size, 0x40 | 0x50 | 0x60 | 0x70) {
            return Err(Stop::damaged(
                "the frame has an unknown option or block size",
            ));
        }
        let content_bytes = (flags & CONTENT_SIZE != 0).then(|| take_array(rest));
        let content_bytes = content_bytes.transpose()?.map(u64::from_le_bytes);
        let described = &described[..described.len() - rest.len()];
        if take_array(rest)? != [checksum(described)[1]] {
            return Err(Stop::damaged("the checksum of the frame's header is wrong"));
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

fn checksum(bytes: &[u8]) -> [u8; 4] {
    XxHash32::oneshot(0, bytes).to_le_bytes()
}

/// Takes a checksum, and compares it with the actual one.
fn verify(rest: &mut &[u8], actual: [u8; 4]) -> Result<(), Stop> {
    let is_right = take_array(rest)? == actual;
    is_right
        .then_some(())
        .ok_or_else(|| Stop::damaged("a checksum is wrong"))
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
    Stop::damaged("the frame is cut off")
}

fn block_too_large() -> Stop {
    Stop::damaged("a block is larger than the frame declares")
}
