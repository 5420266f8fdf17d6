//! Zstandard: RFC 8878, one frame or several.
//!
//! A frame that fits the output is decoded in one call, which needs no window. That matters because a frame without its size, as
//! Java writes it, declares the whole window of its level however short it is.

use std::io;

use zstd::stream::raw::CParameter;
use zstd::stream::write::Encoder;
use zstd::zstd_safe::{
    CONTENTSIZE_UNKNOWN, DCtx, FrameHeaderStatus, InBuffer, OutBuffer, ResetDirective,
    find_frame_compressed_size, get_error_name, get_frame_header,
};

use super::decoder::{Step, Stop};
use super::encoder::Compress;

/// The largest window a frame may ask for: what the highest level uses, and what the library accepts by default.
const MAX_WINDOW_BYTES: u64 = 128 << 20;
/// Besides its window, the library buffers one block of input and two of output.
const BLOCK_BUFFER_BYTES: usize = 3 * (128 << 10);
const DEFAULT_LEVEL: i32 = 3;
/// Higher levels get the window of this one, 8 MiB. Their own would take up to 800 MiB with its tables.
const MAX_ORDINARY_LEVEL: i32 = 19;
const MAX_ORDINARY_WINDOW_LOG: u32 = 23;

pub(super) type Context = DCtx<'static>;

/// An upper estimate of a compressor's window and tables.
pub(super) fn table_bytes(level: Option<i32>, size_bytes: usize) -> usize {
    let for_any_size = match level.unwrap_or(DEFAULT_LEVEL) {
        ..=4 => 5 << 20,
        5..=9 => 16 << 20,
        _ => 140 << 20,
    };
    // The library scales them down to the input.
    size_bytes.saturating_mul(36).min(for_any_size)
}

pub(super) fn compressor(
    level: Option<i32>,
    size_bytes: usize,
    out: &mut Vec<u8>,
) -> io::Result<Box<dyn Compress + '_>> {
    let level = level.unwrap_or(DEFAULT_LEVEL);
    let mut encoder = Encoder::new(out, level)?;
    encoder.set_pledged_src_size(Some(size_bytes as u64))?;
    encoder.set_parameter(CParameter::ContentSizeFlag(true))?;
    if level > MAX_ORDINARY_LEVEL {
        encoder.set_parameter(CParameter::WindowLog(MAX_ORDINARY_WINDOW_LOG))?;
    }
    Ok(Box::new(encoder))
}

impl Compress for Encoder<'static, &mut Vec<u8>> {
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

pub(super) struct Decoder<'a> {
    rest: &'a [u8],
    phase: Phase,
}

#[derive(Clone, Copy)]
enum Phase {
    BetweenFrames,
    /// The next frame needs a window of this size.
    AwaitingWindow(usize),
    WindowAllowed,
    InFrame,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(rest: &'a [u8]) -> Self {
        let phase = Phase::BetweenFrames;
        Self { rest, phase }
    }

    pub(super) fn allow_window(&mut self) {
        if let Phase::AwaitingWindow(_) = self.phase {
            self.phase = Phase::WindowAllowed;
        }
    }

    pub(super) fn read(
        &mut self,
        context: &mut Option<Context>,
        out: &mut [u8],
    ) -> Result<Step, Stop> {
        let context = context.get_or_insert_with(DCtx::create);
        match self.phase {
            Phase::BetweenFrames if self.rest.is_empty() => Ok(Step::End),
            _ if out.is_empty() => Ok(Step::NeedsSpace(1)),
            Phase::BetweenFrames => self.begin_frame(context, out),
            Phase::AwaitingWindow(size_bytes) => Ok(Step::NeedsWindow(size_bytes)),
            Phase::WindowAllowed => {
                context
                    .reset(ResetDirective::SessionOnly)
                    .map_err(damaged)?;
                self.phase = Phase::InFrame;
                self.continue_frame(context, out)
            }
            Phase::InFrame => self.continue_frame(context, out),
        }
    }

    fn begin_frame(&mut self, context: &mut Context, out: &mut [u8]) -> Result<Step, Stop> {
        let FrameHeaderStatus::Complete(header) = get_frame_header(self.rest).map_err(damaged)?
        else {
            return Err(cut_off());
        };
        if header.windowSize > MAX_WINDOW_BYTES {
            return Err(Stop::damaged("a frame needs a window of more than 128 MiB"));
        }
        let frame_bytes = find_frame_compressed_size(self.rest).map_err(damaged)?;
        let (frame, rest) = self
            .rest
            .split_at_checked(frame_bytes)
            .ok_or_else(cut_off)?;
        let expected_bytes = match header.frameContentSize {
            CONTENTSIZE_UNKNOWN => frame_bytes as u64,
            known => known,
        };
        // If the cause of a failure is not the size of the output, the second attempt reports it.
        if expected_bytes <= out.len() as u64
            && context.reset(ResetDirective::SessionOnly).is_ok()
            && let Ok(count) = context.decompress(out, frame)
        {
            self.rest = rest;
            return Ok(Step::Wrote(count));
        }
        let size_bytes =
            header.windowSize.min(header.frameContentSize) as usize + BLOCK_BUFFER_BYTES;
        self.phase = Phase::AwaitingWindow(size_bytes);
        Ok(Step::NeedsWindow(size_bytes))
    }

    fn continue_frame(&mut self, context: &mut Context, out: &mut [u8]) -> Result<Step, Stop> {
        let (mut input, mut output) = (InBuffer::around(self.rest), OutBuffer::around(out));
        let hint = context
            .decompress_stream(&mut output, &mut input)
            .map_err(damaged)?;
        self.rest = &self.rest[input.pos()..];
        if hint == 0 {
            self.phase = Phase::BetweenFrames;
        } else if input.pos() == 0 && output.pos() == 0 {
            return Err(cut_off());
        }
        Ok(Step::Wrote(output.pos()))
    }
}

fn damaged(code: usize) -> Stop {
    Stop::damaged(get_error_name(code))
}

fn cut_off() -> Stop {
    Stop::damaged("the frame is cut off")
}
