//! Compresses bytes that arrive in pieces.

use std::io;

use super::{Compression, RecordError, gzip, lz4, snappy, zstd};

/// Small pieces are collected up to this size, because each write to a codec has a cost or becomes a block.
const STAGED_BYTES: usize = 64 << 10;

/// An upper bound for the tables and buffers of gzip, Snappy and LZ4.
const SMALL_STATE_BYTES: usize = 512 << 10;

/// The compressor of one codec, which appends to a vector.
pub(super) trait Compress {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// The length of the vector.
    fn output_bytes(&self) -> usize;

    fn finish(self: Box<Self>) -> io::Result<()>;
}

impl Compress for &mut Vec<u8> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.extend_from_slice(bytes);
        Ok(())
    }

    fn output_bytes(&self) -> usize {
        self.len()
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}

pub(in crate::record) struct Encoder<'a> {
    codec: Compression,
    compressor: Box<dyn Compress + 'a>,
    staged: Vec<u8>,
    /// The number of bytes that are still to come.
    left_bytes: usize,
}

impl<'a> Encoder<'a> {
    /// An upper estimate of the memory that an encoder takes besides its output.
    pub(in crate::record) fn state_bytes(
        codec: Compression,
        level: Option<i32>,
        size_bytes: usize,
    ) -> usize {
        match codec {
            Compression::None => 0,
            Compression::Zstd => SMALL_STATE_BYTES + zstd::table_bytes(level, size_bytes),
            _ => SMALL_STATE_BYTES,
        }
    }

    /// An encoder of exactly `size_bytes`, which appends to `out`.
    pub(in crate::record) fn new(
        codec: Compression,
        level: Option<i32>,
        size_bytes: usize,
        out: &'a mut Vec<u8>,
    ) -> Result<Self, RecordError> {
        codec.check_level(level)?;
        let compressor = match codec {
            Compression::None => Box::new(out),
            Compression::Gzip => gzip::compressor(level, out),
            Compression::Snappy => snappy::compressor(out),
            Compression::Lz4 => lz4::compressor(level, out),
            Compression::Zstd => zstd::compressor(level, size_bytes, out).map_err(failed(codec))?,
        };
        Ok(Self {
            codec,
            compressor,
            staged: Vec::new(),
            left_bytes: size_bytes,
        })
    }

    pub(in crate::record) fn write(&mut self, mut bytes: &[u8]) -> Result<(), RecordError> {
        self.left_bytes = self.left_bytes.saturating_sub(bytes.len());
        while !bytes.is_empty() {
            if self.staged.is_empty() && (self.left_bytes == 0 || self.codec == Compression::None) {
                return self.compressor.write(bytes).map_err(failed(self.codec));
            }
            let (fitting, rest) = bytes.split_at(bytes.len().min(STAGED_BYTES - self.staged.len()));
            self.staged.extend_from_slice(fitting);
            if self.staged.len() == STAGED_BYTES {
                self.flush()?;
            }
            bytes = rest;
        }
        Ok(())
    }

    /// The length of the output so far.
    pub(in crate::record) fn output_bytes(&self) -> usize {
        self.compressor.output_bytes()
    }

    pub(in crate::record) fn finish(mut self) -> Result<(), RecordError> {
        if self.left_bytes > 0 {
            return Err(failed(self.codec)(io::ErrorKind::UnexpectedEof.into()));
        }
        self.flush()?;
        self.compressor.finish().map_err(failed(self.codec))
    }

    fn flush(&mut self) -> Result<(), RecordError> {
        self.compressor
            .write(&self.staged)
            .map_err(failed(self.codec))?;
        self.staged.clear();
        Ok(())
    }
}

fn failed(codec: Compression) -> impl FnOnce(io::Error) -> RecordError {
    move |error| RecordError::Compress {
        codec,
        reason: error.to_string(),
    }
}
