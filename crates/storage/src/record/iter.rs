//! The records of a batch that is in memory as a whole. A server uses [`RecordReader`](super::RecordReader) instead.
//!
//! Invariants: nothing is allocated by a length that was not compared with the bytes that are
//! there; an iterator that met an error ends.

use bytes::Bytes;

use super::parse::{Input, Parsed, Parser, trailing_bytes};
use super::{BatchHeader, Header, Record, RecordError};

/// The fewest bytes a record can have: seven fields of one byte.
const MIN_RECORD_BYTES: usize = 7;

/// The records of one batch, not compressed (any more).
#[derive(Debug, Clone)]
pub struct RecordSection {
    header: BatchHeader,
    bytes: Bytes,
}

impl RecordSection {
    /// Takes the uncompressed record bytes of a batch with this header.
    ///
    /// # Errors
    /// [`RecordError::Inconsistent`] when so many records cannot be in so few bytes.
    pub(super) fn new(header: BatchHeader, bytes: Bytes) -> Result<Self, RecordError> {
        let count = usize::try_from(header.record_count).unwrap_or(usize::MAX);
        if count > bytes.len() / MIN_RECORD_BYTES {
            let reason = format!("{count} records in {} bytes", bytes.len());
            return Err(RecordError::Inconsistent(reason));
        }
        Ok(Self { header, bytes })
    }

    /// The batch's header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The uncompressed bytes of all records.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The records as borrowed slices: no allocation, no reference counting.
    pub fn refs(&self) -> RecordRefs<'_> {
        RecordRefs {
            bytes: &self.bytes,
            walk: Walk::new(&self.header),
        }
    }

    /// The records as owned values whose keys and values share this section's bytes.
    pub fn into_records(self) -> Records {
        Records {
            walk: Walk::new(&self.header),
            bytes: self.bytes,
        }
    }
}

/// A record whose key, value and headers are slices of the batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordRef<'a> {
    /// The record's offset in its log.
    pub offset: i64,
    /// The record's timestamp in Unix ms.
    pub timestamp_ms: i64,
    /// The key, if it has one.
    pub key: Option<&'a [u8]>,
    /// The value, if it has one.
    pub value: Option<&'a [u8]>,
    /// Bytes of the record in the batch before compression, its length field included.
    pub encoded_bytes: usize,
    header_count: usize,
    header_bytes: &'a [u8],
    /// The encoded key, value and headers.
    pub(super) content: &'a [u8],
}

impl<'a> From<Parsed<&'a [u8]>> for RecordRef<'a> {
    #[inline]
    fn from(parsed: Parsed<&'a [u8]>) -> Self {
        Self {
            offset: parsed.summary.offset,
            timestamp_ms: parsed.summary.timestamp_ms,
            key: parsed.key,
            value: parsed.value,
            encoded_bytes: parsed.summary.encoded_bytes,
            header_count: parsed.header_count,
            header_bytes: parsed.headers,
            content: parsed.content,
        }
    }
}

impl<'a> RecordRef<'a> {
    /// How many headers the record has.
    pub fn header_count(&self) -> usize {
        self.header_count
    }

    /// The headers' keys and values, in their order.
    pub fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        // Every header was read once when the record was, so nothing can fail here.
        let mut rest = self.header_bytes;
        (0..self.header_count)
            .map_while(move |_| Some((rest.nullable_field().ok()??, rest.nullable_field().ok()?)))
    }

    /// The memory that [`RecordRef::to_record`] takes. Many empty headers make it far larger than the encoded record.
    pub fn owned_bytes(&self) -> usize {
        size_of::<Record>() + self.content.len() + self.header_count * size_of::<Header>()
    }

    /// An owned record with a copy of the bytes.
    ///
    /// # Errors
    /// [`RecordError::TooLarge`] if it would take more memory than `max_bytes`.
    pub fn to_record(&self, max_bytes: usize) -> Result<Record, RecordError> {
        if self.owned_bytes() > max_bytes {
            let bytes = self.owned_bytes() as u64;
            return Err(RecordError::TooLarge { bytes });
        }
        let copy = Bytes::copy_from_slice(self.content);
        Ok(self.to_record_with(|part| {
            let start = part.as_ptr().addr() - self.content.as_ptr().addr();
            copy.slice(start..start + part.len())
        }))
    }

    fn to_record_with(self, own: impl Fn(&[u8]) -> Bytes) -> Record {
        let mut headers = Vec::with_capacity(self.header_count);
        headers.extend(self.headers().map(|(key, value)| Header {
            key: own(key),
            value: value.map(&own),
        }));
        Record {
            offset: self.offset,
            timestamp_ms: self.timestamp_ms,
            key: self.key.map(&own),
            value: self.value.map(&own),
            headers,
        }
    }
}

/// The records of a batch as borrowed slices; see [`RecordSection::refs`].
#[derive(Debug, Clone)]
pub struct RecordRefs<'a> {
    bytes: &'a [u8],
    walk: Walk,
}

impl<'a> Iterator for RecordRefs<'a> {
    type Item = Result<RecordRef<'a>, RecordError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.walk.next(self.bytes)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.walk.size_hint()
    }
}

/// The records of a batch as owned values; see [`RecordSection::into_records`].
#[derive(Debug, Clone)]
pub struct Records {
    bytes: Bytes,
    walk: Walk,
}

impl Iterator for Records {
    type Item = Result<Record, RecordError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let next = self.walk.next(&self.bytes)?;
        Some(next.map(|record| record.to_record_with(|part| self.bytes.slice_ref(part))))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.walk.size_hint()
    }
}

/// How far a batch has been read.
#[derive(Debug, Clone)]
struct Walk {
    parser: Parser,
    position: usize,
    ended: bool,
}

impl Walk {
    fn new(header: &BatchHeader) -> Self {
        Self {
            parser: Parser::new(header),
            position: 0,
            ended: false,
        }
    }

    #[inline]
    fn next<'a>(&mut self, bytes: &'a [u8]) -> Option<Result<RecordRef<'a>, RecordError>> {
        if self.ended {
            return None;
        }
        if self.parser.remaining() <= 0 {
            self.ended = true;
            return (self.position < bytes.len()).then(|| Err(trailing_bytes()));
        }
        match self.parser.take(&mut &bytes[self.position..]) {
            Ok(parsed) => {
                self.position += parsed.summary.encoded_bytes;
                Some(Ok(parsed.into()))
            }
            Err(flaw) => {
                self.ended = true;
                Some(Err(self.parser.error(flaw)))
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        if self.ended {
            return (0, Some(0));
        }
        let rest = usize::try_from(self.parser.remaining()).unwrap_or(0);
        // One more: the error about bytes behind the last record. At least: one error.
        (rest.min(1), Some(rest.saturating_add(1)))
    }
}
