//! Decompresses in steps, within a limit.

use std::fmt::Display;

use super::{Compression, RecordError, gzip, lz4, snappy, zstd};

/// State that is expensive to create, and that one decoder after another may use.
#[derive(Default)]
pub(in crate::record) struct Contexts {
    zstd: Option<zstd::Context>,
}

/// The result of [`Decoder::read`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::record) enum Step {
    /// It has made progress, and has written this many bytes, possibly none.
    Wrote(usize),
    /// Call it again with an output of at least this size.
    NeedsSpace(usize),
    /// It must allocate this many bytes. Call [`Decoder::allow_window`] before it continues.
    NeedsWindow(usize),
    /// The input has ended correctly.
    End,
}

/// Why a codec has not made a [`Step`].
pub(super) enum Stop {
    /// The next block has at least this many bytes, which is more than the output holds. `suggested` is a size to try.
    BlockTooLarge { at_least: usize, suggested: usize },
    /// The input is not what the codec writes.
    Damaged(String),
}

impl Stop {
    pub(super) fn damaged(reason: impl Display) -> Self {
        Self::Damaged(format!("{reason}"))
    }
}

pub(in crate::record) struct Decoder<'a> {
    codec: Compression,
    input: &'a [u8],
    max_bytes: usize,
    written_bytes: usize,
    state: State<'a>,
}

enum State<'a> {
    Gzip(Box<gzip::Decoder<'a>>),
    Snappy(snappy::Decoder<'a>),
    Lz4(lz4::Decoder<'a>),
    Zstd(zstd::Decoder<'a>),
}

impl<'a> Decoder<'a> {
    /// `None` for [`Compression::None`].
    pub(in crate::record) fn new(
        codec: Compression,
        input: &'a [u8],
        max_bytes: usize,
    ) -> Option<Self> {
        let state = match codec {
            Compression::None => return None,
            Compression::Gzip => State::Gzip(Box::new(gzip::Decoder::new(input))),
            Compression::Snappy => State::Snappy(snappy::Decoder::new(input)),
            Compression::Lz4 => State::Lz4(lz4::Decoder::new(input)),
            Compression::Zstd => State::Zstd(zstd::Decoder::new(input)),
        };
        Some(Self {
            codec,
            input,
            max_bytes,
            written_bytes: 0,
            state,
        })
    }

    /// Returns to the start of the input.
    pub(in crate::record) fn restart(&mut self) {
        if let Some(new) = Self::new(self.codec, self.input, self.max_bytes) {
            *self = new;
        }
    }

    /// Grants the last [`Step::NeedsWindow`].
    pub(in crate::record) fn allow_window(&mut self) {
        if let State::Zstd(decoder) = &mut self.state {
            decoder.allow_window();
        }
    }

    /// Writes the next bytes to the start of `out`. Each call must get the same `contexts`.
    pub(in crate::record) fn read(
        &mut self,
        contexts: &mut Contexts,
        out: &mut [u8],
    ) -> Result<Step, RecordError> {
        let (codec, limit_bytes) = (self.codec, self.max_bytes);
        let allowed = limit_bytes.saturating_sub(self.written_bytes);
        // One more byte tells "exactly the limit" from "beyond it".
        let useful = allowed.saturating_add(1);
        let space = out.len().min(useful);
        let out = &mut out[..space];
        let step = match &mut self.state {
            State::Gzip(decoder) => decoder.read(out),
            State::Snappy(decoder) => decoder.read(out),
            State::Lz4(decoder) => decoder.read(out),
            State::Zstd(decoder) => decoder.read(&mut contexts.zstd, out),
        };
        match step {
            Ok(Step::Wrote(count))
            | Err(Stop::BlockTooLarge {
                at_least: count, ..
            }) if count > allowed => Err(RecordError::DecompressedTooLarge { codec, limit_bytes }),
            Ok(step) => {
                if let Step::Wrote(count) = step {
                    self.written_bytes += count;
                }
                Ok(step)
            }
            Err(Stop::BlockTooLarge { suggested, .. }) => {
                Ok(Step::NeedsSpace(suggested.min(useful)))
            }
            Err(Stop::Damaged(reason)) => Err(RecordError::Decompress { codec, reason }),
        }
    }
}
