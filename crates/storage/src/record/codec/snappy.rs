//! Snappy in the frames of snappy-java, and raw Snappy.
//!
//! | bytes | field | |
//! |---|---|---|
//! | 8 | magic | `82 53 4e 41 50 50 59 00` |
//! | 4 | version | 1, big-endian |
//! | 4 | compatible version | 1 |
//! | 4 | block length | of the compressed bytes, big-endian |
//! | … | block | raw Snappy of up to 32 KiB; blocks follow to the end of the data |
//!
//! Without the magic the data is one raw Snappy block, as some clients write it. Streams may be
//! concatenated: where a block's length would stand, another header may.

use std::io;

use snap::raw::{self, decompress_len, max_compress_len};

use super::decoder::{Step, Stop};
use super::encoder::Compress;

const MAGIC: [u8; 8] = *b"\x82SNAPPY\0";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 16;
/// Bytes of a block of snappy-java before compression.
const BLOCK_BYTES: usize = 32 << 10;
/// No Snappy element yields more: a copy of 64 bytes takes 3.
const MAX_RATIO: usize = 64 / 3 + 1;

pub(super) fn compressor(out: &mut Vec<u8>) -> Box<dyn Compress + '_> {
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&VERSION.to_be_bytes());
    out.extend_from_slice(&VERSION.to_be_bytes());
    let encoder = raw::Encoder::new();
    Box::new(Compressor { encoder, out })
}

struct Compressor<'a> {
    encoder: raw::Encoder,
    out: &'a mut Vec<u8>,
}

impl Compress for Compressor<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let out = &mut *self.out;
        for block in bytes.chunks(BLOCK_BYTES) {
            let start = out.len();
            out.resize(start + 4 + max_compress_len(block.len()), 0);
            let written = self.encoder.compress(block, &mut out[start + 4..])?;
            out[start..start + 4].copy_from_slice(&(written as u32).to_be_bytes());
            out.truncate(start + 4 + written);
        }
        Ok(())
    }

    fn output_bytes(&self) -> usize {
        self.out.len()
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct Decoder<'a> {
    /// `None` after a raw block.
    rest: Option<&'a [u8]>,
    is_framed: bool,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        Self {
            rest: Some(input),
            is_framed: input.starts_with(&MAGIC),
        }
    }

    pub(super) fn read(&mut self, out: &mut [u8]) -> Result<Step, Stop> {
        let (block, rest) = match self.rest {
            None => return Ok(Step::End),
            Some(block) if !self.is_framed => (block, None),
            Some([]) => return Ok(Step::End),
            Some(rest) if rest.starts_with(&MAGIC) => {
                self.rest = Some(after_header(rest)?);
                return Ok(Step::Wrote(0));
            }
            Some(rest) => {
                let (length, tail) = rest
                    .split_first_chunk::<4>()
                    .ok_or_else(|| Stop::damaged("a block's length is cut off"))?;
                let (block, tail) = tail
                    .split_at_checked(u32::from_be_bytes(*length) as usize)
                    .ok_or_else(|| Stop::damaged("a block is longer than the data"))?;
                (block, Some(tail))
            }
        };
        let count = decode_block(block, out)?;
        self.rest = rest;
        Ok(Step::Wrote(count))
    }
}

/// Checks a stream's header and returns what follows it.
fn after_header(bytes: &[u8]) -> Result<&[u8], Stop> {
    let (header, rest) = bytes
        .split_first_chunk::<HEADER_BYTES>()
        .ok_or_else(|| Stop::damaged("the header is cut off"))?;
    let compatible = u32::from_be_bytes([header[12], header[13], header[14], header[15]]);
    if compatible > VERSION {
        return Err(Stop::damaged("it needs a newer version of the framing"));
    }
    Ok(rest)
}

fn decode_block(block: &[u8], out: &mut [u8]) -> Result<usize, Stop> {
    let claimed = decompress_len(block).map_err(Stop::damaged)?;
    if claimed > block.len().saturating_mul(MAX_RATIO) {
        return Err(Stop::damaged("a block claims more than it can hold"));
    }
    let out = out.get_mut(..claimed).ok_or(Stop::BlockTooLarge {
        at_least: claimed,
        suggested: claimed,
    })?;
    raw::Decoder::new()
        .decompress(block, out)
        .map_err(Stop::damaged)
}
