//! Rewrites a batch with only some of its records, for compaction.
//!
//! Offsets, the offset range, the producer's fields and the leader epoch do not change. Records are copied
//! byte for byte, unless the base timestamp changes, from which their timestamps count.

use super::codec::Encoder;
use super::header::BATCH_HEADER_BYTES;
use super::parse::{Flaw, MAX_PREFIX_BYTES, Parser, record_length};
use super::varint::{varlong_len, write_varint, write_varlong};
use super::{
    BatchHeader, Compression, NO_TIMESTAMP, RecordError, RecordReader, RecordSummary,
    TimestampType, builder,
};

/// The records of a batch that are kept.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// Whether each record is kept.
    is_kept: Vec<bool>,
    /// How many.
    pub(crate) kept: i32,
    /// Their uncompressed size.
    kept_bytes: usize,
    /// Whether all are kept.
    pub(crate) all: bool,
    /// Whether one of them has no value.
    pub(crate) has_tombstones: bool,
    max_timestamp_ms: i64,
}

impl RecordReader<'_> {
    /// Reads every record from the first on, and keeps those for which the function returns true.
    ///
    /// # Errors
    /// See [`RecordReader`].
    pub(crate) fn select(
        &mut self,
        mut stays: impl FnMut(&RecordSummary) -> bool,
    ) -> Result<Selection, RecordError> {
        let mut selection = Selection {
            max_timestamp_ms: NO_TIMESTAMP,
            ..Selection::default()
        };
        self.rewind();
        self.for_each_summary(|record| {
            let is_kept = stays(&record);
            selection.is_kept.push(is_kept);
            if is_kept {
                selection.kept += 1;
                selection.kept_bytes += record.encoded_bytes;
                selection.has_tombstones |= !record.has_value;
                selection.max_timestamp_ms = selection.max_timestamp_ms.max(record.timestamp_ms);
            }
        })?;
        selection.all = selection.kept == self.header().record_count;
        Ok(selection)
    }

    /// Appends a batch with the selected records (at least one) to `out`, with a new delete horizon (Unix
    /// ms) if one is given. An existing horizon is kept.
    ///
    /// # Errors
    /// [`RecordError::Compress`], [`RecordError::TooLarge`].
    pub(crate) fn write_selected(
        &mut self,
        selection: &Selection,
        new_horizon_ms: Option<i64>,
        out: &mut Vec<u8>,
    ) -> Result<(), RecordError> {
        let mut header = *self.header();
        let codec = header.compression()?;
        let mut size_bytes = selection.kept_bytes;
        if let Some(horizon_ms) = new_horizon_ms {
            header.base_timestamp = horizon_ms;
            header.attributes = BatchHeader::attributes_of(
                codec,
                header.timestamp_type(),
                header.is_transactional(),
                header.is_control(),
                true,
            );
            size_bytes = 0;
            self.copy_selected(selection, new_horizon_ms, |piece| {
                size_bytes += piece.len();
                Ok(0)
            })?;
        }
        header.record_count = selection.kept;
        if header.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp = selection.max_timestamp_ms;
        }
        let start = out.len();
        out.resize(start + BATCH_HEADER_BYTES, 0);
        let state_bytes = Encoder::state_bytes(codec, None, size_bytes);
        self.raw().allow_outside(state_bytes);
        let mut encoder = Encoder::new(codec, None, size_bytes, out)?;
        self.copy_selected(selection, new_horizon_ms, |piece| {
            encoder.write(piece)?;
            Ok(match codec {
                // It is no larger than the stored batch.
                Compression::None => 0,
                _ => state_bytes + encoder.output_bytes() - start,
            })
        })?;
        encoder.finish()?;
        builder::seal_in_place(header, &mut out[start..])
    }

    /// Passes on the bytes of the selected records, with timestamps that count from `new_base_ms` if it is given. `write` returns how
    /// much memory it holds.
    fn copy_selected(
        &mut self,
        selection: &Selection,
        new_base_ms: Option<i64>,
        mut write: impl FnMut(&[u8]) -> Result<usize, RecordError>,
    ) -> Result<(), RecordError> {
        let parser = Parser::new(self.header());
        let (stream, mut prefix) = (self.raw(), Vec::new());
        for (index, &is_kept) in (0..).zip(&selection.is_kept) {
            let malformed = |flaw: Flaw| RecordError::BadRecord {
                index,
                reason: flaw.to_string(),
            };
            stream.fill(MAX_PREFIX_BYTES)?;
            let mut rest = stream.available();
            let available = rest.len();
            let mut left_bytes =
                record_length(&mut rest).map_err(malformed)? + available - rest.len();
            if let Some(base_ms) = new_base_ms.filter(|_| is_kept) {
                let timestamp_ms = parser.timestamp(&mut rest).map_err(malformed)?;
                // Only a timestamp near `i64::MIN` saturates. Failing would stop compaction for good.
                let delta = timestamp_ms.saturating_sub(base_ms);
                let taken = stream.take(available - rest.len()).len();
                left_bytes = left_bytes
                    .checked_sub(taken)
                    .ok_or_else(|| malformed(Flaw::BeyondRecord))?;
                let bytes = 1 + varlong_len(delta) + left_bytes;
                let too_large = |_| RecordError::TooLarge {
                    bytes: bytes as u64,
                };
                prefix.clear();
                write_varint(&mut prefix, i32::try_from(bytes).map_err(too_large)?);
                prefix.push(0);
                write_varlong(&mut prefix, delta);
                write(&prefix)?;
            }
            stream.take_pieces(
                left_bytes,
                |piece| if is_kept { write(piece) } else { Ok(0) },
            )?;
        }
        Ok(())
    }
}

