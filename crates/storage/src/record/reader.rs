//! Reads the records of a batch as a stream, within the [memory budget](super::budget) of the process.

use super::parse::{
    Flaw, Input, MAX_PREFIX_BYTES, Parser, RecordSummary, record_length, trailing_bytes,
};
use super::stream::Stream;
use super::varint::MAX_VARINT_BYTES;
use super::{BATCH_HEADER_BYTES, BatchHeader, Compression, RecordError, RecordRef};

/// Reads and validates the records of one batch in order. It does not verify the checksum.
///
/// | method | holds in memory |
/// |---|---|
/// | [`next_summary`](Self::next_summary), [`for_each_summary`](Self::for_each_summary) | no part of a record |
/// | [`next_key`](Self::next_key) | one key |
/// | [`next_record`](Self::next_record) | one record |
///
/// All readers of a process share one memory budget. Reading a compressed batch may therefore block the thread, unless
/// [`preload`](Self::preload) has returned `true`. A reader cannot be held across an `.await`.
///
/// The methods return an error for malformed data, and [`RecordError::DecompressedTooLarge`] beyond the reader's limit.
pub struct RecordReader<'a> {
    header: BatchHeader,
    parser: Parser,
    /// The key of the last record, if that was not in memory as a whole. It is dropped before the stream, whose lease covers it.
    key: Vec<u8>,
    stream: Stream<'a>,
}

/// A record's summary and its key.
pub type KeyedSummary<'a> = (RecordSummary, Option<&'a [u8]>);

impl<'a> RecordReader<'a> {
    /// A reader of the whole batch `bytes`, whose records may decompress to at most `max_bytes`.
    ///
    /// # Errors
    /// [`RecordError::UnknownCompression`].
    pub fn new(
        header: BatchHeader,
        bytes: &'a [u8],
        max_bytes: usize,
    ) -> Result<Self, RecordError> {
        let stored = bytes.get(BATCH_HEADER_BYTES..).unwrap_or_default();
        let codec = match header.compression()? {
            // A batch that compaction has emptied may still name a codec.
            _ if stored.is_empty() => Compression::None,
            codec => codec,
        };
        Ok(Self {
            header,
            parser: Parser::new(&header),
            stream: Stream::new(codec, stored, max_bytes),
            key: Vec::new(),
        })
    }

    /// The batch's header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Decompresses up to 1 MiB, and never blocks. Returns whether all records are in memory now.
    ///
    /// # Errors
    /// If the compressed data is damaged or exceeds the limit.
    pub fn preload(&mut self) -> Result<bool, RecordError> {
        self.stream.preload()
    }

    /// The uncompressed size of the records that were read.
    pub fn bytes_read(&self) -> usize {
        self.stream.position()
    }

    /// Returns to the first record. Up to 1 MiB of records are not decompressed again.
    pub fn rewind(&mut self) {
        self.parser = Parser::new(&self.header);
        self.stream.rewind();
    }

    /// Reads all remaining records, and rewinds. Returns the uncompressed size of all records.
    ///
    /// # Errors
    /// See [`RecordReader`].
    pub fn validate(&mut self) -> Result<usize, RecordError> {
        self.for_each_summary(|_| {})?;
        let size_bytes = self.bytes_read();
        self.rewind();
        Ok(size_bytes)
    }

    /// Calls `each` for all remaining records. This is faster than a loop over [`next_summary`](Self::next_summary).
    ///
    /// # Errors
    /// See [`RecordReader`].
    #[inline]
    pub fn for_each_summary(
        &mut self,
        mut each: impl FnMut(RecordSummary),
    ) -> Result<(), RecordError> {
        loop {
            // Local copies, so that they stay in registers.
            let (mut parser, mut rest) = (self.parser, self.stream.available());
            let available = rest.len();
            while parser.remaining() > 0
                && let Ok(parsed) = parser.take(&mut rest)
            {
                each(parsed.summary);
            }
            self.parser = parser;
            self.stream.take(available - rest.len());
            // The end, an error, or a record that is not in memory as a whole.
            match self.next_summary()? {
                Some(summary) => each(summary),
                None => return Ok(()),
            }
        }
    }

    /// Reads the records before an offset, without keeping any of them. Returns the offset of the next record.
    ///
    /// # Errors
    /// See [`RecordReader`].
    pub fn skip_before(&mut self, offset: i64) -> Result<Option<i64>, RecordError> {
        while self.parser.remaining() > 0 {
            self.stream.fill(MAX_PREFIX_BYTES)?;
            let next = self.parser.peek_offset(self.stream.available());
            let next = next.map_err(|flaw| self.parser.error(flaw))?;
            if next >= offset {
                return Ok(Some(next));
            }
            self.next_summary()?;
        }
        Ok(None)
    }

    /// Reads the next record without keeping any of it.
    ///
    /// # Errors
    /// See [`RecordReader`].
    pub fn next_summary(&mut self) -> Result<Option<RecordSummary>, RecordError> {
        Ok(self.next_keyed(false)?.map(|(summary, _)| summary))
    }

