//! Decodes a batch for a queue with order or delays. It may wait for the memory budget of readers.

use std::hash::{DefaultHasher, Hasher};

use bytes::BytesMut;
use dlog_share::{Delay, Scanned, Span};
use dlog_storage::record::{Batch, BatchHeader, LooseRecord, RecordError, RecordReader, RecordRef};

/// The most offsets in one chunk. A compressed batch can have millions of records.
const CHUNK_OFFSETS: i64 = 100_000;

/// A larger batch has several chunks of at most this size, or of one record, so that it does not displace all others.
const MAX_CHUNK_BYTES: usize = 4 << 20;

/// The memory of a chunk besides its records.
const CHUNK_BYTES: usize = 400;

/// The decoded records of a batch, or of a part of a very long one.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) header: BatchHeader,
    /// The offsets that it covers.
    pub(super) span: Span,
    pub(super) facts: Vec<Scanned>,
    /// In the order of `facts`.
    records: Vec<LooseRecord>,
    pub(super) size_bytes: usize,
}

impl Chunk {
    /// Decodes the part of a batch that covers `offset`, or its first part if it begins later.
    ///
    /// # Errors
    /// For a damaged or invalid batch, and for one with more than `max_bytes` of records.
    pub(super) fn decode(
        batch: &Batch,
        offset: i64,
        delay_header: Option<&[u8]>,
        max_bytes: usize,
    ) -> Result<Self, RecordError> {
        let header = *batch.header();
        let mut chunk = Self {
            header,
            span: Span {
                base_offset: header.base_offset,
                last_offset: header.last_offset(),
            },
            facts: Vec::new(),
            records: Vec::new(),
            size_bytes: CHUNK_BYTES,
        };
        if header.record_count == 0 {
            return Ok(chunk);
        }
        let mut reader = open(batch, max_bytes)?;
        let part = Part::around(offset, &mut reader)?;
        chunk.span = part.span;
        chunk.size_bytes += part.size_bytes + part.count * size_of::<(Scanned, LooseRecord)>();
        chunk.facts.reserve_exact(part.count);
        chunk.records.reserve_exact(part.count);
        let mut buffer = BytesMut::with_capacity(part.size_bytes);
        reader.rewind();
        reader.skip_before(part.span.base_offset)?;
        while chunk.records.len() < part.count
            && let Some(record) = reader.next_record()?
        {
            chunk.facts.push(facts_of(&record, delay_header));
            chunk
                .records
                .push(LooseRecord::copy_of(&record, &mut buffer));
        }
        Ok(chunk)
    }

    pub(super) fn covers(&self, offset: i64) -> bool {
        (self.span.base_offset..=self.span.last_offset).contains(&offset)
    }

    pub(super) fn record(&self, offset: i64) -> Option<&LooseRecord> {
        let at = self
            .records
            .binary_search_by_key(&offset, LooseRecord::offset);
        self.records.get(at.ok()?)
    }
}

/// The extent of a chunk.
struct Part {
    span: Span,
    count: usize,
    size_bytes: usize,
}

impl Part {
    /// Reads all records, and returns the part that covers `offset`. The parts of a batch do not depend on the offset.
    fn around(offset: i64, reader: &mut RecordReader<'_>) -> Result<Self, RecordError> {
        let header = *reader.header();
        let first = header.base_offset
            + (offset - header.base_offset).max(0) / CHUNK_OFFSETS * CHUNK_OFFSETS;
        let mut span = Span {
            base_offset: first,
            last_offset: header
                .last_offset()
                .min(first.saturating_add(CHUNK_OFFSETS - 1)),
        };
        let (mut count, mut size_bytes) = (0, 0);
        reader.for_each_summary(|record| {
            if !(first..=span.last_offset).contains(&record.offset) {
                return;
            }
            if count > 0 && size_bytes + record.encoded_bytes > MAX_CHUNK_BYTES {
                if record.offset > offset {
                    span.last_offset = record.offset - 1;
                    return;
                }
                (span.base_offset, count, size_bytes) = (record.offset, 0, 0);
            }
            count += 1;
            size_bytes += record.encoded_bytes;
        })?;
        Ok(Self {
            span,
            count,
            size_bytes,
        })
    }
}

/// Verifies the checksum of a batch, and returns its reader.
pub(super) fn open(batch: &Batch, max_bytes: usize) -> Result<RecordReader<'_>, RecordError> {
    // The records get a new checksum, which would hide damage.
    batch.verify_crc()?;
    batch.reader(max_bytes)
}