/// Appends a batch without records. Its header keeps the producer's last sequence number.
///
/// # Errors
/// None for a header that was parsed.
pub(crate) fn write_empty(header: &BatchHeader, out: &mut Vec<u8>) -> Result<(), RecordError> {
    let start = out.len();
    out.resize(start + BATCH_HEADER_BYTES, 0);
    let empty = BatchHeader {
        attributes: BatchHeader::attributes_of(
            Compression::None,
            header.timestamp_type(),
            header.is_transactional(),
            header.is_control(),
            false,
        ),
        base_timestamp: NO_TIMESTAMP,
        record_count: 0,
        ..*header
    };
    builder::seal_in_place(empty, &mut out[start..])
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::{Batch, BatchBuilder, Header, Record};
    use super::*;

    fn batch(compression: Compression, log_append_time: bool) -> Bytes {
        let mut builder = BatchBuilder::new()
            .compression(compression, None)
            .base_offset(1_000)
            .leader_epoch(7)
            .producer(5, 2, 90)
            .transactional(true);
        if log_append_time {
            builder = builder.log_append_time(77_777);
        }
        for i in 0..20_u8 {
            let header = Header {
                key: "h".into(),
                value: (i % 2 == 0).then(|| "v".into()),
            };
            let value = [i; 50];
            builder
                .push(
                    500 - i64::from(i),
                    Some(&[i]),
                    (i % 5 != 0).then_some(&value[..]),
                    &[header],
                )
                .unwrap();
        }
        builder.build().unwrap()
    }

    fn records(bytes: &[u8]) -> (BatchHeader, Vec<Record>) {
        let batch = Batch::from_bytes(Bytes::copy_from_slice(bytes)).unwrap();
        batch.verify_crc().unwrap();
        let records = batch.records().unwrap().collect::<Result<_, _>>().unwrap();
        (*batch.header(), records)
    }

    #[test]
    fn what_stays_is_what_it_was() {
        for codec in [Compression::None, Compression::Lz4, Compression::Zstd] {
            for log_append_time in [false, true] {
                for horizon in [None, Some(123_456)] {
                    let bytes = batch(codec, log_append_time);
                    let (before, all) = records(&bytes);
                    let mut open = RecordReader::new(before, &bytes, 1 << 20).unwrap();
                    let stays = |offset: i64| offset % 3 == 0 || offset > 1_015;
                    let selection = open.select(|record| stays(record.offset)).unwrap();
                    let mut out = b"before".to_vec();
                    open.write_selected(&selection, horizon, &mut out).unwrap();
                    let (after, kept) = records(&out[6..]);
                    let expected: Vec<_> = all
                        .into_iter()
                        .filter(|record| stays(record.offset))
                        .collect();
                    assert_eq!(kept, expected, "{codec:?} {horizon:?}");
                    assert_eq!(after.record_count, selection.kept);
                    assert_eq!(after.last_sequence(), before.last_sequence());
                    assert_eq!(after.next_offset(), before.next_offset());
                    assert_eq!(after.delete_horizon_ms(), horizon);
                    assert_eq!(after.partition_leader_epoch, 7);
                    assert_eq!(after.compression(), before.compression());
                    assert!(after.is_transactional() && selection.has_tombstones);
                    let youngest = if log_append_time { 77_777 } else { 498 };
                    assert_eq!(after.max_timestamp, youngest);
                }
            }
        }
    }

    #[test]
    fn a_batch_that_exceeds_the_readers_buffer_is_rewritten() {
        for codec in [Compression::Snappy, Compression::Zstd] {
            let mut builder = BatchBuilder::new().compression(codec, None);
            for i in 0..6_u8 {
                let value = vec![i; 500_000];
                builder
                    .push(i.into(), Some(&[i]), Some(&value), &[])
                    .unwrap();
            }
            let bytes = builder.build().unwrap();
            let (header, mut expected) = records(&bytes);
            expected.remove(2);
            for horizon in [None, Some(1 << 40)] {
                let mut reader = RecordReader::new(header, &bytes, 4 << 20).unwrap();
                let selection = reader.select(|record| record.offset != 2).unwrap();
                let mut out = Vec::new();
                reader
                    .write_selected(&selection, horizon, &mut out)
                    .unwrap();
                assert!(records(&out).1 == expected, "{codec} {horizon:?}");
            }
        }
    }

    #[test]
    fn an_emptied_batch_keeps_its_offsets_and_sequence() {
        let bytes = batch(Compression::Lz4, false);
        let (before, _) = records(&bytes);
        let mut out = Vec::new();
        write_empty(&before, &mut out).unwrap();
        let (after, none) = records(&out);
        assert!(none.is_empty());
        assert_eq!(after.last_sequence(), before.last_sequence());
        assert_eq!(after.next_offset(), before.next_offset());
        assert_eq!(after.max_timestamp, before.max_timestamp);
        assert_eq!(after.compression().unwrap(), Compression::None);
        let mut open = RecordReader::new(after, &out, 0).unwrap();
        assert!(open.select(|_| true).unwrap().all);
    }
}
