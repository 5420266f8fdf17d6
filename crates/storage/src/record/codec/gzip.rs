//! Gzip: RFC 1952, one member or several.

use std::io::{self, Read};

use flate2::Compression as Level;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;

use super::decoder::{Step, Stop};
use super::encoder::Compress;

pub(super) fn compressor(level: Option<i32>, out: &mut Vec<u8>) -> Box<dyn Compress + '_> {
    let level = match level.map(u32::try_from) {
        Some(Ok(level)) => Level::new(level),
        // −1 is gzip's own name for its default.
        Some(Err(_)) | None => Level::default(),
    };
    Box::new(GzEncoder::new(out, level))
}

impl Compress for GzEncoder<&mut Vec<u8>> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        io::Write::write_all(self, bytes)
    }

    fn output_bytes(&self) -> usize {
        self.get_ref().len()
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        Self::finish(*self).map(drop)
    }
}

pub(super) struct Decoder<'a>(MultiGzDecoder<&'a [u8]>);

impl<'a> Decoder<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        Self(MultiGzDecoder::new(input))
    }

    pub(super) fn read(&mut self, out: &mut [u8]) -> Result<Step, Stop> {
        if out.is_empty() {
            return Ok(Step::NeedsSpace(1));
        }
        Ok(match self.0.read(out).map_err(Stop::damaged)? {
            0 => Step::End,
            count => Step::Wrote(count),
        })
    }
}