fn facts_of(record: &RecordRef<'_>, delay_header: Option<&[u8]>) -> Scanned {
    let hash = |key: &[u8]| {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        hasher.finish()
    };
    let header = |name| record.headers().filter(|(key, _)| *key == name).last();
    Scanned {
        offset: record.offset,
        key: record.key.map(hash),
        delay: delay_header
            .and_then(header)
            .map_or(Delay::None, |(_, value)| delay_of(value)),
    }
}

pub(super) fn delay_of(value: Option<&[u8]>) -> Delay {
    let text = value.and_then(|value| str::from_utf8(value).ok());
    let at_ms = text.and_then(|text| text.trim().parse().ok());
    at_ms.map_or(Delay::Invalid, Delay::Until)
}

#[cfg(test)]
mod tests {
    use dlog_storage::record::{BatchBuilder, Compression, Header};

    use super::*;

    #[test]
    fn a_delay_is_a_decimal_number() {
        assert_eq!(
            delay_of(Some(b" 1700000000000\n")),
            Delay::Until(1_700_000_000_000)
        );
        assert_eq!(delay_of(Some(b"-5")), Delay::Until(-5));
        let binary = 1_700_000_000_000_i64.to_be_bytes();
        for wrong in [&b""[..], b"soon", b"1.5", b"99999999999999999999", &binary] {
            assert_eq!(delay_of(Some(wrong)), Delay::Invalid, "{wrong:?}");
        }
        assert_eq!(delay_of(None), Delay::Invalid);
    }

    #[test]
    fn a_long_batch_has_several_chunks_and_the_last_header_counts() {
        let due = |value: &'static str| Header {
            key: "due".into(),
            value: Some(value.into()),
        };
        let mut builder = BatchBuilder::new()
            .base_offset(7)
            .compression(Compression::Lz4, None);
        for delta in [0, 99_999, 100_000, 250_000] {
            let headers = [due("1"), due("2")];
            builder
                .push_at(delta, 0, Some(b"k"), None, &headers)
                .unwrap();
        }
        let batch = Batch::from_bytes(builder.build().unwrap()).unwrap();
        for (offset, span, offsets) in [
            (0, (7, 100_006), vec![7, 100_006]),
            (100_007, (100_007, 200_006), vec![100_007]),
            (250_007, (200_007, 250_007), vec![250_007]),
        ] {
            let chunk = Chunk::decode(&batch, offset, Some(b"due"), 1 << 20).unwrap();
            assert_eq!((chunk.span.base_offset, chunk.span.last_offset), span);
            assert_eq!(
                Vec::from_iter(chunk.facts.iter().map(|it| it.offset)),
                offsets
            );
            assert!(chunk.facts.iter().all(|it| it.delay == Delay::Until(2)));
        }
        assert!(Chunk::decode(&batch, 0, None, 10).is_err());
    }

    #[test]
    fn a_chunk_of_a_large_batch_is_small() {
        let mut builder = BatchBuilder::new();
        (0..12).for_each(|_| builder.push(0, None, Some(&[0; 1_000_000]), &[]).unwrap());
        let batch = Batch::from_bytes(builder.build().unwrap()).unwrap();
        let chunk = Chunk::decode(&batch, 5, None, usize::MAX).unwrap();
        assert_eq!((chunk.span.base_offset, chunk.span.last_offset), (4, 7));
        assert!(chunk.size_bytes < MAX_CHUNK_BYTES);
    }

    #[test]
    fn many_small_records_do_not_enlarge_the_chunk_of_large_ones() {
        let mut builder = BatchBuilder::new();
        (0..12).for_each(|_| builder.push(0, None, Some(&[0; 1_000_000]), &[]).unwrap());
        (0..100).for_each(|_| builder.push(0, None, None, &[]).unwrap());
        let batch = Batch::from_bytes(builder.build().unwrap()).unwrap();
        for (offset, span) in [(0, (0, 3)), (7, (4, 7)), (8, (8, 111)), (111, (8, 111))] {
            let chunk = Chunk::decode(&batch, offset, None, usize::MAX).unwrap();
            assert_eq!((chunk.span.base_offset, chunk.span.last_offset), span);
            assert!(chunk.record(offset).is_some());
        }
    }
}