    /// Reads the next record, and keeps only its key.
    ///
    /// # Errors
    /// See [`RecordReader`].
    pub fn next_key(&mut self) -> Result<Option<KeyedSummary<'_>>, RecordError> {
        self.next_keyed(true)
    }

    /// Reads the next record.
    ///
    /// # Errors
    /// See [`RecordReader`].
    pub fn next_record(&mut self) -> Result<Option<RecordRef<'_>>, RecordError> {
        let Some(size) = self.next_size()? else {
            return Ok(None);
        };
        if !self.stream.fill(size.encoded_bytes)? {
            return Err(self.parser.error(Flaw::BeyondBatch));
        }
        let parsed = self.parser.take(&mut self.stream.take(size.encoded_bytes));
        let parsed = parsed.map_err(|flaw| self.parser.error(flaw))?;
        Ok(Some(parsed.into()))
    }

    /// Without `needs_key`, the returned key may be empty.
    #[inline]
    fn next_keyed(&mut self, needs_key: bool) -> Result<Option<KeyedSummary<'_>>, RecordError> {
        let Some(size) = self.next_size()? else {
            return Ok(None);
        };
        if size.encoded_bytes > self.stream.available().len() {
            return self.next_in_pieces(size, needs_key).map(Some);
        }
        let parsed = self.parser.take(&mut self.stream.take(size.encoded_bytes));
        let parsed = parsed.map_err(|flaw| self.parser.error(flaw))?;
        Ok(Some((parsed.summary, parsed.key)))
    }

    fn next_in_pieces(
        &mut self,
        size: Size,
        needs_key: bool,
    ) -> Result<KeyedSummary<'_>, RecordError> {
        self.stream.take(size.encoded_bytes - size.body_bytes);
        self.key.clear();
        let mut pieces = Pieces {
            stream: &mut self.stream,
            left_bytes: size.body_bytes,
            key: needs_key.then_some(&mut self.key),
            failure: None,
        };
        match self.parser.body(&mut pieces, size.encoded_bytes) {
            Ok(parsed) => Ok((parsed.summary, parsed.key.map(|()| &self.key[..]))),
            Err(flaw) => Err(pieces.failure.unwrap_or_else(|| self.parser.error(flaw))),
        }
    }

    /// The size of the next record, which stays unread. After the last one, this checks that the data ends.
    #[inline]
    fn next_size(&mut self) -> Result<Option<Size>, RecordError> {
        self.stream.fill(MAX_VARINT_BYTES)?;
        let mut rest = self.stream.available();
        let available = rest.len();
        if self.parser.remaining() <= 0 {
            return if available == 0 {
                Ok(None)
            } else {
                Err(trailing_bytes())
            };
        }
        let body_bytes = record_length(&mut rest).map_err(|flaw| self.parser.error(flaw))?;
        Ok(Some(Size {
            body_bytes,
            encoded_bytes: available - rest.len() + body_bytes,
        }))
    }

    /// Rewinds, and returns the bytes of the records. Rewind again before reading records.
    pub(super) fn raw(&mut self) -> &mut Stream<'a> {
        self.rewind();
        &mut self.stream
    }
}

#[derive(Clone, Copy)]
struct Size {
    /// Without the length field.
    body_bytes: usize,
    encoded_bytes: usize,
}

/// The body of a record that is not in memory as a whole.
struct Pieces<'s, 'a> {
    stream: &'s mut Stream<'a>,
    left_bytes: usize,
    /// Receives the key, if it is needed.
    key: Option<&'s mut Vec<u8>>,
    /// The error of the stream, which a [`Flaw`] cannot carry.
    failure: Option<RecordError>,
}

impl Pieces<'_, '_> {
    /// `each` returns how much memory it holds.
    fn read(&mut self, count: usize, mut each: impl FnMut(&[u8]) -> usize) -> Result<(), Flaw> {
        self.left_bytes = self
            .left_bytes
            .checked_sub(count)
            .ok_or(Flaw::BeyondRecord)?;
        match self.stream.take_pieces(count, |piece| Ok(each(piece))) {
            Ok(true) => Ok(()),
            incomplete => {
                self.failure = incomplete.err();
                Err(Flaw::BeyondBatch)
            }
        }
    }
}

impl Input for Pieces<'_, '_> {
    type Field = ();

    fn byte(&mut self) -> Result<u8, Flaw> {
        let mut byte = 0;
        self.read(1, |piece| {
            byte = piece[0];
            0
        })?;
        Ok(byte)
    }

    fn field(&mut self, length: usize) -> Result<(), Flaw> {
        self.read(length, |_| 0)
    }

    fn key(&mut self, length: usize) -> Result<(), Flaw> {
        let Some(key) = self.key.take() else {
            return self.field(length);
        };
        self.read(length, |piece| {
            key.extend_from_slice(piece);
            key.len()
        })
    }

    fn equals(&mut self, expected: &[u8]) -> Result<bool, Flaw> {
        let mut is_equal = true;
        for byte in expected {
            is_equal &= self.byte()? == *byte;
        }
        Ok(is_equal)
    }

    fn rest(&self) {}

    fn is_at_end(&self) -> bool {
        self.left_bytes == 0
    }
}
